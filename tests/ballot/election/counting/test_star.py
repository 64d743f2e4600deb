"""STAR voting, and the motion."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ballot.election.counting.result import Result, Tie
from ballot.election.counting.tally import CountInputs, count
from ballot.election.counting.ties import draw_lots
from ballot.election.messages import Choice, Rules
from ballot.election.scores import scores_to_choice
from tests.ballot.samples import contest, definition, spoilt

SEED = "seed"


def star(*ballots: tuple[int, dict[str, int]], candidates: str = "a b c", **rules: Any) -> Result:
    """Count ballots given as (how many, scores)."""
    where = contest("star", candidates)
    choices: Counter[Choice] = Counter()
    for n, scores in ballots:
        choices[scores_to_choice(scores, where)] += n
    return count(
        definition("star", candidates, rules=Rules(**rules)), choices, CountInputs(lot=SEED)
    )


def test_the_runoff_can_elect_the_second_of_the_scores() -> None:
    found = star((3, {"a": 5, "b": 4}), (4, {"b": 3, "a": 2, "c": 5}), (1, {}))
    assert [r.tally for r in found.rounds] == [{"a": 23, "b": 24, "c": 20}, {"a": 3, "b": 4}]
    assert (found.winners, found.rounds[0].eliminated) == (("b",), ("c",))
    assert (found.rounds[1].exhausted, found.blank, found.votes) == (1, 1, 7)


def test_ties_are_decided_by_the_official_protocol() -> None:
    third = star((2, {"a": 5, "b": 1, "c": 2}), (1, {"b": 3}), (1, {"c": 1}))
    assert third.ties == (Tie(1, ("b", "c"), "eliminated", ("b",), "head-to-head"),)
    score = star((1, {"a": 5, "b": 1}), (1, {"b": 3, "a": 2}))
    assert score.ties == (Tie(2, ("a", "b"), "elected", ("a",), "score"),)
    best = star((1, {"a": 5}), (1, {"b": 4}), (1, {"a": 0, "b": 1, "c": 1}), (1, {"a": 1, "b": 0}))
    assert best.winners == ("a",)
    lot = star((1, {"a": 5}), (1, {"b": 5}))
    drawn = draw_lots(SEED.encode(), "2 elected", "ab")[0]
    assert lot.ties == (Tie(2, ("a", "b"), "elected", (drawn,), "lot"),)


# --- several candidates are tied for the runoff ------------------------------------------------


def official(*rows: str) -> Result:
    """Count rows such as "2 1420": two ballots with the scores of a, b, c and d."""
    ballots = []
    for row in rows:
        n, scores = row.split()
        ballots.append((int(n), dict(zip("abcdefg", map(int, scores), strict=False))))
    candidates = " ".join("abcdefg"[: len(scores)])
    return star(*ballots, candidates=candidates, finalist_ties="match-ups")


def test_all_who_lost_the_most_match_ups_are_out_together() -> None:
    rows = ("1 2142", "2 1410", "2 4435")
    found = official(*rows)  # a, c and d have 12: a beats c, c beats d, a and d are equal
    assert found.winners == ("b",)
    assert found.ties == (Tie(1, ("a", "c", "d"), "eliminated", ("c", "d"), "match-ups"),)
    ballots = [(int(r[0]), dict(zip("abcd", map(int, r[2:]), strict=True))) for r in rows]
    summed = star(*ballots, candidates="a b c d")
    assert (summed.winners, summed.ties[0].by) == (("d",), "best-scores")


def test_who_loses_each_match_up_is_not_saved_by_best_scores() -> None:
    """All have 11; a beats b, b beats c, c beats a. All three beat d, who has the most fives."""
    found = official("2 0005", "1 5421", "1 2540", "1 4250")
    first, *further = found.ties
    assert first == Tie(1, ("a", "b", "c", "d"), "eliminated", ("d",), "match-ups")
    assert further[0].by == "lot"
    assert "d" in found.rounds[0].eliminated


@pytest.mark.parametrize(
    ("rows", "ties"),
    [
        (  # b beats a and c, who are equal; c has a five
            ("1 425", "1 120", "1 232"),
            [("abc", "advanced", "b", "match-ups"), ("ac", "eliminated", "a", "best-scores")],
        ),
        (  # a beats c, c beats b, b beats a; c has the only five
            ("1 413", "1 245", "1 230"),
            [("abc", "advanced", "c", "best-scores"), ("ab", "eliminated", "a", "head-to-head")],
        ),
        (  # all pairs are equal; a and b have a five
            ("1 054", "1 333", "1 501"),
            [("abc", "eliminated", "c", "best-scores")],
        ),
    ],
)
def test_each_step_leaves_the_others_tied(
    rows: tuple[str, ...], ties: list[tuple[str, str, str, str]]
) -> None:
    found = official(*rows)
    assert len({*found.rounds[0].tally.values()}) == 1
    assert [
        ("".join(tie.candidates), tie.outcome, "".join(tie.chosen), tie.by)
        for tie in found.ties
        if tie.round == 1
    ] == ties


def test_one_of_many_without_a_score_is_the_other_finalist() -> None:
    found = official("3 5000000")
    assert found.winners == ("a",)
    assert [(tie.outcome, tie.by) for tie in found.ties] == [("eliminated", "lot")]


CARDS = st.lists(st.integers(0, 5), min_size=5, max_size=5)


@pytest.mark.long
@given(st.lists(CARDS, min_size=1, max_size=7))
def test_the_protocol_only_matters_if_three_are_tied(cards: list[list[int]]) -> None:
    ballots = [(1, dict(zip("abcde", card, strict=True))) for card in cards]
    summed = star(*ballots, candidates="a b c d e")
    found = star(*ballots, candidates="a b c d e", finalist_ties="match-ups")
    assert len(found.rounds) == len(summed.rounds)
    if not found.winners:
        return
    assert len(found.rounds[0].eliminated) == 3
    if all(len(tie.candidates) <= 2 for tie in summed.ties):
        assert (found.winners, found.rounds, found.ties) == (
            summed.winners,
            summed.rounds,
            summed.ties,
        )


def test_one_candidate() -> None:
    found = star((2, {"a": 1}), candidates="a")
    assert (found.winners, len(found.rounds)) == (("a",), 2)


def test_scores_become_marks() -> None:
    where = contest("star")
    assert scores_to_choice({"b": 5, "a": 5, "c": 3}, where) == Choice(
        "s", (("a", "b"), (), ("c",))
    )
    assert scores_to_choice({"a": 0}, where) == Choice("s", ())
    with pytest.raises(ValueError, match="the score of 'a' is 6, expected 0 to 5"):
        scores_to_choice({"a": 6}, where)


def test_two_places_stay_open_when_only_the_last_of_the_tied_is_out() -> None:
    found = official("2 2210", "1 0024")

    assert [tie.chosen for tie in found.ties if tie.round == 1] == [("d",), ("c",)]
    assert len(found.rounds[1].tally) == 2


# --- the motion --------------------------------------------------------------------------------


def motion(yes: int, no: int, abstain: int = 0, blank: int = 0, **given: Any) -> Result:
    """Count answers; `given` are rules, and how many people may vote."""
    eligible = given.pop("eligible", None)
    answers = {"yes": yes, "no": no, "abstain": abstain}
    choices = {Choice("v", ((answer,),)): n for answer, n in answers.items() if n}
    choices |= {spoilt("blank"): blank} if blank else {}
    what = definition("motion", rules=Rules(**given))
    return count(what, choices, CountInputs(lot=SEED, eligible=eligible))


@pytest.mark.parametrize(
    ("found", "winners"),
    [
        (motion(5, 4, 9), ("yes",)),
        (motion(5, 5), ("no",)),
        (motion(0, 0, 3), ()),
        (motion(4, 2, threshold="2/3"), ("yes",)),
        (motion(3, 2, threshold="2/3"), ("no",)),
        (motion(2, 1, threshold="66.7%"), ("no",)),
        (motion(1, 1, threshold="50%"), ("no",)),
        (motion(3, 1, 1, 1, quorum=6), ("yes",)),
        (motion(3, 1, 1, quorum=6), ()),
        (motion(3, 1, quorum="1/4", eligible=16), ("yes",)),
        (motion(3, 1, quorum="1/4", eligible=17), ()),
        (motion(3, 1, quorum="1/4"), ("yes",)),
    ],
)
def test_motions(found: Result, winners: tuple[str, ...]) -> None:
    assert found.winners == winners


def test_the_notes_say_why() -> None:
    assert motion(3, 1, quorum=6).notes == (
        "The quorum of 6 ballots was not reached: there are 4.",
    )
    assert motion(4, 2, threshold="2/3").notes == (
        '"Yes" needs at least 2/3 of the 6 votes for yes or no, and has 4.',
    )
    assert "was not checked" in motion(3, 1, quorum="25%").notes[0]
