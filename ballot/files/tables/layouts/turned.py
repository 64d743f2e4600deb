"""Recognises tables with a line for each candidate, and a column for each ballot or place."""

import re
from collections.abc import Sequence

from ballot.files.tables.frames import Frame
from ballot.files.tables.headings import meaning_of, names_candidates, numbered
from ballot.files.tables.kinds import VOTES, is_year, kind, mostly, value
from ballot.files.tables.layouts.columns import Columns
from ballot.files.tables.layouts.numbers import is_ranking
from ballot.files.tables.readings import Level

ROWS_MAX = 500
"""The most candidates in a turned table."""

_NUMBERED_VOTER = re.compile(r"(?:v|voter|ballot|judge|juror|member|respondent)\W*(?:\d+|\w)", re.I)


def names_column(frame: Frame) -> int:
    """Returns the column that can list the candidates: the first, unless that one numbers them."""
    return int(frame.is_series(0) and len(frame.all) > 2)


def turned_level(table: Columns) -> Level | None:
    """Returns the evidence that the lines are candidates and the columns ballots, or None."""
    first = names_column(table)
    columns = [j for j in table.free if j > first and table.cells[j]]
    columns = [j for j in columns if table.meanings[j] != "sum"]
    votes = [j for j in columns if table.kinds[j] in VOTES]
    has_counts = any(table.meanings[j] == "count" for j in table.all)
    is_list = table.kinds[first] == "text" and table.is_unique(first) and first in table.free
    if not is_list or has_counts or len(votes) < 2 or not 1 < len(table.rows) <= ROWS_MAX:
        return None

    headings = [table.headings[j] for j in votes]
    if all(map(_NUMBERED_VOTER.fullmatch, headings)):
        return Level.PROVEN
    is_named = names_candidates(table.headings[first])
    has_other_cells = any(j > votes[0] or table.kinds[j] == "data" for j in {*columns} - {*votes})
    if not is_named and (has_other_cells or any(table.pairs[j][0] for j in votes)):
        return None  # as in the export of a form

    ballots = [[*map(value, table.columns[j])] for j in votes]
    down = _valid_share(table, ballots)
    across = _valid_share(table, [*zip(*ballots, strict=True)])
    if down > max(across, 0.5):
        is_sure = table.kind == "r" and across < 0.5 and table.meanings[first] != "voter"
        return Level.PROVEN if is_sure else Level.POSSIBLE
    if is_named:
        return Level.POSSIBLE
    if down < across or down <= 0.5:
        return None

    has_dates = all(numbered(text)[0] or kind(text) == "data" for text in headings)
    has_ids = mostly(numbered(name)[0] and not is_year(name) for name in table.names[first])
    has_voters = bool(meaning_of(table.headings[first])) or not table.heading
    return None if has_dates or has_ids or has_voters else Level.POSSIBLE


def _valid_share(table: Columns, lines: Sequence[Sequence[int]]) -> float:
    """Returns the share of lines that are valid ballots of the method."""
    given = [[*filter(None, line)] for line in lines]
    if table.kind == "r":
        return sum(map(is_ranking, given)) / len(given)
    if table.kind == "v":
        return sum(sum(line) <= table.seats for line in given) / len(given)
    return 1.0
