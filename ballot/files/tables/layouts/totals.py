"""Tables with numbers of votes: a line for each candidate, or for each polling station."""

from collections.abc import Iterator
from itertools import groupby, product

from msgspec.structs import replace

from ballot.files.sheets.cells import key, kind_of, whole
from ballot.files.tables.headings import NOBODY, asks_for_vote, names_candidates, words_of
from ballot.files.tables.kinds import SCORES, VOTES, kind, mostly, names_in, value
from ballot.files.tables.layouts.columns import Columns
from ballot.files.tables.readings import LAYOUT, SHAPES, Decision, Level, Option


def tallies(table: Columns) -> Iterator[Option]:
    """Yields the readings with a name and a number of votes in each line."""
    is_told = table.told.shape == "tally"
    texts = [j for j in table.free if _may_list_candidates(table, j)]
    named = [j for j in texts if names_candidates(table.headings[j])]
    unknown = [j for j in texts if not table.meanings[j] or key(table.headings[j]) == "name"]

    numbers = [j for j in table.all if j not in table.ignored and _may_have_totals(table, j)]
    said = [j for j in numbers if table.meanings[j] == "count"]
    numbers = [*table.counts] or said or numbers

    lists = named[:1] or unknown or texts[: bool(is_told or said or table.counts)]
    for j, count in product(lists, numbers):
        says_votes = table.meanings[count] in ("count", "sum") or count in table.counts
        says_votes = says_votes or "votes" in words_of(table.headings[count])
        if j == count or not (table.is_unique(j) or is_told or (named and says_votes)):
            continue
        if any(table.names[j] & table.names[i] for i in texts if i != j) and not (named or is_told):
            continue  # candidates do not return in another column
        has_grid = any(table.kinds[i] in VOTES for i in table.free if i not in (j, count))
        if named and says_votes and (table.is_unique(j) or len(texts) > 1):
            level = Level.PROVEN
        elif named or says_votes or not (has_grid or asks_for_vote(table.headings[j])):
            level = Level.POSSIBLE
        else:
            level = Level.WEAK

        text = f"{SHAPES['tally']}, and names in {table.name(j)}" if len(texts) > 1 else ""
        layout = table.layout("tally", [j] if len(texts) > 1 else [], text)
        if table.kind == "s":
            layout = layout._replace(method="plurality")
        option = table.option("tally", [j], level, layout)
        read = table.role(count, "count").read
        votes = Decision("which column has the votes", f"{table.name(count)} has the votes", read)
        yield from _by_contest(table, option.changed(votes, count=count))


def _may_list_candidates(table: Columns, j: int) -> bool:
    parts = [name for cell in table.names[j] for name in names_in([cell])]
    heading = table.headings[j]
    is_asked = asks_for_vote(heading) and not names_candidates(heading)
    has_lists = len({*parts}) < len(parts) or (is_asked and len(parts) > len(table.names[j]))
    has_lists &= table.told.shape != "tally" and (table.kind != "v" or table.seats > 1)
    is_answer = table.kinds.count("mark") == 1 and table.kinds[j] == "mark"
    is_option = table.kinds[j] == "text" or bool(table.cells[j] and names_candidates(heading))
    return j in table.sure or ((is_option or is_answer) and not has_lists)


def _may_have_totals(table: Columns, j: int) -> bool:
    if table.meanings[j] == "count" or "votes" in words_of(table.headings[j]):
        return mostly(whole(cell) is not None or kind(cell) == "number" for cell in table.cells[j])
    is_full = mostly(whole(cell) is not None for cell in table.columns[j])
    is_id = table.meanings[j] == "voter" or (j == 0 and table.is_series(j))
    return is_full and not is_id and not table.pairs[j][0]


