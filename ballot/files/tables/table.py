"""Reads a table of ballots, as a spreadsheet, a form or a city saves it: CSV, TSV, xlsx or ods.

The likeliest reading is counted. Then the table is read again with each other answer to its doubts.
If others win then, an `AmbiguousTable` about the table is raised, never one about the winner.
Where the manual promises a default, only people are asked: programs get the default and a note.
"""

from __future__ import annotations

import re
from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from copy import copy
from difflib import get_close_matches
from pathlib import Path

import msgspec

from ballot.election.counting.choices import Choices
from ballot.election.counting.tally import CountInputs
from ballot.election.counting.tally import count as count_ballots
from ballot.election.messages import Choice
from ballot.election.validation import KIND_OF_METHOD
from ballot.files.dataset import OVERVOTED, Dataset, counted
from ballot.files.formats.plain import plain_dataset, usual_method, without_unranked
from ballot.files.reading import FileError
from ballot.files.sheets.cells import key, kind_of, rank_in_header
from ballot.files.sheets.sheet import Sheet, read_sheets
from ballot.files.tables.ballots import EXPECTED, MOTION_ANSWERS, TableBallots
from ballot.files.tables.clear_headings import (
    may_be_right,
    name_answers,
    overlooked_shapes,
    read_by_headings,
    read_quiz,
    with_name_doubt,
    with_weight_note,
)
from ballot.files.tables.comments import has_plain_title, without_comments
from ballot.files.tables.headings import NOBODY, meaning_of
from ballot.files.tables.invalid_ballots import (
    about_invalid_beside,
    about_invalid_options,
    about_many_invalid,
    about_verdict,
    invalid_labels,
    remarks,
    verdict_columns,
    with_invalid_ballots,
)
from ballot.files.tables.machine_records import read_record
from ballot.files.tables.marked_columns import (
    TURNED_ROWS_MAX,
    read_marked,
    read_only_headings,
    without_invalid_labels,
)
from ballot.files.tables.named_columns import (
    about_several_names,
    are_surnames,
    has_names_beside,
    read_long,
    read_named,
    read_names,
)
from ballot.files.tables.omitted_columns import (
    Omitted,
    about_counts_in_cells,
    omitted_columns,
    together,
    with_unused_crosses,
)
from ballot.files.tables.overvotes import (
    ABOUT_EXTRA_CHOICES,
    about_shared_ranks,
    overvote_values,
    with_overvote,
)
from ballot.files.tables.questions import (
    AmbiguousTable,
    Answer,
    Doubt,
    ReadOptions,
    UnreadableTable,
    answer,
)
from ballot.files.tables.questions import told as with_answer
from ballot.files.tables.rank_columns import WHICH_RANKS
from ballot.files.tables.roles import (
    FEW,
    HEAD_ROWS_MAX,
    SAMPLE_ROWS_MAX,
    Reading,
    SourceTable,
    columns_named,
    mostly,
)
from ballot.files.tables.shapes import (
    SHAPES,
    other_shapes,
    read_any_long,
    read_places,
    read_words,
    with_contest,
)
from ballot.files.tables.titles import (
    about_kept_title,
    about_second_line,
    is_misread,
    without_titles,
)
from ballot.files.tables.unexplained import about_unexplained, unexplained_lines
from ballot.files.tables.voters import about_repeats, notes_about_voters, with_voters
from ballot.i18n.numbers import listing

READINGS_MAX = 32
"""The most alternative readings that are counted. Those closest to the likeliest come first."""

QUESTIONS_TRIED_MAX = 2
"""How many questions deep we check that an answer leads to a result before we offer it."""

COST_MAX = 1.0
"""A reading with a higher `cost` fits its cells too badly to be ballots."""

NAME_SIMILARITY_MIN = 0.85
"""From this similarity on, a rare name may be a misspelling of a frequent one."""

NAMES_COMPARED_MAX = 300
"""With more names than this, the spelling check is skipped: it would take too long."""

LOTS_TRIED = 12
"""How many different lots are drawn to find everyone who can win a tied count."""

_BALLOT_SHEET = re.compile(r"(?:votes|ballots|(?:form )?responses|stimmen|stimmzettel)[ \d]*")
_JSON = re.compile(r"""\{\s*["'].*\}|\[\s*["'\[{\d].*\]""", re.DOTALL)
_NUMBERED_VOTER = re.compile(r"(?:voter|ballot|judge|juror|respondent)\W*\d+")
_WRITE_IN = re.compile(r"\W*(?:(?:un\w+ )?write[ _-]?ins?|uwi)\W*\d*")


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
    confirm_defaults: bool = False,
    confirm_columns: bool = False,
) -> Dataset:
    """Reads a table. Raises FileError, or AmbiguousTable if others win in another reading.

    Without a `method`, several seats are filled by Scottish STV, and one seat by IRV. `told` is
    what a person has said about the table. The `reading` of the dataset says how it was read.
    `confirm_defaults`: a default that decides who wins is a question, instead of a note.
    `confirm_columns`: so is a column with votes that is left out, if it changes the winners.
    """
    seats, told = seats or 1, told or ReadOptions()
    reader = _TableFile(file, method or usual_method(seats), seats, told)
    try:
        return reader.settled(
            told, confirm_defaults=confirm_defaults, confirm_columns=confirm_columns
        )
    except FileError as error:
        if data := reader.settled_with_titles(
            told, confirm_defaults=confirm_defaults, confirm_columns=confirm_columns
        ):
            return data
        if not isinstance(error, AmbiguousTable) or len(error.doubt.answers) > READINGS_MAX:
            raise

        doubt = error.doubt
        answers = tuple(reader.usable_answers(doubt, told))
        raise AmbiguousTable(file, doubt._replace(answers=answers)) from None


