"""Results by Meek's method, by Bloc STAR and with `min_turnout`, as page, text and minutes."""

from __future__ import annotations

import random
import re
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from ballot.election.counting.tally import METHODS, CountInputs, count
from ballot.election.messages import Candidate, Choice, Contest, Definition, Rules
from ballot.election.validation import KIND_OF_METHOD
from ballot.report.bars import bars
from ballot.report.minutes import minutes, question
from ballot.report.names import candidate_names
from ballot.report.notes import missed_rules
from ballot.report.reason import headline_with_reason
from ballot.report.result_page import ResultPage, render
from ballot.report.result_text import result_text
from ballot.report.shares import public_result
from ballot.report.tables import result_csv
from ballot.web.public.vote_page import _with_list
from tests.ballot.report.results import counted

MEEK = {"a b": 50, "a": 11, "b": 10, "c": 22, "d": 7}


def shown(definition, result):
    """Returns the words of the page, the minutes and the terminal."""
    page = render(ResultPage(definition=definition, result=result, status="certified"))
    record = minutes("Meeting", [question(definition, result, "certified")], ())
    texts = [re.sub(r"(?s)<style.*?</style>|<[^>]*>", " ", each) for each in (page, record)]
    texts.append(" ".join(result_text(definition, result, width=200)))
    return [" ".join(text.split()) for text in texts]


def election(method, ballots, seats=1, eligible=None, **rules):
    """Counts ballots such as "ba", which has b first."""
    people = tuple(Candidate(id, id.upper()) for id in "abcd")
    definition = Definition("Board", Contest("b", method, people, Rules(**rules), seats=seats))
    kind = KIND_OF_METHOD[method]
    choices = {Choice(kind, tuple((id,) for id in marks)): n for marks, n in ballots.items()}
    return definition, count(definition, choices, CountInputs(lot="seed", eligible=eligible))


@pytest.mark.parametrize("method", [each for each in METHODS if each.startswith("stv")])
def test_each_stv_result_names_its_rules(method):
    for text in shown(*counted("a b c d", MEEK, method, seats=2)):
        assert f"follows the {method.split('-')[1].capitalize()} rules" in text


def test_meek_explains_its_falling_quota_in_rounded_figures():
    definition, result = counted("a b c d", MEEK, "stv-meek", seats=2)
    for text in shown(definition, result):
        assert "More than 33.33 of 100 votes" in text
        assert f"had fallen to {result.rounds[-1].quota:.2f}" in text
        assert "The quota falls when ballots run out of choices" in text
        assert not re.search(r"\d\.\d{3}", text)
    assert ",quota,,33.333333334," in result_csv(definition, result)


@pytest.mark.parametrize("seats", [1, 2])
def test_schulze_for_several_seats_says_that_it_is_not_proportional(seats):
    for text in shown(*election("schulze", {"abcd": 7, "cbad": 3}, seats=seats)):
        assert ("not proportional: a majority can fill every seat" in text) == (seats > 1)


def with_option(definition):
    """Marks the last candidate as "none of the above"."""
    *people, last = definition.contest.candidates
    candidates = (*people, replace(last, none_of_the_above=True))
    return replace(definition, contest=replace(definition.contest, candidates=candidates))


@pytest.mark.parametrize("method", [each for each in METHODS if each not in ("irv", "motion")])
def test_none_of_the_above_leaves_only_its_own_seat_vacant(method):
    definition, result = election(method, {"a": 40, "b": 30, "d": 26, "c": 4}, seats=3)

    for text in shown(with_option(definition), result):
        assert "A and B win; 1 of 3 seats remains vacant, as voters also chose “D”" in text
        assert "Nobody is elected" not in text
        assert "3 of the 4 candidates can win. “D” counts as a candidate." in text


