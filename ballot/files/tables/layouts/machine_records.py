"""Reads cast vote records, which have a column of 0 and 1 for each box on the ballot paper.

Their ids and flags look like marks too, so only the headings can say where the votes are.
"""

import re
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import NamedTuple

from msgspec.structs import replace

from ballot.files.formats.plain import usual_method
from ballot.files.sheets.cells import WORDS_MAX, key, kind_of, rank_in_header
from ballot.files.sheets.sheet import Sheet
from ballot.files.tables.frames import Top
from ballot.files.tables.headings import questions_and_names
from ballot.files.tables.kinds import FEW, mostly, value
from ballot.files.tables.layouts.columns import Columns
from ballot.files.tables.layouts.numbers import is_ranking
from ballot.files.tables.questions import ReadOptions, UnreadableTable
from ballot.files.tables.readings import LAYOUT, Decision, Level, Option
from ballot.files.tables.top_lines import HEAD_ROWS_MAX, Row

_CLEAR_BALLOT = re.compile(
    r"Choice_\d+_\d+:(?P<contest>.+?):(?:(?P<rank>\d{1,2}):)?"
    r"(?P<seats>(?:Vote For|Number of Winners) \d+):(?P<name>.+):[^:]*",
    re.IGNORECASE,
)
_NUMBER_AT_END = re.compile(r"(.*[^\W\d].*?)[(\[\uff08_ :#-](\d{1,2})[)\]\uff09]?")
_EMPTY_BRACKETS = re.compile(r"[(\[] ?[)\]]")
_VOTE_FOR = re.compile(r"\(Vote For[= ](\d+)\)", re.IGNORECASE)
_MACHINE_IDS = {"cvrnumber", "tabulatornum", "imprintedid", "scancomputername"}

HEADING_CHARS_MAX = 300
"""A longer cell is not searched for a name and a rank."""


class _Box(NamedTuple):
    """The meaning of a mark in one column. `rank` is 0 in a contest with crosses."""

    contest: str
    name: str
    rank: int


@lru_cache(WORDS_MAX)
def is_marked(cell: str) -> bool | None:
    """Returns whether a box is marked, or None if the cell contains something else."""
    cell = cell.removeprefix("=").strip('"')  # Dominion writes ="1" for spreadsheets
    return None if kind_of(cell) in ("text", "overvote") or value(cell) > 1 else bool(value(cell))


def machine_records(
    sheet: Sheet, rows: list[Row], method: str, seats: int, told: ReadOptions
) -> tuple[list[Option], bool]:
    """Returns a reading for each contest of a record, and whether the table can be nothing else.

    Raises UnreadableTable.
    """
    if told.columns or told.words or told.shape not in (None, "grid", "ranking"):
        return [], False

    top = [row.cells for row in rows[: min(HEAD_ROWS_MAX, len(rows) - 1)]]
    with_ids = [i for i, row in enumerate(top) if _MACHINE_IDS & {*map(key, row)}]
    for head in range(len(top)):
        boxes = _boxes(top, head, has_ids=bool(with_ids))
        # Dominion has the headings of its ids, and the parties, below the names.
        start = max([head, *with_ids]) + 1
        marks = (all(is_marked(row.cells[j]) is not None for j in boxes) for row in rows[start:])
        if not boxes or not mostly(marks):
            continue

        ids = top[with_ids[0] if with_ids else head]
        headings = Row(rows[head].line, [top[head][j] or ids[j] for j in range(len(ids))])
        divided = Top(sheet, rows[:head], [headings], rows[start:])
        table = Columns(divided, method, seats, replace(told, heading=None))
        table.start = rows[start - 1].line + 1
        may_be_ranks, may_be_options = _meanings(table, boxes, has_ids=bool(with_ids))
        found = [*_contests(table, boxes, is_doubtful=may_be_options)] if may_be_ranks else []
        return found, bool(found) and not may_be_options
    return [], False


def _boxes(rows: Sequence[Sequence[str]], head: int, *, has_ids: bool) -> dict[int, _Box]:
    """Returns the box of each column, if the row `head` names the candidates."""
    contests: dict[str, dict[int, _Box]] = {}
    above = ""
    for j, cell in enumerate(rows[head]):
        if head and j:  # the first column can have a title
            above = rows[head - 1][j] or above
        if cell and len(cell) <= HEADING_CHARS_MAX:
            box = _box(" ".join(cell.split()), above)
            if box and (box.rank or has_ids or _CLEAR_BALLOT.fullmatch(cell)):
                contests.setdefault(box.contest, {})[j] = box

    found: dict[int, _Box] = {}
    for boxes in contests.values():
        is_known = all(_CLEAR_BALLOT.fullmatch(rows[head][j]) for j in boxes)
        if is_known or not any(box.rank for box in boxes.values()):
            found |= boxes
        else:
            found |= _with_several_ranks(boxes)
    return found


