"""The rules of an election: tables, the faults of the original, and a state machine."""

from __future__ import annotations

import hashlib
import os
import subprocess
import sys
from collections import Counter
from typing import Any

import msgspec
import pytest

from ballot.election.messages import (
    AddVoters,
    Ballot,
    CastBallot,
    Choice,
    CloseElection,
    Command,
    ConfirmAction,
    CreateElection,
    ElectionCreated,
    ElectionOpened,
    Event,
    InvalidateBallot,
    InvalidateElection,
    Officer,
    OpenElection,
    Paper,
    Refused,
    SendMails,
    ValidateBallot,
    ValidateElection,
    credential_hash,
    definition_hash,
    payload_hash,
    roll_hash,
)
from ballot.election.officers import MAILINGS_MAX
from ballot.election.rules import ALLOWED_FROM, ballots_counted, evolve
from ballot.election.state import Election
from tests.ballot.samples import (
    AT,
    KEY,
    accept,
    cast,
    chosen,
    closed,
    command,
    decided,
    definition,
    opened,
    ranked,
    refuse,
    sealed,
)

# --- a life ------------------------------------------------------------------------------------


def test_a_whole_life() -> None:
    state = Election()
    create = command(CreateElection, definition=definition())
    events = accept(
        state,
        create,
        command(OpenElection),
        cast("v1", "a b"),
        cast("v2", "b"),
        cast("v3", "a b"),
        command(CloseElection),
        command(ValidateBallot, credential="v1"),
        command(InvalidateBallot, credential="v2"),
        command(ValidateElection),
    )
    assert [event.kind for event in events] == [
        "election_created",
        "election_opened",
        *["ballot_casted"] * 3,
        "election_closed",
        "ballot_validated",
        "ballot_invalidated",
        "election_validated",
    ]
    assert [event.version for event in events] == list(range(1, 10))
    assert {event.at for event in events} == {AT}
    assert ballots_counted(state) == {ranked("a b"): 2}


def test_creation_writes_out_what_is_frozen() -> None:
    what = definition()
    create = command(CreateElection, definition=what)
    (event,) = accept(Election(), create)
    assert isinstance(event, ElectionCreated)
    assert (event.key, event.definition) == (KEY, what)
    assert event.definition_hash == definition_hash(what)
    assert (event.definition.secrecy, event.definition.roll) == ("named", "open")
    assert event.payload_hash == payload_hash(create)
    assert (event.actor, event.command_id) == (create.actor, create.command_id)


STATES: dict[str, list[type[Any]]] = {
    "sealed": [],
    "open": [OpenElection],
    "closed": [OpenElection, CloseElection],
    "certified": [OpenElection, CloseElection, ValidateElection],
    "voided": [OpenElection, CloseElection, InvalidateElection],
}


def in_state(status: str) -> Election:
    state = sealed()
    accept(state, *(command(kind) for kind in STATES[status]))
    assert state.status == status
    return state


@pytest.mark.parametrize("status", STATES)
@pytest.mark.parametrize("kind", ALLOWED_FROM)
def test_each_phase_command_in_each_state(kind: Any, status: str) -> None:
    state = in_state(status)
    if status in ALLOWED_FROM[kind]:
        assert len(accept(state, command(kind))) == 1
    else:
        refused = refuse(state, command(kind))
        assert refused.reason == "bad_state"
        assert f"the election is {status}, not {ALLOWED_FROM[kind][0]}" in refused.text


@pytest.mark.parametrize(
    ("status", "text"),
    [
        ("sealed", "is not open yet"),
        ("closed", "has closed"),
        ("certified", "has closed"),
        ("voided", "is void"),
    ],
)
def test_a_vote_before_opening_or_after_closing_is_refused(status: str, text: str) -> None:
    refused = refuse(in_state(status), cast("v1"))
    assert refused == Refused("not_open", f"lake/1: the election {text} and accepts no votes")


