"""The steps of an upgrade inside the node: first those of the old version, then of the new one."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Protocol

import msgspec
from msgspec.structs import replace

from otp.core.loop.containment import contained, critical
from otp.core.loop.reactor import Reactor
from otp.core.messages import Reason
from otp.core.node_files import run_marker
from otp.core.node_files.log_names import copy_logs
from otp.core.protocol.frames import Failure, NodeConfig
from otp.core.reports import ChildExited, ChildStarted, ChildStartFailed, Report
from otp.core.requests import (
    AwaitUpgrade,
    Condition,
    Deploy,
    KeepStopped,
    ProcessInfo,
    Reload,
    RestartChild,
    Rollback,
    StopChild,
    Update,
    UpdateCode,
    Upgrade,
    UpgradeRefusal,
    UpgradeResult,
)
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec.diff import is_job
from otp.spec.replicas import expanded, with_number
from otp.supervisor.calls import Respond
from otp.supervisor.running import Child, RunningSupervisor
from otp.supervisor.spawner import ChildProcess, ProcessState, Spawner
from otp.supervisor.strategy import RETRYING
from otp.supervisor.supervisor import SupervisorRunner
from otp.upgrade import refusals
from otp.upgrade.handover import RETRY, RUNNING, STOPPED, Handover, KeptProgram, Version, execute
from otp.upgrade.rows import with_kept

TRIAL_SECONDS = 1.0
"""How long the workers of the new version must run before the upgrade counts as done."""
RECHECK_SECONDS = 1.0
"""After the timeout: how long each further child gets to start, or the zygote to get ready."""
OTP_VERSION: str = sys.modules["otp"].__version__  # an import would reach the layers above
_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
_UNDER_WAY = Failure("supervisor", "an upgrade is under way; try again after it")


class Node(Protocol):
    """The parts of the node's process that an upgrade needs."""

    def is_settled(self) -> bool:
        """Whether the node has started, is not stopping, and runs no update."""

    def own_environ(self) -> dict[str, str]:
        """Returns the variables that the node was started with."""

    def shut_down(self) -> None:
        """Stops both trees, and then leaves the event loop."""

    def take_signals(self) -> bytes:
        """Returns the numbers of the signals that the event loop has not yet seen."""

    def prepare_exec(self) -> tuple[int, int]:
        """Finishes all writes. Returns the descriptors of the control and mailroom sockets."""

    def stop(self) -> None: ...
    def report_problem(self, text: str) -> None: ...


class Output(Protocol):
    """Holds the pipes through which programs write to the logger."""

    def pipes(self, process: ChildProcess) -> tuple[int, ...]: ...
    def inherit(self, process: ChildProcess, fds: tuple[int, ...]) -> None: ...


class Schedules(Protocol):
    """Starts the scheduled jobs."""

    delayed: int

    def pause(self) -> int: ...
    def resume(self, checked: int) -> None: ...


