"""Streams the rows of a text table or workbook, so that large ones need little memory.

Most files with a million ballots have few different ones. So equal lines are added up before they
are split into cells, and a text is read again whenever somebody needs its lines.
"""

import csv
import io
import sys
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from functools import partial
from itertools import islice, zip_longest
from pathlib import Path

from ballot.files.reading import WORKBOOKS, FileError, first_bytes, read_blocks, texts
from ballot.files.sheets.workbook import read_workbook

SEPARATORS = ",;\t|"
"""Spreadsheets in many countries save semicolons instead of commas."""

FIRST_ROWS = 100
"""Titles and headers are among these rows."""

SAMPLE_MAX = 10_000
"""Enough rows to find out what the columns of a table mean."""

DIFFERENT_MAX = 200_000
"""How many different lines are added up at once. Their texts need up to 50 MB."""

BLOCK_ROWS = 4_096

ENDS = 4
"""So many lines at the end can be sums, signatures and remarks. Their rows are always known."""

ONE_CELL = "\x1f"
"""A separator that no text has."""

type Lines = tuple[Sequence[int], list[str]]
"""Some rows as texts, and the line in which each of them begins."""


class TooManyRows(FileError):
    """A table has more rows than its reader accepts. The rest of the file was not read."""

    def __init__(self, file: Path, most: int) -> None:
        super().__init__(file, None, f"has more than {most:,} rows")


class Sheet:
    """A table from a text file or a workbook, read row by row.

    `rows` has the cells of all rows, and `lines` the line of each one. A large table has only the
    first rows there, the last ones, and a sample of the others. Empty lines are no rows. `hidden`
    has the lines that a workbook does not show, or None if it is not known. Raises TooManyRows as
    soon as more than `rows_max` rows are filled.
    """

    def __init__(
        self,
        file: Path,
        name: str,
        separator: str,
        read: Callable[[], Iterable[Lines]],
        hidden: frozenset[int] | None = frozenset(),
        rows_max: int = sys.maxsize,
    ) -> None:
        self.hidden = hidden
        self.name, self._file, self.separator, self._read = name, file, separator, read
        first: list[tuple[int, str]] = []
        sample: list[tuple[int, str]] = []
        last: list[tuple[int, str]] = []
        self.is_turned = False
        self.empty = 0
        """How many rows at the end have only separators."""
        step, rows_left = 1, rows_max
        for numbers, found in read():
            if rows_max < sys.maxsize:
                rows_left -= sum(map(self._says_something, filter(None, found)))
                if rows_left < 0:
                    raise TooManyRows(file, rows_max)
            missing = FIRST_ROWS - len(first)
            first += zip(numbers[:missing], found[:missing], strict=True) if missing > 0 else ()
            # Another start in each block: a regular file would show only some of its lines.
            start = hash((numbers[0],)) % step
            sample += zip(numbers[start::step], found[start::step], strict=True)
            while len(sample) > SAMPLE_MAX:
                sample, step = sample[::2], step * 2
            end = len(found)
            while end and not self._says_something(found[end - 1]):
                end -= 1
            self.empty = sum(text.strip(" ") != "" for text in found[end:]) + (
                0 if end else self.empty
            )
            filled = (i for i in reversed(range(end)) if self._says_something(found[i]))
            last = [*last, *((numbers[i], found[i]) for i in sorted(islice(filled, ENDS)))][-ENDS:]
        text = "\n".join(text for _, text in first)
        self.is_spaced = text.count(separator) == text.count(f"{separator} ")
        """Whether a space follows each separator, as in "Ames, Ann"."""
        self.prose = {n for n, row in first if row.count(separator) == row.count(f"{separator} ")}
        """The first lines that have no separator, or a space after each."""
        kept = dict(sorted({*first, *sample, *last}))
        split = zip(kept, self._split(list(kept.values())), strict=True)
        rows = [(line, cells) for line, cells in split if cells]
        self.lines, self.rows = [line for line, _ in rows], [cells for _, cells in rows]
        self.end = last[-1][0] + 1 if last else 0
        """The line below the last row that says something."""

    def in_one_column(self) -> Sheet:
        """Returns the same rows, each with a single cell."""
        return Sheet(self._file, self.name, ONE_CELL, self._read, self.hidden)

    def turned(self, without: Container[int]) -> Sheet:
        """Returns a small table with columns instead of rows. The lines `without` become empty."""
        kept = [[] if n in without else row for n, row in zip(self.lines, self.rows, strict=True)]
        text = io.StringIO()
        csv.writer(text, lineterminator="\0").writerows(zip_longest(*kept, fillvalue=""))
        read = partial(_in_blocks, text.getvalue().split("\0")[:-1])
        sheet = Sheet(self._file, self.name, ",", read)
        sheet.is_turned = True
        return sheet

    def _says_something(self, text: str) -> bool:
        return text.replace(self.separator, " ").replace('"', " ").strip() != ""

    def _split(self, found: Sequence[str]) -> Iterator[list[str]]:
        """Yields the cells of each text, and none for a line of spaces. Raises FileError."""
        separator = self.separator
        blocks = (found[i : i + BLOCK_ROWS] for i in range(0, len(found), BLOCK_ROWS))
        if all(_are_bare(block, separator) for block in blocks):
            return (text.split(separator) if text else [] for text in found)
        return self._split_as_csv(found)

    def _split_as_csv(self, found: Sequence[str]) -> Iterator[list[str]]:
        reader = csv.reader((t if t.strip(" ") else "" for t in found), delimiter=self.separator)
        try:
            for count, cells in enumerate(reader, start=1):
                if reader.line_num > count:  # the quotation mark took further lines
                    raise csv.Error("a cell has an opening quotation mark but no closing one")
                yield list(map(str.strip, cells))
        except csv.Error as error:
            line = next(line for line, _ in self.find({found[reader.line_num - 1]}))
            raise FileError(self._file, line, str(error)) from None

    def texts(self, start: int = 0, end: int = sys.maxsize) -> Iterator[Lines]:
        """Yields the rows from the line `start` to the one before `end`."""
        for numbers, found in self._read():
            a, b = bisect_left(numbers, start), bisect_left(numbers, end)
            if a < b:
                yield numbers[a:b], found[a:b]

    def find(self, wanted: Container[str]) -> Iterator[tuple[int, str]]:
        """Yields each row that is one of these texts, and its line."""
        for numbers, found in self._read():
            yield from ((n, text) for n, text in zip(numbers, found, strict=True) if text in wanted)

    def each(self, start: int, end: int) -> Iterator[tuple[int, str, list[str]]]:
        """Yields line, text and cells of each row."""
        for numbers, found in self.texts(start, end):
            for line, text, cells in zip(numbers, found, self._split(found), strict=True):
                if cells:
                    yield line, text, cells

    def added_up(
        self, start: int = 0, end: int = sys.maxsize, without: Container[int] = ()
    ) -> Iterator[tuple[str, list[str], int]]:
        """Yields text and cells of each different row, and how often it is there.

        Of very many different rows, some come several times: that limits the memory.
        """
        different: Counter[str] = Counter()
        for numbers, found in self.texts(start, end):
            lines = zip(numbers, found, strict=True)
            different.update([t for i, t in lines if i not in without] if without else found)
            if len(different) > DIFFERENT_MAX:
                yield from self._with_cells(different)
                different.clear()
        yield from self._with_cells(different)

    def _with_cells(self, different: Counter[str]) -> Iterator[tuple[str, list[str], int]]:
        split = self._split(list(different))
        for (text, times), cells in zip(different.items(), split, strict=True):
            if cells:
                yield text, cells, times


