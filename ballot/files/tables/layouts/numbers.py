"""Lists the meanings that the numbers in a table can have: ranks, scores, marks or candidates."""

import re
from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from ballot.files.formats.plain import usual_method
from ballot.files.sheets.cells import key, kind_of, number
from ballot.files.tables.kinds import FEW, SCORES, kind, mostly, value
from ballot.files.tables.layouts.columns import Columns
from ballot.files.tables.questions import Numbers
from ballot.files.tables.readings import Decision, Option

NUMBERS = "what the numbers mean"
MARKS = "how the marks are counted"

_UNIT = re.compile("point|star")
"""The units that `number` accepts after a score, as in "3 stars"."""

type Meaning = tuple[Numbers, Decision]

_RANKS: Meaning = ("ranks", Decision(NUMBERS, "1 is the best rank", ("ranks",)))
_SCORES: Meaning = ("scores", Decision(NUMBERS, "they are scores", ("scores",)))
_MARKS: Meaning = ("marks", Decision(NUMBERS, "any number is a vote", ("marks",)))
_FIRSTS: Meaning = ("ranks", Decision(NUMBERS, "only a 1 is a vote", ("ranks",)))
_HIGHEST: Meaning = (
    "highest-best",
    Decision(NUMBERS, "the highest number is the best rank", ("highest-best",)),
)
_CANDIDATES: Meaning = (
    "candidate-numbers",
    Decision(NUMBERS, "each number stands for a candidate", ("candidate-numbers",)),
)
_AS_STAR: Meaning = ("scores", Decision(NUMBERS, "they are scores for STAR", ("scores",), "star"))
_AS_APPROVAL: Meaning = ("marks", Decision(MARKS, "each mark is a vote", (), "approval"))
_AS_PLURALITY: Meaning = ("marks", Decision(MARKS, "each ballot has one vote", (), "plurality"))


def is_ranking(numbers: Sequence[int]) -> bool:
    """Returns whether these are the ranks from 1 on, each once."""
    return sorted(numbers) == [*range(1, len(numbers) + 1)]


def with_numbers(
    table: Columns, option: Option, lines: Sequence[Sequence[str]] = ()
) -> Iterator[Option]:
    """Yields the option with each meaning of its numbers. `lines` has the cells of each ballot."""
    if table.told.numbers:
        yield replace(option, reading=replace(option.reading, numbers=table.told.numbers))
        return
    if not lines:  # those of a grid, unless they have names in place of numbers
        names = {key(name) for name in option.reading.names if kind(name) != "number"}
        rows = ([row[j] for j in option.reading.columns] for row in table.rows)
        lines = [cells for cells in rows if names.isdisjoint(map(key, cells))]
    is_form = any(table.pairs[j][0] for j in option.reading.columns)
    for numbers, decision in _meanings(table, lines, () if is_form else option.reading.names):
        found = option.changed(decision, numbers=numbers)
        yield replace(found, needs_consent=True) if decision.method else found


def _meanings(
    table: Columns, lines: Sequence[Sequence[str]], names: Sequence[str]
) -> list[Meaning]:
    """Returns the plausible meanings, the likeliest first. `names` are those of a typed table."""
    given = [numbers for cells in lines if (numbers := [*filter(None, map(value, cells))])]
    width = len(lines[0]) if lines else 0
    as_ranks = Decision(NUMBERS, "they are ranks", ("ranks",), usual_method(table.seats))

    if table.kind in "av":
        if not mostly(max(numbers) > 1 for numbers in given):
            return [_MARKS]
        return [_FIRSTS, _MARKS, ("ranks", as_ranks), _AS_STAR]

    has_crosses = mostly(
        kind_of(cell) in ("mark", "no")
        for cells in lines
        for cell in cells
        if kind_of(cell) != "blank"
    )
    several = sum(len(numbers) > 1 for numbers in given)
    has_ones = max(map(max, given), default=0) == 1 and several > FEW * len(given)
    if has_crosses or (has_ones and table.kind == "r" and table.method != "schulze"):
        return [_AS_APPROVAL, _AS_PLURALITY] if several else [_AS_PLURALITY]

    if table.kind == "s":
        are_complete = all(len(numbers) == width and is_ranking(numbers) for numbers in given)
        is_ranked = are_complete and width > 2 and len(given) > 2
        return [_SCORES, ("ranks", as_ranks)] if is_ranked else [_SCORES]
    if not given:
        return [_RANKS]

    has_units = mostly(_UNIT.search(key(cell)) for cells in lines for cell in cells if number(cell))
    if has_units or (names and all("point" in key(name) for name in names)):
        return [_HIGHEST, _RANKS, _AS_STAR]
    if option := _with_candidate_numbers(lines, given, width) if names else []:
        return option
    if _may_be_scores(given, width, has_ties=table.method == "schulze"):
        are_stars = mostly({"0", "5"} <= {*cells} for cells in lines)
        return [_AS_STAR, _HIGHEST, _RANKS] if are_stars else [_RANKS, _HIGHEST, _AS_STAR]
    return [_RANKS]


def _with_candidate_numbers(
    lines: Sequence[Sequence[str]], given: Sequence[list[int]], width: int
) -> list[Meaning]:
    """Returns the meanings if the numbers can stand for candidates in order of preference.

    Such lines are filled from the left, and short ones skip numbers. A ranking may also be filled
    from the left, but it skips none.
    """
    for cells in lines:
        numbers = [n for cell in cells if (n := number(cell))]
        is_list = [*map(number, cells[: len(numbers)])] == numbers
        if not is_list or len({*numbers}) < len(numbers) or max(numbers, default=0) > width:
            return []

    short = [numbers for numbers in given if len(numbers) < width]
    gapped = [numbers for numbers in short if not is_ranking(numbers)]
    if len(gapped) * 2 > len(short) and len(gapped) > max(3, FEW * len(given)):
        return [_CANDIDATES]  # no electorate makes so many mistakes
    return [_RANKS, _CANDIDATES] if gapped else []


def _may_be_scores(given: Sequence[list[int]], width: int, *, has_ties: bool) -> bool:
    """Returns whether most lines are unlike a ranking, so that the highest number may be best."""

    def share_first(numbers: list[int]) -> bool:
        first = numbers.count(1)
        return first * 2 > width and all(n == 1 or n > first for n in numbers)

    best, times = Counter(map(max, given)).most_common(1)[0]
    return (
        mostly(1 not in numbers for numbers in given)
        or mostly(map(share_first, given))
        or (not has_ties and mostly(len({*numbers}) < len(numbers) for numbers in given))
        or (best > width and best in SCORES and times * 2 > len(given))
    )
