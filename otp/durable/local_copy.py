"""The two states of a shard's process, with and without a copy, and their replies to requests."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from typing import Any

import msgspec

from otp.copies.copy_requests import (
    CopyStatus,
    GetCopy,
)
from otp.copies.repair import FoundEntry, GetEntry, LogCheck, find_entry
from otp.copies.scrubber import Scrubber
from otp.copies.store import StoreCorrupt, StoreError
from otp.copies.store_files import DAMAGED_SUFFIX
from otp.core.tree import DurableConfig
from otp.durable.checks.watch import FitWatch
from otp.durable.cluster.format_monitor import FormatWatch
from otp.durable.cluster.health import CopyStats, GetStats
from otp.durable.cluster.version_monitor import VersionWatch
from otp.durable.cluster.writer_monitor import WriterWatch
from otp.durable.deferred_sender import DeferredSender
from otp.durable.folder import (
    GROUP_MESSAGES,
    hold_of,
)
from otp.durable.requests import ResumeShard
from otp.durable.rows import Calls, Retry
from otp.durable.shard_copy import ShardCopy
from otp.durable.state.failed_calls import count_discarded
from otp.replication.messages import AnyCopyMessage
from otp.worker.gen_server import From, NoReply

OLDER_RECORDS = msgspec.structs.replace(
    GROUP_MESSAGES,
    no_quorum="the record store is older than the logs, so no copy may take over; export the "
    "folders of all nodes with `otp durable --export`, and import them with a new record store",
)
_IDLE = ("idle", 0, 0, 0, "")
"""The end of the `CopyStatus` of a process without a copy."""

_Request = Calls | GetCopy | GetStats | GetEntry | ResumeShard


class NoCopy(msgspec.Struct, frozen=True):
    """Stands in for the copy on a node that has none, or where it cannot start."""

    node: str

    def handle_call(
        self, request: _Request, sender: From[Any]
    ) -> Retry | CopyStatus | FoundEntry | None:
        match request:
            case Calls():
                return Retry("")
            case GetCopy():
                return CopyStatus("follower", self.node, *_IDLE)
            case GetEntry():
                return FoundEntry()
            case GetStats() | ResumeShard():
                return None

    def take(self, message: AnyCopyMessage) -> None:
        """Drops a message from another copy."""

    def sizes(self) -> dict[str, int]:
        return {}

    def close(self) -> None:
        """Does nothing, since no store is open."""


class RunningCopy(msgspec.Struct, kw_only=True):
    """A shard's copy, and the parts that exist only with it.

    A single copy has no `versions`, `formats` or `writer_watch`.
    """

    copy: ShardCopy
    take: Callable[[AnyCopyMessage], None]
    """The copy's own method. A wrapper would cost a call for each message."""
    config: DurableConfig
    version: int
    status: Callable[[], CopyStatus]
    fit: FitWatch
    sender: DeferredSender
    scrubber: Scrubber
    versions: VersionWatch | None
    formats: FormatWatch | None
    writer_watch: WriterWatch | None
    damage: str = ""
    """Describes the damage to the log that is not repaired yet."""

    def handle_call(self, request: _Request, sender: From[Any]) -> Any:
        commands = self.copy.commands
        if isinstance(request, Calls):
            self.review_hold()
            commands.handle(request, sender)
            return NoReply
        match request:
            case GetCopy():
                return self.status()
            case GetEntry():
                return find_entry(self.copy.store, request.position)
            case GetStats():
                return self._stats()
            case ResumeShard():
                return commands.snapshots.resume(request.id)

    def review_hold(self) -> None:
        """Lets calls run once the folder is accepted."""
        commands = self.copy.commands
        # After a late mount, `durable.json` belongs to another log than the open one.
        if commands.no_data and not hold_of(self.config) and not self.copy.store.is_deleted:
            commands.no_data = ""

    def _stats(self) -> CopyStats:
        table = self.copy.table
        state = self.copy.store.state()
        writes = self.copy.commands.writes
        quarantined = self.copy.store.path + DAMAGED_SUFFIX
        return CopyStats(
            writes=writes,
            epoch=state.promised,
            has_log=state.voter and table.is_complete_after(state.first.position),
            position=state.last.position,
            keys=table.keys,
            bytes=table.row_bytes,
            overdue=table.due_calls.count_overdue(time.time()) if writes else 0,
            is_importing=table.notes.is_restoring or not table.notes.is_finished,
            failed=len(table.calls.failed),
            discarded=count_discarded(table),
            unreadable=len(self.copy.commands.unreadable),
            version=self.version,
            agreed=table.notes.version,
            fit=self.fit.stats(),
            problem=self.damage,
            save_seconds=self.copy.store.save_seconds,
            follows=self.copy.followed_writer,
            stalled=self.copy.stalled_followers,
            records_problem=OLDER_RECORDS.no_quorum
            if self.copy.error_messages is OLDER_RECORDS
            else "",
            erased=table.notes.erased,
            scrubbed=self.scrubber.position,
            scrub_problem=self.scrubber.problem,
            set_aside=quarantined if os.path.exists(quarantined) else "",
        )

    def sizes(self) -> dict[str, int]:
        table = self.copy.table
        state = self.copy.store.state()
        return {
            "keys": table.keys,
            "later": table.laters - len(table.calls.failed),
            "bytes": table.row_bytes,
            "entries": state.last.position - state.first.position,
        }

    def check_log(self, log_check: LogCheck, log: Callable[[str], None]) -> None:
        """Continues the background check. Damage is repaired from memory, or from another copy."""
        self.damage = ""
        if (position := log_check.find_damage()) is None:
            return
        if self.config.copies == 1:
            self.damage = f"entry {position} of its log is damaged; check the disk"
        else:
            try:
                self.copy.store.read(position)
            except StoreError as error:
                if isinstance(error, StoreCorrupt) and not self.copy.commands.writes:
                    raise
                self.damage = str(error)
        if self.damage and self.copy.commands.writes:
            log(f"entry {position} is damaged, so the log is rewritten; check the disk")
            self.copy.table.replace_entry(position)

    def close(self) -> None:
        self.copy.store.close()
