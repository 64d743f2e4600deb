"""Numbers and times as people read and write them, in their language."""

from __future__ import annotations

from collections.abc import Iterable

from ballot.election.counting.result import Votes
from ballot.i18n.language import current
from ballot.i18n.rounding import permille, rounded

DIGITS_MAX = 18
"""Of a number that somebody sends: Python refuses very long ones, and messages have 64 bits."""


def whole_number(text: str, digits_max: int = DIGITS_MAX) -> int | None:
    """Reads a number with only the digits 0 to 9. Returns None for any other text."""
    return int(text) if text.isascii() and text.isdecimal() and len(text) <= digits_max else None


def number(votes: Votes) -> str:
    """Returns "1,412" or, for a fraction, "1,412.5": see `rounded`."""
    return current().number(rounded(votes))


def exact(votes: Votes) -> str:
    """Returns all digits, without zeros at the end: "1,412.4557"."""
    return current().number(votes)


def percent(part: Votes, whole: Votes) -> str:
    """Returns "51.5%". Only all votes are 100%, and only no votes are 0%."""
    return current().percent(permille(part, whole))


def listing(items: Iterable[str]) -> str:
    """Returns "a, b and c"."""
    return current().listing(items)


def count(n: Votes, singular: str, plural: str | None = None) -> str:
    """Returns "1 vote" or "2,951 votes", in English."""
    text = number(n)
    return f"{text} {singular if text == '1' else plural or singular + 's'}"


def when(at: int, zone: str) -> str:
    """Returns a time in ms since 1970 in words, or nothing for 0."""
    return current().when(at, zone) if at else ""