def _box(heading: str, above: str) -> _Box | None:
    """Returns the box of a heading such as "Ann(2)" or "Ann [2nd choice]", or None."""
    if found := _CLEAR_BALLOT.fullmatch(heading):
        contest = f"{found['contest']} ({found['seats']})"
        return _Box(contest, found["name"], int(found["rank"] or 0))
    if _VOTE_FOR.search(above) and not re.search(r"\(\d+\)$", heading):
        return _Box(above, heading, 0)

    if stated := rank_in_header(heading):
        rank, rest = stated
        name = _EMPTY_BRACKETS.sub("", rest).strip(" :_-,")
        as_written = re.search(re.escape(name), heading, re.IGNORECASE)
        name = as_written[0] if as_written else name
    elif found := _NUMBER_AT_END.fullmatch(heading):
        name = found[1].strip(" :_-,")
        rank = int(found[2])
    else:
        return None
    return _Box(above, name, rank) if name and rank else None


def _with_several_ranks(boxes: dict[int, _Box]) -> dict[int, _Box]:
    """Returns the boxes of the names that are repeated with 1, 2 and so on, if several are."""
    ranks: dict[str, set[int]] = {}
    for box in boxes.values():
        ranks.setdefault(box.name, set()).add(box.rank)
    names = [name for name in ranks if 1 < len(ranks[name]) == max(ranks[name])]
    if len(names) < 2:
        return {}

    parts = dict(zip(names, questions_and_names(names), strict=True))
    found = {}
    for j, box in boxes.items():
        if box.name in parts:
            question, name = parts[box.name]
            found[j] = _Box(question or box.contest, name, box.rank)
    return found


def _meanings(table: Columns, boxes: dict[int, _Box], *, has_ids: bool) -> tuple[bool, bool]:
    """Returns whether the numbers can be ranks, and whether they can be part of options' names.

    "Monday (2)" can be a second choice, or an option in a poll.
    """
    told = table.told
    wanted = (box for box in boxes.values() if key(told.question or "") in key(box.contest))
    first = next(wanted, boxes[min(boxes)])
    columns = [j for j in boxes if boxes[j].contest == first.contest]
    headings = [table.headings[j] for j in columns]
    if told.shape == "ranking" or not first.rank or all(map(_CLEAR_BALLOT.fullmatch, headings)):
        return True, False

    lines = [
        marked for row in table.rows if (marked := [boxes[j] for j in columns if is_marked(row[j])])
    ]
    few = 3 * FEW * len(lines)
    are_rankings = sum(not is_ranking([box.rank for box in line]) for line in lines) <= few
    crosses_max = len(columns) if table.kind in "as" else table.seats
    are_crosses = sum(len(line) > crosses_max for line in lines) <= few
    # Unlike "choice", this word hardly ever names an option.
    says_rank = all(map(rank_in_header, headings)) and bool(re.search(r"\brank", key(headings[0])))

    if (has_ids and first.contest) or (says_rank and are_rankings and table.kind in "rv"):
        return True, False
    if (told.shape == "grid" or told.numbers == "marks") and are_crosses:
        return False, True
    if table.kind in "as" and not (has_ids or says_rank):
        return False, True  # one workshop for each session, as in "Yoga 1", looks like a ranking
    return are_rankings or says_rank, are_crosses or not are_rankings


def _contests(table: Columns, boxes: dict[int, _Box], *, is_doubtful: bool) -> Iterator[Option]:
    """Yields a reading for each contest that the user may mean. Raises UnreadableTable."""
    used = [j for j in sorted(boxes) if j not in table.ignored]
    contests = [*dict.fromkeys(boxes[j].contest for j in used)]
    wanted = key(table.told.question or "")
    chosen = [one for one in contests if wanted in key(one)]
    for contest in [one for one in chosen if wanted == key(one)] or chosen:
        columns = [j for j in used if boxes[j].contest == contest]
        ranks = tuple(boxes[j].rank for j in columns)
        layout = table.question(contest) if len(contests) > 1 else Decision(LAYOUT, "")
        if is_doubtful:
            text = f"{layout.text}, where " if layout.text else ""
            text += "the numbers in the headings are ranks"
            layout = Decision(LAYOUT, text, ("shape=ranking", *layout.read))

        names = tuple(boxes[j].name for j in columns)
        fields = {"names": names, "ranks": ranks, "numbers": "marks", "question": contest}
        option = table.option("grid", columns, Level.PROVEN, layout, **fields)
        if method := _other_method(table, contest, ranks, is_chosen=len(chosen) == 1):
            kind = "rankings" if any(ranks) else "crosses"
            decision = Decision("the method", f"its {kind} are counted by {method}", (), method)
            option = replace(option.changed(decision), needs_consent=True)
        yield from table.with_counts(option)


def _other_method(table: Columns, contest: str, ranks: Sequence[int], *, is_chosen: bool) -> str:
    """Returns a method for these ballots if the user's does not fit. Raises UnreadableTable."""
    if any(ranks):
        fits = table.kind == "r" or table.method == "plurality"
        return "" if fits else usual_method(table.seats)
    if table.kind in "av":
        return ""
    seats = _VOTE_FOR.search(contest)
    if seats and seats[1] != f"{table.seats}" and is_chosen:
        raise UnreadableTable(
            f"is a cast vote record with crosses for {contest!r}; count it with --method "
            f"plurality --seats {seats[1]}"
        )
    return "plurality"