def _are_bare(found: Sequence[str], separator: str) -> bool:
    """Returns whether no cell has quotation marks, or anything to strip. Then a split is enough."""
    text = f"{separator}{separator.join(found)}{separator}"
    return (
        not any(part in text for part in ('"', f" {separator}", f"{separator} "))
        and separator != " "
        and text.replace(separator, "").isprintable()
        and max(map(len, found)) < csv.field_size_limit()
    )


def read_sheets(
    file: Path,
    expected: str,
    notes: list[str],
    *,
    with_hidden: bool = False,
    rows_max: int = sys.maxsize,
) -> Iterator[Sheet]:
    """Yields each sheet of a workbook, or a text with each separator that it may have."""
    # The process that reads workbooks cannot read a pipe again.
    if file.is_file() and first_bytes(file).startswith(WORKBOOKS):
        for name, rows, hidden in read_workbook(file, with_hidden=with_hidden, rows_max=rows_max):
            if rows:
                known = None if hidden is None else frozenset(hidden)
                yield Sheet(file, name, ",", partial(_in_blocks, rows), known, rows_max)
        return
    separators: set[str] = set()
    told, quotes = "", False
    for first, block in read_blocks(file, expected, notes):
        if first == 1 and block.startswith(b"sep="):
            told = block.split(b"\n")[0].decode()[4:].rstrip(" ")
        separators.update(one for one in SEPARATORS if one.encode() in block)
        quotes = quotes or (
            b'"' in block and any(line.count(b'"') % 2 for line in block.split(b"\n"))
        )
    told = told if len(told) == 1 else ""

    def lines() -> Iterator[Lines]:
        for first, block in read_blocks(file, expected):
            found = texts(block)
            if first == 1 and told:
                found[0] = ""
            yield range(first, first + len(found)), found

    sheets, problem = list[Sheet](), None
    for separator in told or [one for one in SEPARATORS if one in separators] or ",":
        read = partial(_joined, file, lines, separator, expected) if quotes else lines
        try:
            sheets.append(Sheet(file, "", separator, read, rows_max=rows_max))
        except FileError as error:  # such as a quotation mark that ends with another separator
            problem = problem or error
    if problem and not any(map(_begins_with_cells, sheets)):
        raise problem
    yield from sheets


def _begins_with_cells(sheet: Sheet) -> bool:
    """Returns whether a sheet's own separator splits its first line, not counting titles."""
    rows = (row for row in sheet.rows if len(row) > 1 or not {*SEPARATORS}.isdisjoint(row[0]))
    return len(next(rows, ())) > 1


def _joined(
    file: Path, read: Callable[[], Iterable[Lines]], separator: str, expected: str
) -> Iterator[Lines]:
    """Joins the lines of rows that have line breaks inside quotation marks. Raises FileError."""
    row: list[str] = []
    line = 1

    def lines() -> Iterator[str]:
        for _, found in read():
            for text in found:
                row.append(text)
                yield f"{text}\n"

    try:
        for _ in csv.reader(lines(), delimiter=separator):
            text, size = "\n".join(row), len(row)
            if size > 1 and text.count('"') % 2:
                problem = "a cell has an opening quotation mark but no closing one"
                raise FileError(file, line, problem)
            yield [line], [text]
            row.clear()
            line += size
    except csv.Error as error:
        raise FileError(file, line, f"{error}; expected {expected}") from None


def _in_blocks(rows: list[str]) -> Iterator[Lines]:
    for i in range(0, len(rows), BLOCK_ROWS):
        block = rows[i : i + BLOCK_ROWS]
        yield range(i + 1, i + 1 + len(block)), block
