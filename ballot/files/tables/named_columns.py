"""Tables whose cells name candidates: the best first, one for each rank, or several in one cell."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Container, Iterable, Sequence
from itertools import accumulate, combinations, groupby, takewhile

from ballot.files.sheets.cells import key, kind_of, number, rank_in_header
from ballot.files.tables.comments import HEADING_WORDS
from ballot.files.tables.form_questions import IMPORT_IDS
from ballot.files.tables.headings import (
    ID_HEADINGS,
    NOBODY,
    is_sum,
    meaning_of,
    numbered,
    withholds_approval,
    words_of,
)
from ballot.files.tables.marked_columns import VOTES, check_width, chosen_question, numbers_mean
from ballot.files.tables.questions import Answer, Doubt, UnreadableTable, answer
from ballot.files.tables.rank_columns import (
    in_rank_order,
    is_further_rank,
    note_guessed_ranks,
    note_other_order,
    note_possible_ranks,
    stated_ranks,
)
from ballot.files.tables.roles import (
    DATE,
    FEW,
    HEAD_ROWS_MAX,
    Body,
    Reading,
    SourceTable,
    is_no_name,
    is_year,
    mostly,
    whole,
)

LIST_SIGNS = ";>\n\t|,"
"""The characters that can separate several names in one cell."""

ANSWERS_MIN = 4
"""A column with at least this many answers must repeat one. Otherwise it may be prose."""

_SIGNATURE = re.compile(r"[^\W\d]:|\b(?:signed|signatures?|tellers?|\w+ed by)\b")
"""Words of a signature line, such as "Counted by" or "Teller:"."""

_WITH_RANK = re.compile(r"(.+)=([0-9]{1,4})")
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
        choices = choices or [j for j, found in enumerate(words) if found == {"name"}]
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
            count = body.number_of_ballots([*ballots, *choices, *ranks])
            return body.reading("long", (ballot, choices[0], ranks[0]), count=count)
    return None


# --- names that stand in the heading, too --------------------------------------------------------


def read_named(table: SourceTable) -> Reading | None:
    """Returns the reading in which cells repeat the names of the heading, the best first, or None.

    Some lines can have a number or a mark for each candidate instead.
    """
    told, body = table.told, table.body()
    head, filled = body.head, sorted(sum(map(bool, row)) for row in table.rows)
    if head < 0 or not body.rows or (head and not told.heading and filled[len(filled) // 2] < 2):
        return None  # a line with a remark can stand below others with one cell

    names = {key(cell) for cell in table.rows[head] if cell}
    names = {name for name in names if not (kind_of(name) == "number" and not is_year(name))}
    if len(names) < 2:
        return None

    is_named = [[key(cell) in names for cell in column] for column in body.columns]
    used = {key(cell) for column in body.columns for cell in column} & names
    lines = [any(cells) for cells in zip(*is_named, strict=True)]
    if sum(lines) <= FEW * len(lines):
        return None  # a name instead of a number is an exception, or a second line of headings

    # The ballots are in the columns that mostly repeat names from the headings.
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

    columns = table.given or columns
    if len(columns) < 2 or not known or known < strange:
        return None
    if not told.heading and any(is_no_name(body.headings[j]) for j in {*table.all} - {*columns}):
        return None  # the first line has a number or a date, as a ballot has

    def is_vote(cell: str) -> bool:
        return key(cell) in names or kind_of(cell) in VOTES

    out = body.end(columns, None, is_vote)
    if sum(kind_of(cell) == "text" for cell in table.rows[-1]) < 2:
        out = frozenset({*told.no_ballots})  # a single wrong name is an error in its line

    with_numbers = [
        [row[j] for j in columns]
        for row, has_names in zip(body.rows, lines, strict=True)
        if not has_names and any(row[j] for j in columns)
    ]
    numbers = numbers_mean(body, with_numbers)[0] if with_numbers else "ranks"
    count = body.number_of_ballots(columns, out)

    # A line with all names can also be a full ranking in a file without headings.
    first = [body.headings[j] for j in columns]
    ballots = [[row[j] for j in columns] for row in body.rows]
    is_complete = all(map(all, ballots))
    # Above shorter ballots, all names in alphabetical order are the list of candidates.
    is_alike = is_complete or (mostly(map(all, ballots)) and first != sorted(first, key=key))
    is_alike = is_alike and not with_numbers and not strange
    if is_alike and sum(map(bool, body.headings)) == len(first):
        _doubt_headings(body, used, has_default=not (is_complete and first in ballots))
    elif not with_numbers and not _has_heading_words(body, {*map(key, first)}):
        _doubt_headings(body, used, is_implied=True)

    stray = () if table.given else body.stray(columns, is_vote)
    return body.reading(
        "grid", columns, names=(*first,), numbers=numbers, count=count, stray=stray, out=out
    )


def _has_heading_words(body: Body, names: Container[str]) -> bool:
    """Returns whether a heading such as "Voter" or "Rank 1" shows that its line is no ballot."""
    others = (heading for heading in body.headings if key(heading) not in names)
    return any(
        meaning_of(one) or rank_in_header(one) or words_of(one) & HEADING_WORDS for one in others
    )


def _doubt_headings(
    body: Body, names: Container[str], *, has_default: bool = True, is_implied: bool = False
) -> None:
    """Adds the doubt whether the line of headings is a ballot. `names` are the candidates."""
    table = body.table
    if table.told.heading is not None or body.head < 0:
        return

    # Without headings, a title above them would become a ballot too.
    above = zip(table.lines[: body.head], table.rows, strict=False)
    titles = ",".join(f"{line}" for line, row in above if not any(key(c) in names for c in row))
    ballot = answer("a ballot", "heading=0", *([f"no-ballots={titles}"] if titles else []))

    line = table.lines[body.head]
    answers = answer("the headings", f"heading={line}"), ballot
    question = f"Is line {line} a ballot, or does it contain the headings?"
    body.doubts.append(Doubt(question, answers, is_implied=is_implied, has_default=has_default))


# --- names that only the ballots have ------------------------------------------------------------


def read_names(table: SourceTable, *, is_tally: bool) -> Reading | None:
    """Returns the likeliest reading with names in the cells, or None. Raises UnreadableTable.

    `is_tally`: no numbers or marks can be ballots, so they can be the votes of each candidate.
    """
    found, unclear = list[Reading](), None
    for head in _heads(table):
        start = head + 1
        if start < len(table.rows) and table.rows[start][0].startswith(IMPORT_IDS):
            start += 1
        try:
            if reading := _names_below(Body(table, head, start), is_tally=is_tally):
                found.append(reading)
        except UnreadableTable as error:
            unclear = unclear or error
    if unclear and not found:
        raise unclear
    return min(found, key=lambda one: one.cost, default=None)


def _heads(table: SourceTable) -> set[int]:
    """Returns the rows that may hold the headings. -1 stands for a table without headings."""
    if table.told.heading is not None:
        return {table.row_of(table.told.heading) if table.told.heading else -1}
    if table.form.has_import_ids:
        return {table.body().head + 1}
    filled = [sum(map(bool, row)) for row in table.rows]
    usual = sorted(filled)[len(filled) // 2]
    first = next((i for i, n in enumerate(filled) if n * 2 >= usual), 0)
    below = next((i for i, n in enumerate(filled) if n >= usual and (i > first or n > 1)), first)
    has_titles = filled[first] < usual or usual == 1 < filled[below]
    has_titles = has_titles and sum(map(bool, map(rank_in_header, table.rows[first]))) < 2
    heads = range(first, below + 1) if has_titles else [first]
    return {
        -1 if _has_values(table, i) and not _has_headings(table, i) else i
        for i in heads
        if i < HEAD_ROWS_MAX
    }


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


def _has_headings(table: SourceTable, i: int) -> bool:
    """Returns whether the texts of a row prove that it has headings, even if some are numbers.

    One of them has the told question, or stands above dates. Or several stand above numbers.
    """
    wanted, above_numbers = key(table.told.question or ""), 0
    has_date = any(map(DATE.fullmatch, table.rows[i]))
    for j, cell in enumerate(table.rows[i]):
        below = [text for text in table.columns[j][i + 1 :] if text]
        if not below or table.kinds[j][i] != "text" or is_no_name(cell):
            continue
        if wanted and wanted in key(cell) and not any(wanted in key(text) for text in below):
            return True
        if has_date or any(map(str.isdigit, cell)):
            continue  # a ballot can have a date or a number in another form
        if all(map(DATE.fullmatch, below)):
            return True
        above_numbers += all(number(text) is not None for text in below)
    return above_numbers > 1


def _names_below(body: Body, *, is_tally: bool) -> Reading | None:
    """Returns the reading with these headings, or None. Raises UnreadableTable."""
    table, told, headings = body.table, body.table.told, body.headings
    texts = {j: words for j in table.given or table.all if (words := _words(body, j))}
    check_width(0 if told.question else len(texts))

    is_tally = is_tally and told.shape in (None, "tally")
    if is_tally and (tally := _tally(body, texts, is_last=told.shape == "tally")):
        return tally
    columns = [] if told.shape == "tally" else table.given or _choices(body, texts)
    if not columns:
        return _tally(body, texts, is_last=True) if is_tally else None

    words = [word for j in columns for word in texts.get(j, ())]
    is_list = len(columns) == 1 and (
        told.shape == "cell" or not rank_in_header(headings[columns[0]])
    )
    if not words or (told.shape == "cell" and not is_list):
        return None

    separator = told.split if told.split is not None else separator_of(words, table.kind)
    separator = separator if is_list else ""
    answers = [split_answer(word, separator) for word in words]
    uses = Counter(key(name) for names in answers for name in names)

    above = [key(name) for j in columns for name in split_answer(headings[j], separator) if name]
    is_like_ballot = mostly(name in uses for name in above)
    is_first_line = body.head == 0 and told.heading is None
    if is_first_line and is_like_ballot and not _has_id_heading(body, words):
        return _names_below(Body(table, -1, 0), is_tally=is_tally)
    if told.heading is None and _has_ballot_as_headings(body, separator):
        return None

    if is_list and told.numbers is None:
        _ask_order(body, answers)
    count = body.number_of_ballots(columns)
    if is_list and told.split is None and not separator:
        _ask_separator(body, words)
    if not table.given:
        _ask_more_columns(body, columns, texts)
    _ask_second_heading(body, columns, uses)
    if any(name in uses for name in above) or not _has_heading_words(body, uses):
        _doubt_headings(body, uses, is_implied=True)

    return body.reading(
        "cell" if is_list else "ranking",
        columns,
        count=count,
        separator=separator,
        words=tuple(told.words.split(">")) if told.words and table.method == "motion" else (),
        out=_last_lines(body, columns, uses, count),
        cost=len(uses) / uses.total()
        + sum(not headings[j] for j in columns) / len(columns)
        + any(not headings[j] and len(texts[j]) == len(body.rows) for j in texts.keys() - columns)
        / 4
        + (len(columns) == 1 and _is_about_voter(headings[columns[0]])),
    )


def _has_id_heading(body: Body, words: Sequence[str]) -> bool:
    """Returns whether a line such as `Name,Approve` has headings, although it has an answer too."""
    headings = {*map(key, body.headings)}
    are_names = all(kind_of(one) == "text" and not withholds_approval(one) for one in headings)
    kinds = {kind_of(word) for word in words if key(word) not in headings}
    if are_names and "mark" in kinds and "text" not in kinds:
        return False  # `Name,Ann` above "yes" and "Ann" is for `read_marked`
    first = key(body.headings[0])
    return first in ID_HEADINGS and not any(first in map(key, row) for row in body.rows)


def _has_ballot_as_headings(body: Body, separator: str) -> bool:
    """Returns whether the real headings stand higher, and lack only the one above the voters."""
    higher = body.table.rows[: max(0, body.head)]
    if not any(not row[0] and all(row[1:]) for row in higher) or _names_voters(body):
        return False

    def names(row: Sequence[str]) -> set[str]:
        return {key(name) for cell in row[1:] for name in split_answer(cell, separator) if name}

    supposed = names(body.headings)
    return any(supposed & names(row) for row in body.rows)


def _names_voters(body: Body) -> bool:
    """Returns whether the first heading is one such as Name, rather than Dora or Voter 1."""
    return meaning_of(body.headings[0]) == "voter" and not numbered(body.headings[0])[0]


def _choices(body: Body, texts: dict[int, list[str]]) -> list[int]:
    """Returns the columns with the choices of one question, the best first."""
    table, headings = body.table, body.headings
    if len(table.form.columns) == 1 and table.form.columns <= texts.keys():
        return [*table.form.columns]

    beside = _beside_ranking(body, texts)
    texts = {j: words for j, words in texts.items() if j not in beside}
    groups = [
        group
        for group in _groups(body, texts)
        if (len(group) > 1 and any("text" in body.kinds[j] for j in group))
        or rank_in_header(headings[group[0]])
        or group[0] in body.candidates
    ]
    if len(groups) > 1:  # "Why your first choice?" stands beside the choices
        groups = [g for g in groups if len(g) > 1 or not meaning_of(headings[g[0]])] or groups
    groups = groups or [[j] for j in _single(body, texts)]

    groups = [group for group in groups if any(headings[j] for j in group)] or groups
    groups = [part for group in groups for part in _without_checkboxes(body, group)]

    if table.told.shape == "ranking" and not any(map(rank_in_header, headings)):
        groups = groups if table.told.question else [[j for group in groups for j in group]]
    elif table.told.shape != "ranking":
        parts = [part for group in groups for part in _questions(body, group)]
        if len(parts) > len(groups) == 1 and not table.told.question:
            labels = [body.label(part[0]) for part in parts]
            span = ",".join(f"{j + 1}" for j in range(groups[0][-1], groups[0][0] - 1, -1))
            last = answer(
                "a column for each rank, with the first choice last",
                "shape=ranking",
                f"columns={span}",
            )
            has_points = table.kind == "r" and all(numbered(one)[0] for one in labels)
            answers = (
                answer("a column for each rank, with the first choice first", "shape=ranking"),
                *(
                    answer(f"each is a separate question; count {one!r}", f"question={one}")
                    for one in labels
                ),
                *([last] if has_points else []),
            )
            text = "The headings do not mention ranks. What do the columns mean?"
            # Words such as Support and Oppose are repeated within a line, and choices are not.
            lines = ([key(row[j]) for j in groups[0]] for row in body.rows)
            chosen = ([name for name in line if name and name not in NOBODY] for line in lines)
            has_repeats = mostly(len({*line}) < len(line) for line in chosen)
            is_implied = table.told.implies("ranking") and not has_repeats
            body.doubts.append(Doubt(text, answers, is_sure=True, is_implied=is_implied))
        else:
            groups = parts

    if len(groups) > 1:
        names = [body.label(group[0]) for group in groups]
        groups = [groups[names.index(chosen_question(table, names))]]
    if not any(groups):
        return []

    columns = in_rank_order(body, [*groups[0], *_skipped_ranks(body, groups[0])])
    note_other_order(body, columns)
    note_guessed_ranks(body, columns)
    note_possible_ranks(body, columns, beside)
    return columns


def _beside_ranking(body: Body, texts: dict[int, list[str]]) -> list[int]:
    """Returns the columns such as "Proposed by", which have a ranking's names but are no ranks."""
    unused = (j for j in body.table.all if {*body.kinds[j]} == {"blank"} and j not in body.ignored)
    ranks = stated_ranks(body, sorted({*texts, *unused}))
    wanted = key(body.table.told.question or "")
    if len({*ranks.values()}) < 2 or texts.keys() <= ranks.keys():
        return []

    chosen = {j for j in texts if wanted and wanted in key(body.headings[j])}
    kept = {*ranks, *body.candidates, *(chosen if chosen.isdisjoint(ranks) else ())}
    groups = (part for group in _groups(body, texts) for part in _without_checkboxes(body, group))
    joined = (j for group in groups if not ranks.keys().isdisjoint(group) for j in group)
    return [j for j in joined if j not in kept and not is_further_rank(body, j, ranks)]


