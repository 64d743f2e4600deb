"""Infers the possible roles of a table's columns and rows from their cells.

Cells decide what is possible. Headings only say which possibility comes first, and which doubts are
worth a question. A `Reading` is one complete meaning of a table. `marked_columns.py` finds those
with a number or a mark for each candidate, `named_columns.py` those with names in the cells, and
`table.py` counts them.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Sequence
from copy import copy
from functools import lru_cache
from itertools import groupby, pairwise
from typing import Any

import msgspec

from ballot.election.validation import KIND_OF_METHOD
from ballot.files.sheets.cells import WORDS_MAX, key, kind_of, number
from ballot.files.sheets.sheet import ENDS, FIRST_ROWS, Sheet
from ballot.files.tables.form_questions import FormColumns
from ballot.files.tables.headings import COUNT_HEADINGS, is_sum, meaning_of, words_of
from ballot.files.tables.questions import (
    Answer,
    Doubt,
    Numbers,
    ReadOptions,
    Shape,
    UnreadableTable,
    answer,
)

HEAD_ROWS_MAX = 10
"""The headings must be within this many non-empty rows from the top."""

SAMPLE_ROWS_MAX = 2_000
"""The roles of the columns are inferred from a sample of about this many rows."""

FEW = 0.1
"""The share of lines that may contradict a reading, since voters make mistakes."""

SCORES = (5, 10, 100)
"""The usual upper ends of a scale of scores."""

MAIL = re.compile(r"[^@\s]+@[^@\s]+\.[^@\s]+")
DATE = re.compile(r"\d{1,4}[-/.]\d{1,2}[-/.]\d{1,4}.*|\w+ \d{1,2}, \d{4}.*")
_WHOLE = re.compile(r"\d{1,9}|\d{1,3}(?:[,.'\u2019 ]\d{3}){1,3}")
_DECIMAL = re.compile(r"\d+[.,]\d+")
_NO_NAME = re.compile(rf"{MAIL.pattern}|{DATE.pattern}|[\d.,]+\s*%|{_WHOLE.pattern}")
_YEARS = re.compile(r"(?:(?:19|20)\d\d\s*[;,>]?\s*)+")


class Reading(msgspec.Struct, frozen=True):
    """One complete interpretation of a table. Columns are numbered from 0, lines from 1.

    - shape: one of `shapes.SHAPES`; a turned table has a turned sheet instead
    - headings: those of all columns, from the line `heading`; 0 if there is none
    - start: the first line that can be a ballot; `out`: the later ones that are none
    - columns: those of the ballot; in the shape "long" those of ballot, choice, and its number
    - names: the candidate of each column in a grid; else the cells name them
    - ranks: in a cast vote record, the rank that a mark in each column gives; 0 for a cross
    - numbers, words: what the numbers in a grid mean; its words, the best first
    - count, person: the columns that say how many ballots a line stands for, and who has answered
    - earlier: the lines of people who have answered again later, if they do not count
    - stray: columns without a heading that have some votes, which are errors
    - unused: other columns that have no known role, and so may belong to candidates
    - separator: stands between several names in one cell
    - question, contest: the one of several that counts; the column that names it in a long table
    - withdrawn: candidates whose column is ignored; later ranks move up
    - has_two_readings: the numbers in headings such as "North 2" can be ranks, or part of names
    - cost: how little the cells fit, to choose between sheets and separators
    """

    sheet: Sheet
    shape: Shape
    headings: tuple[str, ...]
    heading: int
    start: int
    columns: tuple[int, ...]
    names: tuple[str, ...] = ()
    numbers: Numbers = "ranks"
    words: tuple[str, ...] = ()
    count: int | None = None
    person: int | None = None
    earlier: frozenset[int] = frozenset()
    stray: tuple[int, ...] = ()
    separator: str = ""
    question: str = ""
    contest: int | None = None
    withdrawn: tuple[str, ...] = ()
    out: frozenset[int] = frozenset()
    cost: float = 0.0
    doubts: tuple[Doubt, ...] = ()
    ranks: tuple[int, ...] = ()
    has_two_readings: bool = False
    unused: tuple[int, ...] = ()

    def label(self, j: int) -> str:
        """Returns how `--read` names a column: by its heading, or else by its number."""
        heading = self.headings[j] if j < len(self.headings) else ""
        is_usable = heading.isprintable() and self.headings.count(heading) == 1
        return heading if heading and is_usable else f"{j + 1}"

    def rows(self) -> list[tuple[int, list[str]]]:
        """Returns lines and full rows with ballots. Of a large table, it is a sample."""
        return [
            (line, [*row, *[""] * (len(self.headings) - len(row))])
            for line, row in zip(self.sheet.lines, self.sheet.rows, strict=True)
            if line >= self.start and line not in self.out
        ]


class SourceTable:
    """The non-empty rows of a sheet, each with a cell in every column.

    Of a large table, it is a sample with the first and the last rows.
    """

    def __init__(self, sheet: Sheet, method: str, told: ReadOptions, seats: int = 1) -> None:
        self.sheet, self.method, self.told = sheet, method, told
        self.seats = seats
        self.has_two_readings = False
        """See `Reading`. It is known once `read_record` has looked at the table."""
        self.kind, self.ties = KIND_OF_METHOD[method], method == "schulze"

        filled = [
            (line, row) for line, row in zip(sheet.lines, sheet.rows, strict=True) if any(row)
        ]
        if step := len(filled) // SAMPLE_ROWS_MAX:
            filled = [*filled[:FIRST_ROWS], *filled[FIRST_ROWS : -ENDS : step + 1], *filled[-ENDS:]]

        width = max((len(row) for _, row in filled), default=0)
        self.all = range(width)
        self.given = [n - 1 for n in told.columns]
        if any(j not in self.all for j in self.given):
            raise UnreadableTable(
                f"columns= refers to a column that does not exist; the columns are 1 to {width}"
            )

        self.lines = [line for line, _ in filled]
        self.rows = [[*row, *[""] * (width - len(row))] for _, row in filled]
        self.columns = [list(column) for column in zip(*self.rows, strict=True)]
        self.kinds = [[kind_of(cell) for cell in column] for column in self.columns]
        for j, column in enumerate(self.columns):
            # Years can be names, but neither ranks nor scores.
            heading = next((cell for cell in column if cell and not is_year(cell)), "")
            cells = list(zip(column, self.kinds[j], strict=True))
            if not meaning_of(heading) and mostly(
                is_year(cell) for cell, kind in cells if kind == "number" and cell != heading
            ):
                self.kinds[j] = ["text" if is_year(cell) else kind for cell, kind in cells]

        head = self._first_wide_row()
        if told.heading in self.lines[:HEAD_ROWS_MAX]:
            head = self.lines.index(told.heading)
        headed = [] if told.heading == 0 else self.rows[head:]
        self.form = FormColumns(headed, told.question or "", self.given)

    def with_blanks(self, cells: Iterable[tuple[int, int]]) -> SourceTable:
        """Returns a copy in which these cells, given by row and column, are empty."""
        table = copy(self)
        table.rows = [[*row] for row in self.rows]
        table.columns = [[*column] for column in self.columns]
        table.kinds = [[*kinds] for kinds in self.kinds]
        for i, j in cells:
            table.rows[i][j] = ""
            table.columns[j][i] = ""
            table.kinds[j][i] = "blank"
        return table

    def _first_wide_row(self) -> int:
        filled = [sum(map(bool, row)) for row in self.rows[:HEAD_ROWS_MAX]]
        return next((i for i, n in enumerate(filled) if n > 1), 0)

    def row_of(self, line: int) -> int:
        """Returns the index of the row for a line number from `--read`. Raises UnreadableTable."""
        if line not in self.lines[:HEAD_ROWS_MAX]:
            raise UnreadableTable(
                f"line {line} is not one of the first {HEAD_ROWS_MAX} non-empty lines"
            )
        return self.lines.index(line)

    def body(self) -> Body:
        """Returns the rows below the headings: the user's line, or the first with several cells."""
        head = self._first_wide_row()
        if self.told.heading is not None:
            head = self.row_of(self.told.heading) if self.told.heading else -1
        return Body(self, head, head + 1)


