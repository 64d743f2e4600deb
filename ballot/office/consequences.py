"""Says what a step that cannot be undone will do, and which steps would destroy a secret vote.

The officer who asks and the officer who agrees read the same sentences.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from ballot.election import messages as m
from ballot.election.paper_ballots import ON_PAPER, has_too_few
from ballot.election.validation import SECRET_BALLOTS_MIN
from ballot.i18n.language import later, say
from ballot.office.actions import VoteState, quoted_titles
from ballot.office.database import Member, StoredVote
from ballot.report.names import question_titles

TOO_FEW_BALLOTS: Final = later(
    "This secret vote has fewer than 5 ballots. If it closed now, it would have no result."
)
TOO_FEW_MEMBERS: Final = later(
    "A secret vote needs at least 5 ballots, and too few members would be left to cast them."
)
CANNOT_WITHDRAW: Final = later("A candidate cannot withdraw once a secret vote has opened.")
_FOR_GOOD: Final = later("This cannot be undone.")
_ALWAYS: Final[dict[type[m.Command], str]] = {
    m.OpenElection: _FOR_GOOD,
    m.CloseElection: later("Nobody will be able to vote after that."),
    m.CountSlips: later("Nobody will be able to vote after that."),
    m.ValidateElection: later("Nobody will be able to change it after that."),
    m.InvalidateElection: later("None of the ballots in this vote will count."),
    m.WithdrawCandidate: later("A withdrawn candidate cannot be reinstated."),
    m.SkipCommunity: later(
        "A day has passed. If you continue without a community, the result will carry a permanent "
        "note that its partner could have read or replaced ballots."
    ),
    m.ValidateBallot: _FOR_GOOD,
    m.InvalidateBallot: _FOR_GOOD,
}


def consequences(
    kind: type[m.Command], vote: StoredVote, view: VoteState, tied: Mapping[str, bool]
) -> list[str]:
    """Returns what officers must know before a step.

    `tied` has the key of each question with an open tie, and whether it is a motion.
    """
    found = [say(_ALWAYS[kind])] if kind in _ALWAYS else []
    titles = question_titles(vote.sealed)
    if kind is m.InvalidateElection:
        if final := [key for key, each in view.questions.items() if each.status == "certified"]:
            text = later(
                "The result is already final for {questions}, and will stay so. Only the other "
                "questions will become void."
            )
            return [say(text, questions=quoted_titles(vote.sealed, final))]
    elif kind is m.ValidateElection:
        for key, is_motion in tied.items():
            if is_motion:
                text = later(
                    "The tie in “{title}” has not been decided. A final result ends it, and leaves "
                    "the motion without a decision."
                )
            else:
                text = later(
                    "The tie in “{title}” has not been decided. A final result ends it, and leaves "
                    "the tied seats vacant."
                )
            found.append(say(text, title=titles[key]))
    elif kind is m.OpenElection and vote.secrecy == "secret":
        if any(each.contest.method != "motion" for each in vote.sealed.values()):
            found.append(say(CANNOT_WITHDRAW))
    elif kind is m.ExtendElection and lacks_ballots(vote, view):
        found.append(say(TOO_FEW_BALLOTS))
    return found


def lacks_ballots(vote: StoredVote, view: VoteState) -> bool:
    """Returns whether a secret question would have no result if it closed now.

    `view` must have the members' ballots. While members vote on paper, only the count of their
    ballots closes the vote, and that has its own check.
    """
    return vote.secrecy == "secret" and any(
        has_too_few(view.from_browsers(key))
        for key, each in view.questions.items()
        if each.status == "open" and not each.paper_ballots.out
    )


def leaves_too_few(
    vote: StoredVote, view: VoteState, members: Sequence[Member], removed: Collection[str] = ()
) -> bool:
    """Returns whether a secret vote cannot get enough ballots without the `removed` codes.

    Once a member has voted online, enough others must be able to do so, too.
    """
    if vote.secrecy != "secret":
        return False
    gone = {"", *removed}
    left = [each.code for each in members if each.code not in gone]
    if any(map(view.has_ballot, left)):
        left = [code for code in left if ON_PAPER not in view.ballots[code].values()]
    return len(left) < SECRET_BALLOTS_MIN
