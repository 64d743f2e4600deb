"""A vote: the questions that members answer together.

Each of its questions is an election of its own.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, get_args

from ballot.election.messages import Contest, Definition, Paper, Rules
from ballot.election.state import Status

_NO_QUESTION: Final = Definition("", Contest("", "", (), Rules()))


class Vote:
    """The properties that all questions of a vote share. Times are in ms since 1970, or 0.

    A vote without questions, such as one that is not sealed yet, has no title and no times.
    """

    def __init__(self, questions: Iterable[Definition]) -> None:
        self.questions = tuple(questions)
        first = self.questions[0] if self.questions else _NO_QUESTION
        self.paper: Paper | None = first.paper or None
        """The keys of the questions and the hash of their codes. None: nobody has a code."""
        self.title = (self.paper.title if self.paper else "") or first.title
        """The title of the whole vote, which can be that of its only question."""
        self.time_zone = first.time_zone or ""
        """The zone in which pages show its times, or an empty text."""
        self.opens = first.opens or 0
        """When it opens by itself."""
        self.closes = first.closes or 0
        """When it closes by itself, as it was sealed. Officers can have changed this time."""
        self.has_codes = bool(self.questions) and all(each.has_codes for each in self.questions)
        """Whether people answer each question with a code."""
        self.is_secret = {each.secrecy for each in self.questions} == {"secret"}
        """Whether the ballots of each question are in envelopes."""
        self.can_set_box_aside = bool(first.small_box)
        """Whether officers can set aside a box with too few paper ballots."""
        self.by_share = any(each.by_share for each in self.questions)
        """Whether members have different numbers of votes in some question."""

    @staticmethod
    def status(of_questions: Iterable[Status]) -> Status:
        """Returns the status of a whole vote: that of the question that is behind the others."""
        return min(of_questions, key=get_args(Status).index)
