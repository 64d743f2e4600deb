"""Tables with a column for each candidate, and ranks, scores or marks below the names."""

from __future__ import annotations

import re
from bisect import bisect
from collections import Counter
from collections.abc import Sequence
from functools import lru_cache

from msgspec.structs import replace

from ballot.election.validation import CANDIDATES_MAX
from ballot.files.sheets.cells import WORDS_MAX, key, kind_of, number, rank_in_header
from ballot.files.sheets.sheet import ENDS
from ballot.files.tables.headings import (
    COUNT_HEADINGS,
    is_check,
    is_code,
    is_sum,
    may_be_name,
    meaning_of,
    numbered,
    questions_and_names,
    says_withdrawn,
    withholds_approval,
)
from ballot.files.tables.invalid_ballots import has_only, invalid_labels, verdict_columns
from ballot.files.tables.questions import Answer, Doubt, Numbers, UnreadableTable, answer
from ballot.files.tables.roles import FEW, SCORES, Body, Reading, SourceTable, mostly, whole

ROWS_COMPARED_MAX = 1_000
"""At most this many rows are compared to find out which columns belong together."""

COLUMNS_BESIDE_MAX = 20
"""Columns of numbers that a table may have besides those of its candidates."""

TURNED_ROWS_MAX = 500
"""The most candidates in a turned table, which has a line for each and a column per voter."""

VOTES = ("number", "mark", "no")
"""Kinds of cells that can be votes for the candidate of their column."""

_UNIT = re.compile("point|star")
"""The units that `number` accepts after a score, as in "3 stars"."""


def read_marked(table: SourceTable) -> Reading | None:
    """Returns the likeliest reading with a number or a mark for each candidate, or None.

    Raises UnreadableTable if the table has such columns, but several meanings.
    """
    end = _end_of_votes(table)
    form = table.form
    possible = form.columns or table.all
    found = sorted({*table.given, *(j for j in possible if _can_have_votes(table, j, end))})
    if not found:
        _check_marks(table)
        return None

    head = _heading_row(table, found)
    body = Body(table, head, _first_ballot(table, table.given or found, head))
    votes = [j for j in found if body.headings[j] and key(body.headings[j]) not in COUNT_HEADINGS]
    votes = [j for j in votes if not (meaning_of(body.headings[j]) and body.is_series(j))]
    if not table.told.shape and not table.sheet.is_turned and _is_turned(body, votes):
        turned = SourceTable(table.sheet.turned(), table.method, table.told)
        return read_marked(without_invalid_labels(turned))

    # A form can have several questions, of which only one is counted.
    pairs = questions_and_names(body.headings)
    if not any(pairs[j][0] for j in votes) and (above := _questions_above(body, votes)):
        pairs = [(above.get(j, ""), body.headings[j]) for j in table.all]
    coded = [one for one in form.groups if one.code and {*one.columns} & {*votes}]
    if form.chosen or len(coded) > 1:
        codes = {j: one.code for one in coded for j in one.columns}
        pairs = [(title or codes.get(j, ""), name) for j, (title, name) in enumerate(pairs)]
    questions = [one for one in dict.fromkeys(pairs[j][0] for j in votes) if one]
    if len(questions) == 1 and coded and form.chosen:
        question = questions[0]  # perhaps it was chosen by its code
    else:
        question = chosen_question(table, questions) if questions and not table.given else ""

    other_votes = [j for j in votes if question and pairs[j][0] and not meaning_of(pairs[j][1])]
    totals: list[int] = []
    if question or table.given:
        votes = table.given or [j for j in possible if pairs[j][0] == question]
    check_width(len(votes) - len(body.ignored))
    if not question and not table.given:
        totals = [j for j in found if j not in body.candidates and body.is_total(j, votes)]
        votes = _within_range(body, [j for j in votes if j not in totals])
        votes += [j for j in table.all if j not in votes and _belongs_beside(body, votes, j)]

    # Ignoring a ranked candidate would leave gaps, so that candidate is withdrawn instead.
    withdrawn = []
    if body.ignored and table.kind == "r" and table.told.numbers in (None, "ranks"):
        given = [{j: n for j in votes if (n := number(row[j]))} for row in body.rows]
        withdrawn = sorted(body.ignored & _completing(given))

    columns = sorted(({*votes, *body.candidates} - body.ignored - body.counts) | {*withdrawn})
    if not columns or (
        len(columns) == 1 and (table.kind in "rs" or meaning_of(body.headings[columns[0]]))
    ):
        _check_marks(table)
        return None
    if len(columns) == 1 and _begins_with_answer(body, columns[0]):
        return None
    _check_only_ones(body, columns)

    counts = [j for j in table.all if j not in columns and meaning_of(body.headings[j]) == "count"]
    count = next((j for j in table.all if key(body.headings[j]) in COUNT_HEADINGS), None)
    count = min(counts, default=None) if count is None else count
    out = body.end(columns, count, lambda cell: kind_of(cell) in VOTES)
    out |= _lines_between(body, columns, out)
    stray = () if table.given else body.stray(columns, lambda cell: kind_of(cell) in VOTES)
    rows = [row for row, line in zip(body.rows, body.lines, strict=True) if line not in out]

    unused = [] if question or table.given else _unused_columns(body, columns, totals)
    if not question and not _is_export(body):
        columns = sorted({*columns} - _other_columns(body, columns, rows))
        _ask_brackets(body, columns)
    names = {j: pairs[j][1] or f"Column {j + 1}" for j in columns}
    gone = [*(j for j in withdrawn if j in names), *_said_to_be_gone(body, names)]

    known = {*map(key, names.values())}
    lines = [cells for row in rows if known.isdisjoint(map(key, cells := [row[j] for j in names]))]
    labels = invalid_labels(table.method, names.values())
    numbers, cost = numbers_mean(body, [cells for cells in lines if not has_only(cells, labels)])
    count = body.number_of_ballots({*columns, *totals, *other_votes}, out)
    return body.reading(
        "grid",
        columns,
        names=(*names.values(),),
        numbers=numbers,
        count=count,
        unused=tuple(j for j in unused if j != count),
        stray=stray,
        question=question if len(questions) > 1 or form.aside else "",
        withdrawn=tuple(names[j] for j in gone),
        out=out,
        cost=cost,
    )


