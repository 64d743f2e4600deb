"""Reads a list of voters: one credential in each line, or a table with a column of codes."""

import csv
import re
from pathlib import Path

from ballot.files.lists.people import People, PersonRow
from ballot.files.reading import HINT, FileError, Problems, read_text

LINE = "one credential per line"

SEPARATORS = ",;\t"

SHOWN_CHARS = 40

TITLE_ROWS_MAX = 10
"""Rows above the heading of the columns."""

_CODE = re.compile(
    r"\b(?:(?:access|voting|voter|vote|ballot|election|secret|personal)[ _-]?)*"
    r"(?:code|credential|token|password|pin|secret|key|wahlcode|passwort|clave|código)s?"
)
"""The whole heading of a column of codes."""

_OTHER = re.compile(
    r"\b(?:id|no|nr|num\w*|member\w*|phone|tel\w*|mobile|zip|post\w*|date|born|birth\w*|e-?mail|mail"
    r"|address|name|street)\b"
)
"""A word in the heading of a column that has other unique values than codes."""

_LIKE_A_CODE = re.compile(r"(?=.*\d)(?!\d+[-./]\d+[-./]\d+$)[\w-]{6,}")
"""Such as k7rd-x2mq; no date."""


def read_credentials(
    file: Path, notes: list[str] | None = None, tables: list[People] | None = None
) -> list[str]:
    """Returns the credentials in a list of voters, each one once. Raises FileError.

    If the list is a table, `notes` gets a sentence that names the column of codes. If it has
    headings, `tables` gets it, with one row for each code.
    """
    rows = _rows(file, read_text(file, LINE, notes))
    table = [row for _, row in rows]
    column, start = 0, 0
    if not table or all(not any(row[1:]) for row in table):  # perhaps with empty columns
        start = int(bool(table) and _is_code_heading(table[0][0]))
    else:
        column, start = _code_column(file, table)
        if notes is not None:
            heading = repr(table[start - 1][column][:SHOWN_CHARS]) if start else f"{column + 1}"
            notes.append(f"{file.name}: the codes were read from column {heading}.")
    problems = Problems(file)
    for number, row in rows[start:]:
        if not row[column]:
            problems.add(number, f"the voter has no code in column {column + 1}")
    problems.check()
    if len(table) == start:
        raise FileError(file, None, f"no voters found; expected {LINE}")
    if tables is not None and start and len(headings := table[start - 1]) > 1:
        people = {
            row[column]: PersonRow(line, dict(zip(headings, row, strict=True)))
            for line, row in rows[start:]
        }
        tables.append(People(file, tuple(dict.fromkeys(headings)), tuple(people.values())))
    return list(dict.fromkeys(row[column] for row in table[start:]))


def _rows(file: Path, text: str) -> list[tuple[int, list[str]]]:
    """Returns the rows that are not empty, each with its line. Comments are left out."""
    lines = [
        (number, line)
        for number, line in enumerate(map(str.strip, text.split("\n")), start=1)
        if line and not line.startswith("#") and not HINT.fullmatch(line)
    ]
    separator = max(SEPARATORS, key=lambda mark: sum(mark in line for _, line in lines))
    is_table = any(separator in line for _, line in lines)
    rows: list[tuple[int, list[str]]] = []
    first, whole = 0, ""
    for number, line in lines:
        first, whole = (first, f"{whole} {line}") if whole else (number, line)
        if is_table and whole.count('"') % 2:
            continue  # the line ends within a cell, such as an address
        try:
            cells = next(csv.reader([whole], delimiter=separator))
        except csv.Error as error:
            raise FileError(file, number, f"{error}; expected {LINE}") from None
        if any(map(str.strip, cells)):
            rows.append((first, [cell.strip() for cell in cells]))
        whole = ""
    if whole:
        raise FileError(file, first, "a cell has an opening quotation mark but no closing one")
    width = max((len(row) for _, row in rows), default=0)
    return [(number, row + [""] * (width - len(row))) for number, row in rows]


def _is_code_heading(cell: str) -> bool:
    return _CODE.fullmatch(cell.casefold()) is not None


def _code_column(file: Path, table: list[list[str]]) -> tuple[int, int]:
    """Returns the column with the codes, and the first row with a voter. Raises FileError."""
    for start, row in enumerate(table[:TITLE_ROWS_MAX], start=1):
        named = [j for j, cell in enumerate(row) if _is_code_heading(cell)]
        if len(named) == 1:
            return named[0], start
    head = table[0]
    has_head = not any(_LIKE_A_CODE.fullmatch(cell) or "@" in cell for cell in head)
    voters = table[1:] if has_head and len(table) > 1 else table
    named = [j for j, cell in enumerate(head) if _is_code_heading(cell)]
    unique = [
        j
        for j, column in enumerate(zip(*voters, strict=True))
        if len(set(column)) == len(column) and all(map(_LIKE_A_CODE.fullmatch, column))
        if j in named or not named
        if not (has_head and _OTHER.search(head[j].casefold()))
    ]
    if len(unique) == 1:
        return unique[0], len(table) - len(voters)
    columns = ", ".join(repr(cell[:SHOWN_CHARS]) for cell in head)
    problem = f"several columns ({columns}), and it is not clear which one contains the codes"
    raise FileError(
        file, None, f'{problem}; give that column the heading "code", or save only that column'
    )