class _TableFile:
    """Reads one file, repeatedly if different values of `--read` must be tried."""

    def __init__(self, file: Path, method: str, seats: int, told: ReadOptions) -> None:
        self._file, self._method, self._seats = file, method, seats
        self._notes: list[str] = []
        expected = EXPECTED[KIND_OF_METHOD[method]]
        sheets = read_sheets(file, expected, self._notes)
        tables = [without_comments(sheet, told) for sheet in sheets if sheet.end]
        self._sheets = without_titles(tables, told)

    def settled(
        self, told: ReadOptions, *, confirm_defaults: bool, confirm_columns: bool = False
    ) -> TableDataset:
        """Returns the election, with notes on how it was read. Raises FileError, or AmbiguousTable
        if another reading has other winners."""
        reading = self._reading(told)
        doubts = [doubt for doubt in reading.doubts if not doubt.has_default]
        try:
            ballots = self._ballots(reading, told)
            data = ballots.dataset(self._notes)
        except FileError:
            self._ask(doubts, told, None)
            raise

        implied: list[str] = []
        if problem := unexplained_lines(reading):
            is_told = told.shape or told.turned or told.columns
            has_crosses = KIND_OF_METHOD[self._method] in "av"
            if (
                confirm_defaults
                and not is_told
                and unexplained_lines(reading, has_crosses=has_crosses)
            ):
                raise AmbiguousTable(self._file, about_unexplained(reading, problem))
            implied.append(f"{problem} The result may be wrong; check how the file was read.")

        if counts := about_counts_in_cells(reading, told):
            question, note = counts
            if confirm_columns:
                raise AmbiguousTable(self._file, question)
            implied.append(note)

        for omitted, outcome in self._decisive_columns(data, reading, told):
            if confirm_columns:
                raise AmbiguousTable(self._file, omitted.doubt())
            implied.append(omitted.note(outcome))

        if doubts:
            winners = _winners(data)
            self._ask(_open_doubts(reading), told, winners)
            implied += self._about_implied(doubts, told, winners)
        if reading.has_two_readings and not told.shape:
            implied += self._about_numbered_columns(reading, told)
        elif told.shape == "grid" and any(reading.ranks):
            implied.append(
                "The numbered columns were read as ranks in spite of --read shape=grid, since most "
                "lines are rankings. To count them as separate options, name them with --read "
                "columns=."
            )

        if not reading.names:
            data = _check_spelling(self._file, data, told)
        _check_write_ins(data, told)

        repeats = [*notes_about_voters(reading, told)]
        notes = [*data.notes, *implied, *repeats, *_about_opinions(data, reading, told)]
        notes += _unused(reading, told, self._method)
        if not told.shape:
            notes += about_many_invalid(reading, _labels(reading, self._method))
        skipped = [sheet.name for sheet in self._sheets if sheet.name != reading.sheet.name]
        if skipped and told.sheet is None:
            notes.append(
                f"The sheet {reading.sheet.name!r} was counted, but not "
                f"{', '.join(map(repr, skipped))}. Choose another with --read sheet=NAME."
            )

        # People are asked about a default that decides who wins. Programs get a note.
        defaults = [doubt for doubt in reading.doubts if doubt.has_default]
        if repeats:
            defaults += about_repeats(reading, told)
        names = [candidate.name for candidate in data.definition.contest.candidates]
        defaults += about_invalid_options(names, told)
        defaults += about_invalid_beside(reading, _labels(reading, self._method), told)
        kind = KIND_OF_METHOD[self._method]
        for j in verdict_columns(reading, kind, self._seats, with_possible=True):
            if reading.label(j) not in told.candidate:
                defaults.append(about_verdict(reading.label(j)))
        possible = _possible_winners(data) if defaults else ()
        decisive = [d for d in defaults if self._decisive([d], told, possible, _possible_winners)]
        for doubt in (*decisive, *self._unlike_site(data, reading, ballots, told)):
            if confirm_defaults and not doubt.is_implied:
                raise AmbiguousTable(self._file, doubt)
            notes.append(doubt.note())

        data = msgspec.structs.replace(data, notes=tuple(notes))
        return TableDataset(**msgspec.structs.asdict(data), reading=reading)

    def settled_with_titles(
        self, told: ReadOptions, *, confirm_defaults: bool, confirm_columns: bool
    ) -> TableDataset | None:
        """Returns the election if the table can be counted with the lines that look like titles."""
        if not any(sheet.with_titles for sheet in self._sheets):
            return None

        reader = copy(self)
        reader._sheets = [sheet.with_titles or sheet for sheet in self._sheets]
        try:
            data = reader.settled(
                told, confirm_defaults=confirm_defaults, confirm_columns=confirm_columns
            )
        except FileError:
            return None

        sheets = [sheet for sheet in self._sheets if sheet.name == data.reading.sheet.name]
        untitled = _with_best_separator(sheets, told)[0]
        if is_misread(untitled, data.reading) or not counted(data).winners:
            return None
        if told.heading is not None or not untitled.with_titles:
            return data
        note = about_kept_title(untitled, data.reading)
        return msgspec.structs.replace(data, notes=(note, *data.notes))

    def _decisive_columns(
        self, data: Dataset, reading: Reading, told: ReadOptions
    ) -> list[tuple[Omitted, str]]:
        """Returns the columns with votes whose omission changes the winners, and who would win."""
        labels = _labels(reading, self._method)
        columns = [*omitted_columns(reading, KIND_OF_METHOD[self._method], labels)]
        found = [
            (column, outcome)
            for column in columns[:READINGS_MAX]
            if (outcome := self._outcome_with(column, data, reading, told))
        ]
        if not found and len(columns) > 1:
            all_columns = together(columns)
            if outcome := self._outcome_with(all_columns, data, reading, told):
                found.append((all_columns, outcome))
        return found

    def _outcome_with(
        self, omitted: Omitted, data: Dataset, reading: Reading, told: ReadOptions
    ) -> str:
        """Returns who would win with these columns, or an empty text if they change nothing."""
        other = with_answer(omitted.as_candidates().read, told)
        if not reading.sheet.is_turned:  # a further column must not put the layout in doubt
            other = msgspec.structs.replace(other, shape="grid", heading=reading.heading)
        fewer_lines = msgspec.structs.replace(reading, out=reading.out | omitted.lines)
        try:
            wider = _likeliest(self._file, self._sheets, self._method, other, self._seats)
            with_columns = self._ballots(with_voters(wider, other), other).dataset(())
            without = self._ballots(fewer_lines, told).dataset(())
        except FileError:
            return "the winners may differ"

        # The loss of the faulty lines can change the winners too, but that is not the question.
        possible = _possible_winners(with_columns)
        if possible in (_possible_winners(data), _possible_winners(without)):
            return ""
        winners = counted(with_columns).winners
        if len(possible) > len(winners):
            candidates = with_columns.definition.contest.candidates
            tied = [repr(each.name) for each in candidates if key(each.id) in possible]
            return f"a lot would decide, and {listing(tied)} could win"
        return f"{listing([*map(repr, winners)]) if winners else 'nobody'} would win"

    def _about_numbered_columns(self, reading: Reading, told: ReadOptions) -> Iterator[str]:
        """Yields a note with the other meaning of headings such as "North 2", and its winners.

        These always differ, since only one of the readings has the numbers in its names.
        """
        is_ranked = KIND_OF_METHOD[self._method] == "r"
        taken = answer("separate options", "shape=grid")
        other = answer("ranks", "shape=ranking")
        if reading.ranks:
            taken, other = other, taken._replace(method="plurality" if is_ranked else "")
        elif self._method != "plurality" and not is_ranked:
            other = other._replace(method=usual_method(self._seats))

        try:
            reader = self._with(other.method)
            data = reader.settled(with_answer(other.read, told), confirm_defaults=False)
            outcome = f"elects {', '.join(map(repr, counted(data).winners)) or 'nobody'}"
        except AmbiguousTable:
            outcome = "leads to a further question"
        except FileError:
            return  # the table cannot have this meaning
        yield (
            f"The numbered columns were read as {taken.text} ({taken.options()}). This decides who "
            f"wins: reading them as {other.text} ({other.options()}) {outcome}."
        )

    def _unlike_site(
        self, data: Dataset, reading: Reading, ballots: TableBallots, told: ReadOptions
    ) -> Iterator[Doubt]:
        """Yields the question about overvotes if a voting site's rule would change the winners."""
        replace = msgspec.structs.replace
        contest = data.definition.contest
        if told.overvote in overvote_values(self._method) or contest.rules.overvote:
            return  # it is told, or the method prescribes it

        if ballots.has_shared_ranks:
            definition = replace(data.definition, contest=with_overvote(contest, "skip"))
            on_site = replace(data, definition=definition)
            doubt = about_shared_ranks(contest)
        elif ballots.has_extra_choices and self._method == "plurality":
            on_site = self._ballots(reading, replace(told, overvote="not-counted")).dataset(())
            invalid = sum(n for choice, n in on_site.choices.items() if choice == OVERVOTED)
            # Nobody who counts the first choices of rankings wants most of them to be invalid.
            are_rankings = invalid > on_site.count * (0.5 if self._seats == 1 else 1 - FEW)
            doubt = ABOUT_EXTRA_CHOICES._replace(is_implied=are_rankings)
        else:
            return

        if _possible_winners(data) != _possible_winners(on_site):
            yield doubt

    def usable_answers(self, doubt: Doubt, told: ReadOptions, depth: int = 1) -> Iterator[Answer]:
        """Yields the answers that lead to a result. Raises FileError if none does.

        A few faulty lines must not hide the right answer, so it names them and leaves them out.
        """
        errors: list[FileError] = []
        for option in doubt.answers:
            try:
                lines = self._with(option.method)._faulty_lines(
                    with_answer(option.read, told), depth
                )
            except FileError as error:
                errors.append(error)
                continue
            if not lines:
                yield option
                continue
            note = f"this leaves out line {lines} unless you correct the mistake there"
            read = (*option.read, f"no-ballots={lines}")
            yield Answer(f"{option.text} ({note})", read, option.method)
        if len(errors) == len(doubt.answers):
            raise errors[0] from None

    def _faulty_lines(self, told: ReadOptions, depth: int) -> str:
        """Returns the few faulty lines of a reading. Raises FileError if it leads to no result."""
        try:
            reading = self._reading(told)
        except AmbiguousTable as question:
            if depth < QUESTIONS_TRIED_MAX and len(question.doubt.answers) <= READINGS_MAX:
                next(self.usable_answers(question.doubt, told, depth + 1))
            return ""
        ballots = self._ballots(reading, told)
        if reading.sheet.end <= SAMPLE_ROWS_MAX:  # else the question would take long
            ballots.dataset((), is_trial=True)
        return ",".join(f"{line}" for line, _ in ballots.problems())

    def _with(self, method: str) -> _TableFile:
        """Returns a reader of the same file for another method. An empty `method` keeps this
        one."""
        other = copy(self)
        other._method = method or self._method
        return other

    def _about_implied(
        self, doubts: Sequence[Doubt], told: ReadOptions, winners: tuple[str, ...]
    ) -> Iterator[str]:
        """Yields a note for each question that is not asked because `--read` implies its answer."""
        for doubt in doubts:
            if doubt.is_implied and (
                doubt.is_sure or self._decisive([doubt], told, winners, _winners)
            ):
                yield doubt.note()

    def _ask(
        self, doubts: Sequence[Doubt], told: ReadOptions, winners: tuple[str, ...] | None
    ) -> None:
        """Raises AmbiguousTable if a doubt leads to other winners."""
        if doubt := self._decisive(doubts, told, winners, _winners):
            raise AmbiguousTable(self._file, doubt)

    def _decisive(
        self,
        doubts: Sequence[Doubt],
        told: ReadOptions,
        winners: tuple[str, ...] | None,
        winners_of: Callable[[Dataset], tuple[str, ...]],
    ) -> Doubt | None:
        """Returns the first doubt that leads to other winners, or None.

        `winners` is None if the likeliest reading has errors. Then any reading without them counts.
        """
        left = deque((doubt, one) for doubt in doubts for one in doubt.answers[1:])
        seen: set[frozenset[str]] = set()
        while left and len(seen) < READINGS_MAX:
            doubt, (_, read, method) = left.popleft()
            if not read or frozenset(read) in seen:
                continue
            seen.add(frozenset(read))

            reader, other = self._with(method), with_answer(read, told)
            more, found = list[Answer](), winners
            try:
                reading = reader._reading(other)
                more = [one for further in _open_doubts(reading) for one in further.answers[1:]]
                ballots = reader._ballots(reading, other)
                found = winners_of(ballots.dataset((), is_trial=winners is not None))
            except AmbiguousTable as question:
                more = [*question.doubt.answers]
            except FileError:
                pass  # the table cannot have this meaning

            if found != winners:
                return doubt
            left += ((doubt, Answer("", (*read, *one.read), method)) for one in more)
        return None

    def _reading(self, told: ReadOptions) -> Reading:
        """Returns the likeliest reading. Raises FileError, or AmbiguousTable for a question that
        must always be asked."""
        reading = _likeliest(self._file, self._sheets, self._method, told, self._seats)
        known = ", ".join(repr(heading[:40]) for heading in reading.headings if heading)
        known = f"the headings are {known}" if known else "there are no headings"
        for name in (*told.candidate, *told.ignore, *filter(None, [told.count])):
            if not columns_named(reading.headings, name):
                raise FileError(self._file, None, f"no column has the heading {name!r}; {known}")
        if told.question and not reading.question and not _chose_question(reading, told):
            problem = f"no heading contains {told.question!r}; {known}"
            if any(key(told.question) in key(heading) for heading in reading.headings):
                problem = (
                    f"found no votes for {self._method} under {told.question!r}; choose another "
                    "--method, or specify the columns with an option such as --read columns=3-7"
                )
            raise FileError(self._file, None, problem)
        _refuse_json(self._file, reading)

        is_unsplit = reading.shape == "cell" and not reading.separator and told.split is None
        has_several_votes = self._method == "plurality" and self._seats > 1
        if is_unsplit and has_several_votes and (several := about_several_names(reading)):
            reading = msgspec.structs.replace(reading, doubts=(several, *reading.doubts))

        for doubt in reading.doubts:
            if doubt.must_be_asked:
                raise AmbiguousTable(self._file, doubt)
        if labels := _labels(reading, self._method):
            reading = with_invalid_ballots(
                reading, labels, {*told.no_ballots, *remarks(reading, labels)}
            )
        return with_voters(reading, told)

    def _ballots(self, reading: Reading, told: ReadOptions) -> TableBallots:
        labels = _labels(reading, self._method)
        return TableBallots(
            self._file, reading, self._method, self._seats, told, invalid_labels=labels
        )


