"""Removes the titles above a table, so that it is read exactly as it would be without them.

A first line with one cell need not be a title. It can be the heading of a single column, whose
cells have lists such as `Ann,Ben` or names such as `Ames, Ann`. So a title is removed only if the
lines below it cannot be such a column. If the rest cannot be counted, `table.py` tries again with
the titles.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence

from ballot.files.sheets.cells import key, kind_of, rank_in_header
from ballot.files.sheets.sheet import Sheet
from ballot.files.tables.clear_headings import CHOICE_WORDS
from ballot.files.tables.comments import HEADING_WORDS
from ballot.files.tables.headings import ID_HEADINGS, meaning_of, numbered, words_of
from ballot.files.tables.named_columns import ANSWERS_MIN
from ballot.files.tables.questions import Doubt, ReadOptions, answer
from ballot.files.tables.roles import HEAD_ROWS_MAX, Reading, SourceTable, is_no_name, mostly

_BETWEEN_CELLS = re.compile(r"[,;|]\S|\t")
"""In a sentence, a space follows each comma."""

_QUESTION = re.compile(r".*\b(?:you|your|should|vote)\b.*\?")
"""A question to the voter. Others can be options, such as the title of a film."""

_SURE_HEADINGS = CHOICE_WORDS | ID_HEADINGS

_SPLIT_NUMBER = re.compile(r"\d,\d")

Rows = Sequence[Sequence[str]]


def without_titles(sheets: list[Sheet], told: ReadOptions) -> list[Sheet]:
    """Returns the sheets of a workbook, or a text with each of its separators, without titles."""
    if len(sheets) > 1 and sheets[0].name:
        return [without_titles([sheet], told)[0] for sheet in sheets]

    titles = max((_titles(sheet, told) for sheet in sheets), key=len, default={})
    if not titles:
        return sheets
    tables = [sheet.without({**sheet.comments, **titles}) for sheet in sheets]
    for table, sheet in zip(tables, sheets, strict=True):
        table.with_titles = sheet
    return tables


def about_second_line(table: SourceTable, lists: Reading) -> Doubt | None:
    """Returns a doubt if the first of several lists may be headings, or name the candidates."""
    first, *below = table.rows[1:]
    if not lists.heading or not all(first):
        return None
    later = {key(cell) for row in below for cell in row if cell}
    has_own_words = later.isdisjoint(map(key, first))
    has_all_names = later <= {*map(key, first)} and not mostly(map(all, below))
    if not has_own_words and (not has_all_names or _is_heading(table.rows[0][0])):
        return None

    line = table.lines[1]
    answers = (
        answer("a ballot", f"heading={lists.heading}"),
        answer("the headings", f"heading={line}"),
    )
    question = f"Is line {line} a ballot, or does it contain the headings?"
    # Any list of names can be an ordinary ballot, so it gets only a note.
    is_implied = has_all_names or not _are_records([row for row in table.rows[1:] if any(row)])
    return Doubt(question, answers, is_implied=is_implied, has_default=True)


def is_misread(untitled: Sheet, reading: Reading) -> bool:
    """Returns whether a reading with the titles takes clear headings, ids or totals for votes."""
    line, first = _first_line(untitled)
    rows = [row for row in untitled.rows if any(row)]
    later = {cell for row in rows[1:] for cell in row}
    if _are_clear_headings([cell for cell in first if cell not in later]):
        return reading.heading < line
    if any(row[1:] for row in reading.sheet.rows):
        return reading.heading >= line and _are_records(rows)

    # Each line was read as one cell.
    return _are_records(rows) or not mostly(map(_is_list, rows[1:]))


def about_kept_title(untitled: Sheet, reading: Reading) -> str:
    """Returns the note for a table that could be counted only with its titles."""
    line, _ = _first_line(untitled)
    if reading.heading < line:
        taken, other = "a ballot", answer("has the headings", f"heading={line}")
    else:
        taken, other = "headings", answer("is a ballot", "heading=0")
    return (
        f"The text above line {line} looks like a title, but the table could not be counted "
        f"without it, so check the result. Line {line} was read as {taken}. If it {other.text}, "
        f"use {other.options()}."
    )


def _first_line(sheet: Sheet) -> tuple[int, Sequence[str]]:
    """Returns the number and the cells of the first line that is not empty."""
    return next((line, row) for line, row in zip(sheet.lines, sheet.rows, strict=True) if any(row))


def _are_clear_headings(cells: Sequence[str]) -> bool:
    """Returns whether cells are no names. One word such as "Ward" is not enough for that."""
    numbers = {*map(numbered, cells)}
    if any(n == (1,) and ((2,), words) in numbers for n, words in numbers):
        return True
    if any(_asks_for_vote(cell) or key(cell) in _SURE_HEADINGS for cell in cells):
        return True
    return sum(map(_is_heading, cells)) > 1


def _is_list(row: Sequence[str]) -> bool:
    """Returns whether a row has only names, without a gap or a name twice."""
    names = [cell for cell in row if cell]
    has_gap = not all(row[: len(names)])
    return not has_gap and len({*names}) == len(names) and not any(map(is_no_name, names))


def _are_records(rows: Rows) -> bool:
    """Returns whether rows are like `Ann,5` or `v1,Ann`, and so are no lists of names."""
    has_digits = all(re.search(r"\d", "".join(row)) for row in rows)
    uses = Counter(cell for row in rows for cell in row)
    has_ids = all(uses[row[0]] == 1 for row in rows)
    return has_digits and (has_ids or _has_ids_or_totals(rows, is_spaced=False))


def _titles(sheet: Sheet, told: ReadOptions) -> dict[int, str]:
    """Returns the text of each title, by its line."""
    lines = [line for line, row in zip(sheet.lines, sheet.rows, strict=True) if any(row)]
    rows = [row for row in sheet.rows if any(row)]
    possible: dict[int, str] = {}
    titles: dict[int, str] = {}
    for i, line in enumerate(lines[:-2][: HEAD_ROWS_MAX - 1]):
        row, *below = rows[i:]
        text = ", ".join(row) if _is_short(row, below) else _text(sheet, line)
        is_vote = line in told.ballots or any(row[0] in other for other in below[1:])
        if is_vote or line == told.heading or _BETWEEN_CELLS.search(text):
            break
        possible[line] = text

        # "Club, May" may be a line of the table, if the next one also has spaces between its cells.
        is_spaced = not sheet.name and not _BETWEEN_CELLS.search(_text(sheet, lines[i + 1]))
        has_commas = re.search("[,;|]", "".join(possible.values()))
        if has_commas and is_spaced and any(below[0][1:]):
            break
        if any(row[1:]) and any(map(_is_heading, row)):
            break

        if _has_headings(below, is_spaced=is_spaced):
            is_title = True
        elif _has_ids_or_totals(below, is_spaced=is_spaced):
            # A line with several cells can serve as the headings: "Votes,," or any above totals.
            is_needed = len(row) > 1 and (_is_heading(text) or not _repeats_names(below))
            is_title = not (has_commas or is_needed or _are_totals(below))
        else:
            is_title = False
        if is_title:
            titles = dict(possible)
    return titles


def _is_short(row: Sequence[str], below: Rows) -> bool:
    """Returns whether a row such as `Election,2026` ends before the headings below it do."""
    width = len(below[0])
    is_table = all(below[0]) and mostly(len(other) == width for other in below[1:])
    return is_table and all(row) and 1 < len(row) < width


def _text(sheet: Sheet, line: int) -> str:
    """Returns a line as it is written, without empty cells around it."""
    _, text, _ = next(sheet.each(line, line + 1))
    return text.strip(',;\t|" ')


def _has_headings(rows: Rows, *, is_spaced: bool) -> bool:
    """Returns whether the first row cannot be a ballot like those below it.

    `is_spaced`: its cells may be parts of one answer, such as "Ward, Ann" or "Maybe, later".
    """
    first, *below = rows
    later = {cell for row in below for cell in row}
    later_words = {numbered(cell)[1] for cell in later if kind_of(cell) == "text"}
    # "Team 1" is a candidate if others have voted for it, or for "Team 3".
    own = {
        j: cell
        for j, cell in enumerate(first)
        if _is_name(cell) and numbered(cell)[1] not in later_words
    }
    if any(map(_asks_for_vote, own.values())) and not any(map(_asks_for_vote, later)):
        return True

    ranks = [cell for cell in {*first} - later if rank_in_header(cell) and not cell.isdecimal()]
    numbers = {*map(numbered, (*own.values(), *ranks))}
    if any(n == (1,) and ((2,), words) in numbers for n, words in numbers):
        return True
    if len(first) < 2 or not mostly(1 < len(row) <= len(first) for row in below):
        return False

    if not first[0] and all(first[1:]) and _has_ids_or_totals(below, is_spaced=is_spaced):
        return True  # the column of ids has no heading
    for j in own:
        cells = [row[j] for row in below if j < len(row) and row[j]]
        if mostly(is_no_name(cell) if is_spaced else not _is_name(cell) for cell in cells):
            return True
    if is_spaced or not mostly(len(row) == len(first) for row in below):
        return False
    if not later.isdisjoint(first) and _can_be_lists(rows):
        return False  # "Ward" is a candidate in `Ben,Ward`, if others have voted for Ben
    if any(map(meaning_of, own.values())):
        return True
    has_columns = mostly(any(row[1:]) for row in below)
    return has_columns and len(own) == len(first) and not _can_be_lists(below)


def _is_name(cell: str) -> bool:
    return kind_of(cell) == "text" and not is_no_name(cell)


def _is_heading(cell: str) -> bool:
    return bool(meaning_of(cell) or rank_in_header(cell) or _asks_for_vote(cell))


def _asks_for_vote(cell: str) -> bool:
    """Returns whether a cell is a heading such as "Your vote" or "Who should be chair?"."""
    words = words_of(cell) - {"your"}
    return bool(words and words <= HEADING_WORDS) or bool(_QUESTION.fullmatch(key(cell)))


def _can_be_lists(rows: Rows) -> bool:
    """Returns whether names move between the columns, and no row has a gap or a name twice."""
    if any(not all(row) or len({*row}) < len(row) for row in rows):
        return False
    places = {(j, key(cell)) for row in rows for j, cell in enumerate(row)}
    return len(rows) < ANSWERS_MIN or len(places) > len({name for _, name in places})


def _has_ids_or_totals(rows: Rows, *, is_spaced: bool) -> bool:
    """Returns whether rows without headings are like `Ann,5`, or each begins with its own voter."""
    wide = [row for row in rows if any(row[1:])]
    uses = Counter(cell for row in wide for cell in row)
    if len(wide) * 2 <= len(rows) or not any(map(_is_name, uses)):
        return False  # candidates can be numbers

    # Options such as "Monday, 10" and "1,5 hours" differ from totals in that voters repeat them.
    texts = [",".join(row) for row in wide]
    if len({*texts}) < len(texts) and (is_spaced or any(map(_SPLIT_NUMBER.search, texts))):
        return False
    if any(all(map(is_no_name, column)) for column in zip(*wide, strict=False)):
        return True
    return len(wide) >= ANSWERS_MIN and all(uses[row[0]] == 1 for row in wide)


def _repeats_names(rows: Rows) -> bool:
    names = [cell for row in rows for cell in row if _is_name(cell)]
    return len({*names}) < len(names)


def _are_totals(rows: Rows) -> bool:
    """Returns whether there are enough lines such as `Ann,5` to be counted under any heading."""
    has_one_number = all(sum(cell.isdecimal() for cell in row) == 1 for row in rows)
    return has_one_number and len(rows) >= ANSWERS_MIN and not _repeats_names(rows)
