"""Judges whether a line at the top of a table can be a title, headings or a ballot."""

import re
from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from ballot.files.sheets.cells import key, rank_in_header
from ballot.files.sheets.sheet import Sheet
from ballot.files.tables import headings
from ballot.files.tables.kinds import FEW, VOTES, Kind, kind, kinds_of_columns, mostly, names_in
from ballot.files.tables.odd_lines import is_comment, without_closing
from ballot.files.tables.questions import ReadOptions

Role = Literal["title", "headings", "ballot"]
type Roles = tuple[Role, ...]
"""The roles that a line can have, the likeliest first."""

TITLE: Roles = ("title",)
HEADINGS: Roles = ("headings",)
BALLOT: Roles = ("ballot",)
RATHER_HEADINGS: Roles = ("headings", "ballot")
RATHER_BALLOT: Roles = ("ballot", "headings")

HEAD_ROWS_MAX = 10
"""The headings must be within this many non-empty rows from the top."""

NAME_WORDS_MAX = 4
"""A line with a longer text that nobody else has chosen is no ballot."""

_OF_EXPORT = re.compile(r'\{"\w+": ?\W?\w.*|(?:Open-Ended )?Response', re.DOTALL)
_TIME = re.compile(r"\d{1,2}:\d\d\b.*")


class Row(NamedTuple):
    """A line that is not empty, with a cell for each column."""

    line: int
    cells: list[str]


def is_remark_of_export(cell: str) -> bool:
    """Returns whether Qualtrics or SurveyMonkey write this text below a heading."""
    return _OF_EXPORT.fullmatch(cell) is not None


def has_times_of_poll(cells: Sequence[str]) -> bool:
    """Returns whether a row is like the one that date polls write below their days."""
    has_times = not cells[0] and all(_TIME.fullmatch(cell) for cell in cells if cell)
    return has_times or cells[0] == "to"


def top_roles(sheet: Sheet, rows: list[Row], told: ReadOptions) -> Iterator[Roles]:
    """Yields the roles of the rows above the first ballot, for each way to choose them."""
    cells = [row.cells for row in rows]
    end = len(without_closing(cells))
    found: list[Roles] = []
    for i, row in enumerate(rows[:HEAD_ROWS_MAX]):
        is_prose = row.line in sheet.prose and not sheet.is_spaced and not sheet.name
        below = cells[i + 1 : end] or cells[i + 1 :]
        line = _TopLine(row.cells, below, is_prose=is_prose) if below else None
        if line and (i + 1 < end or all(one == TITLE for one in found)):
            roles = line.roles()
        else:
            roles = HEADINGS if all(one == TITLE for one in found) else BALLOT

        if row.line == told.heading:
            roles = HEADINGS
        elif row.line < (told.heading or 0):
            roles = HEADINGS if roles == HEADINGS else TITLE
        elif row.line in told.ballots or (told.heading == 0 and roles != TITLE):
            roles = BALLOT
        elif HEADINGS in found and not any(cells[i - 1][1:]) and line and line.is_above_marks():
            roles = RATHER_HEADINGS if not told.heading and "headings" in roles else BALLOT
        elif HEADINGS in found:
            roles = _below_headings(cells[i - 1], row.cells, roles, told)
        elif found[-1:] == [RATHER_HEADINGS] and names_in(row.cells) & names_in(cells[i - 1]):
            roles = BALLOT  # it repeats names of the line above, so that one is no title
        elif roles == RATHER_HEADINGS and i and rows[i - 1].line in sheet.prose:
            # The line above can be the heading of lists such as "Ann,Ben".
            is_known = names_in(row.cells) <= names_in(cell for other in below for cell in other)
            if is_known and row.cells[0] and found[-1][0] == "title":
                roles = RATHER_BALLOT

        if roles == HEADINGS:  # so no line above is a ballot
            found = [one if one == HEADINGS else TITLE for one in found]
        found.append(roles)
        if roles[0] == "ballot":
            break
    return _choices(found)


def _below_headings(
    above: Sequence[str], cells: Sequence[str], roles: Roles, told: ReadOptions
) -> Roles:
    """Returns the roles of a row below headings. It may have more, or be a faulty ballot."""
    is_of_export = any(map(is_remark_of_export, cells)) or has_times_of_poll(cells)
    is_of_surveymonkey = above[0] == headings.SURVEYMONKEY_ID and not cells[0] and not told.heading
    if ("headings" in roles and is_of_export) or is_of_surveymonkey:
        return HEADINGS
    if roles != HEADINGS or told.heading or names_in(cells) <= names_in(above):
        return BALLOT
    filled = sum(map(bool, cells))
    has_words = any(map(headings.is_heading, cells)) or any(map(headings.is_code, above))
    if filled > sum(map(bool, above)) or has_words:
        return HEADINGS
    if filled > 1 and not cells[0]:
        return HEADINGS  # the names below a question
    return RATHER_BALLOT if filled > 1 and len({*cells} - {""}) == filled else BALLOT


def _choices(possible: Sequence[Roles]) -> Iterator[Roles]:
    if not possible:
        yield ()
        return
    roles, *below = possible
    for role in roles:
        if role == "ballot":
            yield ()
        elif role == "headings" and len(roles) > 1:
            yield (role,)
        elif role == "title" and {"headings", "ballot"} <= {*roles}:
            # Above a ballot, this title would give the same ballots as headings do.
            yield from ((role, *rest) for rest in _choices(below) if rest)
        else:
            yield from ((role, *rest) for rest in _choices(below))


