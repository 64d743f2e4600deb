"""Applies the rule `min_turnout`: nobody is elected unless enough members have voted."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from ballot.election.counting.result import Result, Round, with_notes
from ballot.election.majorities import QUORUM_MISSED, MotionVotes, reaches_quorum
from ballot.election.messages import VOTE, Contest
from ballot.election.quorum import unchecked


def with_turnout(
    contest: Contest, result: Result, eligible: int | None, all_votes: int | None
) -> Result:
    """Returns a result with its `quorum_check`. Unless that is "reached", it decides nothing."""
    rule, heads = contest.rules.min_turnout or "", result.members
    votes = MotionVotes(0, 0, result.ballots, all_votes)
    members = MotionVotes(0, 0, heads.ballots if heads else result.ballots, eligible)
    try:
        if reaches_quorum(rule, votes, members, VOTE if heads else 1):
            return replace(result, quorum_check="reached")
    except LookupError:
        return replace(_without_outcome(contest, result, unchecked(rule)), quorum_check="unknown")
    missed = _without_outcome(contest, result, QUORUM_MISSED.format(rule))
    return replace(missed, quorum_check="missed")


def _without_outcome(contest: Contest, result: Result, why: str) -> Result:
    """Keeps only the votes as they were cast: later rounds would show candidates as elected."""
    first: tuple[Round, ...] = ()
    if result.rounds:
        round_ = result.rounds[0]
        tally = {each.id: round_.tally[each.id] for each in contest.candidates}  # no copies
        first = (replace(round_, tally=tally, elected=(), eliminated=(), transfers=()),)
    bare = replace(result, winners=(), rounds=first, ties=(), order=(), undecided=UNSET, notes=())
    return with_notes(bare, why)
