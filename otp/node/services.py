"""The node's own processes: mailroom, logger, metrics exporter and dashboard.

They run under a hidden supervisor beside the user's tree, with their own restart intensity. A node
cannot run without a mailroom. It can run without exporter and dashboard, whose supervisors may give
up, and start again after a pause.
"""

from __future__ import annotations

import contextlib
from functools import partial
from typing import Any

import msgspec

from otp.core.loop.containment import Contained
from otp.core.protocol.frames import Failure, NodeConfig
from otp.core.reports import GaveUp, Report
from otp.core.system.safe_paths import remove_file
from otp.core.tree import ChildKind, HealthConfig, MetricsConfig, WireChild, WireSupervisor, walk
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess
from otp.supervisor.supervisor import SupervisorRunner

RESTARTS_MAX = 20
RESTARTS_SECONDS = 10.0
"""The restart intensity of mailroom and logger."""
OPTIONAL_RESTARTS_MAX = 5
OPTIONAL_RESTARTS_SECONDS = 60.0
"""The same for exporter and dashboard. Another program may have taken their port, for example."""
PAUSE_SECONDS_MIN = 5.0
PAUSE_SECONDS_MAX = 60.0
"""The pause before exporter or dashboard gets another try. It doubles with each one."""
MAILROOM_SHUTDOWN_SECONDS = 1.0
"""The time for a stopping mailroom to deliver its last messages."""
LOGGER_SHUTDOWN_SECONDS = 3.0
"""The time for a stopping logger to write what it has read. `LoggerManager` can extend it."""

_MODULES = {
    "mailroom": "otp.mailroom.mailroom",
    "logger": "otp.telemetry.logger",
}
"""The zygote imports these. The others are left out, because they load HTTP servers."""


def services_tree(config: NodeConfig, *, logger: bool) -> WireSupervisor:
    """The supervisor of the node's own processes. A `logger` is needed only to capture output."""
    health = HealthConfig(heartbeat=config.heartbeat)
    children: list[WireChild | WireSupervisor] = [
        WireChild("mailroom", kind="mailroom", health=health, shutdown=MAILROOM_SHUTDOWN_SECONDS)
    ]
    if logger:
        spec = WireChild("logger", kind="logger", health=health, shutdown=LOGGER_SHUTDOWN_SECONDS)
        children.insert(0, spec)  # it starts first and stops last
    if config.metrics is not None:
        children.append(_optional("metrics", "exporter", "metrics", config.metrics))
    if config.dashboard is not None:
        children.append(_optional("web", "dashboard", "dashboard", config.dashboard))
    return WireSupervisor(
        "otp", tuple(children), max_restarts=RESTARTS_MAX, max_seconds=RESTARTS_SECONDS
    )


def _optional(supervisor: str, id: str, kind: ChildKind, config: msgspec.Struct) -> WireSupervisor:
    """A process without which the node runs on."""
    return WireSupervisor(
        supervisor,
        (WireChild(id, kind=kind, payload=msgspec.msgpack.encode(config)),),
        max_restarts=OPTIONAL_RESTARTS_MAX,
        max_seconds=OPTIONAL_RESTARTS_SECONDS,
        restart="transient",  # giving up is no crash, so only `Retries` starts it again
    )


class Retries:
    """Starts exporter and dashboard again, some time after their supervisors have given up.

    `give_up: wait` would not do. The node would then start although their port is taken, count
    them as down while they wait, and run `on_give_up` for each failed try.
    """

    def __init__(self, supervisors: SupervisorRunner, root: RunningSupervisor) -> None:
        self._supervisors = supervisors
        self._root = root
        self._pauses: dict[str, float] = {}

    def report(self, report: Report) -> None:
        """Begins a pause if this report says that one of them has given up."""
        if isinstance(report, GaveUp):
            for spec in self._root.spec.children:
                is_own = report.path == self._root.path_of(spec.id)
                if is_own and isinstance(spec, WireSupervisor):
                    self._wait(spec.id)

    def _wait(self, id: str) -> None:
        pause = self._pauses.get(id, PAUSE_SECONDS_MIN)
        self._pauses[id] = min(2 * pause, PAUSE_SECONDS_MAX)
        start = Contained(partial(self._start, id), lambda _: self._wait(id))
        self._supervisors.reactor.after(pause, start)

    def _start(self, id: str) -> None:
        is_current = self._root in self._supervisors.roots  # a new zygote gets new services
        if is_current and not (self._root.is_stopping or self._root.child(id).is_active):
            self._supervisors.restart_service(self._root, id, partial(self._answered, id))

    def _answered(self, id: str, answer: Any) -> None:
        if isinstance(answer, Failure):
            self._wait(id)
            return
        for inner in self._root.with_descendants():
            if inner.address == id:
                for spec in inner.specs:
                    inner.child(spec.id).forget()  # or its old crashes would be a crash loop


def being_retried(root: RunningSupervisor) -> tuple[str, ...]:
    """Returns the prefixes of the paths that `Retries` is starting. They do not count as down."""
    if not (root.internal and root.has_started):
        return ()
    return tuple(f"{inner.path}/" for inner in root.with_descendants() if not inner.has_started)


def preloaded_modules(
    config: NodeConfig, services: WireSupervisor, of_app: tuple[str, ...]
) -> tuple[str, ...]:
    """Returns the modules that the zygote imports before its first fork.

    They include all that a mailroom or logger needs. After an installation in place, a restarted
    one could import nothing more, and its crashes would end the node with all programs.
    """
    own = [_MODULES.get(child.id, "") for child in services.children]
    if config.tls is not None:
        own.append("otp.mailroom.renewal")
    if config.cluster is not None:
        own.append("otp.mailroom.singletons")

    # A worker that cannot restart, or serve its first call, may make its supervisor give up.
    children = (spec for _, spec, _ in walk(config.root) if isinstance(spec, WireChild))
    if any(child.limits and child.limits.user and child.modules for child in children):
        own.append("otp.spec.environment")
    if any(of_app):
        own += ["otp.worker.call_limits", "otp.worker.direct", "otp.sys"]

    modules = dict.fromkeys(("otp.worker.gen_server", *own, *of_app))
    return tuple(name for name in modules if name)


def modules_of(tree: WireSupervisor) -> list[str]:
    """The modules of all forked workers in a tree."""
    children = (spec for _, spec, _ in walk(tree) if isinstance(spec, WireChild))
    return [module for child in children for module in child.shared_modules]


def is_service(process: ChildProcess) -> bool:
    """Whether it is one of the node's own processes, which run until the user's tree is down."""
    return process.spec.kind in ("mailroom", "logger", "metrics", "dashboard", "fork_server")


def remove_metrics_file(metrics: MetricsConfig | None) -> None:
    """Remove the textfile with metrics, which would look like those of a running node."""
    if metrics is not None and metrics.textfile:
        with contextlib.suppress(OSError):  # never written, or not ours any more
            remove_file(metrics.textfile)