def _skipped_ranks(body: Body, group: list[int]) -> list[int]:
    """Returns the empty columns inside a ranking. Under some rules, a gap ends a ballot."""
    questions = {numbered(body.headings[j])[1] for j in group}
    return [
        j
        for j in range(min(group), max(group))
        if {*body.kinds[j]} == {"blank"}
        and j not in body.ignored
        and rank_in_header(body.headings[j])
        and numbered(body.headings[j])[1] in questions
    ]


def _without_checkboxes(body: Body, group: list[int]) -> list[list[int]]:
    """Splits off the columns beside a ranking that list several of its names in one cell."""
    ranked = [j for j in group if rank_in_header(body.headings[j])]
    names = {key(cell) for j in ranked for cell in body.columns[j] if cell}

    def is_list(cell: str) -> bool:
        parts = re.split(r"[,;\n]", cell)
        return key(cell) not in names and sum(key(part) in names for part in parts) > 1

    lists = [j for j in group if j not in ranked and any(map(is_list, body.columns[j]))]
    ranking = [j for j in group if j not in lists]
    if body.table.told.shape == "ranking":
        return [ranking]
    return sorted([ranking, *([j] for j in lists)])


def _questions(body: Body, group: list[int]) -> list[list[int]]:
    """Splits columns that share names into questions. Headings with ranks keep them together."""
    named = {j: numbered(body.headings[j]) for j in group if body.headings[j]}
    ranked = [
        j for j in named if rank_in_header(body.headings[j]) and not is_year(body.headings[j])
    ]
    lines = [[key(row[j]) for j in group if kind_of(row[j]) == "text"] for row in body.rows]
    has_repeats = sum(len({*line}) < len(line) for line in lines) > 2 * FEW * len(body.rows)
    if len(named) < 2 or len(ranked) >= len(named) - (not has_repeats):  # one can be "Top choice"
        return [group]
    parts: dict[object, list[int]] = {}
    last = {n for numbers, _ in named.values() for n in numbers[-1:]}
    is_numbered = last == {*range(1, len(last) + 1)} and not (has_repeats or _has_own_names(lines))
    for j, (numbers, words) in named.items():
        parts.setdefault(words if is_numbered or j in ranked else (numbers, words), []).append(j)
    return [*parts.values()] if len(parts) > 1 else [group]


