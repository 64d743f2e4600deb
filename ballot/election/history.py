"""The history of an election: what happened, when, and by which officers, without single ballots.

Everybody can read it at any time. So it has no number of ballots, and no place in the log: both
would show when somebody votes.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Mapping

import msgspec

from ballot.election.messages import (
    Action,
    ActionDeclined,
    ActionRequested,
    AddVoters,
    BackupMade,
    BallotInvalidated,
    BallotValidated,
    CandidateWithdrawn,
    CloseElection,
    CommunitySkipped,
    CorrectName,
    CountSlips,
    DecideTie,
    ElectionClosed,
    ElectionCreated,
    ElectionEvent,
    ElectionExtended,
    ElectionInvalidated,
    ElectionOpened,
    ElectionValidated,
    EpochStarted,
    Event,
    ExtendElection,
    InvalidateBallot,
    InvalidateElection,
    LinksDownloaded,
    MailsSent,
    NameCorrected,
    OfficersChanged,
    OpenElection,
    OpeningReported,
    RemoveVoters,
    RequestAdded,
    SendMails,
    SkipCommunity,
    SlipsCounted,
    SlipsGiven,
    TieDecided,
    TieDecision,
    ValidateBallot,
    ValidateElection,
    VotersAdded,
    VotersRemoved,
    WithdrawCandidate,
)
from ballot.election.officers import SCHEDULE
from ballot.election.paper_ballots import box_number
from ballot.election.projections import Projection
from ballot.election.waiting import waiting_after

HISTORY = "history"
"""The name of the projection."""
ID_BYTES = 16
TURNOUT_STEP = 5
"""While voting is open, numbers that depend on it are public in steps of so many ballots."""
RECOVERED = "recovered"
"""The kind of the change after `ballot recover`. Earlier changes and ballots may be missing."""

KIND_OF_ACTION: dict[type[Action], str] = {
    AddVoters: VotersAdded.kind,
    RemoveVoters: VotersRemoved.kind,
    OpenElection: ElectionOpened.kind,
    CloseElection: ElectionClosed.kind,
    ExtendElection: ElectionExtended.kind,
    ValidateElection: ElectionValidated.kind,
    InvalidateElection: ElectionInvalidated.kind,
    ValidateBallot: BallotValidated.kind,
    InvalidateBallot: BallotInvalidated.kind,
    SendMails: MailsSent.kind,
    SkipCommunity: CommunitySkipped.kind,
    WithdrawCandidate: CandidateWithdrawn.kind,
    CorrectName: NameCorrected.kind,
    CountSlips: SlipsCounted.kind,
    DecideTie: TieDecided.kind,
}
"""What a request is for, in the words of `Change.kind`. All others change the officers."""


class Change(msgspec.Struct, frozen=True, omit_defaults=True):
    """One change. Its number counts from 1, and its id is a hash of the event.

    - at: milliseconds since 1970
    - kind: that of the event, such as `election_opened`. Each request is `action_requested`
    - by: the officers, first the one who asked for it; or `schedule`, or `cluster`
    - members: how many got a code, a mail, or lost a code, or whose links an officer has. Of a
      reminder, at most so many
    - new_codes: how many of them got a new code in place of the old one
    - repeated: how many of them had been added or removed before
    - closes: the new closing time, in milliseconds since 1970
    - officers: those who run the election from now on
    - reason: what the first officer wrote
    - asks_for: the kind of change that waits for a second officer
    - mail: the mail that members get, such as `invitation`
    - own_text: whether an officer has changed the text of this mail
    - community: the one that has opened envelopes, or without which they are opened
    - step: which envelopes, `outer` or `inner`
    - refused: why it opened none: `few` or `others`, see `ballot.election.messages.Report`
    - candidate: the name of who withdraws, or the wrong name
    - new_name: the right name
    - slips, slips_given: how many ballots on paper were in the box, and how many members had one
    - box: the `slips.box_number` of these ballots
    - marked: each officer who has marked members as voting on paper, and how many
    - after_box: voting has closed because the ballots on paper were counted
    - tied, winners, how: the candidates with equal votes, who of them has won, and how officers
      have decided that
    """

    number: int
    id: str
    at: int
    kind: str
    by: tuple[str, ...] = ()
    members: int = 0
    new_codes: int = 0
    closes: int = 0
    officers: tuple[str, ...] = ()
    reason: str = ""
    asks_for: str = ""
    mail: str = ""
    own_text: bool = False
    repeated: int = 0
    community: str = ""
    step: str = ""
    refused: str = ""
    candidate: str = ""
    new_name: str = ""
    slips: int = 0
    slips_given: int = 0
    tied: tuple[str, ...] = ()
    winners: tuple[str, ...] = ()
    how: str = ""
    box: str = ""
    marked: tuple[tuple[str, int], ...] = ()
    after_box: bool = False


class History(Projection):
    """All changes of an election, the oldest first."""

    public = True

    def __init__(self) -> None:
        self._changes: list[Change] = []
        self._requests: dict[bytes, Action] = {}
        self._has_officers = False
        self._added, self._removed = set[bytes](), set[bytes]()
        self._names = dict[str, str]()
        """Of the candidates, by their ids."""
        self._marked, self._has_box = Counter[str](), False

    def value(self) -> list[Change]:
        return self._changes

    def _add(self, event: Event | EpochStarted, **fields: object) -> None:
        """Adds a change. If it was requested before, it has two officers and the reason."""
        request, by = None, tuple[str, ...]()
        if isinstance(event, ElectionEvent):
            request = self._requests.get(event.command_id)
            by = (event.actor,) if request is None else (request.actor, event.actor)
        reason = "" if request is None else request.reason or ""
        encoded = msgspec.msgpack.encode(event)
        change = Change(
            number=len(self._changes) + 1,
            id=hashlib.sha256(encoded).digest()[:ID_BYTES].hex(),
            at=event.at,
            kind=event.kind,
            by=by if self._has_officers or by == (SCHEDULE,) else (),
            reason=reason,
        )
        self._changes.append(msgspec.structs.replace(change, **fields))
        if not isinstance(event, EpochStarted):
            self._requests = waiting_after(self._requests, event)

    def election_created(self, event: ElectionCreated) -> None:
        officers = event.definition.officers or ()
        self._has_officers = bool(officers)
        self._names = {each.id: each.name for each in event.definition.contest.candidates}
        self._add(event, officers=tuple(officer.name for officer in officers))

    def officers_changed(self, event: OfficersChanged) -> None:
        self._add(event, officers=tuple(officer.name for officer in event.officers))

    def voters_added(self, event: VotersAdded) -> None:
        self._add_members(event, self._added)

    def voters_removed(self, event: VotersRemoved) -> None:
        self._add_members(event, self._removed, new_codes=len(event.added))

    def _add_members(
        self, event: VotersAdded | VotersRemoved, before: set[bytes], **fields: object
    ) -> None:
        """Adds a change of the roll, unless the command only repeated earlier ones.

        Logs of earlier versions have what was repeated, too. `before` gets the codes.
        """
        if event.credentials:
            repeated = len(before.intersection(event.credentials))
            before.update(event.credentials)
            self._add(event, members=len(event.credentials), repeated=repeated, **fields)
        else:
            self._requests = waiting_after(self._requests, event)

    def election_extended(self, event: ElectionExtended) -> None:
        self._add(event, closes=event.closes)

    def election_opened(self, event: Event) -> None:
        self._add(event)

    def election_closed(self, event: ElectionClosed) -> None:
        self._add(event, after_box=self._has_box and event.actor == SCHEDULE)

    election_validated = election_invalidated = election_opened
    ballot_validated = ballot_invalidated = election_opened

    def links_downloaded(self, event: LinksDownloaded | BackupMade) -> None:
        self._add(event, members=event.members)

    backup_made = links_downloaded

    def mails_sent(self, event: MailsSent) -> None:
        self._add(event, **_mail(event))

    def opening_reported(self, event: OpeningReported) -> None:
        fields = {"step": event.step, "refused": event.report.refused}
        self._add(event, by=(), community=event.actor, **fields)

    def community_skipped(self, event: CommunitySkipped) -> None:
        self._add(event, community=event.community)

    def candidate_withdrawn(self, event: CandidateWithdrawn) -> None:
        self._add(event, candidate=self._names[event.candidate])

    def name_corrected(self, event: NameCorrected) -> None:
        self._add(event, candidate=self._names[event.candidate], new_name=event.name)
        self._names[event.candidate] = event.name

    def slips_given(self, event: SlipsGiven) -> None:
        self._marked[event.actor] += len(event.credentials)

    def slips_counted(self, event: SlipsCounted) -> None:
        """Until now, ballots on paper were not public: that would show who votes when."""
        in_box = sum(number for number, _ in event.ballots)
        marked = tuple(sorted(self._marked.items())) if self._has_officers else ()
        box, self._has_box = box_number(event.ballots), True
        self._add(event, slips=in_box, slips_given=event.members, box=box, marked=marked)

    def tie_decided(self, event: TieDecided) -> None:
        self._add(event, **_decision(event.decision, self._names))

    def epoch_started(self, event: EpochStarted) -> None:
        """Three copies were lost, and people went on with the best log that was left.

        Requests still wait after that.
        """
        self._add(event, kind=RECOVERED, by=())

    def action_requested(self, event: ActionRequested | RequestAdded) -> None:
        action = event.action
        if isinstance(action, CountSlips):  # ballots on paper are not public before their count
            self._requests = waiting_after(self._requests, event)
            return
        self._add(
            event,
            kind=ActionRequested.kind,  # programs know this one
            asks_for=KIND_OF_ACTION.get(type(action), OfficersChanged.kind),
            reason=action.reason or "",
            **_figures(action, self._names),
        )

    request_added = action_requested

    def action_declined(self, event: ActionDeclined) -> None:
        action = self._requests[event.request]
        if isinstance(action, CountSlips):
            self._requests = waiting_after(self._requests, event)
            return
        kind = KIND_OF_ACTION.get(type(action), OfficersChanged.kind)
        self._add(event, asks_for=kind, mail=action.mail if isinstance(action, SendMails) else "")


def _figures(action: Action, names: Mapping[str, str]) -> dict[str, object]:
    match action:
        case AddVoters():
            return {"members": len(action.credentials)}
        case RemoveVoters():
            return {"members": len(action.credentials), "new_codes": len(action.replacements)}
        case ExtendElection():
            return {"closes": action.closes}
        case SkipCommunity():
            return {"community": action.community}
        case WithdrawCandidate():
            return {"candidate": names[action.candidate]}
        case CorrectName():
            return {"candidate": names[action.candidate], "new_name": action.name}
        case DecideTie():
            return _decision(action.decision, names)
        case SendMails():
            return _mail(action)
        case _:
            return {}


def _decision(decision: TieDecision, names: Mapping[str, str]) -> dict[str, object]:
    return {
        "tied": tuple(names[each] for each in decision.tied),
        "winners": tuple(names[each] for each in decision.winners),
        "how": decision.how,
    }


def _mail(mail: SendMails | MailsSent) -> dict[str, object]:
    own_text, members = bool(mail.subject or mail.text), mail.members
    if mail.mail == "reminder":  # an exact number would show how many have voted until then
        members += -members % TURNOUT_STEP
    return {"members": members, "mail": mail.mail, "own_text": own_text}