class Body:
    """The rows of a table from `start` on. `head` is the row of headings, or -1 if there is none.

    Rows and columns are numbered from 0.
    """

    def __init__(self, table: SourceTable, head: int, start: int) -> None:
        self.table, self.head, self.start = table, head, start
        # A heading may stand higher than the names of candidates.
        above = [row for row in table.rows[: max(0, head)] if sum(map(bool, row)) > 1]
        above = [table.rows[head], *reversed(above)] if head >= 0 else []
        self.headings = tuple(
            next((" ".join(row[j].split()) for row in above if row[j]), "") for j in table.all
        )
        self.doubts: list[Doubt] = []
        self.rows = table.rows[start:]
        self.lines = table.lines[start:]
        self.columns = [column[start:] for column in table.columns]
        self.kinds = [kinds[start:] for kinds in table.kinds]
        self.candidates = self._said(table.told.candidate) | {*table.given}
        self.ignored = self._said(table.told.ignore) | (table.form.aside - self.candidates)
        self.counts = self._said([table.told.count] if table.told.count else [])

    def reading(self, shape: Shape, columns: Sequence[int], **more: Any) -> Reading:
        """Returns a reading of these rows, with the doubts so far."""
        lines = self.table.lines
        heading = lines[self.head] if self.head >= 0 else 0
        start = lines[self.start - 1] + 1 if self.start else lines[0]  # the ballot can be blank
        more = {"out": frozenset(self.table.told.no_ballots), "doubts": (*self.doubts,), **more}
        return Reading(self.table.sheet, shape, self.headings, heading, start, (*columns,), **more)

    def label(self, j: int) -> str:
        """Returns how `--read` names a column."""
        return self.reading("grid", ()).label(j)

    def ask(
        self, question: str, *answers: Answer, is_sure: bool = False, has_default: bool = False
    ) -> None:
        """Adds a doubt. The reading assumes its first answer."""
        self.doubts.append(Doubt(question, answers, is_sure, has_default=has_default))

    def ask_candidate(self, j: int) -> None:
        """Asks whether a column belongs to a candidate, unless `--read` already says so."""
        label = self.label(j)
        answers = [answer("yes", f"candidate={label}"), answer("no", f"ignore={label}")]
        if meaning_of(self.headings[j]) in ("count", "unsure"):
            text = "no, it says how many ballots each line stands for"
            answers.append(answer(text, f"count={label}"))
        if j not in self.candidates | self.ignored:
            self.ask(f"Is {label!r} a candidate?", *answers)

    def ask_sum(self, i: int, *, is_likely: bool, is_sure: bool = False) -> None:
        """Asks whether a row has votes, unless `--read` says so. `is_likely`: it is probably a
        total."""
        line, told = self.lines[i], self.table.told
        answers = (
            answer("votes", f"ballots={line}"),
            answer("a total or a comment", f"no-ballots={line}"),
        )
        if line not in (*told.ballots, *told.no_ballots):
            text = next(filter(None, self.rows[i]))[:40]
            question = (
                f"Does line {line} contain votes, or is it a total or a comment? It begins with "
                f"{text!r}."
            )
            self.ask(question, *(reversed(answers) if is_likely else answers), is_sure=is_sure)

    def _said(self, names: Iterable[str]) -> set[int]:
        """Returns the columns that the user has named with `--read`."""
        return {j for name in names for j in columns_named(self.headings, name)}

    def numbers(self, j: int) -> list[int]:
        """Returns the numbers of a column, without the last one, which may be a sum."""
        cells = self.columns[j][: -1 if len(self.rows) > 2 else None]
        return [n for cell in cells if (n := number(cell)) is not None]

    def is_series(self, j: int) -> bool:
        """Returns whether a column numbers the lines consecutively."""
        numbers = [number(cell) for cell in self.columns[j]]
        while numbers and numbers[-1] is None:  # a signature
            numbers.pop()
        steps = {(b or 0) - (a or 0) for a, b in pairwise(numbers)}
        return steps == {1}

    def has_runs(self, j: int) -> bool:
        """Returns whether a column has several values, and equal ones are adjacent."""
        return len([*groupby(self.columns[j])]) == len({*self.columns[j]}) > 1

    def is_total(self, j: int, others: Sequence[int]) -> bool:
        """Returns whether each cell of a column is the sum of its line.

        Without a heading that says so, only sums of marks differ from other numbers.
        """
        is_told = not self.headings[j] or meaning_of(self.headings[j]) in ("sum", "count")
        is_likely = is_told or (self.table.kind in "av" and len(self.rows) > 2)
        if not is_likely or max(self.numbers(j), default=0) <= 1:
            return False
        others = [i for i in others if i != j]
        others = [i for i in others if not meaning_of(self.headings[i])] or others
        rows = [row for row in self.rows if row[j]]
        sums = [sum(value(row[i]) for i in others) for row in rows]
        is_high = any(total > 1 for total in sums[: max(1, len(sums) - 1)])
        return len(others) > 1 and is_high and sums == [whole(row[j]) for row in rows]

    def end(
        self, columns: Sequence[int], count: int | None, is_vote: Callable[[str], bool]
    ) -> frozenset[int]:
        """Returns the last lines that are not ballots: signatures, remarks and totals."""
        told, out = self.table.told, set[int]()
        last = len(self.rows) - 1
        while last > max(0, len(self.rows) - ENDS) and self._is_remark(last, columns, is_vote):
            out.add(self.lines[last])
            last -= 1
        if last > 0 and self._has_sums(last, columns, count):
            out.add(self.lines[last])
        ballots = [line for line in self.lines if line not in out]
        if out and ballots:  # empty lines above a sum are no blank ballots
            out |= {*range(ballots[-1] + 1, max(out))}
        return frozenset((out - {*told.ballots}) | {*told.no_ballots})

    def _is_remark(self, i: int, columns: Sequence[int], is_vote: Callable[[str], bool]) -> bool:
        """Returns whether a row has texts where votes or numbers belong, and no vote."""
        cells = [self.rows[i][j] for j in columns if self.rows[i][j]]
        if not cells:
            return self.is_signed(i)
        texts = sum(kind_of(cell) == "text" for cell in cells)
        has_mark = len(cells) == 1 and kind_of(cells[0].split()[0]) == "mark"  # x (faint)
        return texts > 0 and not has_mark and not any(map(is_vote, cells))

    def is_signed(self, i: int) -> bool:
        """Returns whether a row has a text where the rows above it have numbers or dates."""
        places = (j for j in self.table.all if self.kinds[j][i] == "text")
        places = (j for j in places if not is_no_name(self.rows[i][j]))
        return any(mostly(map(is_no_name, self.columns[j][:i])) for j in places)

    def _has_sums(self, i: int, columns: Sequence[int], count: int | None) -> bool:
        """Returns whether a row has the sums of the rows above it. Asks unless they prove it."""
        row = self.rows[i]
        has_label = any(is_sum(row[j]) for j in self.table.all if j not in columns)
        if not any(row[j] for j in columns):
            return has_label or (count is not None and self.is_sum_below(i, [count]))
        highest = max(whole(row[j]) or 0 for j in columns)
        if not has_label and (i < 2 or highest <= 1):
            return False
        adds_up = self.is_sum_below(i, columns, count)
        kinds = {kind for j in columns for kind in self.kinds[j][:i]}
        is_likely = has_label or ("mark" in kinds and "number" not in kinds)  # numbers of marks
        usual = {"r": len(columns), "s": SCORES[1]}.get(self.table.kind, 1)
        is_likely = is_likely or (adds_up and highest > usual)
        if is_likely != adds_up:
            self.ask_sum(i, is_likely=is_likely)
        return is_likely

    def is_sum_below(self, i: int, columns: Sequence[int], count: int | None = None) -> bool:
        """Returns whether a row holds the sum of each column above it, plain or weighted by
        `count`.

        The table can be large, and `rows` a sample of it.
        """
        given = [whole(self.rows[i][j]) or 0 for j in columns]
        above = self.rows[:i]
        if any(
            n < max(value(row[j]) for row in above) for n, j in zip(given, columns, strict=True)
        ):
            return False
        sums, weighted = [0] * len(columns), [0] * len(columns)
        for _, cells, times in self.table.sheet.added_up(self.lines[0], self.lines[i]):
            n = value(cells[count]) if count is not None and count < len(cells) else 1
            for place, j in enumerate(columns):
                found = value(cells[j]) * times if j < len(cells) else 0
                sums[place] += found
                weighted[place] += found * n
        return given in (sums, weighted)

    def stray(self, columns: Sequence[int], is_vote: Callable[[str], bool]) -> tuple[int, ...]:
        """Returns the columns to the right of all headings that contain votes and not totals."""
        last = max((j for j, heading in enumerate(self.headings) if heading), default=-1)
        found = []
        for j in {*self.table.all[last + 1 :]} - self.ignored - self.counts:
            votes = [cell for cell in self.columns[j] if cell and is_vote(cell)]
            is_full = len(votes) > len(self.rows) * (1 - FEW)
            is_high = is_full and max(map(value, votes)) > len(columns) + 1
            if votes and not is_high and not self.is_total(j, columns):
                found.append(j)
        return tuple(found)

    def number_of_ballots(self, known: Collection[int], out: Collection[int] = ()) -> int | None:
        """Returns the column that says how many ballots a line stands for, and asks about others.

        `known` has the columns with another meaning. Raises UnreadableTable if there are two.
        """
        if self.counts:
            return min(self.counts)
        rows = [row for row, line in zip(self.rows, self.lines, strict=True) if line not in out]
        found = {j: self._counts_ballots(j, rows) for j in self.table.all if j not in known}
        sure = [j for j in found if found[j]]
        if len(sure) > 1:
            answers = tuple(answer(name[:80], f"count={name}") for name in map(self.label, sure))
            question = "Which column says how many ballots each line stands for?"
            raise UnreadableTable(Doubt(question, answers, is_sure=True), is_sure=True)
        for label in (self.label(j) for j in found if found[j] is None):
            question = f"Does {label!r} say how many ballots each line stands for?"
            self.ask(question, answer("no", f"ignore={label}"), answer("yes", f"count={label}"))
        return sure[0] if sure else None

    def _counts_ballots(self, j: int, rows: Sequence[Sequence[str]]) -> bool | None:
        """Returns whether a column says how many ballots each line stands for. None: perhaps."""
        heading, says = self.headings[j], meaning_of(self.headings[j])
        if j in self.ignored or j in self.candidates:
            return False
        says = "" if heading == "#" else says  # the number of a ballot, or of ballots
        given = [n for row in rows if (n := whole(row[j])) is not None]
        decimals = [row[j] for row in rows if is_fraction(row[j])]
        has_numbers = len(given) + len(decimals) >= len(rows) * (1 - FEW)

        if says in ("count", "") and decimals and has_numbers:  # votes of members by share
            return True if says == "count" else None
        if key(heading) in COUNT_HEADINGS and len(given) * 2 >= len(rows):
            return True

        is_high = max(given, default=0) > 1
        is_full = is_high and len(given) >= len(rows) * (1 - FEW)
        if says == "count" and is_high and not is_full and len(given) * 2 >= len(rows):
            return None  # some cells have mistakes
        if not is_full or says in ("voter", "sum") or self._has_ids(j, given, says):
            return False
        return True if says == "count" else None

    def _has_ids(self, j: int, given: Sequence[int], says: str) -> bool:
        """Returns whether the numbers in a column identify lines or voters."""
        steps = {b - a for a, b in pairwise(given)}
        if steps <= {1} and len(given) > 1:
            return says != "count" or "number" in words_of(self.headings[j])
        if self.headings[j] == "#":
            return len({*given}) == len(given) > (max(given) - min(given)) / 2
        return not self.headings[j] and len({*given}) == len(given) and self.head >= 0