def _has_own_names(lines: Sequence[Sequence[str]]) -> bool:
    """Returns whether a name often comes first and never later, as if it ran for another office."""
    later = {name for line in lines for name in line[1:]}
    first = Counter(line[0] for line in lines if len(line) > 1 and line[0] not in later)
    return max(first.values(), default=0) > max(1, FEW * len(lines))


def _words(body: Body, j: int) -> list[str]:
    """Returns the cells of a column if they can be names."""
    heading = body.headings[j]
    given = [
        (cell, kind)
        for cell, kind in zip(body.columns[j], body.kinds[j], strict=True)
        if kind != "blank"
    ]
    if j in body.table.given and body.table.told.shape in ("cell", "ranking"):
        return [cell for cell, _ in given]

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


def _groups(body: Body, texts: dict[int, list[str]]) -> list[list[int]]:
    """Groups the columns that belong together because their cells share names.

    Headings such as "2nd choice" say it, too. Voters can be candidates, but each answers once.
    """
    groups: list[list[int]] = []
    ranked = {j: numbered(body.headings[j]) for j in texts if rank_in_header(body.headings[j])}
    names = {j: [*map(key, words)] for j, words in texts.items()}
    different = {j: {*words} for j, words in names.items()}
    for j, words in names.items():
        is_voter = meaning_of(body.headings[j]) == "voter" and len(different[j]) == len(words)
        if is_voter and j not in body.candidates and j not in ranked:
            continue
        for group in groups:
            if j in ranked and group[0] in ranked:
                is_same = ranked[j][1] == ranked[group[0]][1] and not any(
                    ranked[j] == ranked.get(i) and body.headings[j] != body.headings[i]
                    for i in group
                )
            else:
                there = set[str]().union(*(different[i] for i in group))
                others = (word for i in group for word in names[i])
                is_same = mostly_in(words, there) or mostly_in([*others], different[j])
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
    """Returns the columns that may each hold whole ballots, with one name or a list in a cell."""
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
    return pool if body.table.told.shape or (is_free and not can_be_tally) else []