@pytest.mark.parametrize("status", [status for status in STATES if status != "closed"])
def test_ballots_are_judged_only_after_closing(status: str) -> None:
    refused = refuse(in_state(status), command(ValidateBallot, credential="v1"))
    assert refused == Refused(
        "bad_state",
        f"lake/1: the election is {status}, not closed",
    )


@pytest.mark.parametrize(
    ("each", "reason", "says"),
    [
        (cast("v1"), "already_voted", "credential 'v1' has already voted"),
        (cast("v2", "a z"), "unknown_candidate", "unknown candidate 'z' at rank 2"),
        (cast("v2", chosen("a", "a")), "bad_ballot", "ballot is of kind approval"),
        (cast(""), "bad_ballot", "the credential is empty"),
        (cast("x" * 300), "bad_ballot", "has 300 characters, over 256"),
        (cast("v2", command_id=b"short"), "bad_command", "command_id has 5 bytes, not 16"),
        (cast("v2", actor=""), "bad_command", "the actor is empty"),
        (cast("v2", key="lake"), "bad_command", "the key 'lake' is not of the form facility/id"),
        (cast("v2", key="a/b/c"), "bad_command", "not of the form"),
        (cast("v2", key="sea/9"), "no_such_election", "sea/9: expected a command for lake/1"),
        (cast("v2", expected_version=2), "wrong_version", "the version is 3, not 2"),
        (
            command(CreateElection, definition=definition()),
            "election_exists",
            "open",
        ),
    ],
)
def test_refusals_say_what_is_wrong(each: Command, reason: str, says: str) -> None:
    state = opened()
    accept(state, cast("v1"))
    refused = refuse(state, each)
    assert refused.reason == reason
    assert says in refused.text


def test_only_create_makes_an_election() -> None:
    refused = refuse(Election(), cast("v1"))
    assert refused.reason == "no_such_election"
    bad = command(CreateElection, definition=definition("borda"))
    assert refuse(Election(), bad).reason == "bad_definition"


def test_the_expected_version_is_met() -> None:
    state = opened()
    accept(state, cast("v1", expected_version=2), cast("v2", expected_version=3))
    assert state.version == 4


def test_unknown_ballots_are_not_judged() -> None:
    refused = refuse(closed("v1"), command(ValidateBallot, credential="v9"))
    assert refused.reason == "unknown_ballot"
    assert all(name in refused.text for name in ("lake/1", "'v9'", "round 1"))


def test_a_damaged_log_is_noticed() -> None:
    state = sealed()
    event = ElectionOpened(5, AT, bytes(16), "me", bytes(16), 1)
    with pytest.raises(ValueError, match="election_opened has version 5, expected 2"):
        evolve(state, event)


# --- the faults of the original ----------------------------------------------------------------


def test_regression_a_rejected_command_crashed_the_mailroom() -> None:
    """Every command in every state is answered: by an event or by a typed refusal."""
    answered = Counter[str]()
    for status in STATES:
        for kind in (*ALLOWED_FROM, ValidateBallot, InvalidateBallot, CastBallot, CreateElection):
            fields: dict[type, dict[str, Any]] = {
                ValidateBallot: {"credential": "nobody"},
                InvalidateBallot: {"credential": "nobody"},
                CastBallot: {"ballot": Ballot("v1", Choice("r", (("nobody",),)))},
                CreateElection: {"definition": definition("none")},
            }
            outcome = decided(in_state(status), command(kind, **fields.get(kind, {})))
            answered[outcome.reason if isinstance(outcome, Refused) else "accepted"] += 1
    assert answered.total() == 40
    assert answered["accepted"] == 5


class Unscanned(dict[Any, Any]):
    """A dict that may be asked for a key and never be walked through."""

    def __iter__(self) -> Any:
        raise AssertionError("the duplicate check scanned everything")

    items = values = keys = __iter__


