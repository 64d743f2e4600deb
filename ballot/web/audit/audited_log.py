"""The log of an election as a site reads it: no event has an effect before it passes the audit."""

from __future__ import annotations

import traceback
from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Any

import msgspec

from ballot.actors.commands import ABSENT_MS
from ballot.actors.counting import CountedLog
from ballot.actors.ledger import UnknownEvent
from ballot.client import RETRYABLE, Elections
from ballot.election.audit import Auditor, BrokenRule, time_problem
from ballot.election.counting.tally import CountInputs
from ballot.election.messages import BackupRestored, Definition, EpochStarted, Event, LogEvent
from ballot.election.opening import BallotBox
from ballot.election.state import Opening, Status
from ballot.web.base.api_types import Broken, RestoreEvent
from ballot.web.base.in_job import JobError
from otp.replication.messages import START, Entry, verified

TEXT_CHARS_MAX = 200
"""Of texts that the writer can choose, and that pages show."""


class LogCopy(msgspec.Struct, frozen=True):
    """The copy of election `key` on `node`, for the site of `community`.

    `folders` have the sockets of the nodes on this machine.
    """

    community: str
    key: str
    node: str
    folders: tuple[str, ...] = ()


class Audited(msgspec.Struct, frozen=True):
    """The state of an election whose log has passed the audit, without its ballots."""

    status: Status
    definition: Definition
    opening: Opening | None
    due: int = 0


class CopyError(JobError):
    """This copy does not have what a job needs. Another copy may have it."""


class BrokenLog(JobError):
    """An event of this epoch has not passed the audit."""

    def __init__(self, broken: Broken, epoch: int) -> None:
        super().__init__(broken, epoch)
        self.broken, self.epoch = broken, epoch


class AuditedLog(CountedLog):
    """The state, the result and the envelopes of an election. `add` raises BrokenLog."""

    def __init__(self, copy: LogCopy) -> None:
        super().__init__()
        self.copy = copy
        self._audit = Auditor(copy.key, ABSENT_MS)
        self.election = self._audit.state
        self.box = BallotBox(copy.key)
        self._epoch, self._writer = 0, ""
        self.restores: list[RestoreEvent] = []

    @property
    def due(self) -> int:
        """The time that the own clock must reach before the site acts: see `Auditor.due`."""
        return self._audit.due

    @cached_property
    def inputs(self) -> CountInputs:
        """Computed once, since a job gets the log only after its last entry."""
        return super().inputs

    def _add(self, entry: Entry, content: Sequence[LogEvent]) -> None:
        epochs = [each for each in content if isinstance(each, EpochStarted)]
        if entry.epoch != self._epoch:  # later entries could blame another node
            writers = (each.writer for each in epochs if each.epoch == entry.epoch)
            self._epoch, self._writer = entry.epoch, next(writers, "")
        for each in epochs:  # the history has those of recoveries
            backup_at = each.backup_at if isinstance(each, BackupRestored) else None
            if rule := time_problem(each.at) or time_problem(backup_at or 0):
                raise self._broken(each, rule)
            if each.recovered and self.election.status not in ("absent", "certified"):
                self.restores.append(RestoreEvent(each.at, backup_at))
        super()._add(entry, content)

    def _apply(self, event: Event) -> None:
        try:
            self._audit.add(event)
        except BrokenRule as error:
            raise self._broken(event, error.rule) from None
        except ArithmeticError, AssertionError, LookupError, TypeError, ValueError:
            traceback.print_exc()  # an honest writer would have refused the command as `failed`
            raise self._broken(event, "the rules fail on this event") from None
        if self.election.opening is not None:
            self.box.add(event)

    def _broken(self, event: LogEvent, rule: str) -> BrokenLog:
        broken = Broken(event.kind, rule[:TEXT_CHARS_MAX], self._writer[:TEXT_CHARS_MAX])
        return BrokenLog(broken, self._epoch)


async def with_log[T](copy: LogCopy, job: Callable[..., T], *arguments: Any) -> T:
    """Returns `job(log, *arguments)`. No job gets a log in another way, so all logs are audited."""
    log = AuditedLog(copy)
    try:
        await _read_log(copy, log.add)
    except UnknownEvent as error:
        raise JobError(str(error)) from None
    if log.election.definition is None:
        raise CopyError(f"the copy on {copy.node} is not complete yet")
    return job(log, *arguments)


def state_of_log(log: AuditedLog) -> Audited:
    """The job that asks only for the audit."""
    return Audited(log.election.status, log.definition, log.election.opening, log.due)


async def _read_log(copy: LogCopy, add: Callable[[Entry], None]) -> None:
    """Reads the whole log, and checks each entry. Raises CopyError."""
    last = START
    async with Elections(copy.folders) as elections:
        end = False
        while not end:
            try:
                part = await elections.log_part(copy.key, copy.node, last.position)
            except RETRYABLE as error:
                raise CopyError(f"the copy on {copy.node} is not responding: {error}") from None
            if part.refused is not None:
                raise CopyError(part.refused.text)
            if not (part.entries or part.end):
                raise CopyError(f"the copy on {copy.node} is not complete yet")
            for entry in part.entries:
                if not verified(entry, last):
                    raise CopyError(
                        f"entry {entry.position} of the log on {copy.node} does not match its hash"
                    )
                add(entry)
                last = entry.id
            end = part.end