def _begins_with_answer(body: Body, j: int) -> bool:
    """Returns whether a column is like `Reject, Approve, Reject` or `Ann, X, Ben, Ann, Ben`.

    Its supposed heading is then a ballot, and no mark is a vote for it.
    """
    told, heading = body.table.told, body.headings[j]
    if told.heading or told.shape or body.candidates:
        return False
    cells = body.table.columns[j]
    kinds = [kind_of(cell) for cell in cells if cell != heading]
    has_stray_marks = kinds.count("text") > sum(kind in VOTES for kind in kinds)
    return cells.count(heading) > 1 and (withholds_approval(heading) or has_stray_marks)


def _end_of_votes(table: SourceTable) -> int:
    """Returns the number of rows above a signature or other closing remarks."""
    end, lowest = len(table.rows), max(0, len(table.rows) - ENDS)
    while end > lowest and {*VOTES}.isdisjoint(k[end - 1] for k in table.kinds):
        end -= 1
    return end


def without_invalid_labels(table: SourceTable) -> SourceTable:
    """Returns a grid without the words that mark invalid ballots, or any other table as it is.

    A column of crosses is mostly empty, so a few such words would make it look like one of text.
    """
    if table.told.shape not in (None, "grid") or table.told.words:
        return table
    body = table.body()
    labels = invalid_labels(table.method, body.headings)
    columns = [j for j in table.all if {*VOTES} & {*body.kinds[j]}]
    columns = [j for j in columns if j in body.candidates or may_be_name(body.headings[j])]
    rows = range(body.start, _end_of_votes(table))  # an emptied footer would hide a line of totals
    cells = [(i, j) for j in columns for i in rows if key(table.rows[i][j]) in labels]
    if not cells:
        return table

    # Only a reading tells which cells of a line are the ballot, so we try one without the words.
    trial = table.with_blanks(cells)
    if {"mark", "no"} <= {*map(kind_of, body.headings)}:  # Yes and No would pass for votes
        trial.told = replace(table.told, heading=table.lines[body.head])
    try:
        grid = read_marked(trial)
    except UnreadableTable:
        return table
    if grid is None or len(grid.columns) < 2 or grid.sheet is not table.sheet:
        return table
    for _, row in grid.rows():
        ballot = [row[j] for j in grid.columns]
        if "text" in map(kind_of, ballot) and not has_only(ballot, labels):
            return table  # beside votes or other words, "rejected" can mean something else

    # A column with "ok" or "spoilt" beside crosses is the teller's verdict, and no candidate.
    candidates = {*grid.columns} - {*_with_other_signs(trial.body(), grid.columns)}
    candidates -= {*verdict_columns(grid, table.kind, table.seats)} - body.candidates
    return table.with_blanks((i, j) for i, j in cells if j in candidates)


