"""Finds the lines on which a teller has written "Invalid" or "Spoilt" in place of the votes."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence, Set

from msgspec.structs import replace

from ballot.election.messages import BallotKind
from ballot.files.sheets.cells import key, kind_of, number
from ballot.files.tables.questions import Doubt, ReadOptions, answer
from ballot.files.tables.roles import Reading, mostly
from ballot.i18n.numbers import listing

LABEL_ENDINGS = ("", " ballots", " papers", " votes")
INVALID_LABELS = frozenset(
    f"{word}{ending}"
    for word in ("invalid", "informal", "spoilt", "spoiled", "rejected", "ungültig")
    for ending in LABEL_ENDINGS
)


def invalid_labels(
    method: str, names: Iterable[str], labels: Set[str] = INVALID_LABELS
) -> set[str]:
    """Returns the words for an invalid ballot, except those that name a candidate."""
    found = {*labels} - {*map(key, names)}
    if method == "motion":
        found.discard("rejected")  # tellers may mean No
    return found


def has_only(cells: Sequence[str], labels: Set[str]) -> bool:
    """Returns whether at least one cell has one of these labels, and all others are blank."""
    has_label = False
    for cell in cells:  # every ballot passes here, so the first vote ends the loop
        if cell and kind_of(cell) != "blank":
            if key(cell) not in labels:
                return False
            has_label = True
    return has_label


def verdict_columns(
    grid: Reading, kind: BallotKind, seats: int, *, with_possible: bool = False
) -> Iterator[int]:
    """Yields the column that alone says "Rejected", if it seems to tick off the other ballots.

    `with_possible`: also if its marks vary like a candidate's, which is only enough for a note.
    """
    rows = [row for _, row in grid.rows()] if grid.shape == "grid" and kind != "r" else []
    labelled = [j for j in grid.columns if any(key(row[j]) in INVALID_LABELS for row in rows)]
    if len(labelled) != 1:
        return

    def is_chosen(cell: str) -> bool:
        return kind_of(cell) == "mark" or bool(number(cell))

    (j,) = labelled
    beside = [row[j] for row in rows if any(is_chosen(row[i]) for i in grid.columns if i != j)]
    has_one_choice = kind == "v" and seats == 1 and all((number(c) or 0) < 2 for c in beside)
    is_likely = mostly(map(is_chosen, beside)) and (has_one_choice or len({*beside}) == 1)

    # Tellers usually write "spoilt" in the first column, whoever its candidate is.
    is_unusual = j == grid.columns[-1] or any(key(row[j]) == "rejected" for row in rows)
    if is_likely or (with_possible and is_unusual and any(map(is_chosen, beside))):
        yield j


def about_verdict(label: str) -> Doubt:
    """Returns the doubt about such a column that is counted, as everyone may like a candidate."""
    answers = answer("yes", f"candidate={label}"), answer("no", f"ignore={label}")
    return Doubt(f"Is {label!r} a candidate?", answers, is_implied=True, has_default=True)


def about_invalid_options(names: Sequence[str], told: ReadOptions) -> Iterator[Doubt]:
    """Yields a doubt if words such as "Spoiled" are counted as candidates, which may be right."""
    words = [name for name in names if key(name) in INVALID_LABELS and name not in told.candidate]
    is_proposal = len(names) <= 2 and [*map(key, words)] == ["rejected"]
    if words and not is_proposal and not told.as_written:
        no = answer("no, those are invalid ballots", *(f"withdrawn={word}" for word in words))
        question = f"Can {listing([*map(repr, words)])} be elected?"
        yield Doubt(question, (answer("yes", "as-written"), no), is_implied=True, has_default=True)


def about_invalid_beside(reading: Reading, labels: Set[str], told: ReadOptions) -> Iterator[Doubt]:
    """Yields a doubt if lines are counted although a column such as "Remarks" says "Spoilt"."""
    # `rows` is a sample. A column that is always filled there, as with ids, has no rare remarks.
    others = {*range(len(reading.headings))} - {*reading.columns}
    beside = {j for _, row in reading.rows() for j in others if not row[j] or key(row[j]) in labels}
    if not beside or told.as_written or reading.sheet.is_turned:
        return
    lines = [
        str(line)
        for line, _, row in reading.sheet.each(reading.start, reading.sheet.end)
        if any(row[j].lower() in labels for j in beside if j < len(row))
        if line not in reading.out and any(row[j] for j in reading.columns if j < len(row))
    ]
    if lines:
        question = "Some lines are called spoilt or invalid in another column. Do they count?"
        answers = answer("yes", "as-written"), answer("no", f"no-ballots={','.join(lines)}")
        yield Doubt(question, answers, is_implied=True, has_default=True)


def about_many_invalid(reading: Reading, labels: Set[str]) -> Iterator[str]:
    """Yields a note if so many lines say "Invalid" that they can hide the layout of the others."""
    invalid = [has_only([row[j] for j in reading.columns], labels) for _, row in reading.rows()]
    if any(invalid) and 2 * sum(invalid) >= len(invalid):
        yield (
            "At least half of the lines were read as invalid ballots. If the lines are not "
            "ballots, the result is wrong; specify the layout with --read shape=."
        )


def remarks(reading: Reading, labels: Set[str]) -> Iterator[int]:
    """Yields the subheadings, and the lines that say "Invalid" but cannot be ballots."""
    for line, row in zip(reading.sheet.lines, reading.sheet.rows, strict=True):
        if line <= reading.heading or not any(row):
            continue
        if has_only([row[j] for j in reading.columns if j < len(row)], labels):
            filled = {j for j, cell in enumerate(row) if cell}
            if filled & {*reading.stray} or reading.count not in (None, *filled):
                yield line
        elif line < reading.start:
            yield line


def with_invalid_ballots(
    reading: Reading, labels: Set[str], no_ballots: Collection[int] = ()
) -> Reading:
    """Adds the rows that say "Invalid" and were taken for a subheading or a signature.

    `no_ballots` are the lines that stay out in any case.
    """
    rows = dict(zip(reading.sheet.lines, reading.sheet.rows, strict=True))
    invalid = {
        line
        for line, row in rows.items()
        if line > reading.heading
        and has_only([row[j] for j in reading.columns if j < len(row)], labels)
    }.difference(no_ballots)
    if not invalid:
        return replace(reading, out=reading.out | {n for n in no_ballots if n >= reading.start})

    # The empty rows above a supposed signature were left out with it, but are blank ballots.
    last = max(invalid)
    out = {line for line in reading.out - invalid if line > last or any(rows.get(line, ()))}
    return replace(reading, start=min(reading.start, *invalid), out=frozenset({*out, *no_ballots}))
