"""STAR voting: score, then automatic runoff.

Each ballot gives each candidate a score. The two candidates with the highest totals are the
finalists. The finalist with the higher score on more ballots wins. For several seats, the count is
repeated without each winner (Bloc STAR).

Ties are decided by the Official Tiebreaker Protocol (https://www.starvoting.org/ties), if the rule
`finalist_ties` is set. Without it, the sum of all preferences decides if three or more candidates
are tied for the runoff.

| | tied for the runoff | tied in the runoff |
|---|---|---|
| 1 | who lost the most match-ups is out; repeat | the higher total score wins |
| 2 | who has the most best scores is in, who has the fewest is out; repeat from 1 | the same |
| 3 | one is drawn by lot; repeat from 1 | a lot |
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from itertools import combinations
from typing import TypeAlias

import msgspec

from ballot.election.counting.result import (
    Result,
    Round,
    Tie,
    TieOutcome,
    TieRuleUsed,
    empty_result,
    with_notes,
)
from ballot.election.counting.ties import LotSeed, draw_lots
from ballot.election.counting.vacancies import beaten
from ballot.election.messages import SCORE_MAX, Choice, Definition
from ballot.election.scores import Scores, choice_to_scores

FINALISTS = 2


Criterion: TypeAlias = tuple[TieRuleUsed, Callable[[Sequence[str]], Mapping[str, int]]]
"""A rule that decides ties, and the totals of the tied candidates by which it decides."""


def star(definition: Definition, ballots: Mapping[Choice, int], lot_seed: LotSeed) -> Result:
    """Counts by STAR voting. Each seat has a round of total scores, and then one of ballots."""
    categories: Counter[str] = Counter()
    scored: list[tuple[Scores, int]] = []
    best = definition.contest.rules.max_score or SCORE_MAX
    for choice, n in ballots.items():
        if choice.kind == "x":
            categories[choice.marks[0][0]] += n
            continue
        scores = choice_to_scores(choice, definition.contest)
        categories["votes" if scores else "blank"] += n
        scored.append((scores, n))
    result = empty_result(definition, categories)
    candidates = [candidate.id for candidate in definition.contest.candidates]
    count = _StarCount(scored, best, lot_seed)
    totals = count.totals(candidates)
    if not any(totals.values()):
        return msgspec.structs.replace(result, rounds=(Round(1, {**totals}, result.blank),))
    by_match_ups = definition.contest.rules.finalist_ties == "match-ups"
    winners: list[str] = []
    rounds: list[Round] = []
    rejected = beaten(definition, lambda a, b: count.preferences((a, b))[a])
    standing = [c for c in totals if c not in rejected]
    while len(winners) < definition.contest.seats and any(totals[c] for c in standing):
        count.round = len(rounds) + 1
        finalists = count.finalists(standing, by_match_ups=by_match_ups)
        out = sorted((c for c in totals if c not in finalists), key=lambda c: totals[c])
        preferred = count.preferences(finalists)
        winner = count.winner(finalists)
        same = result.votes + result.blank - sum(preferred.values())
        rounds.append(Round(count.round, {**totals}, result.blank, eliminated=tuple(out)))
        rounds.append(Round(count.round + 1, {**preferred}, same, elected=(winner,)))
        winners.append(winner)
        standing.remove(winner)
        del totals[winner]
    if rejected:
        result = with_notes(result, *rejected.values())
    return msgspec.structs.replace(
        result, winners=tuple(winners), rounds=tuple(rounds), ties=tuple(count.ties)
    )


class _StarCount:
    """The ballots of a count, and its ties."""

    def __init__(self, ballots: list[tuple[Scores, int]], best: int, seed: LotSeed) -> None:
        self._ballots, self._best, self._seed = ballots, best, seed
        self.ties: list[Tie] = []
        self.round = 1
        """The number of the present seat's first round."""

    def totals(self, candidates: Sequence[str]) -> dict[str, int]:
        """Returns the sum of all scores of each candidate."""
        return {c: sum(scores.get(c, 0) * n for scores, n in self._ballots) for c in candidates}

    def preferences(self, candidates: Sequence[str]) -> dict[str, int]:
        """Returns how many ballots prefer a candidate to another one, for all pairs together."""
        totals = dict.fromkeys(candidates, 0)
        for scores, n in self._ballots:
            own = [scores.get(c, 0) for c in candidates]
            for c, score in zip(candidates, own, strict=True):
                totals[c] += n * sum(score > other for other in own)
        return totals

    def _best_scores(self, candidates: Sequence[str]) -> dict[str, int]:
        return {
            c: sum(n for scores, n in self._ballots if scores.get(c) == self._best)
            for c in candidates
        }

    def finalists(self, candidates: Sequence[str], *, by_match_ups: bool) -> list[str]:
        """Returns the two candidates with the highest total scores."""
        if len(candidates) <= FINALISTS:
            return list(candidates)
        if by_match_ups:
            totals = self.totals(candidates)
            last = sorted(totals.values(), reverse=True)[FINALISTS - 1]
            safe = [c for c in candidates if totals[c] > last]
            tied = [c for c in candidates if totals[c] == last]
            chosen = safe + self._advance(tied, FINALISTS - len(safe))
            return [c for c in candidates if c in chosen]
        rules: list[Criterion] = [
            ("score", self.totals),
            ("head-to-head", self.preferences),
            ("best-scores", self._best_scores),
        ]
        chosen = self._choose(candidates, FINALISTS, self.round, "eliminated", rules)
        return [c for c in candidates if c in chosen]

    def _advance(self, tied: list[str], places: int) -> list[str]:
        """Returns who of the tied candidates goes into the runoff, by the official protocol.

        Each step lets some candidates in, or out, or both. The others are still tied.
        """
        chosen: list[str] = []
        while len(tied) > places:
            by, better, worse = self._separate(tied, places)
            rest = [c for c in tied if c not in better and c not in worse]
            if len(better) == places:
                worse, rest = [c for c in tied if c not in better], []
            if worse:
                self.ties.append(Tie(self.round, tuple(tied), "eliminated", tuple(worse), by))
            if better and rest:
                self.ties.append(Tie(self.round, tuple(tied), "advanced", tuple(better), by))
            chosen += better
            places -= len(better)
            tied = rest
        return chosen + tied

    def _separate(self, tied: list[str], places: int) -> tuple[TieRuleUsed, list[str], list[str]]:
        """Returns the first rule that separates the candidates, who is in by it, and who is out."""
        lost = self._lost_match_ups(tied)
        most = max(lost.values())
        if stay := [c for c in tied if lost[c] < most]:
            by: TieRuleUsed = "match-ups" if len(tied) > FINALISTS else "head-to-head"
            if len(stay) <= places:
                return by, stay, []
            return by, [], [c for c in tied if lost[c] == most]
        best = self._best_scores(tied)
        order = sorted(best.values(), reverse=True)
        if order[0] > order[-1]:
            first_without = order[places]
            better = [c for c in tied if best[c] > first_without]
            return "best-scores", better, [c for c in tied if best[c] == order[-1] < first_without]
        return "lot", draw_lots(self._seed, f"{self.round} eliminated", tied)[:1], []

    def _lost_match_ups(self, tied: Sequence[str]) -> dict[str, int]:
        """Returns how many of the others each candidate loses against, if two are compared."""
        ballots: Counter[tuple[int, ...]] = Counter()
        for scores, n in self._ballots:
            ballots[tuple(scores.get(c, 0) for c in tied)] += n
        lost = dict.fromkeys(tied, 0)
        for (i, a), (j, b) in combinations(enumerate(tied), 2):
            lead = sum(n * ((own[i] > own[j]) - (own[i] < own[j])) for own, n in ballots.items())
            if lead:
                lost[b if lead > 0 else a] += 1
        return lost

    def winner(self, finalists: Sequence[str]) -> str:
        """Returns the finalist that more ballots prefer."""
        rules: list[Criterion] = [
            ("head-to-head", self.preferences),
            ("score", self.totals),
            ("best-scores", self._best_scores),
        ]
        return self._choose(finalists, 1, self.round + 1, "elected", rules)[0]

    def _choose(
        self,
        candidates: Sequence[str],
        places: int,
        number: int,
        outcome: TieOutcome,
        rules: list[Criterion],
    ) -> list[str]:
        """Returns the best candidates. Further rules than the first one decide ties."""
        chosen: list[str] = []
        tied, first = list(candidates), rules[0][0]
        all_tied: list[str] = []
        by: TieRuleUsed = "lot"
        for rule, totals in rules:
            of = totals(tied)
            last = sorted(of.values(), reverse=True)[places - len(chosen) - 1]
            chosen += [c for c in tied if of[c] > last]
            tied = [c for c in tied if of[c] == last]
            if rule == first:
                all_tied = tied
            if len(chosen) + len(tied) == places:
                chosen, by = chosen + tied, rule
                break
        else:
            lots = draw_lots(self._seed, f"{number} {outcome}", tied)
            chosen += lots[: places - len(chosen)]
        if by != first:
            decided = [c for c in all_tied if (c in chosen) == (outcome == "elected")]
            self.ties.append(Tie(number, tuple(all_tied), outcome, tuple(decided), by))
        return chosen