def check_width(columns: int) -> None:
    """Raises UnreadableTable if there are more columns than a ballot can have."""
    if columns > CANDIDATES_MAX + COLUMNS_BESIDE_MAX:
        problem = f"has more than {CANDIDATES_MAX:,} different candidate names or ranks"
        raise UnreadableTable(problem, is_sure=True)


def read_only_headings(table: SourceTable) -> Reading | None:
    """Returns the reading of a table with candidates and without ballots, or None."""
    body = Body(table, 0, 1)
    others = [j for j in table.all if key(body.headings[j]) in COUNT_HEADINGS]
    columns = [j for j in table.all if body.headings[j] and j not in others]
    if not others:  # names of candidates, and not of columns
        columns = [
            j
            for j in columns
            if not meaning_of(body.headings[j]) and rank_in_header(body.headings[j]) is None
        ]
    names = [questions_and_names(body.headings)[j][1] for j in columns]
    if len(names) + len(others) < 2 or any(map(rank_in_header, names)):
        return None
    return body.reading("grid", columns, names=tuple(names))


def _can_have_votes(table: SourceTable, j: int, end: int) -> bool:
    """Returns whether a column has mostly numbers or marks between its heading and row `end`."""
    out = {*table.told.no_ballots, *table.lines[: bisect(table.lines, table.told.heading or 0)]}
    kinds = ["blank" if table.lines[i] in out else table.kinds[j][i] for i in range(end)]
    first = next((i for i, kind in enumerate(kinds) if kind in VOTES), None)
    if first is None:
        return False
    found = Counter(kinds[first:])
    filled = found.total() - found["blank"]
    if table.kind in "rs" and found["mark"] + found["no"] > found["number"]:
        return False
    high = sum(
        (number(cell) or 0) > _highest_vote(table) for cell in table.columns[j][max(1, first) : end]
    )
    return high * 2 <= filled and found["text"] <= filled // 4 and (filled > 1 or first > 0)


def _check_marks(table: SourceTable) -> None:
    """Raises UnreadableTable if the table has marks, and the method needs ranks or scores."""
    marked = [j for j in table.form.columns or table.all if {"mark", "no"} & {*table.kinds[j]}]
    if table.kind in "rs" and len(marked) > 1:
        raise UnreadableTable(_about_marked_table())


def _about_marked_table() -> Doubt:
    text = "The table contains marks, but this method needs a rank or a score for each candidate."
    answers = (
        Answer("the candidate with the most marks wins", method="approval"),
        Answer(
            "each ballot has one mark, and the candidate with the most marks wins",
            method="plurality",
        ),
    )
    return Doubt(f"{text} How should it be counted?", answers, is_sure=True)


def _check_only_ones(body: Body, columns: Sequence[int]) -> None:
    """Raises UnreadableTable if ballots have several 1s and no other rank: these are marks."""
    table = body.table
    if table.kind != "r" or table.ties or table.told.numbers or len(columns) < 2:
        return
    lines = [[number(row[j]) or 0 for j in columns] for row in body.rows]
    several = sum(sum(line) > 1 for line in lines)
    if max(map(max, lines), default=0) == 1 and several > FEW * len(lines):
        raise UnreadableTable(_about_marked_table(), is_sure=True)


def _highest_vote(table: SourceTable) -> int:
    """Returns the highest number that can be a rank or a score."""
    return max(SCORES[-1], len(table.columns))


def _is_usual(table: SourceTable, cell: str) -> bool:
    return kind_of(cell) in VOTES and (number(cell) or 0) <= _highest_vote(table)


