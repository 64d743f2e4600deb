"""Lists every plausible reading of a file: of each sheet or separator, frame and layout."""

import re
from collections import Counter
from collections.abc import Callable, Container, Iterator, Sequence
from itertools import islice, product

from msgspec.structs import replace

from ballot.election.validation import CANDIDATES_MAX
from ballot.files.sheets.cells import key, rank_in_header
from ballot.files.sheets.sheet import Sheet
from ballot.files.tables import readings
from ballot.files.tables.frames import Frame, sample_rows, tops
from ballot.files.tables.headings import COUNT_HEADINGS, is_heading
from ballot.files.tables.kinds import VOTES, mostly
from ballot.files.tables.layouts import turned
from ballot.files.tables.layouts.cell import JSON, cells
from ballot.files.tables.layouts.columns import Columns
from ballot.files.tables.layouts.grid import grids
from ballot.files.tables.layouts.long import long_tables
from ballot.files.tables.layouts.machine_records import machine_records
from ballot.files.tables.layouts.rankings import names_below_names, rankings
from ballot.files.tables.layouts.totals import places, tallies
from ballot.files.tables.layouts.words import word_grids
from ballot.files.tables.questions import ReadOptions, Shape, UnreadableTable, name_of_sign
from ballot.files.tables.readings import LAYOUT, SHAPES, Decision, Level, Option, listed, quoted
from ballot.files.tables.top_lines import HEAD_ROWS_MAX

READINGS_MAX = 128
"""With more readings than this, the user must say which columns have the ballots."""

DOUBTFUL_MAX = 3
"""More lines than this that may be no ballots are decided together."""

COLUMNS_MAX = CANDIDATES_MAX + 20
"""The widest table of one question, with some columns about the voters."""

_LAYOUTS: tuple[tuple[Shape, Callable[[Columns], Iterator[Option]]], ...] = (
    ("long", long_tables),
    ("grid", names_below_names),
    ("grid", grids),
    ("ranking", rankings),
    ("tally", tallies),
    ("cell", cells),
    ("words", word_grids),
    ("places", places),
)

_WITH_COUNT = re.compile(r"\d+ ?(?:[:*] | x |\*)\S|\d+:\d?$")
_BALLOT_SHEET = re.compile(r"(?:votes|ballots|(?:form )?responses|stimmen|stimmzettel)[ \d]*")
_NAME_IT = "specify the columns with an option such as --read columns=3-7"


def options_of(sheets: Sequence[Sheet], method: str, seats: int, told: ReadOptions) -> list[Option]:
    """Returns the plausible readings, the likeliest first. Raises UnreadableTable if there is none.

    `sheets` are those of a workbook, or a text with each separator that it may have.
    """
    found: list[Option] = []
    errors: list[UnreadableTable] = []
    for sheet, decision in _sheets(sheets, told):
        try:
            found += [one.after(decision) for one in _of_sheet(sheet, method, seats, told)]
        except UnreadableTable as error:
            errors.append(error)

    # A sheet called "Votes" is never passed over for another, however unclear it is.
    clear = {one.reading.sheet.name for one in found if one.level > Level.WEAK}
    named = {sheet.name for sheet in sheets if _BALLOT_SHEET.fullmatch(key(sheet.name))}
    if clear and named and clear.isdisjoint(named) and told.sheet is None:
        found = [replace(one, level=Level.WEAK) for one in found]

    found = [one for one in found if one.level > Level.WEAK] or found
    if errors and all(one.level == Level.WEAK for one in found):
        raise errors[0]
    if len(found) > READINGS_MAX:
        raise UnreadableTable(f"can be read in more than {READINGS_MAX} ways; {_NAME_IT}")
    if not found and (told.question or told.shape):
        where = f"with {SHAPES[told.shape]}" if told.shape else f"under {told.question!r}"
        problem = f"no ballots found for {method} {where}"
        raise UnreadableTable(f"{problem}; choose another --method, or {_NAME_IT}")
    if not found:
        raise UnreadableTable(
            "no ballots found; expected a line with the names of all candidates, then the "
            "ballots. For any other table, use --read shape= and --read columns="
        )
    return found


