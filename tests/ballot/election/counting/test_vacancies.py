"""An option such as "Re-open nominations" can leave several seats vacant, but only in new votes."""

from __future__ import annotations

import json

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from ballot.election import messages as m
from ballot.election.counting.tally import CountInputs, Shares, count
from ballot.election.edition import with_edition
from ballot.election.validation import definition_problem, new_rules, numbers_to_choice
from ballot.report import minutes
from ballot.report.rcvis import rcvis_json
from ballot.report.reason import headline_with_reason
from ballot.report.result_json import result_fields
from ballot.report.result_text import result_text
from ballot.report.shares import public_result
from ballot.report.tables import result_csv

STV = ("stv-scottish-wigm", "stv-minneapolis", "stv-portland", "stv-meek")


def stored(method, ids="abcx", seats=3, **rules):
    """Returns a question of the first edition. The ids `x` and `y` are options."""
    names = {"x": "Try again", "y": "Give up"}
    candidates = tuple(
        m.Candidate(id, names.get(id, id.upper()), none_of_the_above=id in names) for id in ids
    )
    contest = m.Contest("q", method, candidates, m.Rules(**new_rules(method, rules, seats)), seats)
    return m.Definition("Committee", contest)


def new(*arguments, **rules):
    return with_edition(stored(*arguments, **rules))


def ballots_of(definition, **orders):
    """Each keyword has the marked candidates, the best one first, and the number of ballots."""
    method = definition.contest.method

    def mark(place):
        return {"star": 5 - place, "approval": 1, "plurality": 1}.get(method, place + 1)

    return {
        numbers_to_choice(definition.contest, {id: mark(i) for i, id in enumerate(order)}): n
        for order, n in orders.items()
    }


def counted(definition, inputs=None, **orders):
    return count(definition, ballots_of(definition, **orders), inputs or CountInputs())


@pytest.mark.parametrize("method", ["approval", "plurality", "schulze", "star"])
def test_nobody_whom_the_option_beats_is_elected(method):
    result = counted(new(method), ax=8, ab=2)
    assert (result.winners, result.vacant) == (("a", "x"), 2)

    before = counted(stored(method), ax=8, ab=2)
    assert (before.winners, before.vacant) == (("a", "x", "b"), UNSET)


@pytest.mark.parametrize("method", ["schulze", "star"])
def test_a_candidate_who_loses_to_the_option_only_head_to_head_is_not_elected(method):
    """B has the higher total score, and the option's defeat of B is the weakest in a cycle."""
    result = counted(new(method, "abx", 2), bax=4, axb=3, xb=2)
    assert "b" not in result.winners
    assert "B cannot win: 4 ballots prefer B to Try again, 5 the reverse." in result.notes


@pytest.mark.parametrize("method", STV)
def test_each_quota_of_the_option_leaves_a_seat_vacant(method):
    result = counted(new(method), xb=60, a=30, b=10)
    assert (result.winners, result.vacant) == (("x", "a"), 2)
    assert [id for each in result.rounds for id in each.elected if id != "a"] == ["x", "x#2"]
    assert {*counted(stored(method), xb=60, a=30, b=10).winners} == {"x", "a", "b"}


@pytest.mark.parametrize("method", STV)
def test_a_seat_for_everyone_does_not_end_the_count_before_the_surplus_has_moved(method):
    assert counted(new(method, "ax"), x=95, a=5).winners == ("x",)
    assert counted(new(method, "abx"), ax=95, b=5).winners == ("a", "x")


@pytest.mark.parametrize("method", STV)
def test_later_transfers_reach_the_copy(method):
    result = counted(new(method, seats=3), x=28, a=26, b=25, cx=21)
    assert result.vacant == 1  # the copy is eliminated first, with only 2 votes

    result = counted(new(method, seats=3), x=42, a=26, b=20, cx=12)
    assert (result.winners, result.vacant) == (("x", "a"), 2)


def test_a_copy_never_takes_the_id_of_a_candidate():
    definition = new("stv-meek", ("a", "x#2", "x"), 2)
    result = counted(definition, x=9, a=1)
    assert result.winners == ("x",)
    assert result_fields(definition, result)["names"]["x#2#"] == "Try again #2"


def test_a_tie_with_the_option_is_an_ordinary_tie():
    assert {*counted(new("approval"), a=8, b=5, x=5, c=1).winners} == {"a", "b", "x"}

    definition = new("approval", seats=2, tie="officers")
    result = counted(definition, a=8, b=5, x=5)
    assert (result.undecided.candidates, result.vacant) == (("b", "x"), 0)
    for winner, vacant in (("b", 0), ("x", 1)):
        inputs = CountInputs(decisions=(m.TieDecision(("b", "x"), (winner,), "a coin"),))
        assert counted(definition, inputs, a=8, b=5, x=5).vacant == vacant


@pytest.mark.parametrize("tie", ["lot", "officers"])
def test_beaten_candidates_are_not_tied_for_a_seat(tie):
    result = counted(new("approval", tie=tie), a=8, x=5, b=2, c=2)
    assert (result.winners, result.ties, result.undecided) == (("a", "x"), (), UNSET)


def test_the_strongest_of_several_options_counts():
    assert counted(new("approval", "abxy"), a=8, y=5, b=4, x=3).winners == ("a", "y")


def test_paper_totals_count_for_the_option():
    inputs = CountInputs(totals=m.Totals(5, (("x", 5),)), slips=5)
    assert counted(new("approval"), inputs, a=8, b=4).winners == ("a", "x")


def test_a_missed_quorum_leaves_all_seats_vacant_and_shows_no_copy():
    result = counted(new("stv-scottish-wigm", min_turnout="20 members"), x=9, a=1)
    assert (result.winners, result.vacant, [*result.rounds[0].tally]) == ((), 3, [*"abcx"])


def test_the_public_result_of_a_vote_by_share_names_the_vacant_seats():
    definition = replace(new("star"), roll="shares")
    inputs = CountInputs(shares=Shares(ballots_of(definition, ax=1, ab=3)))
    result = counted(definition, inputs, ax=8000, ab=3000)
    assert "B cannot win against Try again." in result.notes
    headline = headline_with_reason(definition, public_result(definition, result), "certified")
    assert headline.startswith("A wins; 2 of 3 seats remain vacant")


def test_only_a_contest_that_older_versions_would_miscount_has_the_rule():
    assert new("approval").contest.rules.vacant_seats
    for same in (new("approval", "abc"), new("star", seats=1), new("schulze", default_option="x")):
        assert same.contest.rules.vacant_seats is UNSET

    assert "needs the rule vacant_seats" in definition_problem(replace(stored("star"), edition=2))
    assert "only for edition 2" in definition_problem(replace(new("star"), edition=UNSET))


@pytest.mark.parametrize("method", ["approval", "schulze", "star", *STV])
def test_every_form_of_the_result_says_that_seats_are_vacant(method):
    definition = new(method)
    result = (
        counted(definition, ax=80, ab=20) if method not in STV else counted(definition, x=6, a=3)
    )
    said = "A wins; 2 of 3 seats remain vacant, as voters also chose “Try again”"
    question = minutes.question(definition, result, "certified")
    assert question.headline == said
    assert any("“Try again”" in rule and "vacant" in rule for rule in question.rules)
    assert next(result_text(definition, result, width=200)).startswith(said)
    assert result_fields(definition, result)["vacant"] == 2
    assert ",vacant seats,2" in result_csv(definition, result)
    if method in STV:
        rounds = json.loads(rcvis_json(definition, result))["results"]
        assert rounds[0]["tally"]["Try again #2"] == "0"
