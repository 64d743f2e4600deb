"""Applies the rule `min_turnout`: nobody is elected unless enough members have voted."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from ballot.election.counting.result import Result, with_notes
from ballot.election.majorities import QUORUM_MISSED, MotionVotes, reaches_quorum
from ballot.election.messages import VOTE
from ballot.election.quorum import unchecked


def with_turnout(result: Result, rule: str, eligible: int | None, all_votes: int | None) -> Result:
    """Returns a result with its `quorum_check`. Unless that is "reached", it decides nothing."""
    heads = result.members
    votes = MotionVotes(0, 0, result.ballots, all_votes)
    members = MotionVotes(0, 0, heads.ballots if heads else result.ballots, eligible)
    try:
        if reaches_quorum(rule, votes, members, VOTE if heads else 1):
            return replace(result, quorum_check="reached")
    except LookupError:
        return replace(_without_outcome(result, unchecked(rule)), quorum_check="unknown")
    return replace(_without_outcome(result, QUORUM_MISSED.format(rule)), quorum_check="missed")


def _without_outcome(result: Result, why: str) -> Result:
    """Keeps only the votes as they were cast: later rounds would show candidates as elected."""
    first = tuple(replace(r, elected=(), eliminated=(), transfers=()) for r in result.rounds[:1])
    bare = replace(result, winners=(), rounds=first, ties=(), order=(), undecided=UNSET, notes=())
    return with_notes(bare, why)
