"""Moves the messages, names and state of a worker to its successor.

An update decides when (`otp.updates.replace`), and the mailroom keeps the messages
(`otp.mailroom.held_workers`). Everything else is here, so that it survives the mailroom.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterator

from otp.core.loop.containment import critical
from otp.core.network.transport import ProtocolError
from otp.core.protocol.frames import (
    STATE_BYTES_MAX,
    Alias,
    Control,
    DrainWorker,
    HoldMessages,
    LaneOffered,
    ReleaseMessages,
    StateEnd,
    StatePart,
    StateWanted,
    WorkerDrained,
    YieldLanes,
)
from otp.core.system.linux import is_confined, return_free_memory
from otp.node.links import AddressTable
from otp.node.name_service import NameService
from otp.supervisor.replacement import Replacement, may_read_state
from otp.supervisor.spawner import ChildProcess, ProcessState, Spawner


class Replacements:
    """Holds a worker's messages during an update, and hands them over: see `Switchover`.

    `send` reaches the mailroom. `announce` tells it that a worker of a pool or a key takes calls.
    `series_of` returns the path under which the calls to an address are counted.
    """

    def __init__(
        self,
        node: str,
        spawner: Spawner,
        addresses: AddressTable,
        names: NameService,
        *,
        send: Callable[[Control], bool],
        announce: Callable[[ChildProcess], None],
        series_of: Callable[[str], str],
    ) -> None:
        self._node = node
        self._spawner = spawner
        self._addresses = addresses
        self._names = names
        self._send = send
        self._announce = announce
        self._series_of = series_of
        self._current: list[Replacement] = []
        self._unreleased: dict[Replacement, list[Callable[[], None]]] = {}
        """With the actions that wait for the successor."""
        self._holds: dict[Replacement, HoldMessages] = {}
        self._group_holds: list[HoldMessages] = []

    # ------------------------------------------------------------ for the update

    def begin(self, replacement: Replacement) -> None:
        self._current.append(replacement)
        self._unreleased[replacement] = []

    @critical
    def hold(self, replacement: Replacement) -> None:
        old = replacement.old
        names = self._addresses.addresses(old.pid)
        addresses = [*names, *(f"{name}@{self._node}" for name in _own_names(old) if name in names)]
        if replacement.is_seamless:
            addresses.append(old.pid)
            old.is_draining = True
            self._names.successions.begin(old.pid)
        if old.key is not None:
            child = old.address.rpartition("/")[0]
            addresses += [f"via:{child}:{old.key}", f"via:{child}@{self._node}:{old.key}"]
        series = self._series_of(old.address)
        order = HoldMessages(old.pid, tuple(addresses), old.address, old.path, series)
        self._holds[replacement] = order
        self._send(order)

    @contextlib.contextmanager
    def holding_group(self, pid: str, address: str, name: str, display_path: str) -> Iterator[None]:
        names = [one for one in (address, name) if one]
        addresses = (*names, *(f"{one}@{self._node}" for one in names))
        series = self._series_of(address)
        order = HoldMessages(pid, addresses, address, display_path, series, with_keys=True)
        self._group_holds.append(order)
        self._send(order)
        try:
            yield
        finally:
            self._group_holds.remove(order)
            self._send(ReleaseMessages(pid))

    def drain(self, replacement: Replacement, goal: int) -> None:
        replacement.goal = goal
        replacement.stage = 0
        self._send(DrainWorker(replacement.old.pid, goal))

    def take_lanes(self, replacement: Replacement) -> None:
        old = replacement.old
        if old.control is not None and not replacement.has_exited:
            old.control.accept_fds()
            self._spawner.send(old, YieldLanes())

    def ask_for_state(self, replacement: Replacement) -> None:
        replacement.is_state_asked = True
        self._spawner.send(replacement.old, StateWanted(is_wanted=True))

    @critical
    def release(self, replacement: Replacement) -> None:
        if (waiting := self._unreleased.pop(replacement, None)) is None:
            return
        old = replacement.old
        new = replacement.new
        replacement.goal = 0
        is_leaving = replacement.has_exited or old.is_stop_due
        if replacement.is_state_asked and old.state is ProcessState.STARTED:
            self._spawner.send(old, StateWanted(is_wanted=False))
        if new is not None and (new.stopping or (new.starting and not is_leaving)):
            new = None
        if old.is_stop_due:  # even without a successor, since the next start needs free names
            for name in _own_names(old):
                self._addresses.drop(old.pid, name)
        is_listed = self._names.successions.is_listed(old.pid)
        if new is not None:
            self._move_names(new)
        self._names.successions.end(old.pid, is_replaced=new is not None)
        hold = self._holds.pop(replacement, None)
        serving = new or (old if hold is not None and not is_leaving else None)
        if serving is not None and serving.state is ProcessState.STARTED:
            self._announce(serving)
        if hold is not None:
            self._send(self._release_order(hold, new, is_listed and replacement.is_seamless))
        for action in waiting:
            action()

    def _release_order(
        self, hold: HoldMessages, new: ChildProcess | None, forwards: bool
    ) -> ReleaseMessages:
        if new is None:
            return ReleaseMessages(hold.process)
        lost = {to for to in hold.addresses if self._addresses.whereis(to) in (None, hold.process)}
        return ReleaseMessages(hold.process, new.pid, frozenset(lost), forwards)

    def _move_names(self, new: ChildProcess) -> None:
        """With `start_first`, a restart of the old process may have taken them."""
        for name in _own_names(new):
            holder = self._addresses.whereis(name)
            if holder == new.pid:
                continue
            if holder is not None and self._is_stopping(holder):
                self._addresses.drop(holder, name)
            if self._addresses.register(new.pid, (name,)):
                self._send(Alias(new.pid, name))
                self._send(Alias(new.pid, f"{name}@{self._node}"))

    def _is_stopping(self, pid: str) -> bool:
        processes = self._spawner.processes.values()
        return any(one.pid == pid and one.stopping for one in processes)

    @critical
    def end(self, replacement: Replacement) -> None:
        self.release(replacement)
        self._current.remove(replacement)
        replacement.old.is_draining = False
        # A replacement is part of reference cycles, and a node rarely collects those.
        was_large = len(replacement.parts) + len(replacement.arriving) > 1
        replacement.parts.clear()
        replacement.arriving.clear()
        if was_large:
            return_free_memory()

    # ------------------------------------------------------------ events of processes

    def spawned(self, process: ChildProcess) -> None:
        """Notes a successor."""
        for replacement in self._unreleased:
            if replacement.is_successor(process):
                replacement.new = process
                if replacement.is_seamless:
                    self._names.successions.begin(replacement.old.pid, process.pid)
                replacement.changed()

    def changed(self, process: ChildProcess, *, has_exited: bool = False) -> None:
        """Notes that a process is ready, is being stopped, or has exited."""
        for replacement in self._current:
            if process is replacement.old:
                replacement.has_exited |= has_exited
            elif process is not replacement.new:
                continue
            elif has_exited:
                replacement.new = None
            replacement.changed()

    def drained(self, event: WorkerDrained) -> None:
        """Takes the mailroom's answer to `DrainWorker`."""
        for replacement in self._current:
            if replacement.old.pid == event.process and replacement.goal == event.goal:
                replacement.goal = 0
                replacement.stage = event.goal
                if replacement in self._holds and not replacement.has_exited:
                    self.hold(replacement)  # its last messages may have registered more keys
                replacement.changed()

    def mailroom_started(self) -> None:
        """Repeats the orders that the previous mailroom had."""
        for order in (*self._holds.values(), *self._group_holds):
            self._send(order)
        for replacement in self._current:
            if replacement.goal:
                self._send(DrainWorker(replacement.old.pid, replacement.goal))

    def is_withheld(self, process: ChildProcess) -> bool:
        """Whether a worker must get no calls of its pool, and must not be stopped as idle."""
        is_held = any(process is one.old for one in self._holds)
        return is_held or any(process is one.new for one in self._unreleased)

    def has_drained(self, process: ChildProcess) -> bool:
        """Whether a worker has left its pool for good, and has had its time for the last calls."""
        return any(process is one.old and one.is_seamless for one in self._holds)

    def when_reachable(self, address: str, action: Callable[[], None]) -> None:
        """Calls `action` now, or, if the address is between two processes, when it has one."""
        for replacement, hold in self._holds.items():
            if not replacement.goal and address in hold.addresses:
                self._unreleased[replacement].append(action)
                return
        action()

    def lane_returned(self, process: ChildProcess, lane: LaneOffered) -> None:
        """Keeps a lane for the successor, or for a process that stays after all. Else it closes."""
        if process.control is None or not process.control.fds:
            raise ProtocolError("a lane without a socket")
        fd = process.control.fds.popleft()
        replacement = next((one for one in self._current if one.old is process), None)

        def offer() -> None:
            new = replacement and replacement.new
            if replacement and replacement.is_state_asked and process.state is ProcessState.STARTED:
                new = process
            if new and new.spec.kind == "server" and not is_confined(new.spec):
                new.has_lanes = True
                with contextlib.suppress(OSError):  # too many open files
                    self._spawner.send(new, lane, (fd,))
            os.close(fd)

        if replacement in self._unreleased:
            self._unreleased[replacement].append(offer)
        else:
            offer()

    # ------------------------------------------------------------ the state

    def state_sent(self, process: ChildProcess, message: StatePart | StateEnd) -> None:
        """Keeps what `on_hand_over` has returned. Raises ProtocolError if it is too much."""
        replacement = next((one for one in self._current if one.old is process), None)
        if replacement is None:
            return
        if isinstance(message, StateEnd):
            if not message.problem:
                replacement.parts = replacement.arriving
                replacement.has_state = True
            replacement.arriving = []
            replacement.state_problem = message.problem
            replacement.changed()
        elif sum(map(len, replacement.arriving)) + len(message.data) > STATE_BYTES_MAX:
            raise ProtocolError(f"a state of more than {STATE_BYTES_MAX} bytes")
        else:
            replacement.arriving.append(message.data)

    def state_wanted(self, process: ChildProcess) -> None:
        """Answers a starting worker whose class has the hooks. It may ask only once."""
        if process.has_hooks:
            raise ProtocolError("it has already asked for a state")
        process.has_hooks = True
        replacement = next((one for one in self._current if one.new is process), None)
        if (
            replacement is not None
            and replacement.has_state
            and may_read_state(replacement.old.spec, process.spec)
        ):
            replacement.taken_by = process
            for part in replacement.parts:
                self._spawner.send(process, StatePart(part))
        self._spawner.send(process, StateEnd())


def _own_names(process: ChildProcess) -> list[str]:
    return [name for name in (process.address, process.spec.name) if name]
