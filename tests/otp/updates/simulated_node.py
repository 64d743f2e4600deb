"""A node without processes: real supervisors and updates, with a fake spawner and a fake clock.

Everything that would take time is a timer, so a test can act between any two events.
"""

from __future__ import annotations

import contextlib
import heapq
import itertools
import time
from functools import partial
from types import SimpleNamespace

from otp.core.loop.reactor import Timer
from otp.core.messages import KILLED, NORMAL, SHUTDOWN, Reason
from otp.core.protocol.frames import NodeConfig
from otp.core.protocol.release import Code, Project
from otp.core.requests import Conditions
from otp.core.status.states import is_down, is_in_crash_loop
from otp.node.wiring import Parts
from otp.spec.diff import is_awaited
from otp.supervisor.launcher import SKIP
from otp.supervisor.releases.manager import ReleaseManager
from otp.supervisor.spawner import ChildProcess, ProcessState
from otp.supervisor.states import rows

LATENCY = 0.01
EVENTS_MAX = 2_000
CRASH = Reason("crash", "injected")


def ignore(*args):
    pass


class FakeReactor:
    def __init__(self):
        self._now = 0.0
        self._timers = []
        self._order = itertools.count()
        self._end_of_round = {}
        self.before_pause = ignore
        """Is called when nothing is left to do at this instant."""

    def now(self):
        return self._now

    def after(self, seconds, callback):
        timer = Timer(self._now + seconds, callback)
        heapq.heappush(self._timers, (timer.at, next(self._order), timer))
        return timer

    def at_end_of_round(self, callback):
        self._end_of_round[callback] = None

    def step(self):
        """Handles one event. Returns False if there is none."""
        if self._end_of_round:
            callbacks = self._end_of_round
            self._end_of_round = {}
            for callback in callbacks:
                callback()
            return True
        while self._timers:
            at, _, timer = heapq.heappop(self._timers)
            if timer.callback is not None:
                if at > self._now:
                    self.before_pause()
                self._now = at
                timer.callback()
                return True
        return False


def require_wakes(updates):
    """Fails if an update sleeps although its condition is true. Only its limit would end that."""
    for update in list(updates._current):
        info = update.info
        for check in [one for one in update._watchers if one.__name__ == "check"]:
            check()
            assert check in update._watchers, f"nobody has woken the update: {info}"


def require_true_outcomes(updates):
    """From now on, fails if an update ends with "everything runs" while the status disagrees."""
    changed = updates._changed

    def check(update):
        info = update.progress.info
        if info.has_ended and "everything runs" in info.problem:
            found = rows(update.supervisors.root)
            down = [row.path for row in found if is_down(row) or is_in_crash_loop(row, time.time())]
            assert not down, f"{down} are down, but the update says: {info.problem}"
        changed(update)

    updates._changed = check


class FakeSpawner:
    """A process becomes ready after a moment, unless `is_broken` says that it crashes.

    The command of a `check` says how it ends: "good", "bad" or "hangs".
    """

    run_dir = ""
    sockets = SimpleNamespace(users=())
    notify_sockets = SimpleNamespace(idle=())

    def __init__(self, reactor, listener):
        self.listener = listener
        self.processes = {}
        self.checks = []
        self.is_broken = lambda process: False
        self._reactor = reactor
        self._serials = itertools.count(1)

    def orphans(self):
        return {}

    def must_wait(self):
        return False

    def spawn(self, spec, address, owner, **options):
        serial = next(self._serials)
        process = ChildProcess(serial, f"<c.{serial}@node>", address, spec, owner)
        process.control = object()  # None would mean that the spawn has failed
        self.processes[serial] = process
        if spec.kind == "probe":
            self._check(process)
        else:
            self._reactor.after(LATENCY, lambda: self._initialize(process))
        return process, None

    def _check(self, process):
        self.checks.append(process.spec)
        reason = {"good": NORMAL, "bad": CRASH, "hangs": None}[process.spec.command[0]]
        if reason is not None:
            self._reactor.after(LATENCY, lambda: self.exit(process, reason))

    def kill(self, process):
        self._reactor.after(LATENCY, lambda: self.exit(process, KILLED))

    def _initialize(self, process):
        if process.serial not in self.processes or not process.starting:
            return
        if process.spec.command == SKIP:
            self.exit(process, NORMAL)
        elif self.is_broken(process):
            self.exit(process, CRASH)
        elif is_awaited(process.spec):
            self.exit(process, NORMAL)
        else:
            process.state = ProcessState.STARTED
            process.owner.process_started(process)

    def stop(self, process, shutdown):
        if process.defers_stop and process.exit_order is None:
            process.is_stop_due = True
            return
        if process.starting:
            process.state = ProcessState.CANCELLED
        elif process.state is ProcessState.STARTED:
            self.listener.stopping(process)
            process.state = ProcessState.STOPPING
        self._reactor.after(LATENCY, lambda: self.exit(process, process.exit_order or SHUTDOWN))

    def stop_for(self, process, reason):
        process.exit_order = reason
        self.stop(process, process.spec.shutdown)

    def stop_deferred(self, process):
        process.defers_stop = False
        if process.is_stop_due and process.serial in self.processes:
            self.stop(process, process.spec.shutdown)

    def exit(self, process, reason):
        if self.processes.pop(process.serial, None):
            process.wait_status = 0
            process.owner.process_exited(process, reason)


