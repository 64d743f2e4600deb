"""Decides when to start, stop and restart children: OTP's supervisor as a pure state machine.

One `SupervisorMachine` is one supervisor. `step(input, now)` takes an input and returns the effects
to carry out (see `events`). Each supervisor below another one has a machine of its own.

The machine does one task at a time: start the children, restart a child, answer a request, stop.
A task is a generator. At each `yield` it waits until a process has started or exited. Other inputs
wait in the mailbox until the task is done, in order of arrival, with three exceptions:

- When a task stops a child whose exit already waits in the mailbox, that exit counts as the stop.
  So two children of a `one_for_all` supervisor that crash together cause one restart.
- `KillSupervisor` takes effect at once.
- `Overdue` answers a query at once, since a start or a stop may never end.

A readiness probe can take a long time, so no task waits for one (`Slot.readiness`). Later children
stay in `_start_queue`, and start in another task. Meanwhile the machine can restart siblings,
answer requests and shut down. A pool starts all its workers in this way, with or without a probe,
so that one slow `__init__` does not keep the other workers from being replaced. The same goes for
the processes of `per_key`, and for a singleton that moves to this node (`Activate`).

Stopping can be slow too. `TerminateChild` blocks the supervisor, as in OTP, but `StopChild` and
`ReplaceChild` do not (`Slot.stop_requested`). Until the process has exited, requests about this
child are held, and group restarts that include it are deferred. A group restart is the restart of a
child together with the siblings that the strategy selects.

If a restart fails, the task ends, and a `RetryStart` goes to the end of the mailbox. Requests that
wait are therefore answered between two attempts, as in OTP. With `backoff` and `give_up`, which OTP
does not have, the `RetryStart` comes after a pause.

If the first start of a child fails, the supervisor does not start, as in OTP. With `give_up`, a
failed start counts like a crash instead, also one by request, and the other children start.

A supervisor whose tree states no limit (`retries`) gives up only during the start. From then on, it
restarts a failing child for ever, with pauses.

`restart_rules` has the strategies, the restart types and the pauses.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Generator
from typing import Any, Literal, TypeVar

import msgspec

from otp.core.messages import KILLED, NORMAL, SHUTDOWN, Reason
from otp.core.requests import (
    RestartChild,
    StartChild,
    StartDynamic,
    StopChild,
    SupervisorQuery,
    TerminateChild,
    WhichChildren,
)
from otp.core.tree import (
    Backoff,
    WireChild,
    WireSupervisor,
    has_essential,
    is_durable,
    may_run_jobs,
    recycles,
)
from otp.spec.replicas import group
from otp.supervisor import events as e
from otp.supervisor.children import (
    Children,
    Mail,
    Pause,
    ProcessEnd,
    RestartLog,
    RunningTrial,
    Slot,
    SupervisorMailbox,
    check_child,
    check_supervisor,
    is_pid,
    start_result,
    takes_time,
)
from otp.supervisor.restart_rules import (
    RESTARTS_AFTER,
    RESUMING,
    RESUMING_SOON,
    STRATEGIES,
    RestartPlan,
    is_stable,
    next_pause,
    retry_backoff,
)

R = TypeVar("R")
Task = Generator[None, Any, R]
Startup = Literal["new", "starting", "delayed", "started"]

NO_RESOURCES_SECONDS = 1.0
"""The pause before the next attempt if the system had no resources for a restart. Such attempts do
not count as restarts."""
RECYCLE_SECONDS_MIN = 1.0
"""With `recycle`, a shorter run still counts as a restart. Otherwise a program that exits with 0
whenever its queue is down would restart in a tight loop, unnoticed."""


class SupervisorMachine:
    """Makes the decisions of one supervisor, without doing any I/O.

    It lasts from `Begin` to `SupervisorExited`: a restarted supervisor gets a new machine. As in
    `Slot`, the invariants beside the fields hold between two steps.
    """

    def __init__(self, spec: WireSupervisor, *, lease: float = 0.0) -> None:
        self._lease = lease
        """The node's lease in seconds, or 0 without `cluster`."""
        self.spec = _with_groups(spec)
        self.start_ends_at = 0.0
        """Until this time, the node is making its first start, so `retries` does not apply."""
        self.is_resumed = False
        """It takes back the programs of an upgrade. They have run all along, so their exits during
        its startup have the same outcome as after it.
        """
        self.exited = False
        """`SupervisorExited` has been emitted. Implies `stopping`, and that no slots remain."""
        self.stopping = False
        """Shutdown has begun. From then until the exit, no child starts or is queued to start."""

        self._simple = spec.strategy == "simple_one_for_one"
        # A spec without its template is invalid, but only `_begin` reports that.
        template = self.spec.children[0] if self._simple and spec.children else None
        self._children = Children(template)

        self._mailbox = SupervisorMailbox()
        self._awaited_starts: set[int] = set()
        """The keys whose start result the task waits for. None of them is `unready`, and only a
        parallel supervisor has more than one.
        """
        self._awaited_exits: dict[int, str | None] = {}
        """The pids by key whose exit the task waits for, with "" for an unready process. All these
        slots are `running`. Empty whenever `_awaited_starts` is not.
        """

        self._restarts = RestartLog(spec.max_restarts, spec.max_seconds)
        """The restart count that all children share. With `give_up`, see `Slot.restarts`."""
        self._last_pause_number = 0

        self._startup: Startup = "new"
        """Advances with `Begin`, `SupervisorDelayed` (if any) and `SupervisorStarted`."""
        self._start_queue: dict[int, bool] = {}
        """The keys of children to start, in order, each with whether its start is a restart. None
        of them is starting or running. Keys of deleted children are dropped lazily.
        """
        self._blockers: set[int] = set()
        """The keys of children that must be ready before later children start, and before startup
        is complete. Keys of deleted children are dropped lazily.
        """
        self._deferred_restarts: list[e.RetryStart] = []
        """Group restarts that wait for a sibling to exit, or to be taken back. When the machine is
        idle, this is empty unless some child `is_stopping`, or it `_is_taking_back`.
        """
        self._first_crash_at = math.inf
        """The time of the earliest exit that has led to a restart."""
        self._ends_node = False
        """An essential child has exited during an upgrade, which delays the stop of the node."""

        self._task: Task[None] | None = None
        """The suspended task. Set exactly when a start or an exit is awaited."""
        self._call: e.Call | None = None
        """The request that the task is handling, kept so that a kill can still answer it. None
        between tasks, until the supervisor has exited.
        """

        self._now = 0.0
        self._effects: list[e.Effect] = []

    def step(self, incoming: e.Input, now: float) -> list[e.Effect]:
        """Take one input at `now` (monotonic seconds). The effects are to be done in order."""
        self._now = now
        self._effects = []

        # The input takes effect at once, continues the current task, or goes to the mailbox.
        if isinstance(incoming, e.KillSupervisor):
            self._kill()
        elif isinstance(incoming, e.Overdue):
            self._answer_overdue(incoming.call)
        elif isinstance(incoming, e.Begin) and not self.exited:  # a kill may have come first
            assert self._startup == "new", "Begin comes once; a restart makes a new machine"
            self._startup = "starting"
            self._run(self._begin())
        elif self._awaits(incoming):
            self._run(self._task, incoming)
        else:
            self._post(incoming)

        # Early requests stay in the mailbox, since there are no children before `Begin`.
        if self._startup == "new":
            return self._effects

        # Each piece of mail is a task. As soon as one has to wait, so does the remaining mail.
        while self._task is None and (mail := self._mailbox.take()) is not None:
            self._run(self._handle(mail))
        return self._effects

    @property
    def idle(self) -> bool:
        """Whether the machine waits for nothing and has handled all inputs."""
        return self._task is None and not self._mailbox

    @property
    def is_delayed(self) -> bool:
        """Whether it is still trying to start, after `SupervisorDelayed`."""
        return self._startup == "delayed" and not self.stopping

    @property
    def specs(self) -> list[e.ChildTree]:
        """The specs of all children, including children added by requests."""
        return [slot.child for slot in self._children.in_start_order()]

    def entries(self) -> tuple[e.ChildEntry, ...]:
        """The state of all children in start order, allowing for exits still in the mailbox."""
        return tuple(map(self._entry, self._children.by_key.values()))

    def entry(self, id: str) -> e.ChildEntry | None:
        """The current state of the child with this id."""
        slot = self._children.by_id.get(id)
        return None if slot is None else self._entry(slot)

    def key_of(self, id: str) -> int | None:
        """The key of the child with this id."""
        slot = self._children.by_id.get(id)
        return None if slot is None else slot.key

    def spec_of(self, id: str) -> e.ChildTree | None:
        """The spec of the child with this id."""
        slot = self._children.by_id.get(id)
        return None if slot is None else slot.child

    def is_standby(self, id: str) -> bool:
        """Whether the child with this id waits for `Activate`."""
        slot = self._children.by_id.get(id)
        return slot is not None and slot.standby

    def set_standby(self, id: str, is_standby: bool) -> None:
        """Record whether a child without a process waits for `Activate`."""
        if (slot := self._children.by_id.get(id)) is not None:
            slot.standby = is_standby

    def has_failed_start(self, id: str) -> bool:
        """Whether the latest start of the child with this id has failed."""
        slot = self._children.by_id.get(id)
        return slot is not None and slot.last_start_failed

    def pending_retry(self, id: str) -> e.RetryStart | None:
        """The input that ends the pause before the next start of this child, if it is in one."""
        slot = self._children.by_id.get(id)
        if slot is None or slot.pause is None:
            return None
        if slot.running or slot.key in self._awaited_starts:
            return None  # a start is already under way
        return e.RetryStart(slot.retry_name, slot.pause_number)

    def resume(self, id: str, *, recycled: bool) -> e.RetryStart | None:
        """The input that starts a child which an upgrade has left down. None if it is not down.

        It starts alone, and again after each failure, with pauses. `recycled`: the upgrade has
        interrupted the start that followed a planned exit.
        """
        slot = self._children.by_id.get(id)
        if slot is None or slot.state != "undefined" or self.must_wait(id):
            return None
        slot.resume_pause = 0.0
        if recycled:
            slot.recycled_at = self._now
        return self._next_retry(slot)

    def _entry(self, slot: Slot) -> e.ChildEntry:
        """The state of a child, allowing for an exit that is still in the mailbox."""
        entry = slot.entry()
        state = entry.state
        pid = entry.pid
        reason = None

        ended = self._mailbox.exits.get(slot.key)
        if ended is not None:
            pid = None
            reason = _reason(ended)
            # Predict what handling this exit will do. A requested stop is never restarted.
            restarts = not slot.stop_requested and RESTARTS_AFTER[slot.child.restart](reason)
            state = "restarting" if restarts else "undefined"
        if state == "undefined" and slot.restarted_by_update:
            state = "restarting"  # it is between the stop and the start of an update

        # A queued child waits for a blocker or, if children start in parallel, for its
        # `depends_on`. Otherwise it is about to start, or an update holds up the queue.
        waits = slot.key in self._start_queue and bool(self._blockers or self.spec.parallel)
        return msgspec.structs.replace(
            entry, state=state, pid=pid, waits=waits, exit=reason, recycled_at=slot.recycled_at
        )

    def awaited_siblings(self) -> dict[int, list[str]]:
        """The ids of the siblings that each queued child waits for, by its key."""
        awaited = {}
        earlier: list[str] = []
        for key, slot in self._children.by_key.items():
            if key in self._start_queue:
                awaited[key] = self._unready_dependencies(slot) if self.spec.parallel else earlier
            if key in self._blockers and not earlier:  # only the first blocker is named
                earlier = [slot.name]
        return awaited

    def upcoming(self, name: str) -> Slot | None:
        """The child with this id or label, if it runs or is going to be started."""
        if self._simple:
            labelled = (slot for slot in self._children.by_key.values() if slot.label == name)
            slot = next(labelled, None)
        else:
            slot = self._children.by_id.get(name)

        # An update starts the child again, even if it is stopping the old process now.
        if slot is None or slot.restarted_by_update:
            return slot
        if slot.stop_requested:
            return None

        is_planned = any(
            slot.key in keys for keys in (self._start_queue, self._awaited_starts, self._blockers)
        )
        # A retry of its own is pending, or a group restart has stopped it and will start it again.
        will_restart = slot.restarting or slot.starts_with_siblings
        if is_planned or slot.running or will_restart:
            return slot
        return None

    def is_stuck(self, slot: Slot) -> bool:
        """Whether a child is given up, or waits for one that is given up or has failed for good."""
        if slot.restarted_by_update or slot.running:
            return False
        if slot.is_given_up:
            return True
        if slot.restarting:
            return False

        for key in self._blockers:
            blocker = self._children.at(key)
            if blocker is None or blocker is slot:
                continue  # a deleted child blocks nothing, and no child waits for itself
            if blocker.is_given_up:
                return True
            if blocker.state == "undefined" and not self._starts_later(blocker):
                return True  # the blocker is stopped, and only a request would start it
        return False

    def _starts_later(self, slot: Slot) -> bool:
        """Whether an update, a group restart or the queue is going to start a stopped child."""
        return (
            slot.restarted_by_update or slot.starts_with_siblings or slot.key in self._start_queue
        )

    def _run(self, task: Task[None] | None, answer: e.Input | None = None) -> None:
        """Run a task until it waits for an input or is done. `answer` is the awaited input."""
        assert task is not None
        self._task = task
        try:
            task.send(answer)
        except StopIteration:
            self._task = None

    def _awaits(self, incoming: e.Input) -> bool:
        """Whether the current task waits for this input."""
        match incoming:
            case e.ProcessStarted(key) | e.StopWaiting(key):
                return key in self._awaited_starts
            case e.ProcessIgnored(key) | e.ProcessFinished(key) | e.StartFailed(key):
                # A process that is stopped before it is ready ends with a start result, too.
                return key in self._awaited_starts or key in self._awaited_exits
            case e.ProcessExited(key, pid):
                # With another pid, this is not the process that the task has stopped.
                return key in self._awaited_exits and self._awaited_exits[key] == pid
        return False

    # ------------------------------------------------------------ mailbox

    def _post(self, incoming: e.Input) -> None:
        """Queue an input that the current task does not wait for, or drop it if it is stale."""
        match incoming:
            case e.Call(request_id):
                if self.exited:
                    self._effects.append(e.Reply(request_id, e.RequestError("noproc")))
                elif not self._mailbox.post(incoming):
                    self._effects.append(e.Reply(request_id, e.RequestError("overloaded")))
            case e.ProcessExited(key, pid):
                slot = self._children.at(key)
                # Drop the exit of a process that the child no longer has. The pid alone does not
                # show that, since a dynamic child keeps its old one during a restart.
                if slot is not None and slot.running and slot.pid == pid:
                    # Decide now: the time in the mailbox is no part of the run.
                    if self._is_planned(slot, incoming):
                        slot.recycled_at = self._now
                    self._mailbox.post(incoming)
            case e.RetryStart() | e.TrialOver() | e.StopSupervisor() if not self.exited:
                self._mailbox.post(incoming)
            case e.ProcessStarted():
                self._post_started(incoming)
            case e.ProcessIgnored(key) | e.ProcessFinished(key) | e.StartFailed(key):
                if self._children.at(key) is not None:
                    self._mailbox.post(incoming)
            case e.ProcessDelayed():
                self._post_delayed(incoming)

    def _is_planned(self, slot: Slot, ended: e.ProcessExited) -> bool:
        """Whether a child with `recycle` has finished a run by itself."""
        if not recycles(slot.process_spec) or slot.stop_requested or ended.standby:
            return False
        seconds = self._time_of(ended) - slot.ordered_at
        return ended.reason == NORMAL and seconds >= RECYCLE_SECONDS_MIN

    def _time_of(self, ended: e.ProcessExited) -> float:
        return self._now if ended.at is None else ended.at

    def _post_started(self, started: e.ProcessStarted) -> None:
        """Take the news that a process is ready, when no task waits for it."""
        slot = self._children.at(started.key)
        if slot is None:  # the supervisor was killed while the child started
            self._effects.append(e.AbandonProcess(started.key, started.pid))
            return

        # Record the pid now, or an exit during the current task would be dropped as stale.
        self._record_start(slot, started)
        self._reply(slot, started)

        if started.key in self._awaited_exits:
            # The process became ready after it was told to stop. Its exit will have this pid, and
            # the task would otherwise never recognise it.
            self._awaited_exits[started.key] = started.pid
        else:
            self._mailbox.post(started)

    def _post_delayed(self, delayed: e.ProcessDelayed) -> None:
        """Take the news that a failed child is delaying the start of a nested supervisor."""
        slot = self._children.at(delayed.key)
        if slot is None or not slot.unready:
            return  # it is gone or ready, or a task waits for its start
        slot.readiness = "delayed"

        # The nested supervisor may retry for ever, so answer the caller now.
        if slot.call is not None:
            self._effects.append(e.Reply(slot.call.request_id, e.Ok(delayed.pid)))
            slot.call = None
            slot.reported_as_restart = True

        # For the same reason, an update must not wait for the end of this start.
        if slot.trial is None:
            self._mailbox.post(delayed)
        else:
            self._mailbox.post(e.TrialOver(delayed.key, delayed.pid))

    def _answer_overdue(self, call: e.Call) -> None:
        """Answer a query ahead of its turn, if it is still in the mailbox."""
        assert isinstance(call.request, SupervisorQuery), "other requests must keep their order"
        if not self._mailbox.withdraw(call):
            return

        result: e.Result
        if isinstance(call.request, WhichChildren):
            result = self.entries()  # a child whose exit is still queued must not appear to run
        else:
            exits = self._mailbox.exits
            result = self._children.answer(call.request, exited=exits, pid_alive=call.pid_alive)
        self._effects.append(e.Reply(call.request_id, result))

    def _handle(self, mail: Mail) -> Task[None]:
        """The task for one piece of mail."""
        match mail:
            case e.Call(_, request) if (slot := self._stopping_child(request)) is not None:
                # A dynamic child is terminated while it is already stopping, perhaps for an update.
                # Call that update off now: the successor would not have this pid.
                if slot.dynamic and isinstance(request, TerminateChild):
                    slot.restarted_by_update = False
                self._mailbox.hold(slot.key, mail)
            case e.Call(request_id, request, pid_alive):
                self._call = mail
                result = yield from self._answer(request, pid_alive)
                self._call = None
                if result is not None:
                    self._effects.append(e.Reply(request_id, result))
            case e.ProcessExited() | e.ProcessIgnored() | e.ProcessFinished() | e.StartFailed():
                slot = self._children.at(mail.key)
                assert slot is not None, "a slot stays until the end of its process is handled"
                yield from self._handle_end(slot, mail)
            case e.TrialOver(key, pid):
                slot = self._children.at(key)
                is_delayed = slot is not None and slot.readiness == "delayed"
                # Ignore the timer of a trial that has ended, or that tested an earlier process. A
                # delayed supervisor has no pid to compare yet: see `_post_delayed`.
                if slot is not None and slot.trial and (slot.pid == pid or is_delayed):
                    if is_delayed:
                        slot.reported_as_restart = True
                    self._pass_trial(slot, e.Ok(pid))
            case e.RetryStart(name, pause_number):
                slot = self._children.find_retry(name)
                # Meanwhile the child may have been terminated, deleted or started by a request.
                if slot and slot.state == "restarting" and slot.pause_number == pause_number:
                    yield from self._retry(slot)
            case e.StopSupervisor(reason):
                yield from self._stop_and_exit(reason)

        # Any mail may have cleared the way for a queued child.
        yield from self._start_waiting()

    def _handle_end(self, slot: Slot, ended: ProcessEnd) -> Task[None]:
        """Tell a requested stop, a failed start and a move to standby from an ordinary exit."""
        if slot.stop_requested:
            self._handle_requested_exit(slot, ended)
        elif not isinstance(ended, e.ProcessExited):
            # A start for which no task waited has ended without a process.
            self._record_start(slot, ended)
            was_requested = self._reply(slot, ended)
            # For a request or an update, `_reply` has already dealt with the failure.
            if not was_requested and isinstance(ended, e.StartFailed):
                yield from self._start_failed(slot, ended)
        elif ended.stays_down:
            self._record_exit(slot, ended.reason)
        elif ended.standby:
            self._record_exit(slot, ended.reason)
            slot.standby = True
            if slot.trial is not None:  # the update ends as on any other standby
                self._pass_trial(slot, e.Ok(ignored=True))
        elif slot.trial is None or self._finishes_trial(slot, ended.reason):
            # An ordinary exit, or a job that has passed its trial by finishing. If an exit does not
            # count, as when an update is to blame, the restart skips limit and backoff.
            if slot.recycled_at is not None:
                yield from self._recycle(slot)
            elif ended.counts or not RESTARTS_AFTER[slot.child.restart](ended.reason):
                yield from self._handle_exit(slot, ended)
            else:
                self._report("child_exited", slot, ended.reason, restart=True)
                yield from self._restart_group(slot)

    # ------------------------------------------------------------ start and exit of the supervisor

    def _begin(self) -> Task[None]:
        """The first task: check the spec, and start the children in order."""
        if words := check_supervisor(self.spec):
            self._exit(Reason("crash", words[0]), f"bad_spec:{words[0]}")
            return

        if not self._simple:
            for child in self.spec.children:
                self._children.add(child)

        slots = [slot for slot in self._children.in_start_order() if slot.child.autostart]
        self._start_queue = dict.fromkeys((slot.key for slot in slots), False)
        yield from self._start_waiting()

    def _report_start(self) -> None:
        """Report that startup is complete, or that a failed child is delaying it."""
        by_key = self._children.by_key
        # A request may have stopped and deleted a blocker, which will then never be ready.
        self._blockers = {key for key in self._blockers if key in by_key}

        if not (self._start_queue or self._blockers):
            self._startup = "started"
            self._effects.append(e.SupervisorStarted())
            self._end_taking_back()
            return

        # Report a delay once, as soon as no blocker is starting normally any more.
        blockers = (by_key[key] for key in self._blockers)
        if self._startup == "starting" and all(self._is_delayed(slot) for slot in blockers):
            self._startup = "delayed"
            self._effects.append(e.SupervisorDelayed())
            self._end_taking_back()

    @property
    def _is_taking_back(self) -> bool:
        """Whether some of its queued children may be programs that are running already."""
        return self.is_resumed and self._startup == "starting"

    def _end_taking_back(self) -> None:
        if not self.is_resumed:
            return
        # The restarts overtake the exits of siblings, which then count as stops, as at any other
        # time. But an essential child that was the first to exit may have ended the node.
        essential = [
            ended
            for key, ended in self._mailbox.exits.items()
            if isinstance(ended, e.ProcessExited)
            and self._children.by_key[key].child.essential
            and self._time_of(ended) < self._first_crash_at
        ]
        self._mailbox.post_first([*essential, *self._deferred_restarts])
        self._deferred_restarts = []

    def _is_delayed(self, slot: Slot) -> bool:
        """Whether a child that is not ready has failed, or was stopped by a request.

        After a failed start it counts as delayed until it is ready. Without a pause, the next start
        begins at once, so several failing children would never be between two starts together.
        """
        if self.spec.give_up and (slot.restarting or slot.last_start_failed):
            return True
        # It was stopped, or it is a nested supervisor that is delayed itself. Without `give_up`, a
        # restarting child is no delay: too many failures end this supervisor.
        return not slot.restarting and slot.readiness != "pending"

    def _stop_and_exit(
        self, reason: Reason, error: str = "", *, gave_up: bool = False
    ) -> Task[None]:
        """Stop all children, the last one first unless they run in parallel. Then exit."""
        self.stopping = True
        self._start_queue.clear()

        if self._simple or self.spec.parallel:  # dynamic children have no order either
            yield from self._stop(*self._children.in_start_order())
        else:
            for slot in self._children.in_stop_order():
                yield from self._stop(slot)

        self._exit(reason, error, gave_up=gave_up)

    def _exit(self, reason: Reason, error: str = "", *, gave_up: bool = False) -> None:
        self.exited = True
        self.stopping = True
        self._effects.append(e.SupervisorExited(reason, error=error, gave_up=gave_up))

        # No request may go unanswered, wherever it waits.
        waiting = [self._call, *(slot.call for slot in self._children.by_key.values())]
        for call in [*filter(None, waiting), *self._mailbox.close()]:
            self._effects.append(e.Reply(call.request_id, e.RequestError("noproc")))
        for slot in self._children.by_key.values():
            self._end_trials(slot, e.RequestError("noproc"))

        self._children = Children()

    def _kill(self) -> None:
        """Exit at once, without waiting for the children or finishing the current task."""
        if self.exited:
            return

        slots = [slot for child in self._children.in_start_order() for slot in child.both]
        for slot in slots:
            if slot.key in self._mailbox.exits:
                continue  # it has already exited
            if slot.key in self._awaited_starts or slot.unready:  # still starting, so without a pid
                self._effects.append(e.AbandonProcess(slot.key))
            elif slot.running:
                self._effects.append(e.AbandonProcess(slot.key, slot.pid))

        self._task = None
        self._awaited_starts = set()
        self._awaited_exits = {}
        self._exit(KILLED)

    # ------------------------------------------------------------ exits and restarts of children

    def _handle_exit(self, slot: Slot, ended: e.ProcessExited) -> Task[None]:
        """Decide whether a child restarts, by its `restart` type and the restart intensity."""
        reason = ended.reason
        restart = RESTARTS_AFTER[slot.child.restart](reason) or self._is_early(slot, ended)

        # The node stops if an essential child has exited for good, or is a supervisor that has
        # given up after too many restarts.
        if slot.child.essential and (ended.gave_up or not restart):
            self._report("child_exited", slot, reason)
            self._effects.append(e.EssentialExited(slot.key, slot.name))
            self._children.stopped(slot)
            self._ends_node = ended.at is not None
            return

        # After a failed update, the child is recovering until it has run for a while.
        if slot.recovery == "rolled_back":
            slot.recovery = "restarted"
        elif slot.recovery and is_stable(RESUMING, self._time_of(ended) - slot.started_at):
            slot.recovery = ""

        # Count before the report, which says whether a restart follows. A restart is free if a
        # deploy excuses the exit, or if a sibling's deferred restart was already counted for it.
        allowed = restart
        if restart and not (ended.excuse or self._restarts_anyway(slot)):
            allowed = self._count_restart(slot, ended.at)
        # Beyond the limit, the child still restarts if giving up means a pause instead of an exit.
        will_restart = allowed or (restart and self._give_up_seconds(slot) > 0)
        self._report("child_exited", slot, reason, restart=will_restart)

        if not restart:
            yield from self._leave_stopped(slot, reason)
            return

        self._relax_backoff(slot, ended)
        self._first_crash_at = min(self._first_crash_at, self._time_of(ended))
        if ended.excuse:
            yield from self._restart_excused(slot, ended)
        else:
            yield from self._restart(slot, allowed=allowed)

    def _recycle(self, slot: Slot) -> Task[None]:
        """Restart a child after a planned exit: at once, alone, and without counting it."""
        self._report("child_exited", slot, NORMAL, restart=True)
        slot.last_backoff = None
        # A restored process proves nothing about the next one, which may get the broken version.
        slot.recovery = "restarted" if slot.recovery == "rolled_back" else ""
        if not slot.dynamic:  # requests still name a dynamic child by its old pid
            self._children.clear_process(slot)
        yield from self._start_group([slot.key])

    def _relax_backoff(self, slot: Slot, ended: e.ProcessExited) -> None:
        """Shorten the next pause of a child whose exit does not suggest a crash loop."""
        backoff = self._backoff(slot, ended.excuse)
        if backoff and is_stable(backoff, self._time_of(ended) - slot.started_at):
            slot.last_backoff = None
        elif slot.last_backoff and self.spec.pool is not None:
            # A pool worker may have crashed on one bad call, so its delay does not grow.
            slot.last_backoff = 0.0

    def _leave_stopped(self, slot: Slot, reason: Reason) -> Task[None]:
        """Record that a child does not restart. A significant one may end its supervisor."""
        self._children.stopped(slot)

        # With "all_significant", only the last significant child ends the supervisor.
        any_significant = self.spec.auto_shutdown == "any_significant"
        if slot.child.significant and (any_significant or not self._significant_left()):
            self._report("auto_shutdown", slot, reason)
            if self._startup != "started":  # an early auto-shutdown is not a failed start
                self._effects.append(e.SupervisorStarted())
            yield from self._stop_and_exit(SHUTDOWN)

    def _is_early(self, slot: Slot, ended: e.ProcessExited) -> bool:
        """Whether the child crashed within `retry_within`, which overrides its `restart` type."""
        seconds = slot.child.retry_within if isinstance(slot.child, WireChild) else 0.0
        uptime = self._time_of(ended) - slot.started_at
        return max(uptime, 0.0) < seconds and RESTARTS_AFTER["transient"](ended.reason)

    def _significant_left(self) -> bool:
        """Whether a significant child runs, will be restarted, or waits for its start."""
        for slot in self._children.by_key.values():
            if not slot.child.significant:
                continue
            # A child that is being updated counts, even if its old process is gone.
            has_successor = slot.second is not None and slot.second.trial is not None
            if slot.restarted_by_update or has_successor:
                return True
            # A child that a request is stopping counts as gone already.
            is_active = slot.state != "undefined" or slot.key in self._start_queue
            if is_active and not slot.stop_requested:
                return True
        return False

    def _plan(self, slot: Slot) -> RestartPlan[int]:
        return STRATEGIES[self.spec.strategy](self._children.by_key, slot.key)

    def _must_defer(self, slot: Slot) -> bool:
        """Whether the restart of this child includes a sibling that cannot be stopped now."""
        siblings = self._plan(slot).stop
        # A program that is not yet taken back would miss its restart. But if the queue waits for
        # this very child, a deferred restart would never come.
        if siblings and self._is_taking_back and slot.key not in self._blockers:
            return True
        return any(self._children.by_key[key].is_stopping for key in siblings)

    def _restarts_anyway(self, slot: Slot) -> bool:
        """Whether a deferred restart includes this child. As in OTP, both count as one."""
        for retry in self._deferred_restarts:
            failed = self._children.find_retry(retry.child)
            # A request may have deleted or stopped the failed child, which calls its restart off.
            if failed is not None and failed.restarting and slot.key in self._plan(failed).stop:
                return True
        return False

    def _give_up_seconds(self, slot: Slot) -> float:
        """The pause after too many restarts of this child, or 0 if the supervisor exits.

        A singleton always gets one. Otherwise it would stop each node that it moves to.
        """
        if self.spec.give_up:
            return self.spec.give_up
        if slot.child.singleton:
            return self._lease
        return 0.0

    def _retries(self, slot: Slot) -> bool:
        """Whether this child has no limit after the start.

        An essential child needs one to end the node, and a singleton to move to another node.
        """
        return bool(self.spec.retries) and not (slot.child.singleton or has_essential(slot.child))

    def _count_restart(self, slot: Slot, at: float | None = None) -> bool:
        """Record a restart, now or earlier. Return whether it is within the restart intensity."""
        if slot.recovery and not self.spec.give_up:
            return True  # a failed update must not use up the limit that all children share
        if self._retries(slot):
            # A child that crashes twice at its start is probably mistyped, which must be an error.
            is_starting = self._startup == "starting" or self._now < self.start_ends_at
            if slot.dynamic or self.is_resumed or not is_starting:
                return True

        log = self._restarts
        if self._retries(slot) or self._give_up_seconds(slot):
            # A child that is given up on its own also has its own count.
            log = slot.restarts or RestartLog(self.spec.max_restarts, self.spec.max_seconds)
            slot.restarts = log
        return log.add(self._now) if at is None else log.add_late(at)

    def _restart(self, slot: Slot, *, allowed: bool) -> Task[None]:
        """Restart the child now or after a pause. `allowed`: within the restart intensity."""
        # Too many restarts end the supervisor, unless this child is only given up for a while.
        if not allowed and not self._give_up_seconds(slot):
            yield from self._give_up(slot)
            return

        backoff = self._backoff(slot)
        # Without a limit, the first pause is the only sign that a child has begun to loop.
        begins_loop = slot.last_backoff == 0.0 and self._retries(slot)
        if not allowed:
            pause = self._give_up_seconds(slot)
        elif backoff is None:
            pause = 0.0
        else:
            pause = next_pause(backoff, slot.last_backoff)
            slot.last_backoff = pause

        if pause:
            yield from self._restart_later(
                slot, pause, gave_up=not allowed, begins_loop=begins_loop
            )
        else:
            yield from self._restart_group(slot)

    def _excused_pause(self, slot: Slot, *, may_retry: bool = True) -> tuple[float, bool]:
        """Record an excused restart. Returns its pause, and whether it is within the limit."""
        if slot.excused_restarts is None:
            slot.excused_restarts = RestartLog(self.spec.max_restarts, self.spec.max_seconds)
        is_tolerated = slot.excused_restarts.add(self._now) and may_retry

        backoff = self._backoff(slot)
        if not is_tolerated:  # always pause, even without `backoff` or at the first restart
            slot.last_backoff = next_pause(backoff or RESUMING, slot.last_backoff or 0.0)
        elif backoff is not None:
            slot.last_backoff = next_pause(backoff, slot.last_backoff)
        else:
            return 0.0, True
        return slot.last_backoff, is_tolerated

    def _restart_excused(self, slot: Slot, ended: e.ProcessExited | e.StartFailed) -> Task[None]:
        """Restart a child whose code is being replaced: see `Excuse`."""
        has_run = isinstance(ended, e.ProcessExited)
        # Without the excuse, a failed start is retried at once only if it counts, and if it does
        # not end the supervisor. Any other failed start gets a pause here.
        may_retry = has_run or (ended.counts and self._survives_failed_start(slot))
        pause, is_tolerated = self._excused_pause(slot, may_retry=may_retry)

        affects_siblings = bool(self._plan(slot).stop)
        if affects_siblings and (ended.excuse == "alone" or not is_tolerated):
            # The deploy asks to spare the siblings, or the child keeps failing. It restarts alone,
            # since restarts of the group would interrupt each trial of a sibling's new code.
            self._children.clear_process(slot)
            slot.reported_as_restart = True
            slot.resume_pause = pause
            if pause:
                self._pause(slot, pause)
            else:
                self._effects.append(e.Requeue(self._next_retry(slot)))
        elif pause:
            yield from self._restart_later(slot, pause, gave_up=False)
        elif has_run:
            yield from self._restart_group(slot)
        else:  # a failed start: retry through the mailbox, so requests are answered in between
            slot.resume_pause = None
            self._leave_to_group(self._plan(slot).start)
            self._effects.append(e.Requeue(self._next_retry(slot)))

    def _restart_group(self, slot: Slot) -> Task[None]:
        """Restart the child, with the siblings that the strategy restarts too."""
        if self._ends_node:
            self._children.stopped(slot)
        # Waiting here for the stopping sibling would block the whole supervisor.
        elif self._must_defer(slot):
            self._children.clear_process(slot)
            self._deferred_restarts.append(self._next_retry(slot))
        else:
            keys = yield from self._stop_group(slot)
            yield from self._start_group(keys)

    def _give_up(self, slot: Slot) -> Task[None]:
        """Shut down after too many restarts, which leaves the problem to the supervisor above."""
        self._report("gave_up", slot, SHUTDOWN)
        if slot.child.essential:
            self._effects.append(e.EssentialExited(slot.key, slot.name))
        self._children.stopped(slot)
        if self._is_taking_back:  # as a failed start, this would also end the supervisors above
            self._startup = "started"
            self._effects.append(e.SupervisorStarted())
        error = "" if self._startup == "started" else f"child:{slot.child.id}"
        yield from self._stop_and_exit(SHUTDOWN, error, gave_up=True)

    def _restart_later(
        self, slot: Slot, seconds: float, *, gave_up: bool, begins_loop: bool = False
    ) -> Task[None]:
        """Stop the siblings that the strategy restarts too, then wait."""
        if self._must_defer(slot):  # the siblings are stopped after the pause instead
            self._children.clear_process(slot)
        else:
            yield from self._stop_group(slot)
        self._pause(slot, seconds, gave_up=gave_up, begins_loop=begins_loop)

    def _next_retry(self, slot: Slot, *, gave_up: bool = False) -> e.RetryStart:
        """Begin a new pause, and return the `RetryStart` that ends it."""
        self._last_pause_number += 1
        slot.restarting = True
        slot.pause = Pause(self._last_pause_number, gave_up=gave_up)
        return e.RetryStart(slot.retry_name, slot.pause_number)

    def _pause(
        self, slot: Slot, seconds: float, *, gave_up: bool = False, begins_loop: bool = False
    ) -> None:
        retry = self._next_retry(slot, gave_up=gave_up)
        backoff = self._backoff(slot)
        # Jitter is part of the backoff. The pause after too many restarts has its exact length.
        jitter = backoff.jitter if backoff and not gave_up else 0.0
        self._effects.append(
            e.Delay(
                slot.key,
                slot.name,
                seconds=seconds,
                jitter=jitter,
                input=retry,
                gave_up=gave_up,
                begins_loop=begins_loop,
            )
        )

    def _retry(self, slot: Slot) -> Task[None]:
        """Make the next attempt to start a child, after a pause or a failed start."""
        if slot.pause is None:  # the last attempt failed; the next one counts as a restart
            yield from self._restart(slot, allowed=self._count_restart(slot))
            return

        if slot.pause.gave_up:
            slot.restarts = None
        slot.pause = None

        if slot.resume_pause is None:
            yield from self._restart_group(slot)
        else:  # it restarts without its siblings, after a failed update or with an excuse
            result = yield from self._start(slot, restart=slot.reported_as_restart, reserved=True)
            if isinstance(result, e.StartFailed):
                yield from self._start_failed(slot, result)

    def _stop_group(self, slot: Slot) -> Task[list[int]]:
        """Stop the siblings that the strategy restarts too. Returns the keys to start."""
        plan = self._plan(slot)
        if not slot.dynamic:  # requests still name a dynamic child by its old pid
            self._children.clear_process(slot)
        # The old process has exited while a `start_first` update is testing the new one. The
        # siblings restart now, so the new process stops too, and the update tries again.
        if plan.stop and slot.second is not None and slot.second.trial is not None:
            yield from self._stop(slot.second, restart=True)

        # The siblings restart with this child, so only this child still blocks later starts.
        if plan.stop:
            self._blockers.difference_update(plan.start)
            self._blockers.add(slot.key)
        self._leave_to_group(plan.start)

        for key in plan.stop:
            sibling = self._children.by_key[key]
            restarts = sibling.child.restart not in ("temporary", "never")
            # A sibling that runs or is restarting comes back with the group, even without
            # `autostart`. Check before the stop, which leaves every sibling "undefined".
            if restarts and sibling.state != "undefined":
                sibling.starts_with_siblings = True
            elif restarts and sibling.standby and sibling.child.autostart:
                # A singleton on standby also takes its turn in the group.
                sibling.standby = False  # `Activate` must not start it ahead of its siblings
                sibling.starts_with_siblings = True
            yield from self._stop(sibling, restart=restarts)
            self._children.stopped(sibling)

        by_key = self._children.by_key
        slot.starts_with_siblings = True
        # The stop has removed temporary siblings. One with `autostart: false` starts only if the
        # restart has stopped it, or has taken it out of the queue.
        return [
            key
            for key in plan.start
            if key in by_key and (by_key[key].child.autostart or by_key[key].starts_with_siblings)
        ]

    def _leave_to_group(self, keys: list[int]) -> None:
        """Take children out of the queue: the group's restart starts them, or else an update."""
        for key in keys:
            if self._start_queue.pop(key, None) is not None:
                self._children.by_key[key].starts_with_siblings = True

    def _start_group(self, keys: list[int]) -> Task[None]:
        """Restart the first of these children now. The others start when it is ready."""
        first, *others = keys
        slot = self._children.by_key[first]
        if others:
            self._blockers.difference_update(keys)
            self._start_queue |= dict.fromkeys(keys, True)
            if slot.restarted_by_update:  # the update starts it, and the others stay queued
                self._children.clear_process(slot)
                return

        result = yield from self._start(slot, restart=True)
        if isinstance(result, e.StartFailed):
            yield from self._start_failed(slot, result)

    def _pause_resume(self, slot: Slot) -> None:
        """Retry a child alone after a pause, which is never 0 and grows with each attempt."""
        backoff = RESUMING_SOON if self.spec.production or self.spec.retries else RESUMING
        slot.resume_pause = next_pause(backoff, slot.resume_pause or 0.0)
        self._pause(slot, slot.resume_pause)

    def _survives_failed_start(self, slot: Slot) -> bool:
        """Whether the supervisor goes on if the latest start of this child fails."""
        return slot.reported_as_restart or bool(self.spec.give_up)

    def _start_failed(self, slot: Slot, failed: e.StartFailed) -> Task[None]:
        """Handle a failed start that no request waits for, usually by scheduling a retry.

        Without `give_up`, a child that fails its first start shuts the supervisor down, as in OTP.
        """
        # A deploy excuses a failure of the code that it is replacing. That covers neither a child
        # that never restarts nor a lack of resources, which says nothing about the code.
        may_repeat = slot.child.restart in ("permanent", "transient")
        is_excused = failed.excuse and may_repeat and not failed.no_resources

        # A resuming child restarts alone: see `Slot.resume_pause`, which is 0.0 until its first
        # pause. An excuse can only postpone that pause. From then on, the pauses keep growing.
        is_resuming = slot.resume_pause is not None
        has_paused = bool(slot.resume_pause)

        if has_paused or (is_resuming and not is_excused):
            self._pause_resume(slot)
        elif is_excused:
            if self._plan(slot).stop:  # later children of its group wait until it is ready
                self._blockers.add(slot.key)
            yield from self._restart_excused(slot, failed)
        elif not self._survives_failed_start(slot):
            reason = Reason("shutdown", "failed_to_start_child")
            error = f"child:{slot.child.id}"
            # The id of a durable child's shard means nothing to the user, so give the cause.
            if self.spec.has_internal_children and failed.reason.text:
                error = failed.reason.text
            yield from self._stop_and_exit(reason, error)
        elif failed.no_resources or not failed.counts:
            # The system, an update or a lost lease is to blame, so this failure is not counted.
            # More attempts at once would fail, too.
            yield from self._restart_later(slot, NO_RESOURCES_SECONDS, gave_up=False)
        else:
            # The next attempt starts the siblings that the strategy restarts with this child.
            plan = self._plan(slot)
            if len(plan.start) > 1:
                self._blockers.add(slot.key)
            self._leave_to_group(plan.start)
            slot.restarting = True
            self._effects.append(e.Requeue(e.RetryStart(slot.retry_name)))

    def _backoff(self, slot: Slot, excuse: e.Excuse = "") -> Backoff | None:
        """The backoff for this child. A nested supervisor's setting is only for its children."""
        if isinstance(slot.child, WireChild) and slot.child.backoff is not None:
            return slot.child.backoff
        if self.spec.backoff is not None:
            return self.spec.backoff
        # Restarts after a failed update or with an excuse do not count towards the limit, so they
        # need pauses even if the tree sets none.
        if slot.recovery or excuse:
            return RESUMING_SOON if self.spec.retries else RESUMING
        return retry_backoff(slot.child) if self._retries(slot) else None

    # ------------------------------------------------------------ starting and stopping processes

    def _start_waiting(self) -> Task[None]:
        """Start queued children, until the next one has to wait for a sibling or an update."""
        while not self.stopping:
            slot = self._next_waiting()
            if slot is None or slot.restarted_by_update:
                break  # nothing may start now, or the next child is left to its update
            if self.spec.parallel:
                yield from self._start_in_parallel(self._may_start)
                continue
            if self._starts_in_batch(slot.key):
                yield from self._start_in_parallel(self._starts_in_batch)
                continue

            result = yield from self._start(slot, restart=self._start_queue[slot.key])
            if isinstance(result, e.StartFailed):
                yield from self._start_failed(slot, result)

        # Startup is still in progress, unless a failed start or a stop has ended it.
        if self._startup != "started" and not self.stopping:
            self._report_start()

    def _next_waiting(self) -> Slot | None:
        """The next child to start, unless one before it has to be ready first."""
        by_key = self._children.by_key
        while self._start_queue:
            first = next(iter(self._start_queue))
            if first in by_key:
                break
            del self._start_queue[first]  # deleted by a request
        if not self._start_queue:
            return None

        self._blockers = {key for key in self._blockers if key in by_key}
        if self.spec.parallel:
            return next((by_key[key] for key in self._start_queue if self._may_start(key)), None)

        # A blocker holds back only the children after it.
        if not self._blockers:
            return by_key[first]
        for key, slot in by_key.items():
            if key in self._blockers:
                # An update may have handed this blocker back to the queue. Unless a retry is going
                # to start it, it must start now, or it would wait for itself.
                return slot if key in self._start_queue and not slot.restarting else None
            if key in self._start_queue:
                return slot
        return None

    def _start(
        self,
        slot: Slot,
        *,
        restart: bool = False,
        reserved: bool = False,
        spec: e.ChildTree | None = None,
    ) -> Task[e.StartResult | None]:
        """Start a child. Returns None if the result comes later: see `Slot.readiness`.

        `restart`: report the start as a restart. `reserved`: the start may use the descriptors
        reserved for restarts. `spec` overrides the child's spec for this start only.
        """
        self._order_start(slot, spec or slot.child, restart=restart, reserved=reserved)
        if slot.unready:
            return None

        # The task is suspended here, until `step` gets the result of this start.
        result: e.StartResult | e.StopWaiting = yield
        if isinstance(result, e.StopWaiting):
            self._stop_waiting(slot)
            return None

        self._record_start(slot, result)
        return result

    def _stop_waiting(self, slot: Slot) -> None:
        """Let a start go on in the background: see `StopWaiting`."""
        self._awaited_starts.discard(slot.key)
        slot.readiness = "pending"
        # The task no longer waits for this child, but queued children and startup still must.
        if self._start_queue or self._startup != "started":
            self._blockers.add(slot.key)

    def _order_start(
        self, slot: Slot, spec: e.ChildTree, *, restart: bool, reserved: bool = False
    ) -> None:
        """Emit `StartProcess`, and note who has to wait for its result."""
        reserved = restart or reserved
        self._effects.append(
            e.StartProcess(slot.key, spec, label=slot.label, args=slot.args, restart=reserved)
        )

        slot.ordered_at = self._now
        slot.reported_as_restart = restart
        slot.standby = False
        slot.starts_with_siblings = False
        slot.restarted_by_update = False
        slot.satisfies_dependents = False

        # No task waits for a start that may be slow, or it would block the whole supervisor.
        is_independent = self.spec.pool is not None or self.spec.per_key or takes_time(spec)
        if self._call is not None and isinstance(self._call.request, e.Activate):
            is_independent = True  # a singleton is moving to this node
        slot.readiness = "pending" if is_independent else "settled"

        was_queued = self._start_queue.pop(slot.key, None) is not None
        if not slot.unready:
            self._awaited_starts.add(slot.key)
        elif was_queued or (self.spec.parallel and self._start_queue):
            # A slow start during startup or a group restart holds back what follows it. With
            # `parallel`, a queued child may also depend on one that restarts on its own.
            self._blockers.add(slot.key)

    def _record_start(self, slot: Slot, result: e.StartResult) -> None:
        """Record and report how a start has ended."""
        self._awaited_starts.discard(slot.key)
        slot.readiness = "settled"
        slot.last_start_failed = isinstance(result, e.StartFailed)
        if not slot.last_start_failed:
            self._blockers.discard(slot.key)

        match result:
            case e.ProcessStarted(_, pid, age):
                self._children.set_process(slot, pid)
                slot.started_at = self._now - age
                slot.ordered_at -= age
                self._report("child_started", slot, restart=slot.reported_as_restart)
            case e.ProcessIgnored(_, standby):
                slot.standby = standby
                self._children.stopped(slot)
            case e.ProcessFinished(_, pid):
                self._children.set_process(slot, pid)
                self._report("child_started", slot, restart=slot.reported_as_restart)
                self._record_exit(slot, NORMAL)
                self._children.stopped(slot)
            case e.StartFailed(_, reason):
                self._report("child_start_failed", slot, reason, restart=slot.reported_as_restart)

        slot.recycled_at = None
        if not slot.last_start_failed:
            slot.satisfies_dependents = True

    def _starts_in_batch(self, key: int) -> bool:
        """Whether a queued child starts together with others, as a durable child's shards do."""
        slot = self._children.by_key.get(key)
        if slot is None or slot.restarted_by_update:
            return False  # deleted by a request, or left to its update
        return self.spec.starts_in_batch(slot.child.id)

    def _start_in_parallel(self, may_start: Callable[[int], bool]) -> Task[None]:
        """Start all queued children that may start, at the same time."""
        failures = []
        chosen = [(key, restart) for key, restart in self._start_queue.items() if may_start(key)]
        for key, restart in chosen:
            slot = self._children.by_key[key]
            self._order_start(slot, slot.child, restart=restart)

        while self._awaited_starts:
            result = yield
            slot = self._children.by_key[result.key]
            if isinstance(result, e.StopWaiting):
                self._stop_waiting(slot)
                continue
            self._record_start(slot, result)
            if isinstance(result, e.StartFailed):
                failures.append((slot, result))

        # Failures are handled last, because a shutdown cannot stop a child whose start result is
        # still outstanding.
        for slot, failed in failures:
            if not self.stopping:
                yield from self._start_failed(slot, failed)

    def _may_start(self, key: int) -> bool:
        """Whether all children that a child of a parallel supervisor depends on are ready."""
        slot = self._children.by_key.get(key)
        if slot is None:
            return False  # deleted by a request
        return not self._unready_dependencies(slot)

    def _unready_dependencies(self, slot: Slot) -> list[str]:
        slots = filter(None, map(self._children.by_id.get, slot.child.depends_on))
        # A dependency that has crashed is not ready, even though its latest start succeeded.
        return [other.name for other in slots if other.restarting or not other.satisfies_dependents]

    def _stop(self, *children: Slot, restart: bool = False) -> Task[None]:
        """Stop these children concurrently, but each only after its dependents have exited."""
        for child in children:
            # A group restart interrupts the trial of an update. Any other stop cancels it.
            if restart and any(slot.trial is not None for slot in child.both):
                child.main.restarted_by_update = True  # the update tries again
            self._end_trials(child, e.RequestError("interrupted" if restart else "cancelled"))

        todo = [slot for child in children for slot in child.both]
        stopping: dict[int, Slot] = {}
        while todo or stopping:
            needed: set[str] = set()
            if todo:  # otherwise each exit in a large pool would cost a pass over all the others
                for slot in (*todo, *stopping.values()):
                    needed.update(slot.child.depends_on)
            # No exit is to come, and yet each remaining child is needed by another.
            if not stopping and all(slot.child.id in needed for slot in todo):
                needed.clear()  # `depends_on` has a cycle

            # Stop those that nobody needs any more. If there are none, wait for the next exit.
            free = [slot for slot in todo if slot.child.id not in needed]
            if free and any(may_run_jobs(slot.child) for slot in (*todo, *stopping.values())):
                # A durable child saves the outcomes of their jobs, unless it holds up all others.
                others = [slot for slot in free if not is_durable(slot.child)]
                blocking = [slot for slot in free if slot.child.depends_on]
                free = others if others or stopping else blocking or free
            if free:
                chosen = {slot.key for slot in free}
                todo = [slot for slot in todo if slot.key not in chosen]
                for slot in self._order_stops(free, restart=restart):
                    stopping[slot.key] = slot
            else:
                ended = yield
                del self._awaited_exits[ended.key]
                self._record_end(stopping.pop(ended.key), ended, restart=restart)

    def _order_stops(self, slots: list[Slot], *, restart: bool) -> list[Slot]:
        """Tell these processes to stop. Returns those whose exit has not arrived yet."""
        for slot in slots:
            # An exit arrives only once, so waiting for one that is already queued would hang.
            if (ended := self._mailbox.claim_exit(slot.key)) is not None:
                self._record_end(slot, ended, restart=restart)

        running = [slot for slot in slots if slot.running]
        for slot in running:
            self._awaited_exits[slot.key] = self._order_stop(slot)
        return running

    def _order_stop(self, slot: Slot) -> str:
        """Tell a process to stop, at most once. Returns its pid, or "" if it is not ready."""
        pid = "" if slot.unready else slot.pid or ""
        if not slot.stop_requested:  # at a second signal, many programs abort their last job
            self._effects.append(e.StopProcess(slot.key, pid, slot.child.shutdown))
        return pid

    def _record_end(self, slot: Slot, ended: ProcessEnd, *, restart: bool = False) -> None:
        """Record the exit of a process that was stopped, perhaps before it was ready."""
        call = slot.call
        slot.call = None
        slot.stop_requested = False
        self._record_exit(slot, _reason(ended), restart=restart)

        # The process was stopped before it was ready, and the request that started it still waits.
        if call is not None and not isinstance(ended, e.ProcessExited):
            self._effects.append(e.Reply(call.request_id, start_result(ended)))
        if slot.first is not None:  # the extra slot of a `start_first` update ends with its process
            self._children.remove(slot)

    def _record_exit(self, slot: Slot, reason: Reason, *, restart: bool = False) -> None:
        slot.recycled_at = None  # a stop has come before the next run
        self._report("child_exited", slot, reason, restart=restart)
        self._children.clear_process(slot)

    def _report(
        self, kind: Any, slot: Slot, reason: Reason | None = None, *, restart: bool = False
    ) -> None:
        recycled = slot.recycled_at is not None
        self._effects.append(
            e.ChildReport(kind, slot.key, slot.name, slot.pid, reason, restart, recycled=recycled)
        )

    # ------------------------------------------------------------ requests

    def _answer(self, request: e.AnyRequest, pid_alive: bool) -> Task[e.Result | None]:
        """Carry out a request. Returns None if the reply is sent separately."""
        match request:
            case StartChild(child):
                return (yield from self._start_child(group(child, self.spec)))
            case StartDynamic(label, args):
                return (yield from self._start_dynamic(label, args))
            case TerminateChild() | StopChild():
                return (yield from self._terminate_child(request, pid_alive))
            case RestartChild(id):
                return (yield from self._restart_child(id))
            case e.ReplaceChild():
                return (yield from self._replace_child(request))
            case e.Activate(id):
                if not self.is_standby(id):
                    return e.Ok(ignored=True)
                return (yield from self._restart_child(id))
            case e.AwaitStop():  # it was held until now
                return e.Ok()
            case e.StartAfter():
                return self._start_after(request)
            case e.Amend():
                return self._amend(request)
        return self._children.answer(request, exited=self._mailbox.exits, pid_alive=pid_alive)

    def _start_requested(self, slot: Slot, *, reserved: bool = False) -> Task[e.Result | None]:
        """Start a child for the current request."""
        result = yield from self._start(slot, reserved=reserved)
        slot.call = self._call
        return None if result is None else self._result(slot, result)

    def _reply(self, slot: Slot, result: e.StartResult) -> bool:
        """Answer the request that has started a child. False if there is none."""
        if slot.trial is not None:
            self._started_on_trial(slot, result)
            return True
        call = slot.call  # read first, because `_result` clears it
        if call is None:
            return False
        self._effects.append(e.Reply(call.request_id, self._result(slot, result)))
        return True

    def _result(self, slot: Slot, result: e.StartResult) -> e.Result:
        """Build the reply to a start request. If the start failed, remove or retry the child."""
        call = slot.call
        slot.call = None
        # A child that this request has added is forgotten, as in OTP. A singleton returns to
        # standby, and a child that existed before keeps its spec.
        if isinstance(result, e.StartFailed) and call is not None:
            if isinstance(call.request, StartChild | StartDynamic):
                self._children.remove(slot)
            elif isinstance(call.request, e.Activate):
                slot.standby = True
            else:
                self._retry_requested(slot)
        return start_result(result)

    def _retry_requested(self, slot: Slot) -> None:
        """With `give_up`, a failed start by request is tried again like any other."""
        # A child with `autostart: false` runs only on request, so it is not tried again.
        if self.spec.give_up and slot.child.autostart:
            slot.restarting = True
            self._effects.append(e.Requeue(e.RetryStart(slot.retry_name)))

    def _start_child(self, child: e.ChildTree) -> Task[e.Result | None]:
        if self._simple:
            return e.RequestError("simple_one_for_one")
        if words := check_child(child, self.spec):
            return e.RequestError("bad_spec", words[0])

        known = self._children.by_id.get(child.id)
        if known is None:
            return (yield from self._start_requested(self._children.add(child)))
        if known.running:
            return e.RequestError("already_started", pid=known.pid)
        return e.RequestError("already_present")

    def _start_dynamic(self, label: str, args: object) -> Task[e.Result | None]:
        """Start a child of a simple_one_for_one supervisor. `label` is its name in reports."""
        if not self._simple:
            return e.RequestError("bad_spec", "invalid_child_spec")
        slot = self._children.add(self.spec.children[0], label=label, args=args)
        return (yield from self._start_requested(slot))

    def _terminate_child(
        self, request: TerminateChild | StopChild, pid_alive: bool
    ) -> Task[e.Result | None]:
        """Stop a child. Its id may be the pid of a dynamic child, which runs if `pid_alive`."""
        if self._simple and not is_pid(request.id):  # dynamic children have no ids
            return e.RequestError("simple_one_for_one")
        slot = self._children.find(request.id)
        if slot is None:
            if self._simple and not pid_alive:  # an exited pid may have been a dynamic child
                return e.Ok()
            return e.RequestError("not_found")

        slot.starts_with_siblings = False
        slot.standby = False
        # `returns`: an update stops the child, and starts it again later. A dynamic child is
        # removed by this stop, so it cannot return.
        slot.restarted_by_update = (
            isinstance(request, StopChild) and request.returns and not slot.dynamic
        )
        self._start_queue.pop(slot.key, None)

        if isinstance(request, TerminateChild):
            yield from self._stop(slot)
        else:
            if not slot.restarted_by_update:  # a final stop cancels the updates that wait
                for call in self._mailbox.take_held(slot.key, e.ReplaceChild):
                    self._effects.append(e.Reply(call.request_id, e.RequestError("cancelled")))
            if self._request_stop(slot):
                self._hold(slot)
                return None

        # During an update, a pending restart is kept for `ReplaceChild` to take over.
        keeps_restart = slot.restarted_by_update and slot.restarting
        if not keeps_restart:
            self._children.stopped(slot)
        # Queued children keep waiting for a stopped blocker: it may be an unfinished migration.
        # A blocker that an update will start again stays one, too.
        if not (self._start_queue or slot.restarted_by_update):
            self._blockers.discard(slot.key)
        return e.Ok()

    def _restart_child(self, id: str) -> Task[e.Result | None]:
        slot = self._children.find_stopped(id)
        if isinstance(slot, e.RequestError):
            return slot

        # The operator may have repaired the child, so its earlier failures no longer count.
        slot.last_backoff = None
        slot.restarts = None

        # A stop between two attempts has called off the restart of its group, so nothing else would
        # start those siblings again. Under a stated limit they stay stopped, as in OTP. Nor does a
        # child bring them back if it runs only on request, or is itself waiting for its turn.
        is_out_of_turn = slot.starts_with_siblings or slot.key in self._start_queue
        resumes_group = self.spec.production or self.spec.retries
        if resumes_group and slot.child.autostart and not is_out_of_turn:
            self._resume_group(slot)
        return (yield from self._start_requested(slot, reserved=True))

    def _amend(self, request: e.Amend) -> e.Result:
        """Replace the spec of this supervisor. Its processes do not change."""
        new = _with_groups(request.spec)
        if words := check_supervisor(new):
            return e.RequestError("bad_spec", words[0])
        # Dynamic children cannot become declared ones, nor the other way round.
        if self._simple != (new.strategy == "simple_one_for_one"):
            return e.RequestError("bad_spec", "invalid_strategy")
        if not self._children.amend(self.spec, new, request.fresh):
            return e.RequestError("running")

        self.spec = new
        for log in (self._restarts, *(slot.restarts for slot in self._children.in_start_order())):
            if log is not None:
                log.allow(new.max_restarts, new.max_seconds)
        return e.Ok()

    # ------------------------------------------------------------ non-blocking stops and updates

    def _stopping_child(self, request: e.AnyRequest) -> Slot | None:
        """The child that this request is about, if the request has to wait for its exit."""
        # A final stop must overtake held updates in order to cancel them.
        if isinstance(request, StopChild) and not request.returns:
            return None

        if isinstance(request, e.ReplaceChild):
            slot = self._children.find_replaced(request)
        elif isinstance(request, StartChild):
            slot = self._children.find(request.child.id)
        else:
            slot = self._children.find(getattr(request, "id", ""))
        return slot if slot is not None and slot.is_stopping else None

    def _hold(self, slot: Slot) -> None:
        """Handle the current request again when the child has exited."""
        assert self._call is not None
        self._mailbox.hold(slot.key, self._call)

    def _request_stop(self, child: Slot) -> bool:
        """Tell the processes of a child to stop. False if it has none."""
        self._end_trials(child, e.RequestError("cancelled"))

        running = [slot for slot in child.both if slot.running]
        for slot in running:
            if slot.key not in self._mailbox.exits:
                self._order_stop(slot)
            slot.stop_requested = True
        # Only the second process of a `start_first` update is left. The main one has exited, and
        # its pending restart must not happen during the stop.
        if running and not child.running:
            self._children.clear_process(child)
        return bool(running)

    def _handle_requested_exit(self, slot: Slot, ended: ProcessEnd) -> None:
        child = slot.main
        self._record_end(slot, ended)
        # A stopped dynamic child is forgotten, unless `ReplaceChild` is waiting to reuse its slot.
        if slot.dynamic and not slot.restarted_by_update:
            self._children.remove(slot)

        if not child.is_stopping:
            self._mailbox.release(child.key, self._deferred_restarts)
            self._deferred_restarts = []

    def _replace_child(self, request: e.ReplaceChild) -> Task[e.Result | None]:
        """Start a new process for a child, on trial. The reply follows when the trial ends."""
        assert self._call is not None
        slot = self._children.find_replaced(request)
        if slot is None:
            return e.RequestError("not_found")
        if self.must_wait(request.id):
            slot.restarted_by_update = True
            return e.RequestError("waiting")
        if any(process.trial is not None for process in slot.both):
            return e.RequestError("running")  # another update is testing this child

        # The new process starts beside the old one only if that one is ready, and so can serve
        # meanwhile. Otherwise this request waits for the exit of the old one, if there is any.
        spec = request.spec or slot.child
        if request.start_first and slot.running and not slot.unready:
            slot = self._children.add_second(slot, spec)
        elif self._request_stop(slot):
            slot.restarted_by_update = True
            self._hold(slot)
            return None
        else:
            self._resume_group(slot)

        slot.last_backoff = None
        slot.restarts = None
        slot.trial = RunningTrial(self._call.request_id, request)
        self._call = None  # the trial replies from now on, so a kill must not reply a second time

        result = yield from self._start(slot, reserved=True, spec=request.run or spec)
        if result is not None:
            self._started_on_trial(slot, result)
        return None

    def _resume_group(self, slot: Slot) -> None:
        """Queue the siblings that wait for the restart of this child, even if it was called off."""
        members = [self._children.by_key[key] for key in self._plan(slot).start]
        if not slot.restarting and any(member.restarting for member in members):
            return  # the pending restart is a sibling's, and the group starts with that sibling
        for member in members:
            waits_for_group = member.starts_with_siblings and member.state == "undefined"
            if waits_for_group:
                # A stop has called the restart off, so this child may have ceased to be a blocker.
                # A sibling that is queued only now must wait for it again.
                if member.key not in self._start_queue:
                    self._blockers.add(slot.key)
                self._start_queue[member.key] = True
        if slot.restarting:
            self._children.clear_process(slot)

    def set_recovering(self, id: str, is_recovering: bool) -> None:
        """Record whether the update of a nested supervisor has failed: see `Slot.recovery`."""
        # With `give_up`, each child has its own restart count, so no shared limit needs protection.
        if (slot := self._children.by_id.get(id)) is not None and not self.spec.give_up:
            slot.recovery = "restarted" if is_recovering else ""

    def must_wait(self, id: str) -> bool:
        """Whether a child starts only after a sibling that is not ready."""
        if (slot := self._children.by_id.get(id)) is None:
            return False
        if slot.key in self._start_queue:
            # If children start in order, only the next in the queue may start now.
            return not self.spec.parallel and self._next_waiting() is not slot
        # A group restart has stopped it, and will queue it at the failed sibling's next attempt.
        return slot.starts_with_siblings and slot.state == "undefined"

    def _started_on_trial(self, slot: Slot, result: e.StartResult) -> None:
        assert slot.trial is not None
        match result:
            case e.ProcessStarted(key, pid) if seconds := slot.trial.request.stable_for:
                self._effects.append(e.Trial(seconds, e.TrialOver(key, pid)))
            case e.ProcessStarted(key, pid):
                # Passing the trial swaps slots, which a suspended task may still be using.
                self._mailbox.post(e.TrialOver(key, pid))
            case e.StartFailed():
                self._fail_trial(slot, start_result(result))
            case _:
                self._pass_trial(slot, e.Ok(ignored=True))

    def _finishes_trial(self, slot: Slot, reason: Reason) -> bool:
        """End the trial of a process that has exited. True if the exit counts as a pass."""
        assert slot.trial is not None
        request = slot.trial.request
        is_crash = RESTARTS_AFTER["transient"](reason)
        has_finished = request.may_finish and not is_crash  # a job has done its work
        if recycles(slot.process_spec):  # a version that exits at once would loop
            has_finished = slot.recycled_at is not None
        if has_finished:
            self._pass_trial(slot, e.Ok(ignored=True))
            return True

        self._record_exit(slot, reason)
        is_too_short = reason == NORMAL and recycles(slot.process_spec)
        if not is_crash:  # a clean exit fails too, since the child should have kept running
            reason = Reason("crash", f"it exited within {request.stable_for:g} s")
            if is_too_short:
                reason = Reason("crash", "it exited within a second, too soon for `recycle`")
            self._report("child_start_failed", slot, reason)
        self._fail_trial(slot, e.RequestError("start_failed", reason=reason))
        return False

    def _pass_trial(self, slot: Slot, result: e.Ok) -> None:
        """Make the new process the child's main process, and stop the old one, if any."""
        request = self._end_trial(slot, result)
        # A successful update ends the recovery. Merely bringing a child back does not.
        if request.if_failed != "resume":
            slot.recovery = ""

        old = slot.first
        slot.child = request.spec or slot.main.child
        if old is not None:
            self._children.promote(slot, old)
            self._start_queue.pop(old.key, None)
            self._blockers.discard(old.key)
            if not self._request_stop(old):  # it has exited during the trial
                self._children.remove(old)

        if not slot.running:  # it has passed as a finished job, with `Ignore`, or on standby
            self._children.stopped(slot)

    def _fail_trial(self, slot: Slot, result: e.Result) -> None:
        """Reject the new process, and treat the child as the request's `if_failed` says."""
        request = self._end_trial(slot, result)
        slot.satisfies_dependents = False

        child = slot.main
        is_program = isinstance(child.child, WireChild) and child.child.kind == "program"
        # The program goes on, in its old process or with another start. Its restarts may follow a
        # link to the broken version, and must not use up the shared limit: see `Slot.recovery`.
        # With `give_up`, there is no shared limit.
        goes_on = slot.first is not None or request.if_failed in ("again", "resume")
        if is_program and goes_on and not self.spec.give_up:
            child.recovery = "rolled_back"

        if slot.first is not None:  # `start_first`: the old version has never been stopped
            self._children.remove(slot)
        elif request.if_failed == "again":
            slot.restarted_by_update = True
        elif request.if_failed == "resume":
            self._pause_resume(slot)
        elif request.if_failed == "fail":
            self._retry_requested(slot)

    def _end_trials(self, child: Slot, error: e.RequestError) -> None:
        for slot in child.both:
            if slot.trial is not None:
                self._end_trial(slot, error)

    def _end_trial(self, slot: Slot, result: e.Result) -> e.ReplaceChild:
        assert slot.trial is not None
        trial = slot.trial
        slot.trial = None
        self._effects.append(e.Reply(trial.request_id, result))
        return trial.request

    def _start_after(self, request: e.StartAfter) -> e.Result:
        """Take back the children that an update has stopped, and will not start itself."""
        by_id = self._children.by_id
        for slot in filter(None, map(by_id.get, request.ids)):
            # Queue the child, unless it has a process or a group restart is going to start it.
            if slot.restarted_by_update and not (slot.running or slot.starts_with_siblings):
                self._start_queue[slot.key] = True
            slot.restarted_by_update = False

        first = by_id.get(request.first)
        # A queued child already starts before the later ones.
        if first is None or first.key in self._start_queue:
            return e.Ok()
        # `first`, whose update has failed, is not ready, so the queued children wait for it.
        if self._start_queue and first.pid is None:
            self._blockers.add(first.key)
        return e.Ok()


def _reason(ended: ProcessEnd) -> Reason:
    return ended.reason if isinstance(ended, e.ProcessExited | e.StartFailed) else NORMAL


def _with_groups(spec: WireSupervisor) -> WireSupervisor:
    children = tuple(group(child, spec) for child in spec.children)
    return msgspec.structs.replace(spec, children=children)
