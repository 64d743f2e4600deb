"""The process of each node that serves the record store.

It notices changes of other nodes, and notifies the manager of its node, which knows all records.
Without the store, writers continue; take-overs, moves and new logs wait.
"""

from __future__ import annotations

import sys
import time
from contextlib import suppress
from typing import Any, ClassVar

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
from otp.copies.records import BadRecord, CoordinationError, Records, SqliteRecords
from otp.copies.store_watch import StoreWatch
from otp.core.messages import Reason
from otp.core.system import extras
from otp.spec.etcd import EtcdOptions
from otp.telemetry.durable_health import StoreHealth
from otp.worker.gen_server import From, GenServer
from otp.worker.rights import Rights, Senders, grant

RecordRequest = ReadRecord | CasRecord | RegisterCopy | GetChanges | ChangeNodes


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
        self.reported = False
        """Whether the last report was about an error."""
        self.known: Changes | None = None
        """Version and nodes of the last read, until something changes. It has no records."""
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
            self.known = None
        if self.store_error is not None:
            self.store_error = None
            self._report(None)
        return changed

    def _report(self, store_error: CoordinationError | None) -> None:
        """Logs an error, but only the first one until the store works again."""
        if self.reported != (store_error is not None):
            back = "the record store is available again"
            text = f"{store_error}. {self._without_store}" if store_error else back
            print(f"{self.node}: {text}", file=sys.stderr)
        self.reported = store_error is not None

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
        if (
            self.store_error is not None
        ):  # at once: all callers would wait for the same timeout in turn
            raise CoordinationError(*self.store_error.args)
        if not isinstance(request, ReadRecord | GetChanges):
            self.known = None
        reply: tuple[bool, Any]
        try:
            match request:
                case ReadRecord(key):
                    return self.records.read(key)
                case GetChanges(since, noticed):
                    if noticed and self.known is not None and since >= self.known.version:
                        return replace(self.known, version=since)
                    found = self.records.changes(since)
                    self.known = replace(found, records=[])
                    return found
                case CasRecord(key, expected, record):
                    reply = self.records.compare_and_swap(key, expected, record)
                case RegisterCopy(key, node, before):
                    reply = self.records.register(key, node, before)
                case ChangeNodes(members, wanted):
                    reply = self.records.change_members(members, wanted)
        except CoordinationError as error:
            self._report(error)
            raise
        self._report(None)  # only after a change: a full disk can be read
        self._notify(reply[0])
        return reply

    def handle_info(self, message: Wake) -> None:
        """Looks for changes. While the store is not available, the manager keeps what it knows."""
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
