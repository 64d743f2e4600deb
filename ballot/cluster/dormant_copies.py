"""Maintains a node's copies of dormant elections, as `dormant_elections` plans it.

A dormant election has no processes. The manager holds the files of its copy open, and starts it
for each message, for a check, and to delete a copy that belongs on another node.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Final

import otp
from ballot.cluster.dormant_elections import DormantElections
from ballot.requests import COORDINATION, copy_address, key_of
from ballot.timeouts import REQUEST_SECONDS_MAX
from ballot.waking import may_wake
from otp.copies.copy_requests import CasRecord, CheckRecord, EndReader, FilesDeleted, Sleeps
from otp.copies.sleeping_files import HeldFiles, allow_open_files
from otp.copies.store import StoreError
from otp.copies.store_readers import CopyReader
from otp.replication.messages import Record
from otp.replication.takeover import woken

READERS_MAX: Final = 64
"""Dormant copies that wait for further readers on one node; the oldest one makes room."""


class DormantCopies:
    """Holds, checks and wakes dormant copies on behalf of `manager`.

    `folder` returns the folder of a copy, `start` starts it.
    """

    def __init__(
        self,
        manager: otp.GenServer,
        dormant: DormantElections,
        *,
        folder: Callable[[str], str],
        start: Callable[[str], None],
    ) -> None:
        self.readers: dict[str, None] = {}
        """Dormant elections whose copy runs here, the oldest first."""
        self._manager = manager
        self._node = manager.node
        self._dormant = dormant
        self._folder = folder
        self._start = start
        self._files = HeldFiles(allow_open_files())
        self._reported_limit = False

    # --- copies with a process -------------------------------------------------------------------

    def release(self, key: str) -> None:
        """Leaves the files of a copy to its process, which is about to start."""
        self._files.release(self._folder(key))

    def copy_ready(self, key: str) -> None:
        """Handles a copy that its supervisor may have restarted while its files were held."""
        if self._folder(key) in self._files:  # they may have been restored behind that process
            self._files.forget(self._folder(key))
            self._manager.send(copy_address(key, self._node), FilesDeleted())

    def notify(self, key: str, *, stay: bool) -> None:
        """Tells the running copy that its election sleeps, or that it does not any more."""
        address = copy_address(key, self._node)
        send = self._manager.send
        if (record := self._dormant.records.get(key)) is None:
            if key in self.readers:
                del self.readers[key]
                send(address, CheckRecord())
            return
        send(address, Sleeps(record, stay))
        self.readers[key] = None
        for oldest in [*self.readers][:-READERS_MAX]:
            send(copy_address(oldest, self._node), EndReader())

    # --- copies without one ----------------------------------------------------------------------

    def hold(self, key: str) -> bool:
        """Holds a dormant copy's files, or plans its repair. Returns whether they are complete."""
        record = self._dormant.records.get(key)
        if record is None or record.asleep is None or self._node not in record.members:
            return False
        if self._files.is_full and not self._reported_limit:
            self._reported_limit = True
            print(
                f"{self._node} has more sleeping elections than it can keep open, so some of them "
                "can only be restored from its journal; raise its open file limit (LimitNOFILE)",
                file=sys.stderr,
            )
        held = self._files.hold(self._folder(key), record.asleep.hash)
        (self._dormant.rests if held else self._dormant.doubt)(key)
        return held

    def elsewhere(self, key: str) -> None:
        """Handles an election of other nodes. A copy that is left must run to delete itself."""
        if self._folder(key) in self._files:
            self._start(key)
        elif key in self._dormant.records and os.path.isdir(self._folder(key)):
            self._dormant.left_behind(key)  # it has moved while this node was off

    def is_deleted(self, key: str) -> bool:
        """Returns whether a dormant election belongs on other nodes, and has no files here."""
        record = self._dormant.records.get(key)
        is_elsewhere = record is not None and self._node not in record.members
        return is_elsewhere and not os.path.isdir(self._folder(key))

    def check_files(self) -> None:
        """Restores held files that somebody has deleted, or plans their repair."""
        restored, lost = self._files.poll()
        if restored:
            text = (
                f"the files of {len(restored)} sleeping elections were deleted and have been "
                "restored"
            )
            print(f"{self._node}: {text}", file=sys.stderr)
        for folder in lost:
            self._dormant.doubt(key_of(os.path.basename(folder)))

    def close(self) -> None:
        """Closes all files."""
        self._files.release_all()

    # --- checks and moves ------------------------------------------------------------------------

    def start_due(self) -> None:
        """Starts the maintenance of the next few dormant elections that need it."""
        for key, task in self._dormant.due(time.monotonic()):
            if task == "wake":
                self._wake(key, self._dormant.records[key])
            else:
                self._start(key)

    def has_copy(self, key: str) -> bool:
        """Returns whether the own copy can vote, with or without a process."""
        if self._folder(key) in self._files:
            return True
        with suppress(StoreError), closing(CopyReader(self._folder(key))) as copy:
            return copy.voter
        return False

    def _wake(self, key: str, record: Record) -> None:
        def replied(reply: tuple[bool, Record | None], error: Exception | None) -> None:
            if error is not None or not reply[0]:
                self._dormant.not_woken(key)

        def counted(enough: bool) -> None:
            if enough:
                wake = CasRecord(key, record, woken(record))
                self._manager.send_request(COORDINATION, wake, replied, timeout=REQUEST_SECONDS_MAX)
            else:
                self._dormant.not_woken(key)

        may_wake(self._manager, key, record, counted)
