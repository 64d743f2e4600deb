"""A node that upgrades itself without processes, so that a test can act between any two events.

The node, its upgrader, spawner, supervisors, probes and limits are real, and each version gets only
the encoded handover. A `Machine` stands for the kernel and the zygote, and outlasts the versions.
"""

from __future__ import annotations

import heapq
import itertools
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

import msgspec

from otp.core.protocol.frames import NodeConfig, SendSignal, Shutdown
from otp.core.reports import ChildExited, GaveUp
from otp.core.requests import Upgrade
from otp.node import node as node_module
from otp.node.node import NodeProcess
from otp.node.wiring import Parts
from otp.supervisor.memory import MemoryGuard
from otp.supervisor.notify_sockets import NotifySockets
from otp.supervisor.sockets import HeldSockets
from otp.supervisor.spawner import ProcessState, Spawner
from otp.supervisor.state_file import StateFile
from otp.upgrade.handover import Handover, Version
from tests.otp.updates.simulated_node import LATENCY, FakeReactor, FakeReleaseManager, code, ignore

EPOCH = 1e9
EXEC_SECONDS = 0.2
IMPORT_SECONDS = 0.5
START_SECONDS = 0.1
"""For a worker. A stop takes as long, also that of a program."""
QUIET_SECONDS = 11.0
"""Probes and limits never rest, so a tree with them has settled if nothing happens for so long."""
STEPS_MAX = 20_000
CRASHED = 1 << 8
"""The wait status of the exit code 1."""


class Absent:
    """Stands for a part of the node that has no say about programs."""

    capturing = False
    delayed = 0

    def __init__(self, *args, **options):
        self.switchover = self

    def __getattr__(self, name):
        return ignore

    def pipes(self, process):
        return ()

    def pause(self):
        return 0

    def listener_fd(self):
        return 0

    def await_keys(self, then):
        then()


@dataclass
class Process:
    pid: int
    address: str
    is_program: bool
    is_polled: bool
    status: int | None = None
    is_sick: bool = False
    """It fails its probes."""
    memory: int = 0


class Clock(FakeReactor):
    """The event loop of one version. Its timers end with it."""

    def __init__(self, now):
        super().__init__()
        self._now = now
        self.has_stopped = False
        self.readers = {}
        """By pid, which also stands for the pidfd."""

    def next_event_at(self):
        while self._timers and self._timers[0][2].callback is None:
            heapq.heappop(self._timers)
        return self._timers[0][0] if self._timers and not self._end_of_round else self._now

    def read(self, source, callback):
        self.readers[source.fileno()] = callback

    def forget(self, source):
        del self.readers[source.fileno()]

    def stop(self):
        self.has_stopped = True


class SimulatedSpawner(Spawner):
    """Replaces the connection to the zygote, and those to the children."""

    def __init__(self, machine, reactor, listener, **options):
        self._machine = machine
        self._reactor = reactor
        self._listener = listener
        self._node = options["node"]
        self._creation = f"v{machine.version}"
        self._serial = 0
        self._unforked = set()
        self._isolated = False
        self._oom_kills = Absent()
        self.run_dir = ""
        self.is_ready = False
        self.zygote = SimpleNamespace(pid=1)
        self.processes = {}
        self.aside = {}
        self.sockets = HeldSockets()
        self.notify_sockets = NotifySockets(reactor, "")

    wake_zygote = _read_rest = ignore

    def _are_free(self, count):
        return True

    def orphans(self):
        return {}

    def _release(self, process):
        self._cancel_kill(process)
        if process.health is not None:
            process.health.stop()

    def start_zygote(self, *args):
        def imported():
            self.is_ready = True
            self.reap()
            self._listener.zygote_ready()

        self._reactor.after(self._machine.import_seconds, imported)

    def _spawn(self, process, spec, extra):
        process.control = Absent()  # None would mean that the spawn has failed
        process.os_pid = self._machine.fork(process)
        if spec.kind == "program":  # nothing here answers a heartbeat
            self._listener.watch(process)
        if spec.kind == "probe":
            self._reactor.after(LATENCY, partial(self._machine.probe, process))
        else:
            seconds = LATENCY if spec.kind == "program" else START_SECONDS
            self._reactor.after(seconds, partial(self._start, process))

    def _start(self, process):
        machine = self._machine
        if not process.starting or machine.processes[process.os_pid].status is not None:
            return
        fault = machine.next_fault(process)
        if fault == "no start":
            machine.exit(process.os_pid, CRASHED)
            return
        machine.processes[process.os_pid].is_sick = fault == "sick"
        self._initialised(process)
        if fault == "early crash":
            machine.crash_soon(process.os_pid)

    def send(self, process, message, fds=()):
        if isinstance(message, Shutdown):
            is_leaving = self._machine.node._upgrader.is_leaving and process.spec.kind == "server"
            seconds = self._machine.leave_seconds if is_leaving else START_SECONDS
            self._machine.after(seconds, partial(self._machine.exit, process.os_pid, 0))

    def _send_zygote(self, message, fds=()):
        assert isinstance(message, SendSignal)
        if message.serial in self.processes and message.signal != signal.SIGCONT:
            pid = self.processes[message.serial].os_pid
            seconds = 0 if message.signal == signal.SIGKILL else START_SECONDS
            self._machine.after(seconds, partial(self._machine.exit, pid, int(message.signal)))

    def reap(self):
        """As the zygote does, unless it is importing."""
        for process in [*self.processes.values()] if self.is_ready else ():
            status = self._machine.processes[process.os_pid].status
            if status is not None and process.serial in self.processes:
                self._reaped(process, status)