def _labels(reading: Reading, method: str) -> set[str]:
    """Returns the words for an invalid ballot. Unless the headings list all candidates, there are
    none, since "Rejected" can then be an option."""
    return invalid_labels(method, reading.names) if reading.shape == "grid" else set()


def _open_doubts(reading: Reading) -> list[Doubt]:
    return [doubt for doubt in reading.doubts if not (doubt.is_implied or doubt.has_default)]


def _refuse_json(file: Path, reading: Reading) -> None:
    """Raises FileError if the ballots are JSON, whose fragments would count as names."""
    rows = [] if reading.names else reading.rows()
    for j in reading.columns:
        cells = [row[j] for _, row in rows if row[j]]
        if mostly(map(_JSON.fullmatch, cells)) and any("," in cell for cell in cells):
            problem = (
                f"the column {reading.label(j)!r} contains JSON, such as {cells[0][:40]!r}; export "
                "the ballots with a column for each candidate or rank, or write them as Ann;Ben"
            )
            raise FileError(file, None, problem)


def _chose_question(reading: Reading, told: ReadOptions) -> bool:
    """Returns whether `question=` matches a title, a comment or a heading above the ballots."""
    rows = zip(reading.sheet.lines, reading.sheet.rows, strict=True)
    above = [row for line, row in rows if line < reading.heading]
    titles = [row[j] for row in above for j in (0, *reading.columns) if j < len(row)]
    titles += reading.sheet.comments.values()
    headings = (text for j in reading.columns for text in (reading.headings[j], reading.label(j)))
    return any(key(told.question or "") in key(text) for text in (*titles, *headings))


