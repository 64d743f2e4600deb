"""A reading of a table, and the decisions that tell it from the other readings."""

from collections.abc import Iterator, Sequence
from enum import IntEnum
from typing import NamedTuple

import msgspec

from ballot.files.sheets.cells import key
from ballot.files.sheets.sheet import Sheet
from ballot.files.tables.questions import Numbers, Shape

SHAPES: dict[Shape, str] = {
    "grid": "a column for each candidate",
    "ranking": "a column for each rank",
    "cell": "one cell for each ballot",
    "long": "a line for each rank, score or mark",
    "tally": "a line for each candidate, with votes",
    "turned": "a column for each ballot",
    "words": "a column for each candidate, with words",
    "places": "a line for each polling station",
}
"""How questions and the `Read` line describe each layout."""

LAYOUT = "how the table is laid out"
"""The topic of the decision for a shape and its columns."""
SHEET = "which sheet is counted"
WORDS = "what the words in the cells mean"

QUOTED_CHARS_MAX = 40


class Reading(msgspec.Struct, frozen=True):
    """One complete interpretation of a table. Columns are numbered from 0, lines from 1.

    - shape: one of `SHAPES`; a turned table has a turned sheet instead
    - headings: those of all columns, from the line `heading`; 0 if there is none
    - start: the first line that can be a ballot; `out`: the later ones that are none
    - columns: those of the ballot; in the shape "long" those of ballot, choice, and its number
    - names: the candidate of each column in a grid; else the cells name them
    - has_names: the cells of a grid repeat its names, so that an X can be a name and no cross
    - ranks: in a cast vote record, the rank that a mark in each column gives; 0 for a cross
    - numbers, words: what the numbers in a grid mean; its words, the best first
    - count, person: the columns that say how many ballots a line stands for, and who has answered
    - earlier: the lines of people who have answered again later, if they do not count
    - stray: columns without a heading that have some votes, which are errors
    - separator: stands between several names in one cell
    - question, contest: the one of several that counts; the column that names it in a long table
    - withdrawn: candidates whose column is ignored; later ranks move up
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
    ranks: tuple[int, ...] = ()
    has_names: bool = False
    all_differ: bool = False  # nobody has answered twice, so the notes need no second search

    def label(self, j: int) -> str:
        """Returns how `--read` names a column."""
        return column_label(self.headings, j)

    def rows(self) -> list[tuple[int, list[str]]]:
        """Returns lines and full rows with ballots. Of a large table, it is a sample."""
        return [
            (line, [*row, *[""] * (len(self.headings) - len(row))])
            for line, row in zip(self.sheet.lines, self.sheet.rows, strict=True)
            if line >= self.start and line not in self.out
        ]

    def texts(self) -> set[str]:
        """Returns the different cells of the ballots in `rows`."""
        return {row[j] for _, row in self.rows() for j in self.columns}

    def each(self, *columns: int) -> Iterator[tuple[int, str, list[str]]]:
        """Yields number and text of each line with a ballot, and its cells in these columns."""
        for line, text, row in self.sheet.each(self.start, self.sheet.end):
            if line not in self.out:
                yield line, text, [row[j] if j < len(row) else "" for j in columns]


class Decision(NamedTuple):
    """One way to settle something that a table leaves open.

    - topic: completes the sentence "The winner depends on …"
    - text: this way, in a few words
    - read, method: the options of `ballot count` that choose it
    """

    topic: str
    text: str
    read: tuple[str, ...] = ()
    method: str = ""


class Level(IntEnum):
    """The evidence for a layout. Of one frame, only the highest level is compared."""

    WEAK = 0
    """A layout that is never counted unasked."""
    POSSIBLE = 1
    """The cells fit."""
    PROVEN = 2
    """The headings name the layout, or the cells are rankings."""


class Option(msgspec.Struct, frozen=True):
    """A reading with its decisions, the most general one first.

    `needs_consent`: it is a rival of other readings, but is only counted if the user chooses it.
    """

    reading: Reading
    decisions: tuple[Decision, ...]
    level: Level
    needs_consent: bool = False

    @property
    def method(self) -> str:
        """The method that this reading needs instead of the user's, or an empty text."""
        return next((one.method for one in self.decisions if one.method), "")

    def after(self, *decisions: Decision) -> Option:
        """Returns this option with more general decisions before its own."""
        return msgspec.structs.replace(self, decisions=(*decisions, *self.decisions))

    def changed(self, decision: Decision, **fields: object) -> Option:
        """Returns this option with a further decision, which sets these fields of its reading."""
        reading = msgspec.structs.replace(self.reading, **fields)
        return msgspec.structs.replace(self, reading=reading, decisions=(*self.decisions, decision))

    def with_and_without(self, lines: Sequence[int], which: str, read: str) -> list[Option]:
        """Returns this option with and without some lines. With `--read read`, they count."""
        if not lines:
            return [self]
        topic = f"whether {which} count"
        yes = Decision(topic, f"{which} count", (read,))
        no = Decision(topic, f"{which} are left out", (f"no-ballots={listed(lines)}",))
        return [self.changed(yes), self.changed(no, out=self.reading.out | {*lines})]


def column_label(headings: Sequence[str], j: int) -> str:
    """Returns how `--read` names a column: by its heading, or else by its number."""
    heading = headings[j] if j < len(headings) else ""
    is_usable = heading and heading.isprintable() and columns_named(headings, heading) == {j}
    return heading if is_usable else f"{j + 1}"


def columns_named(headings: Sequence[str], name: str) -> set[int]:
    """Returns the columns with this heading, or with this number."""
    found = {j for j, heading in enumerate(headings) if key(heading) == key(name)}
    is_number = name.isascii() and name.isdecimal() and len(name) < len("100000")
    return found or ({int(name) - 1} & {*range(len(headings))} if is_number else set())


def quoted(text: str) -> str:
    """Returns a user's text as a question shows it. A long one loses its middle."""
    if len(text) > QUOTED_CHARS_MAX:
        half = QUOTED_CHARS_MAX // 2
        text = f"{text[:half]}…{text[-half:]}"
    return repr(text)


def listed(numbers: Sequence[int]) -> str:
    """Returns lines or columns as `--read` takes them."""
    return ",".join(map(str, numbers))
