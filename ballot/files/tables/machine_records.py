"""Reads cast vote records, which have a column of 0 and 1 for each box on the ballot paper.

Their ids and flags look like marks too, so only the headings can say where the votes are.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple

from ballot.files.sheets.cells import WORDS_MAX, key, kind_of, number, rank_in_header
from ballot.files.tables.headings import meaning_of, questions_and_names
from ballot.files.tables.marked_columns import chosen_question
from ballot.files.tables.questions import Answer, Doubt, UnreadableTable
from ballot.files.tables.roles import FEW, HEAD_ROWS_MAX, Body, Reading, SourceTable, mostly

_CLEAR_BALLOT = re.compile(
    r"Choice_\d+_\d+:(?P<contest>.+?):(?:(?P<rank>\d{1,2}):)?"
    r"(?P<seats>(?:Vote For|Number of Winners) \d+):(?P<name>.+):[^:]*",
    re.IGNORECASE,
)
_NUMBER_AT_END = re.compile(r"(.*[^\W\d].*?)[(\[\uff08_ :#-](\d{1,2})[)\]\uff09]?")
_EMPTY_BRACKETS = re.compile(r"[(\[] ?[)\]]")
_VOTE_FOR = re.compile(r"\(Vote For[= ](\d+)\)", re.IGNORECASE)
_MACHINE_IDS = {"cvrnumber", "tabulatornum", "imprintedid", "scancomputername"}
_BATCH_IDS = {"batchid", "batch id", "batch_id"}
"""Headings of batch numbers. Tellers use them too, so they prove less than a machine's ids."""

HEADING_CHARS_MAX = 300
"""A longer cell is not searched for a name and a rank."""

RANKINGS_MIN = 8
"""With fewer ranked lines than this, crosses may look like rankings by chance."""


class _Box(NamedTuple):
    """The meaning of a mark in one column. `rank` is 0 in a contest with crosses."""

    contest: str
    name: str
    rank: int


@lru_cache(WORDS_MAX)
def is_marked(cell: str) -> bool | None:
    """Returns whether a box is marked, or None if the cell contains something else."""
    cell = cell.removeprefix("=").strip('"')  # Dominion writes ="1" for spreadsheets
    kind = kind_of(cell)
    if kind == "mark" or number(cell) == 1:
        return True
    if kind in ("blank", "no") or number(cell) == 0:
        return False
    return None


def read_record(table: SourceTable) -> Reading | None:
    """Returns the reading of one contest of a cast vote record, or None. Raises UnreadableTable."""
    told = table.told
    if table.given or told.words or told.turned or told.shape not in (None, "grid", "ranking"):
        return None

    top = table.rows[: min(HEAD_ROWS_MAX, len(table.rows) - 1)]
    with_ids = [i for i, row in enumerate(top) if _MACHINE_IDS & {*map(key, row)}]
    for head in range(len(top)):
        boxes = _boxes(table, head, has_ids=bool(with_ids))
        if not boxes:
            continue

        # Dominion has the headings of its ids, and the parties, below the names.
        body = Body(table, head, max([head, *with_ids]) + 1)
        if with_ids:
            ids = top[with_ids[0]]
            body.headings = tuple(top[head][j] or ids[j] for j in table.all)
        if not _has_marks(body, boxes):
            continue

        machine = {j for j in table.all if key(body.headings[j]) in _MACHINE_IDS | _BATCH_IDS}
        if _are_ranks(body, boxes, has_ids=bool(with_ids), has_batches=bool(machine)):
            return _read_contest(body, boxes)
        table.form.aside |= machine  # batch 1 would be a cross on every ballot
    return None


def _boxes(table: SourceTable, head: int, *, has_ids: bool) -> dict[int, _Box]:
    """Returns the box of each column, if the row `head` names the candidates."""
    contests: dict[str, dict[int, _Box]] = {}
    above = ""
    for j, cell in enumerate(table.rows[head]):
        if head and j:  # the first column can have a title
            above = table.rows[head - 1][j] or above
        if cell and len(cell) <= HEADING_CHARS_MAX:
            box = _box(" ".join(cell.split()), above)
            if box and (box.rank or has_ids or _CLEAR_BALLOT.fullmatch(cell)):
                contests.setdefault(box.contest, {})[j] = box

    found: dict[int, _Box] = {}
    for boxes in contests.values():
        is_known = all(_CLEAR_BALLOT.fullmatch(table.rows[head][j]) for j in boxes)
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


def _has_marks(body: Body, boxes: dict[int, _Box]) -> bool:
    return mostly(all(is_marked(row[j]) is not None for j in boxes) for row in body.rows)


