"""Recognises files that a reader of tables would take for ballots: JSON, and results of a count.

A word such as "Round" proves nothing, since a question or a candidate can have it. The rounds must
be numbered, and have figures.
"""

import codecs
import re
from collections.abc import Sequence

import msgspec

from ballot.files.reading import BLOCK_BYTES

LINES_MAX = 300
"""A result shows its rounds within these lines."""

TITLES_MAX = 40
"""So many lines can stand above the headings of a result."""

_ROUND = re.compile(r"\W*(?:round|stage|count)[ _#]*(\d{1,3})(?: votes)?\W*", re.IGNORECASE)
_SEPARATOR = re.compile(r"[,;\t|]| {2,}")
_FIGURE = re.compile(r"\d[\d.]*(?: votes?)?(?: *\(.*\))?")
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

    `takes_tally`: the method can count one column of a table of rounds, so its reader asks which.
    """
    lines = [line.strip() for line in text.split("\n", LINES_MAX)[:LINES_MAX]]
    is_own = f"\n{RULES_LABEL}" in text and _OWN_TOTAL.search(" ".join(lines[:TITLES_MAX]))
    is_tally = lines[0] == _OWN_HEADINGS and "".join(lines[1:2])[-1:].isdecimal()
    if is_own or (lines[0].startswith(_OWN_HEADINGS) and not is_tally) or _has_sections(lines):
        return True

    rows = [[cell.strip(' "')[:80] for cell in _SEPARATOR.split(line)] for line in lines if line]
    for i, (corner, *headings) in enumerate(rows[:TITLES_MAX]):
        figures = [cell for row in rows[i + 1 :] for cell in row[1:] if _FIGURE.fullmatch(cell)]
        if corner.lower() == "round":  # their numbers are beside it, or below it
            below = [row[0] for row in rows[i + 1 : i + 4]]
            if figures and (headings[:2] == ["1", "2"] or below in (["1", "2"], ["1", "2", "3"])):
                return True
        elif {1, 2} <= {*map(_round, headings)} and not takes_tally:
            return not {*figures} <= {*map(str, range(max(len(headings), 5) + 1))}  # ranks or stars
    return False


def _round(cell: str) -> int | None:
    found = _ROUND.fullmatch(cell[:80])
    return int(found[1]) if found else None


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
