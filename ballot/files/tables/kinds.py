"""Classifies the cells and the columns of a table by their content."""

import re
from collections import Counter
from collections.abc import Iterable, Sequence, Set
from functools import lru_cache
from typing import Literal

from ballot.files.sheets.cells import WORDS_MAX, key, kind_of, whole

Kind = Literal["empty", "number", "mark", "data", "text"]
"""The content of a cell. `mark` is a yes or a no, and `data` a date, an address or a percentage."""

VOTES = ("number", "mark")
"""The kinds that can be votes for the candidate of their column."""

FEW = 0.1
"""The share of lines that may contradict a reading, since voters make mistakes."""

SCORES = (5, 10, 100)
"""The usual upper ends of a scale of scores."""

LABEL_ENDINGS = ("", " ballots", " papers", " votes")
INVALID_LABELS = frozenset(
    f"{word}{ending}"
    for word in ("invalid", "informal", "spoilt", "spoiled", "rejected", "ungültig")
    for ending in LABEL_ENDINGS
)
"""The words that tellers write in place of the votes of an invalid ballot."""

LIST_SIGNS = ";>\n\t|,"
"""The characters that can separate several names in one cell, the surest first."""

MAIL = re.compile(r"[^@\s]+@[^@\s]+\.[^@\s]+")
DATE = re.compile(r"\d{1,4}[-/.]\d{1,2}[-/.]\d{1,4}.*|\w+ \d{1,2}, \d{4}.*")
_DECIMAL = re.compile(r"\d+[.,]\d+")
_DATA = re.compile(rf"{MAIL.pattern}|{DATE.pattern}|[\d.,]+\s*%|\d{{10,}}")
_YEAR = re.compile(r"(?:19|20)\d\d")
_LIST_SIGN = re.compile(f"[{LIST_SIGNS}]")
_WITH_RANK = re.compile(r"(.+)=([0-9]{1,4})")
_NUMBERED = re.compile(r"(\d+)[.:)] ")


@lru_cache(WORDS_MAX)
def kind(cell: str) -> Kind:
    """Returns the kind of a cell. A year can be a name, but neither a rank nor a score."""
    found = kind_of(cell)
    if found in ("blank", "overvote") or key(cell) in INVALID_LABELS:
        return "empty"
    if is_year(cell) or (not cell[0].isdecimal() and is_year(cell[-5:].lstrip())):
        return "text"  # also "Wahl 2026"
    if whole(cell) is not None or is_fraction(cell):
        return "number"
    if found != "text":
        return "mark"
    return "data" if _DATA.fullmatch(cell) else "text"


def kind_of_column(cells: Iterable[str]) -> Kind:
    """Returns the kind of most filled cells. Text loses a tie, since it may be a mistake."""
    kinds = Counter[Kind]()
    years = 0
    for cell, times in Counter(cells).items():
        kinds[kind(cell)] += times
        years += times * is_year(cell)
    del kinds["empty"]
    if 0 < years == kinds["text"] and kinds["number"] * 3 > years:
        return "number"  # an id or a number of votes can look like a year
    return max(kinds, key=lambda one: (kinds[one], one != "text"), default="empty")


def kinds_of_columns(columns: Sequence[Sequence[str]]) -> list[Kind]:
    """Returns the kind of each column. Beside names such as A and B, N and X are names too."""
    kinds = [*map(kind_of_column, columns)]
    letters = [[cell for cell in cells if len(cell) == 1 and cell.isupper()] for cells in columns]
    names = sum(kind(cell) == "text" for cells in letters for cell in cells)
    if names <= max(1, FEW * sum(map(len, letters))):
        return kinds
    for j, cells in enumerate(columns):
        if kinds[j] == "mark" and len(letters[j]) * 2 > sum(map(bool, cells)):
            kinds[j] = "text"
    return kinds


def mostly(facts: Iterable[object]) -> bool:
    """Returns whether more than half of the facts are true."""
    found = [*map(bool, facts)]
    return sum(found) * 2 > len(found)


def is_year(cell: str) -> bool:
    """Returns whether a cell has a year."""
    return _YEAR.fullmatch(cell) is not None


def is_fraction(cell: str) -> bool:
    """Returns whether a cell is a number such as 85.25, and not one such as 1,031."""
    return _DECIMAL.fullmatch(cell) is not None and whole(cell) is None


@lru_cache(WORDS_MAX)
def value(cell: str) -> int:
    """Returns the amount that a cell adds to a sum."""
    return int(kind_of(cell) == "mark") or whole(cell) or 0


def names_in(cells: Iterable[str]) -> set[str]:
    """Returns each name that these cells may have, alone or in a list."""
    parts = (part for cell in {*cells} for part in (cell, *_LIST_SIGN.split(cell)))
    return {key(part) for part in parts if kind_of(part) != "blank"}


def invalid_labels(
    method: str, names: Iterable[str], labels: Set[str] = INVALID_LABELS
) -> set[str]:
    """Returns the words for an invalid ballot, except those that name a candidate."""
    found = {*labels} - {*map(key, names)}
    if method == "motion":
        found.discard("rejected")  # tellers may mean No
    return found


def has_only(cells: Sequence[str], labels: Set[str]) -> bool:
    """Returns whether at least one cell has one of these labels, and all others are blank."""
    has_label = False
    for cell in cells:  # every ballot passes here, so the first vote ends the loop
        if cell and kind_of(cell) != "blank":
            if key(cell) not in labels:
                return False
            has_label = True
    return has_label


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
