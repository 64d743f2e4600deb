"""The process of one copy of an election: connects it with its store and the mailroom."""

from __future__ import annotations

import os
import sys
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

import otp
from ballot.actors.commands import FOLD_BYTES_MAX, FOLD_ENTRIES_MAX
from ballot.actors.election_copy import READERS_MAX, ElectionCopy, adopt_from_journal
from ballot.actors.ledger import UnknownEvent, decode_all
from ballot.actors.plugins import installed
from ballot.actors.repair import CHECK_SHARE, JournalRepair
from ballot.actors.sleep_scheduler import SleepScheduler, TryToSleep
from ballot.authorization import Officers, read_token
from ballot.election import messages as m
from ballot.requests import (
    ADDRESSES,
    COORDINATION,
    COPIES,
    COUNTING,
    ERROR_MESSAGES,
    JOURNAL,
    ClientRequest,
    GetJournalPart,
    GetLog,
    JournalPart,
    LogPart,
    key_of,
    slug,
)
from ballot.timeouts import scaled
from ballot.waking import may_wake
from otp.copies.copy_requests import EndReader, GetCopy, ReadRecord, Sleeps
from otp.copies.copy_server import CopyNotice, CopyServer
from otp.copies.log_user import ErrorMessages
from otp.copies.sleeping_files import remove_mark, write_mark
from otp.copies.store import StoreFull
from otp.replication.events import GetRecord, RecordRead
from otp.replication.follower import JOURNAL_SECONDS_MAX
from otp.replication.local_copy import LogReader, chunk
from otp.replication.messages import Join, Record, WholeLogMessage

installed()  # in the fork server, so that a new copy need not search for plug-ins

_LOG_IS_PUBLIC: Final[dict[type, bool]] = {
    m.ElectionOpened: False,
    m.ElectionClosed: True,
    m.ElectionValidated: True,
    m.ElectionInvalidated: True,
}


class PublicLog:
    """The committed log for readers; hidden while voters can still cast ballots.

    That of a secret vote is public before the opening, too: sites audit the exchange of keys.
    """

    def __init__(self, log: LogReader) -> None:
        self._log = log
        self._scanned = 0
        self._public = False

    def part(self, after: int, visible: int) -> LogPart:
        """Returns the entries after a position, up to `visible`, or a refusal."""
        while not self.scan_some(visible):
            pass
        if not self._public:
            text = "the log only becomes public after the election has closed"
            return LogPart((), True, m.Refused("bad_state", text))
        entries = chunk(self._log.read, after, visible)
        return LogPart(entries, after + len(entries) >= visible)

    def scan_some(self, visible: int) -> bool:
        """Reads the next slice of the log. Returns whether `part` can answer at once now."""
        end, size = min(visible, self._scanned + FOLD_ENTRIES_MAX), 0
        while self._scanned < end and size < FOLD_BYTES_MAX:
            self._scanned += 1
            entry = self._log.read(self._scanned)
            size += len(entry.events)
            with suppress(UnknownEvent):  # none of those that decide it
                for _, event in decode_all(entry):
                    self._public = _LOG_IS_PUBLIC.get(type(event), self._public)
                    if isinstance(event, m.ElectionCreated):
                        self._public = event.definition.secrecy == "secret"
        return self._scanned >= visible


SILENT_SECONDS_MAX = scaled(6.0)
"""Followers on disks replace a writer that gives no sign of life for so long."""
METRICS_SECONDS = 5.0
"""A writer publishes its metrics this long after a message."""
READER_SECONDS_MIN, READER_SECONDS_MAX = 2.0, 30.0
"""The copy of a dormant election stays for `sleep_idle` after a call, within these limits."""
CONFIRM_SECONDS_MAX, CONFIRM_AGAIN_SECONDS_MAX = scaled(5.0), scaled(1.0)
"""Time for the record store to confirm a sleep. After a failure, it is less than the timeout of a
client's attempt."""


