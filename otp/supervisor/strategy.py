"""OTP's supervisor as a pure state machine.

One `SupervisorMachine` is one supervisor. `step(input, now)` takes an input and returns the effects
to carry out (see `events`). Each supervisor below another one has a machine of its own.

The machine does one task at a time: start the children, restart a child, answer a request, stop.
A task is a generator. At each `yield` it waits until a process has started or exited. Other inputs
wait in the mailbox until the task is done, in order of arrival, with two exceptions:

- When a task stops a child whose exit already waits in the mailbox, that exit counts as the stop.
  So two children of a `one_for_all` supervisor that crash together cause one restart.
- `KillSupervisor` takes effect at once.

A child with a readiness probe may need long, so no task waits until it is ready (`Slot.unready`).
The children that come after it are in `_waits`, and start in a later task. Meanwhile the machine
restarts siblings, answers requests, and stops.

If a restart fails, the task ends, and a `RetryStart` goes to the end of the mailbox. Requests that
wait are therefore answered between two attempts, as in OTP. With `backoff` and `give_up`, which OTP
does not have, the `RetryStart` comes after a pause.

If the first start of a child fails, the supervisor does not start, as in OTP. With `give_up`, a
failed start counts like a crash instead, also one by request, and the other children start.

To add a strategy, write a function like `one_for_all` and add it to `STRATEGIES`.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Hashable, Reversible
from itertools import takewhile
from typing import Any, Final, Generic, TypeVar

import msgspec

from otp.core.messages import KILLED, NORMAL, SHUTDOWN, Reason
from otp.core.requests import (
    RestartChild,
    StartChild,
    StartDynamic,
    SupervisorRequest,
    TerminateChild,
)
from otp.core.tree import Backoff, WireChild, WireSupervisor
from otp.spec.replicas import group
from otp.supervisor import events as e
from otp.supervisor.children import (
    Children,
    Ended,
    Mail,
    RestartLog,
    Slot,
    SupervisorMailbox,
    check_child,
    check_supervisor,
    is_pid,
    start_result,
    takes_time,
)

R = TypeVar("R")
T = TypeVar("T", bound=Hashable)
Task = Generator[None, Any, R]

NO_RESOURCES_SECONDS = 1.0
"""The pause before the next attempt if the system had no resources for a restart. Such attempts do
not count as restarts."""

# ---------------------------------------------------------------- what restarts, and when


class RestartPlan(msgspec.Struct, Generic[T], frozen=True):
    """The children to stop, then the children to start, in this order, to restart one child."""

    stop: list[T]
    start: list[T]


def one_for_one(siblings: Reversible[T], failed: T) -> RestartPlan[T]:
    """Restart only the failed child."""
    return RestartPlan([], [failed])


def one_for_all(siblings: Reversible[T], failed: T) -> RestartPlan[T]:
    """Stop all others in reverse order, then start all children in order."""
    all_children = list(siblings)
    return RestartPlan([other for other in reversed(all_children) if other != failed], all_children)


def rest_for_one(siblings: Reversible[T], failed: T) -> RestartPlan[T]:
    """Stop the children after the failed one in reverse order, then start it and them in order."""
    later = list(takewhile(lambda other: other != failed, reversed(siblings)))
    return RestartPlan(later, [failed, *reversed(later)])


STRATEGIES: Final[dict[str, Callable[[Reversible[Any], Any], RestartPlan[Any]]]] = {
    "one_for_one": one_for_one,
    "one_for_all": one_for_all,
    "rest_for_one": rest_for_one,
    "simple_one_for_one": one_for_one,
}

# Whether a child with this `restart` type is restarted after an exit for this reason.
RESTARTS_AFTER: Final[dict[str, Callable[[Reason], bool]]] = {
    "permanent": lambda reason: True,
    "transient": lambda reason: reason.kind not in ("normal", "shutdown"),
    "temporary": lambda reason: False,
    "never": lambda reason: False,
}

RESUMING = Backoff(initial=1.0, max=30.0)
"""The delay between attempts to resume a child, after its new version did not start."""


def next_pause(backoff: Backoff, last: float | None) -> float:
    """The delay in seconds before the next restart. `last`: the delay before the previous one.

    The first restart (`last` is None) is immediate, the second waits `initial` seconds, each
    further one `factor` times as long as the one before it, at most `max` seconds.
    """
    if last is None:
        return 0.0
    longer = last * backoff.factor if last else float(backoff.initial)
    return min(longer, float(backoff.max))


def is_stable(backoff: Backoff, up_seconds: float) -> bool:
    """Whether the child ran long enough (`stable_after`) that the backoff starts anew."""
    return up_seconds >= float(backoff.stable_after)


# ---------------------------------------------------------------- the state machine


class SupervisorMachine:
    """One supervisor, from `Begin` to `SupervisorExited`. A restart makes a new machine."""

    def __init__(self, spec: WireSupervisor) -> None:
        self.spec = _with_groups(spec)
        self.exited = False
        self.stopping = False
        """True from the moment when it stops its children, to exit after that."""
        self._simple = spec.strategy == "simple_one_for_one"
        template = self.spec.children[0] if self._simple and spec.children else None
        self._children = Children(template)
        self._mailbox = SupervisorMailbox()
        self._starting: set[int] = set()
        self._stopping: dict[int, str | None] = {}
        self._restarts = RestartLog(spec.max_restarts, spec.max_seconds)
        self._pauses = 0  # so far
        self._begun = self._started = self._delayed = False
        self._waits: dict[int, bool] = {}  # children to start, in order: whether that is a restart
        self._awaited: set[int] = set()  # the children after these wait until they are ready
        self._ready: set[int] = set()  # those that are ready, and jobs that have finished
        self._task: Task[None] | None = None
        self._call: e.Call | None = None
        self._now = 0.0
        self._effects: list[e.Effect] = []

    def step(self, incoming: e.Input, now: float) -> list[e.Effect]:
        """Take one input at `now` (monotonic seconds). The effects are to be done in order."""
        self._now = now
        self._effects = []
        if isinstance(incoming, e.KillSupervisor):
            self._kill()
        elif isinstance(incoming, e.Begin) and not self.exited:
            assert not self._begun, "Begin comes once; a restarted supervisor is a new machine"
            self._begun = True
            self._run(self._begin())
        elif self._awaits(incoming):
            self._run(self._task, incoming)
        else:
            self._post(incoming)
        while self._begun and self._task is None and (mail := self._mailbox.take()) is not None:
            self._run(self._handle(mail))
        return self._effects

    @property
    def idle(self) -> bool:
        """Whether the machine waits for nothing and has handled all inputs."""
        return self._task is None and not self._mailbox

    @property
    def specs(self) -> list[e.ChildTree]:
        """The specs of all children, also of those that a request has added."""
        return [slot.child for slot in self._children.in_start_order()]

    def entries(self) -> tuple[e.ChildEntry, ...]:
        """The children as they are now, in start order."""
        waits = self._waits if self._awaited or self.spec.parallel else {}
        return tuple(
            msgspec.structs.replace(entry, waits=True) if entry.key in waits else entry
            for entry in self._children.entries()
        )

    def upcoming(self, name: str) -> Slot | None:
        """The child with this id or label, if it runs or is going to be started."""
        labelled = (slot for slot in self._children.by_key.values() if slot.label == name)
        slot = next(labelled, None) if self._simple else self._children.by_id.get(name)
        if slot is None:
            return None
        is_planned = any(slot.key in keys for keys in (self._waits, self._starting, self._awaited))
        return slot if is_planned or slot.running or slot.restarting or slot.starts_again else None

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
            case e.ProcessStarted(key):
                return key in self._starting
            case e.ProcessIgnored(key) | e.ProcessFinished(key) | e.StartFailed(key):
                return key in self._starting or key in self._stopping
            case e.ProcessExited(key, pid):
                return key in self._stopping and self._stopping[key] == pid
        return False

    # ------------------------------------------------------------ mailbox

    def _post(self, incoming: e.Input) -> None:
        match incoming:
            case e.Call(request_id):
                if self.exited:
                    self._effects.append(e.Reply(request_id, e.RequestError("noproc")))
                elif not self._mailbox.post(incoming):
                    self._effects.append(e.Reply(request_id, e.RequestError("overloaded")))
            case e.ProcessExited(key, pid):
                slot = self._children.by_key.get(key)
                if slot is not None and slot.running and slot.pid == pid:
                    self._mailbox.post(incoming)
            case e.RetryStart() | e.StopSupervisor() if not self.exited:
                self._mailbox.post(incoming)
            case e.ProcessStarted(key, pid):
                starting = self._children.by_key.get(key)
                if starting is None:  # the supervisor was killed while the child started
                    self._effects.append(e.AbandonProcess(key, pid))
                    return
                # At once, since the process may exit before the current task is done.
                self._record_start(starting, incoming)
                self._reply(starting, incoming)
                if key in self._stopping:
                    self._stopping[key] = pid
                else:
                    self._mailbox.post(incoming)
            case e.ProcessIgnored(key) | e.ProcessFinished(key) | e.StartFailed(key):
                if key in self._children.by_key:
                    self._mailbox.post(incoming)
            case e.ProcessDelayed(key, pid):
                slot = self._children.by_key.get(key)
                if slot is not None and slot.unready:
                    slot.delayed = True
                    if slot.call is not None:  # whoever has started it cannot wait without end
                        self._effects.append(e.Reply(slot.call.request_id, e.Ok(pid)))
                        slot.call, slot.counts = None, True
                    self._mailbox.post(incoming)

    def _handle(self, mail: Mail) -> Task[None]:
        match mail:
            case e.Call(request_id, request, pid_alive):
                self._call = mail
                result = yield from self._answer(request, pid_alive)
                self._call = None
                if result is not None:
                    self._effects.append(e.Reply(request_id, result))
            case e.ProcessExited(key, _, reason, gave_up):
                yield from self._handle_exit(self._children.by_key[key], reason, gave_up)
            case e.ProcessIgnored(key) | e.ProcessFinished(key) | e.StartFailed(key):
                child = self._children.by_key[key]
                self._record_start(child, mail)
                if not self._reply(child, mail) and isinstance(mail, e.StartFailed):
                    yield from self._start_failed(child, mail)
            case e.RetryStart(name, pause_number):
                slot = self._children.find_retry(name)
                # Meanwhile the child may have been terminated, deleted or started by a request.
                if slot is not None and slot.restarting and slot.pause_number == pause_number:
                    yield from self._retry(slot)
            case e.StopSupervisor(reason):
                yield from self._stop_and_exit(reason)
        yield from self._start_waiting()

    # ------------------------------------------------------------ start and exit of the supervisor

    def _begin(self) -> Task[None]:
        if words := check_supervisor(self.spec):
            self._exit(Reason("crash", words[0]), f"bad_spec:{words[0]}")
            return
        for child in () if self._simple else self.spec.children:
            self._children.add(child)
        slots = [slot for slot in self._children.in_start_order() if slot.child.autostart]
        self._waits = dict.fromkeys((slot.key for slot in slots), False)
        yield from self._start_waiting()

    def _report_start(self) -> None:
        """Say once that all children have started, or that this takes until a failed one does."""
        by_key = self._children.by_key
        self._awaited = {key for key in self._awaited if key in by_key}
        if not (self._waits or self._awaited):
            self._started = True
            self._effects.append(e.SupervisorStarted())
        elif not self._delayed and all(self._is_delayed(by_key[key]) for key in self._awaited):
            self._delayed = True
            self._effects.append(e.SupervisorDelayed())

    def _is_delayed(self, slot: Slot) -> bool:
        """Whether a child that is not ready has failed, or was stopped by a request.

        After a failed start it counts as delayed until it is ready. Without a pause, the next start
        begins at once, so several failing children would never be between two starts together.
        """
        if self.spec.give_up and (slot.restarting or slot.failed):
            return True
        return not slot.restarting and (slot.delayed or not slot.unready)

    def _stop_and_exit(
        self, reason: Reason, error: str = "", *, gave_up: bool = False
    ) -> Task[None]:
        self.stopping = True
        self._waits.clear()
        slots = self._children.in_start_order()
        if self._simple or self.spec.parallel:
            yield from self._stop(*slots)
        else:
            for slot in reversed(slots):
                yield from self._stop(slot)
        self._exit(reason, error, gave_up=gave_up)

    def _exit(self, reason: Reason, error: str = "", *, gave_up: bool = False) -> None:
        self.exited = self.stopping = True
        self._effects.append(e.SupervisorExited(reason, error, gave_up))
        waiting = [self._call, *(slot.call for slot in self._children.by_key.values())]
        for call in [*filter(None, waiting), *self._mailbox.close()]:
            self._effects.append(e.Reply(call.request_id, e.RequestError("noproc")))
        self._children = Children()

    def _kill(self) -> None:
        if self.exited:
            return
        for slot in self._children.in_start_order():
            if slot.key in self._mailbox.exits:
                continue
            if slot.key in self._starting or slot.unready:
                self._effects.append(e.AbandonProcess(slot.key))
            elif slot.running:
                self._effects.append(e.AbandonProcess(slot.key, slot.pid))
        self._task = None
        self._starting, self._stopping = set(), {}
        self._exit(KILLED)

    # ------------------------------------------------------------ exits and restarts of children

    def _handle_exit(self, slot: Slot, reason: Reason, gave_up: bool) -> Task[None]:
        restart = RESTARTS_AFTER[slot.child.restart](reason) or self._is_early(slot, reason)
        if slot.child.essential and (gave_up or not restart):
            self._report("child_exited", slot, reason)
            self._effects.append(e.EssentialExited(slot.key, slot.name))
            self._children.stopped(slot)
            return
        allowed = restart and self._count_restart(slot)
        will_restart = allowed or (restart and self.spec.give_up > 0)
        self._report("child_exited", slot, reason, restart=will_restart)
        if restart:
            backoff = self._backoff(slot)
            if backoff and is_stable(backoff, self._now - slot.started_at):
                slot.last_backoff = None
            elif slot.last_backoff and self.spec.pool is not None:
                slot.last_backoff = 0.0  # a bad call says nothing about the next start
            yield from self._restart(slot, allowed)
            return
        self._children.stopped(slot)
        any_significant = self.spec.auto_shutdown == "any_significant"
        if slot.child.significant and (any_significant or not self._significant_left()):
            self._report("auto_shutdown", slot, reason)
            if not self._started:
                self._effects.append(e.SupervisorStarted())
            yield from self._stop_and_exit(SHUTDOWN)

    def _is_early(self, slot: Slot, reason: Reason) -> bool:
        """Whether the child has failed so early that it starts again, whatever `restart` says."""
        seconds = slot.child.retry_within if isinstance(slot.child, WireChild) else 0.0
        return self._now - slot.started_at < seconds and RESTARTS_AFTER["transient"](reason)

    def _significant_left(self) -> bool:
        """Whether a significant child runs, will be restarted, or waits for its start."""
        return any(
            slot.child.significant and (slot.state != "undefined" or slot.key in self._waits)
            for slot in self._children.by_key.values()
        )

    def _count_restart(self, slot: Slot) -> bool:
        """Whether one more restart is allowed."""
        if not self.spec.give_up:
            return self._restarts.add(self._now)
        if slot.restarts is None:
            slot.restarts = RestartLog(self.spec.max_restarts, self.spec.max_seconds)
        return slot.restarts.add(self._now)

    def _restart(self, slot: Slot, allowed: bool) -> Task[None]:
        """Restart the child now or after a pause. `allowed`: within the restart intensity."""
        if not allowed and not self.spec.give_up:
            yield from self._give_up(slot)
            return
        pause = self.spec.give_up
        if allowed and (backoff := self._backoff(slot)) is not None:
            pause = slot.last_backoff = next_pause(backoff, slot.last_backoff)
        elif allowed:
            pause = 0.0
        if pause:
            yield from self._restart_later(slot, pause, gave_up=not allowed)
        else:
            yield from self._start_group((yield from self._stop_group(slot)))

    def _give_up(self, slot: Slot) -> Task[None]:
        self._report("gave_up", slot, SHUTDOWN)
        if slot.child.essential:
            self._effects.append(e.EssentialExited(slot.key, slot.name))
        self._children.stopped(slot)
        error = "" if self._started else f"child:{slot.child.id}"
        yield from self._stop_and_exit(SHUTDOWN, error, gave_up=True)

    def _restart_later(self, slot: Slot, seconds: float, *, gave_up: bool) -> Task[None]:
        """Stop the siblings that the strategy restarts too, then wait."""
        yield from self._stop_group(slot)
        self._pause(slot, seconds, gave_up=gave_up)

    def _pause(self, slot: Slot, seconds: float, *, gave_up: bool = False) -> None:
        self._pauses += 1
        slot.restarting, slot.pause_number, slot.gave_up = True, self._pauses, gave_up
        backoff = self._backoff(slot)
        jitter = backoff.jitter if backoff and not gave_up else 0.0
        retry = e.RetryStart(slot.retry_name, slot.pause_number)
        self._effects.append(e.Delay(slot.key, slot.name, seconds, jitter, retry, gave_up))

    def _retry(self, slot: Slot) -> Task[None]:
        if not slot.pause_number:  # the last attempt failed; the next one counts as a restart
            yield from self._restart(slot, self._count_restart(slot))
            return
        if slot.gave_up:
            slot.restarts = None
        slot.pause_number = 0
        if slot.resume_pause is None:
            yield from self._start_group((yield from self._stop_group(slot)))
        elif isinstance(result := (yield from self._start(slot, reserved=True)), e.StartFailed):
            yield from self._start_failed(slot, result)

    def _stop_group(self, slot: Slot) -> Task[list[int]]:
        """Stop the siblings that the strategy restarts too. Returns the keys to start."""
        plan = STRATEGIES[self.spec.strategy](self._children.by_key, slot.key)
        if not slot.dynamic:
            self._children.clear_process(slot)
        if plan.stop:  # they start with it
            self._awaited.difference_update(plan.start)
            self._awaited.add(slot.key)
        for key in plan.start:
            self._waits.pop(key, None)
        for key in plan.stop:
            sibling = self._children.by_key[key]
            restarts = sibling.child.restart not in ("temporary", "never")
            sibling.starts_again |= restarts and sibling.state != "undefined"
            yield from self._stop(sibling, restart=restarts)
            self._children.stopped(sibling)
        by_key, slot.starts_again = self._children.by_key, True
        return [
            key
            for key in plan.start
            if key in by_key and (by_key[key].child.autostart or by_key[key].starts_again)
        ]

    def _start_group(self, keys: list[int]) -> Task[None]:
        """Restart the first of these children now. The others start when it is ready."""
        first, *others = keys
        if others:
            self._awaited.difference_update(keys)
            self._waits |= dict.fromkeys(keys, True)
        slot = self._children.by_key[first]
        result = yield from self._start(slot, restart=True)
        if isinstance(result, e.StartFailed):
            yield from self._start_failed(slot, result)

    def _pause_resume(self, slot: Slot) -> None:
        slot.resume_pause = next_pause(RESUMING, slot.resume_pause or 0.0)
        self._pause(slot, slot.resume_pause)

    def _start_failed(self, slot: Slot, failed: e.StartFailed) -> Task[None]:
        """Try a child again that no request has started. Without `give_up`, the first start of the
        supervisor fails with that of a child, as in OTP."""
        if slot.resume_pause is not None:
            self._pause_resume(slot)
        elif not (slot.counts or self.spec.give_up):
            reason = Reason("shutdown", "failed_to_start_child")
            yield from self._stop_and_exit(reason, f"child:{slot.child.id}")
        elif failed.no_resources:  # more attempts at once would fail, too
            yield from self._restart_later(slot, NO_RESOURCES_SECONDS, gave_up=False)
        else:
            # The next attempt starts the siblings that the strategy restarts with this child.
            plan = STRATEGIES[self.spec.strategy](self._children.by_key, slot.key)
            if len(plan.start) > 1:
                self._awaited.add(slot.key)
            for key in plan.start:
                self._waits.pop(key, None)
            slot.restarting = True
            self._effects.append(e.Requeue(e.RetryStart(slot.retry_name)))

    def _backoff(self, slot: Slot) -> Backoff | None:
        """The child's own backoff or its supervisor's. A supervisor's own is for its children."""
        own = slot.child.backoff if isinstance(slot.child, WireChild) else None
        return own or self.spec.backoff

    # ------------------------------------------------------------ starting and stopping processes

    def _start_waiting(self) -> Task[None]:
        """Start the children that wait for no other one any more."""
        while not self.stopping and (slot := self._next_waiting()) is not None:
            if self.spec.parallel:
                yield from self._start_in_parallel()
                continue
            result = yield from self._start(slot, restart=self._waits[slot.key])
            if isinstance(result, e.StartFailed):
                yield from self._start_failed(slot, result)
        if not (self._started or self.stopping):
            self._report_start()

    def _next_waiting(self) -> Slot | None:
        """The next child to start, unless one before it has to be ready first."""
        by_key = self._children.by_key
        while self._waits and (key := next(iter(self._waits))) not in by_key:
            del self._waits[key]  # deleted by a request
        if not self._waits:
            return None
        self._awaited = {key for key in self._awaited if key in by_key}
        if self.spec.parallel:
            return next((by_key[key] for key in self._waits if self._may_start(key)), None)
        if not self._awaited:
            return by_key[key]
        for key, slot in by_key.items():
            if key in self._awaited:
                return None
            if key in self._waits:
                return slot
        return None

    def _start(
        self, slot: Slot, *, restart: bool = False, reserved: bool = False
    ) -> Task[e.StartResult | None]:
        """Start a child. Without a result, it has a readiness probe, and the result comes later.

        `restart`: the start counts as a restart in reports. `reserved`: it may use the descriptors
        that are reserved for restarts.
        """
        self._order_start(slot, restart=restart, reserved=reserved)
        if slot.unready:
            return None
        result: e.StartResult = yield
        self._record_start(slot, result)
        return result

    def _order_start(self, slot: Slot, *, restart: bool, reserved: bool = False) -> None:
        reserved = restart or reserved
        self._effects.append(e.StartProcess(slot.key, slot.child, slot.label, slot.args, reserved))
        slot.counts, slot.starts_again = restart, False
        self._ready.discard(slot.key)
        slot.unready = takes_time(slot.child)
        others_wait = self._waits.pop(slot.key, None) is not None
        if not slot.unready:
            self._starting.add(slot.key)
        elif others_wait or (self.spec.parallel and self._waits):
            self._awaited.add(slot.key)

    def _record_start(self, slot: Slot, result: e.StartResult) -> None:
        self._starting.discard(slot.key)
        slot.unready = slot.delayed = False
        slot.failed = isinstance(result, e.StartFailed)
        if not slot.failed:
            self._awaited.discard(slot.key)
        match result:
            case e.ProcessStarted(_, pid):
                self._children.set_process(slot, pid)
                slot.started_at = self._now
                self._report("child_started", slot, restart=slot.counts)
            case e.ProcessIgnored():
                self._children.stopped(slot)
            case e.ProcessFinished(_, pid):
                self._children.set_process(slot, pid)
                self._report("child_started", slot, restart=slot.counts)
                self._record_exit(slot, NORMAL)
                self._children.stopped(slot)
            case e.StartFailed(_, reason):
                self._report("child_start_failed", slot, reason, restart=slot.counts)
                return
        self._ready.add(slot.key)

    def _start_in_parallel(self) -> Task[None]:
        """Start all waiting children at the same time."""
        failures = []
        chosen = [(key, restart) for key, restart in self._waits.items() if self._may_start(key)]
        for key, restart in chosen:
            self._order_start(self._children.by_key[key], restart=restart)
        while self._starting:
            result = yield
            slot = self._children.by_key[result.key]
            self._record_start(slot, result)
            if isinstance(result, e.StartFailed):
                failures.append((slot, result))
        for slot, failed in failures:
            if not self.stopping:
                yield from self._start_failed(slot, failed)

    def _may_start(self, key: int) -> bool:
        """Whether all children that a child of a parallel supervisor depends on are ready."""
        slot = self._children.by_key.get(key)
        if slot is None:
            return False  # deleted by a request
        slots = filter(None, map(self._children.by_id.get, slot.child.depends_on))
        return all(other.key in self._ready and not other.restarting for other in slots)

    def _stop(self, *slots: Slot, restart: bool = False) -> Task[None]:
        """Stop these children at the same time."""
        running = {slot.key: slot for slot in slots if slot.running}
        for key in list(running):
            if (ended := self._mailbox.claim_exit(key)) is not None:
                self._record_end(running.pop(key), ended, restart=restart)
        for slot in running.values():
            pid = "" if slot.unready else slot.pid or ""
            self._stopping[slot.key] = pid
            self._effects.append(e.StopProcess(slot.key, pid, slot.child.shutdown))
        while self._stopping:
            ended = yield
            del self._stopping[ended.key]
            self._record_end(running[ended.key], ended, restart=restart)

    def _record_end(self, slot: Slot, ended: Ended, *, restart: bool = False) -> None:
        """Record the exit of a child that was stopped, perhaps before it was ready."""
        call, slot.call = slot.call, None
        reason = ended.reason if isinstance(ended, e.ProcessExited | e.StartFailed) else NORMAL
        self._record_exit(slot, reason, restart=restart)
        if call is not None and not isinstance(ended, e.ProcessExited):
            self._effects.append(e.Reply(call.request_id, start_result(ended)))

    def _record_exit(self, slot: Slot, reason: Reason, *, restart: bool = False) -> None:
        self._report("child_exited", slot, reason, restart=restart)
        self._children.clear_process(slot)

    def _report(
        self, kind: Any, slot: Slot, reason: Reason | None = None, *, restart: bool = False
    ) -> None:
        self._effects.append(e.ChildReport(kind, slot.key, slot.name, slot.pid, reason, restart))

    # ------------------------------------------------------------ requests

    def _answer(
        self, request: SupervisorRequest | e.Amend | e.ResumeChild, pid_alive: bool
    ) -> Task[e.Result | None]:
        """Without a result, the reply comes when the child is ready."""
        match request:
            case StartChild(child):
                return (yield from self._start_child(group(child, self.spec)))
            case StartDynamic(label, args):
                return (yield from self._start_dynamic(label, args))
            case TerminateChild(id):
                return (yield from self._terminate_child(id, pid_alive))
            case RestartChild(id) | e.ResumeChild(id):
                return (yield from self._restart_child(id))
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
        if (call := slot.call) is not None:
            self._effects.append(e.Reply(call.request_id, self._result(slot, result)))
        return call is not None

    def _result(self, slot: Slot, result: e.StartResult) -> e.Result:
        """The result of the request that has started a child, with all that follows from it."""
        call, slot.call = slot.call, None
        if isinstance(result, e.StartFailed) and call is not None:
            if isinstance(call.request, StartChild | StartDynamic):
                self._children.remove(slot)
            elif isinstance(call.request, e.ResumeChild):
                self._pause_resume(slot)
            elif self.spec.give_up and slot.child.autostart:
                slot.restarting = True
                self._effects.append(e.Requeue(e.RetryStart(slot.retry_name)))
        return start_result(result)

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

    def _terminate_child(self, id: str, pid_alive: bool) -> Task[e.Result]:
        """Stop a child. `id` may be the pid of a dynamic child, which runs if `pid_alive`."""
        if self._simple and not is_pid(id):
            return e.RequestError("simple_one_for_one")
        slot = self._children.find(id)
        if slot is not None:
            slot.starts_again = False
            self._waits.pop(slot.key, None)
            yield from self._stop(slot)
            self._children.stopped(slot)
            if not self._waits:  # otherwise they still wait, for example for a migration
                self._awaited.discard(slot.key)
        elif not self._simple or pid_alive:  # an exited pid may have been a dynamic child: no error
            return e.RequestError("not_found")
        return e.Ok()

    def _restart_child(self, id: str) -> Task[e.Result | None]:
        slot = self._children.find_stopped(id)
        if isinstance(slot, e.RequestError):
            return slot
        slot.last_backoff = slot.restarts = None  # somebody has perhaps repaired it
        return (yield from self._start_requested(slot, reserved=True))

    def _amend(self, request: e.Amend) -> e.Result:
        """Replace the spec of this supervisor. Its processes do not change."""
        new = _with_groups(request.spec)
        if words := check_supervisor(new):
            return e.RequestError("bad_spec", words[0])
        if self._simple != (new.strategy == "simple_one_for_one"):
            return e.RequestError("bad_spec", "invalid_strategy")
        if self._simple:
            self._children.template = new.children[0]
            for slot in self._children.by_key.values():
                slot.child = new.children[0]
        elif not self._amend_children(new, request.fresh):
            return e.RequestError("running")
        self.spec = new
        for log in (self._restarts, *(slot.restarts for slot in self._children.in_start_order())):
            if log is not None:
                log.allow(new.max_restarts, new.max_seconds)
        return e.Ok()

    def _amend_children(self, new: WireSupervisor, fresh: tuple[str, ...]) -> bool:
        """Bring the children in line with the new spec. False if a removed one still runs."""
        children = self._children
        wanted = {child.id: child for child in new.children}
        removed = {child.id for child in self.spec.children} - wanted.keys()
        slots = [slot for slot in children.in_start_order() if slot.child.id in removed]
        if any(slot.state != "undefined" for slot in slots):
            return False
        for slot in slots:
            children.remove(slot)
        for child in new.children:
            known = children.by_id.get(child.id)
            if known is not None:
                known.child = child
            elif child.id in fresh:
                children.add(child)
        order = {id: place for place, id in enumerate(wanted)}  # children added by requests: last
        in_order = sorted(
            children.in_start_order(), key=lambda slot: order.get(slot.child.id, len(order))
        )
        children.by_key = {slot.key: slot for slot in in_order}
        return True


def _with_groups(spec: WireSupervisor) -> WireSupervisor:
    children = tuple(group(child, spec) for child in spec.children)
    return msgspec.structs.replace(spec, children=children)
