"""Checks the log of an election for a community that does not trust its writer.

For each event, the audit rebuilds the command, asks `decide`, and demands the same event. So it
checks every rule, and every signature of a voter or a community, without a list of its own. A
mistake in a rebuilt command can only refuse too much.

It cannot know who has sent what has no signature: the command of an officer, or a ballot that is
not secret. Nor does it see a ballot that was left out. It holds the writer to the schedule by the
times in the log; only a site can compare these with a clock.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from msgspec.structs import replace

from ballot.election import messages as m
from ballot.election.action_rules import ACTION_RULES
from ballot.election.officers import SCHEDULE
from ballot.election.opening import ABSENT_MS, SIGNED_EVENTS
from ballot.election.rules import TIME_MAX, decide, evolve, has_codes, scheduled
from ballot.election.state import Election

COMMANDS: Final[dict[type[m.Event], type[m.Command]]] = {
    **{rule.event: action for action, rule in ACTION_RULES.items()},
    **{event: command for command, event in SIGNED_EVENTS.items()},
    m.ElectionCreated: m.CreateElection,
    m.SharesAdded: m.AddVoters,
    m.SharesRemoved: m.RemoveVoters,
    m.BallotCasted: m.CastBallot,
    m.BallotReplaced: m.CastBallot,
    m.ActionDeclined: m.DeclineAction,
    m.CommandPermitted: m.PermitCommand,
    m.LinksDownloaded: m.ReportDownload,
    m.BackupMade: m.ReportDownload,
    m.EnvelopeCasted: m.CastEnvelope,
    m.EnvelopesOpened: m.RecordOpening,
    m.SlipsGiven: m.GiveSlips,
    m.TotalsCounted: m.CountSlips,
}
"""The command of each event. It gets the fields that both have, and those of `_missing_fields`."""
REQUESTS: Final = (m.ActionRequested, m.RequestAdded)
"""These events have their command inside."""

_COMMON_FIELDS: Final = {
    event: [name for name in event.__struct_fields__ if name in command.__struct_fields__]
    for event, command in COMMANDS.items()
}
_BALLOTS: Final = (m.BallotCasted, m.BallotReplaced, m.EnvelopeCasted)
_WITH_CREDENTIAL: Final = (m.BallotCasted, m.BallotReplaced, m.BallotValidated, m.BallotInvalidated)


class BrokenRule(Exception):
    """The log contains an event that an honest writer would not have recorded.

    Everybody may read `rule`.
    """

    def __init__(self, event: m.Event, rule: str) -> None:
        super().__init__(f"{event.kind}: {rule}")
        self.kind, self.rule = event.kind, rule


class Auditor:
    """Replays the log of election `key`, and checks each event against the rules.

    `absent_ms` must be that of the writer: see `decide`.
    """

    def __init__(self, key: str, absent_ms: int = ABSENT_MS) -> None:
        self.state = Election()
        self._key, self._absent_ms = key, absent_ms
        self._used = set[bytes]()
        """Each command id, followed by its actor."""
        self.due = 0
        """The closing time in ms since 1970 if the vote has closed as scheduled, otherwise 0."""
        self._last_at = -1
        self._was_overdue = False

    def add(self, event: m.Event) -> None:
        """Applies the next event of the log. Raises BrokenRule, and then applies nothing."""
        if rule := self.problem(event):
            raise BrokenRule(event, rule)
        self._used.add(event.command_id + event.actor.encode())
        self._was_overdue = self._is_overdue(event.at)
        self._last_at = event.at
        if isinstance(event, m.ElectionClosed):
            is_scheduled = event.actor == SCHEDULE and not self.state.paper_ballots.counted_at
            self.due = self.state.closes if is_scheduled else 0
        evolve(self.state, event)

    def _is_overdue(self, at: int) -> bool:
        """Returns whether an honest writer would have closed the vote before an event at a time.

        It follows the schedule before each batch of commands, whose events all have the same time.
        So a close that becomes due within a batch may wait for the end of that batch.
        """
        if not 0 < self.state.closes <= at or (at == self._last_at and not self._was_overdue):
            return False
        return isinstance(scheduled(self.state, at), m.CloseElection)

    def problem(self, event: m.Event) -> str:
        """Returns the rule that an event would break as the next one, or nothing."""
        state = self.state
        # The writer keeps these rules before it asks `decide`: see `ballot.actors.commands`.
        if event.command_id + event.actor.encode() in self._used:
            return "this command has already been carried out"
        if isinstance(event, m.ElectionCreated) and event.key != self._key:
            return "this is the log of another election"
        if rule := time_problem(event.at):
            return rule
        if isinstance(event, _BALLOTS) and self._is_overdue(event.at):
            return "this ballot was cast after the closing time"
        voter = _voter(state, event)
        for command in _commands(self._key, state, event):
            at, digest = event.at, event.payload_hash
            decided = decide(state, command, at, digest, absent_ms=self._absent_ms, voter=voter)
            if isinstance(decided, m.Refused):
                rule = rule or _public_text(self._key, event, decided)
            elif decided[0] == event or decided[0] == _without_repeats(state, event):
                return ""
            elif isinstance(decided[0], REQUESTS) and not isinstance(event, REQUESTS):
                rule = rule or "no second officer has agreed to this"
            else:
                rule = rule or "under the rules, this command produces a different event"
        return rule or "the schedule does not require this now"


def time_problem(at: int) -> str:
    """Returns what is wrong with the time of an event, or nothing. The history must show it."""
    return "" if 0 <= at < TIME_MAX else "this time is out of range"


def _voter(state: Election, event: m.Event) -> bytes | None:
    """Returns the hash of the code behind a ballot that is not secret. The log has no code."""
    if not (isinstance(event, (m.BallotCasted, m.BallotReplaced)) and has_codes(state)):
        return None
    try:
        return bytes.fromhex(event.actor)
    except ValueError:
        return b""


def _commands(key: str, state: Election, event: m.Event) -> Iterator[m.Command]:
    """Yields the commands that can have caused an event."""
    if event.actor == SCHEDULE and has_codes(state):
        if (due := scheduled(state, event.at)) is not None:
            yield due
    elif isinstance(event, REQUESTS):
        yield event.action
    else:
        id, seen = event.command_id, state.changed
        if id in state.requests:
            yield m.ConfirmAction(command_id=id, key=key, actor=event.actor, seen=seen)
        fields = {name: getattr(event, name) for name in _COMMON_FIELDS[type(event)]}
        fields.update(_missing_fields(state, event), key=key, seen=seen)
        yield COMMANDS[type(event)](**fields)


def _missing_fields(state: Election, event: m.Event) -> dict[str, Any]:
    """Returns what a command needs, and its event does not have in the same form."""
    if isinstance(event, m.BackupMade):
        return {"locked": True}
    if isinstance(event, m.SlipsCounted):
        return {
            "box": event.box,
            "given": state.paper_ballots.given,
        }
    if isinstance(event, m.VotersRemoved):
        new = tuple(_replacements(state, event)) if event.added else ()
        given = event.shares if isinstance(event, m.SharesRemoved) else ()
        shares = dict(zip(event.added, given, strict=False))
        return {
            "replacements": new,
            "ballots": tuple(state.present.get(code.hex(), b"") for code in event.credentials),
            "shares": tuple(shares.get(code, m.VOTE) for code in new),
        }
    return {}


def _replacements(state: Election, event: m.VotersRemoved) -> Iterator[bytes]:
    """Yields a new code for each old one. The event has only those that had an effect.

    A replacement has none if the old code was not valid, or if the new one was known before.
    """
    added, old = iter(event.added), {*event.credentials}
    known = (code for codes in (state.removed, state.roll) for code in codes if code not in old)
    for code in event.credentials:
        yield next(added, None) or next(known, b"") if code in state.roll else m.roll_hash([code])


def _without_repeats(state: Election, event: m.Event) -> m.Event:
    """Returns a change of the roll without the codes for which it changes nothing.

    Earlier versions have recorded these codes, too.
    """
    if type(event) is m.VotersAdded and not has_codes(state):
        codes, before = dict.fromkeys(event.credentials), state.roll
        return replace(event, credentials=tuple(code for code in codes if code not in before))
    if type(event) is m.VotersRemoved:
        codes, before = dict.fromkeys(event.credentials), state.removed
        if len(codes) == len(event.credentials):
            return replace(event, credentials=tuple(code for code in codes if code not in before))
    return event


def _public_text(key: str, event: m.Event, refused: m.Refused) -> str:
    """Returns why a command is refused, without the credential or the choice of a voter."""
    if isinstance(event, _WITH_CREDENTIAL):
        return f"the rules refuse this as {refused.reason}"
    return refused.text.removeprefix(f"{key}: ")
