"""Calls `sys.excepthook` in a front or shard, such that a hook which exits costs only one restart.

- The process `records`, which reports nothing, remembers the reported calls for the next process.
- The fronts are told not to blame a call for the exit.
- A shard first commits the failure. It holds one report at a time, as an exit would lose a second.

The last two cost a commit and several messages per failure, so a burst goes without them.
If the hook exits during a burst, the unsaved calls run again, and their casts are reported again.
"""

from __future__ import annotations

import math
import time
from collections import OrderedDict, deque
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from otp.core.errors import OtpError, Overloaded
from otp.core.system import trackers
from otp.core.tree import FRONT, RECORDS
from otp.durable.requests import GetReported, Reporting
from otp.durable.shard_copy import ShardCopy
from otp.worker.gen_server import GenServer

REPORTED_MAX = 100_000
"""So many reported calls are remembered, in case they are retried."""
RECALL_SECONDS_MAX = 1.0
"""How long the first report of a process waits for `records`. It may then be a duplicate."""
HOLD_SECONDS_MAX = 10.0
"""How long a report waits for a commit, which never comes without a quorum."""
BURST_REPORTS = 10
BURST_SECONDS = 10.0
"""A hook that has returned `BURST_REPORTS` times within this time is expected to return again."""


class ReportedCalls:
    """The latest deferred calls that were reported."""

    def __init__(self) -> None:
        self._reports: OrderedDict[Reporting, None] = OrderedDict()

    def __contains__(self, report: Reporting) -> bool:
        return report in self._reports

    def add(self, report: Reporting) -> None:
        """Remembers a report."""
        self._reports[report] = None
        if len(self._reports) > REPORTED_MAX:
            self._reports.popitem(last=False)

    def answer(self, request: Reporting | GetReported) -> list[str] | None:
        """Handles a request in `records`."""
        if isinstance(request, GetReported):
            return [report.id for report in self._reports if report.process == request.process]
        self.add(request)
        return None


class Reporter:
    """Reports the first failure of each deferred call, by its id. A cast has no id."""

    def __init__(self, server: GenServer) -> None:
        self._server = server
        self._group, _, self._name = server.path.rpartition("/")
        self._reported = ReportedCalls()
        self._has_recalled = False
        self._returned_at = deque([-math.inf] * BURST_REPORTS, BURST_REPORTS)

    @property
    def is_in_burst(self) -> bool:
        """Whether the hook has just returned many times."""
        return time.monotonic() - self._returned_at[0] < BURST_SECONDS

    def wants(self, id: str) -> bool:
        """Whether a tracker listens, and is not known to have this call."""
        return trackers.is_listening() and Reporting(self._name, id) not in self._reported

    def report(self, error: Exception, id: str = "", nodes: Sequence[str] = ()) -> None:
        """Calls the hook, which may never return. `nodes` could take over from this process."""
        if id and self.wants(id) and not self._has_recalled:
            self._recall()
        if not self.wants(id):
            return
        report = Reporting(self._name, id)
        if id:
            self._reported.add(report)
            self._tell(RECORDS, nodes, report)
        warns_fronts = self._name != FRONT and not self.is_in_burst
        if warns_fronts:
            self._tell(FRONT, nodes, report)
        self._server._process.flush()  # also the replies that it has held
        trackers.report(error)
        self._returned_at.append(time.monotonic())
        if warns_fronts:
            self._tell(FRONT, nodes, Reporting(self._name, id, has_returned=True))
            self._server._process.flush()  # the next method may crash

    def _tell(self, process: str, nodes: Sequence[str], report: Reporting) -> None:
        """Sends a report to a process of this child on each node, and ignores the replies."""
        for suffix in ("", *(f"@{node}" for node in nodes)):
            with suppress(Overloaded):
                address = f"{self._group}/{process}{suffix}"
                self._server.send_request(address, report, lambda *_: None)

    def _recall(self) -> None:
        self._has_recalled = True
        keeper = f"{self._group}/{RECORDS}"
        with suppress(OtpError):
            ids = self._server.call(keeper, GetReported(self._name), timeout=RECALL_SECONDS_MAX)
            for id in ids:
                self._reported.add(Reporting(self._name, id))


class _Held(NamedTuple):
    error: Exception
    id: str
    until: float


class HeldReport:
    """Delays a shard's report until the failure is committed and answered.

    No method runs meanwhile, so the tracker's tags and breadcrumbs stay those of the failed call.
    """

    def __init__(self, reporter: Reporter, copy: ShardCopy) -> None:
        self.wants = reporter.wants
        self._reporter = reporter
        self._copy = copy
        self._held: _Held | None = None
        self._position: int | None = None  # unknown until the failure's rows are written

    @property
    def is_waiting(self) -> bool:
        """Whether a report is held."""
        return self._held is not None

    def hold(self, error: Exception, id: str) -> None:
        """Takes a failure that the shard is about to save. In a burst, it is reported at once."""
        if self._reporter.is_in_burst:
            self.report_now(error, id)
        elif self.wants(id):
            self._held = _Held(error, id, time.monotonic() + HOLD_SECONDS_MAX)
            self._position = None
            self._copy.commands.is_held = True

    def release_if_saved(self) -> bool:
        """Follows each step of the copy. Returns whether it has released a report."""
        if self._held is None:
            return False
        commands = self._copy.commands
        if self._position is None:
            self._position = commands.proposed + commands.table.has_changes
        is_saved = commands.commit >= self._position and not commands.owes_replies
        if not is_saved and time.monotonic() < self._held.until:
            return False
        self.release()
        return True

    def release(self) -> None:
        """Reports the held failure, if there is one."""
        if self._held is None:
            return
        error, id, _ = self._held
        self._held = None
        self._copy.commands.is_held = False
        self.report_now(error, id)

    def report_now(self, error: Exception, id: str) -> None:
        """Reports a failure, whether it is saved or not."""
        stack = error.__traceback__
        context = error.__context__
        try:
            raise error  # a hook may read `sys.exc_info()`, as `logging.exception` does
        except Exception:
            BaseException.with_traceback(error, stack)
            BaseException.__setattr__(error, "__context__", context)  # its class may be frozen
            self._reporter.report(error, id, self._copy.other_members)
