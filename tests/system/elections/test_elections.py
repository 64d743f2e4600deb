"""Elections on the embedded cluster: eight node processes, kill -9, lost memory, wrong input."""

from __future__ import annotations

import asyncio
import shutil
import signal
import sqlite3
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest

import otp
from ballot.client import CommandTimeout, Elections, new_id
from ballot.election.messages import (
    Ballot,
    CastBallot,
    CloseElection,
    Command,
    CreateElection,
    OpenElection,
    Recorded,
    Refused,
)
from ballot.requests import GetLog, slug
from otp.copies.store_files import DAMAGED_SUFFIX
from otp.testing import eventually
from tests.ballot.samples import definition, ranked
from tests.system.elections.clusters import (
    KILLS_NODES,
    SECONDS_MAX,
    SHARED_NODES,
    RealCluster,
)
from tests.system.elections.polls import Poll

pytestmark = KILLS_NODES

BALLOTS = 60
UNDER_FIRE = 500
"""Ballots that are on their way when something dies."""


# --- the whole way -----------------------------------------------------------------------------


@pytest.mark.long
def test_several_elections_at_once_do_not_disturb_each_other(cluster: RealCluster) -> None:
    async def test(elections: Elections) -> None:
        polls = [await Poll(cluster, elections).opened() for _ in range(4)]
        await asyncio.gather(*(poll.vote(BALLOTS) for poll in polls))
        await asyncio.gather(*(poll.check() for poll in polls))

    cluster.run(test)


@SHARED_NODES
def test_one_command_at_all_nodes_at_once_is_one_ballot(cluster: RealCluster) -> None:
    async def test(elections: Elections) -> None:
        poll = await Poll(cluster, elections).opened()
        vote = poll.ballot("ann")
        answers = await asyncio.gather(*(poll.ask(vote) for _ in range(4 * len(cluster.nodes))))
        assert len(set(answers)) == 1
        assert isinstance(answers[0], Recorded)
        outcome = await elections.outcome(poll.key)
        assert not isinstance(outcome, Refused)
        assert outcome.status.casted_ballots == 1

    cluster.run(test)


# --- deaths ------------------------------------------------------------------------------------

DEATHS: dict[str, Callable[[Poll], tuple[str, str]]] = {
    "writer": lambda poll: (poll.members[0], poll.path(poll.members[0])),
    "follower": lambda poll: (poll.members[2], poll.path(poll.members[2])),
    "manager": lambda poll: (poll.members[0], "manager"),
    "mailroom": lambda poll: (poll.members[0], "mailroom"),
    "zygote": lambda poll: (poll.members[0], "zygote"),
    "node of the writer": lambda poll: ("host", f"nodes/{poll.members[0]}"),
    "node of a follower": lambda poll: ("host", f"nodes/{poll.members[1]}"),
    "coordination": lambda poll: (poll.members[0], "coordination"),
}
QUICK = ("writer", "mailroom", "node of the writer")


@pytest.mark.parametrize(
    "what",
    [pytest.param(what, marks=() if what in QUICK else pytest.mark.long) for what in DEATHS],
)
def test_nothing_is_lost_or_doubled_when_it_is_killed(cluster: RealCluster, what: str) -> None:
    async def test(elections: Elections) -> None:
        poll = await Poll(cluster, elections).opened()
        await poll.vote(BALLOTS)
        casting = asyncio.ensure_future(poll.vote(UNDER_FIRE))
        await asyncio.to_thread(poll.kill, *DEATHS[what](poll))
        await casting
        await poll.vote()
        await poll.through(poll.members[0])
        await poll.check()

    cluster.run(test)


@pytest.mark.long
def test_a_writer_that_wakes_after_its_death_was_expected_changes_nothing(
    cluster: RealCluster,
) -> None:
    async def test(elections: Elections) -> None:
        poll = await Poll(cluster, elections).opened()
        writer = await poll.writer()
        await asyncio.to_thread(poll.kill, writer, poll.path(writer), signal.SIGSTOP)
        vote = poll.ballot("ann")
        with suppress(CommandTimeout):  # unless another writer has replaced it already
            await elections.command(vote, timeout=0.5)
        await asyncio.to_thread(poll.kill, writer, poll.path(writer), signal.SIGCONT)
        first = await poll.must(vote)
        assert await poll.must(vote) == first
        await poll.five()

    cluster.run(test)


@pytest.mark.long
def test_elections_continue_while_the_record_store_is_unavailable(cluster: RealCluster) -> None:
    """Only take-overs need it: a killed writer comes back as soon as the store does."""

    async def test(elections: Elections) -> None:
        poll = await Poll(cluster, elections).opened()
        with closing(sqlite3.connect(cluster.run_dir / "records.sqlite")) as store:
            store.execute("BEGIN IMMEDIATE")  # nobody else can change anything
            await poll.vote(BALLOTS)
            await poll.kill_writer()
            vote = poll.ballot("ann")
            with pytest.raises(CommandTimeout):
                await elections.command(vote, timeout=4.0)
            store.rollback()
        assert await poll.must(vote) == await poll.must(vote)
        poll.keep(vote, await poll.must(vote))
        await poll.check()

    cluster.run(test)