class FakeMailroom:
    """Is both the `Switchover` and the `NodeEvents`. Workers drain after a moment."""

    report = root_started = root_exited = supervisor_started = supervisor_exited = ignore
    send_options = stop_and_respond = ignore
    conditions = Conditions

    def __init__(self, reactor):
        self.switchover = self
        self.replacements = []
        self.holds = set()
        self._reactor = reactor

    def begin(self, replacement):
        self.replacements.append(replacement)

    def hold(self, replacement):
        self.holds.add(replacement)

    @contextlib.contextmanager
    def holding_group(self, pid, *names):
        self.holds.add(pid)
        try:
            yield
        finally:
            self.holds.remove(pid)

    def drain(self, replacement, goal):
        def drained():
            replacement.stage = goal
            replacement.changed()

        replacement.stage = 0
        self._reactor.after(LATENCY, drained)

    def release(self, replacement):
        self.holds.discard(replacement)

    def end(self, replacement):
        self.release(replacement)
        self.replacements.remove(replacement)

    def process_spawned(self, process, mailbox):
        for replacement in self.replacements:
            if replacement.is_successor(process):
                replacement.new = process
                replacement.changed()

    def process_serves(self, process, serves):
        for replacement in self.replacements:
            if process in (replacement.old, replacement.new):
                replacement.changed()

    def process_exited(self, process, reason):
        self.process_serves(process, serves=False)
        for replacement in self.replacements:
            if process is replacement.old:
                replacement.has_exited = True
            elif process is replacement.new:
                replacement.new = None


def code(name):
    return Code(name, hash=name, project=Project(()))


class FakeReleaseManager(ReleaseManager):
    """Saves and imports nothing. Both fail while `problem` is set."""

    on_disk = "v2"
    problem = ""
    collect_soon = ignore

    def save(self, folder, modules, then, **options):
        release = self.table.known.get(self.on_disk)
        if release is None:
            release = self.table.add(code(self.on_disk), modules, preload=(), setup="")
        self._reactor.after(LATENCY, lambda: then(self.problem or release))

    def prepare(self, release, then, tree):
        self._reactor.after(LATENCY, lambda: then(self.problem))

    def in_thread(self, work, then):
        self._reactor.after(LATENCY, lambda: then(work()))

    def fork_server(self, spec, release):
        return ""


class SimulatedNode:
    """Starts a tree with the release `v1`. The release on its disk is `v2`."""

    def __init__(self, tree):
        self.reactor = FakeReactor()
        self.mailroom = FakeMailroom(self.reactor)
        parts = Parts(
            NodeConfig("node", run_dir="", root=tree, authkey=b""),
            self.reactor,
            self.mailroom,
            creation="c",
            new_spawner=partial(FakeSpawner, self.reactor),
            new_mailroom=lambda *_: self.mailroom,
            new_releases=lambda config, *others: FakeReleaseManager(config, code("v1"), *others),
        )
        self.spawner, self.supervisors = parts.spawner, parts.supervisors
        self.releases, self.updates = parts.releases, parts.updates
        self.reactor.before_pause = partial(require_wakes, self.updates)
        require_true_outcomes(self.updates)
        self.supervisors.start(tree)
        self.settle()

    @property
    def processes(self):
        return list(self.spawner.processes.values())

    @property
    def info(self):
        """The state of the latest update."""
        return self.updates.infos()[-1]

    def advance(self, events):
        """Handles so many events. Returns False as soon as the latest update has ended."""
        for _ in range(events):
            if self.info.has_ended:
                break
            assert self.reactor.step(), f"the update waits for nothing: {self.info}"
        return not self.info.has_ended

    def finish(self):
        assert not self.advance(EVENTS_MAX), f"the update does not end: {self.info}"
        return self.info

    def run(self, request):
        self.updates.begin(request)
        return self.finish()

    def settle(self):
        assert not all(self.reactor.step() for _ in range(EVENTS_MAX)), "the tree keeps restarting"
