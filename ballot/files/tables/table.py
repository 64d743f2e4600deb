"""Reads a table of ballots: CSV, TSV, xlsx or ods. It never chooses between winners.

Each plausible reading is counted. If all elect the same candidates, the first is returned.
Otherwise an `AmbiguousTable` offers each of them, to people and programs alike.
"""

from collections.abc import Iterator, Sequence
from itertools import product
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from ballot.election.messages import Choice
from ballot.election.validation import KIND_OF_METHOD
from ballot.files.dataset import Dataset
from ballot.files.formats.plain import usual_method, with_overvote, without_unranked
from ballot.files.reading import FileError
from ballot.files.sheets.sheet import read_sheets
from ballot.files.tables import questions
from ballot.files.tables.asking import confirmation_of, difference, question_about
from ballot.files.tables.ballots import EXPECTED, TableBallots, listed_lines
from ballot.files.tables.headings import is_motion_answer
from ballot.files.tables.kinds import invalid_labels
from ballot.files.tables.notes import notes_about
from ballot.files.tables.options import options_of
from ballot.files.tables.outcomes import Outcome, outcome_of
from ballot.files.tables.questions import AmbiguousTable, Answer, Doubt, ReadOptions
from ballot.files.tables.readings import Level, Option, Reading, listed
from ballot.files.tables.rules import open_rules, with_spoilt_lines
from ballot.files.tables.voters import with_voters

RARE = 0.01
"""The share of lines up to which unknown names are taken for misspellings."""

OTHERS_SHOWN_MAX = 3
"""A note names so many other readings that have the same winners."""


