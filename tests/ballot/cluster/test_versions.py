"""A cluster gets nothing that an older node or site cannot read, and the refusal names them."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any, get_args
from typing import cast as cast_type

import msgspec
import pytest
from msgspec import inspect

import otp
from ballot.client import Elections
from ballot.cluster.versions import (
    BACKUP_RESTORED,
    LEVEL,
    LEVELS,
    NEWEST,
    ONE_HOLDER,
    REPORT_OF_BALLOTS,
    Version,
    level_of,
    site_version,
)
from ballot.election.counting.tally import METHODS
from ballot.election.messages import (
    EVENT_KINDS,
    Command,
    CreateElection,
    Definition,
    GiveSlips,
    MailsSent,
    Recorded,
    Refused,
    Report,
    ReportOpening,
    Rules,
    SendMails,
    WithdrawCandidate,
)
from ballot.election.validation import PRESCRIBED_RULES
from ballot.office.database import Member, OfficeError, OfficeStore
from ballot.office.sealing import check_versions, create
from ballot.requests import CommandBatch, GetNodeInfo, NodeInfo
from tests.ballot.office.mails import sample_vote
from tests.ballot.samples import cast, command, definition
from tests.ballot.secret import holders, secret_definition

ROLLS = ("open", "listed", "codes")
NEW = NodeInfo(ROLLS, 0, EVENT_KINDS, "0.2.0", LEVEL)
LEVEL_2 = NodeInfo(ROLLS, 0, EVENT_KINDS, "0.1.0", 2)
LEVEL_1 = NodeInfo(ROLLS, 0, (), "0.1.0", 1)
LEVEL_0 = NodeInfo(ROLLS, 0, (), "0.1.0", 0)
AWAY = otp.NodeDown(what="GetNodeInfo", to="manager@d", node="d")
DONE = Recorded(4, 0, 3)

READ_BY_ALL_VERSIONS = """
title contest contest.id contest.method contest.method=approval contest.method=irv
contest.method=motion contest.method=plurality contest.method=schulze contest.method=star
contest.method=stv-minneapolis contest.method=stv-portland contest.method=stv-scottish-wigm
contest.seats contest.max_ranks contest.max_choices contest.candidates contest.candidates.id
contest.candidates.name contest.candidates.none_of_the_above contest.candidates.party
contest.candidates.write_in contest.rules contest.rules.arithmetic
contest.rules.arithmetic=fixed-4-truncate contest.rules.arithmetic=fixed-5-truncate
contest.rules.blank contest.rules.blank=reported contest.rules.default_option
contest.rules.duplicate contest.rules.duplicate=skip contest.rules.eliminate
contest.rules.eliminate=batch contest.rules.eliminate=single contest.rules.majority
contest.rules.max_score contest.rules.max_skipped_ranks contest.rules.one_transfer_per_stage
contest.rules.overvote contest.rules.overvote=exhaust contest.rules.overvote=not-counted
contest.rules.overvote=skip contest.rules.quorum contest.rules.quota contest.rules.quota=droop-int
contest.rules.stop contest.rules.stop=majority-of-continuing contest.rules.stop=two-remain
contest.rules.strength contest.rules.threshold contest.rules.tie contest.rules.tie=lot
contest.rules.tie=most-recent-difference-then-lot contest.rules.ties_allowed contest.rules.transfer
contest.rules.transfer=weighted-inclusive-gregory
contest.rules.undeclared_write_ins_eliminated_first contest.rules.unranked
contest.rules.unranked=tied-last contest.rules.variant contest.rules.winner
contest.rules.winner=most-approvals contest.rules.winner=most-votes secrecy secrecy=named roll
roll=listed roll=open cast_ballot create_election add_voters open_election close_election
validate_election invalidate_election validate_ballot invalidate_ballot ballot_casted voters_added
election_created election_opened election_closed election_validated election_invalidated
ballot_validated ballot_invalidated
"""
ONLY_WITH_CODES = """
contest.candidates.about about opens closes time_zone paper paper.key paper.questions paper.codes
paper.codes_hash paper.title officers officers.name officers.token remove_voters extend_election
change_officers report_download confirm_action decline_action ballot_replaced voters_removed
election_extended action_requested action_declined officers_changed links_downloaded
"""
"""What exists only in elections with `roll="codes"`, which the oldest versions cannot have."""


def parts(kind: inspect.Type, path: str = "") -> Iterator[str]:
    """Yields all fields of a type, and the words that a field can have."""
    match kind:
        case inspect.StructType(fields=fields):
            for field in fields:
                yield f"{path}{field.encode_name}"
                yield from parts(field.type, f"{path}{field.encode_name}.")
        case inspect.UnionType(types=types):
            for each in types:
                yield from parts(each, path)
        case inspect.VarTupleType(item_type=item):
            yield from parts(item, path)
        case inspect.LiteralType(values=values):
            yield from (f"{path.removesuffix('.')}={value}" for value in values)


ONLY_IF_SECRET = """
secrecy=named holders holders.name holders.key
cast_envelope ask_for_key make_key confirm_key report_opening record_opening skip_community
envelope_casted key_asked key_made key_confirmed opening_reported envelopes_opened community_skipped
"""
ONLY_WITH_EDITION = "permit_command"


def test_whatever_older_versions_cannot_read_has_a_level() -> None:
    """If this fails after you have added something, give it a level in `LEVELS`."""
    tags = [str(kind.__struct_config__.tag) for kind in get_args(Command)]
    methods = [f"contest.method={name}" for name in METHODS]
    known = {*parts(inspect.type_info(Definition)), *methods, *tags, *EVENT_KINDS}
    older = {
        *f"{READ_BY_ALL_VERSIONS} {ONLY_WITH_CODES} {ONLY_IF_SECRET} {ONLY_WITH_EDITION}".split()
    }
    never_stored = {"contest.rules.unranked=not-compared"}
    new = known - older - never_stored - {"contest.rules.strength=winning votes"}
    within = {name for name in new if any(name.startswith(f"{level}=") for level in LEVELS)}
    assert new - within == {*LEVELS} - {REPORT_OF_BALLOTS, ONE_HOLDER, BACKUP_RESTORED}
    assert level_of(NEWEST) == LEVEL >= level_of(BACKUP_RESTORED) == 9


def created(method: str) -> CreateElection:
    """The command for an election by the rules that `ballot create` fills in."""
    rules = msgspec.convert(PRESCRIBED_RULES[method], Rules)
    made: CreateElection = command(CreateElection, definition=definition(method, rules=rules))
    return made


def test_the_level_of_a_command() -> None:
    plain = command(CreateElection, definition=definition("plurality", "codes one"))
    assert level_of(plain) == level_of(cast("ann")) == level_of("ballot_casted") == 0
    assert level_of(definition(roll="codes")) == 1
    assert level_of(created("stv-scottish-wigm")) == 1
    assert level_of(created("stv-minneapolis")) == 2
    assert level_of(secret_definition()) == 3
    assert level_of(secret_definition(holders=holders(["CA"]))) == 9
    assert level_of(command(SendMails, mail="result", members=3)) == level_of(MailsSent.kind) == 2
    assert level_of(command(WithdrawCandidate, candidate="a")) == 4
    assert level_of(command(GiveSlips, credentials=())) == 5
    assert level_of(definition("plurality", roll="shares")) == 6
    report = command(ReportOpening, step="outer", report=Report(ballots=b"x"), signature=b"")
    assert level_of(report) == 7
    assert level_of(msgspec.structs.replace(report, report=Report())) == 0
    assert level_of(definition("plurality", rules=Rules(tie="officers"))) == 5


class Mailroom:
    """Answers for all nodes of a cluster, as their managers would."""

    def __init__(self, answers: dict[str, Any]) -> None:
        self.answers, self.asked = answers, list[str]()

    async def call(self, to: Any, request: Any, *, timeout: float) -> Any:
        if isinstance(request, CommandBatch):
            return [DONE]
        if not isinstance(request, GetNodeInfo):
            return [name for name in self.answers if name != "a"]  # the other nodes
        self.asked.append(to)
        answer = self.answers[to.removeprefix("manager@")]
        if isinstance(answer, Exception):
            raise answer
        return answer

    async def send(self, to: Any, message: Any) -> None:
        """Nothing is sent."""


def connect(monkeypatch: pytest.MonkeyPatch, **answers: Any) -> tuple[Mailroom, Elections]:
    mailroom = Mailroom(answers)
    monkeypatch.setattr("ballot.client.otp.AsyncClient", lambda path: mailroom)
    return mailroom, Elections(["/run/a"])


def test_older_nodes_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    _, elections = connect(monkeypatch, a=NEW, b=LEVEL_0, c=LEVEL_2, d=AWAY)
    assert asyncio.run(elections.command(created("stv-minneapolis"))) == Refused(
        "older_version", "b runs an older version: upgrade it first"
    )
    _, elections = connect(monkeypatch, a=NEW, b=LEVEL_0, c=LEVEL_1)
    refused = asyncio.run(elections.check_versions(MailsSent.kind))
    assert refused is not None
    assert refused.text == "b, c run older versions: upgrade them first"


def test_officers_read_who_can_help(monkeypatch: pytest.MonkeyPatch) -> None:
    _, elections = connect(monkeypatch, a=NEW, b=LEVEL_1)
    with pytest.raises(OfficeError) as raised:
        asyncio.run(check_versions(elections, MailsSent.kind))
    text = "b runs an older version: upgrade it first. Contact the administrator."
    assert str(raised.value) == text


def test_a_sealed_vote_stays_sealed_until_the_older_node_is_upgraded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Members may have their codes already."""

    class Unchanged:
        def members(self, key: str) -> list[Member]:
            return []  # any other call fails

    _, elections = connect(monkeypatch, a=NEW, b=LEVEL_0)
    store = cast_type(OfficeStore, Unchanged())
    with pytest.raises(OfficeError, match="b runs an older version: upgrade it first"):
        asyncio.run(create(store, sample_vote(), elections, elections))


