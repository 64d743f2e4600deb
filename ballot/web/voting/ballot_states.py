"""The states of a member's ballot, and what the ballot page says in each.

Every step of the page reads `STATES`, and so does its script. `state_of` decides for one question,
and `state_of_paper` for all of them. `ballot.report.stages` has the stages of the vote itself.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, Literal, TypeAlias

import msgspec

from ballot.i18n.language import later

Name: TypeAlias = Literal["no ballot", "counts", "earlier counts", "unknown", "refused", "partly"]


class State(msgspec.Struct, frozen=True, kw_only=True):
    """The sentences that members read in one state.

    - heading: after they have pressed "Cast my ballot", and in a list of questions
    - while_open, after_close: the line above the ballot paper
    """

    heading: str
    while_open: str
    after_close: str

    def line(self, *, is_open: bool) -> str:
        """Returns the line above the ballot paper, in English."""
        return self.while_open if is_open else self.after_close


_NO_BALLOT = State(
    heading=later("You have no ballot for this question"),
    while_open=later("You have no ballot in the box yet."),
    after_close=later("You had no ballot in the box when voting closed."),
)

STATES: Final[dict[Name, State]] = {
    "no ballot": _NO_BALLOT,
    "counts": State(
        heading=later("Your ballot is in the box"),
        while_open=later("You have a ballot in the box. You can replace it until voting closes."),
        after_close=later("Your ballot was in the box when voting closed."),
    ),
    "earlier counts": State(
        heading=later("Your earlier ballot counts"),
        while_open=later("Your earlier ballot counts. Your new choices have not been cast."),
        after_close=later(
            "Your earlier ballot counts. Your new choices were not cast before voting closed."
        ),
    ),
    "unknown": State(
        heading=later("We do not know yet whether your ballot has arrived"),
        while_open=later(
            "Your ballot may or may not have arrived. Please send it again. It will only be "
            "counted once."
        ),
        after_close=later("We cannot tell at the moment whether you have a ballot in the box."),
    ),
    "refused": msgspec.structs.replace(_NO_BALLOT, heading=later("Your ballot does not count")),
    # Only a paper is in this state. The page then lists the state of each question.
    "partly": State(
        heading=later("Only some of your choices were cast"),
        while_open=later(
            "Your ballot is in the box for only some of the questions. Please vote again on all of "
            "them."
        ),
        after_close=later("Your ballot was in the box for only some of the questions."),
    ),
}


def state_of(present: bytes, *, sent: bytes = b"", has_choices: bool = False) -> Name:
    """Returns the state of a question whose box holds the ballot `present`, or none of the member.

    `sent` is the ballot that the page has sent, and `has_choices` whether it has others to cast.
    """
    if not present:
        return "no ballot"
    is_other = present != sent if sent else has_choices
    return "earlier counts" if is_other else "counts"


def state_of_paper(questions: Iterable[Name]) -> Name:
    """Returns the state of a whole ballot paper. It counts only if each question does."""
    found = {*questions}
    if "unknown" in found:
        return "unknown"
    if len(found) == 1:
        return found.pop()
    if "counts" in found:
        return "partly"
    return "earlier counts" if "earlier counts" in found else "refused"