class TableDataset(Dataset, frozen=True, kw_only=True):
    """An election that was read from a table. `reading` says which columns and lines were used."""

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
    what a person has said about the table.
    """
    seats = seats or 1
    method = method or usual_method(seats)
    told = told or ReadOptions()
    table = _Table(file, method, seats)

    counts = table.counts(method, told)
    if doubt := _doubt(counts):
        answers = [one for each in doubt.answers if (one := table.tried(each, method, told))]
        raise AmbiguousTable(file, Doubt(doubt.question, (*answers,) or doubt.answers))

    chosen = next(one for one in counts if not one.faulty)
    reading = chosen.option.reading
    data = table.dataset(reading, method, told)
    notes = (*data.notes, *_about_others(chosen, counts), *notes_about(data, reading, told))
    notes += table.about_sheets(reading) if told.sheet is None else ()
    return TableDataset(**msgspec.structs.asdict(replace(data, notes=notes)), reading=reading)


def first_ballots(data: Dataset, told: ReadOptions, number: int) -> list[tuple[int, Choice]]:
    """Returns the first ballots of a table that was read with `load_table`, with their lines."""
    contest = data.definition.contest
    reading = reading_of(data)
    ballots = reading and _ballots(data.path, reading, contest.method, contest.seats, told)
    return ballots.first(number, [each.id for each in contest.candidates]) if ballots else []


def _ballots(
    file: Path, reading: Reading, method: str, seats: int, told: ReadOptions
) -> TableBallots:
    # Unless the headings list all candidates, "Rejected" can be an option.
    labels = invalid_labels(method, reading.names) if reading.shape == "grid" else set()
    return TableBallots(file, reading, method, seats, told, labels)


class _Count(NamedTuple):
    """A reading that fits the table.

    - outcome: its winners; None if it is the only reading, and so was not counted yet
    - ballots: a hash of its ballots
    - faulty: the lines that have mistakes in this reading, and were left out
    """

    option: Option
    outcome: Outcome | None
    ballots: int
    faulty: tuple[int, ...]


class _Table:
    """Counts the readings of one file. It keeps the ballots of at most two of them."""

    def __init__(self, file: Path, method: str, seats: int) -> None:
        self._file = file
        self._seats = seats
        self._notes: list[str] = []
        sheets = read_sheets(file, EXPECTED[KIND_OF_METHOD[method]], self._notes)
        self._sheets = [sheet for sheet in sheets if sheet.end]
        self._first: dict[Reading, Dataset] = {}
        """The ballots of the likeliest reading without mistakes, which is usually the result."""

    def dataset(self, reading: Reading, method: str, told: ReadOptions) -> Dataset:
        """Returns the ballots of a reading. Raises FileError, which lists all faulty lines."""
        if reading in self._first:
            return self._first[reading]
        return _ballots(self._file, reading, method, self._seats, told).dataset(self._notes)

    def about_sheets(self, reading: Reading) -> tuple[str, ...]:
        """Returns a note if a workbook has other sheets than that of this reading."""
        name = reading.sheet.name
        others = ", ".join(repr(sheet.name) for sheet in self._sheets if sheet.name != name)
        note = f"The sheet {name!r} was counted, but not {others}."
        return (f"{note} Choose another with --read sheet=NAME.",) if others else ()

    def counts(self, method: str, told: ReadOptions, *, is_trial: bool = False) -> list[_Count]:
        """Returns the readings that fit. Raises FileError if there is none without a mistake."""
        try:
            options = options_of(self._sheets, method, self._seats, told)
        except questions.UnreadableTable as error:
            raise FileError(self._file, None, f"{error}") from None
        options = [one for each in options for one in with_voters(each, told)]
        if not told.as_written:
            options = [one for each in options for one in with_spoilt_lines(each)]

        counts: list[_Count] = []
        errors: list[FileError] = []
        for option in options:
            try:
                is_compared = is_trial or len(options) > 1
                counts += self._counted(option, option.method or method, told, is_compared)
            except FileError as error:
                errors.append(error)
        if not counts:
            raise errors[0]
        first = counts[0].option
        # Below a list of candidates, a very rare name is a mistake, and no sign of a first ballot.
        is_rare = 0 < len(counts[0].faulty) <= RARE * first.reading.sheet.end
        is_misspelled = is_rare and first.reading.has_names
        if not is_trial and (is_misspelled or all(one.faulty for one in counts)):
            self.dataset(first.reading, first.method or method, told)
        return counts

    def _counted(
        self, option: Option, method: str, told: ReadOptions, is_compared: bool
    ) -> Iterator[_Count]:
        """Yields a reading under each rule that its ballots leave open. Raises FileError."""
        reading = option.reading
        ballots = _ballots(self._file, reading, method, self._seats, told)
        data = ballots.dataset(self._notes, is_trial=True)
        faulty = tuple(line for line, _ in ballots.problems())
        if not (faulty or self._first or option.method):
            self._first[reading] = data

        rules = [*open_rules(reading, ballots, data, told)]
        if not (is_compared or rules):
            yield _Count(option, None, 0, faulty)
            return
        digest = sum(map(hash, data.choices.items())) if is_compared else 0
        for decisions in product(*rules):
            others = [one for one, (usual, _) in zip(decisions, rules, strict=True) if one != usual]
            read = [value for one in others for value in one.read]
            outcome = outcome_of(self._with_rules(reading, data, read, told))
            decided = replace(option, decisions=(*option.decisions, *decisions))
            yield _Count(decided, outcome, digest, faulty)

    def _with_rules(
        self, reading: Reading, data: Dataset, read: Sequence[str], told: ReadOptions
    ) -> Dataset:
        """Returns the election under other rules. Most of them need no second look at the table."""
        contest = data.definition.contest
        told = questions.told(read, told)
        if not {*read} <= {"overvote=skip", "unranked=left-out"}:
            ballots = _ballots(self._file, reading, contest.method, self._seats, told)
            return ballots.dataset((), is_trial=True)
        contest = with_overvote(contest, told.overvote)
        contest = without_unranked(contest) if told.unranked == "left-out" else contest
        return replace(data, definition=replace(data.definition, contest=contest))

    def tried(self, answer: Answer, method: str, told: ReadOptions) -> Answer | None:
        """Returns an answer with the winners that its command elects.

        Returns None if that command fails, unless a question of the form would then be missing.
        """
        method = answer.method or method
        try:
            counts = self.counts(method, questions.told(answer.read, told), is_trial=True)
            if all(one.faulty for one in counts):  # a mistake must not hide the right answer
                lines = counts[0].faulty
                text = f"{answer.text}, without the mistakes in {listed_lines(lines)}"
                answer = Answer(text, (*answer.read, f"no-ballots={listed(lines)}"), answer.method)
                counts = self.counts(method, questions.told(answer.read, told), is_trial=True)
        except FileError:
            is_question = any(value.startswith("question=") for value in answer.read)
            text = f"{answer.text} (an error follows)"
            return answer._replace(text=text) if is_question else None

        outcome = "a further question follows" if _doubt(counts) else counts[0].outcome
        return answer._replace(text=f"{answer.text} ({outcome})")


def _doubt(counts: Sequence[_Count]) -> Doubt | None:
    """Returns the question about these readings, or None if the first can be counted."""
    options = [one.option for one in counts]
    # A Yes to one motion is no Yes to another.
    are_several = len({*map(_motion, counts)} - {()}) > 1
    outcomes = [(one.outcome, are_several and _motion(one)) for one in counts]
    first = next((one.option for one in counts if not one.faulty), options[0])
    if first.level == Level.WEAK:
        return confirmation_of(options, "It is not clear that this file has ballots, or where.")
    if len({*outcomes}) > 1:
        return question_about(options, outcomes)
    if first.method:
        return confirmation_of(options, "These ballots need another method.")
    if first.needs_consent:
        return confirmation_of(options, "The cells alone do not say what this table means.")
    return None


def _motion(count: _Count) -> tuple[int, ...]:
    """Returns the column of a reading in which Yes or No wins."""
    reading = count.option.reading
    winners = (*count.outcome.sure, *count.outcome.by_lot) if count.outcome else ()
    is_motion = reading.shape == "cell" and reading.heading and any(map(is_motion_answer, winners))
    return reading.columns if is_motion else ()


def _about_others(chosen: _Count, counts: Sequence[_Count]) -> Iterator[str]:
    """Yields a note if other readings have the same winners, but other ballots."""
    texts: dict[str, str] = {}
    for other in (one for one in counts if one.ballots != chosen.ballots or one.faulty):
        answer = difference(chosen.option, other.option)
        mistakes = f", with mistakes in {listed_lines(other.faulty)}" if other.faulty else ""
        if "last" not in answer.read:  # repeated responses have a note of their own
            texts.setdefault(answer.options(), f"{answer.text}{mistakes} ({answer.options()})")
    if texts:
        shown = "; ".join([*texts.values()][:OTHERS_SHOWN_MAX])
        yield f"Read in another way, the table has other ballots, but the same result: {shown}."
