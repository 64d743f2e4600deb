"""The state of a node at one moment, as `otp top` and the dashboard show it."""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from otp.client.control.view import release_text, span, uptime
from otp.core.requests import (
    CallStats,
    Certificates,
    Conditions,
    Metric,
    ProcessInfo,
    ReleaseInfo,
    UpdateInfo,
)
from otp.core.status.states import is_down, pids_of
from otp.core.text import short_size
from otp.core.views.cluster import ClusterView
from otp.core.views.jobs import JobsView
from otp.telemetry.health import Facts, NodeWarning, judge

LOG_LINES = 200
"""Lines of a log that are read for the log pane."""


class Usage(msgspec.Struct, frozen=True):
    """CPU in percent of one core since the last sample, and memory in bytes.

    Memory is the proportional set size (PSS): a page that n processes share counts 1/n for each.
    """

    cpu: float = 0.0
    memory: int = 0


class UpdateDisplay(msgspec.Struct, frozen=True):
    """An update, and its line in `otp status` at the time of the snapshot."""

    info: UpdateInfo
    text: str


class CallDisplay(NamedTuple):
    """Calls per second, calls that wait for their reply, and the age of the oldest, as text."""

    rate: str = ""
    waiting: str = ""
    oldest: str = ""

    def in_brief(self) -> str:
        """All three, for a screen without room for their columns. Empty for an idle child."""
        if self.waiting:
            return f"{self.rate}/s {self.waiting} wait {self.oldest}"
        return "" if self.rate in ("", "0") else f"{self.rate}/s"


class NodeSnapshot(msgspec.Struct, frozen=True):
    """The processes of a node and their usage by pid; `at` is seconds since the epoch.

    `updates` are those that run, wait or have failed. `calls` are by path.
    """

    at: float
    rows: tuple[ProcessInfo, ...] = ()
    usage: dict[int, Usage] = {}
    problem: str = ""
    updates: tuple[UpdateDisplay, ...] = ()
    metrics: tuple[Metric, ...] = ()
    calls: dict[str, CallStats] = {}
    releases: ReleaseInfo = ReleaseInfo()
    certificates: Certificates = Certificates()
    cluster: ClusterView | None = None
    conditions: Conditions = Conditions()
    jobs: JobsView = JobsView()

    def warnings(self) -> list[NodeWarning]:
        """The warnings that `otp status` would show."""
        updates = [one.info for one in self.updates]
        calls = [*self.calls.values()]
        facts = Facts(
            self.at,
            self.rows,
            updates,
            self.metrics,
            {},
            calls,
            self.releases,
            self.certificates,
            cluster=self.cluster,
            conditions=self.conditions,
            jobs=self.jobs,
        )
        return judge(facts)

    def other_release(self, row: ProcessInfo) -> str:
        """The release of a child, unless the summary already names it."""
        name = release_text(row)
        return "" if name == self.releases.running or row.type == "zygote" else name

    def calls_of(self, row: ProcessInfo) -> CallDisplay:
        """The stats of a child's calls. Those of a pool are in the row of its supervisor."""
        calls = self.calls.get(row.path)
        if calls is None or row.type not in ("worker", "supervisor"):  # the node may share a path
            return CallDisplay()
        rate = f"{calls.per_second:.1f}" if 0 < calls.per_second < 10 else f"{calls.per_second:.0f}"
        if not calls.open:
            return CallDisplay(rate)
        oldest = f"{calls.oldest * 1000:.0f}ms" if calls.oldest < 1 else span(calls.oldest)
        return CallDisplay(rate, str(calls.open), oldest)

    def unfinished_updates(self) -> list[UpdateDisplay]:
        """The updates that run or wait. Failed ones are among the warnings."""
        return [update for update in self.updates if not update.info.has_ended]

    def usage_of(self, row: ProcessInfo) -> Usage | None:
        """The usage of a child's processes together, or None if it has none."""
        own = [self.usage[pid] for pid in pids_of(row) if pid in self.usage]
        return Usage(sum(one.cpu for one in own), sum(one.memory for one in own)) if own else None


def summary(snapshot: NodeSnapshot, now: float) -> list[str]:
    """The facts about the whole node: its name, uptime, processes, CPU, memory and release."""
    node = snapshot.rows[0]
    processes = [row for row in snapshot.rows if row.type != "supervisor"]
    down = sum(is_down(row) for row in processes)
    warnings = len(snapshot.warnings())
    cpu = sum(usage.cpu for usage in snapshot.usage.values())
    memory = sum(usage.memory for usage in snapshot.usage.values())
    return [
        node.path,
        f"up {uptime(node, now)}",
        f"{len(processes)} processes",
        *([f"{down} not running"] if down else []),
        *([f"{warnings} warning{'s' * (warnings > 1)}"] if warnings else []),
        f"cpu {cpu:.1f}%",
        f"mem {short_size(memory)}",
        *([f"release {snapshot.releases.running}"] if snapshot.releases.running else []),
    ]
