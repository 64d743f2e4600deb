"""The process of each node that serves the record store.

It notices changes of other nodes, and notifies the manager of its node, which knows all records.
Without the store, writers continue; take-overs, moves and new logs wait.

It uses an SQLite file directly. Requests to a remote store pass through a `RecordQueue`, and each
transaction runs in a thread, so that this process never waits for a far store on their behalf.
"""

from __future__ import annotations

import math
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, ClassVar, cast

from msgspec.structs import replace

from otp.copies.copy_requests import (
    CasRecord,
    ChangeNodes,
    Changes,
    GetChanges,
    ReadRecord,
    RecordsChanged,
    RegisterCopy,
    Wake,
)
from otp.copies.log_user import PLAIN, ErrorMessages
from otp.copies.record_queue import (
    KEYS_MAX,
    RACES_MAX,
    WAITING_MAX,
    Answer,
    Forward,
    Outcome,
    RecordQueue,
    Stored,
    StoreRequest,
    Swap,
    TooManyRaces,
    Transaction,
    Waiter,
)
from otp.copies.records import (
    BadRecord,
    CoordinationError,
    Records,
    RemoteRecords,
    SqliteRecords,
    check_change,
)
from otp.copies.store_watch import StoreWatch
from otp.core.errors import Overloaded
from otp.core.imports.late_imports import InstallationChanged
from otp.core.messages import Message, Reason
from otp.core.system import extras
from otp.replication.messages import Record
from otp.spec.etcd import EtcdOptions
from otp.telemetry.durable_health import StoreHealth
from otp.worker.gen_server import From, GenServer, NoReply
from otp.worker.rights import Rights, Senders, grant

RecordRequest = ReadRecord | CasRecord | RegisterCopy | GetChanges | ChangeNodes


class QueueDue(Message, frozen=True):
    """A coordinator to itself: a transaction has ended, or a request has waited long enough."""


def open_records(
    store: str | EtcdOptions, *, error_messages: ErrorMessages = PLAIN, allow_tmpfs: bool = False
) -> Records:
    """Opens the record store: the path of an SQLite file for one machine, or etcd for several.

    Does not wait for etcd. Raises `CoordinationError` if the file cannot be used, or if the package
    for etcd is missing. For tests, `allow_tmpfs=True` allows a file in RAM.
    """
    if isinstance(store, str):
        return SqliteRecords(store, error_messages=error_messages, allow_tmpfs=allow_tmpfs)
    try:
        from otp.copies.etcd import EtcdRecords  # it needs 48 MB: no other process loads it
    except InstallationChanged:
        raise
    except ImportError as error:
        remedy = f"install the extra `etcd`: {extras.install_command('etcd')}"
        raise CoordinationError("etcd", str(error), remedy) from error
    return EtcdRecords(store, error_messages)