def _unused(reading: Reading, told: ReadOptions, method: str) -> Iterator[str]:
    """Yields a warning for each value of `--read` that has no effect on this table."""
    lines = range(reading.start, reading.sheet.end)
    rows = reading.rows() if reading.words else ()
    cells = {key(row[j]) for _, row in rows for j in reading.columns}
    has_numbers = reading.shape in ("grid", "long") or reading.separator
    can_be_split = reading.shape == "cell" or (told.split == "" and not reading.names)
    has_implied = any(doubt.is_implied and not doubt.has_default for doubt in reading.doubts)

    for value, is_used in (
        (told.numbers, has_numbers or has_implied),
        (told.last and "last", reading.person is not None),
        (told.all_responses and "all-responses", reading.person is not None),
        (told.overvote and f"overvote={told.overvote}", told.overvote in overvote_values(method)),
        (told.split is not None and f"split={told.split}", can_be_split),
        (
            told.separator and f"separator={told.separator}",
            told.separator == reading.sheet.separator,
        ),
        (told.count and f"count={told.count}", reading.count is not None),
        (told.unranked and f"unranked={told.unranked}", method == "schulze"),
        (told.words and f"words={told.words}", reading.words or reading.shape == "places"),
        *((f"words={word}", key(word) in cells) for word in reading.words),
        *((f"ballots={line}", line in lines) for line in told.ballots),
        *((f"no-ballots={line}", line < lines.stop) for line in told.no_ballots),
        *(
            (f"candidate={name}", columns_named(reading.headings, name) & {*reading.columns})
            for name in told.candidate
        ),
    ):
        if value and not is_used:
            yield f"--read {value} was ignored because it does not apply to this table."