def _first_ballot(table: SourceTable, columns: Sequence[int], head: int) -> int:
    """Returns the first row below the heading that has a vote, or no text in its place."""
    for i, row in enumerate(table.rows[head + 1 :], start=head + 1):
        has_text = any(table.kinds[j][i] == "text" and whole(row[j]) is None for j in columns)
        is_told = table.lines[i] in table.told.ballots
        if is_told or not has_text or any(_is_usual(table, row[j]) for j in columns):
            return i
    return head + 1


def _heading_row(table: SourceTable, columns: Sequence[int]) -> int:
    """Returns the row above the votes with the most different names. Survey codes count half.

    Raises UnreadableTable if there is none above the first row of votes.
    """
    if table.told.heading:
        return table.row_of(table.told.heading)

    filled = ([row[j] for j in columns if kind_of(row[j]) != "blank"] for row in table.rows)
    has_votes = (mostly(_is_usual(table, cell) for cell in cells) for cells in filled)
    start = next((i for i, has in enumerate(has_votes) if has), 1)
    if start == 0 or table.told.heading == 0:
        cells = (table.rows[start][j] for j in columns)
        cell = next((cell for cell in cells if kind_of(cell) in VOTES), "")
        problem = f"the first line has the number {cell} where a heading should be"
        if table.told.heading == 0 or table.told.shape:
            raise UnreadableTable(f"{problem}: add a line such as Ann,Ben above it")
        answers = (
            answer("a line for each candidate, with votes", "shape=tally"),
            answer("headings on the first line", f"heading={table.lines[0]}"),
            answer("a column for each ballot", "shape=turned"),
        )[: 2 if table.sheet.is_turned else 3]
        raise UnreadableTable(Doubt(f"{problem}. How is the table laid out?", answers))

    body = Body(table, -1, start)
    named = [j for j in columns if not body.is_series(j)] or columns

    def names(i: int) -> tuple[float, int]:
        cells = [cell for j in named if (cell := table.rows[i][j]) and not _is_usual(table, cell)]
        different = len({*map(key, cells)}) * (0.5 if mostly(map(is_code, cells)) else 1)
        return different, sum(map(bool, table.rows[i])) > 1

    return max(range(start), key=names)


def _questions_above(body: Body, votes: Sequence[int]) -> dict[int, str]:
    """Returns the question of each column, if the line above the names has several questions and
    the user has chosen one.

    Without a choice it asks, since that line may also name parties or months.
    """
    row = body.table.rows[body.head - 1]
    votes = [*range(min(votes, default=0), max(votes, default=-1) + 1)]
    starts = [j for j in votes if row[j]]
    if not body.head or starts[:1] != votes[:1] or not 1 < len(starts) <= len(votes) / 2:
        return {}
    above = {j: " ".join(row[max(i for i in starts if i <= j)].split()) for j in votes}
    if body.table.told.question:
        return above
    ranks = ([n for j in votes if (n := number(row[j]))] for row in body.rows)
    is_one = body.table.kind == "r" and not mostly(map(_repeats, ranks))
    if not (is_one or body.table.given or mostly(numbered(body.headings[j])[0] for j in votes)):
        body.ask(
            f"Does line {body.table.lines[body.head - 1]} contain several different questions?",
            answer("no", f"columns={','.join(f'{j + 1}' for j in votes)}"),
            *(answer(f"yes; count {above[j]!r}", f"question={above[j]}") for j in starts),
        )
    return {}


def chosen_question(table: SourceTable, questions: Sequence[str]) -> str:
    """Returns the question that the user has chosen among several. Raises UnreadableTable."""
    wanted = key(table.told.question or "")
    chosen = [one for one in questions if wanted in key(one)]
    chosen = [one for one in chosen if wanted == key(one)] or chosen
    if len(chosen) == 1:
        return chosen[0]
    listed = "; ".join(repr(one[:80]) for one in questions)
    if wanted and not chosen:
        raise UnreadableTable(
            f"no heading contains {table.told.question!r}; the questions are {listed}"
        )
    text = f"the table has {len(questions)} questions, and each is a separate contest: {listed}."
    answers = tuple(answer(one[:80], f"question={one}") for one in chosen)
    raise UnreadableTable(
        Doubt(f"{text} Which one do you want to count?", answers, is_sure=True), is_sure=True
    )


