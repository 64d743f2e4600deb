"""Tables with a whole ballot in one cell: a name, an answer to a motion, or a list of names."""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import combinations

from msgspec.structs import replace

from ballot.files.formats.plain import usual_method
from ballot.files.sheets.cells import key
from ballot.files.tables import headings
from ballot.files.tables.kinds import FEW, LIST_SIGNS, kind, mostly, split_answer, value
from ballot.files.tables.layouts.columns import Columns
from ballot.files.tables.questions import name_of_sign
from ballot.files.tables.readings import Decision, Level, Option

ORDER = "whether the names in a cell are in order of preference"

UNREPEATED_MAX = 7
"""In a poll with so few voters, nearly all may differ by chance."""

JSON = re.compile(r"""^[\[{]\s*["'\[{]""")

_OTHER_FORMAT = re.compile(
    r"\d ?[:*] ?\d+[,;> ]|\w=\d"  # 13: 5,4,1 and Ann=1
    r"|(?:\b\d{1,3}[ ,;]+){2}\d{1,3}\b|^\d:\d:\d"  # 1 2 3
    rf"|{JSON.pattern}|^[!-/:-@]+$"  # JSON, and the signs between a program's fields
    r"|[^\W\d][,;|\t]\d{1,3}(?:$|[,;|\t])|---"  # Ann,50 and a ruled line
)
"""Signs of another program's ballots, or of a table within the cell."""

_PROSE = re.compile(r"[^\W\d] \d+$|\w{3}[.:]$")
"""A name with a total, or a sentence, as minutes have them."""

_WITH_RANKS = re.compile(r"[^&]+=\d+(?:&[^&]+=\d+)*")


def cells(table: Columns) -> Iterator[Option]:
    """Yields a reading for each column that can have the ballots."""
    if len(table.given) > 1:
        return
    filled = [j for j in table.free if table.cells[j]]
    titled = [j for j in filled if table.headings[j]]
    motions = [j for j in titled if all(map(headings.is_motion_answer, table.names[j]))]
    has_names = any(table.kinds[j] == "text" and _level(table, j, filled) for j in filled)
    is_told = table.told.shape or table.told.question or table.given

    for j in filled:
        title = table.headings[j] if table.headings[j] == table.label(j) else ""
        is_motion = j in motions and len(motions) > 1 and table.kind != "v" and not table.told.shape
        if is_motion and title and not table.pairs[j][0] and (table.kind != "a" or "?" in title):
            level = Level.WEAK if has_names else Level.POSSIBLE
            option = table.option("cell", [j], level, table.question(title, "motion"))
            yield from table.with_counts(replace(option, needs_consent=True))
            continue

        level = _level(table, j, filled)
        may_be_votes = _repeats(table, j) or headings.is_heading(table.headings[j])
        is_offered = may_be_votes and (table.kinds[j] == "text" or j == filled[-1])
        if table.kind == "s" or not (level or is_told or is_offered):
            continue
        layout = table.layout("cell", [j], f"the votes are in {table.name(j)}")
        if table.is_open(title) and level > Level.WEAK and not table.given:
            layout = table.question(title)
        words = tuple(table.told.words.split(">")) if table.told.words else ()
        for counted in table.with_counts(table.option("cell", [j], level, layout, words=words)):
            for sign in _signs(table, table.cells[j]):
                yield from _with_orders(table, counted.changed(_split(sign), separator=sign))


