"""Chooses between columns that look like marks and the columns with names beside them.

Yes, x or 1 can also answer a motion, flag an incumbent or number a box. So an option of the user or
a clear heading beats such cells. If both readings still fit, the user is asked.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from msgspec.structs import replace

from ballot.files.sheets.cells import key, kind_of, number, rank_in_header
from ballot.files.tables.headings import is_sum, meaning_of, words_of
from ballot.files.tables.marked_columns import TURNED_ROWS_MAX, VOTES, chosen_question
from ballot.files.tables.named_columns import read_names, separator_of, split_answer
from ballot.files.tables.questions import Answer, Doubt, answer
from ballot.files.tables.roles import (
    FEW,
    Body,
    Reading,
    SourceTable,
    is_fraction,
    is_no_name,
    mostly,
    value,
    whole,
)
from ballot.files.tables.shapes import SHAPES

_CANDIDATE = words_of("candidate candidates nominee option kandidat candidat candidato kandidaat")
_STATUS = words_of("elected incumbent winner won gewählt élu sortant")
CHOICE_WORDS = _CANDIDATE | words_of("""
    vote choice choices ranking chair president secretary treasurer board committee stimme choix
""")
_CIRCUMSTANCE = words_of("method type mode channel source status date time place location voting")
"""Words that turn "vote" or "option" into a detail of the voting, as in "Vote method"."""
_BESIDE_CANDIDATE = words_of("name names full of the s nom du des nombre del nome naam")
_CANDIDATES = _CANDIDATE | words_of("""
    nominees options kandidaten kandidatin candidats candidatos candidati kandydat kandidát кандидат
""")
_QUIZ_QUESTION = re.compile(r"\d+: ")
"""The id with which Canvas starts a question's heading. The next column has its points."""


def read_quiz(table: SourceTable) -> Reading | None:
    """Returns the reading of one question of a quiz, or None. Raises UnreadableTable.

    The points beside each answer would pass for marks.
    """
    if table.given or table.told.candidate or table.kind == "s":
        return None
    body = table.body()
    questions = {body.headings[j]: j for j in table.all[:-1] if _is_quiz_question(body, j)}
    if not questions:
        return None
    narrowed = replace(table.told, columns=(questions[chosen_question(table, [*questions])] + 1,))
    return read_names(SourceTable(table.sheet, table.method, narrowed), is_tally=False)


def _is_quiz_question(body: Body, j: int) -> bool:
    """Returns whether a column has answers, and the next one their points."""
    heading = body.headings[j]
    beside = body.headings[j + 1]
    known = [*map(key, body.headings)]
    has_id, has_attempts = _QUIZ_QUESTION.match(heading), "attempt" in known[:j]
    if has_id:
        is_question = has_attempts or number(beside) is not None or is_fraction(beside)
    else:
        is_question = has_attempts and "n correct" in known[j + 1 :] and "text" in body.kinds[j]
    return (
        is_question
        and heading not in body.columns[j]
        and not _QUIZ_QUESTION.match(beside)
        and not any(
            kind == "text" and any(map(str.isalpha, cell)) and not is_sum(cell)
            for cell, kind in zip(body.columns[j + 1], body.kinds[j + 1], strict=True)
        )
    )


def read_by_headings(table: SourceTable, marked: Reading | None) -> Reading | None:
    """Returns the reading with names that an option or a heading calls for, or None.

    `marked` is the reading as marks, if there is one. Raises UnreadableTable.
    """
    told = table.told
    if table.kind == "s" or told.candidate or table.sheet.is_turned:
        return None

    body = _body(table, marked)
    names = _name_columns(body)
    if table.given and {*table.given} <= {*names}:
        return read_names(table, is_tally=True)
    if table.given:
        return None

    asked = _question_column(body)
    if asked is not None and (asked in names or table.kind == "v"):
        narrowed = replace(told, columns=(asked + 1,))
        return read_names(SourceTable(table.sheet, table.method, narrowed), is_tally=False)

    if table.method == "motion" or _is_form_grid(table, marked):
        return None
    if table.kind != "a" and sum(bool(rank_in_header(body.headings[j])) for j in names) > 1:
        return read_names(table, is_tally=False)
    if table.kind != "r" and (listed := _tally_column(body, names)) is not None:
        narrowed = replace(told, shape="tally", columns=(listed + 1,))
        return read_names(SourceTable(table.sheet, table.method, narrowed), is_tally=True)
    return None


