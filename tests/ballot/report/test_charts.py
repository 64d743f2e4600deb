"""A chart never misleads: it has every winner and the best loser, and only true shares."""

from __future__ import annotations

import random
import re
from collections import Counter

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from ballot.election.counting.result import Result
from ballot.election.counting.tally import CountInputs, count
from ballot.election.messages import Candidate, Choice, Contest, Definition, Rules
from ballot.election.validation import KIND_OF_METHOD
from ballot.report.bars import INDIRECT_WINS, Bars, bars
from ballot.report.names import candidate_names
from ballot.report.result_page import ResultPage, render
from ballot.report.rounds import continuing
from ballot.report.sankey import NARROW, WIDE, sankey
from ballot.report.tables import pairwise_table
from tests.ballot.report.results import Counted, counted, motion

ELECTING = [method for method in KIND_OF_METHOD if method != "motion"]
TRANSFERRING = [m for m in ELECTING if m.startswith(("irv", "stv")) and m != "stv-meek"]

SIZES = {
    "candidates": st.integers(2, 40),
    "seats": st.integers(1, 40),
    "seed": st.integers(0, 1_000),
}


def election(method: str, candidates: int, seats: int, seed: int, **rules: str) -> Counted:
    """Counts random ballots. Each candidate's name is its id, such as "N07"."""
    rng = random.Random(seed)
    ids = [f"N{i:02}" for i in range(candidates)]
    seats = 1 if method == "irv" else min(seats, candidates)
    kind = KIND_OF_METHOD[method]
    most = seats if method == "plurality" else candidates
    ballots: Counter[Choice] = Counter()
    for _ in range(rng.choice((3, 20, 60))):
        marked = rng.sample(ids, rng.randint(1, most))
        if kind == "r":
            marks = tuple((id,) for id in marked)
        elif kind == "s":
            marks = tuple(tuple(sorted(marked[score::5])) for score in range(5))
        else:
            marks = (tuple(sorted(marked)),)
        ballots[Choice(kind, marks)] += rng.randint(1, 9)

    people = tuple(Candidate(id, id) for id in ids)
    definition = Definition("Board", Contest("board", method, people, Rules(**rules), seats))
    return definition, continuing(count(definition, ballots, CountInputs(lot="seed")))


def chart_of(definition: Definition, result: Result) -> Bars:
    chart = bars(definition, result, candidate_names(definition.contest))
    assert chart is not None
    return chart


def best_losers(result: Result) -> set[str]:
    """Returns the losers who came closest to a seat. There are several only in a tie."""
    if result.order:
        return set(result.order[len(result.winners) :][:1])
    tallies = [round_.tally for round_ in result.rounds] or [result.tally]
    for tally in reversed(tallies):
        losers = {id: votes for id, votes in tally.items() if id not in result.winners}
        if losers:
            return {id for id in losers if losers[id] == max(losers.values())}
    return set()


@pytest.mark.parametrize("method", ELECTING)
@settings(max_examples=25)
@given(**SIZES)
@example(candidates=40, seats=1, seed=5)
@example(candidates=40, seats=15, seed=5)
def test_bars_show_every_winner_as_a_winner_and_the_best_loser(method, candidates, seats, seed):
    definition, result = election(method, candidates, seats, seed)

    rows = chart_of(definition, result).rows

    assert sorted(row.name for row in rows if row.elected) == sorted(result.winners)
    if losers := best_losers(result):
        assert any(id in row.name + row.party for row in rows for id in losers)
    of_winners = {row.colour for row in rows if row.elected}
    of_losers = {row.colour for row in rows if not row.elected and not row.against}
    assert of_winners <= {f"c{i}" for i in range(8)}
    assert not of_winners & of_losers
    if len(result.winners) > 1:
        assert of_losers <= {"co"}


@pytest.mark.long
@pytest.mark.parametrize("method", ELECTING)
@settings(max_examples=25)
@given(**SIZES)
@example(candidates=40, seats=3, seed=5)
@example(candidates=32, seats=1, seed=267)  # nobody prefers either finalist of STAR
def test_each_bar_and_share_is_that_of_one_candidate(method, candidates, seats, seed):
    definition, result = election(method, candidates, seats, seed)

    rows = chart_of(definition, result).rows

    tally = result.tally or {}
    whole = result.ballots
    if result.rounds:
        tally = result.rounds[0 if method.startswith("stv") else -1].tally
        whole = sum(tally.values())
    longest = max(float(row.width) for row in rows)
    for row in rows:
        if row.against:
            assert float(row.width) == pytest.approx(100 * int(row.votes) / result.votes, abs=0.01)
            assert float(row.width) + float(row.against) <= 100.01
        elif row.name in tally and whole:
            votes = float(tally[row.name])
            share = float(row.share.removesuffix("%"))
            assert share == pytest.approx(100 * votes / float(whole), abs=0.1)
            length = longest * votes / float(max(tally.values()))
            assert float(row.width) == pytest.approx(length, abs=0.02)
        else:
            assert (float(row.width), row.share) == (0, "")


