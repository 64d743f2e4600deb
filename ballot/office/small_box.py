"""Sets a small box of paper ballots aside in all questions, and gives its members new links.

The new codes are in the store before the first command is sent, and a repetition uses the same
ones. So after a kill, each member still ends up with one code for all questions.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from ballot.election import messages as m
from ballot.election.paper_ballots import ON_PAPER, are_missing
from ballot.election.small_box import HANDED_OUT_MAX, REVOTE_MINUTES_MIN, leaves_time
from ballot.election.validation import SECRET_BALLOTS_MIN
from ballot.i18n.language import later, say
from ballot.office.actions import LOOK_AGAIN, OfficerActions, VoteState
from ballot.office.clock import now_ms
from ballot.office.database import Member, NewOwner, OfficeError, OfficeStore, StoredVote
from ballot.office.member_changes import Click, MemberChanges
from ballot.office.sealing import random_code

PARTLY_MARKED: Final = later(
    "These members are marked as voting on paper for only some of the questions: {names}. "
    "Mark them again or issue them a new link."
)
SET_ASIDE: Final = later(
    "A box with 1 to 4 ballots is set aside, and everyone who took a paper ballot gets a "
    "new link to vote again."
)
COUNT_FOLDED: Final = later(
    "Count the folded ballots before opening any. If there are fewer than 5, do not open them."
)
SAME_MEMBER: Final = NewOwner(keeps_proxy=True)


def box_problem(view: VoteState, box: int, closes: int, now: int) -> str:
    """Returns why a box cannot be set aside, or nothing. Times are in ms since 1970.

    Each question of a vote is an election of its own, and does not know whether the box has been
    entered for another question. Only the site sees all of them, so it has to check this.
    """
    is_counted = any(each.paper_ballots.counted_at for each in view.questions.values())
    if is_counted or any(isinstance(each.gist, m.CountSlips) for each in view.requests):
        return say("These ballots have already been entered, so they cannot be set aside.")
    handed_out = view.members_on_paper
    if not 0 < box < SECRET_BALLOTS_MIN or box > handed_out:
        return say("You can only set aside 1 to 4 ballots, and no more than were handed out.")
    if handed_out > HANDED_OUT_MAX:
        text = later(
            "A box cannot be set aside while more than {n} members are voting on paper. Take back "
            "the unused ballots first, and issue new links to those members."
        )
        return say(text, n=HANDED_OUT_MAX)
    if closes < view.closes or not leaves_time(closes, now):
        text = later(
            "The closing time must be at least {n} minutes from now, and cannot be brought forward."
        )
        return say(text, n=REVOTE_MINUTES_MIN)
    return ""


async def set_box_aside(
    store: OfficeStore,
    actions: OfficerActions,
    vote: StoredVote,
    click: Click,
    *,
    box: int,
    given: str,
    closes: int,
) -> None:
    """Sets the box aside, or asks a second officer to agree. Raises OfficeError.

    `given` is `VoteState.given` as the page showed it. If `closes` is 0, the closing time stays.
    """
    changes = MemberChanges(store, actions, vote)
    view, _ = await changes.read_state()
    open_questions = [key for key, each in view.questions.items() if each.status == "open"]
    keys = [key for key in open_questions if are_missing(view.questions[key].paper_ballots)]
    if not keys:
        raise OfficeError(say("There are no paper ballots left to enter."))
    if given != view.given:
        raise OfficeError(say(LOOK_AGAIN))

    closes = closes or view.closes
    if problem := box_problem(view, box, closes, now_ms()):
        raise OfficeError(problem)

    offered = []
    new_codes = []
    with store.change():  # another desk may have offered codes while the writers answered
        members = [each for each in store.members(vote.key) if True in view.on_paper(each.code)]
        for member in members:
            # A question without a box must have revoked this code, in an interrupted attempt.
            ballots = view.ballots[member.code]
            if any(ballots[key] != (ON_PAPER if key in keys else None) for key in open_questions):
                raise OfficeError(say(PARTLY_MARKED, names=member.name))
            if member.request != click.id and member.request in view.request_ids:
                text = later("Another change for {name} is still waiting for an officer.")
                raise OfficeError(say(text, name=member.name))
            code = _new_code(view, member)
            offers = {code: "", **member.offers}
            owners = {code: SAME_MEMBER, **member.owners}
            offered.append(replace(member, offers=offers, owners=owners, request=click.id))
            new_codes.append(code)
        store.save_members(vote.key, offered)

    await actions.act(
        m.SetBoxAside,
        click.id,
        click.seen,
        only=keys,
        credentials=vote.hashes([member.code for member in members]),
        replacements=vote.hashes(new_codes),
        box=box,
        closes=closes,
        reason=click.reason,
    )
    await changes.read_state()


def _new_code(view: VoteState, member: Member) -> str:
    """Returns the code of an earlier attempt if there is one, otherwise a random code."""
    if accepted := next(filter(view.is_known, member.offers), ""):
        return accepted
    for code, address in member.offers.items():
        # Other offers come from declined requests, and would change the address or the name.
        if not address and member.owners.get(code) == SAME_MEMBER:
            return code
    return random_code()


def yet_to_vote_again(view: VoteState, members: Sequence[Member]) -> list[Member]:
    """Returns the former paper voters who have not voted since their box was set aside."""
    has_box_aside = any(each.paper_ballots.set_aside for each in view.questions.values())
    if view.status != "open" or not has_box_aside:
        return []
    with_new_link = (each for each in members if each.code and each.slip in each.old_codes)
    return [member for member in with_new_link if not view.has_voted(member.code)]
