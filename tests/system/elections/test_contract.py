"""The nodes in memory answer as real ones do: one script runs against both, with one result."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from msgspec.structs import replace

import otp
from ballot.client import REQUESTS_BEFORE_LANE, RETRYABLE, Elections, new_id
from ballot.cluster.topology import MemberList, place
from ballot.cluster.versions import LEVEL
from ballot.election import messages as m
from ballot.election.codes import code_hash, new_code, normal_code
from otp.replication.messages import START, verified
from tests.ballot.log_events import decode_events
from tests.ballot.samples import definition, ranked
from tests.system.elections.clusters import IN_MEMORY, SHARED_NODES, AnyCluster
from tests.system.elections.polls import until
from tests.system.elections.sleepy_cluster import SleepyCluster
from tests.system.visitors.pages import request

if TYPE_CHECKING:  # it needs the extra `web`
    from tests.system.elections.memory_cluster import MemoryCluster

KEY = "contract/1"
CODES = [normal_code(new_code(bytes([number]) * 10)) for number in range(3)]
HASHES = tuple(map(code_hash, CODES))
OFFICERS = tuple(m.Officer(name, m.credential_hash(name)) for name in ("Ann", "Bob"))
PAPER = m.Paper(KEY, (KEY,), len(HASHES), m.roll_hash(HASHES))
VOTE = replace(definition(roll="codes"), officers=OFFICERS, paper=PAPER)
BALLOTS = 2 * REQUESTS_BEFORE_LANE
"""So many that the client opens a lane."""

BOTH_KINDS = pytest.mark.parametrize(
    "nodes", [pytest.param("in memory", marks=IN_MEMORY), pytest.param("real", marks=SHARED_NODES)]
)


def command(kind: type[m.Command], key: str = KEY, **fields: Any) -> m.Command:
    return kind(**{"command_id": new_id(), "key": key, "actor": "Ann", **fields})


def ballot(code: str, ranking: str, replaces: bytes = b"") -> m.Command:
    return command(m.CastBallot, ballot=m.Ballot(code, ranked(ranking)), replaces=replaces)


@BOTH_KINDS
def test_a_vote_gets_the_same_answers(cluster: AnyCluster, nodes: str) -> None:
    members = place(MemberList(tuple(cluster.nodes), 1), KEY)
    stranger = next(node for node in cluster.nodes if node not in members)

    async def script(site: Elections, ann: Elections, bob: Elections) -> None:
        async def act(client: Elections, kind: type[m.Command], **fields: Any) -> Any:
            seen = (await client.office(KEY)).changed
            return await client.command(command(kind, seen=seen, **fields))

        async def both(kind: type[m.Command], **fields: Any) -> m.Recorded:
            id = new_id()
            assert isinstance(await act(ann, kind, command_id=id, **fields), m.Recorded)
            assert [each.command_id for each in (await bob.office(KEY)).requests] == [id]
            return await act(bob, m.ConfirmAction, command_id=id)

        assert await site.running_nodes() == {*cluster.nodes}
        assert (await site.node_info(stranger)).level == LEVEL
        for missing in (site.outcome(KEY), site.office(KEY), site.command(ballot(CODES[0], "a"))):
            assert (await missing).reason == "no_such_election"
        create = command(m.CreateElection, definition=VOTE)
        assert (await ann.command(create)).reason == "not_authorized"
        assert (await site.command(replace(create, key="nokey"))).reason == "bad_command"
        before = await site.changes(0, noticed=False)
        assert KEY not in dict(before.records) and {*before.members.addresses} == {*cluster.nodes}

        assert await site.command(create) == await site.command(create) == m.Recorded(2, 0, 1)
        record = dict((await site.changes(before.version, noticed=False)).records)[KEY]
        assert (record.writer, record.members) == (members[0], members)
        assert await act(ann, m.AddVoters, credentials=HASHES) == m.Recorded(3, 0, 2)
        assert (await site.command(ballot(CODES[0], "a"))).reason == "not_open"
        assert await both(m.OpenElection) == m.Recorded(5, 0, 4)

        present = b""
        for ranking in "ab" * (BALLOTS // 2):
            cast = await site.command(last := ballot(CODES[0], ranking, present))
            assert isinstance(cast, m.Recorded), cast
            present = cast.present
        assert cast.present == (await site.voter(KEY, CODES[0])).present == last.command_id
        assert (await ann.office(KEY, HASHES[:2])).ballots == (last.command_id, b"")
        assert (await site.outcome(KEY, count=True)).reason == "bad_state"
        assert (await site.log_part(KEY, members[0], 0)).refused.reason == "bad_state"
        with pytest.raises(otp.NoProcess):
            await site.copy(KEY, stranger)

        await both(m.CloseElection)

        async def is_closed_on(node: str) -> bool:
            figures = await site.figures(KEY, node)
            return figures is not None and figures.status == "closed"

        for node in members:
            await until(lambda node=node: is_closed_on(node), ignoring=RETRYABLE)
            assert await site.present(KEY, node, HASHES[0]) == last.command_id
        result = (await site.outcome(KEY, count=True)).result
        assert (result.winners, result.ballots) == (("b",), 1)
        log = await site.log_part(KEY, members[1], 0)
        assert log.end and all(
            map(verified, log.entries, (START, *(e.id for e in log.entries)), strict=False)
        )
        kinds = [event.kind for entry in log.entries for _, event in decode_events(entry)]
        assert kinds == [
            *("election_created", "voters_added", "action_requested", "election_opened"),
            *("ballot_casted", *["ballot_replaced"] * (BALLOTS - 1)),
            *("action_requested", "election_closed"),
        ]
        copies = [await site.copy(KEY, node) for node in members]
        assert [copy.role for copy in copies] == ["writer", *["follower"] * 4]
        assert {copy.head for copy in copies} == {log.entries[-1].hash.hex()}

    async def as_officers(site: Elections) -> None:
        async with cluster.elections("Ann") as ann, cluster.elections("Bob") as bob:
            await script(site, ann, bob)

    cluster.run(as_officers)


@pytest.mark.long
@BOTH_KINDS
def test_the_schedule_opens_an_election(cluster: AnyCluster, nodes: str) -> None:
    async def script(site: Elections) -> None:
        key, planned = (
            "contract/2",
            replace(definition(roll="codes"), opens=int(time.time() * 1000) + 200),
        )
        answer = await site.command(command(m.CreateElection, key, definition=planned))
        assert isinstance(answer, m.Recorded), answer

        async def is_open() -> bool:
            return (await site.outcome(key)).status.status == "open"

        await until(is_open)

    cluster.run(script)


def check_a_sleeper(cluster: MemoryCluster | SleepyCluster) -> None:
    """The client starts only the copy that it asks, and only if it may."""
    key = "contract/3"

    async def finish(site: Elections) -> None:
        assert isinstance(
            await site.command(command(m.CreateElection, key, definition=definition())), m.Recorded
        )
        for kind in (m.OpenElection, m.CloseElection, m.InvalidateElection):
            assert isinstance(await site.command(command(kind, key)), m.Recorded)

    async def read(site: Elections) -> None:
        record = dict((await site.changes(0, noticed=False)).records)[key]
        first, second, third, *_ = record.members
        stranger = next(node for node in cluster.nodes if node not in record.members)
        for node, wake in ((first, False), (stranger, True)):
            with pytest.raises(otp.NoProcess):
                await site.copy(key, node, wake=wake)
        assert cluster.woken(key) == set()

        async def has_log() -> bool:
            return (await site.log_part(key, first, 0)).entries[-1].id == record.asleep

        await until(has_log, ignoring=RETRYABLE)
        assert (await site.projection(key, node=second)).value["status"] == "voided"
        assert third not in cluster.woken(key)
        assert (await site.outcome(key)).status.status == "voided"
        assert dict((await site.changes(0, noticed=False)).records)[key] == record

        assert isinstance(await site.command(command(m.OpenElection, key)), m.Recorded)
        assert dict((await site.changes(0, noticed=False)).records)[key].asleep is None

    cluster.run(finish)
    for url in cluster.sites.urls.values():  # else they would start copies to read it
        assert request(f"{url}api/elections/{key}").status == 200
    cluster.put_to_sleep(key)
    shown = json.loads(cluster.ballot("status", "--json").stdout)["elections"][key]
    assert (shown["asleep"], shown["copies"]) == (True, 5)
    assert shown["status"] in ("certified", "voided")
    cluster.run(read)


@pytest.mark.long
@IN_MEMORY
def test_a_sleeper_in_memory(cluster: MemoryCluster) -> None:
    check_a_sleeper(cluster)


@pytest.mark.long
def test_a_real_sleeper(tmp_path: Path) -> None:
    with SleepyCluster(tmp_path) as cluster:
        check_a_sleeper(cluster)