def test_regression_the_duplicate_check_scanned_the_whole_log() -> None:
    state = opened()
    accept(state, *(cast(f"v{i}") for i in range(20)))
    state.cast, state.choices = Unscanned(state.cast), Unscanned(state.choices)
    assert refuse(state, cast("v7")).reason == "already_voted"
    accept(state, cast("v20"), cast("v21", "b a"))
    assert len(state.cast) == 22


@pytest.mark.parametrize("first", [ValidateBallot, InvalidateBallot])
@pytest.mark.parametrize("second", [ValidateBallot, InvalidateBallot])
def test_regression_a_ballot_could_be_both_validated_and_invalidated(
    first: Any, second: Any
) -> None:
    state = closed("v1")
    accept(state, command(first, credential="v1"))
    refused = refuse(state, command(second, credential="v1"))
    verdict = "valid" if first is ValidateBallot else "invalid"
    assert refused.reason == "ballot_already_judged"
    assert f"the ballot of 'v1' was already judged {verdict}" in refused.text


def test_regression_reopening_mixed_old_and_new_ballots() -> None:
    state = closed("v1", "v2")
    accept(state, command(InvalidateBallot, credential="v2"), command(InvalidateElection))
    accept(state, command(OpenElection), cast("v1", "b"), command(CloseElection))
    assert ballots_counted(state) == {ranked("b"): 1}
    assert refuse(state, command(ValidateBallot, credential="v2")).reason == "unknown_ballot"


# --- bytes -------------------------------------------------------------------------------------

FOLD = """
import hashlib, sys
from ballot.election.rules import evolve
from ballot.election.state import Election
from ballot.election.messages import Event
import msgspec
state = Election()
for event in msgspec.msgpack.decode(sys.stdin.buffer.read(), type=list[Event]):
    evolve(state, event)
print(hashlib.sha256(msgspec.msgpack.encode(state)).hexdigest())
"""


def long_log() -> tuple[Election, list[Event]]:
    state = Election()
    events = accept(state, command(CreateElection, definition=definition()))
    for i in range(2):
        events += accept(state, command(OpenElection))
        events += accept(state, *(cast(f"v{n}", "abc"[n % 3 : n % 3 + 1 + i]) for n in range(30)))
        events += accept(state, command(CloseElection), command(ValidateBallot, credential="v3"))
        events += accept(state, command(InvalidateBallot, credential="v5"))
        events += accept(state, command(InvalidateElection)) if i == 0 else []
    return state, events


@pytest.mark.long
@pytest.mark.parametrize("seed", ["0", "1", "4711"])
def test_a_replayed_log_gives_the_same_bytes_under_any_hash_seed(seed: str) -> None:
    state, events = long_log()
    replayed = subprocess.run(
        [sys.executable, "-c", FOLD],
        input=msgspec.msgpack.encode(events),
        env={**os.environ, "PYTHONHASHSEED": seed, "PYTHONPATH": os.pathsep.join(sys.path)},
        stdout=subprocess.PIPE,
        check=True,
        timeout=30,
    )
    assert (
        replayed.stdout.decode().strip()
        == hashlib.sha256(msgspec.msgpack.encode(state)).hexdigest()
    )


# --- the roll ----------------------------------------------------------------------------------


def test_with_a_listed_roll_only_listed_credentials_vote() -> None:
    state = sealed(definition(roll="listed"))
    add = command(AddVoters, credentials=(credential_hash("ann"),))
    accept(state, add, command(OpenElection), cast("ann"))
    assert refuse(state, cast("bob")).reason == "not_authorized"
    late = command(AddVoters, credentials=(credential_hash("bob"), credential_hash("cleo")))
    accept(state, late, cast("bob"), command(CloseElection))
    assert refuse(state, late).reason == "bad_state"


def test_a_roll_has_hashes_and_an_open_roll_has_none() -> None:
    plain = command(AddVoters, credentials=(b"ann",))
    assert refuse(sealed(definition(roll="listed")), plain).reason == "bad_command"
    assert refuse(sealed(), plain).reason == "bad_state"


