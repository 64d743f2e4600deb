"""Which kind of request a command becomes: older nodes and sites cannot read the new one."""

from __future__ import annotations

import asyncio

import pytest
from msgspec import UNSET

from ballot.election.messages import (
    CloseElection,
    ConfirmAction,
    ExtendElection,
    Officer,
    OpenElection,
    Recorded,
    Refused,
    RequestAdded,
    SendMails,
    WithdrawCandidate,
)
from ballot.office.actions import LOOK_AGAIN, OfficerActions
from ballot.office.database import OfficeError
from ballot.requests import OfficeStatus
from tests.ballot.office.mails import KEY, START, sample_vote

ID = "07" * 16
MAIL = {"mail": "reminder", "members": 3}


class Writer:
    """An open vote with these officers and requests. `sent` has the commands."""

    def __init__(self, officers=("Ann", "Ben"), *requests):
        self.officers = tuple(Officer(name, name.encode()) for name in officers)
        self.requests, self.sent = requests, []

    async def office(self, key, codes, *, timeout):
        return OfficeStatus("open", 1, True, START, self.officers, self.requests, ())

    async def command(self, command, *, timeout):
        self.sent.append(command)
        return Recorded(1, 0, 2)


def act(writer, kind, *, everybody=True, **fields):
    """Returns the field `lasting` of the command, and for which events everybody was asked."""
    asked = []

    async def can_read(event):
        asked.append(event)
        return everybody

    asyncio.run(OfficerActions(writer, sample_vote(), can_read).act(kind, ID, "1", **fields))
    return writer.sent[-1].lasting, asked


@pytest.mark.parametrize(("everybody", "lasting"), [(True, True), (False, UNSET)])
def test_a_request_stays_if_everybody_can_read_it(everybody, lasting):
    found = act(Writer(), CloseElection, everybody=everybody)
    assert found == (lasting, [RequestAdded.kind])


@pytest.mark.parametrize(
    ("officers", "kind", "fields"),
    [
        (["Ann"], CloseElection, {}),
        (["Ann", "Ben"], SendMails, {**MAIL, "text": ""}),
        (["Ann", "Ben"], ConfirmAction, {}),
    ],
)
def test_nobody_is_asked_about_what_one_officer_can_do(officers, kind, fields):
    assert act(Writer(officers), kind, **fields) == (UNSET, [])


@pytest.mark.parametrize(
    ("reason", "says"),
    [
        ("bad_state", "This is not possible: the election is closed."),
        ("wrong_version", LOOK_AGAIN),
    ],
)
def test_a_refusal_is_a_sentence_for_officers(reason, says):
    class Refusing(Writer):
        async def command(self, command, *, timeout):
            return Refused(reason, f"{KEY}: the election is closed")

    with pytest.raises(OfficeError) as error:
        asyncio.run(OfficerActions(Refusing(["Ann"]), sample_vote()).act(CloseElection, ID, "1"))
    assert str(error.value) == says


def test_only_one_question_gets_what_is_about_its_candidates():
    writer, keys = Writer(["Ann"]), ("lake/board-1", "lake/board-2")
    (sealed,) = sample_vote().sealed.values()
    actions = OfficerActions(writer, sample_vote(sealed=dict.fromkeys(keys, sealed)))
    asyncio.run(actions.act(WithdrawCandidate, ID, "1 1", only=keys[1:], candidate="c"))
    assert [each.key for each in writer.sent] == [keys[1]]


def asked_before(kind, id, **fields):
    return kind(command_id=bytes.fromhex(id), key=KEY, actor="Ann", **fields)


def test_a_repetition_is_the_same_command_though_a_site_was_updated_meanwhile():
    first = asked_before(CloseElection, ID)
    assert act(Writer(["Ann", "Ben"], first), CloseElection) == (UNSET, [])


def test_one_request_of_the_new_kind_shows_that_everybody_can_read_it():
    other = asked_before(ExtendElection, "08" * 16, closes=START, lasting=True)
    old = asked_before(OpenElection, "09" * 16)
    found = act(Writer(["Ann", "Ben"], old, other), CloseElection, everybody=False)
    assert found == (True, [])