def _is_turned(body: Body, columns: Sequence[int]) -> bool:
    """Returns whether the columns are rankings and most rows are not."""
    rows = [[number(row[j]) or 0 for j in columns] for row in body.rows]
    if body.table.kind != "r" or not 2 <= len(rows) <= TURNED_ROWS_MAX or len(columns) < 3:
        return False
    whole = list(range(1, len(rows) + 1))
    rankings = sum(len({*row} - {0}) == sum(map(bool, row)) for row in rows) / len(rows)
    turned = sum(sorted(column) == whole for column in zip(*rows, strict=True)) / len(columns)
    return (rankings <= FEW and turned > 0.5) or (rankings < 0.5 and turned == 1)


def _is_export(body: Body) -> bool:
    """Returns whether the table looks like our own export from `writers.ballots_csv`."""
    if body.headings[0] != "Votes" or body.table.kind == "r" or body.table.sheet.name:
        return False
    cells = {cell for column in body.columns[1:] for cell in column}
    return all(map(str.isdecimal, cells)) if body.table.kind == "s" else cells <= {"", "x"}


def _belongs_beside(body: Body, votes: Sequence[int], j: int) -> bool:
    """Returns whether a column without usual votes belongs to a candidate, too.

    Perhaps nobody has chosen this one, or the cells have mistakes.
    """
    if not votes or not body.headings[j] or meaning_of(body.headings[j]):
        return False
    kinds = {*body.kinds[j]} - {"blank"}
    if not kinds:
        return bool({j - 1, j + 1} & {*votes})
    return min(votes) < j < max(votes) and bool(kinds & {*VOTES}) and "text" in kinds


def _within_range(body: Body, columns: list[int]) -> list[int]:
    """Returns the columns whose numbers are in the same range as the votes in the others."""
    kind, values = body.table.kind, {j: body.numbers(j) for j in columns}
    if kind in "av":
        return _with_marks(body, columns)

    def fits(j: int, highest: int) -> bool:
        return sum(n > highest for n in values[j]) <= FEW * len(values[j])

    if kind == "s":
        for limit in SCORES[1:]:
            low = [j for j in columns if fits(j, limit)]
            if len(low) * 2 >= len(columns):
                return low
        return columns

    ranks = list(columns)
    while wide := [
        j for j in ranks if not fits(j, len(ranks) * (1 if meaning_of(body.headings[j]) else 2))
    ]:
        ranks.remove(max(wide, key=lambda j: max(values[j])))
    if len(ranks) * 2 > len(columns) or len(ranks) > 2:
        return ranks
    return [j for j in columns if fits(j, SCORES[1])] or columns


def _with_marks(body: Body, columns: list[int]) -> list[int]:
    """Returns the columns with no number above 1. If most candidates have higher ones, returns
    all."""
    low = []
    for j in columns:
        numbers = body.numbers(j)
        marks = any(kind in ("mark", "no") for kind in body.kinds[j])
        if sum(n > 1 for n in numbers) <= max(marks, FEW * len(numbers)):
            low.append(j)
    names = [j for j in columns if not meaning_of(body.headings[j])] or columns
    return low if len({*low} & {*names}) * 2 > len(names) else columns  # ranks or scores


def _with_other_signs(body: Body, columns: Sequence[int]) -> list[int]:
    """Returns the columns whose marks differ from those of most candidates.

    "x", "Yes" and "TRUE" are not from one question.
    """
    usual = {}
    for j in columns:
        if signs := Counter(sign for cell in body.columns[j] if (sign := _sign(cell))):
            usual[j] = signs.most_common(1)[0][0]
    names = [j for j in usual if not meaning_of(body.headings[j])]
    if not names:
        return []
    main = Counter(usual[j] for j in names).most_common(1)[0][0]
    return [j for j in usual if usual[j] != main]


@lru_cache(WORDS_MAX)
def _sign(cell: str) -> str:
    """Returns the style of a cell's mark: "1", "x", "y", "yes" or "true". A blank has none."""
    kind, word = kind_of(cell), key(cell)
    if kind == "number" or word == "-1":
        return "1"
    if kind == "blank" or len(word) < 2 or not word.isalpha():
        return "" if kind == "blank" else "y" if word in "yn" else "x"
    return "true" if word in ("true", "false") else "yes"