@pytest.mark.parametrize("seats", [1, 3])
def test_nobody_is_elected_if_only_none_of_the_above_wins(seats):
    definition, result = election("plurality", {"d": 5}, seats=seats)

    headline = headline_with_reason(with_option(definition), result, "certified")

    assert headline == "Nobody is elected: the winning choice is D"


def test_a_tie_beside_none_of_the_above_can_still_elect_somebody():
    definition, result = election("plurality", {"d": 5, "a": 2, "b": 2}, seats=2, tie="officers")

    headline = headline_with_reason(with_option(definition), result, "closed")

    assert headline.startswith("A tie: A and B")


def test_bloc_star_shows_each_seat():
    definition, result = election("star", {"abcd": 7, "cbad": 3}, seats=3)
    page, record, text = shown(definition, result)
    for each in (page, text):
        assert "Seat 2: B won the runoff, 7 to 3 against C." in each
        assert "Seat 3: C won the runoff, 10 to 0 against D." in each
    assert "Seat 3: Scores and runoff Candidate Total score Runoff C 36 10 ✓ D 20 0" in record
    assert "not proportional" in record

    rows = bars(definition, result, candidate_names(definition.contest)).rows
    assert [(row.name, row.votes) for row in rows] == [("A", "7"), ("B", "7"), ("C", "10")]


@pytest.mark.parametrize("method", [each for each in METHODS if each != "motion"])
@pytest.mark.parametrize(("eligible", "why"), [(122, "was not reached"), (None, "cannot be")])
def test_without_the_turnout_nobody_is_shown_as_a_winner(method, eligible, why):
    missed = election(method, {"a": 5, "b": 3}, eligible=eligible, min_turnout="10% of members")
    for text in shown(*missed):
        assert re.search(f"Nobody is elected: the quorum [^.]*{why}", text)
        assert "Quorum: 10% of all members." in text
        assert not re.search(r"✓|\bwon\b(?! by)|Elected:|No ballot|Dashed|candidates left", text)


def test_a_missed_turnout_is_public_even_if_the_totals_are_not():
    definition, result = election("plurality", {"a": 5}, min_turnout="9 members")
    assert [*missed_rules(result)] == [*result.notes]

    by_share = replace(definition, roll="shares")
    headline = headline_with_reason(by_share, public_result(by_share, result), "certified")
    assert headline == "Nobody is elected: the quorum of 9 members was not reached"


@pytest.mark.long
@pytest.mark.parametrize("method", ["stv-meek", "star"])
def test_tiny_elections_with_ties_and_vacant_seats_can_be_shown(method):
    for seed in range(100):
        rng = random.Random(seed)
        ballots = {"".join(rng.sample("abcd", rng.randint(1, 4))): 1 for _ in range(seed % 7)}
        for text in shown(*election(method, ballots, seats=1 + seed % 4)):
            assert not re.search(r"\d\.\d{3}|\dE-|UNSET", text), seed


@pytest.mark.parametrize(("voters", "has_line"), [(12, False), (13, True)])
def test_a_motion_without_its_quorum_has_no_line_to_cross(voters, has_line):
    answers = (Candidate("yes", "Yes"), Candidate("no", "No"))
    definition = Definition("Sundays", Contest("m", "motion", answers, Rules(quorum=13)))
    result = count(definition, {Choice("v", (("yes",),)): voters}, CountInputs(lot="seed"))
    chart = bars(definition, result, candidate_names(definition.contest))
    assert (chart.needed is not None) == has_line
    assert (chart.note == "Quorum: 13 ballots.") != has_line


def test_a_list_of_many_winners_omits_none_of_the_above():
    definition, result = counted("a b c d e f", dict.fromkeys("abcdf", 1), "stv-meek", seats=5)
    definition = with_option(definition)
    headline = headline_with_reason(definition, result, "certified")

    short, names = _with_list(SimpleNamespace(present=definition), headline, result.winners)

    assert short.startswith("4 candidates win; 1 of 5 seats remains vacant")
    assert len(names) == 4
