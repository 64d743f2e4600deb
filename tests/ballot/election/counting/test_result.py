"""The fields and notes of a result. Communities sign its hash, so each word must stay as it is."""

from __future__ import annotations

from decimal import Decimal

import msgspec
import pytest

from ballot.election import messages as m
from ballot.election.counting.result import Result, Round, Transfer, with_notes, with_phrases
from ballot.election.counting.tally import METHODS, CountInputs, ballots_hash, count
from ballot.election.quorum import unchecked
from ballot.election.validation import KIND_OF_METHOD
from tests.ballot.election.counting.test_star import motion
from tests.ballot.samples import chosen, definition, ranked, spoilt


@pytest.mark.parametrize("has_votes", [True, False])
@pytest.mark.parametrize("method", sorted({*METHODS} - {"motion"}))
def test_a_result_accounts_for_each_ballot_and_can_be_decoded(method: str, has_votes: bool) -> None:
    what = definition(method)
    votes = {chosen(KIND_OF_METHOD[method], c): 2 for c in "abc" if has_votes}
    ballots = {spoilt("blank"): 3, spoilt("overvote"): 4, spoilt("informal"): 5, **votes}

    found = count(what, ballots)

    assert (found.blank, found.overvoted, found.informal) == (3, 4, 5)
    assert (found.votes, found.ballots) == (sum(votes.values()), sum(ballots.values()))
    assert bool(found.winners) == has_votes
    assert [r.round for r in found.rounds] == list(range(1, len(found.rounds) + 1))
    assert msgspec.json.decode(msgspec.json.encode(found), type=Result) == found


def test_a_runoff_records_where_the_ballots_went() -> None:
    ballots = {ranked("a"): 5, ranked("b"): 4, ranked("c b"): 2, ranked("c"): 1}
    transfers = (Transfer("c", "b", 2), Transfer("c", None, 1))

    assert count(definition("irv"), ballots).rounds == (
        Round(1, {"a": 5, "b": 4, "c": 3}, 0, eliminated=("c",), transfers=transfers),
        Round(2, {"a": 5, "b": 6}, 1, elected=("b",)),
    )


@pytest.mark.parametrize("text", ["-1", "NaN", "Infinity", "1E+900000000"])
def test_a_decimal_must_be_a_number_of_votes(text: str) -> None:
    bad = Decimal(text)
    with pytest.raises(ValueError, match="not a number of votes"):
        Transfer("a", "b", bad)
    for field in ({"tally": {"a": bad}}, {"exhausted": bad}, {"quota": bad}, {"keep": {"a": bad}}):
        with pytest.raises(ValueError, match="not a number of votes"):
            Round(**{"round": 1, "tally": {}, "exhausted": 0, **field})


# --- notes -------------------------------------------------------------------------------------

HALF = '"Yes" needs more than half of the 4 votes for yes or no, and has 3.'


@pytest.mark.parametrize(
    ("rules", "notes"),
    [
        ({}, [HALF]),
        ({"threshold": "50%"}, [HALF]),
        ({"threshold": "2/3"}, [HALF.replace("more than half", "at least 2/3")]),
        ({"quorum": 5}, ["The quorum of 5 ballots was reached: there are 6.", HALF]),
        ({"quorum": 7}, ["The quorum of 7 ballots was not reached: there are 6."]),
        ({"quorum": "1/2"}, [unchecked("1/2"), HALF]),
        ({"quorums": ("1/2 of all members",)}, [unchecked("1/2 of all members")]),
        ({"majorities": ("2/3 of all members",)}, [unchecked("2/3 of all members")]),
    ],
)
def test_a_motion_notes_its_quorum_and_majority(rules: dict, notes: list[str]) -> None:
    assert list(motion(3, 1, 2, **rules).notes) == notes


@pytest.mark.parametrize(
    ("inputs", "note"),
    [
        (CountInputs(slips=1), "1 ballot was on paper."),
        (CountInputs(slips=2), "2 ballots were on paper."),
        (
            CountInputs(set_aside=2),
            "Paper ballots set aside uncounted to keep the vote secret: 2. The members concerned "
            "were given new links to vote again.",
        ),
        (
            CountInputs(totals=m.Totals(2, (("a", 2),))),
            "Paper ballots entered as totals, excluding blank and invalid ones: 2.",
        ),
    ],
)
def test_paper_ballots_are_noted(inputs: CountInputs, note: str) -> None:
    assert count(definition("plurality"), {chosen("v", "a"): 3}, inputs).notes == (note,)


def test_the_source_of_a_lot_is_noted() -> None:
    what = definition("plurality")
    tied = {chosen("v", "a"): 1, chosen("v", "b"): 1}
    hashed = f"Lots were drawn from the hash of the ballots, '{ballots_hash(tied)}'."

    assert count(what, tied).notes == (hashed,)
    assert count(what, tied, CountInputs(lot="x")).notes == ("Lots were drawn from the text 'x'.",)


def test_a_decoded_result_gets_only_its_own_phrases_back() -> None:
    found = motion(3, 1)
    decoded = msgspec.json.decode(msgspec.json.encode(found), type=Result)

    assert with_phrases(decoded, found.notes).notes is found.notes
    assert with_phrases(decoded, with_notes(found, "More.").notes) == decoded