# --- which columns belong to candidates ----------------------------------------------------------


def _other_columns(body: Body, columns: Sequence[int], rows: Sequence[Sequence[str]]) -> set[int]:
    """Returns the columns that cannot be candidates, and asks about the doubtful ones.

    Ranks can decide this: a column such as Ward repeats a ballot's ranks, and removing a real
    candidate leaves gaps. Otherwise a suspicious heading is only a reason to ask.
    """
    table, rows, others = body.table, rows[:ROWS_COMPARED_MAX], set[int]()
    if not rows or len(columns) < 2 + (table.kind == "r"):
        return others

    given = [{j: n for j in columns if (n := number(row[j]))} for row in rows]
    is_ranked = table.kind == "r" and table.told.numbers in (None, "ranks")
    alien = _repeating(columns, given) if is_ranked else []
    needed = _completing(given) if is_ranked and not table.ties else set()
    odd = _with_other_signs(body, columns) if table.kind in "av" else []
    has_voters = any(body.kinds[j].count("text") * 2 > len(body.rows) for j in table.all)

    for j in columns:
        label, says = body.headings[j], meaning_of(body.headings[j])
        if j in body.candidates or (table.kind == "v" and kind_of(label) in ("mark", "no")):
            continue  # the answers of a motion
        is_odd = j in odd or (table.kind == "s" and _is_beyond(given, j))
        if (j in alien and not table.ties) or (is_odd and says == "voter"):
            others.add(j)
        elif j in needed:
            continue
        elif has_voters and is_check(label) and all(kind == "mark" for kind in body.kinds[j]):
            others.add(j)  # all voters are members
        elif says or is_odd or j in alien:
            body.ask_candidate(j)
    return others


def _unused_columns(body: Body, columns: Sequence[int], totals: Sequence[int]) -> list[int]:
    """Returns the columns beside those of the ballots for which no role is known."""
    known = {*columns, *totals, *body.ignored}
    signs = {_sign(cell) for j in columns for cell in body.columns[j]} - {""}
    unused = []
    for j in body.table.all:
        if j in known or body.is_series(j):
            continue
        # Ward can be a candidate, but not if its marks also differ from all others.
        marks = (_sign(cell) for cell in body.columns[j] if kind_of(cell) in VOTES)
        if may_be_name(body.headings[j]) or not signs.isdisjoint(marks):
            unused.append(j)
    return unused


def _lines_between(body: Body, columns: Sequence[int], out: frozenset[int]) -> set[int]:
    """Returns lines among the ballots that look like headings or sums, and asks about them."""
    table, found = body.table, set[int]()
    others = [j for j in table.all if j not in columns]
    has_marks = table.kind in "av" and not mostly(
        (number(c) or 0) > 1 for j in columns for c in body.columns[j] if c
    )

    for i, row in enumerate(body.rows):
        high = (
            sum((number(row[j]) or 0) > 1 for j in columns)
            if has_marks and not table.told.numbers
            else 0
        )
        is_odd = row == table.rows[body.head] or high > 1 or any(is_sum(row[j]) for j in others)
        if is_odd and body.lines[i] not in (*out, *table.told.ballots):
            found.add(i)

    if len(found) * 3 > len(body.rows) + 1:
        return set()  # such lines are usual here

    for i in sorted(found):
        body.ask_sum(i, is_likely=True)
    return {body.lines[i] for i in found}


def _ask_brackets(body: Body, columns: Sequence[int]) -> None:
    """Asks whether a mark in brackets is a vote: date polls write (OK) for "if need be"."""
    cells = {cell for j in columns for cell in body.columns[j]}
    for mark in sorted(cells) if body.table.kind == "a" and not body.table.told.numbers else ():
        if kind_of(mark) == "mark" and f"({mark})" in cells:
            yes = answer("yes", f"words={mark}>({mark})")
            body.ask(f"Is '({mark})' a vote, too?", answer("no", "marks"), yes)