def test_nodes_are_asked_once_and_only_for_something_new(monkeypatch: pytest.MonkeyPatch) -> None:
    mailroom, elections = connect(monkeypatch, a=NEW, b=LEVEL_2, c=AWAY)

    async def send(*commands: Any) -> None:
        for each in commands:
            assert await elections.send(each) == DONE

    asyncio.run(send(cast("ann"), command(CreateElection, definition=definition("plurality"))))
    assert mailroom.asked == []
    asyncio.run(send(created("stv-minneapolis"), created("stv-minneapolis")))
    assert sorted(mailroom.asked) == ["manager@a", "manager@b", "manager@c"]


# --- sites -------------------------------------------------------------------------------------


def answer(status: int, body: bytes = b"{}") -> bytes:
    return b"HTTP/1.0 %d -\r\n\r\n%b" % (status, body)


WITH_LOW_LEVEL = b'{"name": "CA", "events": [], "version": "0.9.0", "level": 1}'
WITH_LEVEL = b'{"name": "CA", "events": [], "version": "0.9.0", "level": 7}'


@pytest.mark.parametrize(
    ("sent", "version"),
    [
        (answer(200, WITH_LEVEL), Version("0.9.0", 7)),
        (answer(200, WITH_LOW_LEVEL), Version("0.9.0", 1)),
        (answer(404), None),
        (answer(502), None),
        (answer(200, b"<p>Under repair"), None),
        (b"", None),
    ],
    ids=["new", "older", "without the address", "proxy", "other page", "nothing"],
)
def test_an_older_site_is_named(
    monkeypatch: pytest.MonkeyPatch, sent: bytes, version: Version | None
) -> None:
    # The first request imports httpx, which can take longer than the limit on a busy machine.
    monkeypatch.setattr("ballot.cluster.site_answer.ANSWER_SECONDS_MAX", 60.0)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = await reader.readuntil(b"\r\n\r\n")
        assert request.startswith(b"GET /api/community ")
        writer.write(sent)
        writer.close()

    async def run() -> None:
        async with await asyncio.start_server(serve, "127.0.0.1") as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
            assert await site_version(url) == version
            connect(monkeypatch, a=NEW)
            refused = await Elections(["/run/a"], sites=[url]).command(created("stv-minneapolis"))
            if version is None or version.level >= 2:
                assert refused == DONE
            else:
                text = f"the site {url} runs an older version: upgrade it first"
                assert refused == Refused("older_version", text)

    asyncio.run(run())
