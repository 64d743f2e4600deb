"""Interprets a ranked ballot as an order of candidates, under the rules of its contest."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import TypeAlias

from ballot.election.counting.choices import Choices
from ballot.election.counting.result import Round, Votes
from ballot.election.counting.ties import TieBreaker
from ballot.election.messages import Choice, Contest

Pile: TypeAlias = dict[str, int]
"""Ballots of one candidate: how many there are for each order of the next candidates.

An order is a text with a letter for each candidate. So a million different ones fit into 100 MB.
"""


def preferences(choice: Choice, contest: Contest) -> tuple[tuple[str, ...], bool]:
    """Returns the candidates of a ranked ballot in order, and whether it has an overvote.

    Empty ranks are skipped, unless more than `max_skipped_ranks` follow each other. An overvoted
    rank is skipped (rule `skip`) or ends the ballot (`exhaust`, or no rule). If a candidate has
    several ranks, the first one counts.
    """
    rules = contest.rules
    ranked: list[str] = []
    overvoted, empty_in_a_row = False, 0
    for cell in choice.marks[: contest.max_ranks]:
        if not cell:
            empty_in_a_row += 1
            if rules.max_skipped_ranks is not None and empty_in_a_row > rules.max_skipped_ranks:
                break
            continue
        empty_in_a_row = 0
        if len(cell) > 1:
            overvoted = True
            if rules.overvote != "skip":
                break
        elif cell[0] not in ranked:
            ranked.append(cell[0])
    return tuple(ranked), overvoted


def letters(contest: Contest) -> dict[str, str]:
    """Returns the letter of each candidate in the texts of a pile."""
    return {candidate.id: chr(i) for i, candidate in enumerate(contest.candidates, start=1)}


def first_choices(
    contest: Contest, ballots: Mapping[Choice, int]
) -> tuple[dict[str, Pile], Counter[str]]:
    """Returns the ballots of each candidate, and the number of ballots in each category.

    Categories are those of `empty_result`.
    """
    categories: Counter[str] = Counter()
    letter = letters(contest)
    piles: dict[str, Pile] = {candidate: {} for candidate in letter}
    by_letter = {letter[candidate]: pile for candidate, pile in piles.items()}
    for choice, n in ballots.orders(letter) if isinstance(ballots, Choices) else ballots.items():
        if isinstance(choice, str):  # no rule has an effect on it, except the number of ranks
            pile, others = by_letter[choice[0]], choice[1 : contest.max_ranks]
            pile[others] = pile.get(others, 0) + n
            categories["votes"] += n
            continue
        if choice.kind == "x":
            categories[choice.marks[0][0]] += n
            continue
        ranked, overvoted = preferences(choice, contest)
        if ranked:
            pile, others = piles[ranked[0]], "".join([letter[c] for c in ranked[1:]])
            pile[others] = pile.get(others, 0) + n
        invalid = contest.rules.first_preference_required and any(choice.marks)
        without = "overvote" if overvoted else "informal" if invalid else "blank"
        categories["votes" if ranked else without] += n
    return piles, categories


def next_choices(pile: Pile, piles: Mapping[str, Pile], letter: Mapping[str, str]) -> Counter[str]:
    """Moves ballots to their next candidates in `piles`, and returns how many each one got.

    Ballots without such a candidate stay behind.
    """
    continuing = {letter[candidate]: candidate for candidate in piles}
    gone = "".join(one for one in letter.values() if one not in continuing)
    moved: dict[str, int] = {}
    for order, n in pile.items():
        if rest := order.lstrip(gone):
            target, others = continuing[rest[0]], rest[1:]
            there = piles[target]
            there[others] = there.get(others, 0) + n
            moved[target] = moved.get(target, 0) + n
    return Counter(moved)


def undeclared_write_ins(contest: Contest, tally: Mapping[str, Votes]) -> list[str]:
    """Returns the write-ins that the rules eliminate first, in ascending order of votes.

    Returns none if only write-ins are in the tally.
    """
    if not contest.rules.undeclared_write_ins_eliminated_first:
        return []
    write_ins = [c.id for c in contest.candidates if c.write_in and c.id in tally]
    return sorted(write_ins, key=lambda c: tally[c]) if len(write_ins) < len(tally) else []


def to_eliminate(
    contest: Contest, tally: Mapping[str, Votes], stay: int, ties: TieBreaker, past: Sequence[Round]
) -> tuple[str, ...]:
    """Returns the candidates that a round eliminates, in ascending order of votes.

    These are undeclared write-ins, else a batch (if the rules allow it), else the last one.
    """
    if undeclared := undeclared_write_ins(contest, tally):
        return tuple(undeclared)
    if contest.rules.eliminate == "batch" and (batch := largest_batch(tally, stay)):
        return batch
    return (ties.choose(tally, "eliminated", past),)


def largest_batch(tally: Mapping[str, Votes], stay: int) -> tuple[str, ...]:
    """Returns as many candidates as possible that together have fewer votes than the next one.

    They are in ascending order of votes. At least `stay` candidates are left.
    """
    ranking = sorted(tally, key=lambda c: tally[c])
    together: Votes = 0
    size = 0
    for k in range(1, len(ranking) - stay + 1):
        together += tally[ranking[k - 1]]
        if together < tally[ranking[k]]:
            size = k
    return tuple(ranking[:size])
