"""Lists what a table's ballots leave to the rules of the election, such as overvotes."""

import re
from collections.abc import Iterator

from ballot.files.dataset import OVERVOTED, Dataset
from ballot.files.formats.plain import overvote_values
from ballot.files.sheets.cells import key
from ballot.files.tables.ballots import TableBallots
from ballot.files.tables.kinds import FEW, INVALID_LABELS
from ballot.files.tables.outcomes import outcome_of
from ballot.files.tables.questions import ReadOptions
from ballot.files.tables.readings import Decision, Option, Reading, quoted

_WRITE_IN = re.compile(r"\W*(?:(?:un\w+ )?write[ _-]?ins?|uwi)\W*\d*")


def open_rules(
    reading: Reading, ballots: TableBallots, data: Dataset, told: ReadOptions
) -> Iterator[tuple[Decision, Decision]]:
    """Yields the rule by which these ballots were counted, and another that may be meant."""
    contest = data.definition.contest
    if told.overvote not in overvote_values(contest.method) and not contest.rules.overvote:
        yield from _about_overvotes(ballots, data)

    if ballots.joined_names and told.split is None:
        topic = f"what {quoted(ballots.joined_names)} means"
        overvote = Decision(topic, "it is an overvote", ("split=;",))
        yield overvote, Decision(topic, "it is one name", ("split=no",))

    if contest.method == "schulze" and not told.unranked and has_no_opinion(reading):
        topic = "how a candidate marked 'No opinion' is ranked"
        last = Decision(topic, "below all others on that ballot", ("unranked=last",))
        yield last, Decision(topic, "not compared with the others", ("unranked=left-out",))

    names = [each.name for each in contest.candidates if each.name not in told.candidate]
    labels = [
        name for name in names if _WRITE_IN.fullmatch(key(name)) or key(name) in INVALID_LABELS
    ]
    is_proposal = len(names) <= 2 and [*map(key, labels)] == ["rejected"]
    if labels and not is_proposal and not told.as_written:
        outcome = outcome_of(data)
        # Even if they lose, invalid ballots that count as votes raise the quota.
        winners = [name for name in labels if name in (*outcome.sure, *outcome.by_lot)]
        if doubtful := winners or [name for name in labels if key(name) in INVALID_LABELS]:
            name = quoted(doubtful[0])
            topic = f"whether {name} is a candidate who can win"
            yes = Decision(topic, f"{name} can win", ("as-written",))
            read = tuple(f"withdrawn={label}" for label in labels)
            yield yes, Decision(topic, f"{name} is no candidate", read)


def _about_overvotes(ballots: TableBallots, data: Dataset) -> Iterator[tuple[Decision, Decision]]:
    contest = data.definition.contest
    if ballots.has_shared_ranks:
        topic = "how a ballot counts that gives the same rank to several candidates"
        usual = Decision(topic, "the ballot ends at that rank", ("overvote=exhaust",))
        if contest.rules.ties_allowed:
            usual = Decision(topic, "these candidates are equal", ("overvote=equal",))
        yield usual, Decision(topic, "that rank is skipped, as on a site", ("overvote=skip",))

    # Nobody who counts the first choices of rankings wants most of them to be invalid.
    most = data.count * (0.5 if contest.seats == 1 else 1 - FEW)
    invalid = ballots.with_extra_choices + data.choices.get(OVERVOTED, 0)
    if contest.method == "plurality" and ballots.with_extra_choices and invalid <= most:
        topic = "how a ballot counts that has more choices than there are seats"
        first = Decision(topic, "its first choices count", ("overvote=first-choices",))
        yield first, Decision(topic, "it is invalid, as on a site", ("overvote=not-counted",))


def has_no_opinion(reading: Reading) -> bool:
    """Returns whether a cell of the ballots says "No opinion"."""
    return "no opinion" in map(key, reading.texts())


def with_spoilt_lines(option: Option) -> list[Option]:
    """Returns an option with and without the lines that a column such as "Remarks" calls spoilt."""
    reading = option.reading
    if reading.sheet.is_turned or reading.shape in ("long", "tally", "places"):
        return [option]

    # `rows` is a sample. A column that is always filled there, as with ids, has no rare remarks.
    others = {*range(len(reading.headings))} - {*reading.columns}
    rows = reading.rows()
    beside = [j for j in others if any(not r[j] or key(r[j]) in INVALID_LABELS for _, r in rows)]
    found = reading.each(*beside, *reading.columns) if beside else ()
    lines = [
        line
        for line, _, row in found
        if any(cell.lower() in INVALID_LABELS for cell in row[: len(beside)])
        if any(row[len(beside) :])
    ]
    which = "lines that another column calls spoilt"
    return option.with_and_without(lines, which, "as-written")
