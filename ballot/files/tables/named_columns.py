"""Tables whose cells name candidates: the best first, one for each rank, or several in one cell."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import combinations

from msgspec.structs import replace

from ballot.files.sheets.cells import key, kind_of, number, rank_in_header
from ballot.files.tables.headings import is_sum, meaning_of, words_of
from ballot.files.tables.marked_columns import VOTES, chosen_question, numbers_mean
from ballot.files.tables.questions import Answer, Doubt, UnreadableTable
from ballot.files.tables.roles import (
    FEW,
    HEAD_ROWS_MAX,
    Body,
    Reading,
    SourceTable,
    about_sum,
    is_no_name,
    is_year,
    mostly,
    whole,
)

LIST_SIGNS = ";>\n\t|,"
"""Signs that can stand between several names in one cell."""

ANSWERS_MIN = 4
"""From so many answers on, some must be equal: the lines of a letter are not."""

_NUMBERED = re.compile(r"(\d+)[.:)] ")


# --- a line for each rank ------------------------------------------------------------------------


def read_long(table: SourceTable) -> Reading | None:
    """Returns the reading with a line for each rank of each ballot, or None."""
    for head in range(min(HEAD_ROWS_MAX, len(table.rows) - 1)):
        if sum(map(bool, table.rows[head])) < 3:
            continue
        body = Body(table, head, head + 1)
        words = [*map(words_of, body.headings)]
        ranks = [
            j
            for j, found in enumerate(words)
            if found & {"rank", "position", "preference"}
            and "text" not in body.kinds[j]
            and rank_in_header(body.headings[j]) is None
        ]
        choices = [
            j
            for j, found in enumerate(words)
            if found & {"choice", "candidate", "vote"}
            and j not in ranks
            and mostly(kind != "number" for kind in body.kinds[j])
        ]
        ballots = [
            j
            for j, found in enumerate(words)
            if found & {"ballot", "voter", "cvr", "id"} and j not in ranks and j not in choices
        ]
        if not ballots or len(ranks) != 1 or len(choices) != 1:
            continue
        different = {j: len({*body.columns[j]}) for j in ballots}
        ballot = min(ballots, key=different.__getitem__)  # another one can number the lines
        is_first = (number(cell) == 1 for cell in body.columns[ranks[0]])
        if different[ballot] < len(body.rows) or all(is_first):
            columns = ballot, ranks[0], choices[0]
            start = table.first_line(head + 1)
            return Reading(table.sheet, "long", body.headings, table.lines[head], start, columns)
    return None


# --- names that stand in the heading, too --------------------------------------------------------


def read_named(table: SourceTable) -> Reading | None:
    """Returns the reading in which cells repeat the names of the heading, the best first, or None.

    Some lines can have a number or a mark for each candidate instead.
    """
    told = table.told
    if told.heading == 0 or len(table.rows) < 2:
        return None
    filled = [sum(map(bool, row)) for row in table.rows]
    head = next((i for i, n in enumerate(filled[:HEAD_ROWS_MAX]) if n > 1), -1)
    if head > 0 and sorted(filled)[len(filled) // 2] < 2:
        return None  # a line with a remark, below others with one cell
    head = table.row_of(told.heading) if told.heading else head
    if head < 0 or head + 1 >= len(table.rows):
        return None
    body = Body(table, head, head + 1)
    names = {key(cell) for cell in table.rows[head] if cell}
    names = {name for name in names if not (kind_of(name) == "number" and not is_year(name))}
    if len(names) < 2:
        return None
    is_named = [[key(cell) in names for cell in column] for column in body.columns]
    used = {key(cell) for column in body.columns for cell in column} & names
    lines = [any(cells) for cells in zip(*is_named, strict=True)]
    if sum(lines) <= FEW * len(lines):
        return None  # a name instead of a number is an exception, or a second line of headings
    columns, known, strange = [], 0, 0
    for j in table.all:
        heading, filled = body.headings[j], [cell for cell in body.columns[j] if cell]
        if not heading or j in body.ignored or j in body.counts:
            continue
        cells = zip(body.columns[j], is_named[j], lines, strict=True)
        beside = sum(number(cell) is not None for cell, here, line in cells if line and not here)
        texts = sum(
            kind_of(cell) == "text" and not here
            for cell, here in zip(body.columns[j], is_named[j], strict=True)
        )
        if beside * 2 > len(filled):
            if key(heading) in used and len(names) > 2:
                return None  # a column with names stands beside those with the votes
            continue
        is_odd = texts > 1 and sum(is_named[j]) * 3 < texts
        if key(heading) in used or not (is_odd or meaning_of(heading)):
            columns.append(j)
            known, strange = known + sum(is_named[j]), strange + texts
    if len(columns) < 2 or not known or known < strange:
        return None

    def is_vote(cell: str) -> bool:
        return key(cell) in names or kind_of(cell) in VOTES

    out, doubts = body.end(columns, None, is_vote)
    if sum(kind_of(cell) == "text" for cell in table.rows[-1]) < 2:
        out = frozenset({*told.no_ballots})  # a single wrong name is an error in its line
    reading = Reading(
        table.sheet,
        "grid",
        body.headings,
        table.lines[head],
        table.first_line(head + 1),
        tuple(columns),
        tuple(body.headings[j] for j in columns),
        stray=body.stray(columns, is_vote),
        out=out,
    )
    numbered = [
        [row[j] for j in columns]
        for row, has_names in zip(body.rows, lines, strict=True)
        if not has_names and any(row[j] for j in columns)
    ]
    numbers, more, _ = numbers_mean(table, numbered) if numbered else ("ranks", [], 0)
    count, counts = body.number_of_ballots(reading, columns)
    doubts += [*more, *counts]
    if told.heading is None and not numbered and not strange:
        doubts += _about_first_line(body, reading)
    person = body.person({*columns, *([] if count is None else [count])})
    return replace(reading, numbers=numbers, count=count, person=person, doubts=tuple(doubts))


def _about_first_line(body: Body, reading: Reading) -> list[Doubt]:
    """Asks whether the first line is a ballot, if it looks like the other ones."""
    first = [reading.headings[j] for j in reading.columns]
    ballots = [[row[j] for j in reading.columns] for row in body.rows]
    others = [h for j, h in enumerate(reading.headings) if h and j not in reading.columns]
    if others or first not in ballots or not all(map(all, ballots)):
        return []
    start = reading.heading
    answers = (
        Answer("the headings", f"heading={start}"),
        Answer(
            "a ballot",
            "heading=0",
            change=partial(replace, shape="choices", names=(), start=start, heading=0),
        ),
    )
    return [Doubt(f"Is line {start} a ballot, or the headings?", answers)]


# --- names that only the ballots have ------------------------------------------------------------


def read_names(table: SourceTable, *, is_tally: bool) -> Reading | None:
    """Returns the likeliest reading with names in the cells, or None. Raises UnreadableTable.

    `is_tally`: no numbers or marks can be ballots, so they can be the votes of each candidate.
    """
    found, unclear = list[Reading](), None
    for head in _heads(table):
        try:
            if reading := _names_below(Body(table, head, head + 1), is_tally=is_tally):
                found.append(reading)
        except UnreadableTable as error:
            unclear = unclear or error
    if unclear and not found:
        raise unclear
    return min(found, key=lambda one: one.cost, default=None)


def _heads(table: SourceTable) -> set[int]:
    """Returns the rows that can have the headings; -1 if there is none."""
    if table.told.heading is not None:
        return {table.row_of(table.told.heading) if table.told.heading else -1}
    filled = [sum(map(bool, row)) for row in table.rows]
    usual = sorted(filled)[len(filled) // 2]
    first = next((i for i, n in enumerate(filled) if n * 2 >= usual), 0)
    below = next((i for i, n in enumerate(filled) if n >= usual and (i > first or n > 1)), first)
    has_titles = filled[first] < usual or usual == 1 < filled[below]
    heads = range(first, below + 1) if has_titles else [first]
    return {-1 if _has_values(table, i) else i for i in heads if i < HEAD_ROWS_MAX}


def _has_values(table: SourceTable, i: int) -> bool:
    """Returns whether a row has a number or a date where the rows below it have them, too."""

    def kind(cell: str) -> str:
        if is_year(cell):
            return ""
        return "number" if number(cell) is not None else "other" if is_no_name(cell) else ""

    return any(
        (found := kind(cell)) and mostly(kind(row[j]) == found for row in table.rows[i + 1 :])
        for j, cell in enumerate(table.rows[i])
    )


def _names_below(body: Body, *, is_tally: bool) -> Reading | None:
    """Returns the reading with these headings, or None. Raises UnreadableTable."""
    table, told, headings = body.table, body.table.told, body.headings
    texts = {j: words for j in table.all if (words := _words(body, j))}
    heading = table.lines[body.head] if body.head >= 0 else 0
    reading = Reading(table.sheet, "answers", headings, heading, table.first_line(body.start), ())
    if is_tally and table.kind == "v" and (tally := _tally(body, reading, texts)):
        return tally
    groups = [
        group
        for group in _groups(texts, headings)
        if (len(group) > 1 and any("text" in body.kinds[j] for j in group))
        or rank_in_header(headings[group[0]])
        or group[0] in body.candidates
    ]
    if len(groups) > 1:  # "Why your first choice?" stands beside the choices
        groups = [g for g in groups if len(g) > 1 or not meaning_of(headings[g[0]])] or groups
    groups = groups or [[j] for j in _single(body, texts)]
    groups = [group for group in groups if any(headings[j] for j in group)] or groups
    if len(groups) > 1:
        names = [reading.label(group[0]) for group in groups]
        groups = [groups[names.index(chosen_question(table, names))]]
    if not groups:
        return _tally(body, reading, texts) if is_tally else None
    ranks = {j: (rank_in_header(headings[j]) or (j, ""))[0] for j in groups[0]}
    columns = sorted(groups[0], key=ranks.__getitem__)
    words = [word for j in columns for word in texts[j]]
    is_list = len(columns) == 1 and not rank_in_header(headings[columns[0]])
    separator = told.split if told.split is not None else separator_of(words, table.kind)
    separator = separator if is_list else ""
    answers = [split_answer(word, separator) for word in words]
    uses = Counter(key(name) for names in answers for name in names)
    doubts = _about_order(answers, table.kind) if is_list and told.numbers is None else []
    count, more = body.number_of_ballots(reading, columns)
    doubts += more
    if is_list and told.split is None:
        doubts += _about_separator(words, table.kind, separator)
    elif not is_list:
        doubts += _about_more_columns(body, reading, columns, texts)
    reading = replace(
        reading,
        shape="answers" if is_list else "choices",
        columns=tuple(columns),
        count=count,
        person=body.person({*columns, *([] if count is None else [count])}),
        separator=separator,
        out=_last_lines(body, columns, uses, count),
        cost=len(uses) / uses.total()
        + sum(not headings[j] for j in columns) / len(columns)
        + (len(columns) == 1 and _is_about_voter(headings[columns[0]])),
    )
    return replace(reading, doubts=tuple(doubts))


def _words(body: Body, j: int) -> list[str]:
    """Returns the cells of a column if they can be names."""
    heading = body.headings[j]
    given = [
        (cell, kind)
        for cell, kind in zip(body.columns[j], body.kinds[j], strict=True)
        if kind != "blank"
    ]
    words = [
        cell
        for cell, kind in given
        if kind == "text" or (kind in ("mark", "no") and cell.isalpha() and len(cell) > 1)
    ]
    is_motion = body.table.kind == "v" or rank_in_header(heading) is not None
    if not is_motion and all(kind != "text" for _, kind in given):
        return []
    if len(words) * 2 <= len(given) or j in body.ignored or j in body.counts:
        return []
    return [] if mostly(map(is_no_name, words)) else words


def _groups(texts: dict[int, list[str]], headings: Sequence[str]) -> list[list[int]]:
    """Returns the columns that belong together, since their cells share names.

    Headings such as "2nd choice" say it, too.
    """
    groups: list[list[int]] = []
    ranked = {j: found[1] for j in texts if (found := rank_in_header(headings[j]))}
    names = {j: [*map(key, words)] for j, words in texts.items()}
    different = {j: {*words} for j, words in names.items()}
    for j, words in names.items():
        for group in groups:
            if j in ranked and group[0] in ranked:
                is_same = ranked[j] == ranked[group[0]]
            else:
                there = set[str]().union(*(different[i] for i in group))
                others = [word for i in group for word in names[i]]
                is_same = mostly_in(words, there) or mostly_in(others, different[j])
            if is_same:
                group.append(j)
                break
        else:
            groups.append([j])
    return groups


def mostly_in(words: Sequence[str], names: set[str]) -> bool:
    """Returns whether at least half of the words are names."""
    return sum(word in names for word in words) * 2 >= len(words)


def _single(body: Body, texts: dict[int, list[str]]) -> list[int]:
    """Returns the columns that can have the whole ballots, with one name or a list in a cell."""
    pool = [j for j in texts if not _is_about_voter(body.headings[j])] or [*texts]
    kind, part = body.table.kind, {}
    for j in pool:  # how many names are new: few, unless they are those of voters, or remarks
        sign = separator_of(texts[j], kind)
        names = [key(name) for word in texts[j] for name in split_answer(word, sign)]
        part[j] = len({*names}) / len(names)
    repeated = [j for j in pool if part[j] < 1]
    if repeated:
        return [j for j in repeated if part[j] <= 0.8] or repeated
    is_free = len(pool) == 1 and not _is_about_voter(body.headings[pool[0]])
    is_free = is_free and len(texts[pool[0]]) < ANSWERS_MIN
    can_be_tally = any(
        _has_numbers(body, j) and meaning_of(body.headings[j]) != "voter" for j in body.table.all
    )
    return pool if is_free and not can_be_tally else []


def _is_about_voter(heading: str) -> bool:
    return bool(meaning_of(heading)) and key(heading) != "ballot"


def _has_numbers(body: Body, j: int) -> bool:
    """Returns whether a column has whole numbers in nearly all lines."""
    cells = [cell for cell, row in zip(body.columns[j], body.rows, strict=True) if any(row)]
    return sum(whole(cell) is not None for cell in cells) > len(cells) * (1 - FEW)


def _last_lines(
    body: Body, columns: Sequence[int], uses: Counter[str], count: int | None
) -> frozenset[int]:
    """Returns the lines at the end that are no ballots: a sum, or names that nobody else has."""
    told, last = body.table.told, len(body.rows) - 1
    out = set(told.no_ballots)
    if last > 0:
        row = body.rows[last]
        names = [key(row[j]) for j in columns if row[j]]
        has_label = any(is_sum(cell) for j, cell in enumerate(row) if j not in columns)
        if not names and count is not None and (has_label or body.is_sum_below(last, [count])):
            out.add(body.lines[last])
        is_signed = len(names) > 1 and len(body.rows) > 3 and len(uses) * 2 <= uses.total()
        is_signed = is_signed or (count is not None and kind_of(row[count]) == "text")
        if names and is_signed and all(uses[name] <= 1 for name in names):
            out.add(body.lines[last])
    return frozenset(out - {*told.ballots})


def _about_more_columns(
    body: Body, reading: Reading, columns: Sequence[int], texts: dict[int, list[str]]
) -> list[Doubt]:
    """Asks whether the column beside the choices has choices, too: all voters may agree there."""
    if any((rank_in_header(body.headings[j]) or (0,))[0] == 1 for j in columns):
        return []
    doubts = []
    for j in {min(columns) - 1, max(columns) + 1} & {*texts}:
        names = {*map(key, texts[j])}
        if len(names) * 2 <= len(texts[j]) and not meaning_of(body.headings[j]):
            more = (j, *columns) if j < min(columns) else (*columns, j)
            label = reading.label(j)
            answers = (
                Answer("no", f"ignore={label}"),
                Answer("yes", f"candidate={label}", change=partial(replace, columns=more)),
            )
            doubts.append(Doubt(f"Does {label!r} have choices, too?", answers))
    return doubts


# --- a line for each candidate -------------------------------------------------------------------


def has_names_beside(table: SourceTable, marked: Reading) -> bool:
    """Returns whether names that are not about voters stand beside columns of numbers."""
    others = (
        j for j in table.all if j not in marked.columns and not meaning_of(marked.headings[j])
    )
    return any(table.kinds[j].count("text") * 2 > len(table.rows) for j in others)


def _tally(body: Body, reading: Reading, texts: dict[int, list[str]]) -> Reading | None:
    """Returns the reading with a line and a number for each candidate. Raises UnreadableTable."""
    pool = [j for j in texts if not _is_about_voter(body.headings[j])] or [*texts]
    pool = [j for j in pool if len({*map(key, texts[j])}) == len(texts[j])]
    pool = [j for j in pool if len(texts[j]) * 2 > len(body.rows)][:1]
    if not pool or body.head < 0:
        return None
    count, _ = body.number_of_ballots(reading, pool)
    if count is None:
        others = {*pool} | body.ignored
        numbers = [j for j in body.table.all if j not in others and _has_numbers(body, j)]
        numbers = [j for j in numbers if not body.is_series(j)]
        if all(meaning_of(body.headings[j]) == "voter" for j in numbers):
            return None
        if len(numbers) > 1:
            answers = tuple(Answer(name, f"count={name}") for name in map(reading.label, numbers))
            raise UnreadableTable(
                Doubt("Which column has the votes?", answers, is_sure=True), is_sure=True
            )
        count = numbers[0]
    last = len(body.rows) - 1
    told, line, name = body.table.told, body.lines[last], body.rows[last][pool[0]]
    has_sum = last > 1 and body.is_sum_below(last, [count])
    is_out = (is_sum(name) and last > 1) or (has_sum and not name)
    out = ({line} if is_out else set()) - {*told.ballots} | {*told.no_ballots}
    is_asked = has_sum and line not in out and line not in told.ballots
    return replace(
        reading,
        columns=(pool[0],),
        count=count,
        out=frozenset(out),
        cost=0.2,
        doubts=(about_sum(line),) if is_asked else (),
    )


# --- several names in one cell -------------------------------------------------------------------


def split_answer(text: str, separator: str) -> list[str]:
    """Returns the names in one cell. Places such as "1." before them are no part of the names."""
    if not separator:
        return [text]
    parts = [part.strip() for part in text.strip("; \n").split(separator)]
    places = [int(found[1]) for part in parts if (found := _NUMBERED.match(part))]
    if len(parts) > 1 and places == list(range(1, len(parts) + 1)):
        parts = [_NUMBERED.sub("", part, count=1) for part in parts]
    return parts


def separator_of(texts: Sequence[str], kind: str) -> str:
    """Returns what stands between several names in one cell, or an empty text.

    The right sign leaves few different names, and each of them often.
    """
    if any(text.endswith(";") for text in texts):
        return ";"
    signs = [sign for sign in LIST_SIGNS if any(sign in text for text in texts)]
    if kind == "v" or not signs:
        return ""
    if ">" in signs:
        return ">"

    def uses(separator: str) -> float:
        names = [key(name) for text in texts for name in split_answer(text, separator)]
        return len(names) / len({*names})

    best = max(signs, key=uses)
    if best == "," and are_surnames(texts):
        return ""
    return best if uses(best) > 1.25 * uses("") else ""


def are_surnames(texts: Sequence[str]) -> bool:
    """Returns whether names are written as "Ames, Ann": each surname has its first name."""
    follow: dict[str, set[str]] = {}
    for text in texts:
        parts = [part.strip() for part in text.split(",")]
        for part, following in zip(parts, [*parts[1:], ""], strict=True):
            follow.setdefault(part, set()).add(following)
    always = [part for part, names in follow.items() if len(names) == 1 and "" not in names]
    return len(always) > 1 and len(always) * 2 == len(follow)


def _about_separator(words: Sequence[str], kind: str, separator: str) -> Iterator[Doubt]:
    """Asks whether another sign stands between the names in one cell."""
    if kind == "v" or separator or are_surnames(words):
        return
    for sign in ",;\n":
        if sum(sign in word for word in words) > FEW * len(words):
            value = "line" if sign == "\n" else sign
            shown = "the end of a line" if sign == "\n" else repr(sign)
            answers = (
                Answer("no", "split=no"),
                Answer("yes", f"split={value}", change=partial(replace, separator=sign)),
            )
            yield Doubt(f"Does {shown} stand between two names in one cell?", answers)


def _about_order(answers: Sequence[Sequence[str]], kind: str) -> list[Doubt]:
    """Asks about check boxes that are counted as rankings, or rankings as check boxes."""
    several = [names for names in answers if len(names) > 1]
    pairs = {pair for names in several for pair in combinations(map(key, names), 2)}
    is_fixed = not any((b, a) in pairs for a, b in pairs)
    candidates = {key(name) for names in answers for name in names}
    complete = all(len(names) == len(candidates) for names in answers)
    if kind == "r" and several and is_fixed and not complete:
        text = "The names have the same order in all cells, as check boxes write them."
        choices = (
            Answer("each name has a vote", method="approval"),
            Answer("the first name is the best", "ranks"),
        )
    elif kind == "a" and len(candidates) > 2 and complete and not is_fixed:
        text = "Each cell names all candidates, as a ranking does."
        choices = (
            Answer("the first name is the best", method="irv"),
            Answer("each name has a vote", "marks"),
        )
    else:
        return []
    return [Doubt(f"{text} What does a cell mean?", choices, is_sure=True)]
