"""The journal of a node: a process that writes to a disk what the node's copies have committed.

Once a second, the journal reads what is new in the copies, and adds it to one file. The copies do
not notice it, so a late journal delays no ballot, and only reports that. Its file repairs damaged
copies, and is for `ballot recover`, after the loss of three copies of an election. It also refills
the empty copy of a dormant election.
"""

from __future__ import annotations

import os
import sys
import time
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

import otp
from ballot.actors.journal_file import JournalDamaged, JournalError, JournalFile, quarantine
from ballot.election.messages import EpochStarted, LogEvent
from ballot.requests import (
    MANAGER,
    GetJournalPart,
    GetKnownRecords,
    GetLogKeys,
    GetNodeLogs,
    IsInJournal,
    JournalPart,
    NodeLog,
    key_of,
    slug,
)
from otp.copies.copy_requests import COPY_FILE, Changes, Wake
from otp.copies.sleeping_files import read_mark
from otp.copies.store import StoreCorrupt, StoreError
from otp.copies.store_files import DAMAGED_SUFFIX
from otp.copies.store_readers import CopyReader
from otp.replication.messages import START, Entry, EntryId, Record, events_of, holders, intact

INTERVAL_SECONDS: Final = 1.0
SLOW_SECONDS: Final = 5.0
"""A disk that needs so long for the ballots of a second is reported."""
METRICS_SECONDS: Final = 5.0
CLEAN_SECONDS: Final = 3600.0
"""Interval in which the logs of elections that have left the node are deleted."""
LIST_SECONDS: Final = 60.0
"""Interval in which all copies are looked at, even if no process seems to have started."""

PART_BYTES: Final = 1 << 20
"""Bytes of events after which a part of a log ends."""

_decode = msgspec.msgpack.Decoder(LogEvent).decode

Stamp = tuple[int, int]
"""Inode and time of the last change of a copy."""


