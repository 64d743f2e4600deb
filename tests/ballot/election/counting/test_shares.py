"""Elections in which members have different numbers of votes."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from ballot.election.codes import code_hash, new_code
from ballot.election.history import History
from ballot.election.messages import (
    VOTE,
    AddVoters,
    CloseElection,
    CreateElection,
    GiveSlips,
    InvalidateBallot,
    Officer,
    OpenElection,
    Paper,
    RemoveVoters,
    Rules,
    credential_hash,
    roll_hash,
    with_share,
)
from ballot.election.rules import ballots_counted, count_inputs
from ballot.election.state import Election
from ballot.election.validation import definition_problem
from ballot.report.history import sentence
from tests.ballot.election.test_candidates import CODES, Meeting
from tests.ballot.samples import KEY, chosen, definition, refuse
from tests.ballot.secret import secret_definition

HASHES = tuple(code_hash(code) or b"" for code in CODES)
SHARES = (85_250, 40_500, 10_000, 1)
NEW = code_hash(new_code(bytes([99]) * 10)) or b""


class House(Meeting):
    """Four owners, with 85.25, 40.5, 10 and 0.001 votes."""

    def __init__(self, shares: Any = SHARES) -> None:
        self.state, self.events, self.at, self.first = Election(), [], 1, "Ann"
        entries = [with_share(code, share) for code, share in zip(HASHES, SHARES, strict=True)]
        what = replace(
            definition("plurality", roll="shares"),
            paper=Paper("lake/board", (KEY,), len(HASHES), roll_hash(entries)),
            officers=(Officer("Ann", credential_hash("Ann")),),
        )
        self.does(CreateElection, definition=what)
        self.does(AddVoters, credentials=HASHES, shares=shares)

    def votes_for(self, number: int, letter: str) -> None:
        ballot = self.votes(CODES[number], "")
        own = replace(ballot.ballot, choice=chosen("v", letter))
        self.carries_out(replace(ballot, ballot=own))


def opened() -> House:
    house = House()
    house.does(OpenElection)
    return house


def test_votes_and_members_are_counted() -> None:
    house = opened()
    for number, letter in enumerate("abba"):
        house.votes_for(number, letter)
    house.votes_for(2, "a")  # votes again
    a, b = chosen("v", "a"), chosen("v", "b")
    assert ballots_counted(house.state) == {a: 95_251, b: 40_500}
    assert count_inputs(house.state).shares.members == {a: 3, b: 1}
    assert count_inputs(house.state).shares.votes == sum(SHARES)
    house.does(CloseElection)
    house.does(InvalidateBallot, credential=HASHES[0].hex())
    assert ballots_counted(house.state) == {a: 10_001, b: 40_500}
    assert count_inputs(house.state).shares.members == {a: 2, b: 1}


def test_a_flat_is_sold_after_its_ballot() -> None:
    house = opened()
    house.votes_for(0, "a")
    old = house.state.present[HASHES[0].hex()]
    change = {"credentials": HASHES[:1], "replacements": (NEW,), "ballots": (old,)}
    house.does(RemoveVoters, **change)
    assert (
        count_inputs(house.state).shares.votes == sum(SHARES) and ballots_counted(house.state) == {}
    )
    assert "85" not in sentence(house.project(History())[-1], "")


def test_a_wrong_share_is_corrected_with_a_new_link() -> None:
    house = opened()
    change = {"credentials": HASHES[:1], "replacements": (NEW,), "ballots": (b"",)}
    house.does(RemoveVoters, **change, shares=(80 * VOTE,))
    assert count_inputs(house.state).shares.votes == sum(SHARES) - 5_250


def test_the_sealed_hash_covers_the_shares() -> None:
    assert House().state.complete
    assert not House((*SHARES[:3], 2)).state.complete


@pytest.mark.parametrize("shares", [(), SHARES[:3], (*SHARES[:3], 0), (*SHARES[:3], 10_000_001)])
def test_each_code_needs_a_share(shares: tuple[int, ...]) -> None:
    house = House()
    command = house.command(AddVoters, credentials=HASHES, shares=shares)
    assert "share" in refuse(house.state, command).text


def test_what_would_name_the_owner_of_a_share_is_refused() -> None:
    assert "share" in opened().refused(GiveSlips, "bad_state", credentials=HASHES[:1])
    by_share = replace(secret_definition(), roll="shares")
    assert "an unusual share would identify its owner" in str(definition_problem(by_share))
    ties = definition("plurality", roll="shares", rules=Rules(tie="officers"))
    assert "ties must be decided by drawing lots" in str(definition_problem(ties))


def test_the_salt_stays_as_communities_have_signed_it() -> None:
    assert count_inputs(House().state).shares.salt.hex()[:16] == "c3ee827ef81b63be"
