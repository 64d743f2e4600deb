"""Breaks ties between candidates with equal votes."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final, TypeAlias

from msgspec import UNSET, Struct
from msgspec.structs import replace

from ballot.election.counting.result import Result, Round, Tie, TieOutcome, TieRuleUsed, Votes
from ballot.election.messages import TieDecision, TieRule

HOW_CHARS_MAX: Final = 200
"""Of the words about how officers have decided."""

DrawHook: TypeAlias = Callable[[str, list[str]], list[str]]
"""Gets what a draw is for, such as "eliminated", and the drawn order. Returns the order to use."""


class HookedSeed(Struct, frozen=True):
    """A seed whose draws pass through a hook. It only serves to explain a recount: see `redraw`."""

    seed: LotSeed
    hook: DrawHook


LotSeed: TypeAlias = bytes | Callable[[], bytes] | HookedSeed
"""A seed for lots, or a function that works it out if a lot is needed."""


def draw_lots(seed: LotSeed, where: str, candidates: Iterable[str]) -> list[str]:
    """Returns candidates in random order. Anyone who has the seed can reproduce it.

    They are sorted by the SHA-256 of seed, `where` and candidate. `where` names the round, so each
    round has another order.
    """
    drawn = [*candidates]
    if len(drawn) < 2:
        return drawn
    if isinstance(seed, HookedSeed):
        _round, outcome = where.split()
        return seed.hook(outcome, draw_lots(seed.seed, where, drawn))

    known = seed() if callable(seed) else seed
    return sorted(
        drawn,
        key=lambda c: (hashlib.sha256(b"\0".join((known, where.encode(), c.encode()))).digest(), c),
    )


def decision_problem(result: Result, decision: TieDecision) -> str | None:
    """Returns why officers cannot decide so, or None. `result` is without any decision."""
    undecided, winners = result.undecided, {*decision.winners}
    if not undecided or {*decision.tied} != {*undecided.candidates}:
        return "these candidates are not tied for a seat; check the result again"
    if not winners <= {*decision.tied} or len(decision.winners) != len(winners):
        return "only the tied candidates can win"
    if len(winners) != undecided.seats:
        return f"{undecided.seats} of them can win, not {len(winners)}"
    if not 0 < len(decision.how.strip()) <= HOW_CHARS_MAX:
        return f"say in up to {HOW_CHARS_MAX} characters how this was decided"
    return None


def with_decision(result: Result, decisions: Iterable[TieDecision]) -> Result:
    """Returns a result with the last decision about those who are tied now, if there is any."""
    fitting = [each for each in decisions if decision_problem(result, each) is None]
    if not fitting or not result.undecided:
        return result
    tied, last = result.undecided.candidates, fitting[-1]
    chosen = tuple(each for each in tied if each in last.winners)
    tie = Tie(1, tied, "elected", chosen, "officers", last.how)
    winners = (*result.winners, *chosen)
    return replace(result, winners=winners, ties=(*result.ties, tie), undecided=UNSET)


class TieBreaker:
    """Decides ties between rounds by the rule of the contest, and records them in `ties`."""

    def __init__(self, rule: TieRule, seed: LotSeed) -> None:
        self.ties: list[Tie] = []
        self._rule, self._seed = rule, seed
        self._places: dict[str, int] = {}
        """The order of the candidates by all rounds that were read: 0 is the worst. The copy of
        an option that joined later is below them all."""
        self._rounds_read = 0

    def choose(self, tally: Mapping[str, Votes], outcome: TieOutcome, past: Sequence[Round]) -> str:
        """Returns the candidate with the most votes, or with the fewest to be eliminated.

        `past` has all rounds before the present one.
        """
        votes = min(tally.values()) if outcome == "eliminated" else max(tally.values())
        tied = [c for c in tally if tally[c] == votes]
        if len(tied) == 1:
            return tied[0]
        number, remaining = len(past) + 1, tied
        if self._rule == "most-recent-difference-then-lot":
            remaining = self._by_most_recent_difference(tied, outcome, past)
        chosen = draw_lots(self._seed, f"{number} {outcome}", remaining)[0]
        by: TieRuleUsed = "lot" if len(remaining) > 1 else "most-recent-difference"
        self.ties.append(Tie(number, tuple(tied), outcome, (chosen,), by))
        return chosen

    def _by_most_recent_difference(
        self, tied: Sequence[str], outcome: TieOutcome, earlier: Sequence[Round]
    ) -> list[str]:
        """Returns the candidates that were worst (or best) in earlier rounds, the latest first.

        Each round is read once: else a count with 1,000 candidates would need a minute.
        """
        for round_ in earlier[self._rounds_read :]:
            keys = {c: (votes, self._places.get(c, -1)) for c, votes in round_.tally.items()}
            order = {key: place for place, key in enumerate(sorted({*keys.values()}))}
            self._places = {c: order[key] for c, key in keys.items()}
        self._rounds_read = len(earlier)
        places = [self._places.get(c, -1) for c in tied]
        wanted = min(places) if outcome == "eliminated" else max(places)
        return [c for c, place in zip(tied, places, strict=True) if place == wanted]