def _is_about_voter(heading: str) -> bool:
    return bool(meaning_of(heading)) and key(heading) != "ballot"


def _has_numbers(body: Body, j: int) -> bool:
    """Returns whether a column has whole numbers in nearly all lines."""
    cells = [cell for cell, row in zip(body.columns[j], body.rows, strict=True) if any(row)]
    return sum(whole(cell) is not None for cell in cells) > len(cells) * (1 - FEW)


def _last_lines(
    body: Body, columns: Sequence[int], uses: Counter[str], count: int | None
) -> frozenset[int]:
    """Returns the last lines that are not ballots, such as a total or a signature."""
    told, last = body.table.told, len(body.rows) - 1
    out = set(told.no_ballots)
    if last > 0:
        row = body.rows[last]
        names = [key(row[j]) for j in columns if row[j]]
        has_label = any(is_sum(cell) for j, cell in enumerate(row) if j not in columns)
        if not names and count is not None and (has_label or body.is_sum_below(last, [count])):
            out.add(body.lines[last])
        if _is_total_line(body, columns):
            out.add(body.lines[last])
        elif names and all(uses[name] <= 1 for name in names):
            is_odd = len(names) > 1 and len(body.rows) > 3 and len(uses) * 2 <= uses.total()
            if body.is_signed(last) or (is_odd and _ask_signature(body, columns)):
                out.add(body.lines[last])
    return frozenset(out - {*told.ballots})


