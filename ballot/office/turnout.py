"""Computes the turnout of a vote, and whether it meets the quorums.

Only officers read this: they know each share, and who has voted.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from ballot.election.majorities import MotionVotes, reaches_quorum
from ballot.election.messages import VOTE, Definition
from ballot.election.quorum import quorum_number
from ballot.election.vote import Vote
from ballot.i18n.language import say, say_count
from ballot.i18n.numbers import percent
from ballot.office.database import Member
from ballot.report.conditions import quorum_text
from ballot.report.sentences import answer
from ballot.report.shares import members_sentence, votes


def turnout_sentences(
    vote: Vote, voted: Sequence[Member], eligible: Sequence[Member], invalid: int = 0
) -> list[str]:
    """Returns how many members have voted and, in a vote by share, how many votes they have.

    `invalid` is the number of members whose ballots were declared invalid.
    """
    found = [members_sentence(len(voted), len(eligible))]
    if vote.by_share and voted:
        present, everybody = _votes_of(voted), _votes_of(eligible)
        found.append(
            say_count(
                votes(everybody),
                "They hold {votes} of {n} vote ({percent}).",
                "They hold {votes} of {n} votes ({percent}).",
                votes=votes(present),
                percent=percent(present, everybody),
            )
        )
    if invalid:
        found.append(
            say_count(
                invalid,
                "{n} ballot was declared invalid and is not part of the turnout in the result.",
                "{n} ballots were declared invalid and are not part of the turnout in the result.",
            )
        )
    return found


def quorum_sentences(
    questions: Iterable[Definition], voted: Sequence[Member], eligible: Sequence[Member]
) -> list[str]:
    """Returns each quorum of each question, and whether it is reached."""
    found = []
    for each in questions:
        for text, is_reached in _quorums(each, voted, eligible):
            state = (
                say("This has been reached.")
                if is_reached
                else say("This has not been reached yet.")
            )
            found.append(answer(each.title, f"{text} {state}"))
    return found


def _quorums(
    definition: Definition, voted: Sequence[Member], eligible: Sequence[Member]
) -> Iterator[tuple[str, bool]]:
    rules = definition.contest.rules
    if rules.quorum:
        needed = quorum_number(rules.quorum, len(eligible)) or 0
        text = say_count(needed, "The rules require {n} ballot.", "The rules require {n} ballots.")
        yield text, len(voted) >= needed
    heads = MotionVotes(0, 0, len(voted), len(eligible))
    shares = MotionVotes(0, 0, _votes_of(voted), _votes_of(eligible))
    counted, unit = (shares, VOTE) if definition.by_share else (heads, 1)
    for rule in [rules.min_turnout] if rules.min_turnout else rules.quorums or ():
        text = say("Quorum: {quorum}.", quorum=quorum_text(rule))
        yield text, reaches_quorum(rule, counted, heads, unit)


def _votes_of(members: Iterable[Member]) -> int:
    """Returns a sum of shares, in parts of `VOTE`."""
    return sum(each.share for each in members)