class NodeJournal:
    """Saves the copies in the folder `copies` to the file `path`. Opens it when necessary."""

    def __init__(self, path: Path, copies: Path) -> None:
        self.path, self._copies = path, copies
        self._file: JournalFile | None = None
        self._ends: dict[str, EntryId] = {}  # key -> the last entry in the file
        self._saved: dict[str, Stamp] = {}  # key -> the copy as it was when it was read
        self._awake: list[
            str
        ] = []  # the folders of all copies but dormant elections that are in the file
        self._listed: Stamp | None = None  # the folder of the node when they were listed
        self._list_at = 0.0
        self._failed: set[str] = set()  # the copies that the last `save` could not read
        self.unreadable: dict[str, str] = {}
        """Why the last `save` has left out a copy, by key. The next one tries it again."""

    def open(self) -> JournalFile:
        """Returns the open file. Raises `JournalError`."""
        if self._file is None:
            file = JournalFile(self.path)
            try:
                self._ends = {key: entry.id for key, entry in file.ends().items()}
            except BaseException:
                file.close()
                raise
            self._file = file
            self._saved.clear()
            self._listed = None
        return self._file

    def save(self) -> None:
        """Saves what the copies have committed. Raises `JournalError`, and then saves nothing."""
        file = self.open()
        changed = [item for item in self._found_awake() if self._saved.get(item[0]) != item[2]]
        now = time.time_ns()
        ends = dict(self._ends)
        failed: dict[str, StoreError] = {}
        if changed:
            with file.transaction():
                for key, folder, _ in changed:
                    try:
                        for end in _save_copy(file, key, folder, ends.get(key, START)):
                            ends[key] = end
                    except StoreError as error:  # what was added before stays
                        failed[key] = error
        self._ends = ends
        # A copy that is being created or deleted looks damaged for a moment.
        self.unreadable = {
            key: str(error)
            for key, error in failed.items()
            if key in self._failed or not isinstance(error, StoreCorrupt)
        }
        self._failed = {*failed}
        # Clocks of files are coarse: another change may get the same time as the last one.
        self._saved.update(
            (key, stamp) for key, _, stamp in changed if key not in failed and now - stamp[1] > 1e9
        )

    def has(self, key: str, last: EntryId) -> bool:
        """Returns whether the log of an election is on the disk, and ends with this entry."""
        return self._file is not None and self._ends.get(key) == last

    def delete_old(self, records: Mapping[str, Record]) -> None:
        """Deletes the logs of elections that left this node long ago. Raises `JournalError`.

        A missing copy proves nothing, since it may wait for this journal. An election has left
        only if its record is known, and names other nodes.
        """
        file, node = self.open(), self.path.stem
        left = {key for key, record in records.items() if node not in holders(record)}
        present = (self._ends.keys() - left) | {key for key, _, _ in self._found()}
        file.delete_old(sorted(present), time.time())
        self._ends = {key: entry.id for key, entry in file.ends().items()}

    def replace_damaged(self) -> Path:
        """Moves a damaged file aside, and returns its new path. `save` begins another one."""
        self.close()
        return quarantine(self.path)

    def close(self) -> None:
        """Closes the file."""
        if self._file is not None:
            self._file.close()
        self._file = None

    def _found(self, key: str = "") -> Iterator[tuple[str, Path, Stamp]]:
        return self._stamped([slug(key)] if key else self._names())

    def _names(self) -> list[str]:
        try:
            names = os.listdir(self._copies)
        except FileNotFoundError, NotADirectoryError:
            return []
        except OSError as error:
            problem = f"cannot list the copies in {self._copies}: {error.strerror}"
            raise JournalError(f"journal {self.path}: {problem}") from error
        return sorted(name for name in names if not name.endswith(DAMAGED_SUFFIX))

    def _stamped(self, names: Iterable[str]) -> Iterator[tuple[str, Path, Stamp]]:
        for name in names:
            if (stamp := _stamp(f"{self._copies}/{name}/{COPY_FILE}")) is not None:
                yield key_of(name), self._copies / name, stamp

    def _found_awake(self) -> Iterator[tuple[str, Path, Stamp]]:
        """Yields the copies that may have changed. Each process that starts changes the folder."""
        stamp, now = _stamp(str(self._copies)), time.monotonic()
        if stamp is None or stamp != self._listed or now >= self._list_at:
            self._awake, self._list_at = self._names(), now + LIST_SECONDS
            self._listed = stamp if stamp and time.time_ns() - stamp[1] > 1e9 else None
        self._awake = [name for name in self._awake if not self._rests(name)]
        return self._stamped(self._awake)

    def _rests(self, name: str) -> bool:
        end = self._ends.get(key_of(name))
        return end is not None and read_mark(f"{self._copies}/{name}") == end.hash

    # --- for `ballot recover` --------------------------------------------------------------------

    def keys(self, key: str) -> list[str]:
        """Returns the elections of which this node has a log: see `GetLogKeys`."""
        keys = {saved for saved, end in self._ends.items() if end != START and key in ("", saved)}
        for found, folder, _ in self._found(key):
            if found not in keys:  # the journal is late, or off
                try:
                    with closing(CopyReader(folder)) as copy:
                        has_log = copy.last() != START
                except StoreError as error:  # a log that may be intact must not be created again
                    has_log = not isinstance(error, StoreCorrupt)
                if has_log:
                    keys.add(found)
        return sorted(keys)

    def logs(self, key: str) -> Iterator[NodeLog]:
        """Yields the logs on this node: see `GetNodeLogs`. Raises `JournalError`."""
        for found, folder, _ in self._found(key):
            try:
                with closing(CopyReader(folder)) as copy:
                    log = _describe(found, self.path.stem, copy.last(), copy.commit, copy.entry)
            except StoreCorrupt:
                continue
            except (StoreError, JournalError) as error:
                if key:  # a recovery must not take this copy for lost
                    raise JournalError(str(error)) from error
                print(f"{self.path.stem}: {error}", file=sys.stderr)
            else:
                yield msgspec.structs.replace(
                    log,
                    source="copy",
                    promised=copy.promised,
                    voter=copy.voter,
                    incarnation=copy.incarnation,
                )
        if key:
            file, last = self.open(), START
            for entry in file.read(key):  # the whole log, since an entry may be damaged
                last = entry.id
            yield _describe(key, self.path.stem, last, last.position, partial(file.entry, key))

    def part(self, key: str, after: EntryId) -> JournalPart:
        """Returns a part of a log: see `GetJournalPart`. Raises `JournalError`."""
        file = self.open()
        last = self._ends.get(key, START)
        known = 0 < after.position <= last.position
        prev = after if known and file.entry(key, after.position).id == after else START
        entries: list[Entry] = []
        size = 0
        for entry in file.read(key, prev):
            if size >= PART_BYTES:
                return JournalPart(prev, tuple(entries), False)
            entries.append(entry)
            size += len(entry.events)
        return JournalPart(prev, tuple(entries), True)


