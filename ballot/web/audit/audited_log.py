"""The log of an election as a site reads it: no event has an effect before it passes the audit."""

from __future__ import annotations

import traceback
from collections.abc import Sequence

from ballot.actors.commands import ABSENT_MS
from ballot.actors.counting import CountedLog
from ballot.election.audit import Auditor, BrokenRule, time_fault
from ballot.election.messages import EpochStarted, Event, LogEvent
from ballot.election.opening import BallotBox
from ballot.replication.messages import Entry
from ballot.web.base.api_types import Broken

TEXT_CHARS_MAX = 200
"""Of texts that the writer can choose, and that pages show."""


class BrokenLog(Exception):
    """An event of this epoch has not passed the audit."""

    def __init__(self, broken: Broken, epoch: int) -> None:
        super().__init__(broken)
        self.broken, self.epoch = broken, epoch


class AuditedLog(CountedLog):
    """The state, the result and the envelopes of election `key`. `add` raises BrokenLog."""

    def __init__(self, key: str) -> None:
        super().__init__()
        self._audit = Auditor(key, ABSENT_MS)
        self.election = self._audit.state
        self.box = BallotBox(key)
        self._epoch, self._writer = 0, ""

    def _add(self, entry: Entry, content: Sequence[LogEvent]) -> None:
        epochs = [each for each in content if isinstance(each, EpochStarted)]
        if entry.epoch != self._epoch:  # later entries could blame another node
            writers = (each.writer for each in epochs if each.epoch == entry.epoch)
            self._epoch, self._writer = entry.epoch, next(writers, "")
        for each in epochs:  # the history has those of recoveries
            if rule := time_fault(each.at):
                raise self._broken(each, rule)
        super()._add(entry, content)

    def _apply(self, event: Event) -> None:
        try:
            self._audit.add(event)
        except BrokenRule as error:
            raise self._broken(event, error.rule) from None
        except (ArithmeticError, AssertionError, LookupError, TypeError, ValueError):
            traceback.print_exc()  # an honest writer would have refused the command as `failed`
            raise self._broken(event, "the rules fail on this event") from None
        if self.election.opening is not None:
            self.box.add(event)

    def _broken(self, event: LogEvent, rule: str) -> BrokenLog:
        broken = Broken(event.kind, rule[:TEXT_CHARS_MAX], self._writer[:TEXT_CHARS_MAX])
        return BrokenLog(broken, self._epoch)
