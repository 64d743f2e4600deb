"""Replaces a process of any kind without losing its messages or its state.

    stop_first:   hold, drain, stop the old process, start the new one, release
    start_first:  start the new one, hold, drain calls, release, drain streams, stop the old one

Every hold lives in a `with` block, so it ends however the steps end. The caller chooses the code of
the next start: this module knows nothing about releases.
"""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property, partial
from typing import Any

import msgspec
from msgspec.structs import replace

from otp.core.frames import CALLS_DONE, MAILBOX_READ, STREAMS_DONE, Failure, Shutdown
from otp.core.messages import Reason
from otp.core.requests import StopChild
from otp.core.tree import WireChild
from otp.spec.diff import Path
from otp.supervisor import events as e
from otp.supervisor.replacement import Replacement
from otp.supervisor.spawner import ChildProcess
from otp.supervisor.supervisor import Respond, RunningSupervisor
from otp.updates.shard_guard import ShardGuard
from otp.updates.update import (
    Ended,
    Steps,
    Update,
    error_word,
    options_of,
    serves,
    start_error,
)

PARALLEL_MAX = 8
"""How many keys are replaced at a time. With more, each key's callers would wait longer."""
WAIT_SECONDS_MAX = 600.0
"""The time for draining with `shutdown: infinity`, and for a start without a `ready` probe."""
BRIEF_SECONDS = 0.25
"""The time for draining in a plain restart, which is often meant to get rid of a stuck worker.
Also the time with `shutdown: brutal_kill`, and for reading the last messages after a late drain."""


def _nothing(old: ChildProcess) -> None:
    return None


class NewCode(msgspec.Struct, frozen=True):
    """The caller's part of a swap. Each function gets the old process."""

    switch: Callable[[ChildProcess], None] = _nothing
    """Makes the next start of this child use the new code."""
    revert: Callable[[ChildProcess], None] = _nothing
    """Undoes `switch`, because the new process has not started."""
    hands_over: bool = False
    spec: Callable[[ChildProcess], WireChild | None] = _nothing
    """Returns the spec for the new process, unless it is the child's current one."""
    can_cancel: bool = False
    """Cancelling the update interrupts the drain or the start. An undo must not set this."""
    can_go_back: bool = True
    """Otherwise, the supervisor keeps trying the new code after a failed start."""


class Swapped(msgspec.Struct, frozen=True):
    """The result of a swap. `new` is None if the child has ended, or needs no process."""

    old: ChildProcess
    new: ChildProcess | None = None
    handed_over: bool = False
    warning: str = ""


