"""Reads a table of ballots, as a spreadsheet, a form or a city saves it: CSV, TSV, xlsx or ods.

A table can have several meanings: `roles.py` says what a column or a line can be. Here the
likeliest reading is counted, then the others. If all have the same winners, the likeliest one is
taken. Else a `AmbiguousTable` about the table is raised, never one about the winner.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from difflib import get_close_matches
from functools import partial
from itertools import combinations, islice, product
from pathlib import Path

import msgspec

from ballot.election.counting.choices import Choices
from ballot.election.counting.tally import count as count_ballots
from ballot.election.messages import Choice
from ballot.election.validation import KIND_OF_METHOD
from ballot.files.dataset import Dataset
from ballot.files.formats.plain import plain_dataset, usual_method
from ballot.files.reading import FileError
from ballot.files.sheets.cells import key, kind_of, rank_in_header
from ballot.files.sheets.sheet import Sheet, read_sheets
from ballot.files.tables.ballots import EXPECTED, NOBODY, TableBallots
from ballot.files.tables.headings import meaning_of
from ballot.files.tables.marked_columns import read_marked, read_only_headings
from ballot.files.tables.named_columns import (
    are_surnames,
    has_names_beside,
    read_long,
    read_named,
    read_names,
)
from ballot.files.tables.questions import (
    AmbiguousTable,
    Answer,
    Doubt,
    ReadOptions,
    UnreadableTable,
)
from ballot.files.tables.roles import HEAD_ROWS_MAX, Reading, SourceTable, columns_named, mostly

READINGS_MAX = 32
"""So many readings are counted, those with the fewest unlikely answers first."""

COST_MAX = 1.0
"""Readings with a higher cost are hardly ballots."""

ALIKE = 0.85
"""How alike two names must be, so that one may be a misspelling of the other."""

NAMES_COMPARED_MAX = 300
"""Comparing more names takes too long, and they are not typed by hand."""


class TableDataset(Dataset, frozen=True, kw_only=True):
    """An election from a table. `reading` has its columns and lines."""

    reading: Reading


def reading_of(data: Dataset) -> Reading | None:
    """Returns how a table was read, or None if the election is not from a table."""
    return data.reading if isinstance(data, TableDataset) else None


def load_table(
    file: Path,
    *,
    method: str | None = None,
    seats: int | None = None,
    told: ReadOptions | None = None,
) -> Dataset:
    """Reads a table. Raises FileError, or AmbiguousTable if others win in another reading.

    Without a `method`, several seats are filled by Scottish STV, and one seat by IRV. `told` is
    what a person has said about the table. The `reading` of the dataset says how it was read.
    """
    seats, told = seats or 1, told or ReadOptions()
    method = method or usual_method(seats)
    notes: list[str] = []
    reading = _likeliest(file, method, told, notes)
    for name in (*told.candidate, *told.ignore, *filter(None, [told.count])):
        if not columns_named(reading.headings, name):
            known = ", ".join(repr(heading[:40]) for heading in reading.headings if heading)
            problem = f"no column has the heading {name!r}; there are {known or 'no headings'}"
            raise FileError(file, None, problem)
    for doubt in reading.doubts:
        if doubt.is_sure:
            raise AmbiguousTable(file, doubt)
    ballots_of = partial(TableBallots, file, method=method, seats=seats, told=told)
    try:
        data = ballots_of(reading).dataset(notes)
    except FileError:
        if found := _doubt(reading, None, ballots_of):
            raise AmbiguousTable(file, found) from None
        raise
    if reading.doubts and (found := _doubt(reading, _winners(data), ballots_of)):
        raise AmbiguousTable(file, found)
    if reading.shape != "grid":
        data = _check_spelling(file, data, told)
    return TableDataset(**msgspec.structs.asdict(data), reading=reading)


def _doubt(
    reading: Reading, winners: tuple[str, ...] | None, ballots_of: Callable[[Reading], TableBallots]
) -> Doubt | None:
    """Returns the doubt that leads to other winners, or None.

    `winners`: None if the likeliest reading has errors. Then another one without any is asked for.
    """
    for doubt, other in islice(_others(reading), READINGS_MAX - 1):
        ballots = ballots_of(other)
        try:
            if _winners(ballots.dataset([], is_trial=winners is not None)) != winners:
                return doubt
        except FileError:
            continue  # the table cannot have this meaning
    return None


def first_ballots(data: Dataset, told: ReadOptions, number: int) -> list[tuple[int, Choice]]:
    """Returns the first ballots of a table that was read with `load_table`, with their lines."""
    contest, reading = data.definition.contest, reading_of(data)
    if reading is None:
        return []
    ballots = TableBallots(data.path, reading, contest.method, contest.seats, told)
    return ballots.first(number, [candidate.id for candidate in contest.candidates])


def _others(reading: Reading) -> Iterator[tuple[Doubt, Reading]]:
    """Yields the other readings, each with a doubt that leads to it."""
    for n in range(1, len(reading.doubts) + 1):
        for doubts in combinations(reading.doubts, n):
            for answers in product(*(doubt.answers[1:] for doubt in doubts)):
                other = reading
                for answer in answers:
                    other = answer.change(other)
                if other.columns:
                    yield doubts[0], other


def _winners(data: Dataset) -> tuple[str, ...]:
    """Returns who wins, and whether a lot decides."""
    result = count_ballots(data.definition, data.choices)
    by_lot = ["(by lot)"] if any(tie.by == "lot" for tie in result.ties) else []
    return (*sorted(map(key, result.winners)), *by_lot)


# --- the sheet and its likeliest reading ---------------------------------------------------------


def _likeliest(file: Path, method: str, told: ReadOptions, notes: list[str]) -> Reading:
    """Returns the likeliest reading of all sheets. Raises FileError."""
    kind = KIND_OF_METHOD[method]
    sheets = [sheet for sheet in read_sheets(file, EXPECTED[kind], notes) if sheet.end]
    if told.sheet is not None:
        names = ", ".join(repr(sheet.name) for sheet in sheets if sheet.name)
        sheets = [sheet for sheet in sheets if key(sheet.name) == key(told.sheet)]
        if not sheets:
            problem = f"no sheet has the name {told.sheet!r}; there are {names or 'none'}"
            raise FileError(file, None, problem)
    is_workbook = any(sheet.name for sheet in sheets)
    found: list[Reading] = []
    unclear: UnreadableTable | None = None
    for sheet in sheets if is_workbook else _with_best_separator(sheets, told):
        try:
            table = SourceTable(sheet, kind, told, ties=method == "schulze")
            has_lists = _has_lists(sheet) and not told.separator
            if reading := _read_lists(table) if has_lists else _read(table):
                found.append(reading)
        except UnreadableTable as error:
            unclear = unclear or error
    if not found and unclear:
        raise (
            AmbiguousTable(file, unclear.doubt)
            if unclear.doubt
            else FileError(file, None, f"{unclear}")
        )
    if not found:
        problem = "no ballots found; expected a line with the names of all candidates, then ballots"
        raise FileError(file, None, problem)
    if is_workbook and len(found) > 1:
        return _of_one_sheet(file, found)
    return min(found, key=lambda reading: reading.cost)


def _of_one_sheet(file: Path, found: Sequence[Reading]) -> Reading:
    """Returns the reading of the only sheet with ballots. Several raise AmbiguousTable."""
    likely = [one for one in found if one.shape != "answers"] or [
        one for one in found if one.cost < COST_MAX
    ]  # else every list of words would be a sheet with ballots
    if len(likely) < 2:
        return likely[0] if likely else min(found, key=lambda reading: reading.cost)
    names = [reading.sheet.name for reading in likely]
    text = f"the sheets {', '.join(map(repr, names))} have ballots. Which one counts?"
    raise AmbiguousTable(file, Doubt(text, tuple(Answer(name, f"sheet={name}") for name in names)))


def _read(table: SourceTable) -> Reading | None:
    """Returns the likeliest reading of a table, or None. Raises UnreadableTable."""
    if mostly(re.search(r"\w=\d", row[0]) for row in table.rows):
        raise UnreadableTable("is in an unknown format; save the ballots as a table", is_sure=True)
    if len(table.rows) == 1:
        return read_only_headings(table)
    if found := read_long(table) or read_named(table):
        return found
    marked, unclear = None, None
    try:
        marked = read_marked(table)
    except UnreadableTable as error:
        if error.is_sure:
            raise
        unclear = error
    is_weak = marked is None or len(marked.columns) == 1 or all(map(meaning_of, marked.names))
    if marked and table.kind == "v" and any(doubt.is_sure for doubt in marked.doubts):
        # High numbers beside names can be votes from several places.
        is_weak = is_weak or has_names_beside(table, marked)
    if marked and not is_weak and (marked.cost <= 0.5 or table.kind == "s"):
        return marked
    names = read_names(table, is_tally=is_weak) if table.kind != "s" else None
    if unclear and (not names or _has_only_answers(table, names)):
        raise unclear
    return names if names and (marked is None or names.cost < COST_MAX) else marked


def _has_only_answers(table: SourceTable, reading: Reading) -> bool:
    """Returns whether the names that a reading has found are Yes, No and Abstain."""
    cells = {key(row[j]) for row in table.rows[1:] for j in reading.columns}
    return all(cell in NOBODY or kind_of(cell) in ("mark", "no", "blank") for cell in cells)


def _with_best_separator(sheets: list[Sheet], told: ReadOptions) -> list[Sheet]:
    """Returns the texts whose separator gives most lines as many cells as the heading."""
    if told.separator:
        return [sheet for sheet in sheets if sheet.separator == told.separator] or sheets
    sheets = [sheet for sheet in sheets if not sheet.is_spaced] or sheets
    if len(sheets) < 2:
        return sheets

    def evenness(sheet: Sheet) -> float:
        widths = [len(row) for row in sheet.rows if any(row)]
        width, lines = Counter(widths).most_common(1)[0]
        return lines / len(widths) if 1 < width == max(widths[:HEAD_ROWS_MAX]) else 0.0

    found = [evenness(sheet) for sheet in sheets]
    return [sheet for sheet, one in zip(sheets, found, strict=True) if one == max(found)]


def _has_lists(sheet: Sheet) -> bool:
    """Returns whether each line of a text can be one cell with a list: the first one has no
    separator."""
    rows = [row for row in sheet.rows if any(row)]
    return not sheet.name and len(rows[0]) == 1 and any(len(row) > 1 for row in rows)


def _read_lists(table: SourceTable) -> Reading | None:
    """Returns the likeliest reading of a text whose first line has no separator, or None.

    That line is a title of a table, or the heading of lists. Raises UnreadableTable.
    """
    told = table.told
    lists = SourceTable(table.sheet.in_one_column(), table.kind, told, ties=table.ties)
    if told.heading is not None and told.heading <= lists.lines[0]:
        return _read(lists)
    titled = unclear = None
    try:
        titled = _read(table)
    except UnreadableTable as error:
        unclear = error
    in_cells = read_names(lists, is_tally=False) if table.kind != "s" else None
    if in_cells is None or told.heading is not None:
        if unclear:
            raise unclear
        return titled
    if titled is None or are_surnames([row[0] for row in lists.rows[1:]]):
        return in_cells
    has_names = titled.shape == "answers" or read_named(table) is not None
    has_ranks = titled.shape == "choices" and any(map(rank_in_header, titled.headings))
    if (not has_names and titled.shape != "choices") or has_ranks:
        return titled
    if titled.shape != "grid" or titled.heading != table.lines[1] or not all(table.rows[1]):
        return in_cells
    answers = (
        Answer("a ballot", f"heading={in_cells.heading}"),
        Answer("the headings", f"heading={titled.heading}", change=lambda _: titled),
    )
    doubt = Doubt(f"Is line {titled.heading} a ballot, or does it have the headings?", answers)
    return msgspec.structs.replace(in_cells, doubts=(doubt, *in_cells.doubts))


# --- misspelled names ----------------------------------------------------------------------------


def _check_spelling(file: Path, data: Dataset, told: ReadOptions) -> Dataset:
    """Adds notes about names that are like others. Raises FileError if they change who wins."""
    choices = data.choices
    assert isinstance(choices, Choices)
    meant = _misspelled(choices, [c.id for c in data.definition.contest.candidates])
    if not meant:
        return data
    contest = data.definition.contest
    corrected = plain_dataset(file, "", contest, _renamed(choices, meant))
    if not told.as_written and _winners(data) != _winners(corrected):
        listed = ", ".join(f"{name!r} ({other!r}?)" for name, other in meant.items())
        problem = (
            f"some names may be misspelled, and then others win: {listed}; correct them, or choose"
            " --read as-written"
        )
        raise FileError(file, None, problem)
    notes = [f"{name!r} may be a misspelling of {other!r}." for name, other in meant.items()]
    return msgspec.structs.replace(data, notes=(*data.notes, *notes))


def _misspelled(choices: Choices, names: list[str]) -> dict[str, str]:
    """Returns the more frequent name that is like a rare one, by the rare one."""
    if len(names) > NAMES_COMPARED_MAX:
        return {}
    uses = Counter[str]()
    for choice, n in choices.items():
        for name in {c for cell in choice.marks for c in cell}:
            uses[name] += n
    meant = {}
    for name in names:
        others = [other for other in names if uses[other] >= 2 * uses[name] > 0]
        like = get_close_matches(name, others, n=1, cutoff=ALIKE)
        if like and key(name)[-1:].isalpha() and key(like[0])[-1:].isalpha():
            meant[name] = like[0]
    return meant


def _renamed(choices: Choices, names: dict[str, str]) -> Choices:
    def corrected(choice: Choice) -> Choice:
        cells = (tuple(names.get(name, name) for name in cell) for cell in choice.marks)
        return Choice(choice.kind, tuple(cells))

    return Choices((corrected(choice), n) for choice, n in choices.items())