class Coordinator(GenServer):
    """The process that serves the record store on its node. `manager` is an address.

    `CoordinationError` and `BadRecord` are raised at the caller, and the process continues.
    With `watches`, it rarely looks at an SQLite file that nobody writes to: see `StoreWatch`.
    """

    refuses = (CoordinationError, BadRecord)
    _otp_rights: ClassVar[Rights] = grant(Senders.NODES, RecordRequest)

    def __init__(
        self,
        store: str | EtcdOptions | Records,
        *,
        manager: str,
        error_messages: ErrorMessages = PLAIN,
        allow_tmpfs: bool = False,
        watches: bool = False,
    ) -> None:
        self._manager, self._without_store = manager, error_messages.without_store
        self.records = (
            open_records(store, error_messages=error_messages, allow_tmpfs=allow_tmpfs)
            if isinstance(store, str | EtcdOptions)
            else store
        )
        self.store_error: CoordinationError | None = None
        """Why the store was not available at the last look."""
        self.reported_error = ""
        """The last error of the store, until it works again."""
        self.known: Changes | None = None
        """Version and nodes of the last read, until something changes. It has no records."""
        self._changes_noticed = 0
        self._queue: RecordQueue | None = None
        if isinstance(self.records, RemoteRecords):  # SQLite has no network, so needs no queue
            self._queue = RecordQueue(self.node, self.records.slots)
        self._ended = deque[tuple[Transaction, Outcome | Exception]]()  # threads append to it
        self._queue_timer: int | None = None
        self._watch: StoreWatch | None = None
        if watches and isinstance(store, str):
            with suppress(OSError):  # then it always looks as often as during changes
                self._watch = StoreWatch(store, self._wake, time.monotonic())
        self._poll_store()
        self._poll_timer = self.send_after(self.records.poll_seconds, Wake())

    def _wake(self) -> None:
        self.send(self.pid, Wake())

    def _poll_store(self) -> bool:
        """Returns whether other nodes have changed anything."""
        try:
            changed = self.records.changed_by_others()
        except CoordinationError as error:
            self.store_error = error
            self._report(error)
            return False
        if changed:
            self._forget_changes()
        if self.store_error is not None:
            self.store_error = None
            self._report(None)
        return changed

    def _forget_changes(self) -> None:
        self.known = None
        self._changes_noticed += 1

    def _report(self, store_error: CoordinationError | None) -> None:
        """Logs an error, but only the first one until the store works again."""
        if bool(self.reported_error) != (store_error is not None):
            back = "the record store is available again"
            text = f"{store_error}. {self._without_store}" if store_error else back
            print(f"{self.node}: {text}", file=sys.stderr)
        self.reported_error = "" if store_error is None else str(store_error)

    def check_store(self) -> StoreHealth:
        """Finds out whether a takeover could change a record now."""
        store_error = self.store_error
        if store_error is None:
            try:
                self.records.check_writable()
            except CoordinationError as error:
                store_error = error
        return (
            StoreHealth(str(store_error), store_error.is_damaged) if store_error else StoreHealth()
        )

    def handle_call(self, request: RecordRequest, sender: From[Any]) -> Any:
        if self.store_error is not None:  # at once: each caller would wait for the same timeout
            raise CoordinationError(*self.store_error.args)
        known = self.known
        match request:
            case GetChanges(since, noticed=True) if known is not None and since >= known.version:
                return replace(known, version=since)
            case CasRecord(key, expected, record):
                check_change(key, expected, record)

        if self._queue is None or isinstance(request, ChangeNodes):
            return self._ask_directly(request)
        if self._queue.is_full:
            sender.overloaded(f"{WAITING_MAX} requests are waiting for a slow record store")
        else:
            self.ask_store(request, partial(self._reply, sender))
        return NoReply

    def _reply(self, sender: From[Any], answer: Any) -> None:
        if isinstance(answer, CoordinationError):
            sender.refuse(self.error_for_caller(answer))
        else:
            sender.reply(answer)

    def error_for_caller(self, error: CoordinationError) -> CoordinationError:
        """Returns an error of the store in the class that callers expect."""
        return CoordinationError(*error.args)

    def ask_store(self, request: StoreRequest, then: Callable[[Any], None]) -> None:
        """Calls `then` with the answer or a `CoordinationError`: later, if the store is remote."""
        if self._queue is not None:
            finish = partial(self._finish, request, self._changes_noticed, then)
            self._queue.add(request, finish, time.monotonic())
            self._run_queue()
            return
        try:
            answer = self._ask_directly(request)
        except CoordinationError as error:
            answer = error
        then(answer)

    def create_records(self, records: dict[str, Record]) -> None:
        """Creates those of the records that do not exist, and waits for it."""
        if not isinstance(self.records, RemoteRecords):
            for key, record in records.items():
                self.records.compare_and_swap(key, None, record)
            return

        for key, record in records.items():
            check_change(key, None, record)
        swaps = [(key, Swap(Stored(), record)) for key, record in records.items()]
        for start in range(0, len(swaps), KEYS_MAX):
            outcome = self.records.transact(
                Transaction(swaps=dict(swaps[start : start + KEYS_MAX]))
            )
            for error in outcome.errors.values():
                raise error

    def _ask_directly(self, request: RecordRequest) -> Any:
        answer: Any
        try:
            match request:
                case ReadRecord(key):
                    answer = self.records.read(key)
                case GetChanges(since):
                    answer = self.records.changes(since)
                case CasRecord(key, expected, record):
                    answer = self.records.compare_and_swap(key, expected, record)
                case RegisterCopy(key, node, before):
                    answer = self.records.register(key, node, before)
                case ChangeNodes(members, wanted):
                    answer = self.records.change_members(members, wanted)
        except CoordinationError as error:
            self._note_answer(request, self._changes_noticed, error)
            raise
        self._note_answer(request, self._changes_noticed, answer)
        return answer

    def _finish(
        self, request: StoreRequest, noticed: int, then: Callable[[Any], None], answer: Any
    ) -> None:
        if isinstance(answer, TooManyRaces):
            problem = f"{answer} was changed by others {RACES_MAX} times in a row"
            answer = CoordinationError(f"of {self.node}", problem, "try again")
        self._note_answer(request, noticed, answer)
        then(answer)

    def _note_answer(self, request: RecordRequest, noticed: int, answer: Any) -> None:
        """`noticed` is the value that `_changes_noticed` had when the request arrived."""
        is_change = not isinstance(request, ReadRecord | GetChanges)
        if is_change:
            self._forget_changes()

        if isinstance(answer, CoordinationError):
            self._report(answer)
        elif is_change:
            self._report(None)  # only after a change: a full disk can be read
            self._notify(answer[0])
        elif isinstance(answer, Changes) and noticed == self._changes_noticed:
            self.known = replace(answer, records=[])

    # ------------------------------------------------------------ a remote store

    def _run_queue(self) -> None:
        """Hands out the answers that have arrived, and starts what the queue wants next."""
        queue = self._queue
        assert queue is not None, "the store is remote"

        answers: list[Answer] = []
        while self._ended:
            transaction, outcome = self._ended.popleft()
            if isinstance(outcome, Outcome):
                answers += queue.answered(transaction, outcome, time.monotonic())
            elif isinstance(outcome, CoordinationError):
                answers += queue.failed(transaction, outcome)
            else:
                raise outcome
        for waiter, value in answers:
            waiter.caller(value)

        for effect in queue.start(time.monotonic()):
            if isinstance(effect, Forward):
                self._forward(effect)
                continue
            thread = threading.Thread(target=self._transact, args=(effect,), daemon=True)
            try:
                thread.start()
            except RuntimeError:  # too many processes
                self._transact(effect)

        if self._queue_timer is not None:
            self.cancel_timer(self._queue_timer)
            self._queue_timer = None
        if queue.due_at < math.inf:
            seconds = max(0.0, queue.due_at - time.monotonic())
            self._queue_timer = self.send_after(seconds, QueueDue())

    def _transact(self, transaction: Transaction) -> None:
        """Runs in a thread of its own."""
        records = cast(RemoteRecords, self.records)
        try:
            self._ended.append((transaction, records.transact(transaction)))
        except Exception as error:  # the main thread raises it, unless it is one of the store
            self._ended.append((transaction, error))
        self.send(self.pid, QueueDue())

    def _forward(self, forward: Forward) -> None:
        waiter = forward.waiter
        then = partial(self._forward_ended, waiter)
        try:
            to = f"{self.path}@{forward.node}"
            self.send_request(to, waiter.request, then, timeout=forward.seconds)
        except Overloaded as error:
            then(None, error)

    def _forward_ended(self, waiter: Waiter, answer: Any, error: Exception | None) -> None:
        assert self._queue is not None, "it has forwarded the request"
        if error is None:
            waiter.caller(answer)
        else:
            self._queue.take_back(waiter)
            self.send(self.pid, QueueDue())

    # ------------------------------------------------------------ changes of other nodes

    def handle_info(self, message: Wake | QueueDue) -> None:
        """Looks for changes. While the store is not available, the manager keeps what it knows."""
        if isinstance(message, QueueDue):
            self._run_queue()
            return
        if self._ended:  # a restart of the mailroom may have lost the message of a thread
            self._run_queue()

        self._notify(self._poll_store())
        pause = self.records.poll_seconds
        if self._watch is not None:
            self.cancel_timer(self._poll_timer)  # the watch may have been faster
            if self.store_error is None:
                pause = self._watch.pause(pause, time.monotonic())
        self._poll_timer = self.send_after(pause, Wake())

    def _notify(self, changed: bool) -> None:
        if changed:
            self.cast(self._manager, RecordsChanged())

    def terminate(self, reason: Reason) -> None:
        if self._watch is not None:
            self._watch.close()
        self.records.close()
