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
from ballot.office.actions import NO_ONLINE_BALLOT, VoteState
from ballot.office.database import Member, StoredVote
from ballot.report.conditions import quorum_text
from ballot.report.names import question_titles
from ballot.report.sentences import answer
from ballot.report.shares import members_sentence, votes


def closed_turnout(vote: StoredVote, view: VoteState, eligible: Sequence[Member]) -> list[str]:
    """Returns the turnout as the public result has it, for each question if they differ.

    It counts the paper ballots that were entered, not those handed out, and no invalid ballots.
    """
    has_invalid = any(each.invalid for each in view.questions.values())
    invalid = {
        each.code for each in eligible if has_invalid and view.is_declared_invalid(each.code)
    }
    valid = [each for each in eligible if each.code not in invalid]
    texts = {}
    for key, status in view.questions.items():
        online = [each for each in valid if view.ballots[each.code][key] not in NO_ONLINE_BALLOT]
        on_paper = status.paper_ballots.counted
        texts[key] = " ".join(turnout_sentences(vote.whole, online, eligible, on_paper))

    found = [*{*texts.values()}]
    if len(found) > 1:
        found = [answer(title, texts[key]) for key, title in question_titles(vote.sealed).items()]
    if invalid:
        found.append(
            say_count(
                len(invalid),
                "{n} ballot was declared invalid and is not part of the turnout in the result.",
                "{n} ballots were declared invalid and are not part of the turnout in the result.",
            )
        )
    return found


def turnout_sentences(
    vote: Vote, voted: Sequence[Member], eligible: Sequence[Member], on_paper: int = 0
) -> list[str]:
    """Returns how many members have voted and, in a vote by share, how many votes they have.

    `on_paper` is the number of further ballots, whose voters nobody knows.
    """
    found = [members_sentence(len(voted) + on_paper, len(eligible))]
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