# --- sheets and separators -----------------------------------------------------------------------


def _sheets(sheets: Sequence[Sheet], told: ReadOptions) -> Iterator[tuple[Sheet, Decision]]:
    """Yields each sheet that can have the ballots. Raises UnreadableTable."""
    names = [sheet.name for sheet in sheets if sheet.name]
    if told.sheet is not None and key(told.sheet) not in map(key, names):
        known = ", ".join(map(repr, names)) or "none"
        raise UnreadableTable(f"there is no sheet named {told.sheet!r}; available sheets: {known}")
    for sheet in sheets if names else ():
        if told.sheet is None or key(sheet.name) == key(told.sheet):
            text = f"the sheet {quoted(sheet.name)}"
            yield sheet, Decision(readings.SHEET, text, (f"sheet={sheet.name}",))

    topic = "which character separates the columns"
    for sheet in _separated(sheets, told) if sheets and not names else ():
        sign = sheet.separator if sheet in sheets else ""
        text = f"{sign!r} separates columns" if sign else "each line is one cell"
        yield sheet, Decision(topic, text, (f"separator={name_of_sign(sign)}",))


def _separated(sheets: Sequence[Sheet], told: ReadOptions) -> list[Sheet]:
    """Returns the text with the separators that give most lines as many cells as the headings."""
    if told.separator == "":
        return [sheets[0].in_one_column()]
    if chosen := [sheet for sheet in sheets if sheet.separator == told.separator]:
        return chosen

    def fit(sheet: Sheet) -> tuple[bool, float, float]:
        widths = [len(row) for row in sheet.rows if any(row)]
        width, lines = Counter(widths).most_common(1)[0]
        is_even = 1 < width == max(widths[:HEAD_ROWS_MAX])
        split = sum(one > 1 for one in widths) / len(widths)
        return split > 0 and not sheet.is_spaced, is_even * lines / len(widths), split

    fits = [*map(fit, sheets)]
    best = [sheet for sheet, one in zip(sheets, fits, strict=True) if one == max(fits)]
    if max(fits)[2] == 0 or max(told.columns, default=0) > 1:
        return best[:1]
    # A character that splits more lines is a rival, however uneven they are.
    best += (one for one in sheets if not one.is_spaced and fit(one)[2] > max(fits)[2])
    may_be_whole = best[0].is_spaced or best[0].lines[0] in best[0].prose
    return (may_be_whole and _with_whole_lines(best[0], told)) or best


def _with_whole_lines(sheet: Sheet, told: ReadOptions) -> list[Sheet]:
    """Returns the sheets to read if each line may be one cell, such as "Ames, Ann" or "€1,500"."""
    top = next(tops(sheet, told), None)
    if top is None or not (frame := Frame(top, told)).rows:
        return []
    has_headings = sum(map(bool, frame.headings)) > 1
    if has_headings and any(map(is_heading, frame.headings)):
        return []
    is_cell = told.shape == "cell" and (told.columns == (1,) or not frame.lists_voters(0))
    is_told = is_cell or told.split in ("", sheet.separator)
    lines = [sheet.separator.join(filter(None, row)) for row in frame.rows]
    if is_told and told.heading in (None, sheet.lines[0]):
        return [sheet.in_one_column()]

    has_numbers = not {*frame.kinds}.isdisjoint((*VOTES, "data"))
    if sheet.is_spaced:
        has_voters = frame.lists_voters(0) and len(frame.rows) > 2
        return [sheet.in_one_column(), *([sheet] if has_voters or has_numbers else [])]
    # Each cell can have a name with its party, as in "Ann|Red".
    are_pairs = all(len(names) == len({*lines}) < len(lines) for names in frame.names)
    is_apart = len(frame.all) == 2 and frame.names[0].isdisjoint(frame.names[1])
    return [sheet, sheet.in_one_column()] if are_pairs and is_apart and not has_headings else []


# --- frames and layouts --------------------------------------------------------------------------


