"""The stages of a vote, with the texts that pages and emails show in each.

All of them read this table, and none looks at the status by itself. So a member never finds a form
where nobody can vote any more, or a reminder of a vote that is void.
"""

from __future__ import annotations

from typing import Literal, TypeAlias

import msgspec

from ballot.election.state import Status
from ballot.i18n.language import current, later, say
from ballot.installation import current_installation

Group = Literal["Open", "Results", "Upcoming"]
"""The parts of a list of elections."""
Name: TypeAlias = Literal[
    "absent",
    "sealed",
    "open",
    "extended",
    "on paper",
    "opening",
    "counting",
    "counted",
    "loading",
    "final",
    "broken",
    "void",
]


class Stage(msgspec.Struct, frozen=True, kw_only=True):
    """A stage of a vote.

    - status: in lists and headings
    - group: the part of a list
    - public: on the page of an election that has no result now
    - ballot, untimed: the first sentence for members, with the `{time}` of the opening or of the
      close, or if nobody knows it
    - has_ballots: whether members can ask if their ballot is in the box
    - link: from the ballot page to that of the election, if that has more than the ballot page
    - mails: those that are of use now. All others in the queue are not sent
    - passes: whether the next stage comes soon, so that pages poll for it
    """

    status: str
    group: Group
    public: str
    ballot: str
    untimed: str
    has_ballots: bool = False
    link: str = ""
    mails: frozenset[str] = frozenset()
    passes: bool = False

    @property
    def is_open(self) -> bool:
        """Whether members can vote."""
        return self.group == "Open"

    def sentence(self, at: int, zone: str) -> str:
        """Returns the first sentence for members, with a time in ms since 1970 if it is not 0."""
        return say(self.ballot, time=current().when(at, zone)) if at else say(self.untimed)


AFTER_CLOSE = later("Results are counted after voting has closed.")
NO_RESULT = later("The result is not available at the moment.")
WITH_LINKS = frozenset({"invitation", "reminder", "new link", "link"})
"""Mails that contain the personal link."""
ABOUT_BALLOTS = frozenset({"receipt", "replaced", "on paper"})
_AFTER_VOTING = ABOUT_BALLOTS | {"link"}
"""Members still need their link, to compare the number of their ballot."""
ABOUT_VOTE = frozenset({"new time", "candidates", "proxy", "restored"})
IS_VOID = later(
    "This vote has been declared void. Voting is no longer possible, and none of the ballots count."
)

_OPEN = Stage(
    status=later("Voting is open"),
    group=later("Open"),
    public=AFTER_CLOSE,
    ballot=later("Voting closes: {time}."),
    untimed="",
    has_ballots=True,
    mails=WITH_LINKS | ABOUT_BALLOTS | ABOUT_VOTE,
)
_COUNTED = Stage(
    status=later("Voting has closed"),
    group=later("Results"),
    public=NO_RESULT,
    ballot=later("Voting closed: {time}."),
    untimed=later("Voting has closed."),
    has_ballots=True,
    link=later("See the result"),
    mails=_AFTER_VOTING | {"result"},
)
_FINAL = msgspec.structs.replace(
    _COUNTED,
    status=later("Final result"),
    ballot=later("Voting closed: {time}. The result is final."),
    untimed=later("Voting has closed. The result is final."),
)

