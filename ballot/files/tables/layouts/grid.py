"""Tables with a column for each candidate, and ranks, scores or marks below the names."""

from collections.abc import Iterator, Sequence
from itertools import islice, product
from statistics import mode

from msgspec.structs import replace

from ballot.files.sheets.cells import key, kind_of, rank_in_header
from ballot.files.tables import headings
from ballot.files.tables.kinds import FEW, INVALID_LABELS, SCORES, VOTES, kind, mostly, value
from ballot.files.tables.layouts.columns import Columns
from ballot.files.tables.layouts.numbers import is_ranking, with_numbers
from ballot.files.tables.readings import Decision, Level, Option, quoted

VARIANTS_MAX = 256
"""Limits the combinations of doubtful columns. It is above the limit of readings, so reaching it
is an error."""

ROWS_COMPARED_MAX = 200
"""So many rows show whether some columns form rankings."""

type Roles = tuple[str, ...]

_YES: Roles = ("candidate",)
_NO: Roles = ("ignore",)
_RATHER_YES: Roles = ("candidate", "ignore")
_RATHER_NO: Roles = ("ignore", "candidate")


def grids(table: Columns) -> Iterator[Option]:
    """Yields the readings with a number or a mark for each candidate."""
    # Ignoring a ranked candidate would leave gaps, so that candidate is withdrawn instead.
    ignored = [j for j in table.ignored if {*map(kind, table.cells[j])} == {"number"}]
    ignored = ignored if table.kind == "r" else []
    pool = sorted(
        j for j in (*table.free, *ignored) if j in table.sure or _may_have_votes(table, j)
    )

    groups = table.groups([j for j in table.all if j in table.free or j in ignored])
    groups = {
        title: group
        for title, group in groups.items()
        if mostly(table.kinds[j] in VOTES for j in group if table.cells[j])
    }
    together = [j for group in groups.values() for j in group]
    if len(groups) > 1 and not _is_form(table) and not table.told.question:
        # The line above the names may have parties or months instead of questions.
        layout = table.layout("grid", together)
        for one in _of_columns(table, together, ""):
            yield replace(one, decisions=(layout, *one.decisions[1:]))
        if mostly(any(map(str.isdigit, table.headings[j])) for j in together):
            return

    mistyped = [j for j in pool if j not in together and table.headings[j].endswith("]")]
    for title, group in groups.items():
        yield from _of_columns(table, sorted([*group, *mistyped]), title)
    if not groups:
        yield from _of_columns(table, pool, "")


def _is_form(table: Columns) -> bool:
    """Returns whether a program has written the questions above the names, if there are any."""
    return not any(table.above) or table.headings[0] == headings.SURVEYMONKEY_ID or any(table.codes)


def _may_have_votes(table: Columns, j: int) -> bool:
    """Returns whether a column can be a candidate's, if need be with mistakes or without votes."""
    if not table.headings[j]:
        is_inside = any(table.headings[:j]) and any(table.headings[j:])
        return is_inside and table.kinds[j] in VOTES
    if table.kinds[j] == "empty":
        beside = table.kinds[max(0, j - 1) : j + 2]
        return not table.meanings[j] and ({*beside} == {"empty"} or not {*beside}.isdisjoint(VOTES))
    cells = table.cells[j]
    votes = sum(kind(cell) in VOTES or cell == table.headings[j] for cell in cells)
    return votes * 4 >= len(cells) and any(kind(cell) in VOTES for cell in cells)


def _of_columns(table: Columns, pool: list[int], title: str) -> Iterator[Option]:
    """Yields a reading for each choice of candidates among these columns."""
    judge = _Candidates(table, pool)
    is_sure = table.given or (title and _is_form(table))
    roles = {j: _YES if is_sure else judge.roles(j) for j in pool}
    mistyped = [j for j in pool if title and not table.pairs[j][0] and j not in table.sure]
    roles |= dict.fromkeys(mistyped, _RATHER_YES)
    gone = [j for j in pool if j in table.ignored and judge.completes_rankings(j)]
    roles |= {j: _YES if j in gone else _NO for j in pool if j in table.ignored}

    found: list[Option] = []
    for chosen in islice(product(*roles.values()), VARIANTS_MAX):
        columns = [j for j, role in zip(pool, chosen, strict=True) if role == "candidate"]
        doubtful = {j: role for j, role in zip(pool, chosen, strict=True) if len(roles[j]) > 1}
        if not any(table.kinds[j] in VOTES for j in columns) and not (columns and table.given):
            continue
        level = _level(table, columns, title)
        withdrawn = tuple(table.pairs[j][1] or f"Column {j + 1}" for j in gone)
        stray = stray_columns(table, columns)
        option = table.grid("grid", columns, level, title, stray=stray, withdrawn=withdrawn)
        for counted in table.with_counts(option, doubtful):
            for numbered in with_numbers(table, counted):
                found += _with_withdrawals(table, numbered)

    level = max((one.level for one in found), default=Level.WEAK)  # no variant beats another
    yield from (replace(one, level=level) for one in found)