def _of_sheet(sheet: Sheet, method: str, seats: int, told: ReadOptions) -> Iterator[Option]:
    """Yields the readings of one sheet. Raises UnreadableTable."""
    rows = sample_rows(sheet)
    if len(rows[0].cells) > COLUMNS_MAX and not (told.question or told.columns or told.turned):
        problem = f"has more than {CANDIDATES_MAX:,} different candidate names or ranks"
        raise UnreadableTable(problem)
    if told.turned:
        yield from _turned(
            Frame(next(tops(sheet, ReadOptions())), ReadOptions()), method, seats, told
        )
        return

    records, are_sure = machine_records(sheet, rows, method, seats, told)
    yield from records
    if are_sure:
        return

    found: list[Option] = []
    errors: list[UnreadableTable] = []
    for top in tops(sheet, told):
        try:
            table = Columns(top, method, seats, told)
            found += [one.after(table.decision()) for one in _of_frame(table)]
        except UnreadableTable as error:
            errors.append(error)
    if errors and not (found or records):
        raise errors[0]
    for one in found:  # beside a record, a weak reading is a rival, but is never counted unasked
        is_rival = records and one.level == Level.WEAK
        yield replace(one, level=Level.POSSIBLE, needs_consent=True) if is_rival else one


def _of_frame(table: Columns, shapes: Container[Shape] = SHAPES) -> list[Option]:
    """Returns the readings of the highest level. Raises UnreadableTable."""
    told = table.told
    if not table.rows:
        return _without_ballots(table)
    _refuse_counts_in_cells(table)

    shape = told.shape
    if told.words and shape in (None, "grid") and table.method != "motion":
        shape = "words"
    found: list[Option] = []
    for own, layout in _LAYOUTS:
        if own in shapes and shape in (None, own):
            found += islice(layout(table), READINGS_MAX + 1)
        is_proven = any(one.level == Level.PROVEN and not one.reading.question for one in found)
        if layout in (long_tables, names_below_names) and is_proven and not told.question:
            break  # its columns would fit the other layouts too

    if shape == "grid" and not told.numbers:  # the marks can have a "maybe" among them
        found += (one for one in word_grids(table) if not one.needs_consent)

    if told.question:
        found = _of_question(table, found)
    found = [one for one in found if table.candidates <= {*one.reading.columns}] or found
    if told.shape or told.words or told.question or told.columns:
        found = [replace(one, level=max(one.level, Level.POSSIBLE)) for one in _best(found)]
    found = [variant for one in found for variant in _with_doubtful_lines(table, one)]

    for j in table.free if all(one.level == Level.WEAK for one in found) else ():
        if mostly(map(JSON.match, table.cells[j])):  # its fragments would be offered as names
            problem = f"the column {table.label(j)!r} contains JSON"
            raise UnreadableTable(f"{problem}; write the ballots as Ann;Ben, or in several columns")

    is_open = not (shape or told.columns or told.question or table.sheet.is_turned)
    if is_open and (level := turned.turned_level(table)):
        if level == Level.PROVEN:
            found = []
        elif told.numbers and found:  # the user means the usual layout
            return _best(found)
        level = max([level, *(one.level for one in found)])
        others = _turned(table, table.method, table.seats, told)
        found += [replace(one, level=level) for one in others]
    return _best(found)


def _best(options: Sequence[Option]) -> list[Option]:
    level = max((one.level for one in options), default=Level.WEAK)
    return [one for one in options if one.level == level]


def _turned(frame: Frame, method: str, seats: int, told: ReadOptions) -> list[Option]:
    """Returns the readings with lines and columns exchanged. `told` refers to the turned sheet."""
    if len(frame.sheet.rows) > turned.ROWS_MAX + HEAD_ROWS_MAX:
        raise UnreadableTable(f"has more than {turned.ROWS_MAX} lines of candidates")
    sheet = frame.sheet.turned(without={row.line for row in frame.titles})
    read = ["shape=turned"]
    if not told.turned:  # the user's lines and columns are those of the sheet as it is
        first = turned.names_column(frame)
        texts = [j + 1 for j in frame.all if j > first and frame.kinds[j] not in (*VOTES, "empty")]
        read += [f"heading={first + 1}"] if first else []
        read += [f"no-ballots={listed(texts)}"] if texts else []
        told = replace(told, heading=first + 1, no_ballots=(*texts,), ballots=(), ignore=())
    usual: list[Shape] = ["grid"] if told.turned else ["grid", "places"]

    found: list[Option] = []
    for top in tops(sheet, told):
        table = Columns(top, method, seats, told)
        options = [] if told.shape or told.words else _of_frame(table, usual)
        for option in options or (_of_frame(table) if told.turned else ()):
            layout, *others = option.decisions
            if option.reading.shape == "places":
                layout = layout._replace(text="a column for each polling station")
            elif option.reading.shape == "grid":
                layout = Decision(LAYOUT, SHAPES["turned"])
            layout = layout._replace(read=(*read, *layout.read))
            names = table.decision()._replace(topic="which column has the candidates")
            found.append(replace(option, decisions=(layout, names, *others)))
    return found


