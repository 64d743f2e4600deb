"""Writes the notes on a table that was counted."""

from collections.abc import Iterator

from ballot.files.dataset import Dataset
from ballot.files.formats.plain import overvote_values
from ballot.files.sheets.cells import key
from ballot.files.tables.questions import ReadOptions
from ballot.files.tables.readings import Reading, columns_named
from ballot.files.tables.rules import has_no_opinion
from ballot.files.tables.spelling import about_spelling
from ballot.files.tables.voters import notes_about_voters


def notes_about(data: Dataset, reading: Reading, told: ReadOptions) -> Iterator[str]:
    """Yields the notes on a reading. Raises FileError if a misspelling decides who wins."""
    contest = data.definition.contest
    if not reading.names:
        yield from about_spelling(data, told)
    yield from notes_about_voters(reading, told)
    if contest.rules.unranked != "not-compared" and has_no_opinion(reading):
        yield "'No opinion' counts as last place, like an empty cell."
    yield from _about_unused(reading, told, contest.method)


def _about_unused(reading: Reading, told: ReadOptions, method: str) -> Iterator[str]:
    """Yields a warning for each value of `--read` that has no effect on this table."""
    sheet = reading.sheet
    lines = range(reading.start, sheet.end)
    cells = {*map(key, reading.texts() if reading.words else ())}
    has_numbers = reading.shape in ("grid", "long", "ranking") or reading.separator
    can_be_split = not reading.names and (reading.shape == "cell" or told.split in ("", ";"))

    for value, is_used in (
        (told.numbers, has_numbers),
        (told.last and "last", reading.person is not None),
        (told.all_responses and "all-responses", reading.person is not None),
        (told.overvote and f"overvote={told.overvote}", told.overvote in overvote_values(method)),
        (told.split is not None and f"split={told.split}", can_be_split),
        (told.separator and f"separator={told.separator}", told.separator == sheet.separator),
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