# --- lost memory -------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("who", [(1,), (1, 4), (0,), (0, 2)], ids=str)
def test_one_or_two_copies_that_lose_their_memory_are_refilled(
    cluster: RealCluster, who: tuple[int, ...]
) -> None:
    async def test(elections: Elections) -> None:
        poll = await Poll(cluster, elections).opened()
        await poll.vote(BALLOTS)
        casting = asyncio.ensure_future(poll.vote(UNDER_FIRE))
        await asyncio.to_thread(poll.forget, *(poll.members[i] for i in who))
        await casting
        await poll.vote()
        await poll.check()

    cluster.run(test)


def test_an_election_whose_three_copies_are_lost_stands_still(cluster: RealCluster) -> None:
    """P5: it never goes on from less than three of the copies that hold what was told.

    A person can continue it with the best log that is left.
    """

    async def test(elections: Elections) -> None:
        poll = await Poll(cluster, elections).opened()
        await poll.vote(BALLOTS)
        await asyncio.to_thread(poll.forget, *poll.members[:3])
        for answer in await asyncio.gather(
            elections.command(poll.ballot("late"), timeout=5.0),
            elections.outcome(poll.key, timeout=5.0),
            return_exceptions=True,
        ):
            assert isinstance(answer, CommandTimeout) and "no quorum" in str(answer), answer
        done = await asyncio.to_thread(cluster.ballot, "recover", poll.key, "--yes")
        assert f"continues {poll.key}" in done.stdout, done
        await poll.vote()
        await poll.check()

    cluster.run(test)


@pytest.mark.long
def test_callers_are_told_that_there_is_no_quorum_until_it_is_back(cluster: RealCluster) -> None:
    async def test(elections: Elections) -> None:
        poll = await Poll(cluster, elections).opened()
        vote = poll.ballot("ann")
        frozen = [(node, poll.path(node)) for node in poll.members[1:4]]
        for node, path in frozen:
            await asyncio.to_thread(poll.kill, node, path, signal.SIGSTOP)
        try:
            with pytest.raises(CommandTimeout, match="no quorum"):
                await elections.command(vote, timeout=4.0)
        finally:
            for node, path in frozen:
                await asyncio.to_thread(poll.kill, node, path, signal.SIGCONT)
        assert await poll.must(vote) == await poll.must(vote)
        await poll.five()

    cluster.run(test)


@pytest.mark.long
@pytest.mark.parametrize("who", [0, 1])
def test_a_flipped_bit_changes_no_ballot(cluster: RealCluster, who: int) -> None:
    """In the writer's copy it would give the ballot to another candidate."""

    async def test(elections: Elections) -> None:
        poll = await Poll(cluster, elections).opened()
        await poll.vote(BALLOTS)
        node = poll.members[who]
        await poll.five()
        await asyncio.to_thread(poll.flip_bit, node, b"v7\x92\xa1r")
        await poll.vote()
        await poll.check()
        aside = Path(f"{poll.copy_folder(node)}{DAMAGED_SUFFIX}")
        assert not aside.exists()  # the copy has been refilled

    cluster.run(test)


@pytest.mark.long
def test_copies_whose_files_are_deleted_write_them_again(cluster: RealCluster) -> None:
    """logind may delete the files of all five when a user logs out."""

    async def test(elections: Elections) -> None:
        poll = await Poll(cluster, elections).opened()
        await poll.vote(BALLOTS)
        folders = [poll.copy_folder(node) for node in poll.members]
        for folder in folders:
            shutil.rmtree(folder)
        eventually(
            lambda: all((each / "data.mdb").exists() for each in folders), within=SECONDS_MAX
        )
        for node in poll.members:
            await asyncio.to_thread(poll.kill, node, poll.path(node))
        await poll.vote()
        await poll.check()

    cluster.run(test)


@pytest.mark.long
def test_a_long_count_delays_nobody_else(cluster: RealCluster) -> None:
    """The processes that count are stopped, as if each had a very long count."""

    async def test(elections: Elections) -> None:
        closed, other = Poll(cluster, elections), Poll(cluster, elections)
        await closed.opened()
        await closed.vote(3)
        await closed.must(CloseElection(**closed.head()))
        for node in cluster.nodes:
            await asyncio.to_thread(closed.kill, node, "counting", signal.SIGSTOP)
        counting = asyncio.ensure_future(elections.outcome(closed.key, count=True))
        await other.opened()
        await other.vote(BALLOTS)
        status = await elections.outcome(closed.key)
        assert not isinstance(status, Refused) and status.status.status == "closed"
        assert not counting.done()
        for node in cluster.nodes:
            await asyncio.to_thread(closed.kill, node, "counting", signal.SIGCONT)
        outcome = await counting
        assert not isinstance(outcome, Refused) and outcome.result is not None
        assert outcome.result.ballots == 3
        for _ in cluster.nodes:  # later requests reach the writer again
            status = await elections.outcome(closed.key)
            assert not isinstance(status, Refused) and status.result is None

    cluster.run(test)


