"""A member's receipt: one ballot number for all questions of a vote.

It is computed from the ids of the member's ballots whenever it is shown, and never stored or
published. The ids say nothing about the choices.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

import msgspec

from ballot.election.envelopes import combined_number, short_number


class QuestionNumber(msgspec.Struct, frozen=True):
    """The number of the ballot for one question. Without a `text`, the browser computes it."""

    question: int
    title: str
    text: str = ""


class Receipt(msgspec.Struct, frozen=True):
    """The numbers of the questions that have a ballot, and their combined `number`.

    `number` is empty if the browser computes it, and None if a question's ballot is unknown.
    """

    parts: Sequence[QuestionNumber]
    number: str | None


def make_receipt(parts: Sequence[QuestionNumber], *, questions: int) -> Receipt | None:
    """Returns the receipt in a vote with so many questions, or None if there is no ballot."""
    if not parts:
        return None
    texts = {part.question: part.text for part in parts}
    if not all(texts.values()):
        return Receipt(parts=parts, number="")
    numbers = [texts.get(question, "") for question in range(1, questions + 1)]
    return Receipt(parts=parts, number=combined_number(numbers))


def named_ballot_number(id: bytes) -> str:
    """Returns the number of a ballot that is not secret.

    The sender chooses such an id, and could copy the first digits of another. Hence the hash.
    """
    return short_number(hashlib.sha256(id).digest())
