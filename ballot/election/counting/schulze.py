"""The Schulze method, with the default option of Debian's constitution (A.6).

A candidate defeats another one if more ballots prefer it. The strength of a defeat is the number of
these ballots; among equal ones, the defeat with less opposition is stronger. A chain of defeats is
as strong as its weakest one. A candidate is better than another one if its strongest chain to the
other one is stronger than the strongest chain back.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import TypeAlias

import msgspec

from ballot.election.counting.ranking import preferences
from ballot.election.counting.result import Result, Tie, empty_result
from ballot.election.counting.ties import LotSeed, draw_lots
from ballot.election.counting.vacancies import CANNOT_WIN, beaten
from ballot.election.messages import UNKNOWN_CANDIDATE, Choice, Contest, Definition
from ballot.election.phrases import Notes, Phrase
from ballot.election.quorum import ratio, unchecked

Pairwise: TypeAlias = dict[str, dict[str, int]]
"""How many ballots prefer the first candidate to the second one."""

Strength: TypeAlias = tuple[int, int]
"""The ballots for a defeat, and minus those against it. Larger tuples are stronger."""

NO_DEFEAT: Strength = (0, 0)

UNRANKED = {
    "tied-last": "Candidates without a rank on a ballot count as last.",
    "not-compared": "Candidates without a rank on a ballot are left out of its comparisons.",
}
"""The rule `unranked` in words. The first is no note, which would change the hashes of results."""


def schulze(definition: Definition, ballots: Mapping[Choice, int], lot_seed: LotSeed) -> Result:
    """Counts by the Schulze method."""
    contest = definition.contest
    pairwise, categories = _compare(contest, ballots)
    result = empty_result(definition, categories)
    if not categories["votes"]:
        return msgspec.structs.replace(result, pairwise=pairwise)
    dropped, notes = _dropped(contest, pairwise)
    for id, note in beaten(definition, lambda a, b: pairwise[a][b]).items():
        if id not in dropped:
            dropped.append(id)
            notes.append(note)
    if contest.rules.unranked == "not-compared":
        notes.append(UNRANKED["not-compared"])
    remaining = [c for c in pairwise if c not in dropped]
    order, ties = _order(remaining, pairwise, contest.seats, lot_seed)
    winners = order[: contest.seats]
    default = contest.rules.default_option
    if default in winners[1:]:  # further seats stay empty
        winners = winners[: winners.index(default)]
    return msgspec.structs.replace(
        result,
        winners=tuple(winners),
        ties=ties,
        pairwise=pairwise,
        order=(*order, *dropped),
        notes=Notes.of(*notes),
    )


# --- ballots -----------------------------------------------------------------------------------


def _levels(choice: Choice, contest: Contest) -> list[tuple[str, ...]]:
    """Returns groups of equal candidates, the best one first. A candidate is in one group only."""
    if not contest.rules.ties_allowed:
        return [(c,) for c in preferences(choice, contest)[0]]
    seen = {UNKNOWN_CANDIDATE}
    levels = []
    for cell in choice.marks[: contest.max_ranks]:
        level = tuple(c for c in dict.fromkeys(cell) if c not in seen)
        seen.update(level)
        if level:
            levels.append(level)
    return levels


def _compare(contest: Contest, ballots: Mapping[Choice, int]) -> tuple[Pairwise, Counter[str]]:
    """Returns how many ballots prefer whom, and the number of ballots in each category."""
    ids = [candidate.id for candidate in contest.candidates]
    pairwise = {a: dict.fromkeys(ids, 0) for a in ids}
    categories: Counter[str] = Counter()
    only_ranked = contest.rules.unranked == "not-compared"
    for choice, n in ballots.items():
        if choice.kind == "x":
            categories[choice.marks[0][0]] += n
            continue
        levels = _levels(choice, contest)
        categories["votes" if levels else "overvote" if any(choice.marks) else "blank"] += n
        below = dict.fromkeys([c for level in levels for c in level] if only_ranked else ids)
        for level in levels:
            for c in level:
                del below[c]
            for c in level:
                row = pairwise[c]
                for other in below:
                    row[other] += n
    return pairwise, categories


# --- the default option ------------------------------------------------------------------------


def _dropped(contest: Contest, pairwise: Pairwise) -> tuple[list[str], list[str]]:
    """Returns the candidates that fail the quorum or majority over the default option, and notes.

    Debian's constitution, A.6.2 and A.6.3.
    """
    rules = contest.rules
    default = rules.default_option
    if not default:
        return [], []
    names = {candidate.id: candidate.name for candidate in contest.candidates}
    needed, against = ratio(rules.majority or "1:1")
    quorum, notes = 0, []
    if isinstance(rules.quorum, str):
        notes.append(unchecked(rules.quorum))
    elif rules.quorum:
        quorum = rules.quorum
        notes.append(
            Phrase("The quorum is {number} votes over {name}.", number=quorum, name=names[default])
        )
    dropped = []
    for c in pairwise:
        over, under = pairwise[c][default], pairwise[default][c]
        if c == default or (over >= quorum and over > under and over * against >= under * needed):
            continue
        dropped.append(c)
        notes.append(
            Phrase(CANNOT_WIN, name=names[c], rival=names[default], over=over, under=under)
        )
    return dropped, notes


# --- the order ---------------------------------------------------------------------------------


def strongest_chains(candidates: list[str], pairwise: Pairwise) -> dict[str, dict[str, Strength]]:
    """Returns the strength of the strongest chain from each candidate to each other one."""
    chains = {
        a: {
            b: (pairwise[a][b], -pairwise[b][a]) if pairwise[a][b] > pairwise[b][a] else NO_DEFEAT
            for b in candidates
        }
        for a in candidates
    }
    for middle in candidates:
        onward = chains[middle]
        for a in candidates:
            row = chains[a]
            first = row[middle]
            if a == middle or first == NO_DEFEAT:
                continue
            for b in candidates:
                if b not in (a, middle) and (through := min(first, onward[b])) > row[b]:
                    row[b] = through
    return chains


def _order(
    candidates: list[str], pairwise: Pairwise, seats: int, seed: LotSeed
) -> tuple[list[str], tuple[Tie, ...]]:
    """Returns candidates, the best one first. A lot decides among equal ones for the last seat."""
    chains = strongest_chains(candidates, pairwise)
    order: list[str] = []
    ties: tuple[Tie, ...] = ()
    remaining = list(candidates)
    while remaining:
        best = [a for a in remaining if all(chains[a][b] >= chains[b][a] for b in remaining)]
        free = seats - len(order)
        if 0 < free < len(best):
            lots = draw_lots(seed, "1 elected", best)
            ties = (Tie(1, tuple(best), "elected", tuple(lots[:free]), "lot"),)
            best = lots
        order += best
        remaining = [c for c in remaining if c not in best]
    return order, ties