def _said_to_be_gone(body: Body, names: dict[int, str]) -> list[int]:
    """Returns the candidates whose names say that they have withdrawn, and asks about them."""
    told = {*map(key, body.table.told.withdrawn)}
    gone = [j for j in names if says_withdrawn(names[j]) and key(names[j]) not in told]
    gone = [j for j in gone if j not in body.candidates]
    for j in gone:
        answers = answer("yes", f"withdrawn={names[j]}"), answer("no", f"candidate={body.label(j)}")
        body.ask(f"Has {names[j]!r} withdrawn?", *answers)
    return gone


def _repeats(ranks: list[int]) -> bool:
    return len({*ranks}) < len(ranks)


def _lacks_ranks(ranks: list[int]) -> bool:
    return max(ranks, default=0) > len(ranks)


def _repeating(columns: Sequence[int], given: Sequence[dict[int, int]]) -> list[int]:
    """Returns the columns that must be removed so that the ballots repeat no rank.

    Returns none if either of two columns could be the cause. `given` has the ranks of each line.
    """
    found: list[int] = []
    alone = _repeated_without(columns, given)
    lines = given
    while len(found) < 3 and sum(_repeats([*line.values()]) for line in lines) > 2 * FEW * len(
        given
    ):
        repeated = _repeated_without([j for j in columns if j not in found], lines)
        found.append(min(repeated, key=repeated.__getitem__))
        lines = [{j: n for j, n in line.items() if j not in found} for line in given]
    few = FEW / 2 * len(given)
    is_solved = sum(_repeats([*line.values()]) for line in lines) <= few
    return found if is_solved and sum(n <= few for n in alone.values()) <= 1 else []


def _repeated_without(columns: Sequence[int], given: Sequence[dict[int, int]]) -> dict[int, int]:
    """Returns, for each column, how many lines still repeat a rank once it is removed."""
    lines, solved = 0, Counter[int]()
    for line in given:
        uses = Counter(line.values())
        if repeated := len(line) - len(uses):
            lines += 1
            solved.update(j for j, n in line.items() if repeated == 1 and uses[n] > 1)
    return {j: lines - solved[j] for j in columns}


def _completing(given: Sequence[dict[int, int]]) -> set[int]:
    """Returns the columns whose removal would leave a gap in the ranks of many lines."""
    further = Counter[int]()
    for line in given:
        ranks = sorted(line.values())
        is_missing = _lacks_ranks(ranks)
        for j, n in line.items():
            highest = ranks[-2] if n == ranks[-1] and len(ranks) > 1 else ranks[-1]
            further[j] += (len(ranks) > 1 and highest > len(ranks) - 1) - is_missing
    return {j for j, lines in further.items() if lines > FEW * len(given)}


def _is_beyond(given: Sequence[dict[int, int]], j: int) -> bool:
    """Returns whether this is the only column with numbers above a usual highest score."""
    highest = max((line.get(j, 0) for line in given), default=0)
    others = max((n for line in given for i, n in line.items() if i != j), default=0)
    return any(others <= limit < highest for limit in SCORES[:2])


# --- what the numbers mean -----------------------------------------------------------------------


def numbers_mean(body: Body, lines: Sequence[Sequence[str]]) -> tuple[Numbers, float]:
    """Returns what the numbers mean, and the share of lines that contradict it. May add a doubt.

    `lines` has the cells of the candidates.
    """
    table, kind = body.table, body.table.kind
    usual: Numbers = "scores" if kind == "s" else "marks" if kind in "av" else "ranks"
    given = [line for cells in lines if (line := [n for cell in cells if (n := number(cell))])]
    has_texts = any(kind_of(cell) == "text" for cells in lines for cell in cells)
    if table.told.numbers or not given or has_texts:  # texts are errors, and come first
        return table.told.numbers or usual, 0.0

    width = len(lines[0])
    if kind in "av" and sum(max(line) > 1 for line in given) * 2 > len(lines):
        body.ask(
            "The table contains ranks or scores, but this method needs a mark for each choice. "
            "What do the numbers mean?",
            answer("only a 1 counts as a vote", "ranks"),
            answer("any number counts as a vote", "marks"),
            Answer("these are ranks: count them as such", method="irv"),
            Answer("these are scores: count them as such", method="star"),
            is_sure=True,
        )

    complete = all(sorted(line) == list(range(1, width + 1)) for line in given)
    if kind == "s" and complete and width > 2 and len(given) > 2 and not _is_export(body):
        body.ask(
            "Every line uses each number from 1 upwards once, like a ranking. Which is best: 1 or "
            "the highest number?",
            Answer("1: count them as ranks", method="irv"),
            answer("the highest number: these are scores", "scores"),
            is_sure=True,
        )
    if kind != "r":
        return usual, 0.0

    has_units = mostly(_UNIT.search(key(cell)) for cells in lines for cell in cells if number(cell))
    has_units = has_units or sum("point" in key(text) for text in body.headings) >= width
    is_named = None if has_units else _name_candidates(lines, given, width)
    if is_named is None:
        _ask_best(body, given, width, has_units=has_units)
        return usual, sum(not _is_ranking(one, width, ties=table.ties) for one in given) / len(
            given
        )
    if not is_named:
        answers = answer("a candidate", "candidate-numbers"), answer("a rank", "ranks")
        body.ask(
            "Does each number stand for a candidate, or is it the rank given to the candidate in "
            "that column?",
            *answers,
        )
    return "candidate-numbers", 0.0