def _error_messages(*, on_disk: bool, alone: bool) -> ErrorMessages:
    error_messages = (
        replace(ERROR_MESSAGES, without_space="free some space on the disk")
        if on_disk
        else ERROR_MESSAGES
    )
    if not alone:
        return error_messages
    return replace(
        error_messages,
        no_quorum="the server cannot write to this election at the moment; run `ballot status` to "
        "see why",
        lost_quorum="the election cannot continue until you run `ballot recover {key}`",
        damaged="it has been moved aside",
    )


class _ShowMetrics(otp.Message, frozen=True):
    """Timer message of a copy."""


class Copy(CopyServer):
    """The copy of one election on this node. Only the writer carries out commands."""

    copy: ElectionCopy

    def __init__(
        self,
        copies_dir: str,
        token_file: str,
        sleep_after: float,
        sleep_idle: float,
        on_disk: bool,
        alone: bool,
    ) -> None:
        """`token_file` has the token of the officers. `alone` is true on a single server.

        If `copies_dir` is `on_disk`, each change is synced, however many copies there are. Such a
        copy outlives a power failure and then votes, so it must have forgotten nothing (R8).

        The key is the id of the supervisor. So all copies have equal arguments, which the fork
        server loads only once.
        """
        key = key_of(self.path.split("/")[-2])
        super().__init__(key, ADDRESSES)
        folder = os.path.join(copies_dir, slug(key))
        remove_mark(folder)
        error_messages = _error_messages(on_disk=on_disk, alone=alone)
        store = self.open_store(
            Path(folder), error_messages, sync=on_disk, report=partial(print, file=sys.stderr)
        )
        self.public_log = PublicLog(store)
        self._log_readers: deque[tuple[int, otp.From[Any]]] = deque(maxlen=READERS_MAX)
        """Callers that wait for the scan of a long log. Beyond the limit, the oldest time out."""
        self._metrics: list[otp.Metric] = []
        self._shows_metrics_soon = False
        copy = ElectionCopy(
            key=key,
            node=self.node,
            store=store,
            host=self,
            owner=self.new_owner(),
            officers=Officers(read_token(Path(token_file))),
            error_messages=error_messages,
        )
        self._sleep_scheduler = SleepScheduler(self, copy, sleep_after, sleep_idle)
        self._reader_seconds = min(max(sleep_idle, READER_SECONDS_MIN), READER_SECONDS_MAX)
        # If the election sleeps, this process stays for its readers, and until its manager has
        # said whether there are any.
        self._read_until, self._untold_until = 0.0, time.monotonic() + self._reader_seconds
        self._epoch = store.state().promised
        self._confirm_seconds, self._reads_journal = CONFIRM_SECONDS_MAX, False
        self.register(COPIES, key)
        self.attach(copy, check_share=CHECK_SHARE)
        self._repair = JournalRepair(self)
        if on_disk and not alone:  # copies in RAM cannot hang, and are spared the timer
            self.start_polling(writer_timeout=SILENT_SECONDS_MAX)

    # ------------------------------------------------------------ messages

    def handle_cast(self, message: WholeLogMessage) -> None:
        """`Trimmed` is not accepted: with it, a dishonest writer could delete ballots here."""
        self.copy.take(message)
        if not self._shows_metrics_soon:
            self._shows_metrics_soon = True
            self.send_after(METRICS_SECONDS, _ShowMetrics())

    def handle_call(self, request: ClientRequest | GetCopy | GetLog, sender: otp.From[Any]) -> Any:
        if self.copy.asleep is not None or self._untold_until:
            self._read_until = time.monotonic() + self._reader_seconds
        match request:
            case GetCopy():
                return self._status()
            case GetLog(_, after):
                if not self.store.state().voter:
                    return LogPart((), False)
                self._log_readers.append((after, sender))
                return otp.NoReply
        self._guard(partial(self.copy.handle, request, sender))
        return otp.NoReply

    def handle_info(
        self, message: CopyNotice | _ShowMetrics | TryToSleep | Sleeps | EndReader
    ) -> None:
        if isinstance(message, _ShowMetrics):
            self._show_metrics()
        elif isinstance(message, TryToSleep):
            self._sleep_scheduler.attempt()
        elif isinstance(message, Sleeps):
            self._told(message)
        elif isinstance(message, EndReader):
            self._read_until = 0.0
        else:
            super().handle_info(message)

    def handle_drained(self) -> None:
        super().handle_drained()
        if self._log_readers and not self._guard(self._answer_log_readers):
            self._tick_after(0)
            return
        if self.copy.asleep is not None:
            self._end_if_unused()
            return
        if (epoch := self.store.state().promised) != self._epoch:  # readers of an earlier sleep
            self._epoch, self._read_until = epoch, 0.0
        if self._untold_until and time.monotonic() > self._untold_until:
            self._untold_until = 0.0
        self._repair.follow()
        self._sleep_scheduler.plan()

    # ------------------------------------------------------------ sleep

    def _told(self, message: Sleeps) -> None:
        """Takes the manager's record, so that readers get answers without the record store."""
        self._untold_until = 0.0
        if message.stay:
            self._read_until = time.monotonic() + self._reader_seconds
        state = self.store.state()
        if state.voter and state.last == message.record.asleep and self.copy.role == "follower":
            self.copy.take(RecordRead(message.record))
        elif self.copy.role == "writer" and message.record.epoch > state.promised:
            self.perform(GetRecord())  # it was replaced while this node was cut off

    def _end_if_unused(self) -> None:
        if self._metrics:
            self._show_metrics()
        if self.copy.busy:  # also until it has folded the log, which checks each hash
            return
        if (seconds := max(self._read_until, self._untold_until) - time.monotonic()) > 0:
            self._tick_after(seconds)
            return
        self._restore_files()
        with suppress(StoreFull, OSError):  # the file stays as it is
            self.store.shrink()
        with suppress(OSError):  # without the mark, the manager starts this copy again
            write_mark(self.store.path, self.store.state().last.hash)
        raise otp.Stop("normal")

    def _show_metrics(self) -> None:
        self._shows_metrics_soon = False
        metrics = self.copy.metrics()
        if metrics != self._metrics:
            self._metrics = metrics
            self.set_metrics(metrics)

    def _answer_log_readers(self) -> bool:
        """Scans one slice of the log, or answers one reader. Returns whether all are answered."""
        if self.public_log.scan_some(visible := self.copy.visible):
            after, sender = self._log_readers.popleft()
            sender.reply(self.public_log.part(after, visible))
        return not self._log_readers

    # ------------------------------------------------------------ for ElectionCopy

    def _read_journal(self, join: Join) -> None:
        if not self._reads_journal:  # a slow journal would get each request many times
            self._reads_journal = True
            request, then = GetJournalPart(self.key, join.after), partial(self._journal_read, join)
            self.send_request(JOURNAL, request, then, timeout=JOURNAL_SECONDS_MAX)

    def _journal_read(self, join: Join, part: JournalPart, error: Exception | None) -> None:
        self._reads_journal = False
        if error is None:
            self.copy.take(adopt_from_journal(join, part))

    def confirm_sleep(self) -> None:
        def read(record: Record | None, error: Exception | None) -> None:
            self._confirm_seconds = CONFIRM_AGAIN_SECONDS_MAX if error else CONFIRM_SECONDS_MAX
            self.copy.sleep_confirmed(record if error is None else None)

        self.send_request(COORDINATION, ReadRecord(self.key), read, timeout=self._confirm_seconds)

    def may_wake(self, record: Record, then: Callable[[bool], None]) -> None:
        may_wake(self, self.key, record, then)

    def count(self, sender: otp.From[Any], node: str) -> None:
        sender.pass_on(f"{COUNTING}@{node}", remember=False)
