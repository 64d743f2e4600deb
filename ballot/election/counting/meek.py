"""Meek's method of STV, by the Reference Meek Rule of the Proportional Representation Foundation.

An elected candidate keeps a part of each vote, the keep factor, and passes on the rest. A round
lowers these factors until another candidate reaches the quota or no surplus is left. Exhausted
votes do not count towards the quota, so it falls.

All numbers are integers, in parts of `ONE`. Steps such as B.2 are those of the rule:
https://prfound.org/resources/reference/reference-meek-rule/
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from decimal import Decimal
from typing import Final

from msgspec.structs import replace

from ballot.election.counting.ranking import Pile, first_choices, letters
from ballot.election.counting.result import Result, Round, empty_result
from ballot.election.counting.ties import LotSeed, TieBreaker
from ballot.election.counting.vacancies import Copies
from ballot.election.messages import Choice, Contest, Definition

ONE: Final = 10**9
"""One vote. The rule has nine decimals."""
OMEGA: Final = ONE // 10**6
"""A smaller surplus is not passed on."""
ITERATIONS_MAX: Final = 100_000
"""In one round. After that, the surplus is treated like one that no longer falls."""


def meek(definition: Definition, ballots: Mapping[Choice, int], lot_seed: LotSeed) -> Result:
    """Counts by Meek's method. Each round has its own quota, and no transfers."""
    piles, categories = first_choices(definition.contest, ballots)
    result = empty_result(definition, categories)
    count = _MeekCount(definition.contest, piles, result.ballots - result.informal, lot_seed)
    count.run()
    ties = tuple(count.tie_breaker.ties)
    winners = count.copies.without([*count.keep])
    return replace(result, winners=winners, rounds=tuple(count.rounds), ties=ties)