class _TopLine:
    """A row, compared with the rows below it.

    `is_prose`: it has no separator, or only with a space after it, unlike the rest of the table.
    """

    def __init__(
        self, cells: Sequence[str], below: Sequence[Sequence[str]], *, is_prose: bool
    ) -> None:
        self._cells = cells
        self._below = below
        self._is_prose = is_prose
        columns = [*zip(*below, strict=True)]
        self._kinds = kinds_of_columns(columns)
        self._known = known = names_in(cell for column in columns for cell in column)
        self._filled = {j: cell for j, cell in enumerate(cells) if kind(cell) != "empty"}
        self._new = {j: c for j, c in self._filled.items() if known.isdisjoint(names_in([c]))}
        """The cells that no later row has."""

    def is_above_marks(self) -> bool:
        """Returns whether the row has only a text, above a column of marks or numbers."""
        return [*self._filled] == [0] and kind(self._cells[0]) == "text" and self._kinds[0] in VOTES

    def roles(self) -> Roles:
        """Returns the roles that the row can have."""
        filled = self._filled
        if is_comment(self._cells):
            return TITLE

        are_texts = all(kind(cell) in ("text", "data") for cell in filled.values())
        first = self._cells[0]
        is_title = headings.is_title(first)
        is_new = 0 in self._new or (is_title and key(first) not in self._known)
        if are_texts and [*filled] == [0] and (is_new or headings.is_heading(first)):
            return self._of_single_text(filled[0])
        has_heading = any(headings.is_heading(cell) or rank_in_header(cell) for cell in self._cells)
        is_sentence = self._is_prose and not has_heading and kind(first) == "text"
        if is_sentence and (filled == self._new or (is_new and is_title)):
            widest = max((sum(map(bool, row)) for row in self._below), default=0)
            return TITLE if len(filled) != widest or is_title else ("headings", "title")
        return self._by_kinds() or self._by_texts()

    def _of_single_text(self, text: str) -> Roles:
        """Returns the roles of a row whose only cell has a text that no later row has."""
        wide = sum(any(row[1:]) for row in self._below)
        is_wide = wide > min(2 * FEW * len(self._below) + 1, len(self._below) / 2)
        if headings.is_heading(text):
            may_be_title = key(text) in headings.COUNT_HEADINGS
            return TITLE if is_wide else ("headings", "title") if may_be_title else HEADINGS
        if headings.is_title(text) or len(text.split()) > NAME_WORDS_MAX:
            return TITLE
        if kind(text) == "data" and "data" in self._kinds[:1]:
            return BALLOT
        if not is_wide:
            is_name = self._kinds[:1] != ["number"]
            return ("headings", "ballot", "title") if is_name else ("headings", "title")
        return TITLE if {*self._kinds} & {*VOTES, "data"} else ("title", "ballot")

    def _by_kinds(self) -> Roles:
        """Returns the roles that the columns of numbers, marks and dates allow, if any."""
        alike: list[Kind] = []
        unlike: list[Kind] = []
        for j, cell in self._filled.items():
            usual = self._kinds[j]
            is_new_number = usual == "text" and kind(cell) == "number" and j in self._new
            if usual == kind(cell) != "text" and not (usual == "mark" and j in self._new):
                alike.append(usual)
            elif usual not in ("text", "empty") or is_new_number:
                unlike.append(usual)

        # No voter types a word in place of their date or address.
        if "data" in alike:
            return BALLOT
        if "data" in unlike:
            return HEADINGS
        if {*alike, *unlike} == {"mark"} and self._lists_candidates():
            return RATHER_HEADINGS  # such as Yes, No and Abstain
        has_word = any(map(headings.is_heading, self._new.values()))
        if len(alike) > len(unlike):
            return RATHER_HEADINGS if has_word else BALLOT
        if not unlike:
            return ()
        # A single odd cell can be a mistake, or a name among the marks.
        is_single = len(unlike) == 1 and (alike or unlike != ["number"])
        is_sure = has_word and self._new == self._filled
        return RATHER_HEADINGS if is_single and not is_sure else HEADINGS

    def _by_texts(self) -> Roles:
        """Returns the roles of a row above names."""
        new = self._new
        ranks = {rank[0] for cell in new.values() if (rank := rank_in_header(cell))}
        if not any(kind(cell) == "text" for cell in self._filled.values()):
            return BALLOT
        if ranks & {1, 2} and len(new) > 1:
            return HEADINGS
        if any(
            headings.is_heading(cell) and key(cell) not in headings.ID_HEADINGS
            for cell in new.values()
        ):
            return HEADINGS

        if new == self._filled:
            has_id = any(key(cell) in headings.ID_HEADINGS for cell in new.values())
            return HEADINGS if has_id or not self._cells[0] else RATHER_HEADINGS
        if self._lists_candidates() or any(map(headings.meaning_of, new.values())):
            return RATHER_HEADINGS
        return RATHER_BALLOT if new else BALLOT

    def _lists_candidates(self) -> bool:
        """Returns whether the row has the names that nearly all later rows choose from."""
        filled = self._filled
        names = names_in(filled.values())
        cells = {*map(key, filled.values())}
        if len(cells) < len(filled) or self._known.isdisjoint(cells):
            return False

        def is_other(cell: str) -> bool:
            return kind(cell) == "text" and names.isdisjoint(names_in([cell]))

        about_voters = {j for j in self._new if mostly(is_other(row[j]) for row in self._below)}
        used = [
            j
            for j in filled
            if j not in about_voters and not headings.meaning_of(self._new.get(j, ""))
        ]
        others = sum(any(is_other(row[j]) for j in used) for row in self._below)
        return len(used) > 1 and others <= max(1, FEW * len(self._below))
