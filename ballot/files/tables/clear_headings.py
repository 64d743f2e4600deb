"""Chooses between columns that look like marks and the columns with names beside them.

Yes, x or 1 can also answer a motion, flag an incumbent or number a box. So an option of the user or
a clear heading beats such cells. If both readings still fit, the user is asked.
"""

from __future__ import annotations

from msgspec.structs import replace

from ballot.files.sheets.cells import key, rank_in_header
from ballot.files.tables.headings import meaning_of, words_of
from ballot.files.tables.named_columns import read_names, separator_of, split_answer
from ballot.files.tables.questions import Answer, Doubt, answer
from ballot.files.tables.roles import FEW, Body, Reading, SourceTable, is_no_name, mostly, value

_CANDIDATE = words_of("candidate candidates nominee option kandidat candidat candidato kandidaat")
_STATUS = words_of("elected incumbent winner won gewählt élu sortant")
_CHOICE = _CANDIDATE | words_of("""
    vote choice choices ranking chair president secretary treasurer board committee stimme choix
""")
_CIRCUMSTANCE = words_of("method type mode channel source status date time place location voting")
"""Beside "vote" or "option", these say how a ballot was cast, as in "Vote method"."""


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


def _is_choice_heading(heading: str) -> bool:
    words = words_of(heading)
    is_circumstance = words & _CIRCUMSTANCE and words - _CIRCUMSTANCE <= {"vote", "option", "of"}
    return bool(words & _CHOICE) and not is_circumstance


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
    """Returns the columns in which most ballots have names, and some have the same."""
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
    titles = (cell for row in table.rows[: max(0, body.head)] for cell in row)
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
