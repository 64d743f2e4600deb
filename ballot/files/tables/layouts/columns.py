"""The columns of a frame as all layouts see them, with what the user has said about them."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any

from ballot.election.validation import KIND_OF_METHOD
from ballot.files.sheets.cells import key
from ballot.files.tables import readings
from ballot.files.tables.frames import Frame, Top
from ballot.files.tables.headings import COUNT_HEADINGS, is_id, words_of
from ballot.files.tables.kinds import FEW, is_fraction, value
from ballot.files.tables.questions import ReadOptions, Shape, UnreadableTable
from ballot.files.tables.readings import LAYOUT, SHAPES, Decision, Level, Option, listed, quoted

WRITE_IN = "_TEXT"
"""The end of Qualtrics' code for a column of free text."""

_ROLES = {
    "candidate": "is a candidate",
    "ignore": "is ignored",
    "count": "says how many ballots each line stands for",
}


class Columns(Frame):
    """A frame, and the method by which it is counted. Raises UnreadableTable.

    - given: the columns of `--read columns=`
    - candidates, ignored, counts: those of `candidate=`, `ignore=` and `count=`
    - sure: the given columns and the candidates
    - free: those that can be part of the ballots
    """

    def __init__(self, top: Top, method: str, seats: int, told: ReadOptions) -> None:
        super().__init__(top, told)
        self.method = method
        self.kind = KIND_OF_METHOD[method]
        self.seats = seats
        self.told = told

        self.given = [n - 1 for n in told.columns]
        if any(j not in self.all for j in self.given):
            problem = "columns= refers to a column that does not exist; the columns are 1 to"
            raise UnreadableTable(f"{problem} {len(self.all)}")
        self.candidates = self._named(told.candidate)
        self.sure = self.candidates | {*self.given}
        self.counts = self._named([told.count] if told.count else [])
        self.ignored = self._named(told.ignore) - self.counts

        typed = {j for j in self.all if self.codes[j].endswith(WRITE_IN)} - self.sure
        taken = self.ignored | self.counts | typed
        self.free = [j for j in self.given or self.all if j not in taken]
        if self.given and not self.free:
            raise UnreadableTable("columns= lists only columns that ignore= or count= name too")

    def _named(self, names: Iterable[str]) -> set[int]:
        """Returns the columns with these headings or numbers. Raises UnreadableTable."""
        found = set[int]()
        for name in names:
            if not (columns := readings.columns_named(self.headings, name)):
                known = self.about_headings()
                raise UnreadableTable(f"no column has the heading {name!r}; {known}")
            found |= columns
        return found

    def name(self, j: int) -> str:
        """Returns how a question names a column."""
        heading = self.headings[j]
        return quoted(heading) if heading == self.label(j) else f"column {j + 1}"

    def role(self, j: int, role: str) -> Decision:
        """Returns the decision that a column is a `candidate`, a `count`, or to `ignore`."""
        name = self.name(j)
        read = f"{role}={self.label(j)}"
        return Decision(f"what {name} contains", f"{name} {_ROLES[role]}", (read,))

    def layout(self, shape: Shape, columns: Sequence[int] = (), text: str = "") -> Decision:
        """Returns the decision for a shape, in these columns if there are any."""
        read = [f"columns={listed([j + 1 for j in columns])}"] if columns else []
        return Decision(LAYOUT, text or SHAPES[shape], (f"shape={shape}", *read))

    def question(self, title: str, method: str = "") -> Decision:
        """Returns the decision for one question of a form."""
        is_clear = self._shortened_titles[quoted(title)] < 2
        text = f"the {'motion' if method else 'question'} {(quoted if is_clear else repr)(title)}"
        return Decision(LAYOUT, text, (f"question={title}",), method)

    def is_open(self, title: str) -> bool:
        """Returns whether a title can be offered. One that the user has named would ask again."""
        return bool(title) and key(title) != key(self.told.question or "")

    @cached_property
    def _shortened_titles(self) -> Counter[str]:
        """How many questions have each title once `quoted` has cut out its middle."""
        return Counter(map(quoted, {question or name for question, name in self.pairs}))

    def with_contests(
        self, option: Option, contests: Mapping[int, Mapping[str, dict[str, Any]]]
    ) -> Iterator[Option]:
        """Yields the whole table, and each contest that a column names, with its own fields."""
        topic = "which contest is counted"
        whole = option
        for j in contests:
            read = self.role(j, "ignore").read
            whole = whole.changed(Decision(topic, "all lines are one contest", read))
        yield whole
        for name, fields in (pair for each in contests.values() for pair in each.items()):
            decision = Decision(topic, f"only {quoted(name)}", (f"question={name}",))
            yield option.changed(decision, question=name, **fields)

    def grid(
        self, shape: Shape, columns: Sequence[int], level: Level, title: str, **fields: Any
    ) -> Option:
        """Returns a reading with a candidate in each column. `title` is that of their question."""
        layout = self.question(title) if title else self.layout(shape)
        names = tuple(self.pairs[j][1] or f"Column {j + 1}" for j in columns)
        question = title if len(self.groups(self.all)) > 1 else ""
        return self.option(shape, columns, level, layout, names=names, question=question, **fields)

    def option(
        self, shape: Shape, columns: Sequence[int], level: Level, layout: Decision, **fields: Any
    ) -> Option:
        """Returns a reading of the frame. `fields` are those of `Reading`."""
        fields = {"out": self.out, **fields}
        reading = readings.Reading(
            self.sheet, shape, self.headings, self.heading, self.start, (*columns,), **fields
        )
        return Option(reading, (layout,), level)

    def groups(self, columns: Iterable[int]) -> dict[str, list[int]]:
        """Returns the columns of each question of a form that has several."""
        groups: dict[str, list[int]] = {}
        for j in () if self.given else columns:
            groups.setdefault(self.pairs[j][0], []).append(j)
        return {title: group for title, group in groups.items() if title and len(group) > 1}

    def with_counts(self, option: Option, roles: Mapping[int, str] = {}) -> Iterator[Option]:
        """Yields the option with each column that can say how many ballots a line stands for.

        `roles` says of each column that may be a candidate whether it is one in this option.
        """
        taken = {*option.reading.columns, *option.reading.stray, *self.ignored}
        can = [j for j in self.all if j not in taken and self._can_count(j)]
        said = [j for j in can if self.meanings[j] == "count" and not self._may_be_ids(j)]
        named = [j for j in said if key(self.headings[j]) in COUNT_HEADINGS]
        if self.counts or said:
            can = [*self.counts][:1] or named or said

        for count in can if self.counts or said else [None, *can]:
            decided = {**dict.fromkeys(can, "ignore"), **roles}
            if count is not None:
                # Of several columns that say they are counts, naming one is enough.
                decided = {**roles} if said else decided
                decided[count] = "count"
            found = option
            for j, role in sorted(decided.items()):
                decision = self.role(j, role)
                if role == "count" and said[1:] and j not in roles:
                    decision = decision._replace(topic="which column has the numbers of ballots")
                found = found.changed(decision, count=count)
            yield found

    def _may_be_ids(self, j: int) -> bool:
        """Returns whether a column called "Number" rises, as the numbers of papers do."""
        numbers = [*map(value, self.cells[j])]
        return words_of(self.headings[j]) == {"number"} and numbers == sorted({*numbers})

    def _can_count(self, j: int) -> bool:
        heading = self.headings[j]
        cells = self.cells[j]
        if key(heading) in COUNT_HEADINGS and any(map(value, cells)):
            return True
        if self.kinds[j] != "number" or self.pairs[j][0] or len(cells) * 2 < len(self.rows):
            return False
        if not any(value(cell) > 1 or is_fraction(cell) for cell in cells):
            return False
        if self.meanings[j] == "count":
            return not (self.is_series(j) and "number" in words_of(heading))

        is_open = (self.meanings[j] in ("", "unsure") and not is_id(heading)) or heading == "#"
        is_full = len(cells) >= (1 - FEW) * len(self.rows)
        return is_open and is_full and not self.is_series(j)