def _ask_best(body: Body, given: Sequence[list[int]], width: int, *, has_units: bool) -> None:
    """Asks whether 1 or the highest number is the best if most lines are no usual ranking."""
    best, times = Counter(map(max, given)).most_common(1)[0]  # most voters give the highest score
    if no_first := mostly(1 not in line for line in given):
        why = "most ballots have no 1"
    elif has_units:
        why = "the table mentions points or stars"
    elif mostly(_share_first(line, width) for line in given):
        why = "on most ballots, more than half of the candidates have a 1"
    elif not body.table.ties and len(given) > 3 and mostly(map(_repeats, given)):
        why = "on most ballots, several candidates have the same number"
    elif best > width and best in SCORES and times * 2 > len(given):
        why = f"most ballots have a {best}"
    else:
        return

    highest = answer("the highest number: rank the candidates by their scores", "highest-best")
    ranks = answer("1: these are ranks", "ranks")
    body.ask(
        f"Which is best: 1 or the highest number? The numbers may be scores: {why}.",
        *((highest, ranks) if no_first or has_units else (ranks, highest)),
        Answer("the highest number: add up the scores (STAR)", method="star"),
        is_sure=True,
    )


def _is_ranking(line: Sequence[int], width: int, *, ties: bool) -> bool:
    """Returns whether these are ranks from 1 on. With ties, the next ranks may be left out."""
    ranks = sorted(line)
    if not ties:
        return ranks == list(range(1, len(ranks) + 1))
    return ranks[0] == 1 and ranks[-1] <= width


def _name_candidates(
    lines: Sequence[Sequence[str]], given: Sequence[list[int]], width: int
) -> bool | None:
    """Returns whether the numbers stand for candidates in order of preference, and not for ranks.

    Such lines are filled from the left, and short ones skip numbers. A ranking may also be filled
    from the left, but it skips none. False: only a few lines suggest it. None: they are ranks.
    """
    for line in lines:
        numbers = [n for cell in line if (n := number(cell))]
        is_list = [number(cell) for cell in line[: len(numbers)]] == numbers
        if not is_list or _repeats(numbers) or max(numbers, default=0) > width:
            return None
    incomplete = [numbers for numbers in given if len(numbers) < width]
    gaps = [numbers for numbers in incomplete if _lacks_ranks(numbers)]
    without_1 = [numbers for numbers in incomplete if 1 not in numbers]
    short = [numbers for numbers in without_1 if len(numbers) < max(2, width - 1)]
    if len(short) * 2 > len(without_1) > FEW * len(given) or len(gaps) * 2 > len(incomplete) > 2:
        return True
    is_likely = len(gaps) > 1 and len(gaps) * 2 >= len(incomplete)
    return False if is_likely or short or any(len(line) < width - 1 for line in gaps) else None


def _share_first(line: Sequence[int], width: int) -> bool:
    """Returns whether most candidates share rank 1, and the next rank leaves their places out."""
    first = line.count(1)
    later = [rank for rank in line if rank > 1]
    return first * 2 > width and (not later or min(later) > first)
