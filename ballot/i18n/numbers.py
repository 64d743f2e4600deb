"""Numbers and times as people read them, in their language."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime

from ballot.election.counting.result import Votes
from ballot.i18n.language import current
from ballot.i18n.rounding import permille, rounded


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


def clock(seconds: int) -> str:
    """Returns a time of day, such as "21:14 UTC"."""
    return datetime.fromtimestamp(seconds, UTC).strftime("%H:%M UTC")