def columns_named(headings: Sequence[str], name: str) -> set[int]:
    """Returns the columns with this heading, or with this number."""
    found = {j for j, heading in enumerate(headings) if key(heading) == key(name)}
    is_number = name.isascii() and name.isdecimal() and len(name) < len("100000")
    return found or ({int(name) - 1} & {*range(len(headings))} if is_number else set())


def mostly(facts: Iterable[object]) -> bool:
    """Returns whether more than half of the facts are true."""
    found = [*map(bool, facts)]
    return sum(found) * 2 > len(found)


def is_year(cell: str) -> bool:
    """Returns whether a cell has a year, or a list of years."""
    return _YEARS.fullmatch(cell) is not None


def is_no_name(cell: str) -> bool:
    """Returns whether a cell has an email address, a date, a percentage or a number."""
    return _NO_NAME.fullmatch(cell) is not None and not is_year(cell)


def is_fraction(cell: str) -> bool:
    """Returns whether a cell is a number such as 85.25, and not one such as 1,031."""
    return _DECIMAL.fullmatch(cell) is not None and whole(cell) is None


@lru_cache(WORDS_MAX)
def whole(cell: str) -> int | None:
    """Returns the whole number in a cell, or None. Spreadsheets may write it as 1,031."""
    if _WHOLE.fullmatch(cell):
        return int(re.sub(r"\D", "", cell))
    return number(cell)


def value(cell: str) -> int:
    """Returns what a cell adds to a sum."""
    return int(kind_of(cell) == "mark") or whole(cell) or 0