class Releases(FakeReleaseManager):
    prepare_return = ignore


class Machine:
    """Runs one node through its versions. `node` is None between them, and after its exit."""

    def __init__(self, tree):
        self.processes: dict[int, Process] = {}
        self.faults: dict[str, list[str]] = {}
        """What happens to the next starts at an address."""
        self.worker_fault = ""
        """What happens to the first start of a worker in the new version."""
        self.import_seconds = IMPORT_SECONDS
        self.leave_seconds = START_SECONDS
        """How long a worker needs to stop for an upgrade."""
        self.version = 0
        self.has_exited = False
        self.exit_code = None
        self.boot_error = ""
        self.has_lost_count = False
        """Whether the new version has counted a program's restart, which the way back forgets."""
        self.has_given_up = False
        """Whether any supervisor has exceeded its restart limit."""
        self.was_restarting = False
        """Whether the new version was still busy with the exit of a program when it gave way."""
        self.clock = Clock(0.0)
        self.node: NodeProcess | None = None
        self._config = NodeConfig(
            "node", run_dir="/nowhere", root=tree, authkey=b"", upgradable=True
        )
        self._pids = itertools.count(100)
        self._doomed: list[int] = []
        self._alarms = {}
        self._changed_at = 0.0

    def after(self, seconds, action):
        """Unlike a timer of the node, this outlasts an upgrade."""

        def ring():
            del self._alarms[ring]
            action()

        self._alarms[ring] = self.clock.now() + seconds
        self.clock.after(seconds, ring)

    def fork(self, child):
        is_program = child.spec.kind == "program"
        twins = [one for one in self.running() if one.address == child.address and is_program]
        assert not twins, f"{child.address} runs twice"
        spec = child.spec
        is_polled = bool(
            spec.memory_max or spec.run_timeout or (spec.health and spec.health.liveness)
        )
        process = Process(next(self._pids), child.address, is_program, is_polled)
        self.processes[process.pid] = process
        return process.pid

    def probe(self, command):
        """Ends a run of an `exec` probe, which has the id of its child."""
        ids = [one.address.rpartition("/")[2] for one in self.running() if not one.is_sick]
        self.exit(command.os_pid, 0 if command.spec.id in ids else CRASHED)

    def next_fault(self, child):
        if child.spec.kind == "server" and self.version == 2:
            fault = self.worker_fault
            self.worker_fault = ""
            return fault
        faults = self.faults.get(child.address)
        return faults.pop(0) if faults else ""

    def running(self):
        return [one for one in self.processes.values() if one.status is None]

    def programs(self):
        return {one.address: one.pid for one in self.running() if one.is_program}

    def exit(self, pid, status):
        if self.processes[pid].status is not None:
            return
        self.processes[pid].status = status
        if self.processes[pid].address:  # not a probe
            self._changed_at = self.clock.now()
        if self.node is not None:
            self.clock.after(LATENCY, self.node._spawner.reap)
            self.clock.readers.get(pid, ignore)()

    def crash_soon(self, pid):
        self._doomed.append(pid)
        self.clock.after(LATENCY, partial(self.exit, pid, CRASHED))

    def start(self, handover=None):
        self.version += 1
        self.node = NodeProcess(self._config, None, handover=handover)
        self.node._control.publish = self._note_report
        if handover is not None:
            self.node._upgrader.take_over()
            for pid, read in [*self.clock.readers.items()]:
                if self.processes[pid].status is not None:
                    read()
        self.node._start_zygote()

    def _note_report(self, report):
        self.has_given_up |= isinstance(report, GaveUp)
        if self.version == 2 and isinstance(report, ChildExited) and report.pid in self.processes:
            self.has_lost_count |= report.restart and self.processes[report.pid].is_program

    def ask(self, request, address="/"):
        """Sends a request to the control socket. The returned list gets the answer."""
        answers = []
        self.node._handle(None, address, request, answers.append)
        return answers

    def upgrade(self, *, may_return, **options):
        version = msgspec.msgpack.encode(Version((), (), {}, b"", b""))
        return self.ask(Upgrade(version, may_return, **options))

    @property
    def is_upgrading(self):
        return not self.has_exited and (self.node is None or self.node._upgrade is not None)

    def step(self):
        """Handles one event. Returns False if there is none."""
        if self.has_exited:
            return False
        if not self.clock.has_stopped:
            if self.version != 2 or self.node is None or self.node._upgrader.is_leaving:
                return self.clock.step()
            was_restarting = self._is_restarting()
            has_stepped = self.clock.step()
            self.was_restarting = was_restarting or self._is_restarting()
            return has_stepped

        upgrade = self.node._upgrade
        kept = {one.os_pid for one in self.node._spawner.aside.values()}
        self.has_exited = upgrade is None or not upgrade.is_leaving
        self.exit_code = self.node._final_exit_code() if self.has_exited else None
        self.boot_error = self.node._boot_error
        self.node = None
        for process in self.running():
            if self.has_exited or process.pid not in kept or process.pid in self._doomed:
                process.status = int(signal.SIGKILL)
        if not self.has_exited:
            encoded = msgspec.msgpack.encode(upgrade.handover(zygote=0))
            self.clock = Clock(self.clock.now())
            arrive = partial(self._arrive, encoded, is_stop_pending=upgrade._stop_is_due)
            self.clock.after(EXEC_SECONDS, arrive)
            for ring, at in self._alarms.items():
                self.clock.after(at - self.clock.now(), ring)
        return True

    def _is_restarting(self):
        processes = [*self.node._spawner.processes.values(), *self.node._spawner.aside.values()]
        steady = {one.address for one in processes if one.state is ProcessState.STARTED}
        for supervisor in self.node._supervisors.all():  # an exit that is still unread is handed on
            steady |= {supervisor.address_of(one.id) for one in supervisor.entries() if one.exit}
        programs = {one.address for one in self.processes.values() if one.is_program}
        is_doomed = any(self.processes[pid].is_program for pid in self._doomed)
        is_doomed |= any(one.memory for one in self.running())
        return is_doomed or not programs <= steady

    def _arrive(self, encoded, *, is_stop_pending):
        self.start(msgspec.msgpack.decode(encoded, type=Handover))
        if is_stop_pending:
            self.node.stop()

    def run_until(self, condition):
        for _ in range(STEPS_MAX):
            if condition():
                return
            assert self.step() or condition(), "the node waits for nothing"
        raise AssertionError("the node does not come to rest")

    def settle(self):
        self._changed_at = self.clock.now()
        for _ in range(STEPS_MAX):
            if self._is_quiet() or not self.step():
                return
        raise AssertionError("the node does not come to rest")

    def _is_quiet(self):
        if self.is_upgrading or self._alarms or self.clock.has_stopped:
            self._changed_at = self.clock.now()
            return False
        is_due = self.clock.next_event_at() - self._changed_at > QUIET_SECONDS
        return is_due and any(one.is_polled for one in self.running())

    def wait(self, seconds):
        is_over = []
        self.clock.after(seconds, lambda: is_over.append(True))
        self.run_until(lambda: is_over or self.has_exited)