def _level(table: Columns, columns: list[int], title: str) -> Level:
    top = max((value(cell) for j in columns for cell in table.names[j]), default=0)
    if len(columns) == 1:
        (j,) = columns
        is_name = not (table.meanings[j] or headings.asks_for_vote(table.headings[j]))
        is_alone = is_name and top <= 1 and table.kind in "av" and table.method != "motion"
        return Level.POSSIBLE if is_alone and not table.headings[j].endswith("?") else Level.WEAK
    if all(rank_in_header(table.pairs[j][1]) for j in columns):
        return Level.POSSIBLE

    fits_method = (top <= 1) == (table.kind in "av")
    are_rankings = table.kind == "r" and top > 1 and _mistakes(table, columns) < 0.5
    if (title and fits_method and _is_form(table)) or are_rankings:
        return Level.PROVEN
    are_totals = table.kind in "av" and top > max(SCORES[1], 2 * len(columns))
    are_others = not title and all(_is_suspect(table, j) for j in columns)
    return Level.WEAK if are_totals or are_others else Level.POSSIBLE


def _with_withdrawals(table: Columns, option: Option) -> list[Option]:
    """Returns the option with and without each candidate whose name says "withdrawn"."""
    found = [option]
    reading = option.reading
    told = {*map(key, table.told.withdrawn)}
    for j, name in zip(reading.columns, reading.names, strict=True):
        if headings.says_withdrawn(name) and key(name) not in told and j not in table.sure:
            topic = f"whether {quoted(name)} has withdrawn"
            yes = Decision(topic, f"{quoted(name)} has withdrawn", (f"withdrawn={name}",))
            no = Decision(topic, f"{quoted(name)} still stands", table.role(j, "candidate").read)
            found = [
                *(one.changed(yes, withdrawn=(*one.reading.withdrawn, name)) for one in found),
                *(one.changed(no) for one in found),
            ]
    return found


def stray_columns(table: Columns, columns: Sequence[int]) -> tuple[int, ...]:
    """Returns the columns to the right of all headings that have votes, and no counts or totals."""
    names = {key(table.headings[j]) for j in columns}
    last = max((j for j in table.all if table.headings[j]), default=-1)
    found = []
    for j in (j for j in table.free if j > last and j not in columns):
        cells = table.cells[j]
        is_full = len(cells) > (1 - FEW) * len(table.rows)
        is_high = is_full and max(map(value, cells)) > len(columns) + 1
        sums = (value(r[j]) == sum(value(r[i]) for i in columns) for r in table.rows if r[j])
        is_total = table.kinds[j] == "number" and len(columns) > 1 and all(sums)
        has_votes = any(kind(cell) in VOTES or key(cell) in names for cell in cells)
        found += [j] if has_votes and not (is_high or is_total) else []
    return tuple(found)


