"""STAR for several seats."""

from __future__ import annotations

import random
from collections import Counter

import pytest
from msgspec.structs import replace

from ballot.election.counting.tally import CountInputs, count
from ballot.election.counting.ties import draw_lots
from ballot.election.messages import CandidateChanges, Rules
from ballot.election.scores import scores_to_choice
from tests.ballot.samples import definition

TIE_RULES = pytest.mark.parametrize("rules", [Rules(), Rules(finalist_ties="match-ups")])


def star(ballots, seats, rules, gone=(), on_draw=None):
    what = definition("star", "a b c d e", seats=seats, rules=rules)
    choices = Counter(scores_to_choice(scores, what.contest) for scores in ballots)
    inputs = CountInputs(lot="seed", changes=CandidateChanges(gone))
    return count(what, choices, inputs, on_draw=on_draw)


def alphabetical(outcome, order):
    return sorted(order)


@TIE_RULES
def test_each_seat_is_a_count_for_one_seat_without_the_earlier_winners(rules):
    for seed in range(20):
        draw = random.Random(seed)
        ballots = [{c: draw.randint(3, 5) for c in "abcde"} for _ in range(4)]
        winners, rounds, ties = (), (), ()
        for before in range(0, 10, 2):
            one = star(ballots, 1, rules, winners, alphabetical)
            winners += one.winners
            rounds += tuple(replace(each, round=each.round + before) for each in one.rounds)
            ties += tuple(replace(each, round=each.round + before) for each in one.ties)
        found = star(ballots, 5, rules, on_draw=alphabetical)
        assert (found.winners, found.rounds, found.ties) == (winners, rounds, ties)


@TIE_RULES
def test_lots_are_drawn_with_the_number_of_their_round(rules):
    found = star([{"a": 5} | dict.fromkeys("bcde", 1)], 2, rules)
    finalists = draw_lots(b"seed", "3 eliminated", "bcde")[:2]
    assert {*found.rounds[3].tally} == {*finalists}
    assert found.winners == ("a", draw_lots(b"seed", "4 elected", finalists)[0])


def test_a_seat_stays_empty_if_nobody_else_has_a_score():
    found = star([{"a": 5}, {"a": 2, "b": 1}], 3, Rules())
    assert (found.winners, len(found.rounds), found.blank) == (("a", "b"), 4, 0)
