"""Writes ballots for other programs: how many votes each choice has, without codes, order or time.

`ballot count` reads both formats.
"""

import csv
import io
from collections.abc import Iterable, Sequence

from ballot.election.messages import UNKNOWN_CANDIDATE, Choice, Contest, Definition
from ballot.election.scores import choice_to_scores
from ballot.election.validation import KIND_OF_METHOD
from ballot.files.sheets.cells import without_formulas

type Box = Iterable[tuple[int, Choice]]
"""Choices, each with its number of votes."""

VOTES, OVERVOTE, MARK = "Votes", "overvote", "x"


class OtherFormat(ValueError):
    """The method has no ballots of this format; the message says which one fits."""


def ballots_csv(definition: Definition, box: Box, names: dict[str, str]) -> str:
    """Returns a table with a line for each choice. `names` are those of the candidates, by id."""
    contest, rows = definition.contest, [*box]
    kind = KIND_OF_METHOD[contest.method]
    if kind == "r":
        ranks = max((len(choice.marks) for _, choice in rows if choice.kind == "r"), default=1)
        heads = [f"Rank {rank}" for rank in range(1, max(ranks, 1) + 1)]
        lines = [_ranked(choice, names, len(heads)) for _, choice in rows]
    else:
        heads = [names[candidate.id] for candidate in contest.candidates]
        lines = [_by_candidate(choice, contest) for _, choice in rows]
    text = io.StringIO()
    table = csv.writer(text, lineterminator="\n")
    table.writerow([VOTES, *map(without_formulas, heads)])
    for (votes, _), line in zip(rows, lines, strict=True):
        table.writerow([votes, *map(without_formulas, line)])
    return text.getvalue()


def _ranked(choice: Choice, names: dict[str, str], width: int) -> list[str]:
    cells = [OVERVOTE if len(ids) > 1 else names[ids[0]] if ids else "" for ids in _ranks(choice)]
    return [*cells, *[""] * (width - len(cells))]


def _ranks(choice: Choice) -> Sequence[Sequence[str]]:
    return choice.marks if choice.kind == "r" else ()


def _by_candidate(choice: Choice, contest: Contest) -> list[str]:
    if choice.kind == "x":
        return [""] * len(contest.candidates)
    if choice.kind == "s":
        scores = choice_to_scores(choice, contest)
        return [str(scores.get(candidate.id, 0)) for candidate in contest.candidates]
    return [MARK if candidate.id in choice.marks[0] else "" for candidate in contest.candidates]


def ballots_blt(definition: Definition, box: Box, names: dict[str, str]) -> str:
    """Returns the ballots as BLT, the usual format for ranked ones. Raises OtherFormat."""
    contest = definition.contest
    if KIND_OF_METHOD[contest.method] != "r":
        raise OtherFormat(
            "BLT is a format for ranked ballots; use ballots.csv, which works for all methods"
        )
    numbers = {candidate.id: str(n) for n, candidate in enumerate(contest.candidates, start=1)}
    lines = [f"{len(numbers)} {contest.seats}"]
    for votes, choice in box:
        cells = [
            "=".join(numbers[id] for id in ids if id != UNKNOWN_CANDIDATE) or "-"
            for ids in _ranks(choice)
        ]
        lines.append(" ".join([str(votes), *cells, "0"]))
    quoted = [names[candidate.id] for candidate in contest.candidates] + [definition.title]
    lines += ["0", *('"' + " ".join(text.split()).replace('"', '""') + '"' for text in quoted)]
    return "\n".join(lines) + "\n"