def _mistakes(table: Columns, columns: Sequence[int]) -> float:
    """Returns the share of lines whose numbers are not 1, 2, 3 and so on."""
    rows = table.rows[:: len(table.rows) // ROWS_COMPARED_MAX + 1]
    lines = [numbers for row in rows if (numbers := [n for j in columns if (n := value(row[j]))])]
    return sum(not is_ranking(numbers) for numbers in lines) / max(1, len(lines))


class _Candidates:
    """Judges which columns of an untitled grid can belong to candidates."""

    def __init__(self, table: Columns, pool: list[int]) -> None:
        self._table = table
        numbers = {j: sorted(map(value, table.cells[j]), reverse=True) or [0] for j in pool}
        self._tops = {j: each[int(FEW * len(each))] for j, each in numbers.items()}
        """The highest number in each column, apart from a few mistakes."""
        self._voted = [j for j in pool if table.kinds[j] in VOTES and not self._is_no_candidate(j)]
        self._highest = max(SCORES[1], 2 * len(self._voted)) if table.kind == "r" else SCORES[-1]
        core = [j for j in self._voted if j in table.sure or not _is_suspect(table, j)]
        core = core or self._voted
        self._core = [j for j in core if self._tops[j] <= self._highest] or core
        """The columns by which the others are judged."""
        while rest := [j for j in self._voted if j not in self._core]:
            best = min(rest, key=lambda j: _mistakes(table, [*self._core, j]))
            if not self.completes_rankings(best):
                break
            self._core.append(best)  # a candidate with a name such as Page

    def roles(self, j: int) -> Roles:
        """Returns the roles that a column can have, the likelier first."""
        table = self._table
        others = [i for i in self._core if i != j]
        is_suspect = _is_suspect(table, j)
        if j in table.sure or (j and _is_own_export(table)):
            return _YES
        if self._is_no_candidate(j):
            return _NO
        if table.kinds[j] == "text":
            return _NO if is_suspect else _RATHER_NO
        if table.kinds[j] == "empty" or not others:
            return _YES
        mistakes = sum(kind(cell) == "text" for cell in table.cells[j])
        if mistakes > max(1, FEW * len(table.rows)) and not min(others) < j < max(others):
            return _RATHER_YES
        if self.completes_rankings(j):
            return _YES

        fits, is_near = self._likeness(j, others)
        if is_suspect:
            is_ticked = headings.is_check(table.headings[j]) and all(map(value, table.columns[j]))
            return _RATHER_NO if fits and not is_ticked else _NO
        # A last column may be the tellers' verdict if it alone rejects ballots.
        rejects = [i for i in (*others, j) if INVALID_LABELS & {*map(key, {*table.columns[i]})}]
        may_tick_off = rejects == [j] and j > max(others) and mostly(map(value, table.columns[j]))
        return _YES if fits and not may_tick_off else _RATHER_YES if is_near else _NO

    def _likeness(self, j: int, others: list[int]) -> tuple[bool, bool]:
        """Returns whether a column is like the others, and whether it is nearly so."""
        table = self._table
        top = self._tops[j]
        theirs = max(self._tops[i] for i in others)
        is_number = table.kinds[j] == "number"
        if table.kind == "r" and max(top, theirs) > 1:
            without = _mistakes(table, others)
            with_it = _mistakes(table, [*others, j])
            is_near = is_number and (top <= self._highest or theirs > self._highest)
            if _is_suspect(table, j):  # only clean rankings can rule it out
                return is_near and not (without <= 2 * FEW < with_it - without), False
            without = min(without, _mistakes(table, [i for i in self._voted if i != j]))
            is_clear = table.rows[2:] or top > len(self._voted)  # two lines can tie by chance
            return is_near and not (with_it > 0.5 > FEW >= without and is_clear), is_near
        if table.kind == "s":
            scale = next((one for one in SCORES if one >= theirs), theirs)
            fits = table.kinds[j] == table.kinds[others[0]] and top <= scale
            return fits, top <= max(2 * scale, SCORES[1])
        if sum(self._tops[i] > 1 for i in others) * 2 >= len(others) + (not is_number):
            return is_number, is_number  # ranks, scores or totals
        own = _style(table.cells[j])
        styles = [style for i in others if (style := _style(table.cells[i]))]
        is_same = not own or styles.count(own) * 2 >= len(styles)
        return is_same and top <= 1, min(map(value, table.cells[j])) <= 1 or len(others) == 1

    def completes_rankings(self, j: int) -> bool:
        """Returns whether the rankings would have gaps without this column."""
        table = self._table
        others = [i for i in self._core if i != j]
        has_ranks = table.kind == "r" and table.told.numbers in (None, "ranks")
        return has_ranks and _mistakes(table, [*others, j]) < _mistakes(table, others) - FEW

    def _is_no_candidate(self, j: int) -> bool:
        heading = self._table.headings[j]
        has_ids = j == 0 and _is_suspect(self._table, j) and self._table.is_series(j)
        has_ids = has_ids or (j == 0 and headings.names_candidates(heading))  # in a turned table
        return has_ids or headings.is_id(heading) or key(heading) in headings.COUNT_HEADINGS


def _is_own_export(table: Columns) -> bool:
    """Returns whether the table is like those of `writers.ballots_csv`."""
    if table.headings[0] != "Votes" or table.kind == "r" or table.sheet.name:
        return False
    cells = {cell for column in table.columns[1:] for cell in column}
    return all(map(str.isdecimal, cells)) if table.kind == "s" else cells <= {"", "x"}


def _is_suspect(table: Columns, j: int) -> bool:
    """Returns whether a heading suggests something other than a candidate."""
    heading = table.headings[j]
    if heading.endswith("]"):
        return False  # a row in the grid of a form
    if key(heading) in headings.NOBODY or (kind(heading) == "mark" and heading != "No."):
        return False  # the answers of a motion, or letters
    return not heading or heading.endswith("?") or bool(table.meanings[j])


def _style(cells: Sequence[str]) -> str:
    """Returns how most votes in a column are written: as numbers, crosses, or a word."""
    marks = (key(cell) for cell in cells if kind_of(cell) in ("number", "mark"))
    styles = ["1" if mark[0].isdecimal() else mark if mark.isalpha() else "x" for mark in marks]
    return mode(styles) if styles else ""
