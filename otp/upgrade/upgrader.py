"""The steps of an upgrade inside the node: first those of the old version, then of the new one."""

from __future__ import annotations

import os
import signal
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any, Protocol

import msgspec
from msgspec.structs import replace

from otp.core import phrases, previous_release
from otp.core.loop.containment import contained, critical
from otp.core.loop.reactor import Reactor
from otp.core.messages import NORMAL, RECYCLED, Reason
from otp.core.node_files import run_marker
from otp.core.node_files.log_names import copy_logs
from otp.core.protocol import paths
from otp.core.protocol.frames import Failure, NodeConfig
from otp.core.protocol.versions import OTP_VERSION
from otp.core.reports import (
    ChildExited,
    ChildStarted,
    ChildStartFailed,
    EssentialEnded,
    GaveUp,
    Report,
)
from otp.core.requests import (
    AwaitUpgrade,
    Condition,
    DeleteChild,
    Deploy,
    KeepStopped,
    ProcessInfo,
    RestartChild,
    Rollback,
    StartChild,
    StartMatched,
    StopChild,
    TerminateChild,
    Update,
    UpdateCode,
    Upgrade,
    UpgradeRefusal,
    UpgradeResult,
)
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec.diff import is_job
from otp.spec.replicas import expanded, with_number
from otp.supervisor.calls import Respond, failing
from otp.supervisor.restart_rules import RESTARTS_AFTER, STRATEGIES
from otp.supervisor.running import Child, RunningSupervisor
from otp.supervisor.spawner import ChildProcess, Spawner, is_planned_exit
from otp.supervisor.started_with import real_folder
from otp.supervisor.supervisor import SupervisorRunner
from otp.upgrade import refusals
from otp.upgrade.exits import ExitTimes
from otp.upgrade.handover import RETRY, RUNNING, STOPPED, Handover, KeptProgram, Version, execute
from otp.upgrade.output import InterimLogger, LargePipes, Output
from otp.upgrade.rows import with_kept