def _with_doubtful_lines(frame: Frame, option: Option) -> Iterator[Option]:
    """Yields the option with and without each line that may be a total or a remark."""
    groups = [[line] for line in frame.doubtful]
    if len(groups) > DOUBTFUL_MAX:
        alike = ([n for n in frame.doubtful if frame.doubtful[n] == one] for one in (True, False))
        groups = [*filter(None, alike)]

    likely = [frame.doubtful[lines[0]] for lines in groups]
    for chosen in product(*((is_ballot, not is_ballot) for is_ballot in likely)):
        found = option
        for lines, is_ballot in zip(groups, chosen, strict=True):
            place = f"{'column' if frame.sheet.is_turned else 'line'} {lines[0]}"
            place = f"each line like {place}" if lines[1:] else place
            text = f"{place} has votes" if is_ballot else f"{place} is a total or a remark"
            read = f"{'ballots' if is_ballot else 'no-ballots'}={listed(lines)}"
            out = found.reading.out - {*lines} if is_ballot else found.reading.out
            found = found.changed(Decision(f"whether {place} has votes", text, (read,)), out=out)
        yield found


def _of_question(table: Columns, options: Sequence[Option]) -> list[Option]:
    """Returns the readings of the question that the user has named. Raises UnreadableTable."""
    wanted = key(table.told.question or "")

    def titles(option: Option, *shapes: Shape) -> set[str]:
        first = option.reading.columns[0]
        code = table.codes[first].partition("_")[0]
        heading = table.headings[first] if option.reading.shape in shapes else ""
        return {*map(key, (option.reading.question, table.pairs[first][0], code, heading))}

    exact = [one for one in options if wanted in titles(one, "cell")]
    chosen = exact or [o for o in options if any(wanted in t for t in titles(o, "cell", "ranking"))]
    is_title = any(wanted in key(cell) for row in table.titles for cell in row.cells)
    if chosen or is_title or table.given:
        return chosen or [*options]
    if not any(wanted in key(heading) for heading in table.headings):
        known = table.about_headings()
        raise UnreadableTable(f"no heading contains {table.told.question!r}; {known}")
    return []


def _without_ballots(table: Columns) -> list[Option]:
    """Returns the reading of a table that has only a line of candidates."""
    columns = [j for j in table.all if table.headings[j]]
    counts = [j for j in columns if key(table.headings[j]) in COUNT_HEADINGS]
    columns = [j for j in columns if j not in counts and (counts or not table.meanings[j])]
    names = tuple(table.pairs[j][1] for j in columns)
    if len(names) + len(counts) < 2 or any(map(rank_in_header, names)):
        return []
    return [table.option("grid", columns, Level.POSSIBLE, table.layout("grid"), names=names)]


def _refuse_counts_in_cells(table: Columns) -> None:
    """Raises UnreadableTable if lines begin with their number of ballots, as in "13: 5,4,1"."""
    first = table.columns[0]
    found = [cell for cell in first if _WITH_COUNT.match(cell) or re.fullmatch(r"\d+:", cell)]
    is_told = 0 not in table.free or (table.told.shape and 0 in table.sure)
    is_usual = len(found) * 2 > len(first) or table.kinds[0] != "text"
    if found and is_usual and not is_told:
        raise UnreadableTable(
            f"has cells such as {quoted(found[0])}, which seem to begin with a number of ballots; "
            "move that number to a column of its own, headed Votes"
        )
