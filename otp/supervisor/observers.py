"""The supervisors' interfaces to the rest of the node, and to the cluster."""

from __future__ import annotations

import socket
from collections.abc import Callable
from typing import Any, Protocol

from otp.core.messages import Reason
from otp.core.protocol.frames import Failure
from otp.core.reports import Report
from otp.supervisor.calls import Respond
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess


class TreeObserver(Protocol):
    """Receives the starts and exits of a node's supervisors and processes: see `NodeProcess`."""

    def report(self, report: Report) -> None:
        """An event for logs and metrics, such as a start or an exit."""

    def root_started(self, root: RunningSupervisor) -> None:
        """A supervisor that `SupervisorRunner.start` was given; again after `SupervisorDelayed`."""

    def root_exited(self, root: RunningSupervisor, reason: Reason, error: str) -> None: ...
    def supervisor_started(self, supervisor: RunningSupervisor) -> None: ...
    def supervisor_exited(self, supervisor: RunningSupervisor, reason: Reason) -> None: ...
    def process_spawned(self, process: ChildProcess, mailbox: socket.socket | None) -> None: ...
    def process_serves(self, process: ChildProcess, serves: bool) -> None:
        """The process is ready (True), or is shut down now."""

    def process_exited(self, process: ChildProcess, reason: Reason) -> None:
        """Comes before the supervisor of the process handles the exit."""


class RunObserver(Protocol):
    """Follows the processes of the user's tree, to record the runs of jobs: see `JobHistory`."""

    def tree_declared(self) -> None:
        """The declared tree is new, or has changed."""

    def spawned(self, process: ChildProcess) -> None:
        """Also comes for a spawn that has failed. `exited` always follows."""

    def exited(self, process: ChildProcess, reason: Reason) -> None: ...


class Singletons(Protocol):
    """Decides which singletons may run on a node with `cluster`: see `ClusterManager`."""

    lease: float

    def singleton_of(self, address: str) -> str | None:
        """The address of the singleton that this child is, or is part of."""

    def may_start(self, address: str, key: str | None = None) -> bool:
        """Whether this singleton, or this key of it, may get a process now."""

    def start_by_hand(
        self, address: str, start: Callable[[Respond], None], respond: Respond
    ) -> None:
        """Tries to get a singleton for this node, and then calls `start`."""

    def update_ended(self) -> None:
        """Tells the other nodes the result of a deploy or another update."""

    def is_lease_ending(self) -> bool:
        """Whether all singletons have to stop, because the lease was not renewed in time."""

    def check_lease(self) -> None:
        """Comes before an exit is handled, since a lost lease may be its cause."""

    def gave_up(self, supervisor: RunningSupervisor, id: str) -> None:
        """A child has had too many restarts."""

    def tree_changed(self) -> None:
        """Children may have started, exited or changed."""


class Upgrading(Protocol):
    """Keeps programs running while their supervisors stop and start: see `otp.upgrade`."""

    def keeps(self, process: ChildProcess) -> bool:
        """Whether this process is to be set aside instead of stopped."""

    def set_aside(self, process: ChildProcess) -> None:
        """Takes a process that it `keeps`. The next spawn at its address takes it back."""

    def restore(self, supervisor: RunningSupervisor) -> None:
        """Tells a new supervisor what had become of its idle children."""

    def skips_start(self, address: str, *, autostart: bool) -> bool:
        """Whether this child is to stay set aside, or was idle: that holds for one start only."""

    def age_of(self, process: ChildProcess) -> float:
        """How long a program has run before it was taken back. 0 for any other process."""

    def exit_time(self, process: ChildProcess) -> float | None:
        """When a program has really exited, in monotonic seconds. None for any other process."""

    def admit(self, supervisor: RunningSupervisor, request: Any) -> Failure | None:
        """Takes note of a request. Returns a refusal if it would only seem to stop a program."""

    def excuses_failed_start(self, process: ChildProcess) -> bool:
        """Whether the supervisor is to start without this child, instead of failing."""

    def excuses_crash(self, process: ChildProcess, reason: Reason) -> bool:
        """Whether this worker is to stay down, instead of counting towards a restart limit."""
