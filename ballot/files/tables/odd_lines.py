"""Finds the lines among the ballots that may be totals, signatures or repeated headings."""

import re
from collections.abc import Iterator, Sequence

from ballot.files.sheets.cells import key, rank_in_header
from ballot.files.sheets.sheet import Sheet
from ballot.files.tables.headings import is_figure, is_heading, is_sum, is_title, meaning_of
from ballot.files.tables.kinds import INVALID_LABELS, VOTES, kind, kinds_of_columns, names_in, value
from ballot.files.tables.questions import ReadOptions

type Verdict = tuple[bool, ...]
"""Whether a line is a ballot. It has both values if the cells cannot say, the likelier first."""

BALLOT: Verdict = (True,)
NONE: Verdict = (False,)
RATHER_BALLOT: Verdict = (True, False)
RATHER_NONE: Verdict = (False, True)

CLOSING_MAX = 8
"""So many lines at the end can be totals, signatures and remarks."""

_CLOSING = re.compile(
    r"[^\W\d]:|\b(?:signed|signatures?|tellers?|\w+ed by|winners?|elected|results?|quorum|in all)\b"
    r"|\d (?:ballots|votes|papers)\b|^(?:date|place)$"
)
"""Words that begin a closing line, such as "Counted by" or "Teller:"."""

_COMMENT = re.compile(r"#+(?: *[^\W\d].*| +\d+\W+\w.*)?|(?:```|~~~).*")
_SUBHEADING = re.compile(r"\w (?:votes|ballots|papers)\b|^(?:votes|ballots|papers) \w", re.I)
"""A text such as "Postal votes", which may stand among the names."""
_SIGNATURE = re.compile(r"[,(] ?(?:secretary|chair|president|returning officer)", re.I)


def is_comment(cells: Sequence[str]) -> bool:
    """Returns whether a row is a comment or a Markdown fence, unlike `#,Ann,Ben` or `#a7,1,2`."""
    if any(cells[1:]):
        return cells[0].startswith("# ") and not meaning_of(cells[0]) and not any(map(value, cells))
    return _COMMENT.fullmatch(cells[0]) is not None


def without_closing(rows: Sequence[list[str]]) -> Sequence[list[str]]:
    """Returns the rows above the first of the last ones that begins like a signature or a total."""
    for i in range(max(1, len(rows) - CLOSING_MAX), len(rows)):
        above = [" ".join(row).strip() for row in rows[:i] if not any(row[2:])]
        is_below_titles = sum(is_title(text) or is_heading(text) for text in above) == i
        is_signed = any(key(cell).endswith("ed by") for cell in rows[i])
        has_label = _CLOSING.search(key(rows[i][0])) or is_sum(rows[i][0])
        if is_below_titles or not (is_signed or has_label or is_comment(rows[i])):
            continue
        if sum(row[0] == rows[i][0] for row in rows) > 1 + any(rows[i][1:]):
            continue
        # A total can also stand above the votes.
        is_above = any(map(value, rows[i][1:])) and any(value(c) for r in rows[i + 1 :] for c in r)
        if not is_above or any(value(cell) for row in rows[:i] for cell in row):
            return rows[:i]
    return rows


def odd_lines(
    sheet: Sheet, body: Sequence[tuple[int, list[str]]], headings: list[str], told: ReadOptions
) -> dict[int, Verdict]:
    """Returns the lines below the headings that may be no ballots."""
    judge = _Judge(sheet, body, headings)
    found = {**dict(judge.anywhere()), **dict(judge.at_the_end())}
    odd = {line: found[line] for line in sorted(found) if line not in told.ballots}
    return odd if len(odd) < len(body) else {}