TRIAL_SECONDS = 1.0
"""How long the workers of the new version must run before the upgrade counts as done."""
RECHECK_SECONDS = 1.0
"""After the timeout: how long each further child gets to start, or the zygote to get ready."""
COMPARE_SECONDS_MAX = 20.0
"""How long the disk gets to show that it has the running code."""
_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
_CHANGES_A_CHILD = (
    StartChild,
    StartMatched,
    RestartChild,
    StopChild,
    TerminateChild,
    DeleteChild,
    KeepStopped,
)
_UNDER_WAY = Failure("supervisor", phrases.UPGRADING)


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
        self._pipes = LargePipes(arrived.enlarged if arrived else ())
        self._logger = InterimLogger(reactor, output, node.report_problem)
        self._exits = ExitTimes(reactor)

        self._arrived = arrived  # until the trial is over
        self._next: Version | None = None  # while the tree shuts down for it
        self._previous: Version | None = None  # the way back for `_next`
        self._timeout = arrived.timeout if arrived else 0.0
        self._minute = arrived.minute if arrived else 0
        self._states = dict(arrived.states) if arrived else {}
        self._recycling = set(arrived.recycling if arrived else ())
        self._crashed: set[str] = set()  # workers that have RETRY for a crash in this version
        self._restarting: set[str] = set()  # programs whose restart the way back has interrupted
        self._told_to_stop: set[str] = set()  # by a `TerminateChild`, which may still be waiting
        self._skipped: set[str] = set()  # idle children whose turn to start has passed
        self._jobs: set[str] = set()  # programs that have finished, unless they are running
        self._declared: set[str] = set()  # the next version knows no child from `start_child`
        self._exited: dict[str, ChildProcess] = {}  # programs whose exit waits in a mailbox
        self._quiet: set[int] = set()  # the OS pids of programs that only seem to start and stop
        self._due: set[str] = set()  # children that the restart of a group has yet to start
        self._stop_services: Callable[[], None] | None = None  # while programs hold that up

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
                self._compare_code(request, respond)
            case AwaitUpgrade() if self.is_active:
                self._waiting.append(respond)
            case AwaitUpgrade():
                respond(self._result())
            case Update() | UpdateCode() | Deploy() | Rollback() if self.is_active:
                # The way back would not know what an update had changed.
                respond(_UNDER_WAY)
            case _ if self._is_keeping and isinstance(request, _CHANGES_A_CHILD):
                # The next version would undo it. The requests of workers do not come this way, so
                # they can still stop other workers in their own shutdown. See also `admit`.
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
        self._problem = phrases.NODE_STOPPING
        self._child = ""
        self._arrived = replace(self._arrived, previous=None)
        self._timeout = 0.0
        self._reactor.after(RECHECK_SECONDS, self._time_is_up)

    def _result(self) -> UpgradeResult:
        return UpgradeResult(
            OTP_VERSION, sys.executable, self._kept, self._problem, self._child, self._is_undone
        )

    # ------------------------------------------------------------ the old version

    def _compare_code(self, request: Upgrade, respond: Respond) -> None:
        """Reads the sources in a thread, so that a stalled disk does not stop the supervision."""
        if refusal := self._refusal_of_node():
            respond(refusal)
            return
        releases = self._supervisors.releases
        assert releases is not None, "every node of `otp run` has releases"
        release = releases.table.current
        is_answered = False

        def compared(found: UpgradeRefusal | str | None) -> None:
            nonlocal is_answered
            if is_answered:
                return
            is_answered = True
            timer.cancel()
            if isinstance(found, str):
                found = UpgradeRefusal(found, "check that disk, and try again")
            elif releases.table.current is not release:
                found = UpgradeRefusal("a deploy has just ended", "try again", may_pass=True)
            with contained(failing(respond)):
                self._begin(request, respond, found)

        late = f"the node could not read its sources within {COMPARE_SECONDS_MAX:g} s"
        timer = self._reactor.after(COMPARE_SECONDS_MAX, lambda: compared(late))
        releases.in_thread(refusals.undeployed_code(self._supervisors), compared)

    def _begin(self, request: Upgrade, respond: Respond, of_code: UpgradeRefusal | None) -> None:
        """Everything that can fail comes before the first change."""
        refusal = self._refusal_of_node() or of_code or self._refusal_of_children()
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

    def _refusal_of_node(self) -> UpgradeRefusal | None:
        if self.is_active:
            return UpgradeRefusal("another upgrade is under way", "wait until it has ended")
        if not self._node.is_settled():
            cause = "the node is starting, stopping or updating"
            return UpgradeRefusal(cause, "see `otp wait`, and try again after that", may_pass=True)
        return None

    def _refusal_of_children(self) -> UpgradeRefusal | None:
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
        config = replace(config, file_sizes=self._supervisors.file_sizes)
        return Version.here(replace(config, setup=now.setup), self._node.own_environ())

    def _record_states(self) -> None:
        """Remembers the children that a fresh start would get wrong."""
        self._states = {}
        self._jobs = set()
        self._skipped = set()
        self._recycling = {
            supervisor.address_of(entry.id)
            for supervisor in self._supervisors.all()
            for entry in supervisor.entries()
            if refusals.is_recycling(entry, supervisor.process_of(entry))
        }
        for address, spec in _own_children(self._supervisors.tree):
            child = self._supervisors.child(address)
            if address in self._recycling or child.is_restarting or _has_failed(child):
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
        for process in self._exited.values():  # likewise, if a busy supervisor has yet to read it
            self.set_aside(process)
        self._pipes.enlarge(self._pipes_of(self._spawner.aside.values()))
        self._node.shut_down()

    def tree_exited(self, stop_services: Callable[[], None]) -> None:
        """Lets the logger stop, but not before the programs that are not to survive."""
        self._stop_services = stop_services
        self._stop_next_program()

    def _stop_next_program(self) -> None:
        """Finishes the stops for a probe, a limit or a group's restart, the last child first."""
        if self._stop_services is None:
            return
        children = [*_own_children(self._supervisors.tree)] if self.is_leaving else []
        for address, _ in reversed(children):
            process = self._spawner.aside.get(address)
            if process is None or process.serial not in self._spawner.processes:
                continue
            if process.stopping or process.is_killed:
                return
            if address in self._due:
                self._stop_for_restart(process)
                return

        stop_services = self._stop_services
        self._stop_services = None
        stop_services()

    def _stop_for_restart(self, process: ChildProcess) -> None:
        if not process.folder:  # it was never taken back, and its `stop_command` needs both
            process.spec = self._supervisors.launcher.next_spec(process.spec, process.address)
            process.folder = real_folder(process.spec)
        self._node.report_problem(f"stopping {process.path}, since its group restarts")
        self._spawner.stop(process, process.spec.shutdown)

    def _pipes_of(self, processes: Iterable[ChildProcess]) -> list[int]:
        return [fd for process in processes for fd in self._output.pipes(process)]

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

        handover = self.handover(zygote)
        if self._stop_is_due:
            os.kill(os.getpid(), signal.SIGTERM)
        run_marker.record_version(self._config.run_dir, previous_release.NO_VERSION)
        self._spawner.restore_open_files()
        execute(handover)

    def handover(self, zygote: int) -> Handover:
        """Returns the record for the next version, once the zygote waits on this descriptor."""
        assert self._next is not None
        notify = self._spawner.notify_sockets
        with contained():  # at worst, a file is left in the run directory
            for address in list(notify.idle):
                notify.close_idle(address)
        kept = {at: one for at, one in self._spawner.aside.items() if at not in self._due}
        causes = {at: one.exit_order or one.kill_reason for at, one in kept.items()}
        programs = {
            address: KeptProgram(
                process.os_pid,
                process.started_at,
                self._output.pipes(process),
                notify.descriptor(process.serial),
                previous_release.kept_status(
                    process.wait_status, process.spec.restart, causes[address]
                ),
            )
            for address, process in kept.items()
        }
        # A job that has ended during the shutdown must not run a second time.
        finished = dict.fromkeys(self._jobs - programs.keys(), "")
        # A program that was idle, starting or waiting for that may have become ready meanwhile.
        states = {
            address: state
            for address, state in self._states.items()
            if state in (RUNNING, STOPPED) or address not in programs
        }
        times = self._exits.times

        control, mailroom = self._node.prepare_exec()
        return Handover(
            zygote_pid=self._spawner.zygote.pid,
            zygote=zygote,
            control=control,
            mailroom=mailroom,
            programs=programs,
            sockets=self._spawner.sockets.descriptors(),
            states=states | finished,
            minute=self._minute,
            current=self._next,
            previous=self._previous,
            timeout=self._timeout,
            problem=self._problem,
            child=self._child,
            recycling=sorted(self._recycling),
            enlarged=sorted(self._pipes.enlarged),
            exited_at={at: times[one] for at, one in kept.items() if one in times},
            killed_for={at: cause.text for at, cause in causes.items() if cause is not None},
        )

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
            if address in arrived.killed_for:
                process.exit_order = Reason("killed", arrived.killed_for[address])
            if address in arrived.exited_at:
                self._exits.times[process] = arrived.exited_at[address]
            if program.status is None:
                self._exits.watch(process)
            else:
                self._spawner.exited_before(process, program.status)
                self._exits.note(process)
            if is_job(process.spec):
                self._jobs.add(address)
            self._quiet.add(program.pid)

        for where, fd in arrived.sockets.items():
            users = {address for address, spec in specs.items() if spec.socket == where}
            self._spawner.sockets.inherit(where, fd, users)

        self._attach()
        self._supervisors.exit_listeners.append(self._note_exit)
        self._reactor.after(arrived.timeout, self._time_is_up)
        self._carry_logs_over()
        _update_marker(self._config)

        if pipes := self._pipes_of(self._spawner.aside.values()):
            self._pipes.enlarge(pipes)  # the previous version may not have
            self._logger.start_soon()

    def zygote_ready(self, start_services: Callable[[], None]) -> None:
        """Lets the tree's logger start, but not while another one reads the same pipes."""
        self._exits.stop_watching()
        self._logger.stop(then=start_services)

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
        self._supervisors.request(above or "/", RestartChild(id), respond, by_name=False)

    def _trial_is_over(self) -> None:
        if self._arrived is not None and not self.is_leaving:
            self._end()

    def _time_is_up(self) -> None:
        """Goes back. Without a way back, cancels the starts that keep programs waiting."""
        if self._arrived is None or self.is_leaving or self._is_on_trial():
            return
        starting = self._starting()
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
        return self._node.is_settled() and not self._starting()

    def _starting(self) -> list[ChildProcess]:
        """The command of a probe does not count: it never gets ready."""
        processes = self._spawner.processes.values()
        return [one for one in processes if one.starting and one.spec.kind != "probe"]

    def _note_exit(
        self, supervisor: RunningSupervisor, slot_key: int, process: ChildProcess, reason: Reason
    ) -> None:
        """Remembers an exit for the way back, until `judge` sees that it has been handled."""
        is_own_exit = _is_unstopped_program(process) and process.wait_status is not None
        if is_own_exit and process.address in self._declared:
            self._exits.note(process)
            self._exited[process.address] = process

    def hides(self, report: Report) -> bool:
        """Whether a report is about a program, or a node, that does not really start or stop."""
        if isinstance(report, EssentialEnded):
            # The way back cancels starts and follows crashes, which must not end the node.
            return self.is_leaving and self._arrived is not None
        if isinstance(report, ChildExited) and report.reason.kind != "shutdown":
            return False
        return isinstance(report, ChildStarted | ChildExited) and report.pid in self._quiet

    def judge(self, report: Report) -> None:
        """Notes what the way back must know, and takes it if a worker or a service has failed."""
        address = report.path.partition("/")[2]
        if isinstance(report, ChildStartFailed | ChildExited):
            self._judge_exit(report, address)
        if self.is_leaving or address not in self._declared:
            return

        if isinstance(report, ChildStarted):
            self._due.discard(address)
        elif isinstance(report, ChildExited) and report.restart and report.reason != RECYCLED:
            self._note_restart(self._supervisors.child(address))
        elif isinstance(report, GaveUp):
            child = self._supervisors.child(address)
            if child.spec is not None and child.spec.restart == "permanent":
                self._note_restart(child)

    def _note_restart(self, child: Child) -> None:
        """Remembers all that restarts with this child, since the way back may interrupt that."""
        above = child.parent
        if above is None or above.spec.strategy == "simple_one_for_one":
            return
        ids = STRATEGIES[above.spec.strategy]([one.id for one in above.specs], child.id).start
        group = [above.address_of(id) for id in ids]
        self._due.update(at for at in self._declared if paths.is_in_any(at, group))

    def _judge_exit(self, report: ChildStartFailed | ChildExited, address: str) -> None:
        self._exited.pop(address, None)
        spec = self._supervisors.declared_at(address)
        if isinstance(spec, WireChild) and spec.kind == "program":
            was_skipped = isinstance(report, ChildExited) and not report.pid
            if spec.restart == "transient" and report.reason.kind == "normal" and not was_skipped:
                self._jobs.add(address)
            return  # a program does not run this version, so it says nothing about it

        if isinstance(report, ChildStartFailed):
            if address in self._due and not self.is_leaving:  # a supervisor has stopped them again
                self._due.update(at for at in self._declared if paths.is_within(at, address))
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

        # During its imports, the zygote cannot be told to wait.
        if not self._spawner.is_ready or self._logger.is_running:
            self._reactor.after(RECHECK_SECONDS, lambda: self.failed(problem))
            return
        self._node.report_problem(f"the upgrade is being undone: {self._problem}")
        self._record_requests()
        self._record_restarts()
        self._leave(self._way_back)

    def _record_requests(self) -> None:
        """Remembers the children that were stopped or started by hand in this version."""
        for address, spec in _own_children(self._supervisors.tree):
            child = self._supervisors.child(address)
            runs = child.is_active if isinstance(spec, WireSupervisor) else bool(child.process)
            if address in self._told_to_stop or (child.parent and not child.is_enabled):
                self._states[address] = STOPPED
            elif runs and not spec.autostart:
                self._states[address] = RUNNING
            elif runs and self._states.get(address) == STOPPED:
                del self._states[address]

    def _record_restarts(self) -> None:
        """Lets the previous version start the children that a group's restart would have."""
        for address, spec in _own_children(self._supervisors.tree):
            is_wanted = spec.autostart and self._states.get(address) != STOPPED
            # A group drops its temporary children, unless their own supervisor restarts.
            is_dropped = spec.restart == "temporary" and address.rpartition("/")[0] not in self._due
            if address in self._due and is_wanted and not is_dropped:
                self._states.pop(address, None)
                self._jobs.discard(address)

    def zygote_exited(self) -> None:
        """The programs have died with the zygote, so the tree starts afresh."""
        if not self.is_active:
            return
        self._next = None
        self._kept = 0
        self._problem = "the zygote exited, so all children have restarted"
        self._child = ""
        self._states = {}
        self._stop_services = None
        self._exits.stop_watching()
        self._logger.kill()
        self._spawner.aside.clear()
        self._end()

    def _end(self) -> None:
        if self._arrived is not None and not self._stop_is_due:
            pids = {program.pid for program in self._arrived.programs.values()}
            self._kept = sum(one.os_pid in pids for one in self._spawner.processes.values())
        if self._arrived is not None:
            self._supervisors.exit_listeners.remove(self._note_exit)
        self._arrived = None
        self._exited.clear()
        self._exits.times.clear()
        self._due.clear()
        self._quiet.clear()
        self._supervisors.upgrade = None
        self._spawner.sockets.is_frozen = False
        self._spawner.stop_aside()
        self._pipes.shrink(self._pipes_of(self._spawner.processes.values()))
        self._supervisors.settled()

        self._schedules.resume(self._minute)
        for address, state in self._states.items():
            if state == RETRY and not self._stop_is_due:
                self._retry(address)
        self._crashed.clear()
        self._restarting.clear()
        self._told_to_stop.clear()

        outcome = f"the upgrade has failed ({self._problem})" if self._problem else "upgraded"
        self._node.report_problem(f"{outcome}; this is otp {OTP_VERSION} ({sys.executable})")
        while self._waiting:
            self._waiting.pop()(self._result())
        if self._stop_is_due:
            self._node.stop()

    def _retry(self, address: str) -> None:
        """Starts a child that is down. Below a supervisor that keeps trying, until it runs."""
        child = self._supervisors.child(address)
        if child.parent is None or not child.is_enabled:
            return  # a request has stopped it meanwhile

        if address in self._recycling:
            self._supervisors.resume(child, recycled=True)
        elif child.parent.spec.give_up:  # such a supervisor repeats a requested start itself
            self._start(address, lambda _: None)
        elif address in self._restarting or refusals.keeps_trying(child.parent):
            self._supervisors.resume(child, recycled=False)
        elif address not in self._crashed:  # its next crashes would exceed the limit after all
            self._start(address, lambda _: None)

    # ------------------------------------------------------------ see `Upgrading`

    def keeps(self, process: ChildProcess) -> bool:
        # Any other stop is a real one: by a request, by a strategy, or by a root that gives up.
        if not self._is_keeping or process.address not in self._declared:
            return False
        if process.owner is self:
            return True  # even if it has exited since
        return _is_unstopped_program(process) and not self._supervisors.awaits_exit(process)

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

    def skips_start(self, address: str, *, autostart: bool) -> bool:
        if self.is_leaving:
            # A worker's crash has restarted its group. A supervisor that took a program back now
            # could hear of its exit, and would be stopped before it had applied the tree's rules.
            # Nor may a job or a migration run again, or a child that the next version will start.
            is_left = any(address in known for known in (self._jobs, self._states, self._due))
            return address in self._spawner.aside or (autostart and is_left)
        if not autostart or address in self._skipped:
            return False
        if self._states.get(address, RUNNING) == RUNNING:
            return False
        self._skipped.add(address)
        return True

    def age_of(self, process: ChildProcess) -> float:
        if process.os_pid not in self._quiet:
            return 0.0
        return max(time.time() - process.started_at, 0.0)

    def exit_time(self, process: ChildProcess) -> float | None:
        return self._exits.times.get(process)

    def admit(self, supervisor: RunningSupervisor, request: Any) -> Failure | None:
        if isinstance(request, RestartChild):
            self._told_to_stop.discard(supervisor.address_of(request.id))
        if not isinstance(request, TerminateChild | StopChild | DeleteChild):
            return None

        target = supervisor.address_of(request.id)
        for process in self._spawner.processes.values():
            is_meant = paths.is_within(process.address, target) or process.pid == request.id
            if is_meant and (process.owner is self or self.keeps(process)):
                return _UNDER_WAY
        if isinstance(request, TerminateChild):
            self._told_to_stop.add(target)
        return None

    def excuses_failed_start(self, process: ChildProcess) -> bool:
        # A failed start ends the tree. Only with a way back do the programs survive that, and
        # only the failure of a worker leads back.
        if self._arrived is None or self.is_leaving:
            return False
        if process.spec.kind != "program":
            if self._way_back is not None:
                return False
        elif process.address in self._arrived.programs:
            return False  # this is a restart, to which the tree's rules apply
        elif not is_job(process.spec):
            self._restarting.add(process.address)
        self._leave_down(process.address)
        return True

    def excuses_crash(self, process: ChildProcess, reason: Reason) -> bool:
        # Without a way back, a worker that this version breaks would make its supervisor give up.
        if self.is_leaving or self._way_back is not None or process.spec.kind == "program":
            return False
        is_crash = RESTARTS_AFTER["transient"](reason) and not process.stopping
        if not (is_crash and RESTARTS_AFTER[process.spec.restart](reason)):
            return False
        self._crashed.add(process.address)
        self._leave_down(process.address)
        return True

    def _leave_down(self, address: str) -> None:
        self._states[address] = RETRY
        self._skipped.add(address)

    # As a `ProcessOwner`, it restarts nothing. The supervisor that takes a program back does.

    def process_started(self, process: ChildProcess) -> None: ...
    def process_ignored(self, process: ChildProcess) -> None: ...

    def process_exited(self, process: ChildProcess, reason: Reason) -> None:
        self._exits.note(process)
        self._stop_next_program()


def _is_unstopped_program(process: ChildProcess) -> bool:
    """Whether the tree's rules apply to its exit. They do if a probe or a limit is ending it."""
    if process.spec.kind != "program" or not process.has_started:
        return False
    return not (process.stopping and is_planned_exit(process, process.kill_reason or NORMAL))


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