class SwapUpdate(Update):
    """The base of updates that replace running workers."""

    @cached_property
    def _watchers(self) -> dict[Callable[[], None], None]:
        return {}

    @cached_property
    def _guard(self) -> ShardGuard:
        def waiting(path: Path) -> None:
            if (self.info.child, self.info.phase) != (self._shown(path), "waiting"):
                self._enter(path, "waiting")

        return ShardGuard(self._supervisors, self._spawner.run_dir, waiting)

    def _interrupt(self) -> None:
        """Ends a wait of the guard if the update was cancelled, or the node stops."""
        self._check_wanted(())
        self._check_cancelled()

    def cancel(self, by: str, stopped: Path | None = None) -> None:
        super().cancel(by, stopped)
        self._wake_soon()

    # ------------------------------------------------------------ one process

    def _swap(self, old: ChildProcess, code: NewCode) -> Steps[Swapped]:
        """Replaces a process. If the new one fails, starts the old code and raises `Ended`."""

        def interrupt() -> None:
            self._check_wanted(_path(old))
            if code.can_cancel:
                self._check_cancelled()

        return self._guard.replacing({_path(old): None}, self._swap_now(old, code), interrupt)

    def _swap_now(self, old: ChildProcess, code: NewCode) -> Steps[Swapped]:
        if (place := self._supervisors.place_of(old)) is None:
            return Swapped(old)
        supervisor, key = place
        with self._replacing(old) as one:
            yield from self._await_start(one, code)
            if one.has_exited:
                return Swapped(old)
            self._check_wanted(_path(old))
            request = _request(old, supervisor, key, code.spec(old))
            try:
                if not _has_messages(old, supervisor):
                    in_time = yield from self._swap_plainly(one, request, code)
                elif request.start_first:
                    in_time = yield from self._start_first(one, request, code)
                else:
                    in_time = yield from self._stop_first(one, request, code)
            finally:
                self._supervisors.replacer.release(one)
                self._spawner.stop_deferred(old)
            if request.start_first:
                yield from self._ask(_path(old), e.AwaitStop(request.id))
            is_taken = one.new is not None and one.taken_by is one.new
            return Swapped(old, one.new, is_taken, _warning(one, code, in_time=in_time))

    def _await_start(self, one: Replacement, code: NewCode) -> Steps[None]:
        def is_settled() -> bool:
            return one.has_exited or serves(one.old)

        yield from self._until(lambda: is_settled() or self._gives_up(code), WAIT_SECONDS_MAX)
        if self._gives_up(code):
            self._check_cancelled()
        if not is_settled():
            state = "starting" if one.old.starting else "stopping"
            raise Ended(f"{one.old.path} is still {state} after {WAIT_SECONDS_MAX:g} s")

    def _swap_plainly(
        self, one: Replacement, request: e.ReplaceChild, code: NewCode
    ) -> Steps[bool]:
        yield from self._start_successor(one, request, code)
        return True

    def _stop_first(self, one: Replacement, request: e.ReplaceChild, code: NewCode) -> Steps[bool]:
        """Returns whether the old process has drained in time."""
        old = one.old
        path = _path(old)
        seconds = _drain_seconds(old)
        deadline = self._reactor.now() + seconds
        self._enter(path, "stopping", seconds)
        self._supervisors.replacer.hold(one)
        in_time = yield from self._drain(one, STREAMS_DONE, seconds, code)
        if self._gives_up(code):
            self._check_cancelled()
        in_time = yield from self._finish_drain(one, STREAMS_DONE, deadline, in_time=in_time)
        self._check_wanted(path)
        if not serves(old):  # it has crashed, or somebody else is stopping it
            yield from self._until(lambda: one.has_exited, WAIT_SECONDS_MAX)
            if not self._comes_back(old, request):
                return True
        old.last_order = Shutdown(hands_over=code.hands_over, is_overdue=not in_time)
        yield from self._start_successor(one, request, code)
        return in_time

    def _start_first(self, one: Replacement, request: e.ReplaceChild, code: NewCode) -> Steps[bool]:
        """Returns whether the old process has drained in time."""
        old = one.old
        old.defers_stop = True
        yield from self._start_successor(one, request, code)
        seconds = _drain_seconds(old)
        deadline = self._reactor.now() + seconds
        self._enter(_path(old), "stopping the old one", seconds)
        self._supervisors.replacer.hold(one)
        in_time = yield from self._drain(one, CALLS_DONE, seconds)
        yield from self._finish_drain(one, CALLS_DONE, deadline, in_time=in_time)
        self._supervisors.replacer.release(one)
        rest = max(deadline - self._reactor.now(), BRIEF_SECONDS)
        return (yield from self._drain(one, STREAMS_DONE, rest))

    def _drain(
        self, one: Replacement, goal: int, seconds: float, code: NewCode | None = None
    ) -> Steps[bool]:
        """Returns False if the old process is still at work after this time."""

        def is_done() -> bool:
            return one.stage >= goal or one.has_exited or not serves(one.old)

        def is_over() -> bool:
            is_cancelled = code is not None and self._gives_up(code)
            return is_done() or is_cancelled or self._is_stopped(_path(one.old))

        self._supervisors.replacer.drain(one, goal)
        yield from self._until(is_over, seconds)
        return is_done()

    def _finish_drain(
        self, one: Replacement, goal: int, deadline: float, *, in_time: bool
    ) -> Steps[bool]:
        """Drains the lanes, which stay open until now for callbacks. Then nothing gets through."""
        if one.old.has_lanes:
            self._supervisors.replacer.take_lanes(one)
            rest = max(deadline - self._reactor.now(), BRIEF_SECONDS)
            in_time = yield from self._drain(one, goal, rest)
        if not in_time:
            yield from self._drain(one, MAILBOX_READ, BRIEF_SECONDS)
        return in_time

    def _comes_back(self, old: ChildProcess, request: e.ReplaceChild) -> bool:
        """Whether the supervisor restarts a child whose process has exited by itself."""
        supervisor = self._find(_path(old)[:-1])
        if old.key is not None or supervisor is None or supervisor.machine.stopping:
            return False
        return supervisor.machine.upcoming(request.id) is not None

    # ------------------------------------------------------------ the next process

    def _start_successor(
        self, one: Replacement, request: e.ReplaceChild, code: NewCode
    ) -> Steps[None]:
        old = one.old
        path = _path(old)
        seconds = request.stable_for
        self._enter(path, "on trial" if seconds else "starting", seconds, waits=True)
        if old.key is not None:
            yield from self._ask(path, StopChild(old.pid))
        code.switch(old)
        try:
            failure = yield from self._start(one, request, code)
        except Ended:
            code.revert(old)
            if request.key and not self._comes_back(old, request):
                return  # dynamic children come and go, which is no fault of the new code
            raise
        if failure is None:
            return
        code.revert(old)
        whose = "" if old.key is None else f" the key {self._supervisors.key_at(old.path)!r}"
        problem = f"{old.path} did not start{whose}: {start_problem(failure)}"
        if not code.can_go_back:
            yield from self._start(one, replace(request, if_failed="resume"))
        elif not request.start_first:
            self._enter(path, "rolling back")
            problem += yield from self._restore(one, request, code)
        if self._gives_up(code):
            self._check_cancelled()
        raise Ended(problem)

    def _restore(self, one: Replacement, tried: e.ReplaceChild, code: NewCode) -> Steps[str]:
        """Starts the old code again. Returns what the error has to add."""
        request = replace(tried, run=None)
        if one.has_state:
            if (failure := (yield from self._start(one, request))) is None:
                return ""
            one.has_state = False  # running without it is better than not running
            one.state_problem = f"the old code did not take it back: {start_problem(failure)}"
        elif one.old.key is not None:
            return ""  # its next message starts it
        if failure := (yield from self._start(one, replace(request, if_failed="resume"))):
            return f"; its previous version did not start either: {start_problem(failure)}"
        warning = _warning(one, code, in_time=True)
        return warning and f"; {warning}"

    def _start(
        self, one: Replacement, request: e.ReplaceChild, code: NewCode | None = None
    ) -> Steps[Failure | None]:
        """Starts one successor, and ends its start if it hangs or is no longer wanted."""
        path = _path(one.old)
        key = one.old.key

        def interrupt() -> None:
            new = one.new
            if code and self._gives_up(code) and new and new.starting:
                self._spawner.stop_for(new, Reason("killed", "the update was cancelled"))

        def time_out() -> None:
            new = one.new
            if new and new.starting and not (new.spec.health and new.spec.health.ready):
                text = f"it was still starting after {WAIT_SECONDS_MAX:g} s"
                self._spawner.kill_late(new, Reason("killed", text))

        self._watchers[interrupt] = None
        timer = self._reactor.after(_drain_seconds(one.old) + WAIT_SECONDS_MAX, time_out)
        try:
            if key is None:
                answer = yield from self._try(path, request)
            else:
                self._check_wanted(path)
                child = "/".join(path[:-1])
                answer = yield lambda then: self._supervisors.start_key(child, key, then, path[-1])
                self._check_wanted(path)
        finally:
            timer.cancel()
            del self._watchers[interrupt]
        has_failed = isinstance(answer, Failure) and error_word(answer) == "start_failed"
        return answer if has_failed else None

    def _gives_up(self, code: NewCode) -> bool:
        return code.can_cancel and bool(self._cancelled)

    # ------------------------------------------------------------ many processes

    def _swap_all(
        self, olds: Sequence[ChildProcess], code: NewCode, each: Callable[[Swapped], None]
    ) -> Steps[None]:
        """Replaces keys in parallel. After a failure, only the swaps that have begun go on."""
        todo = deque(olds)
        failures: list[Ended] = []

        def one_by_one() -> Steps[None]:
            try:
                while todo and not failures:
                    each((yield from self._swap(todo.popleft(), code)))
            except Ended as ended:
                failures.append(ended)

        yield lambda resume: _run_together([one_by_one() for _ in range(PARALLEL_MAX)], resume)
        if failures:
            raise failures[0]

    # ------------------------------------------------------------ restarts and reloads

    def _holding(self, path: Path, steps: Steps[None]) -> Steps[None]:
        """Holds the messages of a worker during steps that restart it in the ordinary way."""
        return self._holding_worker(path, steps, is_patient=False)

    def _holding_worker(self, path: Path, steps: Steps[None], *, is_patient: bool) -> Steps[None]:
        old = self._process(path)
        supervisor = self._find(path[:-1])
        if not (old and supervisor and serves(old) and _has_messages(old, supervisor)):
            return (yield from steps)
        replacer = self._supervisors.replacer

        def release_early() -> None:  # a worker may need messages to pass its `ready` probe
            if one.new is not None and one.new.starts_in_background and not supervisor.spec.pool:
                replacer.release(one)

        with self._replacing(old, is_seamless=False) as one:
            replacer.hold(one)
            goal = STREAMS_DONE if is_patient else CALLS_DONE
            seconds = _drain_seconds(old) if is_patient else BRIEF_SECONDS
            if not (yield from self._drain(one, goal, seconds)):
                replacer.drain(one, MAILBOX_READ)  # which lets no more messages through
            self._watchers[release_early] = None
            try:
                yield from steps
            finally:
                del self._watchers[release_early]

    def _holding_group(self, group: RunningSupervisor, steps: Steps[None]) -> Steps[None]:
        """Drains a pool or a child with keys, and holds its messages while the steps rebuild it."""
        replacer = self._supervisors.replacer
        with replacer.holding_group(group.pid, group.address, group.spec.name or "", group.path):
            begun = self._reactor.now()
            for old in reversed(list(group.processes.values())):  # a front before its shards
                if old.spec.kind != "server" or self._supervisors.place_of(old) is None:
                    continue
                deadline = begun + _drain_seconds(old)
                with self._replacing(old, is_seamless=False) as one:
                    yield from self._await_start(one, NewCode())
                    rest = max(deadline - self._reactor.now(), 0.0)
                    yield from self._drain(one, STREAMS_DONE, rest)
            yield from steps

    # ------------------------------------------------------------ waiting

    @contextlib.contextmanager
    def _replacing(self, old: ChildProcess, *, is_seamless: bool = True) -> Iterator[Replacement]:
        place = self._supervisors.place_of(old)
        assert place is not None

        def is_successor(process: ChildProcess) -> bool:
            if process.address != old.address or process.key != old.key:
                return False
            is_same_slot = self._supervisors.place_of(process) == place
            if old.defers_stop:  # a restart of the old process is not the one on trial
                return not is_same_slot
            return is_same_slot or not _is_dynamic(place[0])  # labels need not be unique

        one = Replacement(old, is_successor, self._wake_soon, is_seamless)
        self._supervisors.replacer.begin(one)
        try:
            yield one
        finally:
            self._supervisors.replacer.end(one)

    def _until(self, is_over: Callable[[], bool], seconds: float) -> Steps[None]:
        """Waits for news about a replacement. Unlike `_sleep`, it works in parallel steps."""

        def begin(resume: Respond) -> None:
            def end() -> None:
                timer.cancel()
                del self._watchers[look]
                resume(None)

            def look() -> None:
                if is_over():
                    end()

            timer = self._reactor.after(seconds, end)
            self._watchers[look] = None

        if not is_over():
            yield begin

    def _wake_soon(self) -> None:
        # Not at once: the supervisor has yet to handle the start or the exit.
        self._reactor.at_end_of_round(self._wake)

    def _wake(self) -> None:
        for watcher in list(self._watchers):
            if watcher in self._watchers:
                watcher()


