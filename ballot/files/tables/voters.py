"""Recognises columns about voters: who has answered, and when."""

import re
from collections.abc import Iterator, Sequence
from itertools import product

from msgspec.structs import replace

from ballot.files.sheets.cells import key
from ballot.files.tables.headings import words_of
from ballot.files.tables.kinds import DATE, MAIL, mostly
from ballot.files.tables.questions import ReadOptions
from ballot.files.tables.readings import Decision, Option, Reading, columns_named, listed, quoted

PERSON_WORDS = {"mail", "email", "token", "code", "member", "voter", "osis"}
"""Words in the heading of a column that identifies the voter."""

SHARED_WORDS = {"age", "area", "how", "post", "postal", "since", "type", "years", "zip"}
"""Words that show that a column identifies nobody, as in "Zip code" or "Member since"."""

PEOPLE_SHOWN_MAX = 10

DATE_ORDERS = {"ymd": "", "mdy": "the month comes first; ", "dmy": "the day comes first; "}
"""The possible orders of year, month and day, and how an answer describes each."""

_DAY = re.compile(r"(\d{1,4})([-/.])(\d{1,2})[-/.](\d{1,4})")
_CLOCK = re.compile(r"(\d{1,2}):(\d\d)(?::(\d\d))?\s*(?:([ap])\.?m)?", re.IGNORECASE)


def with_voters(option: Option, told: ReadOptions) -> list[Option]:
    """Returns an option with the column that identifies voters, for each choice of responses."""
    reading = option.reading
    if reading.shape in ("long", "tally", "places"):
        return [option]
    rows = [row for _, row in reading.rows() if any(row)]
    others = (j for j in range(len(reading.headings)) if j not in {*reading.columns, reading.count})
    cells = {j: [row[j] for row in rows if row[j]] for j in others}
    person = next((j for j in cells if _is_person(reading.headings[j], cells[j])), None)
    ignored = {j for name in told.ignore for j in columns_named(reading.headings, name)}
    times = [j for j in cells if j not in ignored and _has_times(reading.headings[j], cells[j])]

    found = [replace(option, reading=replace(reading, person=person))]
    for j in [j for j in times if len(cells[j]) < len(rows)][-1:]:
        sent = reading.each(j, *reading.columns)  # a response without a date may be a draft
        lines = [n for n, _, (at, *votes) in sent if any(votes) and not (at or n in told.ballots)]
        which = f"lines without a date in {quoted(reading.label(j))}"
        found = found[0].with_and_without(lines, which, f"ballots={listed(lines)}")
    if person is None or told.all_responses:
        return found
    is_shared = person in ignored or words_of(reading.headings[person]) & SHARED_WORDS
    if is_shared and not told.last:
        return found

    clock = ([j for j in times if ":" in cells[j][0]] or times)[-1:]
    column = cells[clock[0]] if clock else []
    return [each for one in found for each in _with_latest(one, clock, column, told)]


def _is_person(heading: str, cells: Sequence[str]) -> bool:
    if not cells or DATE.fullmatch(cells[0]):
        return False
    is_named = bool(words_of(heading) & PERSON_WORDS) and len({*cells}) * 2 > len(cells)
    return is_named or mostly(map(MAIL.fullmatch, cells))


def _has_times(heading: str, cells: Sequence[str]) -> bool:
    is_named = bool(cells) and key(heading) in ("time", "timestamp", "date")
    return is_named or mostly(DATE.fullmatch(cell) or _CLOCK.search(cell) for cell in cells)


def _repeated(reading: Reading, *columns: int) -> dict[str, dict[int, str]]:
    """Maps each person with several responses to those lines, and their cells in `columns`."""
    first: dict[str, tuple[int, str]] = {}
    again: dict[str, dict[int, str]] = {}
    if reading.person is None or reading.all_differ:
        return again
    for line, _, (who, *cell) in reading.each(reading.person, *columns):
        if who and first.setdefault(key(who), (line, "".join(cell)))[0] != line:
            again.setdefault(key(who), dict([first[key(who)]]))[line] = "".join(cell)
    return again


def _with_latest(
    option: Option, clock: list[int], column: list[str], told: ReadOptions
) -> list[Option]:
    """Returns an option with all responses, and with the latest by each order of dates."""
    reading = option.reading
    people = _repeated(reading, *clock).values()
    if not people or reading.person is None:
        return [replace(option, reading=replace(reading, all_differ=True))]
    orders = [one for one in DATE_ORDERS if column and all(_time(cell, one) for cell in column)]
    found: dict[frozenset[int], str] = {}
    for order, sign in product(orders or [""], (1, -1) if clock else (1,)):
        earlier = set[int]()
        for lines in people:
            is_clear = order and all(_time(cell, order) for cell in lines.values())
            times = [(_time(lines[n], order) if is_clear else (), sign * n) for n in lines]
            earlier |= {*lines} - {sign * max(times)[1]}
        direction = "down" if sign > 0 else "up"
        text = f"{DATE_ORDERS.get(order, '')}if in doubt, the line further {direction}"
        found.setdefault(frozenset(earlier), text)

    topic = f"which of the responses with the same {quoted(reading.label(reading.person))} count"
    every = option.changed(Decision(topic, "all responses count", ("all-responses",)))
    latest = option.changed(Decision(topic, "only each person's latest counts", ("last",)))
    options = [] if told.last else [every]
    for outdated, text in found.items():
        read = (f"no-ballots={listed(sorted(outdated))}",)
        decision = Decision("which of a person's responses is the latest", text, read)
        options.append(latest.changed(decision, earlier=outdated))
    return options


def _time(cell: str, order: str) -> tuple[int, ...]:
    """Returns a sortable time, or an empty tuple if the cell's date does not fit `order`."""
    clock, date = _CLOCK.search(cell), _DAY.search(cell)
    hour, minute, second = map(int, clock.groups("0")[:3]) if clock else (0, 0, 0)
    if clock and clock[4]:
        hour = hour % 12 + 12 * (clock[4] in "pP")
    if not date:
        return (hour, minute, second) if _CLOCK.fullmatch(cell) else ()
    year, month, day = (int(date.group(1, 3, 4)[order.index(part)]) for part in "ymd")
    fits = (order == "ymd") == (len(date[1]) > 2) and (order, date[2]) != ("mdy", ".")
    return (year, month, day, hour, minute, second) if fits and month <= 12 else ()


def notes_about_voters(reading: Reading, told: ReadOptions) -> Iterator[str]:
    """Yields a note for each person who has responded more than once."""
    again = sorted((sorted(lines), who) for who, lines in _repeated(reading).items())
    every = "all of them count; use --read last to count only the last one"
    counts = "the last one counts" if told.last else every
    for lines, who in again[:PEOPLE_SHOWN_MAX]:
        where = ", ".join(map(str, lines))
        times = "twice" if len(lines) == 2 else f"{len(lines)} times"
        yield f"{who[:80]} answered {times}, on lines {where}: {counts}."
    if len(again) > PEOPLE_SHOWN_MAX:
        yield f"{len(again) - PEOPLE_SHOWN_MAX:,} more people answered more than once."