class _Judge:
    """Compares single lines with the others."""

    def __init__(
        self, sheet: Sheet, body: Sequence[tuple[int, list[str]]], headings: list[str]
    ) -> None:
        self._sheet = sheet
        self._headings = headings
        self._has_ranks = any(map(rank_in_header, headings))
        self._lines = [line for line, _ in body]
        self._rows = [cells for _, cells in body]
        self._columns = [*zip(*self._rows, strict=True)]
        self._end = len(without_closing(self._rows))
        usual = min(self._end, max(1, len(self._rows) - 1))
        self._kinds = kinds_of_columns([column[:usual] for column in self._columns])
        self._numbers = [j for j, one in enumerate(self._kinds) if one in VOTES]

    def anywhere(self) -> Iterator[tuple[int, Verdict]]:
        """Yields repeated headings, and lines with a label such as "Total"."""
        names = names_in(self._headings)
        chosen = names_in(cell for row in self._rows if row != self._headings for cell in row)
        for i, (line, row) in enumerate(zip(self._lines, self._rows, strict=True)):
            label = next((cell for cell in row if kind(cell) == "text"), "")
            if row == self._headings and not names <= chosen:
                yield line, self._of_headings(are_chosen=not names.isdisjoint(chosen))
            elif not (self._numbers or any(row[1:])) and _SUBHEADING.search(row[0]):
                is_single = sum(cells.count(row[0]) for cells in self._rows) == 1
                yield from [(line, RATHER_NONE)] if is_single else ()
            elif not self._numbers or not any(map(value, row)) or self._has_data(row):
                continue
            elif is_sum(label) and key(label) not in names:
                yield line, NONE if self._is_labelled_total(row) else RATHER_NONE
            elif len(self._numbers) == 1 and self._is_other_figure(i, label):
                yield line, RATHER_BALLOT

    def at_the_end(self) -> Iterator[tuple[int, Verdict]]:
        """Yields the last lines that may be remarks or totals."""
        is_last = True
        for i in reversed(range(max(1, len(self._rows) - CLOSING_MAX), len(self._rows))):
            if self._has_data(self._rows[i]):
                return
            verdict = self._of_total(i) if is_last or i >= self._end else BALLOT
            if verdict == BALLOT and (is_last or i >= self._end):
                verdict = self._of_remark(i)
            if verdict != BALLOT:
                yield self._lines[i], verdict
            is_last = verdict != BALLOT

    def _of_headings(self, *, are_chosen: bool) -> Verdict:
        """Judges a line that equals the headings. It may rank the candidates in their order."""
        is_mixed = self._numbers and {*self._kinds} - {"empty"} != {"number"}
        if is_mixed or any(map(is_heading, self._headings)):
            return NONE
        return RATHER_BALLOT if are_chosen and not self._numbers else RATHER_NONE

    def _has_data(self, row: Sequence[str]) -> bool:
        """Returns whether a row has a date or an address, as the ballots of a form have."""
        kinds = zip(row, self._kinds, strict=True)
        return any(kind(cell) == usual == "data" and "%" not in cell for cell, usual in kinds)

    def _of_remark(self, i: int) -> Verdict:
        """Judges a last line that may be a comment or a signature."""
        row = self._rows[i]
        above = [*self._rows[: min(i, self._end)], self._headings]
        known = names_in(cell for other in above for cell in other)
        texts = {j: cell for j, cell in enumerate(row) if kind(cell) in ("text", "data")}
        new = {j: cell for j, cell in texts.items() if known.isdisjoint(names_in([cell]))}
        has_number = any(kind(row[j]) in VOTES for j in self._numbers)

        if is_comment(row) or (self._numbers == [0] and texts.get(0) == self._headings[0]):
            return NONE
        is_closing = i >= self._end and min(texts, default=0) in new
        if is_closing or ("data" in self._kinds and any(map(is_sum, new.values()))):
            if has_number and is_sum(row[0]):
                return BALLOT  # `anywhere` has judged it
            return RATHER_NONE if has_number or texts != new else NONE
        if any(key(cell) in INVALID_LABELS for cell in row) and self._is_figure_of_invalid(row):
            return RATHER_NONE
        if has_number or not new or new != texts:
            return BALLOT

        # A single word in place of a vote is a mistake, which must be named.
        if misplaced := [new[j] for j in new if self._kinds[j] in (*VOTES, "data")]:
            is_wider = any(self._headings) and not all(self._headings[j] for j in new)
            is_phrase = " " in misplaced[0] and kind(misplaced[0].split()[0]) != "mark"
            is_remark = misplaced[1:] or is_wider or (is_phrase and not misplaced[0][0].islower())
            return RATHER_NONE if is_remark else BALLOT
        if len(new) < 2 or i < 3:
            return RATHER_NONE if _SIGNATURE.search(row[0]) else BALLOT
        return RATHER_BALLOT if len({*self._columns[0]}) == len(self._rows) else RATHER_NONE

    def _is_figure_of_invalid(self, row: Sequence[str]) -> bool:
        """Returns whether a row is like "Spoilt papers", or has a number that no ballot has."""
        has_number = any(value(row[j]) for j, usual in enumerate(self._kinds) if usual == "empty")
        lacks_count = 0 in self._numbers and not row[0] and all(self._columns[0][: self._end - 1])
        is_phrase = any(" " in cell for cell in row)
        return has_number or ((lacks_count or is_phrase) and not any(map(value, row)))

    def _of_total(self, i: int) -> Verdict:
        """Judges a line that may have the sums of the lines above it."""
        row = self._rows[i]
        numbers = [j for j in self._numbers if value(row[j]) and not self._is_id(j, i)]
        highest = {j: max(map(value, self._columns[j][:i])) for j in numbers}
        above = [j for j in numbers if value(row[j]) > highest[j]]
        if not above or any(value(row[j]) < highest[j] for j in numbers):
            return BALLOT

        ones = [j for j in numbers if highest[j] <= 1]  # a first column can have counts instead
        are_marks = sum(highest[j] == 1 for j in above) > 1 and {*numbers} <= {0, *ones}
        if not self._adds_up(i, numbers):
            return RATHER_NONE if are_marks else BALLOT
        texts = [c for c, usual in zip(row, self._kinds, strict=True) if c and usual not in VOTES]
        if any(map(is_sum, row)) or (not texts and {"text", "mark"} & {*self._kinds}):
            return NONE
        known = {cell for other in self._rows[:i] for cell in other}
        if texts and (known.issuperset(texts) or (self._has_ranks and len(numbers) == 1)):
            return BALLOT
        if len(numbers) == 1 and not texts and len(self._numbers) > 1:
            return NONE if i > 1 and highest.get(0, 0) > 1 and not any(row[1:]) else BALLOT
        return RATHER_NONE if len(numbers) > 1 else RATHER_BALLOT

    def _is_id(self, j: int, i: int) -> bool:
        """Returns whether a column numbers the rows down to this one."""
        numbers = [*map(value, self._columns[j][: i + 1])]
        return numbers == [*range(numbers[0], numbers[0] + i + 1)] and j == 0

    def _adds_up(self, i: int, columns: Sequence[int]) -> bool:
        """Returns whether a row has the sums of these columns. It reads all lines above it."""
        for j in columns:  # the sample is enough to rule out most rows
            if value(self._rows[i][j]) < sum(map(value, self._columns[j][:i])):
                return False
        sums = dict.fromkeys(columns, 0)
        weighted = dict.fromkeys(columns, 0)
        weight = self._numbers[0]
        for _, cells, times in self._sheet.added_up(self._lines[0], self._lines[i]):
            for j in (j for j in columns if j < len(cells)):
                found = value(cells[j]) * times
                sums[j] += found
                weighted[j] += found * (value(cells[weight]) if j > weight else 1)
        return {j: value(self._rows[i][j]) for j in columns} in (sums, weighted)

    def _is_labelled_total(self, row: Sequence[str]) -> bool:
        """Returns whether a labelled line has several figures, or the sum of the others."""
        numbers = [j for j in self._numbers if value(row[j])]
        others = (value(r[j]) for r in self._rows if not any(map(is_sum, r)) for j in numbers)
        return len(numbers) != 1 or value(row[numbers[0]]) == sum(others)

    def _is_other_figure(self, i: int, label: str) -> bool:
        """Returns whether a line of a tally may give the number of voters, and not of votes."""
        (j,) = self._numbers
        if self._kinds[j] != "number" or len(self._rows) < 3 or not (i == 0 or is_figure(label)):
            return False
        if self._has_ranks or label in self._headings or sum(label in r for r in self._rows) > 1:
            return False  # it is a candidate
        votes = [*map(value, self._columns[j])]
        return votes[i] == max(votes) if is_figure(label) else 2 < 2 * votes[i] == sum(votes)
