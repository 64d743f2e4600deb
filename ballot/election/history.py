"""The history of an election: what happened, when, and by which officers, without single ballots.

Everybody can read it at any time. So it has no number of ballots, and no place in the log: both
would show when somebody votes.
"""

from __future__ import annotations

import hashlib
from collections import Counter

import msgspec
from msgspec.structs import replace

from ballot.election import messages as m
from ballot.election.action_rules import ACTION_RULES, handles_actions, rule_of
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
RESTORED = "restored"
"""The same after `ballot serve --restore`."""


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
    - new_links: the officers who got a new link, if all officers stay the same
    - reason: what the first officer wrote
    - asks_for: the kind of change that waits for a second officer
    - mail: the mail that members get, such as `invitation`
    - own_text: whether an officer has changed the text of this mail
    - community: the one that has opened envelopes, or without which they are opened
    - step: which envelopes, `outer` or `inner`
    - refused: why it opened none: `few` or `others`, see `ballot.election.messages.Report`
    - candidate: the name of the candidate who withdraws, or the wrong name
    - new_name: the right name
    - slips, slips_given: how many paper ballots were in the box, and how many members had one
    - box: the `paper_ballots.box_number` of these ballots
    - marked: each officer who has marked members as voting on paper, and how many
    - set_aside: how many paper ballots were in a box that was too small to count
    - after_box: voting has closed because the paper ballots were counted
    - backup_at: the time of the backup that was restored, in milliseconds since 1970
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
    backup_at: int = 0
    new_links: tuple[str, ...] = ()
    set_aside: int = 0


@handles_actions("_add")
class History(Projection):
    """All changes of an election, the oldest first."""

    public = True

    def __init__(self) -> None:
        self._changes: list[Change] = []
        self._requests: dict[bytes, m.Action] = {}
        self._has_officers = False
        self._officers: tuple[m.Officer, ...] = ()
        self._added, self._removed = set[bytes](), set[bytes]()
        self._names = dict[str, str]()
        """Of the candidates, by their ids."""
        self._marked, self._has_box = Counter[str](), False

    def value(self) -> list[Change]:
        return self._changes

    def _add(self, event: m.Event | m.EpochStarted, **fields: object) -> None:
        """Adds a change, with what the rule of its action makes public.

        If it was requested before, it has two officers and the reason.
        """
        request, by = None, tuple[str, ...]()
        if isinstance(event, m.ElectionEvent):
            request = self._requests.get(event.command_id)
            by = (event.actor,) if request is None else (request.actor, event.actor)
            if (rule := rule_of(event)) is not None:
                fields = {**rule.public(event, self._names), **fields}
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
        change = replace(change, **fields)
        if change.mail == "reminder":  # an exact number would show how many have voted until then
            change = replace(change, members=change.members + -change.members % TURNOUT_STEP)
        self._changes.append(change)
        if not isinstance(event, m.EpochStarted):
            self._requests = waiting_after(self._requests, event)

    def election_created(self, event: m.ElectionCreated) -> None:
        officers = event.definition.officers or ()
        self._has_officers = bool(officers)
        self._officers = officers
        self._names = {each.id: each.name for each in event.definition.contest.candidates}
        self._add(event, officers=tuple(officer.name for officer in officers))

    def officers_changed(self, event: m.OfficersChanged) -> None:
        names = tuple(officer.name for officer in event.officers)
        new_links: tuple[str, ...] = ()
        if {*names} == {officer.name for officer in self._officers}:
            new_links = tuple(each.name for each in event.officers if each not in self._officers)
        self._officers = event.officers
        self._add(event, officers=names, new_links=new_links)

    def voters_added(self, event: m.VotersAdded) -> None:
        self._add_members(event, self._added)

    def voters_removed(self, event: m.VotersRemoved) -> None:
        self._add_members(event, self._removed)

    def _add_members(self, event: m.VotersAdded | m.VotersRemoved, before: set[bytes]) -> None:
        """Adds a change of the roll, unless the command only repeated earlier ones.

        Logs of earlier versions have what was repeated, too. `before` gets the codes.
        """
        if event.credentials:
            repeated = len(before.intersection(event.credentials))
            before.update(event.credentials)
            self._add(event, repeated=repeated)
        else:
            self._requests = waiting_after(self._requests, event)

    def election_closed(self, event: m.ElectionClosed) -> None:
        self._add(event, after_box=self._has_box and event.actor == SCHEDULE)

    def links_downloaded(self, event: m.LinksDownloaded | m.BackupMade) -> None:
        self._add(event, members=event.members)

    backup_made = links_downloaded

    def opening_reported(self, event: m.OpeningReported) -> None:
        fields = {"step": event.step, "refused": event.report.refused}
        self._add(event, by=(), community=event.actor, **fields)

    def name_corrected(self, event: m.NameCorrected) -> None:
        self._add(event)
        self._names[event.candidate] = event.name

    def slips_given(self, event: m.SlipsGiven) -> None:
        self._marked[event.actor] += len(event.credentials)

    def slips_counted(self, event: m.SlipsCounted) -> None:
        """Until now, ballots on paper were not public: that would show who votes when."""
        marked = self._take_marked()
        totals = event.totals if isinstance(event, m.TotalsCounted) else None
        box, self._has_box = box_number(event.ballots, totals), True
        self._add(event, slips=event.box, slips_given=event.members, box=box, marked=marked)

    def box_set_aside(self, event: m.BoxSetAside) -> None:
        self._add(event, marked=self._take_marked())

    def _take_marked(self) -> tuple[tuple[str, int], ...]:
        """Returns how many members each officer has marked for this box, and starts the next."""
        marked = tuple(sorted(self._marked.items())) if self._has_officers else ()
        self._marked.clear()
        return marked

    def epoch_started(self, event: m.EpochStarted) -> None:
        """Copies were lost, and people went on with the best log that was left, or a backup.

        Requests still wait after that.
        """
        if isinstance(event, m.BackupRestored):
            self._add(event, kind=RESTORED, by=(), backup_at=event.backup_at)
        else:
            self._add(event, kind=RECOVERED, by=())

    def action_requested(self, event: m.ActionRequested | m.RequestAdded) -> None:
        action, rule = event.action, ACTION_RULES[type(event.action)]
        if rule.has_private_request:
            self._requests = waiting_after(self._requests, event)
            return
        self._add(
            event,
            kind=m.ActionRequested.kind,  # programs know this one
            asks_for=rule.event.kind,
            reason=action.reason or "",
            **rule.public(action, self._names),
        )

    request_added = action_requested

    def action_declined(self, event: m.ActionDeclined) -> None:
        action = self._requests[event.request]
        rule = ACTION_RULES[type(action)]
        if rule.has_private_request:
            self._requests = waiting_after(self._requests, event)
            return
        mail = action.mail if isinstance(action, m.SendMails) else ""
        self._add(event, asks_for=rule.event.kind, mail=mail)