def _stamp(path: str) -> Stamp | None:
    try:
        status = os.stat(path)
    except FileNotFoundError, NotADirectoryError:  # it was deleted meanwhile
        return None
    except OSError:  # it counts as changed, so the attempt to read it reports the cause
        return 0, time.time_ns()
    return status.st_ino, status.st_mtime_ns


def _describe(
    key: str, node: str, last: EntryId, commit: int, read: Callable[[int], Entry]
) -> NodeLog:
    """Returns a log as that of a journal. Raises `JournalError`."""
    if last == START:
        return NodeLog(key, node, "journal", START, 0, (), 0, 0)
    try:
        barrier, members = _start_of_epoch(last.position, read)
        # Nodes that stop one after the other often interrupt a take-over. That leaves no doubt
        # about where the log is, as long as the members stayed the same.
        while barrier > max(commit, 1):
            earlier, earlier_members = _start_of_epoch(barrier - 1, read)
            if {*earlier_members} != {*members}:
                break
            barrier = earlier
        at = _decode(events_of(read(last.position))[-1]).at
    except msgspec.DecodeError as error:
        problem = f"the log of {key} has an event that {node} cannot read ({error})"
        raise JournalError(f"{problem}; run the version that wrote it") from error
    return NodeLog(key, node, "journal", last, at, members, barrier, commit)


def _start_of_epoch(position: int, read: Callable[[int], Entry]) -> tuple[int, tuple[str, ...]]:
    """Returns the first position and the members of the epoch that an entry belongs to."""
    first = 1 + bisect_left(range(1, position), read(position).epoch, key=lambda p: read(p).epoch)
    started = _decode(events_of(read(first))[0])
    return first, started.members if isinstance(started, EpochStarted) else ()


def _save_copy(file: JournalFile, key: str, folder: Path, end: EntryId) -> Iterator[EntryId]:
    """Adds what a copy has committed after `end`. Yields each new end. Raises `StoreError`."""
    with closing(CopyReader(folder)) as copy:
        shared = min(copy.commit, end.position)
        if shared and (entry := copy.entry(shared)).id != file.entry(key, shared).id:
            if not intact(entry):  # the copy is damaged, and will need this log
                problem = f"entry {shared} does not match its hash"
                raise StoreCorrupt(copy.path, problem, "the journal keeps its own log")
            file.begin_again(key)  # after `ballot recover`
            end = START
            yield end
        while end.position < copy.commit:
            entries = copy.encoded(end.position + 1, copy.commit)
            last = copy.decode(entries[-1]).id
            file.add(key, end.position + 1, entries)
            end = last
            yield end