def _about_opinions(data: Dataset, reading: Reading, told: ReadOptions) -> list[str]:
    """Returns a note on how "No opinion" counts. Raises AmbiguousTable if that decides who wins."""
    contest = data.definition.contest
    cells = map(key, {row[j] for _, row in reading.rows() for j in reading.columns})
    if contest.rules.unranked == "not-compared" or "no opinion" not in cells:
        return []
    if contest.method == "schulze" and not told.unranked:
        definition = msgspec.structs.replace(data.definition, contest=without_unranked(contest))
        if _winners(data) != _winners(msgspec.structs.replace(data, definition=definition)):
            last = answer("below all others on that ballot", "unranked=last")
            left_out = answer("not compared with the others on that ballot", "unranked=left-out")
            doubt = Doubt("How should a candidate marked 'No opinion' be ranked?", (last, left_out))
            raise AmbiguousTable(data.path, doubt)
    return ["'No opinion' counts as last place, like an empty cell."]


def _check_write_ins(data: Dataset, told: ReadOptions) -> None:
    """Raises AmbiguousTable if a winner is a label such as "Write-in", which may be several
    people."""
    for name in (candidate.name for candidate in data.definition.contest.candidates):
        if not told.as_written and _WRITE_IN.fullmatch(key(name)) and key(name) in _winners(data):
            answers = answer("no", f"withdrawn={name}"), answer("yes", "as-written")
            raise AmbiguousTable(
                data.path, Doubt(f"Is {name!r} a single person who can win?", answers)
            )


