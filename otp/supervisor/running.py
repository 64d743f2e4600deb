"""Owns the state of a running supervisor and of its children.

The tables are private to this package. Other packages ask a `Child`, or tell it what has happened.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

from otp.core.messages import NORMAL, Reason
from otp.core.protocol import paths
from otp.core.reports import EssentialEnded
from otp.core.requests import Condition, DeleteChild, RestartChild, StopChild, TerminateChild
from otp.core.status.states import LOOP_SECONDS
from otp.core.tree import WireChild, WireSupervisor
from otp.spec.diff import is_job
from otp.spec.groups import GROUP_STRATEGIES
from otp.supervisor.children import is_pid
from otp.supervisor.crashes import CrashHistory, Exit
from otp.supervisor.events import ChildEntry, ChildTree
from otp.supervisor.key_labels import KeyLabels
from otp.supervisor.machine import SupervisorMachine
from otp.supervisor.spawner import ChildProcess

REMOVED_CHILDREN_MAX = 100
"""For how many removed children a supervisor keeps restart counts and exit reasons."""
FINISHED = str(NORMAL)
"""The last exit of a child that has done its work."""


class RunningSupervisor:
    """One supervisor: its state machine, and the processes and supervisors below it.

    `pid` identifies it for messages (`<c.s7@node>`), `address` is its path below the root, `path`
    its path in reports. `internal`: it belongs to the node, and requests cannot reach it.

    The tables have data of its children, by id or by slot key. A slot key is the number of a child
    in the machine. It has nothing to do with the user's keys of `per_key`.
    """

    def __init__(
        self, spec: WireSupervisor, path: str, address: str, pid: str, *, internal: bool = False
    ) -> None:
        self._spec = spec
        self.path = path
        self.address = address
        self.pid = pid
        self.internal = internal
        self.parent: RunningSupervisor | None = None
        self.has_started = False  # otherwise its exit is a failed start
        self.started_at = time.time()
        self.began = 0  # the serial of the first process that the node has started since
        self._machine = SupervisorMachine(spec)
        self._slot_key = 0  # in the machine of its parent
        self._killed = False
        self._restarting = False  # it starts again, and its children with it
        self._no_resources = False  # a child did not start for lack of resources
        self._essential_failure: EssentialEnded | None = None  # of a child that did not start
        self._crashes = CrashHistory()  # shared by the whole tree
        self._labels = KeyLabels()  # empty without `per_key`
        # By slot key:
        self._processes: dict[int, ChildProcess] = {}
        self._supervisors: dict[int, RunningSupervisor] = {}
        self._told_to_stop: set[int] = set()  # their exit will not be a crash
        self._to_standby: set[int] = set()  # singletons that the node is giving up
        self._exit_codes: dict[int, int] = {}
        self._next_start: dict[int, float] = {}
        # By id:
        self._restarts: dict[str, int] = {}
        self._last_exit: dict[str, str] = {}
        self._previous_runs: dict[str, int] = {}  # only in a group: see `otp.spec.groups`
        self._recurring: set[str] = set()  # their version has exited normally, and was restarted
        self._paused: set[str] = set()  # stopped by request: their schedules start nothing
        self._kept: set[str] = set()  # of those, the ones that stay so: see `KeptStopped`

    # ------------------------------------------------------------ the supervisor itself

    @property
    def spec(self) -> WireSupervisor:
        """As it is declared."""
        return self._spec

    def amended(self, spec: WireSupervisor) -> None:
        """Records a new declaration, once the supervisor has accepted its `Amend`."""
        self._spec = spec

    @property
    def current_spec(self) -> WireSupervisor:
        """As it is carried out: with replica groups, and without starting what is kept stopped."""
        return self._machine.spec

    @property
    def has_exited(self) -> bool:
        """Whether it has finished stopping, and so starts no more children."""
        return self._machine.exited

    @property
    def is_stopping(self) -> bool:
        """Whether its shutdown has begun."""
        return self._machine.stopping

    @property
    def addresses(self) -> tuple[str, ...]:
        """All addresses that reach it; the root's is "/"."""
        names = (self.address or "/", self.pid, self.spec.name)
        return tuple(name for name in names if name)

    @property
    def is_in_singleton(self) -> bool:
        """Whether it has `singleton`, or a supervisor above it has."""
        return self.spec.singleton or (self.parent is not None and self.parent.is_in_singleton)

    def with_descendants(self) -> Iterator[RunningSupervisor]:
        """Yields this supervisor, and all below it."""
        yield self
        for inner in self._supervisors.values():
            yield from inner.with_descendants()

    def conditions(self) -> list[Condition]:
        """The findings from the exits and checks in its tree, beyond the rows of `otp ps`."""
        blocked = [
            Condition("blocked_check", f"its `{field}` check cannot run: {why}", process.path)
            for supervisor in self.with_descendants()
            for process in supervisor.processes
            for field, why in process.blocked_checks.items()
        ]
        return [*self._crashes.conditions(time.time()), *blocked]

    # ------------------------------------------------------------ its children

    def child(self, id: str) -> Child:
        """The child with this id, whether or not it exists."""
        return Child(self, id)

    def address_of(self, id: str) -> str:
        """The path of a child below the root."""
        return paths.join(self.address, id)

    def path_of(self, id: str) -> str:
        """The path of a child in reports."""
        return f"{self.path}/{id}"

    @property
    def specs(self) -> list[ChildTree]:
        """The specs of all children, including those that requests have added."""
        return self._machine.specs

    def entries(self) -> tuple[ChildEntry, ...]:
        """The state of all children in start order. Dynamic children may have the same id."""
        return self._machine.entries()

    def process_of(self, entry: ChildEntry) -> ChildProcess | None:
        """The process of a child, if it has one."""
        return self._processes.get(entry.key)

    def supervisor_of(self, entry: ChildEntry) -> RunningSupervisor | None:
        """The supervisor that a child is, if that runs."""
        return self._supervisors.get(entry.key)

    @property
    def processes(self) -> list[ChildProcess]:
        """The processes of all children, oldest first."""
        return [*self._processes.values()]

    @property
    def keys(self) -> list[str]:
        """The keys of `per_key` that have a process, or are about to get one."""
        return [*self._labels]

    @property
    def has_recurring_child(self) -> bool:
        """Whether any child `is_recurring`."""
        return bool(self._recurring)

    def scheduled(self) -> list[WireChild]:
        """The children with a `schedule` that no request has stopped."""
        return [
            child
            for child in self._machine.specs
            if isinstance(child, WireChild) and child.schedule and child.id not in self._paused
        ]

    def finished(self) -> list[str]:
        """The ids of the children whose last process has exited normally."""
        return [id for id, why in self._last_exit.items() if why == FINISHED]

    def start_failures(self) -> list[str]:
        """Why the children that it is going to start again have failed to start."""
        return [
            why
            for id, why in self._last_exit.items()
            if (slot := self._machine.upcoming(id)) is not None and slot.last_start_failed
        ]

    # ------------------------------------------------------------ for this package

    def _is_second(self, id: str, slot_key: int) -> bool:
        """Whether this slot is not that of the child, but of its second process."""
        return self._machine.key_of(id) not in (slot_key, None)

    def _record_exit(self, slot_key: int, process: ChildProcess, reason: Reason) -> None:
        """Adds the exit of a process to the history of crashes."""
        now = time.time()
        uptime = now - process.started_at if process.has_started else 0.0
        was_stopped = self._killed or slot_key in self._told_to_stop or not process.exit_counts
        self._told_to_stop.discard(slot_key)
        self._crashes.exited(process.path, reason, uptime, now, was_stopped=was_stopped)
        if was_stopped and self.spec.strategy != "simple_one_for_one":
            # `brutal_kill` has no text, and is intended. `is_late`: its supervisor's time ran out.
            is_forced = reason.kind == "killed" and (reason.text or process.is_late)
            self._crashes.stopped(process.path, str(reason) if is_forced else "", now)

        unplanned = None
        if not (was_stopped or self._is_routine_exit(process, reason, uptime)):
            was_never_live = process.health is not None and process.health.was_never_live
            unplanned = Exit(now, str(reason), was_never_live)
        self._crashes.restarts.exited(process.path, unplanned)

    def _is_routine_exit(self, process: ChildProcess, reason: Reason, uptime: float) -> bool:
        """Whether a process that has exited by itself was probably meant to."""
        if is_job(process.spec):
            return True
        if reason.kind not in ("normal", "shutdown"):
            return False
        # The workers of a pool exit for `max_tasks_per_child`, however short their life was.
        is_recycled = self.spec.pool is not None or process.is_draining or uptime >= LOOP_SECONDS
        return is_recycled or process.spec.restart != "permanent"

    def _record_run(self, id: str, began: int, *, is_standby: bool) -> None:
        """Remembers that a child which had started has exited."""
        child = self.child(id)
        if self.spec.strategy not in GROUP_STRATEGIES or child.spec is None:
            return
        if is_standby or child.spec.restart == "temporary":  # no group restarts for these
            self._previous_runs.pop(id, None)
        elif all(other.serial > began for other in child.processes):  # else a failed trial
            self._previous_runs[id] = began

    def _becomes_standby(self, slot_key: int) -> bool:
        """Whether a child that has just exited was being given up. Ask once for each exit."""
        found = slot_key in self._to_standby
        self._to_standby.discard(slot_key)
        return found

    def _answered(self, request: Any) -> None:
        """Record whether a request wants its child to run, even if the start has failed."""
        match request:
            case DeleteChild(id):
                self.child(id).forget()
            case StopChild(id, failure=failure) if failure:
                self._last_exit[id] = str(Reason("shutdown", failure))
            case TerminateChild(id) | StopChild(id, returns=False) if not is_pid(id):
                self._paused.add(id)
            case RestartChild(id) | StopChild(id, returns=True):
                self._paused.discard(id)

    def _dismiss_give_ups(self, request: Any) -> None:
        """Ends the warnings within a child that is down, if a request wants it to stay down.

        The answer does not matter: the machine refuses to stop a child that it has removed.
        """
        match request:
            case DeleteChild(id) | TerminateChild(id) | StopChild(id, returns=False):
                if not (is_pid(id) or self.child(id).is_active):
                    self._crashes.dismiss(self.path_of(id))

    def _forget_removed_children(self) -> None:
        """Drop data of removed children, since a pool may give each new child a new id."""
        if len(self._restarts) > 2 * len(self._processes) + REMOVED_CHILDREN_MAX:
            present = {entry.id for entry in self._machine.entries()}
            self._recurring &= present
            for known in (self._restarts, self._last_exit):
                for name in known.keys() - present:
                    del known[name]

    def _mark_late(self) -> None:
        """Marks the processes for which it is waiting. The others are not to blame."""
        for supervisor in self.with_descendants():
            for process in supervisor._processes.values():
                if process.stopping or process.starting:
                    process.is_late = True

    def _limit_exceeded(self, id: str) -> str:
        """Why the supervisor gives up, in words."""
        most = self.spec.max_restarts
        seconds = self.spec.max_seconds
        times = "restart" if most == 1 else "restarts"
        rule = "max_restarts, max_seconds"
        if self.spec.retries:
            rule = "the limit during the start, and for an essential child or a singleton"
        return f"{id}: more than {most} {times} in {seconds:g} s ({rule})"