def _level(table: Columns, j: int, filled: Sequence[int]) -> Level:
    """Returns the evidence that a column has the ballots."""
    heading = table.headings[j]
    is_asked = headings.asks_for_vote(heading)
    if not _looks_like_votes(table, j):
        return Level.WEAK

    others = [i for i in filled if i != j]
    if table.kinds[j] in ("number", "data"):
        # "1/2/3" below "Ann/Ben/Cy" is no date.
        is_vote = is_asked or not (others or table.meanings[j] or not heading or "/" in heading)
        is_vote = is_vote and _repeats(table, j) and not table.pairs[j][0]
        return Level.POSSIBLE if is_vote else Level.WEAK
    words = sum(kind(cell) == "text" for cell in table.cells[j])
    # Alone or beside the voters, an X below a first line with a name can be a name too.
    is_name = not heading and "X" in table.cells[j] and all(map(table.lists_voters, others))
    mistakes = 0 if is_name else max(1, FEW * len(table.cells[j]))
    if table.kinds[j] == "mark" and words <= mistakes:
        return Level.POSSIBLE if _is_question(table, j, others) else Level.WEAK

    if not _repeats(table, j):
        is_poll = is_asked and len(table.cells[j]) <= UNREPEATED_MAX and not table.meanings[j]
        has_numbers = any(table.kinds[i] == "number" and not table.is_series(i) for i in others)
        return Level.POSSIBLE if is_poll and not has_numbers else Level.WEAK
    if table.meanings[j] in ("voter", "unsure") and not is_asked:
        has_rival = any(not table.meanings[i] and table.kinds[i] != "data" for i in others)
        has_rival = has_rival or any(headings.asks_for_vote(table.headings[i]) for i in others)
        return Level.WEAK if has_rival or table.lists_voters(j) else Level.POSSIBLE

    # Beside a question with a heading, remarks have none. Or they are few, and mostly differ.
    questions = not is_asked and any(table.headings[i] and _repeats(table, i) for i in others)
    answers = len(table.cells[j])
    is_sparse = len(table.rows) > 2 * answers and 2 * len(table.names[j]) > answers
    return Level.WEAK if questions and (is_sparse or not heading) else Level.POSSIBLE


def _is_question(table: Columns, j: int, others: Sequence[int]) -> bool:
    """Returns whether a column of yes and no can be a vote of its own, and no candidate's marks."""
    heading = table.headings[j]
    if headings.asks_for_vote(heading) and not table.pairs[j][0]:
        return True
    if table.pairs[j][0] or not any(map(headings.is_motion_answer, table.names[j])):
        return False
    if "comments" in headings.words_of(heading):
        return False  # "Any other comments?" is often answered with "No"
    marks = [i for i in (j, *others) if table.kinds[i] == "mark"]
    if table.method == "motion" or all(table.meanings[i] or table.lists_voters(i) for i in others):
        return True
    if table.kind != "v" or table.meanings[j]:
        return False
    crosses = [sum(value(row[i]) for i in marks) for row in table.rows]
    is_grid = len(marks) > 1 and sum(n > table.seats for n in crosses) <= 2 * FEW * len(crosses)
    return "?" in heading or not is_grid


def _repeats(table: Columns, j: int) -> bool:
    """Returns whether voters repeat each other's choices in this column, more than by chance."""
    sign = _sign_in(table.cells[j])
    whole = Counter(map(key, table.cells[j]))
    parts = Counter(key(name) for cell in table.cells[j] for name in split_answer(cell, sign))
    most = 1 if len(table.cells[j]) <= UNREPEATED_MAX else 1 - 2 * FEW
    return any(len(uses) < most * uses.total() for uses in (whole, parts))


def _looks_like_votes(table: Columns, j: int) -> bool:
    """Returns whether a column is unlike a report, or the lines of an unknown format."""
    cells = table.cells[j]
    is_poll = headings.asks_for_vote(table.headings[j]) and table.kind == "v"
    if mostly(map(_OTHER_FORMAT.search, cells)) and table.kinds[j] == "text" and not is_poll:
        return False
    is_explained = table.headings[j] or "data" in table.kinds
    if len(cells) * 2 < len(table.rows):
        return bool(is_explained) and not mostly(map(_OTHER_FORMAT.search, table.columns[0]))
    if len(table.all) > 1 or max(Counter(cells).values()) > 2:
        return True
    entries = {re.sub(r"\d+", "", cell) for cell in cells if _PROSE.search(cell)}
    return len(entries) < 2 or not mostly(map(_PROSE.search, cells))  # as in Option 1, Option 2