def _is_total_line(body: Body, columns: Sequence[int]) -> bool:
    """Returns whether the last line says "Total" in place of a voter or a date, and has no vote."""
    *above, row = body.rows
    labels = [j for j in body.table.all if is_sum(row[j]) and row[j] not in body.columns[j][:-1]]
    if not labels or any(row[j] and number(row[j]) is None for j in {*columns} - {*labels}):
        return False
    undated = (j for j in body.table.all if not DATE.fullmatch(row[j]))
    lacks_date = any(all(DATE.fullmatch(other[j]) for other in above) for j in undated)
    return lacks_date or (labels[0] == 0 and 0 not in columns and not any(row[j] for j in columns))


def _ask_signature(body: Body, columns: Sequence[int]) -> bool:
    """Asks about a last line with names that nobody else has. Returns whether it is left out.

    It is more likely a ballot if it has a number, a time or an address like all other lines.
    """
    told = body.table.told
    line = body.lines[-1]
    others = (body.columns[j] for j in body.table.all if j not in columns)
    has_id = any(all(map(is_no_name, cells)) for cells in others)
    has_label = any(_SIGNATURE.search(key(cell)) or is_sum(cell) for cell in body.rows[-1])
    if not has_label and line not in (*told.ballots, *told.no_ballots):
        ballot = answer("a ballot", f"ballots={line}")
        signature = answer("a signature", f"no-ballots={line}")
        answers = (ballot, signature) if has_id else (signature, ballot)
        body.ask(f"Is line {line} a ballot, or a signature?", *answers, has_default=True)
    return has_label or not has_id


