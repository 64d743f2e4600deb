"""Chooses the precision of displayed votes, so that rounding never changes their meaning."""

from __future__ import annotations

from decimal import ROUND_DOWN, ROUND_HALF_UP, Decimal

from ballot.election.counting.result import Votes


class Share(Decimal):
    """A number of votes that people must see exactly, such as 85.25. So are sums of them."""

    def __add__(self, other: Decimal | int) -> Share:
        return Share(Decimal.__add__(self, other))

    def __sub__(self, other: Decimal | int) -> Share:
        return Share(Decimal.__sub__(self, other))

    def __rsub__(self, other: Decimal | int) -> Share:
        return Share(Decimal.__rsub__(self, other))

    __radd__ = __add__


def rounded(votes: Votes) -> Votes:
    """Returns a number with one decimal, which is enough for people.

    What is nearly a whole number keeps its decimals: 0.9997 votes are less than one.
    """
    if not isinstance(votes, Decimal) or isinstance(votes, Share):
        return votes
    if votes == (whole := votes.to_integral_value()):
        return int(whole)
    short = votes.quantize(Decimal("0.1"), ROUND_HALF_UP)
    return votes if short == short.to_integral_value() else short


def in_tenths(votes: Votes) -> Votes:
    """Returns a number with at most one decimal, where there is no room for more.

    It never reaches the next whole number, which can be the quota: 36.99 votes become 36.9.
    """
    short = rounded(votes)
    if not isinstance(short, Decimal) or isinstance(short, Share):
        return short
    return short.quantize(Decimal("0.1"), ROUND_DOWN)


def permille(part: Votes, whole: Votes) -> int:
    """Returns a share in tenths of a percent. Only all votes are 1,000, and only none are 0."""
    if not whole:
        return 0
    tenths = int(Decimal(part * 1000 / Decimal(whole)).quantize(Decimal(1), ROUND_HALF_UP))
    return tenths if not part or part == whole else min(max(tenths, 1), 999)