class Journal(otp.GenServer):
    """The process `journal@NODE`, which saves committed entries to disk.

    `folder` is on a disk, `copies_dir` has the copies.

    Unless it is `enabled`, it saves nothing. `copies` is that of `NodeFile`.
    """

    refuses = (JournalError,)

    def __init__(self, folder: str, copies_dir: str, enabled: str = "on", copies: int = 5) -> None:
        self.journal = NodeJournal(Path(folder) / f"{self.node}.sqlite", Path(copies_dir))
        self._enabled = enabled != "off"
        self._danger = "a damaged copy" if int(copies) == 1 else "losing three copies"
        self._problem = ""
        self._unreadable: set[str] = set()  # these copies were reported
        self._metrics_at = 0.0
        self._records: dict[str, Record] | None = None  # for the next deletion of old logs
        self._clean_at = time.monotonic() + CLEAN_SECONDS
        self.send_after(0, Wake())

    def handle_call(
        self,
        request: GetLogKeys | GetNodeLogs | GetJournalPart | IsInJournal,
        sender: otp.From[Any],
    ) -> list[str] | list[NodeLog] | JournalPart | bool | None:
        match request:
            case IsInJournal(key, last):
                if not self._enabled:
                    return None
                self.journal.open()  # a file that cannot be read now may still have the log
                return self.journal.has(key, last)
            case GetLogKeys(key):
                return self.journal.keys(key)
            case GetNodeLogs(key):
                return list(self.journal.logs(key))
            case GetJournalPart(key, after):
                return self.journal.part(key, after)

    def handle_info(self, message: Wake) -> None:
        started = time.monotonic()
        self._save(started)
        self.send_after(max(0.0, started + INTERVAL_SECONDS - time.monotonic()), Wake())

    def _save(self, started: float) -> None:
        if not self._enabled:
            return
        try:
            self.journal.save()
            self._clean(started)
        except JournalDamaged as error:
            self._report(
                f"{error}; moved it to {self.journal.replace_damaged()} and started a new journal"
            )
        except JournalError as error:
            self._set_problem(str(error))
        else:
            seconds = time.monotonic() - started
            slow = f"journal {self.journal.path}: the disk is slow; a write took {seconds:.0f} s"
            self._report_unreadable()
            if not self._unreadable:  # else it is not true that everything is saved
                self._set_problem(slow if seconds >= SLOW_SECONDS else "")
                self._show_metrics(started)

    def _report_unreadable(self) -> None:
        """Reports each copy that cannot be read once, and the end of that."""
        problems = self.journal.unreadable
        for key in sorted(problems.keys() - self._unreadable):
            self._report(
                f"the journal cannot save {key}: {problems[key]}; the journal keeps trying, but "
                f"meanwhile {self._danger} would lose ballots"
            )
        for key in sorted(self._unreadable - problems.keys()):
            self._report(f"the journal no longer has an unreadable copy of {key}")
        self._unreadable = {*problems}

    def _clean(self, now: float) -> None:
        records, self._records = self._records, None
        if records is not None:
            self.journal.delete_old(records)
        if now >= self._clean_at:
            self._clean_at = now + CLEAN_SECONDS
            self.send_request(MANAGER, GetKnownRecords(), self._records_told)

    def _records_told(self, known: Changes, error: Exception | None) -> None:
        if error is None:
            self._records = dict(known.records)

    def _show_metrics(self, now: float) -> None:
        if now >= self._metrics_at:
            self._metrics_at = now + METRICS_SECONDS
            text = "When all committed entries were last saved to disk, in seconds since 1970."
            self.set_metrics([otp.Metric("ballot_journal_saved_at", time.time(), help=text)])

    def _set_problem(self, problem: str) -> None:
        """Reports the first problem, and its end."""
        if problem and not self._problem:
            self._report(f"{problem}; elections continue, but {self._danger} would lose ballots")
        elif self._problem and not problem:
            self._report(f"journal {self.journal.path}: all entries are saved to disk again")
        self._problem = problem

    def _report(self, text: str) -> None:
        print(f"{self.node}: {text}", file=sys.stderr)

    def terminate(self, reason: otp.Reason) -> None:
        self._save(time.monotonic())  # the copies of the node have stopped already
        self.journal.close()