def _ask_second_heading(body: Body, columns: Sequence[int], uses: Counter[str]) -> None:
    """Asks whether the first row has more headings, if its words are unique and it lacks an id."""
    first, line, told = body.rows[0], body.lines[0], body.table.told
    is_alone = {uses[key(first[j])] for j in columns if first[j]} == {1} and len(body.rows) > 2
    empty = (body.columns[j][1:] for j in body.table.all if not first[j])
    is_told = line in (*told.ballots, *told.no_ballots)
    if is_alone and not is_told and any(all(map(is_no_name, cells)) for cells in empty):
        answers = answer("headings", f"no-ballots={line}"), answer("a ballot", f"ballots={line}")
        body.ask(
            f"Is line {line} a ballot, or does it contain more headings?", *answers, is_sure=True
        )


def _ask_more_columns(body: Body, columns: Sequence[int], texts: dict[int, list[str]]) -> None:
    """Asks whether a neighbouring column has choices too. All voters may have agreed on one."""
    ranks = stated_ranks(body, columns)
    if 1 in ranks.values() or (len(ranks) > 1 and ranks.get(columns[1]) == 2):
        return  # the first choice is among them

    for j in sorted({*range(min(columns) - 1, max(columns) + 2)} & {*texts} - {*columns}):
        heading = body.headings[j]
        is_beside = len(columns) > 1 or (not heading and j > columns[0] and body.head >= 0)
        if (
            is_beside
            and len({*map(key, texts[j])}) * 2 <= len(texts[j])
            and not meaning_of(heading)
        ):
            further = takewhile(
                lambda i: i in texts and not body.headings[i], body.table.all[j + 1 :]
            )
            more = sorted({*columns, j, *further})
            yes = answer("yes", "shape=ranking", f"columns={','.join(f'{i + 1}' for i in more)}")
            label = body.label(j)
            body.ask(
                f"Does the column {label!r} also contain choices?",
                answer("no", f"ignore={label}"),
                yes,
            )


# --- a line for each candidate -------------------------------------------------------------------


def has_names_beside(table: SourceTable, marked: Reading) -> bool:
    """Returns whether names that are not about voters stand beside columns of numbers."""
    others = (
        j for j in table.all if j not in marked.columns and not meaning_of(marked.headings[j])
    )
    return any(table.kinds[j].count("text") * 2 > len(table.rows) for j in others)


