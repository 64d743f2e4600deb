"""The process of one copy of a log: connects it with its store and the mailroom."""

from __future__ import annotations

import secrets
import shutil
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NoReturn, TypeVar

from otp.copies.connections import Connections
from otp.copies.copy_requests import (
    CasRecord,
    CheckRecord,
    CopyReady,
    CopyStatus,
    FilesDeleted,
    MoveWriter,
    ReadRecord,
    RegisterCopy,
    ReplaceCopies,
    StartCopy,
    Wake,
)
from otp.copies.failure_detector import POLL_SECONDS, FailureDetector
from otp.copies.log_copy import CopyDismissed, CopyReplaced, CopyStopped, HostEffect, LogCopy
from otp.copies.log_user import Addresses, ErrorMessages
from otp.copies.probe import is_opened_again_soon, refuse_if_fatal
from otp.copies.record_queue import is_redundant
from otp.copies.repair import LogCheck
from otp.copies.store import (
    Fenced,
    Store,
    StoreBusy,
    StoreCorrupt,
    StoreError,
    StoreFull,
    WrongCopy,
)
from otp.copies.store_files import DAMAGED_SUFFIX, quarantine
from otp.core.errors import Stop
from otp.core.messages import NOCONNECTION, Down, Message, NodeLost, NodeUp, Reason, Request
from otp.replication import events as r
from otp.replication.messages import Append, Join, WholeLogMessage
from otp.replication.writer import WriterMachine
from otp.worker.gen_server import From, GenServer

T = TypeVar("T")

RECORD_SECONDS_MAX = 60.0
"""Timeout of a request to the record store. After a failure, many copies wait for their turn."""


class PollDue(Message, frozen=True, tag="LookDue"):
    """Timer message for the periodic checks of a copy."""


_Monitored = Down | NodeUp | NodeLost
CopyNotice = Wake | PollDue | FilesDeleted | CheckRecord | ReplaceCopies | MoveWriter | _Monitored
"""The messages that a copy gets from its timers, its manager and its monitors."""