# --- mails of officers -------------------------------------------------------------------------


def led_by(*names: str) -> Election:
    """An election with one member, which these officers run."""
    code = credential_hash("0" * 16)
    officers = tuple(Officer(name, credential_hash(name)) for name in names)
    what = msgspec.structs.replace(
        definition(roll="codes"),
        paper=Paper("lake/board", (KEY,), 1, roll_hash([code])),
        officers=officers,
    )
    state = Election()
    accept(state, command(CreateElection, actor=names[0], definition=what))
    accept(state, command(AddVoters, actor=names[0], credentials=(code,)))
    return state


def mail(state: Election, **fields: Any) -> SendMails:
    given = {"actor": "Ann", "seen": state.changed, "mail": "invitation", "members": 3, **fields}
    each: SendMails = command(SendMails, **given)
    return each


@pytest.mark.parametrize(
    ("officers", "text", "kind"),
    [
        ("Ann Ben", "", "mails_sent"),
        ("Ann Ben", "Dear {name}, look at {result}", "mails_sent"),
        ("Ann Ben", "https://elsewhere.example/?{code}", "action_requested"),
        ("Ann Ben", "{link}", "action_requested"),
        ("Ann Ben", "{second link}", "action_requested"),
        ("Ann", "{link}", "mails_sent"),
    ],
)
def test_a_changed_mail_with_links_needs_a_second_officer(
    officers: str, text: str, kind: str
) -> None:
    state = led_by(*officers.split())
    (event,) = accept(state, mail(state, text=text))
    assert event.kind == kind
    assert state.mailings == ((event.command_id,) if kind == "mails_sent" else ())


def test_a_mail_ends_only_its_own_request() -> None:
    state = led_by("Ann", "Ben")
    accept(state, command(OpenElection, actor="Ann", seen=state.changed))
    (asked,) = accept(state, mail(state, text="{link}"))
    accept(state, mail(state))
    assert len(state.requests) == 2
    own = command(ConfirmAction, command_id=asked.command_id, actor="Ann", seen=state.changed)
    assert refuse(state, own).reason == "not_authorized"
    (sent,) = accept(state, msgspec.structs.replace(own, actor="Ben"))
    assert (sent.kind, sent.command_id) == ("mails_sent", asked.command_id)
    (left,) = state.requests.values()
    assert isinstance(left, OpenElection)


@pytest.mark.parametrize("status", STATES)
def test_mails_leave_after_sealing_whatever_the_status(status: str) -> None:
    state = led_by("Ann")
    for kind in STATES[status]:
        accept(state, command(kind, actor="Ann", seen=state.changed))
    accept(state, mail(state, mail="result"))
    assert state.status == status


def test_the_state_remembers_the_last_mails() -> None:
    state = led_by("Ann")
    sent = [accept(state, mail(state))[0].command_id for _ in range(MAILINGS_MAX + 1)]
    assert state.mailings == tuple(sent[1:])


@pytest.mark.parametrize(
    ("fields", "reason", "text"),
    [
        ({"mail": "gossip"}, "bad_command", "'gossip'"),
        ({"members": 0}, "bad_command", "0 members"),
        ({"members": 1 << 40}, "bad_command", "1 to"),
        ({"subject": "x" * 201}, "bad_command", "200"),
        ({"text": "x" * 20_001}, "bad_command", "20,000"),
        ({"subject": "Your code: {code}"}, "bad_command", "{code}"),
        ({"seen": 1}, "wrong_version", "again"),
        ({"actor": "Eve"}, "not_authorized", "officers"),
    ],
)
def test_mails_that_no_officer_may_send(fields: dict[str, Any], reason: str, text: str) -> None:
    state = led_by("Ann", "Ben")
    refused = refuse(state, mail(state, **fields))
    assert refused.reason == reason and text in refused.text


def test_only_elections_with_officers_send_mails() -> None:
    state = sealed()
    assert "has no officers" in refuse(state, mail(state)).text