class Child:
    """A view of one child. It stores nothing, so its answers are always current.

    It stays bound to the `parent` that was running at the look-up: after a wait, look the child up
    again to see the successor of a restarted supervisor. Without a parent, every answer is false or
    empty, and what it is told has no effect.
    """

    __slots__ = ("id", "parent")

    def __init__(self, parent: RunningSupervisor | None, id: str) -> None:
        self.parent = parent
        self.id = id

    # ------------------------------------------------------------ questions

    @property
    def _entry(self) -> ChildEntry | None:
        return None if self.parent is None else self.parent._machine.entry(self.id)

    @property
    def spec(self) -> ChildTree | None:
        """None if its supervisor does not know it. It forgets a temporary child at its exit."""
        return None if self.parent is None else self.parent._machine.spec_of(self.id)

    @property
    def process(self) -> ChildProcess | None:
        """Its process. A second one, which is on trial or replaced, does not count."""
        entry = self._entry
        return None if self.parent is None or entry is None else self.parent.process_of(entry)

    @property
    def processes(self) -> list[ChildProcess]:
        """Its process, then its second one. A dynamic child has its label as `id`."""
        if self.parent is None:
            return []
        running = self.parent._processes
        if (entry := self._entry) is None:
            address = self.parent.address_of(self.id)
            return [process for process in running.values() if process.address == address]
        return [running[slot_key] for slot_key in (entry.key, entry.second) if slot_key in running]

    @property
    def is_active(self) -> bool:
        """It is running, starting or restarting."""
        return (entry := self._entry) is not None and entry.state != "undefined"

    @property
    def is_restarting(self) -> bool:
        """Whether the child waits for its next attempt."""
        return (entry := self._entry) is not None and entry.state == "restarting"

    @property
    def is_enabled(self) -> bool:
        """Its supervisor is running, and no request has stopped it."""
        return self.parent is not None and self.id not in self.parent._paused

    @property
    def is_kept_stopped(self) -> bool:
        """It stays stopped until a request starts it, even if the node restarts."""
        return self.parent is not None and self.id in self.parent._kept

    @property
    def is_standby(self) -> bool:
        """It waits for `Activate`, which comes when the node holds this singleton."""
        return self.parent is not None and self.parent._machine.is_standby(self.id)

    @property
    def is_queued(self) -> bool:
        """Its supervisor starts it by itself, as soon as the children before it are ready."""
        return (entry := self._entry) is not None and entry.waits

    @property
    def waits_for_sibling(self) -> bool:
        """It cannot start before a sibling is ready, whether or not it `is_queued`."""
        return self.parent is not None and self.parent._machine.must_wait(self.id)

    @property
    def is_recurring(self) -> bool:
        """Its version is known to exit when its work is done, and to be started again."""
        return self.parent is not None and self.id in self.parent._recurring

    @property
    def has_finished(self) -> bool:
        """Its last process has exited normally."""
        return self.last_exit == FINISHED

    @property
    def has_failed_start(self) -> bool:
        """Its latest start has failed."""
        return self.parent is not None and self.parent._machine.has_failed_start(self.id)

    @property
    def last_exit(self) -> str:
        """Why its last process has exited, or nothing."""
        return "" if self.parent is None else self.parent._last_exit.get(self.id, "")

    @property
    def previous_run(self) -> int | None:
        """In a group, the `began` or serial of its last run that has ended."""
        return None if self.parent is None else self.parent._previous_runs.get(self.id)

    @property
    def restarts(self) -> int:
        """How often its supervisor has restarted it."""
        return 0 if self.parent is None else self.parent._restarts.get(self.id, 0)

    @property
    def crashes(self) -> int:
        """How often it has crashed in a row, also under its supervisor's predecessors."""
        if self.parent is None:
            return 0
        return self.parent._crashes.of(self.parent.path_of(self.id)).count

    # ------------------------------------------------------------ what has happened

    def forget(self) -> None:
        """It is removed, and a new child may get its id."""
        if (parent := self.parent) is None:
            return
        parent._restarts.pop(self.id, None)
        parent._last_exit.pop(self.id, None)
        parent._previous_runs.pop(self.id, None)
        parent._crashes.forget(parent.path_of(self.id))
        parent._recurring.discard(self.id)
        if self.id not in parent._kept:
            parent._paused.discard(self.id)

    def forget_failure(self) -> None:
        """The job has run on another node since, so a failed run here is no longer its last."""
        if self.parent is not None and not self.has_finished:
            self.parent._last_exit.pop(self.id, None)

    def forget_recurring(self) -> None:
        """It has a new version, which may be a server."""
        if self.parent is not None:
            self.parent._recurring.discard(self.id)

    def forget_crashes(self) -> None:
        """A new release or spec has passed its trial, so earlier crashes were of other code."""
        if (parent := self.parent) is None:
            return
        parent._crashes.forget(parent.path_of(self.id))
        if isinstance(self.spec, WireSupervisor):
            parent._crashes.forget_below(parent.path_of(self.id))

    def mark_finished(self) -> None:
        """A migration counts as done, although it has not just run."""
        if self.parent is not None:
            self.parent._last_exit[self.id] = FINISHED

    def mark_stopped(self) -> None:
        """A request had stopped it before the node was upgraded."""
        if self.parent is not None:
            self.parent._paused.add(self.id)

    def mark_exited(self, last_exit: str) -> None:
        """Its last process had exited before the node was upgraded."""
        if self.parent is not None:
            self.parent._last_exit[self.id] = last_exit

    # These two take effect at once. As inputs, they would come after those that wait.

    def set_standby(self, is_standby: bool) -> None:
        """It has no process, and is to start when the node holds it, or not."""
        if self.parent is not None:
            self.parent._machine.set_standby(self.id, is_standby)

    def set_recovering(self, is_recovering: bool) -> None:
        """It is a supervisor on trial, whose exit must not stop the tree: see `Slot.recovery`."""
        if self.parent is not None:
            self.parent._machine.set_recovering(self.id, is_recovering)
