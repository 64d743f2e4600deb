"""The production supervisors, watched: the runner sees each start and exit in their order."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast

from otp.core.loop.reactor import Reactor
from otp.core.messages import Reason
from otp.core.tree import WireSupervisor
from otp.supervisor import events as e
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess, Spawner
from otp.supervisor.supervisor import SupervisorRunner
from tests.conformance import words
from tests.conformance.scenario import Group

if TYPE_CHECKING:
    from tests.conformance.real import Processes


class StoppedClock:
    """A reactor whose clock runs only during the pauses of a scenario. Its timers run as usual.

    So crashes that follow each other are within one restart period, also on a busy machine.
    """

    def __init__(self, reactor: Reactor) -> None:
        self._reactor = reactor
        self.paused_seconds = 0.0

    def now(self) -> float:
        return self.paused_seconds

    def __getattr__(self, name: str) -> Any:
        return getattr(self._reactor, name)


class WatchedSupervisors(SupervisorRunner):
    """The production class. `world` sees all events; exits can be held back."""

    def __init__(self, world: Processes, reactor: Reactor, spawner: Spawner) -> None:
        self.clock = StoppedClock(reactor)
        reactor = cast(Reactor, self.clock)
        super().__init__(
            reactor, spawner, world, node="here", creation="c", tree=WireSupervisor("root")
        )
        self._world = world
        self.held: list[tuple[ChildProcess, Reason]] | None = None

    @property
    def quiet(self) -> bool:
        """Whether no input waits."""
        return not self._inputs

    @property
    def idle(self) -> bool:
        """Whether, in addition, all requests are answered."""
        return self.quiet and not self._calls

    def process_started(self, process: ChildProcess) -> None:
        self._world.worker_started(process)
        super().process_started(process)

    def process_ignored(self, process: ChildProcess) -> None:
        self._world.worker_ignored(process)
        super().process_ignored(process)

    def process_exited(self, process: ChildProcess, reason: Reason) -> None:
        """While exits are held, no supervisor gets them."""
        self._world.worker_exited(process, reason)
        if self.held is None:
            super().process_exited(process, reason)
        else:
            self.held.append((process, reason))

    def release(self) -> None:
        """Pass on the held exits, all before a supervisor handles the first."""
        held, self.held = self.held or [], None
        self._handling = True
        for process, reason in held:
            super().process_exited(process, reason)
        self._handling = False
        if self._inputs:
            self.feed(*self._inputs.pop())

    def _start_child(self, supervisor: RunningSupervisor, start: e.StartProcess) -> None:
        spec = start.child
        if isinstance(spec, Group):
            path = supervisor.path_of(start.label or spec.id)
            outcome = self._world.outcome_of(spec, path)
            if outcome == "gate_error":
                fail = lambda: self._fail(supervisor, start.key, path, "error")  # noqa: E731
                self._world.block(path, fail)
                return
            if outcome != "ok":
                self._fail(supervisor, start.key, path, outcome)
                return
        super()._start_child(supervisor, start)

    def _fail(self, supervisor: RunningSupervisor, key: int, path: str, how: str) -> None:
        """Our supervisors cannot fail by themselves, but the scenario says that this one does."""
        self._world.start_failed(path, how)
        failed = e.ProcessIgnored(key) if how == "ignore" else e.StartFailed(key, words.CRASH)
        self.feed(supervisor, failed)


class Nobody:
    """The owner of processes of a finished scenario."""

    def process_started(self, process: ChildProcess) -> None: ...
    def process_ignored(self, process: ChildProcess) -> None: ...
    def process_exited(self, process: ChildProcess, reason: Reason) -> None: ...
