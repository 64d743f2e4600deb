"""The rule `min_turnout`."""

from __future__ import annotations

import pytest
from msgspec import UNSET

from ballot.election import messages as m
from ballot.election.counting.tally import METHODS, CountInputs, Shares, count
from ballot.election.validation import KIND_OF_METHOD
from tests.ballot.samples import chosen, definition, spoilt


def tied(method, rule, tie="lot", **inputs):
    """Counts one ballot for a, one for b, a blank and an invalid one."""
    kind = KIND_OF_METHOD[method]
    ballots = (chosen(kind, "a"), chosen(kind, "b"), spoilt("blank"), spoilt("informal"))
    what = definition(method, rules=m.Rules(min_turnout=rule, tie=tie))
    return count(what, dict.fromkeys(ballots, 1), CountInputs(**inputs))


@pytest.mark.parametrize("method", sorted({*METHODS} - {"motion"}))
def test_nobody_is_elected_without_the_turnout(method):
    usual, reached = tied(method, UNSET), tied(method, "10% of all members", eligible=40)
    assert (usual.quorum_check, reached.quorum_check) == (UNSET, "reached")
    assert (reached.winners, reached.rounds) == (usual.winners, usual.rounds)
    missed = tied(method, "10% of all members", eligible=41)
    assert (missed.winners, missed.ties, missed.order) == ((), (), ())
    assert missed.notes == ("The quorum of 10% of all members was not reached.",)
    assert [r.tally for r in missed.rounds] == [r.tally for r in usual.rounds[:1]]
    assert all(r.elected == r.eliminated == r.transfers == () for r in missed.rounds)


@pytest.mark.parametrize(
    ("rule", "inputs", "check"),
    [
        ("4 members", {}, "reached"),
        ("5 votes", {}, "missed"),
        ("1/2 of all members", {}, "unknown"),
        ("more than 1/2 of all members", {"eligible": 8}, "missed"),
        ("6 members", {"totals": m.Totals(2, (("a", 2),))}, "reached"),
        ("4 members", {"changes": m.CandidateChanges(("a",))}, "reached"),
    ],
)
def test_every_ballot_counts_towards_the_turnout(rule, inputs, check):
    found = tied("approval", rule, **inputs)
    assert (found.quorum_check, bool(found.winners)) == (check, check == "reached")


def test_officers_have_no_tie_to_decide_without_the_turnout():
    decisions = (m.TieDecision(("a", "b"), ("b",), "a coin"),)
    assert tied("plurality", "4 members", "officers", decisions=decisions).winners == ("b",)
    missed = tied("plurality", "5 members", "officers", decisions=decisions)
    assert (missed.winners, missed.undecided) == ((), UNSET)


@pytest.mark.parametrize(
    ("rule", "check"),
    [
        ("6 votes", "reached"),
        ("7 votes", "missed"),
        ("60% of all votes", "reached"),
        ("61% of all votes", "missed"),
        ("1/4 of all members", "reached"),
        ("2 members", "missed"),
    ],
)
def test_a_vote_by_share_measures_votes_or_members(rule, check):
    what, choice = definition("plurality", rules=m.Rules(min_turnout=rule)), chosen("v", "a")
    inputs = CountInputs(eligible=4, shares=Shares({choice: 1}, 10 * m.VOTE))
    assert count(what, {choice: 6 * m.VOTE}, inputs).quorum_check == check