def first_ballots(data: Dataset, told: ReadOptions, number: int) -> list[tuple[int, Choice]]:
    """Returns the first ballots of a table that was read with `load_table`, with their lines."""
    contest, reading = data.definition.contest, reading_of(data)
    if reading is None:
        return []
    labels = _labels(reading, contest.method)
    ballots = TableBallots(
        data.path, reading, contest.method, contest.seats, told, invalid_labels=labels
    )
    return ballots.first(number, [candidate.id for candidate in contest.candidates])


def _winners(data: Dataset) -> tuple[str, ...]:
    """Returns who wins, and whether a lot decides."""
    result = count_ballots(data.definition, data.choices)
    by_lot = ["(by lot)"] if any(tie.by == "lot" for tie in result.ties) else []
    return (*sorted(map(key, result.winners)), *by_lot)


def _possible_winners(data: Dataset) -> tuple[str, ...]:
    """Returns everyone who wins under any of several lots, so ties among losers do not matter."""
    found: set[str] = set()
    for lot in range(LOTS_TRIED):
        result = count_ballots(data.definition, data.choices, CountInputs(lot=f"{lot}"))
        found.update(map(key, result.winners))
        if not any(tie.by == "lot" for tie in result.ties):
            break
    return tuple(sorted(found))


# --- the sheet and its likeliest reading ---------------------------------------------------------


def likeliest_reading(
    file: Path, sheets: list[Sheet], method: str, told: ReadOptions, seats: int = 1
) -> Reading:
    """Returns a reading with all its doubts, for a caller that settles them. Raises FileError."""
    reading = _likeliest(file, sheets, method, told, seats)
    for doubt in reading.doubts:
        # Paper ballots have one question, so names that continue a ranking belong to it.
        if doubt.question == WHICH_RANKS:
            reading = _likeliest(file, sheets, method, with_answer(doubt.answers[1].read, told))
    return with_voters(reading, told)


def _likeliest(
    file: Path, sheets: list[Sheet], method: str, told: ReadOptions, seats: int = 1
) -> Reading:
    """Returns the likeliest reading of all sheets. Raises FileError."""
    if told.sheet is not None:
        names = ", ".join(repr(sheet.name) for sheet in sheets if sheet.name)
        sheets = [sheet for sheet in sheets if key(sheet.name) == key(told.sheet)]
        if not sheets:
            problem = f"there is no sheet named {told.sheet!r}; available sheets: {names or 'none'}"
            raise FileError(file, None, problem)

    is_workbook = any(sheet.name for sheet in sheets)
    found: list[Reading] = []
    unclear: UnreadableTable | None = None
    for sheet in sheets if is_workbook else _with_best_separator(sheets, told):
        try:
            table = SourceTable(sheet, method, told, seats)
            has_lists = _has_lists(sheet) and not told.separator
            if reading := _read_lists(table) if has_lists else _read(table):
                found.append(
                    msgspec.structs.replace(reading, has_two_readings=table.has_two_readings)
                )
        except UnreadableTable as error:
            unclear = unclear or error

    if not found and unclear:
        raise (
            AmbiguousTable(file, unclear.doubt)
            if unclear.doubt
            else FileError(file, None, f"{unclear}")
        )
    if not found:
        problem = (
            "no ballots found; expected a line with the names of all candidates, then the "
            "ballots. For any other table, use --read shape= and --read columns="
        )
        if told.shape:
            problem = (
                f"no ballots found with {SHAPES[told.shape]}; specify their columns with an option "
                "such as --read columns=3-7"
            )
        raise FileError(file, None, problem)

    if not is_workbook:
        return min(found, key=lambda one: one.cost)
    return _with_sheet_doubt(_of_one_sheet(file, found), sheets, found)


def _with_sheet_doubt(reading: Reading, sheets: list[Sheet], found: list[Reading]) -> Reading:
    """Adds a question if a sheet with a name such as Votes was passed over for another."""
    named = [sheet.name for sheet in sheets if _BALLOT_SHEET.fullmatch(key(sheet.name))]
    chosen = reading.sheet.name
    if not named or chosen in named:
        return reading
    doubt = Doubt(
        f"The layout of the sheet {named[0]!r} is not clear, but {chosen!r} can be read as "
        "ballots. Which sheet do you want to count?",
        tuple(answer(name, f"sheet={name}") for name in (chosen, *named)),
        is_sure=not any(other.sheet.name in named for other in found),
    )
    return msgspec.structs.replace(reading, doubts=(doubt, *reading.doubts))


def _of_one_sheet(file: Path, found: Sequence[Reading]) -> Reading:
    """Returns the reading of the only sheet with ballots. Several raise AmbiguousTable."""
    likely = [one for one in found if one.shape not in ("cell", "tally")] or [
        one for one in found if one.cost < COST_MAX
    ]  # else every list of words would be a sheet with ballots
    if len(likely) < 2:
        return likely[0] if likely else min(found, key=lambda reading: reading.cost)
    names = [reading.sheet.name for reading in likely]
    text = (
        f"the sheets {', '.join(map(repr, names))} contain ballots. Which one do you want to count?"
    )
    raise AmbiguousTable(file, Doubt(text, tuple(answer(name, f"sheet={name}") for name in names)))