def _by_contest(table: Columns, option: Option) -> Iterator[Option]:
    """Yields the whole tally, and each part of it if another column can name contests."""
    (names,) = option.reading.columns
    found: dict[int, dict[str, dict[str, object]]] = {}
    for j in table.all:
        is_text = table.kinds[j] == "text" or key(table.headings[j]) == "round"
        if j == names or j in table.ignored or not is_text or not table.columns[j][0]:
            continue
        cells: list[str] = []
        for cell in table.columns[j]:  # a contest can be named only in its first line
            cells.append(cell or cells[-1])
        contests = [*dict.fromkeys(cells)]
        is_sorted = len([*groupby(cells)]) == len(contests)
        is_about = "party" in words_of(table.headings[j]) or (table.meanings[j] and not is_sorted)
        if not is_about and 1 < len(contests) < len(cells):
            lines = dict(zip(table.lines, cells, strict=True))
            others = {one: {n for n in lines if lines[n] != one} for one in contests}
            found[j] = {one: {"out": table.out | others[one]} for one in contests}
    return table.with_contests(option, found)


def places(table: Columns) -> Iterator[Option]:
    """Yields the readings with each candidate's number of votes in each line."""
    is_motion = table.method == "motion"
    columns = [j for j in table.free if table.given or _has_votes_of_places(table, j)]
    sums = [j for j in columns if table.meanings[j] in ("sum", "count") and j not in table.sure]
    columns = [j for j in columns if j not in sums]
    named = [j for j in columns if j in table.sure or not _is_suspect(table, j, columns)]
    usual = [j for j in columns if j in named or not table.meanings[j]]
    if not named or not (table.told.shape == "places" or _may_be_places(table, usual)):
        return

    words = table.told.words.split(">") if table.told.words else []
    read: tuple[str, ...] = ("shape=places",)
    if is_motion and not words and not any(kind_of(table.headings[j]) == "mark" for j in named):
        words = [table.headings[j] for j in named[:2]]
        read += (f"words={'>'.join(words)}",)
    answers = dict(zip(map(key, words), ("Yes", "No", "Abstain") * is_motion, strict=False))
    layout = Decision(LAYOUT, SHAPES["places"], read, "plurality" if table.kind == "s" else "")

    doubtful = [j for j in columns if j not in named]
    for extra in ([], *([j] for j in doubtful)):
        chosen = sorted([*named, *extra])
        names = tuple(answers.get(key(table.headings[j]), table.headings[j]) for j in chosen)
        option = table.option("places", chosen, Level.POSSIBLE, layout, names=names)
        for j in doubtful:
            option = option.changed(table.role(j, "candidate" if j in extra else "ignore"))
        yield replace(option, needs_consent=table.told.shape != "places")


def _has_votes_of_places(table: Columns, j: int) -> bool:
    heading = table.headings[j]
    is_nobody = key(heading) in NOBODY and table.method != "motion"
    is_label = j == 0 and (table.is_series(j) or table.kinds[j] == "text")
    has_numbers = mostly(whole(cell) is not None for cell in table.cells[j])
    return bool(heading) and has_numbers and not is_nobody and not is_label


def _is_suspect(table: Columns, j: int, columns: list[int]) -> bool:
    """Returns whether a column may have the number of voters, and not a candidate's votes."""
    is_largest = all(2 * value(row[j]) >= sum(value(row[i]) for i in columns) for row in table.rows)
    is_outer = len(columns) > 2 and j in (columns[0], columns[-1])
    return table.method != "motion" and bool(table.meanings[j] or (is_outer and is_largest))


def _may_be_places(table: Columns, columns: list[int]) -> bool:
    """Returns whether several columns have numbers that are too high for ranks, scores or marks."""
    tops = sorted(max(map(value, table.cells[j]), default=0) for j in columns)
    has_candidates = names_candidates(table.headings[0]) and not table.sheet.is_turned
    if len(columns) < 2 or table.told.numbers or has_candidates:
        return False
    if table.kind == "s":  # somebody usually gives the best score
        return SCORES[1] < tops[-1] != SCORES[-1] and tops[-2] > SCORES[0]
    if table.kind == "r":
        return tops[-2] > max(SCORES[1], 2 * len(columns))
    return tops[-1] > 1
