"""Checks the health of this node regularly, so that the other nodes can show it.

It makes the same requests as `otp status`, but never waits: a slow answer counts from the next
check on. So neither a slow disk nor a frozen mailroom can delay the renewal of the lease.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from otp.cluster.time_zones import local_time_jobs
from otp.core.loop.reactor import Reactor
from otp.core.protocol.paths import is_within
from otp.core.requests import (
    GetCallStats,
    GetCertificates,
    GetCluster,
    GetConditions,
    GetJobs,
    GetReleases,
    ListUpdates,
    NodeInfo,
    ProcessInfo,
    ReleaseInfo,
)
from otp.core.status.states import is_down, state_name, state_of
from otp.core.text import one_line
from otp.core.tree import FRONT
from otp.core.views.cluster import ACTIVE, IDLE, ClusterView, NodeReport
from otp.spec.schedule import utc_offsets
from otp.supervisor.calls import Respond
from otp.supervisor.supervisor import SupervisorRunner
from otp.telemetry.durable_health import GetHealth, Health
from otp.telemetry.health import Facts, LastComparison, NodeWarning, assess
from otp.updates.worker_call import call_worker

CHECK_SECONDS = 1.0
UNSETTLED_SECONDS = 0.2
"""The shorter interval while the node joins, starts a singleton, or has a problem."""
CPU_SHARE_MAX = 0.02
"""A node with very many processes checks less often, to stay within this share of a core."""
DURABLE_SECONDS = 5.0
"""How often a durable child is asked for its health, and how long it has to answer."""
DURABLE_RETRY_SECONDS = 0.5
"""The shorter interval while a durable child has a problem."""
LINES_MAX = 5
"""The problems, and the warnings, that a report names. Every renewal stores all reports again."""
LINE_CHARS_MAX = 200


class Reporter:
    """Keeps the `current` report of a node up to date.

    `ask` makes a request to the node. `changed` is called if the others should get the report soon.
    """

    def __init__(
        self,
        reactor: Reactor,
        supervisors: SupervisorRunner,
        ask: Callable[[Any, Respond], None],
        changed: Callable[[], None],
        *,
        run_dir: str,
    ) -> None:
        self.current = NodeReport()
        self._reactor = reactor
        self._supervisors = supervisors
        self._ask = ask
        self._changed = changed
        self._run_dir = run_dir
        self._answers: dict[object, Any] = {}  # the last one to each request
        self._comparison = LastComparison()
        self._is_comparing = False
        self._durable: dict[str, Health | Exception] = {}  # by path
        self._durable_due: dict[str, float] = {}  # infinite while a call is pending
        self._inactive_since: dict[str, float] = {}
        self._last_cpu_seconds = 0.0
        self._timer = reactor.after(0, self._check)

    def update_ended(self) -> None:
        """Reports the result at once, and compares the files again."""
        self._comparison = LastComparison()
        self._refresh()

    def _refresh(self) -> None:
        """Checks at once, however long the current pause is."""
        self._timer.cancel()
        self._timer = self._reactor.after(0, self._check)

    def _check(self) -> None:
        began = time.thread_time()
        pause = UNSETTLED_SECONDS
        try:
            view = self._latest(GetCluster())
            if view is None or self._supervisors.at("") is None:
                return
            before = self.current
            self.current = NodeReport()  # an exception must not leave a good report behind
            self.current = self._report(view)
            if _outline(before) != _outline(self.current):
                self._changed()
            is_starting = len(self._inactive_since) > len(self.current.overdue)
            if not (view.is_joining or is_starting or self.current.problems):
                pause = CHECK_SECONDS
        finally:
            used = time.thread_time() - began
            # One expensive check, such as the first with its imports, must not delay the next.
            usual = min(used, self._last_cpu_seconds)
            self._last_cpu_seconds = used
            self._timer.cancel()  # an immediate answer may have called `_refresh`
            self._timer = self._reactor.after(max(pause, usual / CPU_SHARE_MAX), self._check)

    def _latest(self, request: object) -> Any:
        """Returns the answer if it is immediate, and otherwise the previous one or None."""
        self._ask(request, partial(self._answers.__setitem__, request))
        return self._answers.get(request)

    def _report(self, view: ClusterView) -> NodeReport:
        rows: list[ProcessInfo] = self._latest(NodeInfo())
        releases = self._releases()
        is_complete = self._poll_durable(rows)
        problems = [f"{row.path}: {state_of(row).text}" for row in rows if is_down(row)]
        healths = {}
        for path, health in self._durable.items():
            if isinstance(health, Health):
                healths[path] = health
                problems += [f"{path}: {problem}" for problem in health.problems()]
            else:
                problems.append(f"{path}: {health}")
        # Without `cluster`: each reader derives those warnings from its own, newer view.
        facts = Facts(
            now=time.time(),
            rows=rows,
            updates=self._latest(ListUpdates()),
            metrics=[
                metric
                for path, health in healths.items()
                for metric in health.metrics(path.partition("/")[2])
            ],
            store_errors={path: health.note for path, health in healths.items()},
            calls=self._latest(GetCallStats()) or (),
            releases=releases,
            jobs=self._latest(GetJobs()),
            certificates=self._latest(GetCertificates()),
            mismatches={path: health.misfit for path, health in healths.items()},
            conditions=self._latest(GetConditions()),
        )
        found = assess(facts)
        # Only the first lines are sent, and a failed job decides the exit code of their reader.
        found.warnings.sort(key=lambda warning: warning.kind != "failed_job")
        root = self._supervisors.tree.id
        states = {path: singleton_state(f"{root}/{path}", rows) for path in view.singletons}
        elsewhere = {path for member in view.members.values() for path in member.singletons}
        paths = {row.path for row in rows}
        ordinary = [path for path in elsewhere - states.keys() if f"{root}/{path}" in paths]
        content = ""
        if releases.running and self._supervisors.releases is not None:
            table = self._supervisors.releases.table
            content = table.known.get(releases.running, table.current).code.content
        uses_zone = local_time_jobs(self._supervisors.tree)
        return NodeReport(
            is_known=is_complete,
            release=releases.running,
            content=content,
            problems=first_lines(problems),
            warnings=_lines(found.warnings),
            doubts=_lines(found.doubts),
            notes=_lines(found.notes),
            singletons=states,
            overdue=self._overdue(view, states),
            ordinary=tuple(sorted(ordinary)),
            utc_offsets=utc_offsets(int(facts.now) // 60) if uses_zone else (),
        )

    def _overdue(self, view: ClusterView, states: dict[str, str]) -> tuple[str, ...]:
        now = self._reactor.now()
        self._inactive_since = {
            path: self._inactive_since.get(path, now)
            for path, state in states.items()
            if state not in (ACTIVE, IDLE) and view.node in view.holders_of(path)
        }
        return tuple(path for path, at in self._inactive_since.items() if now - at >= view.lease)

    def _releases(self) -> ReleaseInfo:
        def compared(releases: ReleaseInfo) -> None:
            self._is_comparing = False
            self._comparison.completed(releases)

        releases = self._comparison.completed(self._latest(GetReleases()))
        if not self._is_comparing and self._comparison.take_turn(self._reactor.now()):
            self._is_comparing = True
            self._ask(GetReleases(compare=True), compared)
        return releases

    def _poll_durable(self, rows: Sequence[ProcessInfo]) -> bool:
        """Asks the durable children if that is due. Returns whether each has answered before."""
        running = {row.path for row in rows if row.state == "running"}
        fronts = {
            supervisor.path: f"{supervisor.address}/{FRONT}"
            for supervisor in self._supervisors.all()
            if supervisor.spec.durable and f"{supervisor.path}/{FRONT}" in running
        }
        for path in self._durable.keys() - fronts.keys():
            del self._durable[path]
        for path in self._durable_due.keys() - fronts.keys():
            del self._durable_due[path]
        for path, front in fronts.items():
            if self._reactor.now() >= self._durable_due.get(path, 0.0):
                self._durable_due[path] = math.inf
                keep = partial(self._durable_answered, path)
                call_worker(self._reactor, self._run_dir, front, GetHealth(), DURABLE_SECONDS, keep)
        return len(self._durable) == len(fronts)

    def _durable_answered(self, path: str, health: Health | Exception) -> None:
        before = self._durable.get(path)
        self._durable[path] = health
        pause = DURABLE_SECONDS if _is_well(health) else DURABLE_RETRY_SECONDS
        self._durable_due[path] = self._reactor.now() + pause
        if before is None or _is_well(before) != _is_well(health):
            self._refresh()


def _is_well(health: Health | Exception) -> bool:
    return isinstance(health, Health) and not (health.problems() or health.note)


def singleton_state(path: str, rows: Sequence[ProcessInfo]) -> str:
    """Returns `ACTIVE`, `IDLE`, or else the state of the singleton at this full path.

    A pool or subtree is active if any of its processes is. A child with keys needs no process.
    """
    own = [row for row in rows if row.key is None and is_within(row.path, path)]
    parents = {row.path.rpartition("/")[0] for row in own}
    leaves = [row for row in own if row.path not in parents]
    # A finished setup job must not hide that the server beside it is down.
    lasting = [row for row in leaves if not _is_idle(row)]
    if not leaves:  # its supervisor is not running
        return "stopped"
    if not lasting:
        return IDLE
    if any(state_name(row) in ("running", "recycling", "scheduled") for row in lasting):
        return ACTIVE
    return state_name(lasting[0])


def _is_idle(row: ProcessInfo) -> bool:
    """Whether a child has done its work, or waits for someone to start it."""
    name = state_name(row)
    return name == "finished" or (not row.autostart and name in ("inactive", "failed"))


def first_lines(lines: Sequence[str]) -> tuple[str, ...]:
    """Limits the number and the length of a report's lines."""
    kept = [one_line(line, LINE_CHARS_MAX) for line in lines[:LINES_MAX]]
    if len(lines) > LINES_MAX:
        kept.append(f"and {len(lines) - LINES_MAX} more; see `otp status` there")
    return tuple(kept)


def _lines(findings: Sequence[NodeWarning]) -> tuple[str, ...]:
    return first_lines([f"{one.path}: {one.text}" for one in findings])


def _outline(report: NodeReport) -> object:
    """Leaves out the texts, since those with an age change at every check."""
    counts = [*map(len, (report.problems, report.warnings, report.doubts, report.notes))]
    return replace(report, problems=(), warnings=(), doubts=(), notes=()), counts
