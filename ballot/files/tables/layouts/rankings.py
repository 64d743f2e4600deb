"""Tables whose lines name candidates in order of preference, one in each cell."""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import product

from ballot.files.sheets.cells import key, kind_of, rank_in_header
from ballot.files.tables.headings import NOBODY, asks_for_vote, numbered
from ballot.files.tables.kinds import FEW, VOTES, is_year, kind, mostly
from ballot.files.tables.layouts.columns import Columns
from ballot.files.tables.layouts.grid import stray_columns
from ballot.files.tables.layouts.numbers import with_numbers
from ballot.files.tables.readings import Level, Option


def names_below_names(table: Columns) -> Iterator[Option]:
    """Yields the readings in which the headings list the candidates, and the cells repeat them."""
    untitled = [j for j in table.free if table.headings[j]]
    for title, group in (table.groups(table.free) or {"": untitled}).items():
        names = {j: table.pairs[j][1] for j in group}
        listed = {key(name) for name in names.values() if kind(name) != "number"}
        chosen = listed & set[str]().union(*(table.names[j] for j in group))
        lines = [row for row in table.rows if any(key(row[j]) in listed for j in group)]
        if len(lines) <= FEW * len(table.rows):
            continue

        def has_names(j: int, listed: set[str] = listed, lines: list[list[str]] = lines) -> bool:
            cells = [row[j] for row in lines if kind(row[j]) != "empty"]
            others = [cell for cell in cells if key(cell) not in listed]
            if not table.meanings[j]:  # some voters make crosses instead
                others = [cell for cell in others if kind(cell) != "mark"]
            return len(others) * 2 <= len(cells) or [*map(kind, others)] == ["text"]

        sure = [j for j in group if title or j in table.sure or key(names[j]) in chosen]
        columns = [j for j in group if j in sure or (has_names(j) and not table.meanings[j])]
        texts = [cell for j in columns for cell in table.cells[j] if kind(cell) not in VOTES]
        fits = all(map(has_names, columns)) and not mostly(key(c) not in listed for c in texts)
        # Below a candidate called X or Yes, the same word can be a cross.
        are_marks = all(kind(name) == "mark" for name in chosen)
        is_exact = any(cell in names.values() for j in columns for cell in table.cells[j])
        if len(columns) < 2 or not fits or (are_marks and not is_exact):
            continue

        level = Level.POSSIBLE if are_marks and len(chosen) == 1 else Level.PROVEN
        stray = stray_columns(table, columns)
        option = table.grid("grid", columns, level, title, stray=stray, has_names=True)
        for counted in table.with_counts(option):
            yield from with_numbers(table, counted)


def rankings(table: Columns) -> Iterator[Option]:
    """Yields the readings with a column for each rank."""
    if table.kind == "s":
        return
    if table.given:
        has_names = any(table.kinds[j] == "text" for j in table.given) and len(table.given) > 1
        says_ranks = all(rank_in_header(table.headings[j]) for j in table.given)
        if table.told.shape or has_names or says_ranks:
            level = Level.PROVEN if has_names else Level.POSSIBLE
            yield from _options(table, table.free, level)
        return

    found = [*_by_headings(table)]
    yield from found or _by_names(table)


def _options(table: Columns, columns: list[int], level: Level, title: str = "") -> Iterator[Option]:
    first, *others = map(table.name, columns)
    text = f"a column for each rank, from {first} to {others[-1]}" if others else ""
    layout = table.question(title) if title else table.layout("ranking", columns, text)
    return table.with_counts(table.option("ranking", columns, level, layout, question=title))


# --- headings such as "2nd choice" or "Chair 2" --------------------------------------------------