def _read(table: SourceTable) -> Reading | None:
    """Returns the likeliest reading of a table, with other shapes as a doubt, or None.

    Raises UnreadableTable.
    """
    told = table.told
    if told.split is None and mostly(re.search(r"\w=\d", row[0]) for row in table.rows):
        problem = "is in an unknown format; save the ballots as a table"
        yes = answer("yes, and 1 is the best", "shape=cell", "split=&", "heading=0", "ranks")
        asked = Doubt("The format is unknown. Is each line a ballot such as Ann=1&Ben=2?", (yes,))
        raise UnreadableTable(asked if "&" in table.rows[0][0] else problem, is_sure=True)
    if len(table.rows) == 1 and told.heading != 0:
        return read_only_headings(table)
    if told.turned and not table.sheet.is_turned:
        if len(table.sheet.rows) > TURNED_ROWS_MAX:
            raise UnreadableTable(f"has more than {TURNED_ROWS_MAX} lines of candidates")
        return _read(SourceTable(table.sheet.turned(), table.method, told))
    if record := read_record(table):
        return record

    table = without_invalid_labels(table)
    reading = None
    try:
        reading = _of_shape(table)
        reading = with_contest(table, reading) if reading and reading.shape == "long" else reading
        doubts = reading.doubts if reading else ()
        doubt = next((one for one in doubts if one.must_be_asked), None)
    except UnreadableTable as error:
        if (doubt := error.doubt) is None:
            raise

    is_told = told.shape or told.words or (reading and reading.sheet.is_turned and not doubt)
    clear = None if doubt else reading
    others = [] if is_told else [*other_shapes(table, clear)]
    overlooked = [] if is_told else [*overlooked_shapes(table, clear)]
    was_clear = not others or bool(reading and _is_implied(reading, others, told))
    others += [one for one in overlooked if all(one.read != other.read for other in others)]

    if doubt:
        known = {*(one.read[:1] for one in doubt.answers), reading and (f"shape={reading.shape}",)}
        more = (one for one in others if one.read[:1] not in known)
        doubt = doubt._replace(answers=(*doubt.answers, *more))
    elif others:
        first = [answer(SHAPES[reading.shape], f"shape={reading.shape}")] if reading else []
        # A line for each mark or rank can have the same winners, but has fewer ballots.
        has_ranks = table.kind == "r" and others[0].read[-1].count(",") > 1
        is_sure = "shape=long" in others[0].read and (table.kind == "a" or has_ranks)
        is_sure = is_sure or any("shape=words" in one.read for one in others)
        doubt = Doubt(
            "The layout of the table is not clear from its cells. How is it laid out?",
            (*first, *others),
            is_sure,
            is_implied=was_clear and not overlooked,
            has_default=bool(reading and overlooked and was_clear and may_be_right(table, reading)),
        )

    if not doubt:
        return reading and with_weight_note(table, reading)
    if not reading:
        raise UnreadableTable(doubt)
    return msgspec.structs.replace(reading, doubts=(doubt, *reading.doubts))


def _is_implied(reading: Reading, others: Sequence[Answer], told: ReadOptions) -> bool:
    """Returns whether `--read` confirms the shape of a reading, and no cells speak against it."""
    loses_words = any("shape=words" in one.read for one in others)
    loses_values = reading.shape == "cell" and any(one.read[-1].count(",") > 1 for one in others)
    elects_voters = mostly(_NUMBERED_VOTER.fullmatch(key(name)) for name in reading.names)
    return told.implies(reading.shape) and not (loses_words or loses_values or elects_voters)


def _of_shape(table: SourceTable) -> Reading | None:
    """Returns the reading in the user's shape, or else in the likeliest. Raises UnreadableTable."""
    shape = table.told.shape
    if shape == "long":
        return (None if table.given else read_long(table)) or read_any_long(table)
    if shape == "places":
        return read_places(table)
    if shape in ("ranking", "cell", "tally") or (table.told.words and table.method == "motion"):
        return read_names(table, is_tally=True)
    if shape == "words" or table.told.words:
        return read_words(table)
    if shape == "grid":
        return read_named(table) or read_marked(table)

    # Without a shape from the user, the layouts with the clearest signs come first.
    if found := read_quiz(table) or read_long(table) or read_named(table):
        return found

    marked, unclear = None, None
    try:
        marked = read_marked(table)
    except UnreadableTable as error:
        unclear = error
    is_in_doubt = marked or (unclear and unclear.doubt)
    if is_in_doubt and (found := read_by_headings(table, marked)):
        return found
    if unclear and unclear.is_sure:
        if doubt := unclear.doubt:
            answers = (*doubt.answers, *name_answers(table))
            raise UnreadableTable(doubt._replace(answers=answers), is_sure=True)
        raise unclear

    if marked:
        marked = with_name_doubt(table, marked)
    is_weak = marked is None or len(marked.columns) == 1 or all(map(meaning_of, marked.names))
    if (
        marked
        and table.method == "motion"
        and not MOTION_ANSWERS.issuperset(map(key, marked.names))
    ):
        is_weak = True  # each column can be a motion
    if marked and table.kind == "v" and any(doubt.is_sure for doubt in marked.doubts):
        # High numbers beside names can be votes from several places.
        is_weak = is_weak or has_names_beside(table, marked)
    if marked and not is_weak and (marked.cost <= 0.5 or table.kind == "s"):
        return marked

    # Names in the cells are the last resort, since nearly any text can be read that way.
    names = read_names(table, is_tally=is_weak) if table.kind != "s" else None
    if unclear and (not names or _has_only_answers(table, names)):
        raise unclear
    if names and (marked is None or names.cost < COST_MAX):
        return with_unused_crosses(table, names)
    return marked