def _are_ranks(body: Body, boxes: dict[int, _Box], *, has_ids: bool, has_batches: bool) -> bool:
    """Returns whether the numbers are ranks. "Monday (2)" can also be an option in a poll.

    Unless the user or the headings settle it, no fewer lines may speak for ranks than for options,
    and at most 30% of the marked lines for options. Plurality needs more evidence without batches
    or headings of ranks: 80% valid rankings, `RANKINGS_MIN` lines that speak for ranks, and
    more lines with too many crosses than lines that speak for options.

    Sets `has_two_readings` of the table if the lines also allow the opposite.
    """
    table, told = body.table, body.table.told
    wanted = (box for box in boxes.values() if key(told.question or "") in key(box.contest))
    first = next(wanted, boxes[min(boxes)])
    columns = [j for j in boxes if boxes[j].contest == first.contest]
    headings = [body.headings[j] for j in columns]
    if told.shape == "ranking" or not first.rank or all(map(_CLEAR_BALLOT.fullmatch, headings)):
        return True

    # A line speaks for options if it is a valid ballot of the user's method, but no ranking.
    # It speaks for ranks if it has too many crosses for that method, or is a real ranking.
    takes_ranks = table.kind == "r" or table.method == "plurality"
    if table.kind == "r":
        crosses_max = 1
    elif table.method == "plurality":
        crosses_max = table.seats
    else:
        crosses_max = len(columns)
    ballots = 0
    faulty = 0
    repeats = 0
    overvoted = 0
    for_options = 0
    for_ranks = 0
    for row in body.rows:
        marked = [boxes[j] for j in columns if is_marked(row[j])]
        has_gap = sorted(box.rank for box in marked) != [*range(1, len(marked) + 1)]
        has_repeat = len({box.name for box in marked}) < len(marked)
        ballots += bool(marked)
        faulty += has_gap
        repeats += has_repeat
        overvoted += len(marked) > crosses_max
        if len(marked) <= crosses_max and (has_gap or has_repeat):
            for_options += 1
        else:
            for_ranks += len(marked) > 1

    few = 3 * FEW * ballots
    may_be_options = overvoted <= few or faulty > few
    says_options = told.shape == "grid" or told.numbers == "marks"
    names_ranks = all(map(rank_in_header, headings))
    # Unlike "choice", this word hardly ever names an option.
    says_rank = names_ranks and bool(re.search("(?<![a-z])rank", key(headings[0])))
    if says_rank and takes_ranks and (has_ids or has_batches or table.kind == "r"):
        table.has_two_readings = for_options > for_ranks
        return not (says_options and table.has_two_readings)
    if says_options and (may_be_options or not (has_batches or table.kind == "r")):
        return False

    if not takes_ranks:  # one workshop for each session, as in "Yoga 1", looks just like a ranking
        is_likely = has_ids or says_rank
    elif has_batches or (names_ranks and table.kind == "r"):
        is_likely = True
    elif names_ranks or table.kind == "r":
        is_likely = for_ranks > 0 and faulty <= few
    else:  # the user expects crosses, so the lines must leave no doubt
        is_clean = faulty + repeats <= 2 * FEW * ballots
        is_likely = is_clean and for_ranks >= RANKINGS_MIN and overvoted > for_options

    # If all crosses are under a 1, only the headings and the method are left to decide.
    wins_tie = takes_ranks and (has_ids or names_ranks or table.kind == "r")
    ranks_lead = for_ranks > for_options or (for_ranks == for_options and wins_tie)
    are_ranks = is_likely and for_options <= few and ranks_lead
    if are_ranks:
        table.has_two_readings = may_be_options and not says_rank
    else:
        table.has_two_readings = (ballots > 0 and faulty <= few) or 0 < for_options <= for_ranks
    return are_ranks


def _read_contest(body: Body, boxes: dict[int, _Box]) -> Reading | None:
    """Returns the reading of the only contest, or of the chosen one. Raises UnreadableTable."""
    table = body.table
    ignored = {*map(key, table.told.ignore)}
    used = [j for j in sorted(boxes) if ignored.isdisjoint((key(body.headings[j]), f"{j + 1}"))]
    contests = [*dict.fromkeys(boxes[j].contest for j in used)]
    wanted = key(table.told.question or "")
    if not any(wanted in key(contest) for contest in contests):
        return None
    contest = chosen_question(table, contests) if len(contests) > 1 else contests[0]

    columns = [j for j in used if boxes[j].contest == contest]
    ranks = tuple(boxes[j].rank for j in columns)
    _check_method(table, contest, ranks)

    no_counts = [j for j in table.all if j in boxes or meaning_of(body.headings[j]) != "count"]
    count = body.number_of_ballots(no_counts)
    return body.reading(
        "grid",
        columns,
        names=tuple(boxes[j].name for j in columns),
        ranks=ranks,
        numbers="marks",
        question=contest,
        count=count,
        out=body.end(columns, count, lambda cell: is_marked(cell) is not None),
    )


def _check_method(table: SourceTable, contest: str, ranks: Sequence[int]) -> None:
    """Raises UnreadableTable if the method needs another kind of ballot."""
    if any(ranks):
        if table.kind == "r" or table.method == "plurality":
            return
        problem = "This cast vote record contains rankings."
        offers = [Answer("by instant runoff", method="irv")]
        if table.has_two_readings:
            offers.append(Answer("as crosses for numbered options", ("shape=grid",)))
    else:
        if table.kind in "av":
            return
        seats = _VOTE_FOR.search(contest)
        if seats and seats[1] != "1":
            raise UnreadableTable(
                f"is a cast vote record with crosses for {contest!r}; count it with --method "
                f"plurality --seats {seats[1]}"
            )
        problem = f"This cast vote record contains crosses for {contest!r}."
        offers = [Answer("the most votes win", method="plurality")]
    raise UnreadableTable(Doubt(f"{problem} How should they be counted?", (*offers,), is_sure=True))