def _by_headings(table: Columns) -> Iterator[Option]:
    groups = _numbered_groups(table)
    taken = {j for ranks in groups for j in ranks.values()}
    for ranks in groups:
        columns = [ranks[n] for n in sorted(ranks)]
        linked = [j for j in table.free if j not in columns and _may_continue(table, j, columns)]
        beside = sorted({min(columns) - 1, max(columns) + 1}.intersection(linked) - taken)
        says_ranks = all(rank_in_header(table.headings[j]) for j in columns)
        level = _level_of_numbered(table, columns, says_ranks=says_ranks)
        is_inside = any(min(one.values()) < columns[0] < max(one.values()) for one in groups)
        if level is None or (is_inside and len(columns) == 1):
            continue

        orders = [columns]
        if min(ranks) == 2:  # the first rank can have a heading such as "Favourite"
            j = min(columns) - 1
            is_first = j in table.free and table.kinds[j] == "text" and (says_ranks or columns[1:])
            before = [j] if is_first and table.meanings[j] != "voter" else []
            orders = [[j, *columns] for j in beside or before]
        else:
            orders += [[j, *columns] if j < min(columns) else [*columns, j] for j in beside]
            # A heading with a typing error leaves a gap.
            between = [j for j in linked if min(columns) < j < max(columns)]
            if between and max(ranks) > len(ranks):
                orders.insert(0, sorted([*columns, *between]))
            if not says_ranks and columns != sorted(columns):
                orders.insert(0, sorted(columns))

        # With this title, `--read question=` selects these columns.
        is_labelled = table.headings[columns[0]] == table.label(columns[0])
        title = table.pairs[columns[0]][0] or table.headings[columns[0]] * is_labelled
        for order in orders:
            yield from _options(table, order, level, title if groups[1:] and not orders[1:] else "")


def _numbered_groups(table: Columns) -> list[dict[int, int]]:
    """Returns the columns of each question by their number, if the numbers have no gaps."""
    groups: dict[tuple[str, str], list[dict[int, int]]] = {}
    for j in table.free:
        numbers, words = numbered(table.headings[j])
        if not numbers or is_year(table.headings[j]) or table.kinds[j] == "data":
            continue
        same = groups.setdefault((table.above[j], words), [{}])
        if numbers[-1] in same[-1]:  # another question has the same headings
            same.append({})
        same[-1][numbers[-1]] = j
    return [
        ranks
        for same in groups.values()
        for ranks in same
        if min(ranks) <= 2 and max(ranks) <= len(ranks) + 1 + len(table.ignored)
        if any(table.cells[j] for j in ranks.values())
        if len(ranks) > 1 or 2 in ranks
    ]


def _level_of_numbered(table: Columns, columns: list[int], *, says_ranks: bool) -> Level | None:
    """Returns the evidence that numbered columns are ranks, or None if they cannot be."""
    names = set[str]().union(*(table.names[j] for j in columns))
    marks = {name for name in names if kind_of(name) == "mark"}
    if any(kind(name) == "text" for name in names) or (len(marks) > 1 and says_ranks):
        if says_ranks:
            return Level.PROVEN
        is_ranking = _linked(table, columns) and not _has_own_names(table, columns)
        return Level.PROVEN if is_ranking else Level.POSSIBLE

    # Candidates can be numbers, or letters such as N and X. But so can votes in a grid.
    if not says_ranks or "0" in names or len(names) < 2 or _has_repeats(table, columns):
        return None
    is_ordinal = all(table.headings[j][0].isdecimal() and " " in table.headings[j] for j in columns)
    return Level.PROVEN if is_ordinal else Level.POSSIBLE  # "2nd choice" is no candidate's name


def _may_continue(table: Columns, j: int, columns: list[int]) -> bool:
    """Returns whether a neighbouring column can be a further rank, whatever its heading."""
    if table.meanings[j] and table.lists_voters(j):
        return False
    rows = [row for row in table.rows if kind(row[j]) != "empty"]
    repeats = sum(key(row[j]) in (key(row[i]) for i in columns) for row in rows)
    is_linked = any(table.names[j] & table.names[i] for i in columns)
    return is_linked and repeats <= max(FEW * len(rows), len(rows) > 2)


# --- other headings, or none ---------------------------------------------------------------------


def _by_names(table: Columns) -> Iterator[Option]:
    """Yields neighbouring columns that share names. Each may also be a question of its own."""
    for texts in _runs(table):
        run = texts[1:] if _has_voters(table, texts[0], _linked(table, texts)) else texts
        level = _level_of_run(table, run) if len(run) > 1 else None
        if level is None:
            continue

        # An outer column can have the voters, a town, or remarks.
        firsts, lasts = {run[0]: None}, {run[-1]: None}
        if (linked := _linked(table, run)) and not _begins_with_all(table, run):
            may_be_voters = table.is_unique(run[0]) and len(table.rows) > len(run) > 2
            firsts[run[1] if may_be_voters else linked[0]] = None
            lasts[linked[-1]] = None
        for first, last in product(firsts, lasts):
            if len(columns := [j for j in run if first <= j <= last]) > 1:
                yield from _options(table, columns, level)