class _MeekCount:
    """The state of a count.

    A hopeful candidate keeps all that is left of a vote, so later preferences do not matter yet.
    Ballots are therefore grouped by their path: their elected candidates up to the first hopeful
    one, who ends it. An iteration handles each path once, however many ballots share it.
    """

    def __init__(
        self, contest: Contest, piles: dict[str, Pile], ballots: int, seed: LotSeed
    ) -> None:
        self.seats = contest.seats
        self.ballots = ballots
        self.letters = letters(contest)
        self.copies = Copies(contest, self.letters)
        self.hopeful = list(piles)
        self.keep: dict[str, int] = {}
        """The keep factors of the elected candidates, in order of election."""
        self.piles: dict[tuple[str, ...], Pile] = {(c,): pile for c, pile in piles.items()}
        """The later preferences of the ballots, by path."""
        self.votes = dict.fromkeys(piles, 0)
        """Of the hopeful and the elected candidates."""
        self.quota = 0
        self.rounds: list[Round] = []
        self.tie_breaker = TieBreaker(contest.rules.tie, seed)

    @property
    def _free(self) -> int:
        return self.seats - len(self.keep)

    @property
    def _has_option(self) -> bool:
        """Whether a hopeful option could still win several seats: see `vacancies`."""
        return any(c in self.copies for c in self.hopeful)

    def run(self) -> None:
        """Counts round by round until all seats are filled, or nobody is left."""
        while True:
            reached, eliminated = self._iterate()
            round_ = self._round()
            if not any(self.votes.values()):
                self.rounds.append(round_)
                return
            elected = self._elect(reached)
            for c in eliminated:
                self.hopeful.remove(c)
                del self.votes[c]
            for c in elected:
                if c in self.copies and self._free:
                    self._add_copy(c)
            is_settled = not (elected or eliminated) or not self._has_option
            if len(self.hopeful) <= self._free and is_settled:
                elected += self._elect(self.hopeful)
            self.rounds.append(replace(round_, elected=elected, eliminated=tuple(eliminated)))
            if not self._free or not self.hopeful:
                return
            self._extend_paths({*elected, *eliminated})

    def _iterate(self) -> tuple[list[str], list[str]]:
        """Passes on surpluses (B.2). Returns who reaches the quota, and who is eliminated."""
        paths = {path: sum(pile.values()) for path, pile in self.piles.items()}
        self._distribute(paths)
        all_fit = len(self.hopeful) <= self._free
        if not any(self.votes.values()) or (all_fit and not self._has_option):
            return [], []
        for _ in range(1, ITERATIONS_MAX):
            surplus = self._surplus()
            if self._reached() or surplus < OMEGA:
                break
            self._update_keep_factors()
            self._distribute(paths)
            if self._surplus() >= surplus:
                break
        if reached := self._reached():
            return reached, []
        return [], [] if all_fit else [self._lowest()]

    def _distribute(self, paths: Mapping[tuple[str, ...], int]) -> None:
        """Counts all votes anew (B.2.a), and sets the quota (B.2.b)."""
        votes = dict.fromkeys(self.votes, 0)
        factors = dict.fromkeys(self.hopeful, ONE) | self.keep
        for path, n in paths.items():
            value = ONE
            for c in path:
                kept = -(-value * factors[c] // ONE)  # rounded up
                votes[c] += kept * n
                value -= kept
        self.votes = votes
        self.quota = sum(votes.values()) // (self.seats + 1) + 1

    def _reached(self) -> list[str]:
        reached = [c for c in self.hopeful if self.votes[c] >= self.quota]
        # Rounding can leave winners just below the quota, so that one candidate too many has it.
        return reached if len(reached) <= self._free else []

    def _surplus(self) -> int:
        return max(0, sum(self.votes[c] - self.quota for c in self.keep))

    def _update_keep_factors(self) -> None:
        """Applies B.2.f, which rounds up twice. A factor above 1 would create votes."""
        for c, factor in self.keep.items():
            wanted = -(-factor * self.quota // ONE)
            self.keep[c] = -(-wanted * ONE // self.votes[c]) if wanted < self.votes[c] else ONE

    def _lowest(self) -> str:
        """Returns the candidate to eliminate (B.3). A lead within the surplus counts as a tie."""
        limit = min(self.votes[c] for c in self.hopeful) + self._surplus()
        tied = {c: 0 for c in self.hopeful if self.votes[c] <= limit}
        return self.tie_breaker.choose(tied, "eliminated", self.rounds)

    def _elect(self, candidates: Iterable[str]) -> tuple[str, ...]:
        elected = tuple(sorted(candidates, key=lambda c: -self.votes[c]))
        self.keep |= dict.fromkeys(elected, ONE)
        self.hopeful = [c for c in self.hopeful if c not in self.keep]
        return elected

    def _add_copy(self, option: str) -> None:
        """Lets a fresh copy of an elected option stand, as the next choice of all who ranked it."""
        copy = self.copies.add(option)
        for path, pile in self.piles.items():
            if path:
                self.piles[path] = self.copies.ranked(pile, path[-1], option, copy)
        self.hopeful.append(copy)
        self.votes[copy] = 0

    def _extend_paths(self, decided: set[str]) -> None:
        """Leads the ballots of candidates who are no longer hopeful to their next hopeful one."""
        candidates = {letter: c for c, letter in self.letters.items()}
        passed = "".join(letter for letter, c in candidates.items() if c not in self.hopeful)
        moving = {path: pile for path, pile in self.piles.items() if path and path[-1] in decided}
        for path in moving:
            del self.piles[path]
        for path, pile in moving.items():
            for order, n in pile.items():
                end = len(order) - len(order.lstrip(passed)) + 1
                visited = (*path, *(candidates[letter] for letter in order[:end]))
                there = self.piles.setdefault(tuple(c for c in visited if c in self.votes), {})
                there[order[end:]] = there.get(order[end:], 0) + n

    def _round(self) -> Round:
        """Returns the figures of the last iteration."""
        return Round(
            len(self.rounds) + 1,
            {c: _decimal(votes) for c, votes in self.votes.items()},
            _decimal(self.ballots * ONE - sum(self.votes.values())),
            quota=_decimal(self.quota),
            keep={c: _decimal(self.keep[c]) for c in self.votes if c in self.keep},
        )


def _decimal(parts: int) -> Decimal:
    return Decimal(parts) / ONE