def _tally(body: Body, texts: dict[int, list[str]], *, is_last: bool) -> Reading | None:
    """Returns the reading with a line and a number for each candidate. Raises UnreadableTable.

    `is_last`: no other shape is left.
    """
    table, body = body.table, Body(body.table, body.head, body.start)  # with doubts of its own
    pool = [j for j in texts if not _is_about_voter(body.headings[j])] or [*texts]
    pool = [j for j in pool if len(texts[j]) * 2 > len(body.rows)]
    names = next((j for j in pool if len({*map(key, texts[j])}) == len(texts[j])), None)

    has_offices = (
        len(pool) == 2
        and body.has_runs(pool[0])
        and not mostly_in(texts[pool[1]], {*texts[pool[0]]})
    )
    has_offices = has_offices and len({*zip(*(body.columns[j] for j in pool), strict=True)}) == len(
        body.rows
    )
    if names is None and pool and (table.told.shape or has_offices):
        names = pool[-1]
    if names is None or (body.head < 0 and not table.told.shape):
        return None

    has_ranks = any(rank_in_header(body.headings[j]) for j in texts)
    if not is_last and (has_ranks or (table.kind != "v" and (names < pool[-1] or len(pool) < 2))):
        return None

    count = body.number_of_ballots([names])
    body.doubts.clear()  # other numbers beside the votes
    numbers = [j for j in table.all if j not in {names} | body.ignored and _has_numbers(body, j)]
    numbers = [j for j in numbers if not body.is_series(j) or table.told.shape]
    if count is None:
        has_votes = any(meaning_of(body.headings[j]) != "voter" for j in numbers)
        if not has_votes or (not is_last and table.kind != "v"):
            return None
        if len(numbers) > 1:
            answers = tuple(answer(name, f"count={name}") for name in map(body.label, numbers))
            raise UnreadableTable(
                Doubt("Which column contains the votes?", answers, is_sure=True), is_sure=True
            )
        count = numbers[0]

    others = (j for j in table.all if j != names and _words(body, j))
    question, rows = _contest(body, others)
    out = {*body.lines} - {body.lines[i] for i in rows} | _sums(body, rows, names, count)
    out = out - {*table.told.ballots} | {*table.told.no_ballots}
    return body.reading(
        "tally", [names], count=count, question=question, out=frozenset(out), cost=0.2
    )


def _contest(body: Body, columns: Iterable[int]) -> tuple[str, Sequence[int]]:
    """Returns the chosen contest of a tally, and its rows. Asks if a column may name contests."""
    told = body.table.told
    for j in columns:
        cells: list[str] = [*accumulate(body.columns[j], lambda above, cell: cell or above)]
        contests, label = [*dict.fromkeys(filter(None, cells))], body.label(j)
        if told.question and any(key(told.question) in key(one) for one in contests):
            chosen = chosen_question(body.table, contests)
            return chosen, [i for i, cell in enumerate(cells) if cell == chosen]

        is_sorted = len([*groupby(cells)]) == len(contests)
        is_about = meaning_of(label) and (not is_sorted or "party" in words_of(label))
        if 1 < len(contests) < len([*filter(None, cells)]) and not is_about and cells[0]:
            body.ask(
                f"What does the column {label!r} contain?",
                answer("nothing that affects the count", f"ignore={label}"),
                *(
                    answer(f"the name of the contest; count {one!r}", f"question={one}")
                    for one in contests
                ),
                answer("each voter's choice", "shape=cell", f"columns={j + 1}"),
            )
    return "", range(len(body.rows))


