"""Finds the columns that a reading leaves out although they hold mostly votes.

A candidate's column with a few remarks looks just like a column such as "Dues". Only a person can
tell them apart, so `table.py` asks, or adds a note, if such a column changes the winners.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence, Set
from typing import NamedTuple

from msgspec.structs import replace

from ballot.election.messages import BallotKind
from ballot.files.sheets.cells import key, kind_of, number
from ballot.files.tables.ballots import listed_lines
from ballot.files.tables.headings import may_be_name, meaning_of
from ballot.files.tables.invalid_ballots import has_only
from ballot.files.tables.questions import Answer, Doubt, ReadOptions, answer
from ballot.files.tables.roles import FEW, SCORES, Reading, SourceTable, columns_named, whole
from ballot.i18n.numbers import listing

_COUNT_AND_VOTE = re.compile(r"\d+ ?(?::(?!\d\d)|[x\u00d7*]) ?(\S*)")
"""Matches the first cell of `13: 5,4,1` or `13x5,4,1`, but not a time such as 13:05."""
_TIME = re.compile(r"\d\d?:[1-5][1-9]|\d\d?:[2-5]0")
"""Matches a time whose minutes are too high for a score."""


class Omitted(NamedTuple):
    """The labels of one or more columns, and the lines on which they hold something but no vote."""

    labels: tuple[str, ...]
    lines: frozenset[int]

    def as_candidates(self) -> Answer:
        """Returns the answer that counts the columns."""
        read = self._each("candidate").read
        if not self.lines:
            return Answer("yes", read)
        lines = sorted(self.lines)
        text = f"yes (this leaves out {listed_lines(lines)})"
        return answer(text, *read, f"no-ballots={','.join(map(str, lines))}")

    def doubt(self) -> Doubt:
        """Returns the question for a person. Like all others, it does not tell who would win."""
        question = "Is it a candidate?" if len(self.labels) == 1 else "Are they candidates?"
        no = answer("no", *self._each("ignore").read)
        return Doubt(f"{self._contents()} {question}", (no, self.as_candidates()))

    def note(self, outcome: str) -> str:
        """Returns the note that replaces the question. `outcome` says who would win."""
        it, was = ("it", "It was") if len(self.labels) == 1 else ("them", "They were")
        those = "that line" if len(self.lines) == 1 else "those lines"
        without = f" and without {those}" if self.lines else ""
        correct = f"correct {those} and " if self.lines else ""
        return (
            f"{self._contents()} {was} not counted. With {it}{without}, {outcome}. To count {it}, "
            f"{correct}use {self._each('candidate').options()}; otherwise use "
            f"{self._each('ignore').options()}."
        )

    def _each(self, role: str) -> Answer:
        return answer("", *(f"{role}={label}" for label in self.labels))

    def _contents(self) -> str:
        names = listing([*map(repr, self.labels)])
        subject = f"column {names} seems" if len(self.labels) == 1 else f"columns {names} seem"
        exceptions = f", except on {listed_lines(sorted(self.lines))}" if self.lines else ""
        return f"The {subject} to contain votes{exceptions}."


def together(columns: Sequence[Omitted]) -> Omitted:
    """Returns several columns as the subject of one question."""
    labels = tuple(label for column in columns for label in column.labels)
    return Omitted(labels, frozenset(line for column in columns for line in column.lines))


def about_counts_in_cells(reading: Reading, told: ReadOptions) -> tuple[Doubt, str] | None:
    """Returns a question, and the note that replaces it, if lines are written as `13: 5,4,1`.

    Both the first candidate and the numbers of ballots are then lost, so any winner may be wrong.
    """
    is_left_out = reading.shape == "grid" and min(reading.columns) == 1 and reading.count != 0
    is_ignored = any(0 in columns_named(reading.headings, name) for name in told.ignore)
    if not is_left_out or is_ignored or told.columns:
        return None

    if any(_TIME.fullmatch(row[0]) for _, row in reading.rows()):  # so 9:5 is a time as well
        return None

    # Under "Room" or "Time", 2x and 9:5 are no votes. "13: 5" still is one: "Ward" can be a name.
    is_about_voter = meaning_of(reading.label(0)) == "voter"
    for line, row in reading.rows():
        if is_about_voter and " " not in row[0]:
            continue
        found = _COUNT_AND_VOTE.fullmatch(row[0])
        if found and kind_of(found[1]) != "text":
            label = reading.label(0)
            ignore = answer("yes", f"ignore={label}")
            problem = (
                f"The column {label!r} seems to have a number of ballots before each vote, such as "
                f"{row[0]!r} on line {line}. To count it, move those numbers to a column of their "
                "own with the heading Votes."
            )
            note = (
                f"{problem} It was not counted, and each line was one ballot, so the result may be "
                f"wrong. If the column has no votes, use {ignore.options()}."
            )
            return Doubt(f"{problem} Do you want to count without it?", (ignore,)), note
    return None


def with_unused_crosses(table: SourceTable, reading: Reading) -> Reading:
    """Sets `unused` if a column of crosses and remarks may have been taken for one of names."""
    if reading.shape != "cell" or not reading.heading or table.told.shape or table.given:
        return reading
    cells = [key(cell) for _, row in reading.rows() if (cell := row[reading.columns[0]])]
    votes = [cell for cell in cells if kind_of(cell) != "text"]
    if {*votes} not in ({"1"}, {"0", "1"}, {"x"}) or len(votes) <= FEW * len(cells):
        return reading
    others = {*table.all} - {*reading.columns, reading.count} - table.body().ignored
    return replace(reading, unused=tuple(sorted(others)))


def omitted_columns(reading: Reading, kind: BallotKind, invalid: Set[str]) -> Iterator[Omitted]:
    """Yields each `unused` column in which at least half of the entries or ballots are votes.

    `invalid` has the words for an invalid ballot, which speak neither for nor against a column.
    """
    if not reading.unused:
        return
    rows = [row for _, row in reading.rows()]
    highest = max((number(row[j]) or 0 for row in rows for j in reading.columns), default=0)
    if kind == "s":
        highest = next((limit for limit in SCORES if limit >= highest), highest)
    else:
        highest = max(highest, len(reading.headings) if reading.numbers != "marks" else 1)

    def is_vote(cell: str) -> bool:
        if (given := number(cell)) is not None:
            return given <= highest
        return kind in "av" and kind_of(cell) in ("mark", "no")

    def is_fault(row: Sequence[str], j: int) -> bool:
        if j >= len(row) or kind_of(row[j]) in ("blank", "overvote") or is_vote(row[j]):
            return False
        return not has_only([row[i] for i in (j, *reading.columns) if i < len(row)], invalid)

    def ballots(rows: Sequence[Sequence[str]]) -> int:
        return sum(1 if reading.count is None else whole(row[reading.count]) or 1 for row in rows)

    for j in reading.unused:
        if not may_be_name(reading.headings[j]) and all(kind_of(row[j]) != "text" for row in rows):
            continue  # both its heading and its numbers say that it is no candidate
        votes = [row for row in rows if is_vote(row[j])]
        faults = [row for row in rows if is_fault(row, j)]
        if votes and (len(votes) >= len(faults) or ballots(votes) >= ballots(faults)):
            every_row = reading.sheet.each(reading.start, reading.sheet.end)  # `rows` is a sample
            checked = (j,) if reading.shape == "grid" else (j, *reading.columns)
            lines = frozenset(
                n for n, _, row in every_row if any(is_fault(row, i) for i in checked)
            )
            yield Omitted((reading.label(j),), lines - reading.out)