@pytest.mark.long
@pytest.mark.parametrize("method", TRANSFERRING)
@settings(max_examples=25)
@given(**SIZES)
@example(candidates=40, seats=15, seed=5)
@example(candidates=7, seats=6, seed=1)  # a winner without votes
def test_the_diagram_shows_every_winner_and_the_best_loser(method, candidates, seats, seed):
    definition, result = election(method, candidates, seats, seed)

    for layout in (WIDE, NARROW):
        svg = sankey(result, candidate_names(definition.contest), layout)

        labels = re.findall(r'<rect class="(\w+)"[^>]*><text[^>]*>(N\d\d)(.*?)</text>', svg)
        assert {id for _, id, votes in labels if "✓" in votes} == set(result.winners)
        if losers := best_losers(result):
            assert losers & {id for _, id, _ in labels}
        of_winners = {colour for colour, id, _ in labels if id in result.winners}
        of_losers = {colour for colour, id, _ in labels if id not in result.winners}
        assert not of_winners & {"co", *of_losers}


@settings(max_examples=25)
@given(yes=st.integers(1, 500), no=st.integers(1, 500))
def test_the_shares_of_a_motion_leave_out_abstentions(yes, no):
    definition, result = motion(yes, no)

    rows = chart_of(definition, result).rows

    assert [row.name.lower() for row in rows if row.elected] == list(result.winners)
    assert float(rows[0].share[:-1]) == pytest.approx(100 * yes / (yes + no), abs=0.1)
    assert rows[2].share == ""


def test_everybody_in_an_undecided_tie_has_a_bar():
    ids = tuple(f"N{i:02}" for i in range(20))
    people = tuple(Candidate(id, id) for id in ids)
    definition = Definition("Board", Contest("board", "approval", people, Rules(tie="officers")))
    result = count(definition, {Choice("a", (ids[:15],)): 3})

    *tied, rest = chart_of(definition, result).rows

    assert {row.name for row in tied} == set(ids[:15])
    assert rest.name == "5 others combined"


def test_total_scores_have_no_share():
    chart = chart_of(*election("star", 5, 1, 5, min_turnout="1000 members"))

    assert chart.title == "Total score"
    assert {row.share for row in chart.rows} == {""}


def test_the_only_winner_by_schulze_is_compared_with_every_other_candidate():
    assert sum(bool(row.against) for row in chart_of(*election("schulze", 15, 1, 1)).rows) == 14


def test_the_table_of_comparisons_has_every_winner_and_the_best_loser():
    definition, result = election("schulze", 16, 13, 1)

    table = pairwise_table(result, candidate_names(definition.contest))

    assert tuple(row.name for row in table.rows) == result.order[:14]


@pytest.mark.parametrize(("last", "is_cycle"), [("c a b", True), ("a b c", False)])
def test_a_note_explains_a_winner_who_lost_against_the_best_loser(last, is_cycle):
    definition, result = counted("a b c", {"a b": 5, "b c a": 4, last: 3}, "schulze", seats=2)

    assert (INDIRECT_WINS in chart_of(definition, result).note) == is_cycle


@pytest.mark.parametrize("id", ["others", "exhausted"])
def test_the_diagram_names_a_winner_whose_id_is_that_of_a_group(id):
    definition, _ = counted(f"{id} b c", {})
    rankings = {((id,),): 5, (("b",),): 4, (("c",), (id,)): 2}
    result = count(definition, {Choice("r", marks): n for marks, n in rankings.items()})

    svg = sankey(result, candidate_names(definition.contest))

    assert f"{id.upper()} <tspan>7 ✓" in svg


@pytest.mark.long
@pytest.mark.parametrize(("seats", "scrolls"), [(2, False), (15, True)])
def test_a_diagram_for_many_seats_scrolls_instead_of_shrinking(seats, scrolls):
    pytest.importorskip("jinja2", reason="pages need Jinja2: pip install '.[web]'")
    definition, result = election("stv-scottish-wigm", 30, seats, 5)

    page = render(ResultPage(definition=definition, result=result, status="closed"))

    assert ('class="wide scroll"' in page) == scrolls
