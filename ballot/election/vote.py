"""A vote as people know it. Each of its questions is an election of its own."""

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
        self._first = self.questions[0] if self.questions else _NO_QUESTION

    @property
    def paper(self) -> Paper | None:
        """The keys of the questions and the hash of their codes. None: nobody has a code."""
        return self._first.paper or None

    @property
    def title(self) -> str:
        """The title of the whole vote, which can be that of its only question."""
        return (self.paper.title if self.paper else "") or self._first.title

    @property
    def time_zone(self) -> str:
        """The zone in which pages show its times, or an empty text."""
        return self._first.time_zone or ""

    @property
    def opens(self) -> int:
        """When it opens by itself."""
        return self._first.opens or 0

    @property
    def closes(self) -> int:
        """When it closes by itself, as it was sealed. Officers can have changed this time."""
        return self._first.closes or 0

    @property
    def has_codes(self) -> bool:
        """Whether people answer each question with a code."""
        return bool(self.questions) and all(each.has_codes for each in self.questions)

    @property
    def is_secret(self) -> bool:
        """Whether the ballots of each question are in envelopes."""
        return {each.secrecy for each in self.questions} == {"secret"}

    @property
    def by_share(self) -> bool:
        """Whether members have different numbers of votes in some question."""
        return any(each.by_share for each in self.questions)

    @staticmethod
    def status(of_questions: Iterable[Status]) -> Status:
        """Returns the status of a whole vote: that of the question that is behind the others."""
        return min(of_questions, key=get_args(Status).index)
