"""The writer of an election that officers run: who sends a command, and what they see."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from ballot.election.history import HISTORY, Change
from ballot.election.messages import (
    AddVoters,
    ChangeOfficers,
    CloseElection,
    ConfirmAction,
    CreateElection,
    DeclineAction,
    EpochStarted,
    ExtendElection,
    Officer,
    OpenElection,
    Paper,
    RemoveVoters,
    ReportDownload,
    SendMails,
    ValidateElection,
    credential_hash,
    roll_hash,
)
from ballot.report.history import sentence
from ballot.requests import GetOffice, GetProjection
from tests.ballot.actors.memory_writer import Caller, MemoryWriter
from tests.ballot.samples import AT, KEY, cast, command, definition

CODES = ["0" * 16, "1" * 16, "2" * 16]
HASHES = tuple(map(credential_hash, CODES))


def officer(name: str, token: str = "") -> Officer:
    return Officer(name, credential_hash(token or f"{name}'s token"))


def sealed(*names: str) -> MemoryWriter:
    writer = MemoryWriter()
    writer.serve()
    paper = Paper("lake/board", (KEY,), len(HASHES), roll_hash(HASHES))
    officers = tuple(map(officer, names))
    what = msgspec.structs.replace(definition(roll="codes"), paper=paper, officers=officers)
    writer.done(command(CreateElection, actor=names[0], definition=what))
    writer.done(command(AddVoters, credentials=HASHES), f"{names[0]}'s token")
    return writer


def ask(writer: MemoryWriter, request: Any) -> Any:
    caller = Caller()
    writer.commands.handle(request, caller, AT)
    writer.propose()
    writer.confirm()
    writer.commit()
    return caller.answer


def office(writer: MemoryWriter, name: str) -> Any:
    return ask(writer, GetOffice(KEY, f"{name}'s token", HASHES))


def act(writer: MemoryWriter, name: str, kind: type, **fields: Any) -> Any:
    """Sends a command from a page that is current. The actor in it does not count."""
    seen = office(writer, name).changed
    return writer.done(command(kind, actor="Eve", seen=seen, **fields), f"{name}'s token")


def test_another_officer_confirms_a_request_by_its_id() -> None:
    writer = sealed("Ann", "Ben")
    opening = command(OpenElection, seen=office(writer, "Ann").changed, reason="early")
    first = writer.done(opening, "Ann's token")
    assert writer.done(opening, "Ann's token") == first  # a retry
    (request,) = office(writer, "Ben").requests
    assert (request.actor, request.reason) == ("Ann", "early")
    assert office(writer, "Ben").status == "sealed"
    own = act(writer, "Ann", ConfirmAction, command_id=request.command_id)
    assert own.reason == "id_reused"
    assert act(writer, "Ben", OpenElection).version > first.version  # another request
    assert len(office(writer, "Ann").requests) == 2
    act(writer, "Ben", ConfirmAction, command_id=request.command_id)
    after = office(writer, "Ben")
    assert (after.status, after.requests) == ("open", ())
    changes = ask(writer, GetProjection(KEY, HISTORY)).value
    assert [(c["kind"], c.get("by"), c.get("reason")) for c in changes] == [
        ("election_created", ["Ann"], None),
        ("voters_added", ["Ann"], None),
        ("action_requested", ["Ann"], "early"),
        ("action_requested", ["Ben"], None),
        ("election_opened", ["Ann", "Ben"], "early"),
    ]
    assert [change["number"] for change in changes] == [1, 2, 3, 4, 5]
    assert len({change["id"] for change in changes}) == 5


@pytest.mark.parametrize("kind", [ConfirmAction, DeclineAction])
def test_a_request_still_waits_after_a_recovery(kind: type) -> None:
    before = sealed("Ann", "Ben")
    act(before, "Ann", OpenElection, reason="early")
    writer = MemoryWriter(tuple(before.entries))
    writer.extend(writer.commands.barrier(EpochStarted(2, "MI-A-1", AT, recovered=True)))
    writer.commands.serve(AT)
    writer.commit()
    (request,) = office(writer, "Ben").requests
    confirmed = kind is ConfirmAction
    act(writer, "Ben", kind, **{"command_id" if confirmed else "request": request.command_id})
    *_, recovered, last = ask(writer, GetProjection(KEY, HISTORY)).value
    assert recovered["kind"] == "recovered"
    if confirmed:
        assert (last["kind"], last["by"]) == ("election_opened", ["Ann", "Ben"])
    else:
        assert (last["kind"], last["asks_for"]) == ("action_declined", "election_opened")


@pytest.mark.parametrize("is_final", [False, True])
def test_no_ballots_are_missing_after_the_recovery_of_a_final_result(is_final: bool) -> None:
    before = sealed("Ann")
    for kind in (OpenElection, CloseElection, ValidateElection)[: 2 + is_final]:
        act(before, "Ann", kind)
    writer = MemoryWriter(tuple(before.entries))
    writer.extend(writer.commands.barrier(EpochStarted(2, "MI-A-1", AT, recovered=True)))
    writer.commands.serve(AT)
    writer.commit()
    last = ask(writer, GetProjection(KEY, HISTORY)).value[-1]
    assert last["kind"] == ("election_validated" if is_final else "recovered")


def test_a_site_sees_which_of_its_mails_were_confirmed() -> None:
    writer = sealed("Ann", "Ben")
    fields = {"mail": "invitation", "members": 3, "subject": "Vote", "text": "{link}"}
    asked = command(SendMails, seen=office(writer, "Ann").changed, reason="typo", **fields)
    first = writer.done(asked, "Ann's token")
    (request,) = office(writer, "Ben").requests
    assert (request.text, office(writer, "Ann").mailings) == ("{link}", ())
    confirmed = act(writer, "Ben", ConfirmAction, command_id=request.command_id)
    after = office(writer, "Ann")
    assert (after.requests, after.mailings) == ((), (asked.command_id,))
    assert writer.done(asked, "Ann's token") == first  # a retry sends nothing again
    again = command(ConfirmAction, command_id=request.command_id, seen=after.changed)
    assert writer.done(again, "Ben's token").reason == "id_reused"  # another page, too
    assert office(writer, "Ann") == after and confirmed.version == after.changed
    act(writer, "Ben", SendMails, mail="result", members=1)
    changes = ask(writer, GetProjection(KEY, HISTORY)).value
    shown = [sentence(msgspec.convert(each, Change), "") for each in changes[-3:]]
    assert shown == [
        "Ann asked to send the invitation, in their own words, to 3 members: typo",
        "Ann and Ben began sending the invitation, in their own words, to 3 members: typo",
        "Ben began sending the result to 1 member.",
    ]


def test_one_officer_alone_can_do_everything() -> None:
    writer = sealed("Ann")
    act(writer, "Ann", OpenElection)
    act(writer, "Ann", ExtendElection, closes=AT + 9)
    act(writer, "Ann", CloseElection)
    assert office(writer, "Ann").status == "closed"


def test_an_old_page_changes_nothing() -> None:
    writer = sealed("Ann", "Ben")
    seen = office(writer, "Ann").changed
    act(writer, "Ben", OpenElection)
    late = writer.done(command(ExtendElection, seen=seen, closes=AT + 9), "Ann's token")
    assert late.reason == "wrong_version"
    (request,) = office(writer, "Ann").requests
    act(writer, "Ann", DeclineAction, request=request.command_id)
    assert office(writer, "Ann").requests == ()


def test_a_ballot_that_the_officers_have_not_seen_stays() -> None:
    writer = sealed("Ann")
    act(writer, "Ann", OpenElection)
    seen = office(writer, "Ann")
    assert seen.ballots == (b"", b"", b"")
    vote = cast(CODES[0])
    writer.done(vote)
    fields = {"credentials": HASHES[:1], "replacements": (credential_hash("3" * 16),)}
    new_code = command(RemoveVoters, seen=seen.changed, ballots=(b"",), **fields)
    assert writer.done(new_code, "Ann's token").reason == "other_ballot"
    assert office(writer, "Ann").ballots == (vote.command_id, b"", b"")
    assert act(writer, "Ann", RemoveVoters, ballots=(vote.command_id,), **fields).version
    assert office(writer, "Ann").ballots == (None, b"", b"")


def test_the_token_of_the_cluster_only_replaces_officers() -> None:
    writer = sealed("Ann", "Ben")
    refused = writer.done(command(CloseElection))
    assert refused.reason == "not_authorized" and "/office/lake/board" in refused.text
    officers = (officer("Ann", "a new token"), officer("Ben"))
    writer.done(command(ChangeOfficers, officers=officers))
    assert ask(writer, GetOffice(KEY, "Ann's token")).reason == "not_authorized"
    assert ask(writer, GetOffice(KEY, "a new token")).officers == officers
    last = ask(writer, GetProjection(KEY, HISTORY)).value[-1]
    assert (last["kind"], last["by"]) == ("officers_changed", ["cluster"])


def test_strangers_learn_and_change_nothing() -> None:
    writer = sealed("Ann")
    for token in ("", "x", credential_hash("Ann's token").hex()):
        assert ask(writer, GetOffice(KEY, token, HASHES)).reason == "not_authorized"
        assert writer.done(command(ReportDownload, members=3), token).reason == "not_authorized"


@pytest.mark.parametrize(
    ("officers", "problem"),
    [
        ([], "0 officers"),
        (["Ann", "ann "], "twice"),
        (["schedule"], "can have the name"),
        (["Cluster"], "can have the name"),
        (["0f" * 16], "can have the name"),
        ([""], "name of an officer"),
        ([f"O{number}" for number in range(21)], "21 officers"),
    ],
)
def test_wrong_officers(officers: list[str], problem: str) -> None:
    writer = sealed("Ann")
    refused = act(writer, "Ann", ChangeOfficers, officers=tuple(map(officer, officers)))
    assert problem in refused.text
