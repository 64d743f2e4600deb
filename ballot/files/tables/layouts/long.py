"""Tables with a line for each rank, score or mark, so that several lines form one ballot."""

from collections.abc import Iterator
from itertools import groupby, product

from ballot.files.sheets.cells import rank_in_header
from ballot.files.tables.headings import words_of
from ballot.files.tables.kinds import DATE, FEW, VOTES, kind, value
from ballot.files.tables.layouts.columns import Columns
from ballot.files.tables.layouts.numbers import with_numbers
from ballot.files.tables.layouts.words import DIFFERENT_MAX, with_words
from ballot.files.tables.readings import SHAPES, Level, Option

COLUMNS_MAX = 12
"""At most this many columns are tried as the voter, and as the choice."""

_VOTER_WORDS = words_of("ballot voter member cvr id")
_CHOICE_WORDS = words_of("choice candidate option vote")
_VALUE_WORDS = words_of("rank position preference score rating answer vote")


def long_tables(table: Columns) -> Iterator[Option]:
    """Yields the readings with columns for the voter, the choice, and its value."""
    proven = [*_by_headings(table)] if not table.given else []
    for columns in proven or _by_cells(table):
        text = f"a line for each choice of each {table.name(columns[0])}"
        layout = table.layout("long", columns, text if not proven else SHAPES["long"])
        option = table.option("long", columns, Level.PROVEN if proven else Level.POSSIBLE, layout)
        for counted in table.with_counts(option):
            for one in _by_contest(table, counted):
                yield from _with_values(table, one)


def _by_headings(table: Columns) -> Iterator[tuple[int, ...]]:
    """Yields the columns that headings such as `ballot_id,rank,choice` name."""
    unranked = [j for j in table.free if not rank_in_header(table.headings[j])]
    words = {j: words_of(table.headings[j]) for j in unranked}
    values = [j for j in words if words[j] & _VALUE_WORDS and table.kinds[j] in VOTES]
    texts = [j for j in words if table.kinds[j] == "text"]
    choices = [j for j in texts if words[j] & _CHOICE_WORDS]
    choices = choices or [j for j in texts if words[j] == {"name"}]
    voters = [j for j in words if words[j] & _VOTER_WORDS and j not in (*values, *choices)]
    if not voters or len(values) != 1 or len(choices) != 1:
        return

    voter = min(voters, key=lambda j: len(table.names[j]))  # another one can number the lines
    are_firsts = all(value(cell) == 1 for cell in table.cells[values[0]]) and table.kind == "r"
    is_sample = len(table.rows) < table.lines[-1] // 2
    if not table.is_unique(voter) or are_firsts or is_sample:
        yield voter, choices[0], values[0]


def _by_cells(table: Columns) -> Iterator[tuple[int, ...]]:
    """Yields the possible columns of voter, choice and value. No voter repeats a choice."""
    is_told = table.told.shape == "long"
    if table.given:
        if is_told and len(table.given) in (2, 3):
            voter, *others = table.given
            yield voter, *sorted(others, key=lambda j: table.kinds[j] == "number")
        return

    def is_sorted(j: int) -> bool:
        return len([*groupby(table.columns[j])]) == len(table.names[j])

    most = len(table.rows) - 1 if is_told else (1 - 2 * FEW) * len(table.rows)
    full = [j for j in table.free if all(table.columns[j]) and len(table.names[j]) <= most]
    full = [j for j in full if not rank_in_header(table.headings[j])]
    voters = [j for j in full if table.meanings[j] != "count"][:COLUMNS_MAX]
    names = [j for j in full if table.kinds[j] == "text"][:COLUMNS_MAX]
    for voter, name in product(voters, names):
        may_follow = table.meanings[voter] == "voter" and not is_sorted(name)
        pairs = {*zip(table.columns[voter], table.columns[name], strict=True)}
        if len(pairs) < (1 - FEW * is_told) * len(table.rows) or voter == name:
            continue
        if (voter > name and not may_follow) or table.names[voter] & table.names[name]:
            continue

        others = [j for j in table.free if j not in (voter, name) and not table.meanings[j]]
        others = [j for j in others if table.cells[j] and not table.is_series(j)]
        numbers = [j for j in others if table.kinds[j] in VOTES]
        words = [j for j in others if len(table.names[j]) <= min(most, DIFFERENT_MAX)]
        # A spreadsheet saves the times of a form without seconds, so that voters share them.
        is_list = is_sorted(voter) and not DATE.fullmatch(table.columns[voter][0])
        is_list = is_list and table.kind in "ra" and len(others) < 2
        if len(numbers) == 1 or (not numbers and (is_told or is_list)):
            yield voter, name, *(numbers or words)[:1]


def _by_contest(table: Columns, option: Option) -> Iterator[Option]:
    """Yields the whole table, and each contest if a column can name the contest of each line."""
    voter, name, *_ = option.reading.columns
    found: dict[int, dict[str, dict[str, object]]] = {}
    for j in table.all:
        if j in option.reading.columns or j in table.ignored or table.kinds[j] != "text":
            continue
        pairs = {*zip(table.columns[voter], table.columns[j], strict=True)}
        is_about_voter = len(pairs) == len({*table.columns[voter]}) and not table.told.question
        if not is_about_voter and len(table.names[j]) <= len(table.names[name]):
            found[j] = {one: {"contest": j} for one in table.cells[j]}
    return table.with_contests(option, found)


def _with_values(table: Columns, option: Option) -> Iterator[Option]:
    """Yields the option with each meaning of the numbers or words beside the names."""
    voter, name, *values = option.reading.columns
    cells = [cell for j in values for cell in table.cells[j]]
    if table.told.words or sum(kind(cell) == "text" for cell in cells) > len(cells) * FEW:
        yield from with_words(table, option, [*dict.fromkeys(cells)])
        return

    says_rank = any(words_of(table.headings[j]) & {"rank", "preference"} for j in values)
    if not values or (says_rank and table.kind != "s" and not table.told.numbers):
        yield option
        return
    ballots: dict[str, list[str]] = {}
    for row in table.rows:
        ballots.setdefault(row[voter], []).append(row[values[0]])
    width = len(table.names[name])
    lines = [[*line, *[""] * (width - len(line))] for line in ballots.values()]
    yield from with_numbers(table, option, lines)
