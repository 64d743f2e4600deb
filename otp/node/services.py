"""The node's own processes: mailroom, logger, metrics exporter and dashboard.

They run under a hidden supervisor beside the user's tree, with their own restart intensity. A node
cannot run without a mailroom. It can run without exporter and dashboard, whose supervisors may give
up.
"""

from __future__ import annotations

import contextlib

import msgspec

from otp.core.frames import NodeConfig
from otp.core.system.safe_paths import remove_file
from otp.core.tree import ChildKind, HealthConfig, MetricsConfig, WireChild, WireSupervisor, walk
from otp.supervisor.spawner import ChildProcess

RESTARTS_MAX = 20
RESTARTS_SECONDS = 10.0
"""The restart intensity of mailroom and logger."""
OPTIONAL_RESTARTS_MAX = 5
OPTIONAL_RESTARTS_SECONDS = 60.0
"""The same for exporter and dashboard. Another program may have taken their port, for example."""
MAILROOM_SHUTDOWN_SECONDS = 1.0
"""The time for a stopping mailroom to deliver its last messages."""
LOGGER_SHUTDOWN_SECONDS = 3.0
"""The time for a stopping logger to write what it has read."""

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
        restart="temporary",
    )


def preloaded_modules(services: WireSupervisor, of_app: tuple[str, ...]) -> tuple[str, ...]:
    """The modules that the zygote imports before its first fork."""
    own = (_MODULES.get(child.id, "") for child in services.children)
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