class CopyServer(GenServer):
    """The process of a copy, and its `CopyHost`. Any copy may become the writer.

    A subclass opens the store, creates the copy, passes it to `attach`, and handles the calls. The
    handlers of this class need an attached copy. An idle copy has no timer unless the subclass asks
    for one, since a node may have hundreds.
    """

    _is_check_due = False  # `CheckRecord` came while an older answer was on its way

    def __init__(self, key: str, addresses: Addresses) -> None:
        self.key = key
        self._addresses = addresses
        self._failure_detector: FailureDetector | None = None
        self._files_restored = True  # False after a failed attempt
        self._tick: int | None = None  # the timer of the next `Tick`, which comes at this time
        self._tick_at = float("inf")
        self._asked: list[Any] = []  # requests to the record store without an answer
        self._connections = Connections(self, key, self.address_on)
        self._watched: int | None = None  # the monitor of the writer
        self._watched_node = ""
        self._silent: dict[int, str] = {}  # monitors of silent followers, and their nodes

    def open_store(
        self,
        folder: Path,
        error_messages: ErrorMessages,
        *,
        sync: bool,
        report: Callable[[str], None],
    ) -> Store:
        """Opens the log in a folder. A damaged log is reported and replaced by a new one (R8)."""
        try:
            return self._open_log(folder, error_messages, sync=sync)
        except (StoreCorrupt, WrongCopy) as error:
            report(str(error))
            quarantine(str(folder))
            return Store(folder, key=self.key, error_messages=error_messages, sync=sync)

    def _open_log(self, folder: Path, error_messages: ErrorMessages, *, sync: bool) -> Store:
        """Opens the log as it is. After a quick restart, it first probes for damaged pages."""
        if is_opened_again_soon(folder):
            refuse_if_fatal(folder, self.key, error_messages, time.sleep)
        return Store(folder, key=self.key, error_messages=error_messages, sync=sync)

    def attach(self, copy: LogCopy, *, check_share: float) -> None:
        """Starts running a copy. Checking its log for damage may use `check_share` of one core."""
        self.copy = copy
        self.store = copy.store
        self.log_check = LogCheck(copy.store, check_share)
        self._damaged = self.store.path + DAMAGED_SUFFIX  # the copy before, if it was damaged
        self.cast(f"{self._addresses.manager}@{self.node}", CopyReady(self.key))
        self._tick_after(0)

    def start_polling(self, *, writer_timeout: float | None) -> None:
        """Starts the timer of `_poll`. A writer that is silent for `writer_timeout` is replaced."""
        if writer_timeout is not None:
            self._failure_detector = FailureDetector(
                self, self.copy, writer_timeout, address_on=self.address_on, log=self.log
            )
        self.send_after(POLL_SECONDS, PollDue())

    def _poll(self) -> float:
        """Runs the periodic checks, and returns the seconds until the next round."""
        if self._failure_detector is not None:
            self._failure_detector.poll()
        return POLL_SECONDS

    def address_on(self, node: str) -> str:
        """Returns the address of this log's copy on a node."""
        return self._addresses.copy(self.key, node)

    def new_owner(self) -> str:
        """Returns a text that no other process ever had: the `owner` of the copy."""
        return f"{self.pid}:{secrets.token_hex(8)}"

    # ------------------------------------------------------------ messages

    def handle_cast(self, message: WholeLogMessage) -> None:
        """A subclass whose log is trimmed accepts `AnyCopyMessage` instead."""
        self.copy.take(message)

    def handle_info(self, message: CopyNotice) -> None:
        match message:
            case Wake():
                self._tick = None
                self._tick_at = float("inf")
                self.copy.take(r.Tick())
            case PollDue():
                self.send_after(self._guard(self._poll), message)
            case FilesDeleted():
                self._restore_files()
            case CheckRecord():
                self._check_record()
            case ReplaceCopies(members, version):
                self.copy.take(r.ChangeMembers(members, version))
            case MoveWriter(node):
                self.copy.take(r.HandOverTo(node))
            case Down(ref) if ref == self._watched:
                self.copy.take(r.CopyDown(self._watched_node))
            case Down(ref, _, reason) if ref in self._silent:
                node = self._silent.pop(ref)
                if reason == NOCONNECTION:
                    self._node_lost(node)
            case NodeLost(node):
                self._node_lost(node)
            case NodeUp(node):
                self.copy.take(r.NodeChanged(node, unreachable=False))

    def _watch_node(self, node: str) -> None:
        """Monitors a node. `Down` comes if it is already unreachable, and `NodeUp` after that."""
        if node not in self._silent.values():
            self.monitor_nodes()
            self._silent[self.monitor(self.address_on(node))] = node

    def _node_lost(self, node: str) -> None:
        self._connections.close(node)
        self.copy.take(r.NodeChanged(node, unreachable=True))

    def handle_drained(self) -> None:
        """Processes all received messages in one step: one save, one frame to each copy."""
        refilling = not self.store.state().voter
        self._guard(partial(self.copy.step, time.monotonic()))

        if isinstance(machine := self.copy.machine, WriterMachine):
            machine.save_seconds = self.store.save_seconds
        if refilling and self.store.state().voter:
            shutil.rmtree(self._damaged, ignore_errors=True)

        if self.copy.busy:
            self._tick_after(self.copy.tick_seconds)

    def _tick_after(self, seconds: float) -> None:
        """Sets the timer, unless it ends earlier."""
        at = time.monotonic() + seconds
        if at < self._tick_at:
            if self._tick is not None:
                self.cancel_timer(self._tick)
            self._tick = self.send_after(seconds, Wake())
            self._tick_at = at

    def terminate(self, reason: Reason) -> None:
        self.store.close()

    # ------------------------------------------------------------ the end

    def _guard(self, action: Callable[[], T]) -> T:
        """Runs a part of the copy, and exits in order if the copy cannot go on."""
        try:
            return action()
        except CopyStopped as stopped:
            raise Stop(f"stopped: {stopped}") from None
        except CopyDismissed as error:
            self._discard_copy(error)
            raise Stop("normal") from None
        except (StoreCorrupt, CopyReplaced, StoreFull, Fenced) as error:
            self._discard_copy(error)
            self._exit_with(error)

    def _discard_copy(self, error: Exception) -> None:
        """Deletes a copy that is not needed. Moves a wrong one aside, so it is refilled (R8)."""
        if isinstance(error, CopyDismissed):
            self.store.close()
            shutil.rmtree(self.store.path, ignore_errors=True)
        elif isinstance(error, StoreCorrupt | CopyReplaced):
            self.store.close()
            quarantine(self.store.path)

    def _exit_with(self, error: Exception) -> NoReturn:
        """Exits with one line of explanation, since the error is not a bug: no traceback."""
        self.log(str(error))
        self.copy.commands.stop(str(error))
        raise Stop(str(error)) from error

    def _restore_files(self) -> None:
        """Writes the files of the copy again if somebody has deleted them."""
        try:
            if self.store.restore_files():
                self._files_restored = True
                self.log(f"the files in {self.store.path} were deleted; restored them")
        except StoreBusy as error:
            self._exit_with(error)
        except (StoreError, OSError) as error:  # the open database still works: try again
            if self._files_restored:
                self.log(f"deleted files cannot be restored: {error}")
            self._files_restored = False

    # ------------------------------------------------------------ requests

    def _status(self) -> CopyStatus:
        state, machine = self.store.state(), self.copy.machine
        last = state.last
        return CopyStatus(
            self.copy.role,
            self.node,
            machine.phase,
            state.promised,
            last.position,
            state.commit,
            last.hash.hex(),
        )

    # ------------------------------------------------------------ for LogCopy: see `CopyHost`

    def perform(self, effect: HostEffect) -> None:
        match effect:
            case r.Send(to, message):
                self._connections.send(to, message)
                if self.store.is_synced and isinstance(message, Append):
                    self._process.outgoing.write()  # R1: or it would wait for the own disk
            case r.GetRecord():
                self._ask_records(ReadRecord(self.key), r.RecordRead)
            case r.RegisterIncarnation(before):
                register = RegisterCopy(self.key, self.copy.node, before)
                self._ask_records(register, lambda answer: r.Registered(before, *answer))
            case r.SwapRecord(expected, record):
                # Replaced or not, the state machine needs only the current record.
                swap = CasRecord(self.key, expected, record)
                self._ask_records(swap, lambda answer: r.RecordRead(answer[1]))
            case r.ReadJournal(join):
                self._read_journal(join)
            case r.Watch(node):
                if self._watched is not None:
                    self.demonitor(self._watched)
                self._watched = self.monitor(self.address_on(node))
                self._watched_node = node
            case r.WatchNode(node):
                self._watch_node(node)
            case r.StartCopies(nodes):
                for node in nodes:
                    self.cast(f"{self._addresses.manager}@{node}", StartCopy(self.key))

    def _read_journal(self, join: Join) -> None:
        """Asks for the log that this node has saved elsewhere (R16). By default there is none."""

    def _check_record(self) -> None:
        """Reads the record, as soon as the read would not be left out as redundant."""
        self._is_check_due = bool(self._asked)
        self.perform(r.GetRecord())

    def _ask_records(self, request: Request[T], as_input: Callable[[T], r.WriterInput]) -> None:
        """Sends a request to the record store, unless an answer on its way will do.

        The state machine repeats its requests. If the store got them all, it would become slower
        the longer its queue is, and answer only requests that have timed out.
        """

        def answered(answer: T, error: Exception | None) -> None:
            self._asked.remove(request)
            if error is None:
                self.copy.take(as_input(answer))
            if self._is_check_due:
                self._check_record()

        if not is_redundant(request, self._asked):
            self._asked.append(request)
            to = self._addresses.coordination
            self.send_request(to, request, answered, timeout=RECORD_SECONDS_MAX)

    def pass_on(self, sender: From[Any], node: str) -> None:
        sender.pass_on(self.address_on(node))

    def log(self, text: str) -> None:
        print(f"{self.key} on {self.node}: {text}", file=sys.stderr)

    def clock_ms(self) -> int:
        return time.time_ns() // 1_000_000