def with_name_doubt(table: SourceTable, marked: Reading) -> Reading:
    """Adds the question whether the votes are in a column with names, if there is a reason."""
    told = table.told
    is_told = table.given or told.question or told.numbers or told.candidate
    if is_told or table.kind == "s" or marked.sheet.is_turned or _is_form_grid(table, marked):
        return marked

    body = _body(table, marked)
    others = [j for j in _choice_columns(body) if j not in marked.columns]
    if not others or table.method == "motion":
        return marked

    is_clear = any(_is_choice_heading(body.headings[j]) for j in others)
    has_motions = any("no" in body.kinds[j] for j in marked.columns)
    overvotes = sum(sum(value(row[j]) for j in marked.columns) > 1 for row in body.rows)
    fits_badly = table.kind == "v" and overvotes > FEW * len(body.rows)
    if not (is_clear or has_motions or fits_badly):
        return marked

    listed = ", ".join(map(repr, marked.names))
    grid = answer(f"a column for each candidate: {listed}", "shape=grid")
    doubt = Doubt(
        "Which columns contain the votes?",
        (grid, *_answers(body, others)),
        has_default=True,
    )
    return replace(marked, doubts=(doubt, *marked.doubts))


def name_answers(table: SourceTable) -> list[Answer]:
    """Returns an answer for each column whose names can be the votes."""
    if table.given or table.told.question or table.kind == "s":
        return []
    body = table.body()
    return _answers(body, _choice_columns(body))


def overlooked_shapes(table: SourceTable, reading: Reading | None) -> Iterator[Answer]:
    """Yields the shapes that use what a reading ignores: a list of candidates, or crosses.

    `reading` is None unless one needs no question.
    """
    if table.given or table.sheet.is_turned or (reading and reading.sheet.is_turned):
        return
    if reading is None or reading.shape == "grid":
        yield from _as_totals(_body(table, reading), reading)
    elif reading.shape == "tally" and reading.heading:
        yield from _as_weighted(_body(table, reading), reading)


def may_be_right(table: SourceTable, reading: Reading) -> bool:
    """Returns whether a reading could be right, although it has overlooked another shape.

    A grid cannot be, if it has one candidate, or leaves out a line or a column of numbers.
    """
    if reading.shape != "grid":
        return True
    body = _body(table, reading)
    unused = {*table.all} - {*reading.columns, reading.count} - body.ignored
    has_numbers = any("number" in body.kinds[j] for j in unused if j > min(reading.columns))
    has_all_lines = len([*reading.rows()]) == len(body.rows)
    return len(reading.columns) > 1 and has_all_lines and not has_numbers


def _as_totals(body: Body, grid: Reading | None) -> Iterator[Answer]:
    """Yields the layouts in which each line holds the votes of the candidate that it names."""
    listed = [j for j in _unique_columns(body) if _lists_candidates(body.headings[j])]
    if not listed or (grid and listed[0] in grid.columns):
        return

    right = [j for j in body.table.all[listed[0] + 1 :] if any(body.columns[j])]
    votes = [
        j
        for j in right
        if j not in body.ignored
        and all(whole(c) is not None or kind_of(c) in (*VOTES, "blank") for c in body.columns[j])
    ]

    # In a turned table, the columns are the lines.
    turned = ["shape=turned", *([f"heading={listed[0] + 1}"] if listed[0] else [])]
    if others := [j for j in right if j not in votes]:
        turned.append(f"no-ballots={','.join(f'{j + 1}' for j in others)}")

    has_totals = not any(kind in ("mark", "no") for j in votes for kind in body.kinds[j])
    method = "plurality" if body.table.kind == "s" else ""
    if has_totals and len(votes) == 1 and grid:
        read = "shape=tally", f"columns={listed[0] + 1}", f"count={body.label(votes[0])}"
        yield Answer(SHAPES["tally"], read, method)
    if has_totals and len(votes) > 1:
        text = f"a line for each {body.label(listed[0])!r}, with votes to add up"
        yield Answer(text, (*turned, "shape=places"), method)
    if len(votes) > 1 and grid:
        yield answer(SHAPES["turned"], *turned)


def _as_weighted(body: Body, tally: Reading) -> Iterator[Answer]:
    """Yields the layout in which the names of a supposed tally are voters with weighted crosses."""
    headings = body.headings
    answers = [j for j in body.table.all if kind_of(headings[j]) in ("mark", "no")]
    columns = [
        j
        for j in body.table.all
        if j not in {*tally.columns, tally.count} | body.ignored
        and (j in answers or (headings[j] and not meaning_of(headings[j])))
        and key(headings[j]).rstrip("?") not in _STATUS
        and all(value(row[j]) <= 1 and kind_of(row[j]) != "text" for _, row in tally.rows())
    ]
    crosses = [sum(value(row[j]) for j in columns) for _, row in tally.rows()]
    if len(columns) < 2 or not any(crosses) or tally.count is None:
        return

    are_voters = mostly(crosses) and not _lists_candidates(headings[tally.columns[0]])
    if are_voters or len({*answers} & {*columns}) > 1:
        label = body.label(tally.count)
        read = (
            "shape=grid",
            f"heading={tally.heading}",
            f"columns={','.join(f'{j + 1}' for j in columns)}",
            f"count={label}",
        )
        for_marks = "plurality" if max(crosses) == 1 else "approval"
        yield Answer(_weighted(label), read, for_marks if body.table.kind == "r" else "")