# --- several names in one cell -------------------------------------------------------------------


def _sign_in(cells: Sequence[str]) -> str:
    """Returns the character that can stand between names in these cells, or an empty text."""
    if all(map(_WITH_RANKS.fullmatch, cells)):
        return "&"
    text = "\0".join({*cells})
    return next((sign for sign in LIST_SIGNS if sign in text), "")


def _signs(table: Columns, cells: Sequence[str]) -> list[str]:
    """Returns each text that can stand between names. An empty one leaves the cells whole."""
    if table.told.split is not None:
        return [table.told.split]
    sign = _sign_in(cells)
    has_one_vote = table.kind == "v" and table.seats == 1
    if not sign or sign == "&" or all(cell.endswith(";") for cell in cells):
        return [sign]
    if sign == "\n" and has_one_vote:
        return [""]  # `TableBallots` tells an overvote from a wrapped name

    lists = [[*map(key, split_answer(cell, sign))] for cell in {*cells}]
    first = {names[0] for names in lists}
    later = {name for names in lists for name in names[1:]}
    alone = {names[0] for names in lists if len(names) == 1}
    stand_alone = any(not alone.isdisjoint(names) for names in lists if len(names) > 1)
    if stand_alone or first & later:
        may_be_whole = not stand_alone and sign == "," and _are_surnames(lists)  # "Lee, Kim"
        return [sign, ""] if has_one_vote or may_be_whole else [sign]
    are_checkboxes = sign == ";" and table.kind == "a" and table.headings[0] == "Timestamp"
    if are_checkboxes or (sign == ">" and table.kind != "v"):  # Google Forms joins them with ";"
        return [sign]
    if has_one_vote or (sign == "," and _are_surnames(lists)):
        return [""]
    return ["", sign] if table.kind == "v" else [sign, ""]


def _are_surnames(lists: Sequence[Sequence[str]]) -> bool:
    """Returns whether cells are like "Ames, Ann": two short parts that stand only together."""
    pairs = [names for names in lists if len(names) > 1]
    uses = Counter(name for names in pairs for name in names)
    are_short = all(len(names) == 2 and not all(" " in name for name in names) for names in pairs)
    return are_short and len(lists) > 1 and mostly(times == 1 for times in uses.values())


def _split(sign: str) -> Decision:
    topic = "whether a cell can have several names"
    if not sign:
        return Decision(topic, "each cell is one name", ("split=no",))
    shown = {"\n": "a line break", "\t": "a tab"}.get(sign, repr(sign))
    return Decision(topic, f"{shown} separates names", (f"split={name_of_sign(sign)}",))


def _with_orders(table: Columns, option: Option) -> list[Option]:
    """Adds a rival if rankings look like checkboxes, or checkboxes like rankings."""
    (j,) = option.reading.columns
    sign = option.reading.separator
    lists = [[*map(key, split_answer(cell, sign))] for cell in {*table.cells[j]}]
    lists = [names for names in lists if not headings.NOBODY.issuperset(names)]
    candidates = {name for names in lists for name in names}
    if table.told.numbers or sign in ("", ">", "&") or len(candidates) ** 2 > 10 * len(lists) ** 2:
        return [option]

    pairs = {pair for names in lists for pair in combinations(names, 2)}
    is_fixed = not any((b, a) in pairs for a, b in pairs)
    is_complete = all(len(names) == len(candidates) for names in lists)
    ranked = Decision(ORDER, "they are in order of preference", ("ranks",))
    ticked = Decision(ORDER, "each name gets one vote", ("marks",))
    if table.kind == "r" and pairs and is_fixed and not is_complete:
        return [option.changed(ranked), option.changed(ticked._replace(method="approval"))]
    if table.kind == "a" and len(candidates) > 2 and is_complete and not is_fixed:
        ranked = ranked._replace(method=usual_method(table.seats))
        return [option.changed(ticked), option.changed(ranked)]
    return [option]