def _has_only_answers(table: SourceTable, reading: Reading) -> bool:
    """Returns whether the names that a reading has found are Yes, No and Abstain."""
    cells = {key(row[j]) for row in table.rows[1:] for j in reading.columns}
    return all(cell in NOBODY or kind_of(cell) in ("mark", "no", "blank") for cell in cells)


def _with_best_separator(sheets: list[Sheet], told: ReadOptions) -> list[Sheet]:
    """Returns the sheets whose separator gives the most lines as many cells as the headings."""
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
    """Returns whether each line of a text may be a single cell with a list of names. The sign is
    that only later lines have a separator."""
    rows = [row for row in sheet.rows if any(row)]
    return not sheet.name and len(rows[0]) == 1 and any(len(row) > 1 for row in rows)


def _read_lists(table: SourceTable) -> Reading | None:
    """Returns the likeliest reading of a text whose first line has no separator, or None.

    That line is a title of a table, or the heading of lists. Raises UnreadableTable.
    """
    told = table.told
    if any(table.given):  # lists have no second column
        return _read(table)

    lists = SourceTable(table.sheet.in_one_column(), table.method, told)
    if told.heading is not None and told.heading <= lists.lines[0]:
        return _read(lists)

    titled = unclear = None
    try:
        titled = _read(table)
    except UnreadableTable as error:
        unclear = error
    in_cells = read_names(lists, is_tally=False) if table.kind != "s" else None
    if in_cells is None or told.heading is not None or has_plain_title(table.sheet):
        if unclear:
            raise unclear
        return titled

    if titled and titled.ranks:
        return titled
    if are_surnames([row[0] for row in lists.rows[1:]]):
        return in_cells
    if doubt := about_second_line(table, in_cells):
        in_cells = msgspec.structs.replace(in_cells, doubts=(*in_cells.doubts, doubt))
    if titled is None:
        return in_cells
    has_names = titled.shape in ("cell", "tally") or read_named(table) is not None
    has_ranks = titled.shape == "ranking" and any(map(rank_in_header, titled.headings))
    if (not has_names and titled.shape != "ranking") or has_ranks:
        return titled
    if titled.shape != "grid" or titled.heading != table.lines[1] or not all(table.rows[1]):
        return in_cells

    answers = (
        answer("a ballot", f"heading={in_cells.heading}"),
        answer("the headings", f"heading={titled.heading}"),
    )
    doubt = Doubt(f"Is line {titled.heading} a ballot, or does it contain the headings?", answers)
    return msgspec.structs.replace(in_cells, doubts=(doubt, *in_cells.doubts))


# --- misspelled names ----------------------------------------------------------------------------


def _check_spelling(file: Path, data: Dataset, told: ReadOptions) -> Dataset:
    """Adds notes about likely misspellings. Raises FileError if they change who wins."""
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
            f"some names may be misspelled, and this changes who wins: {listed}; correct them, or "
            "use --read as-written to count them as they are"
        )
        raise FileError(file, None, problem)
    notes = [f"{name!r} may be a misspelling of {other!r}." for name, other in meant.items()]
    return msgspec.structs.replace(data, notes=(*data.notes, *notes))


def _misspelled(choices: Choices, names: list[str]) -> dict[str, str]:
    """Maps each rare name to the more frequent name that it resembles."""
    if len(names) > NAMES_COMPARED_MAX:
        return {}
    uses = choices.uses()
    meant = {}
    for name in names:
        others = [other for other in names if uses[other] >= 2 * uses[name] > 0]
        like = get_close_matches(name, others, n=1, cutoff=NAME_SIMILARITY_MIN)
        start = key(name).removesuffix(".") if name.endswith(".") else f"{key(name)} "
        if len(longer := [other for other in others if key(other).startswith(start)]) == 1:
            meant[name] = longer[0]  # Zoe and Zoe P. for Zoe Park
        elif like and key(name)[-1:].isalpha() and key(like[0])[-1:].isalpha():
            meant[name] = like[0]
    return meant


def _renamed(choices: Choices, names: dict[str, str]) -> Choices:
    def corrected(choice: Choice) -> Choice:
        cells = (tuple(names.get(name, name) for name in cell) for cell in choice.marks)
        return Choice(choice.kind, tuple(cells))

    return Choices((corrected(choice), n) for choice, n in choices.items())
