"""Meek's method: cases worked out by hand, and a second implementation."""

from __future__ import annotations

import random
from decimal import ROUND_DOWN, ROUND_UP, Decimal

import msgspec
import pytest

from ballot.election.counting import meek as module
from ballot.election.counting.result import Result, Round, Tie
from ballot.election.counting.tally import CountInputs, count
from ballot.election.counting.ties import draw_lots
from ballot.election.messages import Rules
from ballot.election.validation import MEEK, new_rules
from tests.ballot.samples import definition, ranked, spoilt

STEP = Decimal("1e-9")


def meek(ballots, candidates="abcd", seats=2):
    """Counts rankings such as "ab"."""
    what = definition(MEEK, " ".join(candidates), seats=seats, rules=Rules(**new_rules(MEEK, {})))
    choices = {ranked(" ".join(order)): n for order, n in ballots.items()}
    return count(what, choices, CountInputs(lot="seed"))


def naive_rounds(ballots, candidates, seats):
    """Follows the manual in decimals, and reads every ballot in every iteration."""
    keep, hopeful, rounds = dict.fromkeys(candidates, Decimal(1)), list(candidates), []
    while hopeful and (free := seats - len(keep) + len(hopeful)):
        winners, previous, out = [c for c in keep if c not in hopeful], None, ()
        while True:
            votes = dict.fromkeys(keep, Decimal())
            for order, n in ballots.items():
                value = Decimal(1)
                for c in (c for c in order if c in keep):
                    taken = (value * keep[c]).quantize(STEP, ROUND_UP)
                    votes[c] += taken * n
                    value -= taken
            quota = (sum(votes.values()) / (seats + 1)).quantize(STEP, ROUND_DOWN) + STEP
            elected = [c for c in hopeful if votes[c] >= quota]
            if 0 < len(elected) <= free or len(hopeful) <= free:
                break
            surplus = max(0, sum(votes[c] - quota for c in winners))
            if surplus < Decimal("1e-6") or (previous is not None and surplus >= previous):
                tied = [c for c in hopeful if votes[c] <= min(map(votes.get, hopeful)) + surplus]
                drawn = draw_lots(b"seed", f"{len(rounds) + 1} eliminated", tied)
                elected, out = [], (min(drawn, key=lambda c: [r.tally[c] for r in rounds[::-1]]),)
                hopeful.remove(out[0])
                del keep[out[0]]
                break
            previous = surplus
            for c in winners:
                wanted = (keep[c] * quota).quantize(STEP, ROUND_UP)
                keep[c] = min(1, (wanted / votes[c]).quantize(STEP, ROUND_UP))
        elected = sorted(hopeful if len(hopeful) <= free else elected, key=votes.get, reverse=True)
        hopeful = [c for c in hopeful if c not in elected]
        lost, kept = sum(ballots.values()) - sum(votes.values()), {c: keep[c] for c in winners}
        rounds.append(Round(len(rounds) + 1, votes, lost, out, tuple(elected), (), quota, kept))
    return tuple(rounds)


@pytest.mark.parametrize("elections", [15, pytest.param(400, marks=pytest.mark.long)])
def test_every_round_equals_that_of_a_naive_count(elections):
    for seed in range(elections):
        draw = random.Random(seed)
        most, seats = draw.choice([1, 3, 100, 10**6]), draw.randint(1, 7)
        orders = ["".join(draw.sample("abcdefg", draw.randint(1, 7))) for _ in range(8)]
        ballots = {order: draw.randint(1, most) for order in orders}
        found, rounds = meek(ballots, "abcdefg", seats), naive_rounds(ballots, "abcdefg", seats)
        assert found.rounds == rounds, seed
        assert found.winners == tuple(c for each in rounds for c in each.elected)
        assert msgspec.json.decode(msgspec.json.encode(found), type=Result) == found


def test_the_quota_falls_when_votes_are_exhausted():
    found = meek({"a": 60, "b": 25, "c": 15}, "abc")
    assert [r.quota for r in found.rounds] == [Decimal("33.333333334"), Decimal("24.444444454")]
    assert found.rounds[1].keep == {"a": Decimal("0.555555556")}
    assert (found.winners, found.quota) == (("a", "b"), None)


def test_a_lead_within_the_surplus_is_a_tie_that_earlier_rounds_decide():
    found = meek({"bca": 7, "a": 9, "acb": 5, "abc": 9, "c": 9}, "abc")
    assert found.rounds[1].tally["b"] != found.rounds[1].tally["c"]
    assert found.ties == (Tie(2, ("b", "c"), "eliminated", ("b",), "most-recent-difference"),)
    assert found.winners == ("a", "c")


def test_a_round_ends_at_the_limit_of_iterations(monkeypatch):
    monkeypatch.setattr(module, "ITERATIONS_MAX", 2)
    second = meek({"a": 60, "b": 21, "c": 19}, "abc").rounds[1]
    assert (second.quota, second.eliminated) == (Decimal("24.444444454"), ("c",))


def test_nobody_wins_without_any_vote():
    found = count(definition(MEEK, seats=3), {spoilt("blank"): 2, spoilt("informal"): 1})
    assert (found.winners, [r.exhausted for r in found.rounds]) == ((), [2])


@pytest.mark.parametrize("character", " ,X")
def test_ballots_move_on_from_the_last_of_many_candidates(character):
    """In piles, a candidate's number is a character, which must have no other meaning."""
    names = [chr(0x4E00 + number) for number in range(ord(character))]
    a, b, c, *others, last = names
    n = 2 * len(others)
    ballots = {a + last + c: n + 1, b + last + c: n + 1, c: n, **dict.fromkeys(others, 2)}

    found = meek(ballots, names, seats=3)

    assert [r.elected + r.eliminated for r in found.rounds] == [(a, b), (last,), (c,)]


def test_without_a_surplus_the_smallest_lead_is_no_tie():
    found = meek({"ab": 3, "c": 1, "d": 2})
    second = found.rounds[1]

    assert second.tally["c"] - second.tally["b"] == STEP
    assert second.eliminated == ("b",)
    assert found.ties == ()