STAGES: dict[Name, Stage] = {
    "absent": Stage(
        status=later("Not ready"),
        group=later("Upcoming"),
        public=later("This election is being created."),
        ballot=later("Voting opens: {time}."),
        untimed=later("Voting has not opened yet."),
        passes=True,
    ),
    "sealed": Stage(
        status=later("Not open yet"),
        group=later("Upcoming"),
        public=later(
            "Questions and rules can no longer be changed. Results are counted after voting has "
            "closed."
        ),
        ballot=later("Voting opens: {time}. Your ballot paper will then appear on this page."),
        untimed=later(
            "Voting has not opened yet. When it does, your ballot paper will appear on this page."
        ),
        link=later("Candidates and rules"),
        mails=(WITH_LINKS - {"reminder"}) | ABOUT_VOTE,
        passes=True,
    ),
    "open": _OPEN,
    "extended": msgspec.structs.replace(
        _OPEN, ballot=later("There is a new closing time. Voting closes: {time}.")
    ),
    "opening": msgspec.structs.replace(
        _COUNTED,
        status=later("No result yet"),
        public=later(
            "Voting has closed. If there are at least 5 ballots, the communities will now open the "
            "envelopes. The result will then appear on this page."
        ),
        ballot=later(
            "Voting closed: {time}. If there are at least 5 ballots, the communities will now open "
            "the envelopes."
        ),
        untimed=later(
            "Voting has closed. If there are at least 5 ballots, the communities will now open the "
            "envelopes."
        ),
        link=later("What happened"),
        passes=True,
    ),
    "on paper": msgspec.structs.replace(
        _COUNTED,
        status=later("Paper ballots are being counted"),
        public=later(
            "Voting has closed, and the officers are counting the paper ballots. The result will "
            "appear on this page when they have finished."
        ),
        ballot=later("Voting closed: {time}. The officers are now counting the paper ballots."),
        untimed=later("Voting has closed. The officers are now counting the paper ballots."),
        link=later("What happened"),
        mails=_AFTER_VOTING,
    ),
    "counting": msgspec.structs.replace(
        _COUNTED,
        status=later("The ballots are being counted"),
        public=later(
            "The ballots are being counted. The result will appear on this page as soon as it is "
            "ready."
        ),
        ballot=later("Voting closed: {time}. The ballots are being counted."),
        untimed=later("Voting has closed, and the ballots are being counted."),
        passes=True,
    ),
    "counted": _COUNTED,
    # A site recounts a final result to show it, for example after a restart. It stays final.
    "loading": msgspec.structs.replace(
        _FINAL, public=later("The result is final, and is being loaded."), passes=True
    ),
    "final": _FINAL,
    "broken": msgspec.structs.replace(
        _COUNTED, status=later("No result"), link=later("What happened"), mails=_AFTER_VOTING
    ),
    "void": Stage(
        status=later("Declared void"),
        group=later("Results"),
        public=later("This election has no result because it was declared void."),
        ballot=IS_VOID,
        untimed=IS_VOID,
        link=later("What happened"),
        mails=frozenset({"void"}),
    ),
}

_SERVER_OPENS = later(
    "Voting has closed. If there are at least 5 ballots, the server will now open the envelopes."
)
_OPENING_ALONE = msgspec.structs.replace(
    STAGES["opening"], public=_SERVER_OPENS, ballot=_SERVER_OPENS, untimed=_SERVER_OPENS
)

COUNTING_MS = 600_000
"""After the close, until pages no longer say that the ballots are being counted.

A site counts again to show a result, for example after a restart, which can be years later.
"""
RELOADING = msgspec.structs.replace(
    _COUNTED, public=later("The result is being loaded."), passes=True
)

_NAMES: dict[Status, Name] = {"closed": "counted", "certified": "final", "voided": "void"}


def stage_of(
    status: Status,
    *,
    closes: int = 0,
    planned: int = 0,
    is_counted: bool = True,
    closed_ms: int = 0,
    awaits_paper_ballots: bool = False,
) -> Stage:
    """Returns the stage of an election.

    - closes, planned: when it closes by itself, now and as it was sealed; 0 without a schedule
    - is_counted: whether the site has a result with all ballots
    - closed_ms: how long ago it has closed
    - awaits_paper_ballots: whether voting is over, but ballots on paper are missing
    """
    if awaits_paper_ballots:
        return STAGES["on paper"]
    if status == "open":
        return STAGES["extended" if planned and closes != planned else "open"]
    if status == "certified" and not is_counted:
        return STAGES["loading"]
    if status == "closed" and not is_counted:
        return RELOADING if closed_ms > COUNTING_MS else STAGES["counting"]
    if status == "opening" and current_installation().alone:
        return _OPENING_ALONE
    return STAGES[_NAMES.get(status, status)]  # type: ignore[arg-type]