class Upgrader:
    """Carries out upgrades. It owns the programs that are set aside.

    `arrived` is the handover, if the previous version has executed this one.
    """

    def __init__(
        self,
        config: NodeConfig,
        node: Node,
        *,
        reactor: Reactor,
        spawner: Spawner,
        supervisors: SupervisorRunner,
        output: Output,
        schedules: Schedules,
        arrived: Handover | None,
    ) -> None:
        self._config = config
        self._node = node
        self._reactor = reactor
        self._spawner = spawner
        self._supervisors = supervisors
        self._output = output
        self._schedules = schedules

        self._arrived = arrived  # until the trial is over
        self._next: Version | None = None  # while the tree shuts down for it
        self._previous: Version | None = None  # the way back for `_next`
        self._timeout = arrived.timeout if arrived else 0.0
        self._minute = arrived.minute if arrived else 0
        self._states = dict(arrived.states) if arrived else {}
        self._skipped: set[str] = set()  # idle children whose turn to start has passed
        self._jobs: set[str] = set()  # programs that have finished, unless they are running
        self._declared: set[str] = set()  # the next version knows no child from `start_child`
        self._quiet: set[int] = set()  # the OS pids of programs that only seem to start and stop

        self._kept = 0
        self._problem = arrived.problem if arrived else ""
        self._child = arrived.child if arrived else ""
        self._is_undone = bool(self._problem)
        self._waiting: list[Respond] = []
        self._stop_is_due = False

    @property
    def is_leaving(self) -> bool:
        """Whether the tree is shutting down for another version."""
        return self._next is not None

    @property
    def is_active(self) -> bool:
        """Whether an upgrade is under way."""
        return self.is_leaving or self._arrived is not None

    @property
    def _way_back(self) -> Version | None:
        return self._arrived.previous if self._arrived else None

    @property
    def _is_keeping(self) -> bool:
        """Whether a stop of a program sets it aside, for the next version or the previous one."""
        return self.is_leaving or (bool(self._problem) and self._way_back is not None)

    # ------------------------------------------------------------ requests

    def answers(self, request: Any, respond: Respond) -> bool:
        """Answers a request if it concerns upgrades, and returns whether it does."""
        match request:
            case Upgrade():
                self._begin(request, respond)
            case AwaitUpgrade() if self.is_active:
                self._waiting.append(respond)
            case AwaitUpgrade():
                respond(self._result())
            case Reload() | Update() | UpdateCode() | Deploy() | Rollback() if self.is_active:
                # The way back would not know what an update had changed.
                respond(_UNDER_WAY)
            case StopChild() | RestartChild() | KeepStopped() if self._is_keeping:
                # A program would only seem to stop, and the next version would undo a start.
                # `TerminateChild` passes, since workers use it in their own shutdown.
                respond(_UNDER_WAY)
            case _:
                return False
        return True

    def rows(self, rows: list[ProcessInfo]) -> list[ProcessInfo]:
        """Completes the rows of `otp ps`."""
        return with_kept(rows, self._spawner.aside.values())

    def conditions(self) -> Iterator[Condition]:
        """Yields the note for `otp status`."""
        if self.is_active:
            text = "an upgrade is under way; a program that exits may not restart until it ends"
            yield Condition("upgrading", text)

    def stop_soon(self) -> None:
        """Stops the node once each program has a supervisor, and waits for no worker's start."""
        was_due = self._stop_is_due
        self._stop_is_due = True
        if was_due or self._arrived is None or self.is_leaving:
            return
        self._problem = self._problem or "the node is stopping"
        self._arrived = replace(self._arrived, previous=None)
        self._timeout = 0.0
        self._reactor.after(RECHECK_SECONDS, self._time_is_up)

    def _result(self) -> UpgradeResult:
        return UpgradeResult(
            OTP_VERSION, sys.executable, self._kept, self._problem, self._child, self._is_undone
        )

    # ------------------------------------------------------------ the old version

    def _begin(self, request: Upgrade, respond: Respond) -> None:
        """Everything that can fail comes before the first change."""
        refusal = self._refusal()
        if refusal is not None or not request.version:
            respond(refusal)
            return
        version = msgspec.msgpack.decode(request.version, type=Version)
        self._previous = self._this_version() if request.may_return else None
        self._record_states()

        self._timeout = request.timeout
        self._problem = ""
        self._child = ""
        self._is_undone = False
        self._minute = self._schedules.pause()
        respond(None)
        self._leave(version)

    def _refusal(self) -> UpgradeRefusal | None:
        if self.is_active:
            return UpgradeRefusal("another upgrade is under way", "wait until it has ended")
        if not self._node.is_settled():
            cause = "the node is starting, stopping or updating"
            return UpgradeRefusal(cause, "see `otp wait`, and try again after that", may_pass=True)
        if refusal := refusals.undeployed_code(self._supervisors):
            return refusal
        if self._schedules.delayed:
            cause = "a job is waiting for its `random_delay`"
            return UpgradeRefusal(cause, "try again after its start")
        return refusals.unsettled_child(self._supervisors)

    def _this_version(self) -> Version:
        """Returns the way back: this code, with the tree and the release that run now."""
        releases = self._supervisors.releases
        assert releases is not None, "every node of `otp run` has releases"
        releases.prepare_return()
        now = releases.table.current
        tree = self._supervisors.tree
        config = replace(self._config, root=tree, code=now.code, preload=now.preload)
        return Version.here(replace(config, setup=now.setup), self._node.own_environ())

    def _record_states(self) -> None:
        """Remembers the children that a fresh start would get wrong."""
        self._states = {}
        self._jobs = set()
        for address, spec in _own_children(self._supervisors.tree):
            child = self._supervisors.child(address)
            if child.is_restarting or _has_failed(child):
                self._states[address] = RETRY
            elif child.is_active and not spec.autostart:
                self._states[address] = RUNNING
            elif child.parent is not None and not child.is_active:
                self._states[address] = child.last_exit if child.is_enabled else STOPPED
            if child.process is not None and is_job(child.process.spec):
                self._jobs.add(address)

    @critical
    def _leave(self, version: Version) -> None:
        self._next = version
        self._attach()
        # At once, and not when their turn comes: a supervisor that is shutting down would ignore
        # an exit. In this way, its successor hears of it, and applies the tree's rules.
        for process in self._spawner.processes.values():
            if self.keeps(process):
                self.set_aside(process)
        self._node.shut_down()

    def _attach(self) -> None:
        self._declared = {address for address, _ in _own_children(self._supervisors.tree)}
        self._supervisors.upgrade = self
        self._spawner.sockets.is_frozen = True

    def execute(self) -> None:
        """Becomes the next version, after the event loop has ended. Returns only if it cannot."""
        assert self._next is not None
        # No loop reads signals any more. Blocked ones stay pending for the next version.
        signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
        for number in {*self._node.take_signals()}.intersection(_SIGNALS):
            os.kill(os.getpid(), number)  # it came after the loop's last look
        zygote = self._spawner.hold_zygote()
        if zygote is None:
            return

        notify = self._spawner.notify_sockets
        with contained():  # at worst, a file is left in the run directory
            for address in list(notify.idle):
                notify.close_idle(address)
        programs = {
            address: KeptProgram(
                process.os_pid,
                process.started_at,
                self._output.pipes(process),
                notify.descriptor(process.serial),
                process.wait_status,
            )
            for address, process in self._spawner.aside.items()
        }
        # A job that has ended during the shutdown must not run a second time.
        finished = dict.fromkeys(self._jobs - programs.keys(), "")

        control, mailroom = self._node.prepare_exec()
        handover = Handover(
            zygote_pid=self._spawner.zygote.pid,
            zygote=zygote,
            control=control,
            mailroom=mailroom,
            programs=programs,
            sockets=self._spawner.sockets.descriptors(),
            states=self._states | finished,
            minute=self._minute,
            current=self._next,
            previous=self._previous,
            timeout=self._timeout,
            problem=self._problem,
            child=self._child,
        )
        if self._stop_is_due:
            os.kill(os.getpid(), signal.SIGTERM)
        self._spawner.restore_open_files()
        execute(handover)

    # ------------------------------------------------------------ the new version

    def take_over(self) -> None:
        """Adopts the programs and sockets. An exception here can still lead back."""
        arrived = self._arrived
        assert arrived is not None
        root = self._config.root
        specs = {
            address: with_number(spec)
            for address, spec, _ in walk(expanded(root))
            if isinstance(spec, WireChild)
        }

        for address, program in arrived.programs.items():
            process = self._spawner.inherit(specs[address], address, self, program.pid)
            process.path = f"{root.id}/{address}"
            process.started_at = program.started
            self._output.inherit(process, program.output)
            if program.notify is not None:
                self._spawner.notify_sockets.inherit(process.serial, address, program.notify)
            if program.status is not None:
                self._spawner.exited_before(process, program.status)
            if is_job(process.spec):
                self._jobs.add(address)
            self._quiet.add(program.pid)

        for where, fd in arrived.sockets.items():
            users = {address for address, spec in specs.items() if spec.socket == where}
            self._spawner.sockets.inherit(where, fd, users)

        self._attach()
        self._reactor.after(arrived.timeout, self._time_is_up)
        self._carry_logs_over()
        _update_marker(self._config)

    def _carry_logs_over(self) -> None:
        """Keeps the lines in the run directory, which a stop deletes, if the logs now go elsewhere.

        No logger runs at this moment. The files are copied, since the way back continues them.
        """
        old = os.path.join(self._config.run_dir, run_marker.LOGS)
        new = self._config.logs.folder if self._config.logs else ""
        mark = run_marker.read(self._config.run_dir)
        if mark is None or mark.log_dir != old or new in ("", old):
            return
        try:
            copy_logs(old, new)
        except OSError as error:
            self._node.report_problem(f"cannot copy the earlier logs from {old} to {new}: {error}")

    def tree_started(self) -> None:
        """Starts the children without `autostart` that were running, and then the trial."""
        self._start_in_turn([at for at, state in self._states.items() if state == RUNNING])

    def _start_in_turn(self, addresses: list[str]) -> None:
        """One child at a time, since a child's supervisor may be among the earlier ones."""
        if self.is_leaving:
            return
        if addresses:
            self._start(addresses[0], lambda _: self._start_in_turn(addresses[1:]))
        else:
            self._reactor.after(TRIAL_SECONDS, self._trial_is_over)

    def _start(self, address: str, respond: Respond) -> None:
        above, _, id = address.rpartition("/")
        self._supervisors.request(above or "/", RestartChild(id), respond)

    def _trial_is_over(self) -> None:
        if self._arrived is not None and not self.is_leaving:
            self._end()

    def _time_is_up(self) -> None:
        """Goes back. Without a way back, cancels the starts that keep programs waiting."""
        if self._arrived is None or self.is_leaving or self._is_on_trial():
            return
        starting = [one for one in self._spawner.processes.values() if one.starting]
        who = starting[0].path if starting else "the tree"
        problem = f"{who} did not start within {self._timeout:g} s (--timeout)"
        self.failed(problem, starting[0].path if starting else "")

        if self._way_back is None:
            for process in starting:
                if self._supervisors.declared_at(process.address) is not None:
                    self._spawner.stop(process, RECHECK_SECONDS)
            self._reactor.after(self._timeout + RECHECK_SECONDS, self._time_is_up)

    def _is_on_trial(self) -> bool:
        """Whether all children have started, so that only the end of the trial is missing."""
        is_starting = any(process.starting for process in self._spawner.processes.values())
        return self._node.is_settled() and not is_starting

    def hides(self, report: Report) -> bool:
        """Whether a report is about a program that has not really started or stopped."""
        if isinstance(report, ChildExited) and report.reason.kind != "shutdown":
            return False
        return isinstance(report, ChildStarted | ChildExited) and report.pid in self._quiet

    def judge(self, report: Report) -> None:
        """Notes programs that finish. Fails the upgrade if any other process has failed."""
        if not isinstance(report, ChildStartFailed | ChildExited):
            return
        address = report.path.partition("/")[2]
        spec = self._supervisors.declared_at(address)
        if isinstance(spec, WireChild) and spec.kind == "program":
            if spec.restart == "transient" and report.reason.kind == "normal":
                self._jobs.add(address)
            return  # a program does not run this version, so it says nothing about it

        if isinstance(report, ChildStartFailed):
            self.failed(f"{report.path} did not start: {report.reason}", report.path)
        elif report.reason.kind not in ("normal", "shutdown"):
            self.failed(f"{report.path} exited: {report.reason}", report.path)

    def failed(self, problem: str, child: str = "") -> None:
        """Records the first problem of the new version, and goes back if there is a way."""
        if self._arrived is None or self.is_leaving:
            return
        if not self._problem:
            self._problem = problem
            self._child = child
        if self._way_back is None:
            return

        if not self._spawner.is_ready:  # during its imports, the zygote cannot be told to wait
            self._reactor.after(RECHECK_SECONDS, lambda: self.failed(problem))
            return
        self._node.report_problem(f"the upgrade is being undone: {self._problem}")
        self._record_requests()
        self._leave(self._way_back)

    def _record_requests(self) -> None:
        """Remembers the children that were stopped or started by hand in this version."""
        for address, spec in _own_children(self._supervisors.tree):
            child = self._supervisors.child(address)
            runs = child.is_active if isinstance(spec, WireSupervisor) else bool(child.process)
            if child.parent is not None and not child.is_enabled:
                self._states[address] = STOPPED
            elif runs and not spec.autostart:
                self._states[address] = RUNNING
            elif runs and self._states.get(address) == STOPPED:
                del self._states[address]

    def zygote_exited(self) -> None:
        """The programs have died with the zygote, so the tree starts afresh."""
        if not self.is_active:
            return
        self._next = None
        self._kept = 0
        self._problem = "the zygote exited, so all children have restarted"
        self._child = ""
        self._states = {}
        self._spawner.aside.clear()
        self._end()

    def _end(self) -> None:
        if self._arrived is not None:
            pids = {program.pid for program in self._arrived.programs.values()}
            self._kept = sum(one.os_pid in pids for one in self._spawner.processes.values())
        self._arrived = None
        self._quiet.clear()
        self._supervisors.upgrade = None
        self._spawner.sockets.is_frozen = False
        self._spawner.stop_aside()
        self._supervisors.settled()

        self._schedules.resume(self._minute)
        for address, state in self._states.items():
            if state == RETRY:
                self._retry(address)

        outcome = f"the upgrade has failed ({self._problem})" if self._problem else "upgraded"
        self._node.report_problem(f"{outcome}; this is otp {OTP_VERSION} ({sys.executable})")
        while self._waiting:
            self._waiting.pop()(self._result())
        if self._stop_is_due:
            self._node.stop()

    def _retry(self, address: str) -> None:
        """Starts a child that is down. Below a supervisor that keeps trying, until that succeeds.

        A supervisor repeats a requested start only if it has `give_up` itself, and a pool has none.
        """
        states = self._states  # a later upgrade has its own, and retries the child itself

        def later(_: Any = None) -> None:
            child = self._supervisors.child(address)
            above = child.parent
            while above is not None and not (above.spec.give_up or above.spec.retries):
                above = above.parent
            if above is not None and _has_failed(child):
                self._reactor.after(above.spec.give_up or float(RETRYING.max), again)

        def again() -> None:
            if self._states is not states:
                return
            if self._node.is_settled() and _has_failed(self._supervisors.child(address)):
                self._start(address, later)
            else:
                later()

        self._start(address, later)

    # ------------------------------------------------------------ see `Upgrading`

    def keeps(self, process: ChildProcess) -> bool:
        # Any other stop is a real one: by a request, by a strategy, or by a root that gives up.
        if not self._is_keeping or process.address not in self._declared:
            return False
        if process.owner is self:
            return True  # even if it has exited since
        is_running = process.state is ProcessState.STARTED and not process.is_killed
        return is_running and process.spec.kind == "program"

    def set_aside(self, process: ChildProcess) -> None:
        self._quiet.add(process.os_pid)
        process.owner = self
        self._spawner.set_aside(process)

    def restore(self, supervisor: RunningSupervisor) -> None:
        for address, state in self._states.items():
            above, _, id = address.rpartition("/")
            if above != supervisor.address or address in self._skipped:
                continue
            if state == STOPPED:
                supervisor.child(id).mark_stopped()
            elif state not in ("", RUNNING, RETRY):
                supervisor.child(id).mark_exited(state)

    def skips_start(self, address: str) -> bool:
        if self.is_leaving or address in self._skipped:
            return False
        if self._states.get(address, RUNNING) == RUNNING:
            return False
        self._skipped.add(address)
        return True

    def excuses_failed_start(self, process: ChildProcess, reason: Reason) -> bool:
        # A failed start ends the tree. Only with a way back do the programs survive that.
        if self.is_leaving or self._way_back is not None:
            return False
        self._states[process.address] = RETRY
        self._skipped.add(process.address)
        self.failed(f"{process.path} did not start: {reason}", process.path)
        return True

    # As a `ProcessOwner`, it ignores exits. The supervisor that takes a program back hears of them.

    def process_started(self, process: ChildProcess) -> None: ...
    def process_ignored(self, process: ChildProcess) -> None: ...
    def process_exited(self, process: ChildProcess, reason: Reason) -> None: ...