def _sums(body: Body, rows: Sequence[int], names: int, count: int) -> set[int]:
    """Returns the lines of a tally that are totals or remarks. Asks unless the numbers prove it."""
    told = body.table.told
    rows = [i for i in rows if body.lines[i] not in told.no_ballots]
    votes = {i: whole(body.rows[i][count]) or 0 for i in rows}
    labelled = [i for i in rows if not body.rows[i][names] or is_sum(body.rows[i][names])]
    total = sum(votes[i] for i in rows if i not in labelled)
    if len(rows) < 3 and not any(votes[i] == total for i in labelled):
        return set()

    is_proved = any(votes[i] == total for i in labelled)
    remarks = {body.lines[i] for i in labelled if votes[i] < total} | {*told.no_ballots}
    remarks |= {*range(body.lines[0], body.lines[-1])} - {*body.lines}

    out, above, has_ended = set[int](), list[int](), False
    for i in rows:
        is_last_sum = len(above) > 1 and votes[i] == sum(above)
        if has_ended or (i in labelled and (votes[i] or body.rows[i][names])):
            out.add(body.lines[i])
            if i not in labelled or not (is_last_sum or votes[i] == total):
                body.ask_sum(i, is_likely=True)
            has_ended = has_ended or (is_last_sum and not is_proved)
            continue

        # Among sums and remarks, the number of voters is at least that of all votes.
        is_mixed = not remarks.isdisjoint((body.lines[i] - 1, body.lines[i] + 1))
        is_all = 2 * votes[i] >= total if is_mixed else i == rows[0] and 2 * votes[i] == total
        is_all = is_all or (i == rows[-1] and votes[i] > 2 * sum(above))
        is_all = is_all or (i == rows[-1] and votes[i] == sum(above) // 2 + 1 > 9)  # the majority
        if (is_last_sum or is_all) and not is_proved and sum(map(bool, votes.values())) > 2:
            body.ask_sum(i, is_likely=False)

        # Spoilt papers never win, but they are missing in a sum, or change the number of votes.
        is_missing = votes[i] and any(votes[n] == total - votes[i] for n in labelled)
        name = body.rows[i][names]
        if key(name) not in NOBODY and (is_missing or words_of(name) & NOBODY):
            body.ask_sum(i, is_likely=False, is_sure=True)
        above += [votes[i]] if votes[i] else []
    return out


# --- several names in one cell -------------------------------------------------------------------


def split_answer(text: str, separator: str) -> list[str]:
    """Returns the names in one cell. Places, as in "1. Ann" or "Ann=1", are no part of them."""
    if not separator:
        return [text]
    parts = [part.strip() for part in text.strip("; \n").split(separator)]
    if "=" in text and all(pairs := [*map(_WITH_RANK.fullmatch, parts)]):
        ranks: dict[int, str] = {}
        for rank, name in sorted((int(pair[2]), pair[1]) for pair in pairs if pair):
            ranks[rank] = "overvote" if rank in ranks else name
        return [name for rank, name in ranks.items() if rank]
    places = [int(found[1]) for part in parts if (found := _NUMBERED.match(part))]
    if len(parts) > 1 and places == list(range(1, len(parts) + 1)):
        parts = [_NUMBERED.sub("", part, count=1) for part in parts]
    return parts


def separator_of(texts: Sequence[str], kind: str) -> str:
    """Returns the character that separates the names in a cell, or an empty text.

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


def _ask_separator(body: Body, words: Sequence[str]) -> None:
    """Asks whether a sign stands between several names in one cell."""
    for sign in "" if body.table.kind == "v" or are_surnames(words) else ",;\n":
        if sum(sign in word for word in words) > FEW * len(words):
            body.doubts.append(_about_separator(sign))


def about_several_names(reading: Reading) -> Doubt | None:
    """Returns the question whether cells list several names, where each voter has several votes.

    "Salem, OR" is one name. A list has no space, or a name that also stands first in a cell.
    """
    cells = {row[reading.columns[0]] for _, row in reading.rows()}
    for sign in ",;|\n":
        lists = [[*map(key, cell.split(sign))] for cell in cells if cell]
        if sign == "," and _are_two_part_names(lists):
            continue
        first = {names[0] for names in lists}
        later = {n for names in lists for n in names[1:]}
        tight = (re.search(rf"\S{re.escape(sign)}[^\W\d]", cell) for cell in cells if cell)
        if first & later or (sign != "\n" and mostly(tight) and not are_surnames([*cells])):
            return _about_separator(sign)._replace(has_default=True)
    return None


def _are_two_part_names(lists: Sequence[Sequence[str]]) -> bool:
    """Returns whether the cells are names such as "Lee, Kim", of which only a few share a part."""
    uses = Counter(part for parts in lists for part in parts)
    pairs = [parts for parts in lists if len(parts) == 2]
    return (
        all(len(parts) == 2 or (len(parts) == 1 == uses[parts[0]]) for parts in lists)
        and any(uses[first] == uses[second] == 1 for first, second in pairs)
        and sum(n > 1 for n in uses.values()) * 3 < len(uses)
        and mostly(" " not in first or " " not in second for first, second in pairs)
    )


def _about_separator(sign: str) -> Doubt:
    value, shown = ("line", "a line break") if sign == "\n" else (sign, repr(sign))
    answers = answer("no", "split=no"), answer("yes", f"split={value}")
    return Doubt(f"Does {shown} separate two names within a cell?", answers)


def _ask_order(body: Body, answers: Sequence[Sequence[str]]) -> None:
    """Asks about check boxes that are counted as rankings, or rankings as check boxes."""
    kind = body.table.kind
    several = [names for names in answers if len(names) > 1]
    pairs = {pair for names in several for pair in combinations(map(key, names), 2)}
    is_fixed = not any((b, a) in pairs for a, b in pairs)
    candidates = {key(name) for names in answers for name in names}
    complete = all(len(names) == len(candidates) for names in answers)

    if kind == "r" and several and is_fixed and not complete:
        text = "The names are in the same order in every cell, which is typical of checkboxes."
        choices = (
            Answer("each name gets one vote", method="approval"),
            answer("the names are in order of preference", "ranks"),
        )
    elif kind == "a" and len(candidates) > 2 and complete and not is_fixed:
        text = "Every cell lists all the candidates, which is typical of a ranking."
        choices = (
            Answer("the names are in order of preference", method="irv"),
            answer("each name gets one vote", "marks"),
        )
    else:
        return

    body.ask(f"{text} How should the cells be read?", *choices, is_sure=True)
