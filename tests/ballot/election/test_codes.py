"""Elections in which each member has a code: `roll="codes"`."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.msgpack import encode

from ballot.election.codes import ALPHABET, code_hash, code_hashes, new_code, normal_code
from ballot.election.messages import (
    AddVoters,
    Ballot,
    CastBallot,
    CloseElection,
    CreateElection,
    ExtendElection,
    InvalidateElection,
    OpenElection,
    Paper,
    Refused,
    RemoveVoters,
    roll_hash,
)
from ballot.election.rules import ballots_counted, next_change, scheduled
from ballot.election.state import Election
from tests.ballot.samples import AT, accept, command, decided, definition, ranked, refuse

CODES = [new_code(bytes([number]) * 10) for number in range(1, 7)]


def hashed(code: str) -> bytes:
    found = code_hash(code)
    assert found is not None
    return found


def vote(code: str, choice: str, replaces: bytes = b"") -> CastBallot:
    made: CastBallot = command(
        CastBallot, actor="site", ballot=Ballot(code, ranked(choice)), replaces=replaces
    )
    return made


def opened(*codes: str) -> Election:
    state = Election()
    accept(
        state,
        command(CreateElection, definition=definition(roll="codes")),
        command(AddVoters, credentials=tuple(map(hashed, codes))),
        command(OpenElection),
    )
    return state


# --- codes ---------------------------------------------------------------------------------------


@given(st.binary(min_size=10, max_size=10))
def test_a_code_has_80_bits_and_survives_mail_and_typing(random: bytes) -> None:
    code = new_code(random)
    plain = code.replace("-", "")
    assert len(code) == 19 and set(plain) <= set(ALPHABET)
    number = 0
    for letter in plain:
        number = number * 32 + ALPHABET.index(letter)
    assert number.to_bytes(10, "big") == random
    typed = plain.lower().replace("0", "o").replace("1", "l")
    for text in (plain, f" {code}\n", code.replace("-", "\u2011"), code.replace("-", " "), typed):
        assert normal_code(text) == plain and code_hash(text) == code_hash(code)


@pytest.mark.parametrize(
    "text", ["", "K7RD", "K7RD-X2MQ-9T4W-0HVU", "K7RD-X2MQ-9T4W-0HVB-1", "é" * 16]
)
def test_what_cannot_be_a_code(text: str) -> None:
    assert normal_code(text) is None and code_hash(text) is None


# --- the log -------------------------------------------------------------------------------------


def test_a_list_of_codes_has_the_same_hashes_as_each_one() -> None:
    code = new_code(bytes(10))
    assert code_hashes([code, "no code"]) == (code_hash(code),)


def test_the_log_has_no_code_and_a_hash_never_votes() -> None:
    code = CODES[0]
    state = opened(code)
    first = vote(code, "a")
    events = accept(state, first, vote(code, "b", first.command_id))
    events += accept(state, command(RemoveVoters, credentials=(hashed(code),)))
    log = encode(events)
    assert code.encode() not in log and code.replace("-", "").encode() not in log
    assert events[0].actor == hashed(code).hex()
    state = opened(code)
    for stolen in (hashed(code).hex(), hashed(code).hex()[:16], hashed(code).decode("latin-1")):
        assert refuse(state, vote(stolen, "a")).reason == "not_authorized"


def test_no_refusal_shows_the_code() -> None:
    state = opened(CODES[0])
    wrong = [vote(CODES[0], "x"), vote(CODES[1], "a"), vote(CODES[0], "a", bytes(16))]
    for each in wrong:
        assert CODES[0] not in refuse(state, each).text


# --- voting again --------------------------------------------------------------------------------


def test_a_late_retry_never_brings_an_old_choice_back() -> None:
    state = opened(CODES[0])
    first = vote(CODES[0], "a")
    accept(state, first)
    second = vote(CODES[0], "b", first.command_id)
    accept(state, second)
    for late in (vote(CODES[0], "c"), vote(CODES[0], "c", first.command_id)):
        assert refuse(state, late).reason == "other_ballot"
    assert ballots_counted(state) == {ranked("b"): 1}


def test_a_removed_code_loses_its_ballot_and_never_comes_back() -> None:
    old, new, other = CODES[:3]
    state = opened(old)
    accept(state, vote(old, "a"))
    remove = command(RemoveVoters, credentials=(hashed(old),), replacements=(hashed(new),))
    (event,) = accept(state, remove)
    assert (event.ballots, event.added) == (1, (hashed(new),))
    assert ballots_counted(state) == {}
    accept(state, command(AddVoters, credentials=(hashed(old), hashed(other))))
    assert refuse(state, vote(old, "a")).reason == "not_authorized"
    accept(state, vote(new, "b"), vote(other, "c"))
    again = command(RemoveVoters, credentials=(hashed(old),), replacements=(hashed(CODES[3]),))
    accept(state, again)  # the old code was not valid any more, so nobody gets a second vote
    assert refuse(state, vote(CODES[3], "a")).reason == "not_authorized"
    assert sum(ballots_counted(state).values()) == 2


def test_a_void_election_stays_void() -> None:
    for steps in ((), (OpenElection,), (OpenElection, CloseElection)):
        state = Election()
        accept(state, command(CreateElection, definition=definition(roll="codes")))
        accept(state, *(command(step) for step in steps), command(InvalidateElection))
        assert state.status == "voided"
        assert refuse(state, command(OpenElection)).reason == "bad_state"


def test_only_codes_can_be_removed() -> None:
    state = Election()
    accept(state, command(CreateElection, definition=definition(roll="listed")))
    assert refuse(state, command(RemoveVoters, credentials=(bytes(16),))).reason == "bad_state"


# --- several questions, and the schedule ---------------------------------------------------------

HOUR = 3_600_000


def test_a_question_opens_only_after_its_roll_had_all_codes() -> None:
    codes = [*map(hashed, CODES)]
    paper = Paper("lake/board", ("lake/1", "lake/2"), len(codes), roll_hash(codes))
    state = Election()
    what = msgspec.structs.replace(definition(roll="codes"), paper=paper, opens=AT - 1)
    accept(state, command(CreateElection, definition=what))
    accept(state, command(AddVoters, credentials=tuple(codes[:4])))
    assert "not complete" in refuse(state, command(OpenElection)).text
    assert "not complete" in refuse(state, command(RemoveVoters, credentials=(codes[0],))).text
    assert scheduled(state, AT) is None
    accept(state, command(AddVoters, credentials=tuple(codes)))
    accept(state, command(RemoveVoters, credentials=(codes[0],)))  # now it may change
    accept(state, command(OpenElection))


def test_the_schedule_opens_and_closes_once() -> None:
    state = Election()
    what = msgspec.structs.replace(definition(roll="codes"), opens=AT + HOUR, closes=AT + 3 * HOUR)
    accept(state, command(CreateElection, definition=what))
    assert (scheduled(state, AT), next_change(state, AT)) == (None, AT + HOUR)
    opening = scheduled(state, AT + HOUR)
    assert isinstance(opening, OpenElection) and opening == scheduled(state, AT + 2 * HOUR)
    accept(state, opening)
    assert (scheduled(state, AT + 2 * HOUR), next_change(state, AT)) == (None, AT + 3 * HOUR)
    accept(state, command(ExtendElection, closes=AT + 4 * HOUR))
    assert scheduled(state, AT + 3 * HOUR) is None
    closing = scheduled(state, AT + 4 * HOUR)
    assert isinstance(closing, CloseElection) and closing.command_id != opening.command_id
    accept(state, closing)
    assert scheduled(state, AT + 9 * HOUR) is None
    late = decided(state, vote(CODES[0], "a"), AT + 5 * HOUR)
    assert isinstance(late, Refused) and "it closed at 2023-11-15 02:13 UTC" in late.text


def test_nothing_opens_after_its_closing_time() -> None:
    state = Election()
    what = msgspec.structs.replace(definition(roll="codes"), opens=AT + HOUR, closes=AT + 2 * HOUR)
    accept(state, command(CreateElection, definition=what))
    assert scheduled(state, AT + 2 * HOUR) is None and next_change(state, AT + 2 * HOUR) is None
    accept(state, command(ExtendElection, closes=AT + 5 * HOUR))
    assert isinstance(scheduled(state, AT + 3 * HOUR), OpenElection)


def test_a_closing_time_in_the_past_is_refused() -> None:
    what = msgspec.structs.replace(definition(roll="codes"), closes=AT - HOUR)
    assert "in the past" in refuse(Election(), command(CreateElection, definition=what)).text
    for closes in (AT, -1, 1 << 60):
        each = command(ExtendElection, closes=closes)
        assert "not in the future" in refuse(opened(), each).text


@pytest.mark.parametrize("field", [{"about": "x"}, {"opens": AT}, {"closes": AT + 1}])
def test_new_fields_need_codes(field: dict[str, Any]) -> None:
    what = msgspec.structs.replace(definition(), **field)
    assert 'need roll "codes"' in refuse(Election(), command(CreateElection, definition=what)).text