@contextmanager
def simulating() -> Iterator:
    """Yields a function that boots a `Machine` with a tree. Only the latest one can run."""
    current = SimpleNamespace(machine=None)

    def boot(tree):
        machine = current.machine = Machine(tree)
        machine.start()
        machine.settle()
        return machine

    def now():
        return EPOCH + current.machine.clock.now()

    def kill(pid, number):
        current.machine.exit(pid, number)

    def measure(pids, limit, server):
        return current.machine.processes[pids[0]].memory

    def releases(config, *others):
        return Releases(config, code("v1"), *others)

    absent = """
        Alarm ControlServer DropWarnings LoggerManager MailroomManager Reloads RunFlag Schedules
        SeenData StateWriter WatcherProcess
    """
    with ExitStack() as stack:
        for one in (
            patch.multiple(
                node_module,
                Reactor=lambda: current.machine.clock,
                Spawner=lambda *args, **options: SimulatedSpawner(
                    current.machine, *args, **options
                ),
                Parts=partial(Parts, new_releases=releases, wall_clock=now),
                **dict.fromkeys(absent.split(), Absent),
            ),
            patch.object(StateFile, "of", lambda kind, *_: StateFile(kind)),
            patch("otp.supervisor.supervisor.MemoryGuard", partial(MemoryGuard, measure=measure)),
            patch("otp.supervisor.memory.ServerMemory", ignore),
            patch.multiple("otp.upgrade.exits", open_pidfd=lambda pid: pid, os=Absent()),
            patch("otp.node.requests.kill_quietly", kill),
            patch("time.time", now),
            patch("random.random", lambda: 0.5),  # for the jitter of pauses
        ):
            stack.enter_context(one)
        yield boot