# --- wrong input -------------------------------------------------------------------------------


@pytest.mark.long
@SHARED_NODES
def test_wrong_commands_are_refused_with_their_reason(cluster: RealCluster) -> None:
    async def test(elections: Elections) -> None:
        poll = Poll(cluster, elections)

        async def refused(what: Command) -> str:
            answer = await poll.ask(what)
            assert isinstance(answer, Refused), answer
            return answer.reason

        def vote(credential: str, ranking: str = "a", **other: Any) -> CastBallot:
            ballot = Ballot(credential, ranked(ranking))
            return CastBallot(**{**poll.head(), "ballot": ballot, **other})

        head = poll.head
        creation = CreateElection(**head(), definition=definition())
        await poll.must(creation)
        again = CreateElection(**head(), definition=definition())
        assert await refused(again) == "election_exists"
        assert await refused(vote("ann")) == "not_open"
        assert await refused(CloseElection(**head())) == "bad_state"
        await poll.must(OpenElection(**head()))
        assert await refused(vote("ann", "z")) == "unknown_candidate"
        first = vote("ann")
        await poll.must(first)
        assert await refused(vote("ann", "b")) == "already_voted"
        assert await refused(vote("bob", command_id=first.command_id)) == "id_reused"
        assert await refused(vote("bob", expected_version=1)) == "wrong_version"
        assert await refused(vote("bob", command_id=b"short")) == "bad_command"
        await poll.must(CloseElection(**head()))
        assert await refused(vote("bob")) == "not_open"

    cluster.run(test)


@SHARED_NODES
def test_a_command_for_an_election_that_does_not_exist_starts_nothing(
    cluster: RealCluster,
) -> None:
    async def test(elections: Elections) -> None:
        poll = Poll(cluster, elections)
        wrong_keys = ("nokey", "a/../b", "test/" + "x" * 99)
        for command in (poll.ballot("ann"), OpenElection(**poll.head())):
            answer = await poll.ask(command)
            assert isinstance(answer, Refused)
            assert (answer.reason, poll.key in answer.text) == ("no_such_election", True)
        read = await elections.outcome(poll.key)
        assert isinstance(read, Refused) and read.reason == "no_such_election"
        for key in wrong_keys:
            bad = CreateElection(
                command_id=new_id(), key=key, actor="officer", definition=definition()
            )
            answer = await poll.ask(bad)
            assert isinstance(answer, Refused) and answer.reason == "bad_command"
        started = {part for _, path in poll.processes() for part in path.split("/")}
        assert "manager" in started and not started & {*map(slug, (poll.key, *wrong_keys))}

    cluster.run(test)


@SHARED_NODES
def test_nothing_of_an_open_election_is_shown(cluster: RealCluster) -> None:
    """I7: neither its log nor a count, at no copy."""

    async def test(elections: Elections) -> None:
        poll = await Poll(cluster, elections).opened()
        await poll.vote(3)
        await poll.five()
        for node in poll.members[1:]:
            part = await elections.log_part(poll.key, node, 0)
            assert part.entries == ()
            assert part.refused is not None and part.refused.reason == "bad_state"
        counted = await elections.outcome(poll.key, count=True)
        assert isinstance(counted, Refused) and counted.reason == "bad_state"
        status = await elections.outcome(poll.key)
        assert not isinstance(status, Refused)
        assert (status.status.casted_ballots, status.result) == (3, None)

    cluster.run(test)


class Junk(otp.Request[int], frozen=True):
    """No copy knows this."""

    x: int


@pytest.mark.long
@SHARED_NODES
def test_what_a_copy_does_not_understand_harms_nobody(cluster: RealCluster) -> None:
    async def test(elections: Elections) -> None:
        poll = await Poll(cluster, elections).opened()
        before = poll.processes()
        writer, follower = (f"{poll.path(n)}@{n}" for n in poll.members[:2])
        async with otp.AsyncClient(f"{cluster.socket_dir(follower[-6:])}/mailroom.sock") as client:
            for to in (writer, follower, otp.Via("elections", poll.key)):
                with pytest.raises(otp.Undecodable):
                    await client.call(to, Junk(1))
            with pytest.raises(otp.Undecodable, match="after"):
                await client.call(follower, GetLog(poll.key, -1))
            await client.cast(writer, Junk(1))
        await poll.vote()
        assert poll.processes().items() >= before.items()  # none has restarted

    cluster.run(test)
