"""Lets a worker finish its work before it is replaced, while the mailroom holds new messages.

Every hold lives in a `with` block, so it ends however the update ends.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from otp.core.loop.containment import Contained
from otp.core.protocol.frames import CALLS_DONE, MAILBOX_READ, STREAMS_DONE
from otp.spec.diff import Path
from otp.supervisor.replacement import Replacement
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess, ProcessState
from otp.updates.policy import (
    BRIEF_SECONDS,
    WAIT_SECONDS_MAX,
    Mode,
    drain_seconds,
    grace_seconds,
    is_seamless,
)
from otp.updates.steps import Steps, UpdateAborted
from otp.updates.update import Update


class Drainer:
    """Holds messages and drains workers for one update."""

    def __init__(self, update: Update) -> None:
        self._update = update
        self._supervisors = update.supervisors

    @contextlib.contextmanager
    def tracking(self, old: ChildProcess, *, inherits: bool = True) -> Iterator[Replacement]:
        """Follows a process and its successors during the block, then releases any hold.

        With `inherits`, the successor also gets the groups and the messages of the old pid.
        """
        place = self._supervisors.place_of(old)
        assert place is not None

        def is_successor(process: ChildProcess) -> bool:
            # The process belongs to another child, or to another key.
            if process.address != old.address or process.key != old.key:
                return False
            is_same_slot = self._supervisors.place_of(process) == place
            if old.defers_stop:  # a restart of the old process is not the one on trial
                return not is_same_slot
            return is_same_slot or not has_dynamic_children(place[0])  # labels need not be unique

        replacement = Replacement(
            old,
            Contained(is_successor, self._update.fail),
            changed=Contained(self._update.wake_soon, self._update.fail),
            is_seamless=inherits,
        )
        self._update.switchover.begin(replacement)
        try:
            yield replacement
        finally:
            self._update.switchover.end(replacement)

    def await_start(self, replacement: Replacement, *, can_cancel: bool) -> Steps[None]:
        """Waits until the old process serves or has exited, since only then can it drain."""

        def is_settled() -> bool:
            return replacement.has_exited or serves(replacement.old)

        yield from self._update.until(
            lambda: is_settled() or (can_cancel and self._update.cancelled_by), WAIT_SECONDS_MAX
        )
        if can_cancel:
            self._update.check_cancelled()
        if not is_settled():
            state = "starting" if replacement.old.starting else "stopping"
            raise UpdateAborted(
                f"{replacement.old.path} is still {state} after {WAIT_SECONDS_MAX:g} s"
            )

    def drain(
        self, replacement: Replacement, goal: int, seconds: float, *, can_cancel: bool = False
    ) -> Steps[bool]:
        """Waits until the old process reaches the stage `goal`. Returns False if it is late."""

        def is_done() -> bool:
            # A process that has exited or is stopping will drain no further.
            return (
                replacement.stage >= goal or replacement.has_exited or not serves(replacement.old)
            )

        def is_over() -> bool:
            is_cancelled = can_cancel and bool(self._update.cancelled_by)
            return (
                is_done() or is_cancelled or self._update.is_stopped(process_path(replacement.old))
            )

        self._update.switchover.drain(replacement, goal)
        yield from self._update.until(is_over, seconds)
        return is_done()

    def finish(
        self, replacement: Replacement, goal: int, deadline: float, *, in_time: bool
    ) -> Steps[bool]:
        """Drains the lanes, which stay open until now for callbacks. Then nothing gets through."""
        if replacement.old.has_lanes:
            self._update.switchover.take_lanes(replacement)
            rest = max(deadline - self._update.reactor.now(), BRIEF_SECONDS)
            in_time = yield from self.drain(replacement, goal, rest)
        if not in_time:
            yield from self.drain(replacement, MAILBOX_READ, BRIEF_SECONDS)
        return in_time

    def holding_worker(
        self, path: Path, steps: Steps[None], *, mode: Mode = "restart"
    ) -> Steps[None]:
        """Drains a worker, and holds its messages while the steps restart it."""
        old = self._supervisors.process_at(path)
        supervisor = self._supervisors.supervisor_at(path[:-1])
        # Only an actor that is serving has calls to finish and messages to hold.
        if not (old and supervisor and serves(old) and has_messages(old, supervisor)):
            return (yield from steps)
        switchover = self._update.switchover

        def release_early() -> None:  # a worker may need messages to pass its `ready` probe
            # The successor waits for its probe. In a pool, the other members take the messages.
            if (
                replacement.new is not None
                and replacement.new.starts_in_background
                and not supervisor.spec.pool
            ):
                switchover.release(replacement)

        with self.tracking(old, inherits=False) as replacement:
            switchover.hold(replacement)
            goal = STREAMS_DONE if is_seamless(mode) else CALLS_DONE
            seconds = drain_seconds(mode, old.spec)
            if not (yield from self.drain(replacement, goal, seconds)):
                switchover.drain(replacement, MAILBOX_READ)  # which lets no more messages through
            with self._update.on_wake(release_early):
                yield from steps

    def holding_group(self, group: RunningSupervisor, steps: Steps[None]) -> Steps[None]:
        """Drains a pool or a child with keys, and holds its messages while the steps rebuild it."""
        switchover = self._update.switchover
        with switchover.holding_group(group.pid, group.address, group.spec.name or "", group.path):
            begun = self._update.reactor.now()
            for old in reversed(group.processes):  # a front before its shards
                if old.spec.kind != "server" or self._supervisors.place_of(old) is None:
                    continue
                deadline = begun + grace_seconds(old.spec)
                with self.tracking(old, inherits=False) as replacement:
                    yield from self.await_start(replacement, can_cancel=False)
                    rest = max(deadline - self._update.reactor.now(), 0.0)
                    yield from self.drain(replacement, STREAMS_DONE, rest)
            yield from steps


def serves(process: ChildProcess) -> bool:
    """Whether a process is ready, and has neither exited nor been told to stop."""
    return process.state is ProcessState.STARTED and process.wait_status is None


def process_path(process: ChildProcess) -> Path:
    return tuple(process.address.split("/"))


def has_dynamic_children(supervisor: RunningSupervisor) -> bool:
    return supervisor.spec.strategy == "simple_one_for_one" and not supervisor.spec.per_key


def has_messages(process: ChildProcess, supervisor: RunningSupervisor) -> bool:
    """Whether messages must be held for a process. For a shard, its front repeats them."""
    return process.spec.kind == "server" and supervisor.spec.durable is None
