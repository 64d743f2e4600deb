"""Decides which elections may sleep, and which dormant ones need maintenance.

A check starts the local copy, which reads its whole log, compares it with the record, and repairs
itself if necessary. A dormant election is woken if it belongs on other nodes. A copy that was left
behind by a move is started, and deletes itself. All this needs processes, and a node that returns
may have hundreds of dormant elections, so only a few of these tasks run at the same time.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final, Literal

from ballot.timeouts import scaled
from otp.copies.directory import Directory
from otp.replication.messages import Record, majority

TASKS_MAX: Final = 4
"""Dormant elections that one node checks or moves at the same time."""
TASK_SECONDS_MAX: Final = 300.0
"""After this time a dormant election that has not come to rest makes room for the next one."""
WAKE_RETRY_SECONDS: Final = scaled(10.0)
"""A wake is repeated if its election still sleeps after this time."""
EXAMINED_MAX: Final = 128
"""Dormant elections that one decision examines."""
CHECK_SECONDS: Final = 300.0
"""Interval between a node's routine checks of one dormant election: 288 checks a day."""

MaintenanceTask = Literal["check", "wake", "delete"]


class DormantElections:
    """Tracks the dormant elections that a node knows, and schedules their maintenance.

    Times come from a monotonic clock.
    """

    def __init__(
        self, node: str, directory: Directory, now: float, check_every: float = CHECK_SECONDS
    ) -> None:
        self.records: dict[str, Record] = {}
        """Those of all elections that sleep."""
        self._node, self._directory = node, directory
        self._check_every, self._checked_at = check_every, now
        self._queue = OrderedDict[tuple[str, MaintenanceTask], None]()  # what may be needed
        self._running: dict[
            tuple[str, MaintenanceTask], tuple[float, int]
        ] = {}  # -> since when, epoch
        self._view: object = (
            None  # the nodes, when the places of all dormant elections were last doubted
        )

    # --- what the node learns --------------------------------------------------------------------

    def learn(self, key: str, record: Record) -> None:
        """Handles the current record of an election."""
        if record.asleep is None:
            self.records.pop(key, None)
            return
        self.records[key] = record
        if self._node in record.members:
            self._queue[key, "wake"] = None
        if record.epoch > self._running.get((key, "wake"), (0.0, record.epoch))[1]:
            del self._running[key, "wake"]

    def doubt(self, key: str) -> None:
        """The own copy of a dormant election may be missing, incomplete or damaged."""
        self._queue[key, "check"] = None

    def left_behind(self, key: str) -> None:
        """This node has a copy of a dormant election that has moved to other nodes."""
        self._queue[key, "delete"] = None

    def rests(self, key: str) -> None:
        """The own copy of an election is complete, and has no process."""
        self._queue.pop((key, "check"), None)
        self.ended(key)

    def ended(self, key: str) -> None:
        """The process of the own copy has ended."""
        self._running.pop((key, "check"), None)
        self._running.pop((key, "delete"), None)
        self._queue.pop((key, "delete"), None)

    def not_woken(self, key: str) -> None:
        """A dormant election has too few copies to wake, or its record could not be changed."""
        self._running.pop((key, "wake"), None)
        self._queue[key, "wake"] = None

    # --- decisions -------------------------------------------------------------------------------

    def may_sleep(self, key: str, now: float) -> tuple[str, ...] | None:
        """Returns the members without which an election may sleep now, or None if it may not."""
        directory = self._directory
        record = directory.records.get(key)
        if record is None or not directory.is_quiet(now):
            return None
        if directory.is_misplaced(key, now):
            return None
        return tuple(node for node in record.members if directory.is_unreachable(node))

    def way_to(self, record: Record) -> str:
        """Returns the node whose copy shall answer for a dormant election, or an empty text."""
        if self._node in record.members:
            return self._node
        return next((node for node in record.members if self._directory.is_up(node)), "")

    def due(self, now: float) -> list[tuple[str, MaintenanceTask]]:
        """Returns the dormant elections to check, wake or delete now."""
        if not self._directory.is_quiet(now):
            return []
        self._add_doubts(now)
        due = []
        for _ in range(min(EXAMINED_MAX, len(self._queue))):
            if len(self._running) >= TASKS_MAX:
                break
            item, _ = self._queue.popitem(last=False)
            record = self.records.get(item[0])
            if record is None or item in self._running or not self._needs(*item, record, now):
                continue
            if sum(map(self._directory.is_up, record.members)) < majority(len(record.members)):
                self._queue[item] = None  # awake, it could not even be read
            else:
                self._running[item] = now, record.epoch
                due.append(item)
        return due

    def _add_doubts(self, now: float) -> None:
        for item, (since, _) in [*self._running.items()]:
            key, task = item
            still_sleeps = task == "wake" and key in self.records
            if now - since >= (WAKE_RETRY_SECONDS if still_sleeps else TASK_SECONDS_MAX):
                del self._running[item]
                self._queue[item] = None
        if (view := self._directory.view(now)) != self._view:
            self._view = view
            self._queue.update(((key, "wake"), None) for key in self._own())
        if now - self._checked_at >= self._check_every:
            self._checked_at = now
            if own := self._own():  # by the clock, so that a new manager goes on with the next one
                self.doubt(own[int(now / self._check_every) % len(own)])

    def _own(self) -> list[str]:
        return sorted(key for key, record in self.records.items() if self._node in record.members)

    def _needs(self, key: str, task: MaintenanceTask, record: Record, now: float) -> bool:
        if task == "check":
            return self._node in record.members
        if task == "delete":
            return self._node not in record.members
        # The node of the last writer may be gone, so the first member that is left decides.
        first = next((node for node in record.members if self._directory.is_up(node)), self._node)
        return first == self._node and self._directory.is_misplaced(key, now)
