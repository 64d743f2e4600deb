"""The single transferable vote (STV), as Scotland, Minneapolis and Portland count it.

A candidate who reaches the quota is elected. The surplus moves on: each ballot goes to its next
candidate with a part of its value. If nobody has a surplus, the last candidate is eliminated.

| | Scotland | Minneapolis and Portland |
|---|---|---|
| decimals of a ballot's value | 5 | 4 |
| surpluses that move between two rounds | the largest one | all |
| the last seats are filled without a quota | in a round of its own | in the same round |

The rules `arithmetic` and `one_transfer_per_stage` can change the first two rows. With
`one_elected_per_stage`, as in new elections of Minneapolis, only one candidate is elected before a
surplus moves.
`validation.PRESCRIBED_RULES` has Scotland's rules about ties and empty ranks. Sources: the Scottish
Local Government Elections Order 2007, article 2 and rules 45 to 52; Minneapolis Code of Ordinances,
chapter 167; Portland City Code 2.08.030.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from decimal import Decimal

import msgspec

from ballot.election.counting.ranking import (
    Pile,
    first_choices,
    letters,
    next_choices,
    to_eliminate,
    undeclared_write_ins,
)
from ballot.election.counting.result import Result, Round, Transfer, empty_result
from ballot.election.counting.ties import LotSeed, TieBreaker
from ballot.election.counting.vacancies import Copies
from ballot.election.messages import Choice, Contest, Definition

SCOTTISH = "stv-scottish-wigm"

DECIMALS = {"fixed-4-truncate": 4, "fixed-5-truncate": 5}
"""How many decimals each rule `arithmetic` keeps. Further ones are cut off, not rounded."""


def stv(definition: Definition, ballots: Mapping[Choice, int], lot_seed: LotSeed) -> Result:
    """Counts by the single transferable vote."""
    piles, categories = first_choices(definition.contest, ballots)
    count = _StvCount(definition.contest, piles, lot_seed)
    count.exhausted = Decimal(categories["blank"] + categories["overvote"])
    count.run()
    return msgspec.structs.replace(
        empty_result(definition, categories),
        winners=count.copies.without(count.winners),
        rounds=tuple(count.rounds),
        ties=tuple(count.tie_breaker.ties),
        quota=count.quota,
    )


class _StvCount:
    """The state of a count.

    `votes` has everybody in the present round. `piles` has the ballots of candidates who are not
    elected, and of those whose surplus has not moved yet, by the value of a ballot.
    """

    def __init__(self, contest: Contest, piles: dict[str, Pile], seed: LotSeed) -> None:
        self.contest, rules = contest, contest.rules
        self.scottish = contest.method == SCOTTISH
        self.decimals = DECIMALS[rules.arithmetic] if rules.arithmetic else 4 + self.scottish
        self.one_surplus = rules.one_transfer_per_stage or (
            self.scottish and rules.one_transfer_per_stage is not False
        )
        self.continuing = list(piles)
        self.letters = letters(contest)
        self.copies = Copies(contest, self.letters)
        self.piles = {c: {Decimal(1): pile} for c, pile in piles.items()}
        self.votes = {c: Decimal(sum(pile.values())) for c, pile in piles.items()}
        self.quota = int(sum(self.votes.values())) // (contest.seats + 1) + 1
        self.exhausted = Decimal()
        self.winners: list[str] = []
        self.pending: list[str] = []
        """Elected candidates whose surplus has not moved yet."""
        self.rounds: list[Round] = []
        self.tie_breaker = TieBreaker(rules.tie, seed)

    def run(self) -> None:
        """Counts round by round until all seats are filled, or nobody is left."""
        if not any(self.votes.values()):
            self._add_round()
            return
        while True:
            elected = self._elect(self._reached())
            for c in elected:
                if c in self.copies and len(self.winners) < self.contest.seats:
                    self._add_copy(c)
            if self._last_seats():
                break
            self._next_round(elected)
        last = self._elect(self.continuing) if len(self.winners) < self.contest.seats else ()
        if self.scottish and last:
            self._add_round(elected)
            self._add_round(last)
        else:
            self._add_round(elected + last)

    def _reached(self) -> list[str]:
        """Returns who is elected now: all who have reached the quota, or one (see `Rules`)."""
        reached = [c for c in self.continuing if self.votes[c] >= self.quota]
        complete = len(self.winners) + len(reached) == self.contest.seats
        if complete or not reached or not self.contest.rules.one_elected_per_stage:
            return reached
        return [self.tie_breaker.choose(self._tally(reached), "transferred", self.rounds)]

    def _add_round(self, elected: tuple[str, ...] = ()) -> None:
        """Records the present votes as a round."""
        number = len(self.rounds) + 1
        self.rounds.append(Round(number, {**self.votes}, self.exhausted, elected=elected))

    def _tally(self, candidates: Sequence[str]) -> dict[str, Decimal]:
        return {c: self.votes[c] for c in candidates}

    def _undeclared(self) -> list[str]:
        return undeclared_write_ins(self.contest, self._tally(self.continuing))

    def _elect(self, candidates: Sequence[str]) -> tuple[str, ...]:
        """Elects candidates in order of votes. Write-ins that are eliminated first never win."""
        undeclared = self._undeclared()
        eligible = [c for c in candidates if c not in undeclared]
        elected = tuple(sorted(eligible, key=lambda c: -self.votes[c]))
        self.continuing = [c for c in self.continuing if c not in elected]
        self.winners += elected
        # In Scotland, only who exceeds the quota has a surplus.
        self.pending += [c for c in elected if not self.scottish or self.votes[c] > self.quota]
        return elected

    def _add_copy(self, option: str) -> None:
        """Lets a fresh copy of an elected option stand, as the next choice of all who ranked it."""
        copy = self.copies.add(option)
        for holder, piles in self.piles.items():
            for value, pile in piles.items():
                piles[value] = self.copies.ranked(pile, holder, option, copy)
        self.continuing.append(copy)
        self.piles[copy] = {}
        self.votes[copy] = Decimal()

    def _last_seats(self) -> bool:
        """Returns whether no transfer is needed: everybody who is left wins, or nobody does."""
        free = self.contest.seats - len(self.winners)
        if free and self.pending and any(c in self.copies for c in self.continuing):
            return False  # a surplus may give that option several more quotas
        return free == 0 or (len(self.continuing) <= free and not self._undeclared())

    def _next_round(self, elected: tuple[str, ...]) -> None:
        """Records this round, and moves a surplus or the ballots of eliminated candidates."""
        self._add_round(elected)
        eliminated: tuple[str, ...] = ()
        if self.pending:
            transfers = self._move_surpluses()
        else:
            tally, free = self._tally(self.continuing), self.contest.seats - len(self.winners)
            eliminated = to_eliminate(self.contest, tally, free, self.tie_breaker, self.rounds[:-1])
            transfers = self._eliminate(eliminated)
        self.rounds[-1] = msgspec.structs.replace(
            self.rounds[-1], eliminated=eliminated, transfers=tuple(transfers)
        )

    # --- surpluses -----------------------------------------------------------------------------

    def _move_surpluses(self) -> list[Transfer]:
        """Moves the largest surplus, or all of them."""
        sources = self.pending
        if self.one_surplus:
            tally = self._tally(self.pending)
            sources = [self.tie_breaker.choose(tally, "transferred", self.rounds[:-1])]
        self.pending = [c for c in self.pending if c not in sources]
        transfers = []
        for source in sources:
            total = self.votes[source]
            self.votes[source] = Decimal(self.quota)
            transfers += self._move(source, total - self.quota, total)
        return transfers

    def _part(self, value: Decimal, surplus: Decimal, total: Decimal) -> Decimal:
        """Returns the value with which a ballot moves on. Surplus fractions are cut off."""
        if self.scottish:
            return self._cut(value * surplus, total)
        return self._cut(value * self._cut(surplus, total), Decimal(1))

    def _cut(self, dividend: Decimal, divisor: Decimal) -> Decimal:
        """Divides, and cuts off all further decimals."""
        return (dividend.scaleb(self.decimals) // divisor).scaleb(-self.decimals)

    # --- eliminations --------------------------------------------------------------------------

    def _eliminate(self, eliminated: tuple[str, ...]) -> list[Transfer]:
        self.continuing = [c for c in self.continuing if c not in eliminated]
        transfers = []
        for source in eliminated:
            votes = self.votes.pop(source)
            if self.scottish:  # its tables show everybody to the end
                self.votes[source] = Decimal()
            transfers += self._move(source, votes)
        return transfers

    # --- ballots -------------------------------------------------------------------------------

    def _move(self, source: str, votes: Decimal, total: Decimal | None = None) -> list[Transfer]:
        """Moves the ballots of a candidate to their next continuing candidates.

        They keep their value. With a `total`, only the surplus `votes` of that total moves. What
        reaches nobody is exhausted, and so are the decimals that were cut off.
        """
        moved: dict[str, Decimal] = {}
        for value, pile in self.piles.pop(source).items():
            part = value if total is None else self._part(value, votes, total)
            piles = {c: self.piles[c].setdefault(part, {}) for c in self.continuing}
            for target, n in next_choices(pile, piles, self.letters).items():
                moved[target] = moved.get(target, Decimal()) + part * n
        for target, more in moved.items():
            self.votes[target] += more
        lost = votes - sum(moved.values())
        self.exhausted += lost
        transfers = [Transfer(source, c, moved[c]) for c in self.continuing if moved.get(c)]
        return [*transfers, Transfer(source, None, lost)] if lost else transfers
