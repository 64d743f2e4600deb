"""Reads a tellers' spreadsheet that has each candidate's total instead of single ballots.

The general reader takes each vote in such a table for a ballot.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import zip_longest
from typing import NamedTuple

from ballot.files.sheets.cells import key
from ballot.files.tables.headings import COUNT_HEADINGS, is_sum, meaning_of
from ballot.files.tables.kinds import INVALID_LABELS, LABEL_ENDINGS
from ballot.i18n.language import current, language, say, speaking
from ballot.i18n.numbers import whole_number
from ballot.office.paper_ballots import NUMBER_CHARS_MAX, OTHERS

Rows = Sequence[Sequence[str]]

ROWS_MAX = 2_000
"""A table with more rows is taken for single ballots instead of totals."""
SERIAL_HEADINGS = ("number", "num", "n")
"""Headings that mean a serial number if the column counts 1, 2, 3, and otherwise a total."""
USUAL_LABELS = dict.fromkeys(INVALID_LABELS, "informal") | {
    f"{word}{ending}": "blank"
    for word in ("blank", "blanks", "abstain", "abstentions")
    for ending in LABEL_ENDINGS
}


class TallySheet(NamedTuple):
    """The totals by candidate or `OTHERS`, and the unknown names that have no number."""

    totals: dict[str, int]
    unknown: list[str]


def other_labels(code: str) -> dict[str, str]:
    """Maps tellers' words for blank and invalid ballots to `OTHERS`. `code` is a language."""
    labels = dict(USUAL_LABELS)
    for spoken in (current(), language(code)):
        with speaking(spoken):
            labels |= {key(say(text)): id for id, text in OTHERS.items()}
    return labels


def read_totals(rows: Rows, ids: Mapping[str, str]) -> TallySheet | None:
    """Returns the totals, or None if the table has another layout.

    `ids` has the id for the `key` of each name, and of each of the `other_labels`.
    """
    if len(rows) > ROWS_MAX:
        return None
    if tally := _beside_names(rows, ids):
        return tally
    first = next((i for i, row in enumerate(rows) if any(key(cell) in ids for cell in row)), 0)
    if len(rows) - first != 2:
        return None
    tally = _beside_names([*zip_longest(*rows[first:], fillvalue="")], ids)
    # A single row of ones below the names is a ballot.
    return tally if tally and max(tally.totals.values()) > 1 else None


def _beside_names(rows: Rows, ids: Mapping[str, str]) -> TallySheet | None:
    """Reads a column of names and a column of numbers."""
    columns = [*zip_longest(*rows, fillvalue="")]
    named = [j for j, cells in enumerate(columns) if any(key(cell) in ids for cell in cells)]
    if len(named) != 1:
        return None

    names = columns[named[0]]
    first = next(i for i, name in enumerate(names) if key(name) in ids)
    # Names without a number can come between the headings and the first known name.
    wide = [i for i in range(first) if any(cell and cell != names[i] for cell in rows[i])]
    if wide:
        first = wide[-1] + 1

    headings = {
        j: cells[first - 1] if first else ""
        for j, cells in enumerate(columns)
        if j != named[0] and any(cells[first:])
    }
    column = _votes_column(headings, named[0])
    if column is None:
        return None

    numbers = columns[column]
    if any(cell.isdecimal() for cell in numbers[:first]):
        return None  # this is no heading, but a misspelled name or a ballot with several names
    filled = [cell for cell in numbers[first:] if cell]
    counts_rows = filled == [str(row) for row in range(1, len(filled) + 1)]
    if counts_rows and key(headings[column]) in SERIAL_HEADINGS:
        return None

    totals = Counter[str]()
    unknown = []
    for name, cell in zip(names[first:], numbers[first:], strict=True):
        id = ids.get(key(name))
        if id is None and is_sum(name):
            continue
        if id is None and not cell:
            if name:
                unknown.append(name)
            continue
        votes = whole_number(cell or "0", NUMBER_CHARS_MAX)
        is_repeated = id in totals and key(headings[column]) not in COUNT_HEADINGS
        if id is None or votes is None or is_repeated:
            return None
        totals[id] += votes
    return TallySheet(dict(totals), unknown) if totals.keys() - OTHERS.keys() else None


def _votes_column(headings: Mapping[int, str], names: int) -> int | None:
    """Returns the only column that can have the totals. Numbers before `names` may count rows."""
    sums = [j for j, text in headings.items() if meaning_of(text) == "sum"]
    counts = [
        j
        for j, text in headings.items()
        if key(text) in COUNT_HEADINGS or (j > names and meaning_of(text) == "count")
    ]
    if clear := sums + counts:
        return clear[0] if len(clear) == 1 else None
    if [*headings] == [names + 1] and not meaning_of(headings[names + 1]):
        return names + 1
    return None
