"""Recognises files that a reader of tables would take for ballots: JSON, and results of a count.

A word such as "Round" proves nothing, since a question or a candidate can have it. The figures must
also be those of a count.
"""

from __future__ import annotations

import codecs
import csv
import re
from collections.abc import Iterator, Sequence
from itertools import pairwise, zip_longest
from typing import TypeAlias

import msgspec

from ballot.files.reading import BLOCK_BYTES

Rounds: TypeAlias = list[list[float]]
"""The votes of the same candidates in each round. Who is out has none."""

Rows: TypeAlias = Sequence[Sequence[str]]

LINES_MAX = 300
"""A result shows its rounds within these lines."""

TITLES_MAX = 40
"""So many lines can stand above the headings of a result."""

_WORD = r"(?:round|stage|count)"
_ROUND = re.compile(rf"\W*{_WORD}[ _#]*(\d{{1,3}})(?: votes)?\W*", re.IGNORECASE)
_ROUNDS = re.compile(rf"\b{_WORD}", re.IGNORECASE)
_VOTES = re.compile(r"(\d{1,3}(?:,\d{3}){1,4}|\d{1,12})(\.\d+)?(?: votes?)?(?: *\(.*\))?")
_NAME_AND_VOTES = re.compile(r"\W*[^\W\d][^\d]*[\s,;:|]\d[\d.]*(?:,\d{3})*(?:$|[\s,;|]+\D.*)")
_LAST = re.compile(r"\W*final (?:result|round)s?\W*", re.IGNORECASE)
RULES_LABEL = "Rules: "
"""Begins a line of our own results as text, which people may have saved with any version."""
_OWN_TOTAL = re.compile(r"\d\s+(?:ballot|vote)s?\s+in\s+total\.")
_OWN_HEADINGS = "id,candidate,elected,round 1"


def is_json(start: bytes) -> bool:
    """Returns whether the first block of a file is JSON: one object or list, or one per line."""
    text = start.removeprefix(codecs.BOM_UTF8).strip()
    if not text.startswith((b"{", b"[")) or not (b'"' in text or b"," in text):
        return False
    is_cut = len(start) >= BLOCK_BYTES
    lines = [line for line in map(bytes.strip, text.splitlines()) if line]
    return _is_value(text, is_cut=is_cut) or all(_is_value(one, is_cut=is_cut) for one in lines)


def _is_value(text: bytes, *, is_cut: bool) -> bool:
    try:
        msgspec.json.decode(text, type=msgspec.Raw)
    except (msgspec.DecodeError, RecursionError) as error:
        return is_cut and "truncated" in str(error)
    return text.startswith((b"{", b"["))


def is_result(text: str, *, takes_tally: bool) -> bool:
    """Returns whether a text is the result of a count.

    `takes_tally`: the method can count the votes of a first round. Then a table of rounds passes if
    the same candidate leads in its first and in its last round.
    """
    lines = [line.strip() for line in text.split("\n", LINES_MAX)[:LINES_MAX]]
    if f"\n{RULES_LABEL}" in text and _OWN_TOTAL.search(" ".join(lines[:TITLES_MAX])):
        return True
    if not any(map(_ROUNDS.search, lines)):
        return False
    if _has_sections(lines):
        return True
    is_own = lines[0].startswith(_OWN_HEADINGS)
    for rows in _tables(lines):
        for rounds in (_by_column(rows), _by_column(_turned(rows)), _by_line(rows)):
            if is_own and rounds and not any(rounds[0]):
                return True  # Schulze has no votes there
            if len(rounds) > 1 and (is_own or _are_counted(rounds)):
                first, last = (votes.index(max(votes)) for votes in (rounds[0], rounds[-1]))
                return not takes_tally or first != last
    return False


def _round(cell: str) -> int | None:
    found = _ROUND.fullmatch(cell[:80])
    return int(found[1]) if found else None


def _votes(cell: str) -> float:
    found = _VOTES.fullmatch(cell[:80])
    return float(found[1].replace(",", "") + (found[2] or "")) if found else 0


def _has_sections(lines: Sequence[str]) -> bool:
    """Returns whether a first and a further round have titles, with names and votes below each."""
    lines = [line[:80] for line in lines if any(map(str.isalnum, line))]
    titles = {
        _round(line)
        for i, line in enumerate(lines)
        if _round(line) or _LAST.fullmatch(line)
        if any(_NAME_AND_VOTES.fullmatch(one) and not _round(one) for one in lines[i + 1 : i + 3])
    }
    return 1 in titles and len(titles) > 1


def _tables(lines: Sequence[str]) -> Iterator[Rows]:
    """Yields the cells of the lines, for each way to separate them."""
    for separator in ",;\t|":
        try:
            rows = [*csv.reader(lines, delimiter=separator)]
        except csv.Error:
            continue  # the reader of tables reports it
        yield [[cell.strip() for cell in row[:LINES_MAX]] for row in rows if row]
    yield [re.split(r" {2,}", line)[:LINES_MAX] for line in lines if line]


def _turned(rows: Rows) -> Rows:
    """Returns the columns of a table that has a line for each round."""
    for i, row in enumerate(rows[:TITLES_MAX]):
        if row[0].lower() == "round":
            return [*zip_longest(*rows[i:], fillvalue="")]
    return [*zip_longest(*(row for row in rows if _round(row[0])), fillvalue="")]


def _by_column(rows: Rows) -> Rounds:
    """Returns the votes of a table that has a column for each round, or nothing."""
    for i, row in enumerate(rows[:TITLES_MAX]):
        word = "round " if row[0].lower() == "round" else ""
        numbers = [_round(cell) or _round(word + cell) for cell in row]
        columns = [j for j, number in enumerate(numbers) if number]
        if columns and numbers[columns[0]] == 1 and rows[i + 1 :]:
            below = rows[i + 1 :]
            return [[_votes(one[j]) if j < len(one) else 0 for one in below] for j in columns]
    return []


def _by_line(rows: Rows) -> Rounds:
    """Returns the votes of a table with the columns round, candidate and votes, or nothing."""
    if not rows or len(rows[0]) < 3 or rows[0][0].lower() != "round":
        return []
    found: dict[str, dict[str, float]] = {}
    for round_, name, votes, *_ in (row for row in rows[1:] if len(row) >= 3):
        found.setdefault(round_, {})[name] = _votes(votes)
    names = dict.fromkeys(name for tally in found.values() for name in tally)
    return [[tally.get(name, 0) for name in names] for tally in found.values()]


def _are_counted(rounds: Rounds) -> bool:
    """Returns whether votes move as in a count: from those who are out, or have the quota."""
    mean = sum(rounds[0]) / len(rounds[0])
    moves = [move for a, b in pairwise(rounds) for move in zip(a, b, strict=True)]
    quotas = {after for before, after in moves if 0 < after < before}
    return (
        max(rounds[0]) > len(rounds)  # else they can be ranks
        and any(before and not after for before, after in moves)
        and any(0 < before < after for before, after in moves)
        and all(round(sum(b)) <= round(sum(a)) for a, b in pairwise(rounds))
        and len(quotas) <= 1
        and all(quota > mean for quota in quotas)
    )
