"""Finds the lines on which a teller has written "Invalid" or "Spoilt" in place of the votes."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence, Set

from msgspec.structs import replace

from ballot.files.sheets.cells import key, kind_of
from ballot.files.tables.roles import Reading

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


def subheadings(reading: Reading, labels: Set[str]) -> set[int]:
    """Returns the lines between the headings and the first ballot that have other text."""
    return {
        line
        for line, row in zip(reading.sheet.lines, reading.sheet.rows, strict=True)
        if reading.heading < line < reading.start
        and any(row)
        and not has_only([row[j] for j in reading.columns if j < len(row)], labels)
    }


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
        return reading

    # The empty rows above a supposed signature were left out with it, but are blank ballots.
    last = max(invalid)
    out = {line for line in reading.out - invalid if line > last or any(rows.get(line, ()))}
    return replace(reading, start=min(reading.start, *invalid), out=frozenset({*out, *no_ballots}))