def _has_failed(child: Child) -> bool:
    """Whether a process that should always run is down, and nothing is going to start it."""
    spec = child.spec
    if not isinstance(spec, WireChild) or spec.restart != "permanent" or is_job(spec):
        return False
    return spec.autostart and child.is_enabled and not child.is_active and child.last_exit != ""


def _own_children(tree: WireSupervisor) -> Iterator[tuple[str, WireChild | WireSupervisor]]:
    """Yields the user's children. Another version may give a durable child other processes."""
    internal: tuple[str, ...] = ()
    for address, spec, _ in walk(expanded(tree)):
        if address.startswith(internal):
            continue
        yield address, spec
        if isinstance(spec, WireSupervisor) and (
            spec.has_internal_children or spec.strategy == "simple_one_for_one"
        ):
            internal += (f"{address}/",)


def _update_marker(config: NodeConfig) -> None:
    """Tells `otp logs` and `otp top --web` where this version has its files and its dashboard."""
    old = run_marker.read(config.run_dir)
    if old is None:
        return
    folder = config.logs.folder if config.logs else ""
    own_logs = old.own_logs or folder == os.path.join(config.run_dir, run_marker.LOGS)
    url = config.dashboard.url if config.dashboard else ""
    new = replace(old, log_dir=folder, own_logs=own_logs, dashboard=url)
    if new != old:
        with suppress(OSError):  # a full disk is no reason to fail
            run_marker.write(config.run_dir, new)