def with_weight_note(table: SourceTable, reading: Reading) -> Reading:
    """Adds a note to ballots with names and numbers of votes: they look like totals, too."""
    told = table.told
    if reading.shape != "grid" or reading.count is None or reading.sheet.is_turned:
        return reading
    if told.shape or told.count or table.given or table.kind not in "av":
        return reading
    body, label = _body(table, reading), reading.label(reading.count)
    if "weight" in key(label) or {*_unique_columns(body)} <= {*reading.columns}:
        return reading
    answers = answer(_weighted(label), "shape=grid"), answer(SHAPES["tally"], "shape=tally")
    doubt = Doubt("Does each line belong to a voter, or to a candidate?", answers, is_implied=True)
    return replace(reading, doubts=(*reading.doubts, doubt))


def _weighted(label: str) -> str:
    return f"a ballot on each line, weighted by {label!r}"


def _lists_candidates(heading: str) -> bool:
    """Returns whether a heading is one such as "Name of candidate", but not "Other candidate"."""
    words = words_of(heading) - _BESIDE_CANDIDATE
    return bool(words) and words <= _CANDIDATES


def _unique_columns(body: Body) -> list[int]:
    """Returns the columns with a different name on each line, as in a list of candidates."""
    if len(body.rows) > TURNED_ROWS_MAX:
        return []
    texts = (j for j in body.table.all if j not in body.ignored and "number" not in body.kinds[j])
    names = {j: [key(c) for c in body.columns[j] if c and not is_no_name(c)] for j in texts}
    return [j for j in names if len({*names[j]}) == len(names[j]) > max(1, len(body.rows) / 2)]


def _is_choice_heading(heading: str) -> bool:
    words = words_of(heading)
    is_circumstance = words & _CIRCUMSTANCE and words - _CIRCUMSTANCE <= {"vote", "option", "of"}
    return bool(words & CHOICE_WORDS) and not is_circumstance


def _answers(body: Body, columns: list[int]) -> list[Answer]:
    ranked = [j for j in columns if rank_in_header(body.headings[j])]
    answers = [
        answer(f"the names in {body.label(j)!r}", "shape=cell", f"columns={j + 1}")
        for j in columns
        if j not in ranked
    ]
    if ranked:
        answers.append(answer("a column for each rank", "shape=ranking"))
    return answers


def _body(table: SourceTable, marked: Reading | None) -> Body:
    if marked is None or marked.sheet.is_turned:
        return table.body()
    head = table.lines.index(marked.heading)
    return Body(table, head, head + 1)


def _is_form_grid(table: SourceTable, marked: Reading | None) -> bool:
    """Returns whether the marks have clear headings themselves, such as "Chair [Ann]"."""
    return marked is not None and any(marked.columns[0] in q.columns for q in table.form.groups)


def _name_columns(body: Body) -> list[int]:
    """Returns the columns with names, except those that repeat the headings of a grid."""
    headings = {*map(key, body.headings)}
    return [
        j
        for j in body.table.all
        if j not in body.ignored
        and "mark" not in body.kinds[j]
        and mostly(
            kind == "text" and not is_no_name(cell) and key(cell) not in headings
            for cell, kind in zip(body.columns[j], body.kinds[j], strict=True)
            if kind != "blank"
        )
    ]


def _choice_columns(body: Body) -> list[int]:
    """Returns the columns in which most ballots have names, and some names are repeated."""
    found = []
    for j in _name_columns(body):
        cells = [cell for cell in body.columns[j] if cell]
        sign = separator_of(cells, body.table.kind)
        names = [key(name) for cell in cells for name in split_answer(cell, sign)]
        is_question = body.headings[j] and meaning_of(body.headings[j]) != "voter"
        if is_question and mostly(body.columns[j]) and len({*names}) < len(names):
            found.append(j)
    return found


def _question_column(body: Body) -> int | None:
    """Returns the only column that `question=` names, unless it names a title or a grid."""
    table = body.table
    wanted = key(table.told.question or "")
    titles = [cell for row in table.rows[: max(0, body.head)] for cell in row]
    titles += table.sheet.comments.values()
    if not wanted or len(table.form.columns) > 1:
        return None
    found = [j for j in table.all if wanted == key(body.headings[j])]
    if not found and not any(wanted in key(title) for title in titles):
        found = [j for j in table.all if wanted in key(body.headings[j])]
    return found[0] if len(found) == 1 else None


def _tally_column(body: Body, names: list[int]) -> int | None:
    """Returns the column that lists the candidates beside their numbers of votes, or None."""
    has_status = any(key(heading).rstrip("?") in _STATUS for heading in body.headings)
    has_votes = body.counts or any(
        meaning_of(heading) in ("count", "sum") and not body.is_total(j, body.table.all)
        for j, heading in enumerate(body.headings)
    )
    unique = [j for j in names if len({*body.columns[j]}) == len(body.rows)]
    listed = [j for j in unique if words_of(body.headings[j]) & _CANDIDATE]
    if listed and (has_votes or has_status):
        return listed[0]
    return unique[0] if unique and has_votes and has_status else None