def _level_of_run(table: Columns, run: list[int]) -> Level | None:
    """Returns the evidence that neighbouring columns are ranks, or None if they cannot be."""
    if table.told.shape == "ranking":
        return Level.POSSIBLE
    is_linked = bool(_linked(table, run))
    has_headings = any(table.headings[j] for j in run[1:])
    has_remarks = table.headings[run[0]] and table.kind == "v"
    if not is_linked and (has_headings or has_remarks):
        return None

    has_crosses = any([row[j] for j in run].count("x") > 1 for row in table.rows)
    if has_crosses or (has_headings and _has_repeats(table, run)):
        return Level.WEAK
    is_list = not has_headings and (is_linked or _begins_with_all(table, run))
    return Level.PROVEN if is_list or table.told.numbers in ("ranks", "marks") else Level.POSSIBLE


def _begins_with_all(table: Columns, columns: Sequence[int]) -> bool:
    """Returns whether the first of several lines has all the names in these columns."""
    first = {*map(key, table.rows[0])}
    return len(table.rows) > 1 and all(table.names[j] <= first for j in columns)


def _has_voters(table: Columns, j: int, linked: Sequence[int]) -> bool:
    """Returns whether a first column is about the voters, and cannot have their first choices."""
    if table.meanings[j] and not asks_for_vote(table.headings[j]):
        return j not in linked or table.lists_voters(j)
    # Only a favourite or two can be first on some ballots, and on no other ballot at all.
    return j not in linked and (table.lists_voters(j) or (bool(linked) and len(table.names[j]) > 2))


def _runs(table: Columns) -> Iterator[list[int]]:
    """Yields the neighbouring columns with names. One with a heading must share some."""
    texts = [j for j in table.free if table.kinds[j] == "text"]
    names = set[str]().union(*(table.names[j] for j in texts))
    # A candidate can be called X, or Si. Without headings, X and N can be the only ones.
    letters = [j for j in table.free if {"x", "n"} <= table.names[j] and not table.heading]
    shared = [j for j in table.free if table.names[j] & names or j in letters]
    marks = [j for j in shared if table.kinds[j] == "mark"]
    texts = sorted([*texts, *marks])
    if table.told.shape == "ranking":
        named = [j for j in texts if not table.meanings[j] or asks_for_vote(table.headings[j])]
        yield from [named or texts] if texts else []
        return

    run: list[int] = []
    for j in texts:
        is_next = run and not any(table.cells[i] for i in table.free if run[-1] < i < j)
        shares = any(table.names[j] & table.names[i] for i in (*run, j + 1) if i in texts)
        if run and not (is_next and (shares or not table.headings[j])):
            yield run
            run = []
        run.append(j)
    if run:
        yield run


def _linked(table: Columns, columns: Sequence[int]) -> list[int]:
    """Returns the columns that share a text with another of them."""
    uses = Counter(name for j in columns for name in table.names[j])
    return [j for j in columns if any(uses[name] > 1 for name in table.names[j])]


def _has_repeats(table: Columns, columns: Sequence[int]) -> bool:
    """Returns whether many lines have a name twice, which a ranking has only by mistake."""
    lines = ([key(row[j]) for j in columns if kind(row[j]) != "empty"] for row in table.rows)
    chosen = ([name for name in line if name not in NOBODY] for line in lines)
    return sum(len({*line}) < len(line) for line in chosen) > 2 * FEW * len(table.rows)


def _has_own_names(table: Columns, columns: Sequence[int]) -> bool:
    """Returns whether a name often comes first and never later, as if it ran for another office."""
    first, *others = columns
    later = set[str]().union(*(table.names[j] for j in others))
    rows = (row for row in table.rows if any(row[j] for j in others))
    own = Counter(key(row[first]) for row in rows if key(row[first]) not in later)
    return max(own.values(), default=0) > max(1, FEW * len(table.rows))
