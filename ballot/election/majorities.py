"""Parses and evaluates the majorities that a motion needs, by votes, members, or both.

    majorities: ["more than 2/3 of members", "more than 1/2 of all votes"]
    quorums: ["1/2 of all votes", "20 members"]

"Yes" needs all of them, and always more than "no". `all` includes those who did not vote; without
it, only yes and no count. "More than 2/3" is not "2/3". A quorum is a part of all, or a number.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

import msgspec

from ballot.election.phrases import Phrase, later, problem_of
from ballot.election.quorum import share

QUORUM_MISSED = "The quorum of {} was not reached."
MAJORITY_MISSED = "“Yes” does not have {}."
"""The notes of a result about a rule that a motion has missed."""
SIMPLE = {"votes": "more than 1/2 of votes", "members": "more than 1/2 of members"}
"""Each motion needs one of these majorities, also if its rules name none."""
_MAJORITY = re.compile(
    r"(?P<more>more than )?(?P<part>\S+(?: ?%)?) of (?:the )?(?P<all>all )?(?P<what>votes|members)",
    re.IGNORECASE,
)
_NUMBER = re.compile(r"(?P<number>\d{1,9}) (?P<what>votes|members)", re.IGNORECASE)


class MotionVotes(msgspec.Struct, frozen=True):
    """The votes of a motion, and the members behind them, in the same order.

    `voted` are all who have a ballot, and `everybody` all who may vote, or None if nobody knows.
    """

    yes: int
    no: int
    voted: int
    everybody: int | None


class Majority(msgspec.Struct, frozen=True):
    """The fraction that a motion needs. `is_more`: it must be exceeded. `written` is its text."""

    part: int
    whole: int
    is_more: bool
    of_all: bool
    of_members: bool
    written: str = ""

    @property
    def is_simple(self) -> bool:
        """Whether one more yes than no is always enough, so that a casting vote is, too."""
        return not self.of_all and self.part * 2 <= self.whole

    def has(self, number: int, of: int) -> bool:
        """Returns whether a number is this part of another one. Nothing is no part."""
        have, need = number * self.whole, of * self.part
        return have > need if self.is_more else have >= need and number > 0


def majority(text: str) -> Majority:
    """Returns what "more than 1/2 of all votes" means. Raises ValueError."""
    found = _MAJORITY.fullmatch(" ".join(text.split()))
    if found is None:
        raise ValueError(
            f'{text!r} is not a majority such as "2/3 of votes" or "more than 1/2 of all members"'
        )
    part, whole = share(found["part"])
    if part > whole or (found["more"] and part == whole) or not part:
        problem = later("{text}: this would be either impossible to reach or always reached")
        raise ValueError(Phrase(problem, text=repr(text)))
    of_members = found["what"].lower() == "members"
    is_more, of_all = bool(found["more"]), bool(found["all"])
    return Majority(part, whole, is_more, of_all, of_members, found["part"])


def quorum(text: str) -> tuple[Majority | int, bool]:
    """Returns a part of all, or a number, and whether it is one of members. Raises ValueError."""
    if number := _NUMBER.fullmatch(" ".join(text.split())):
        return int(number["number"]), number["what"].lower() == "members"
    found = majority(text)
    return found, found.of_members


def problem(majorities: Sequence[str], quorums: Sequence[str]) -> str | None:
    """Returns what is wrong with these rules, or None."""
    try:
        for text in majorities:
            majority(text)
        for text in quorums:
            quorum(text)
    except ValueError as error:
        return problem_of(error)
    return None


def reaches_quorum(text: str, votes: MotionVotes, members: MotionVotes, unit: int = 1) -> bool:
    """Returns whether enough have voted for a quorum.

    `unit` is how many of `votes` are one vote. Raises LookupError with the rule if it needs to know
    how many may vote.
    """
    needed, of_members = quorum(text)
    totals, one = (members, 1) if of_members else (votes, unit)
    if isinstance(needed, int):
        return totals.voted >= needed * one
    if totals.everybody is None:
        raise LookupError(text)
    return needed.has(totals.voted, totals.everybody)