def _run_together(courses: list[Steps[None]], done: Respond) -> None:
    """Runs several courses of steps side by side. Calls `done` after the last one."""
    running = set(courses)
    answers: deque[tuple[Steps[None], Any]] = deque()

    def resume(course: Steps[None], answer: Any) -> None:
        answers.append((course, answer))
        if len(answers) > 1:
            return  # it has arrived during a step, so the loop below is running
        while answers:
            course, answer = answers[0]
            try:
                begin = course.send(answer)
            except StopIteration:
                running.remove(course)
            else:
                begin(partial(resume, course))
            answers.popleft()
        if not running:
            done(None)

    for course in courses:
        resume(course, None)


def start_problem(failure: Failure) -> str:
    return start_error(failure).removeprefix("crash: ")


def _path(process: ChildProcess) -> Path:
    return tuple(process.address.split("/"))


def _is_dynamic(supervisor: RunningSupervisor) -> bool:
    return supervisor.spec.strategy == "simple_one_for_one" and not supervisor.spec.per_key


def _has_messages(process: ChildProcess, supervisor: RunningSupervisor) -> bool:
    """Shards need no hold, because their front repeats calls."""
    return process.spec.kind == "server" and supervisor.spec.durable is None


def _drain_seconds(process: ChildProcess) -> float:
    shutdown = process.spec.shutdown
    if isinstance(shutdown, str):
        return WAIT_SECONDS_MAX if shutdown == "infinity" else BRIEF_SECONDS
    return float(shutdown)


