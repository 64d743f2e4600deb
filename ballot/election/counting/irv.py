"""Instant-runoff voting (IRV), also called ranked-choice voting."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from ballot.election.counting.ranking import (
    Pile,
    first_choices,
    largest_batch,
    letters,
    next_choices,
    undeclared_write_ins,
)
from ballot.election.counting.result import Result, Round, Transfer, empty_result
from ballot.election.counting.ties import TieBreaker
from ballot.election.messages import Choice, Contest, Definition

LAST_TWO = 2


def irv(definition: Definition, ballots: Mapping[Choice, int], lot_seed: bytes) -> Result:
    """Counts by instant-runoff voting.

    Each round eliminates the last candidate, whose ballots then move to their next candidate. The
    count ends with a majority, or when only two candidates are left (rule `stop`).
    """
    piles, categories = first_choices(definition.contest, ballots)
    runoff = _Runoff(definition.contest, piles, lot_seed)
    runoff.exhausted = categories["blank"] + categories["overvote"]
    runoff.run()
    return msgspec.structs.replace(
        empty_result(definition, categories),
        winners=runoff.rounds[-1].elected,
        rounds=tuple(runoff.rounds),
        ties=tuple(runoff.tie_breaker.ties),
    )


class _Runoff:
    """The state of a count. `piles` has the ballots of each continuing candidate."""

    def __init__(self, contest: Contest, piles: dict[str, Pile], seed: bytes) -> None:
        self.contest, self.rules = contest, contest.rules
        self.tie_breaker = TieBreaker(contest.rules.tie, seed)
        self.piles = piles
        self.letters = letters(contest)
        self.exhausted = 0
        self.rounds: list[Round] = []

    def run(self) -> None:
        """Counts round by round until a candidate is elected, or none has a vote."""
        while True:
            tally = {c: sum(pile.values()) for c, pile in self.piles.items()}
            elected = self._elected(tally)
            eliminated = () if elected or not any(tally.values()) else self._eliminated(tally)
            number, exhausted = len(self.rounds) + 1, self.exhausted
            transfers = self._transfer(eliminated)
            self.rounds.append(Round(number, {**tally}, exhausted, eliminated, elected, transfers))
            if not eliminated:
                return

    def _elected(self, tally: Mapping[str, int]) -> tuple[str, ...]:
        """Returns the winner of this round, if any: by majority, or the better of the last two."""
        if not any(tally.values()):
            return ()
        most = max(tally.values())
        best = [c for c in tally if tally[c] == most]
        undeclared = undeclared_write_ins(self.contest, tally)
        if any(c in undeclared for c in best):
            return ()
        by_majority = self.rules.stop == "majority-of-continuing"
        has_majority = by_majority and most * 2 > sum(tally.values())
        if len(tally) > LAST_TWO and not has_majority:
            return ()
        return (self.tie_breaker.choose(best, "elected", self.rounds),)

    def _eliminated(self, tally: Mapping[str, int]) -> tuple[str, ...]:
        """Returns the candidates that this round eliminates, in ascending order of votes.

        These are undeclared write-ins, else a batch (if the rules allow it), else the last one.
        """
        if undeclared := undeclared_write_ins(self.contest, tally):
            return tuple(undeclared)
        if self.rules.eliminate == "batch":
            stay = LAST_TWO if self.rules.stop == "two-remain" else 1
            if batch := largest_batch(tally, stay):
                return batch
        fewest = min(tally.values())
        lowest = [c for c in tally if tally[c] == fewest]
        return (self.tie_breaker.choose(lowest, "eliminated", self.rounds),)

    def _transfer(self, eliminated: tuple[str, ...]) -> tuple[Transfer, ...]:
        """Moves each ballot of the eliminated to its next continuing candidate, or exhausts it."""
        freed = [(c, self.piles.pop(c)) for c in eliminated]
        transfers = []
        for source, pile in freed:
            moved = next_choices(pile, self.piles, self.letters)
            transfers += [Transfer(source, c, moved[c]) for c in self.piles if moved[c]]
            if exhausted := sum(pile.values()) - moved.total():
                transfers.append(Transfer(source, None, exhausted))
                self.exhausted += exhausted
        return tuple(transfers)