def _request(
    old: ChildProcess, supervisor: RunningSupervisor, key: int, run: WireChild | None
) -> e.ReplaceChild:
    id = _path(old)[-1]
    current = supervisor.machine.spec_of(id) or old.spec
    spec = run or current
    options = options_of(spec, supervisor)
    if old.spec.kind == "program":
        has_same_socket = getattr(spec, "socket", "") == getattr(current, "socket", "")
        start_first = options.order == "start_first" and has_same_socket
    else:  # a worker does not inherit the order, and a state can only follow a stop
        is_wanted = spec.update is not None and spec.update.order == "start_first"
        start_first = is_wanted and not old.has_hooks
    start_first &= supervisor.spec.strategy != "simple_one_for_one" and not supervisor.spec.durable
    return e.ReplaceChild(
        id,
        run=run,
        start_first=start_first,
        stable_for=options.stable_for or 0.0,
        if_failed="again",
        may_finish=not start_first and id in supervisor.recurring,
        key=key if _is_dynamic(supervisor) else 0,
    )


def _warning(one: Replacement, code: NewCode, *, in_time: bool) -> str:
    old = one.old
    problems = []
    if not in_time:
        seconds = _drain_seconds(old)
        problems.append(f"was still busy after {seconds:g} s (shutdown), so it was told to stop")
    if code.hands_over and old.has_hooks and one.new is not None and one.taken_by is not one.new:
        why = "it exited before on_hand_over had finished"
        if one.has_state:
            why = "the new class does not define both on_hand_over and on_take_over"
        problems.append(f"lost its state: {one.state_problem or why}")
    return f"{old.path} {', and '.join(problems)}" if problems else ""
