"""Stores the log of one copy in LMDB, in RAM or on a disk.

Each change is one transaction, so a copy survives a kill of its process at any time. It survives a
reboot only with `sync`. Open the store after a fork: a child must not inherit LMDB or the lock.
"""

from __future__ import annotations

import errno
import fcntl
import os
import shutil
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from typing import Final, NoReturn

import lmdb
import msgspec

from otp.copies.copy_requests import COPY_FILE
from otp.copies.log_user import PLAIN, ErrorMessages
from otp.copies.store_files import (
    DAMAGE_ERRORS,
    file_bytes,
    free_bytes,
    has_damaged_pages,
    inode_of,
    limits_file_size,
    needed_bytes,
)
from otp.copies.store_format import (
    CHANGES_KEY,
    FIRST_KEY,
    NAME_KEY,
    STATE_KEY,
    Meta,
    decode_entry,
    decode_id,
    decode_meta,
    decode_note,
    encode,
    pack,
    position_key,
    unpack,
)
from otp.core.system import files
from otp.core.system.file_systems import REMEDY, MissingFeature, needing
from otp.replication.events import Save
from otp.replication.local_copy import CopyState
from otp.replication.messages import START, Entry, EntryId, follows, intact

MAP_BYTES: Final = 64 << 20
"""First size of the memory map: address space, not memory. It doubles when it is full."""

MAP_BYTES_MAX: Final = 64 << 30
"""Limit of the memory map."""

FREE_BYTES_MIN: Final = 16 << 20
"""Free space that a new copy requires by default."""

SHRINK_BYTES_MAX: Final = 4 << 20
"""Limit of a file that `shrink` writes again. In a larger one, free pages are a small part."""

REWRITE_BYTES: Final = 8 << 20
"""Limit of one transaction of `rewrite`: LMDB keeps its pages in memory."""

LOCK_NAME: Final = "owner.lock"
_READERS_FILE: Final = "lock.mdb"  # of LMDB
CHECK_LIMITS: Final = "check the permissions, and the limits for memory and open files"


class StoreError(Exception):
    """A copy cannot be used; the message has its path, the problem and a remedy."""

    def __init__(self, path: str, problem: str, remedy: str) -> None:
        super().__init__(f"copy {path}: {problem}; {remedy}")


class StoreBusy(StoreError):
    """Another process uses the copy."""


class StoreFull(StoreError):
    """No space left; the last change was not saved, all earlier ones are."""


class StoreCorrupt(StoreError):
    """The copy is damaged. Quarantine it and restart, so that the writer refills an empty copy."""


class WrongCopy(StoreError):
    """The log has another name. In a folder that is named after its log, that is damage."""


class Fenced(StoreError):
    """This copy has accepted a newer epoch; the old writer must stop."""


class Store:
    """The stored log and state of one copy. The state machines read it, and `apply` changes it.

    Creates `directory` if it does not exist, which requires `free_bytes_min`. Raises `StoreBusy`,
    `StoreCorrupt`, or `StoreError` without enough space. With `sync`, each change is on the disk
    when `apply` returns.
    """

    repair: Callable[[int, StoreCorrupt], Entry] | None = None
    """Is called for a damaged entry. It returns an intact one, or raises a `StoreError`."""
    save_seconds = 0.0
    """How long the last transaction took."""
    _changes = 0

    def __init__(
        self,
        directory: str | os.PathLike[str],
        *,
        key: str,
        free_bytes_min: int = FREE_BYTES_MIN,
        map_bytes: int = MAP_BYTES,
        error_messages: ErrorMessages = PLAIN,
        sync: bool = False,
    ) -> None:
        self.path, self._error_messages, self._sync = (
            os.path.abspath(directory),
            error_messages,
            sync,
        )
        self._key = key
        if not os.path.exists(self._data) and (free := free_bytes(self.path)) < free_bytes_min:
            problem = f"{free} bytes are free, but {free_bytes_min} are needed"
            raise StoreError(self.path, problem, error_messages.without_space)
        self._lock = self._acquire_lock()
        with ExitStack() as on_error:
            on_error.callback(os.close, self._lock)
            self._map_bytes = max(map_bytes, file_bytes(self._data))
            self._env = self._open()
            on_error.callback(self._env.close)
            self._state = self._load(key)
            if self._truncated:
                self.verify()
            self._sync_names()
            on_error.pop_all()

    def _sync_names(self) -> None:
        """Without its name in the folder, a power failure loses a new file."""
        if self._sync:
            files.sync(Path(self.path))
            files.sync(Path(self.path).parent)

    @property
    def _data(self) -> str:
        return os.path.join(self.path, COPY_FILE)

    # --- reading -------------------------------------------------------------------------------

    def state(self) -> CopyState:
        """Returns the current state of the copy."""
        return self._state

    def read(self, position: int) -> Entry:
        """Returns one entry and checks its hash. Raises `StoreCorrupt`."""
        try:
            return self._checked(position)
        except StoreCorrupt as damage:
            if self.repair is None:
                raise
            return self.repair(position, damage)

    def if_intact(self, position: int) -> Entry | None:
        """Returns one entry, or None if it is damaged. It repairs nothing."""
        with suppress(StoreCorrupt):
            return self._checked(position)
        return None

    def _checked(self, position: int) -> Entry:
        entry = self._get(position)
        # A flipped bit can make the epoch a number that cannot even be hashed.
        if not 0 <= entry.epoch < 1 << 63 or not intact(entry):
            self._corrupt(f"entry {position} does not match its hash")
        return entry

    def rehearse_change(self) -> bool:
        """Returns whether a change takes effect, and drops it.

        One wrong flag makes LMDB crash, or keep several values for a key and return the lowest.
        """
        highest = b"\xff" * 64
        txn = self._env.begin(write=True)
        try:
            txn.put(position_key(self._state.last.position + 1), bytes(1 << 16), db=self._log)
            txn.put(STATE_KEY, highest, db=self._meta)
            return bool(txn.get(STATE_KEY, db=self._meta) == highest)
        except DAMAGE_ERRORS:
            return False
        finally:
            txn.abort()

    def scan(self, start: int | None = None, stop: int | None = None) -> Iterator[Entry]:
        """Yields the entries from `start` to `stop` (inclusive), and checks each.

        By default these are all that the copy has. Raises `StoreCorrupt` for an entry that is
        damaged or missing.
        """
        if start is None:
            start = self._state.first.position + 1
        last = self._entry_id(start - 1)
        for position in range(start, 1 + (self._state.last.position if stop is None else stop)):
            entry = self.read(position)
            if not follows(entry, last):
                self._corrupt(f"entry {position} does not follow the entry before it")
            last = entry.id
            yield entry

    def verify(self) -> None:
        """Checks the whole log. Raises `StoreCorrupt`."""
        deque(self.scan(), maxlen=0)

    def _get(self, position: int) -> Entry:
        """Reads an entry without checking its hash. Raises `StoreCorrupt` if it is not readable."""
        try:
            with self._env.begin(db=self._log) as txn:
                raw = txn.get(position_key(position))
            entry = None if raw is None else decode_entry(raw)
        except (lmdb.Error, msgspec.DecodeError) as error:
            self._corrupt(f"entry {position} cannot be read ({error})")
        if entry is None or entry.position != position:
            self._corrupt(f"entry {position} is missing")
        return entry

    # --- changing ------------------------------------------------------------------------------

    def apply(self, save: Save) -> None:
        """Saves one change atomically. Raises `Fenced` or `StoreFull`."""
        before = self._state
        if save.expect != before.promised:
            raise Fenced(
                self.path,
                f"it has accepted epoch {before.promised}, this process has {save.expect}",
                "stop this process: another writer is active",
            )

        first = save.first or before.first
        last = before.last if save.cut is None else self._entry_id(save.cut - 1)
        if last.position < first.position:
            last = first
        for entry in save.entries:
            assert entry.position == last.position + 1, (entry.position, last.position)
            last = entry.id
        state = CopyState(last, save.promised, save.voter, save.incarnation, save.commit, first)

        # The state in memory changes last, so that it stays true if the transaction fails.
        self._transact(lambda txn: self._write(txn, save, state))
        self._state = state

    def replace_entry(self, entry: Entry) -> None:
        """Overwrites a damaged entry. The caller has made sure that it is the same one."""
        key = position_key(entry.position)
        raw = encode(entry)

        def overwrite(txn: lmdb.Transaction) -> None:
            # Otherwise a page is damaged, and changing it could ruin its other entries.
            if len(txn.get(key, b"", db=self._log)) != len(raw):
                self._corrupt(f"entry {entry.position} is missing, or has the wrong size")
            txn.put(key, raw, db=self._log)

        self._transact(overwrite)
        self._checked(entry.position)  # its page may be beyond repair

    def time_a_save(self) -> None:
        """Updates `save_seconds` of a synced log, without changing its contents."""
        self._transact(lambda txn: None)

    @property
    def is_synced(self) -> bool:
        """Whether each change waits for the disk."""
        return self._sync

    @property
    def is_deleted(self) -> bool:
        """Whether somebody has deleted or replaced the file: changes would end with the process."""
        return inode_of(self._data) != self._inode

    def restore_files(self) -> bool:
        """Writes the files again if they were deleted. Returns whether this was necessary.

        logind may empty /dev/shm when a user logs out. The open database still has all data. Raises
        `StoreError` without enough space, and `StoreBusy` if there is another copy now.
        """
        if not self.is_deleted:
            return False
        if inode_of(os.path.join(self.path, LOCK_NAME)) != os.fstat(self._lock).st_ino:
            old, self._lock = self._lock, self._acquire_lock()
            os.close(old)
        self._replace_file(self._env.copy)
        return True

    def shrink(self) -> None:
        """Gives the free pages of a small copy in RAM back. Raises `StoreError` and OSError."""
        if not (self._sync or self.is_deleted) and file_bytes(self._data) <= SHRINK_BYTES_MAX:
            self._replace_file(partial(self._env.copy, compact=True))

    def rewrite(self) -> None:
        """Replaces the file with one that has no trace of dropped entries.

        LMDB's compacting copy is not enough: it takes pages whole, and their unused parts may hold
        older data. Raises `StoreError` and OSError.
        """
        self._replace_file(self._write_database)

    def salvage(self) -> None:
        """Rewrites a file with damaged pages. Raises `StoreCorrupt` unless it has the whole log."""
        if not self._state.voter:  # damage can make a log look like a new one
            self._corrupt("it has no complete log")
        with self._env.begin() as txn:
            counted = txn.stat(self._log)["entries"]
        # No hash shows that the last entries are gone, and the copy must not vote without them.
        if counted > self._state.last.position - self._state.first.position:
            self._corrupt("the end of the log is missing")
        self.rewrite()

    def _write_database(self, folder: str) -> None:
        """Creates a database with the state and the entries of this copy."""
        # The margin is for the pages that each transaction leaves behind.
        size = needed_bytes(self._env) + MAP_BYTES
        env = lmdb.open(folder, map_size=size, max_dbs=2, lock=False, sync=False, meminit=True)
        with closing(env):
            meta = env.open_db(b"meta")
            log = env.open_db(b"log")
            txn = env.begin(write=True)
            pending = 0
            for entry in self.scan():
                raw = encode(entry)
                txn.put(position_key(entry.position), raw, db=log, append=True)
                pending += len(raw)
                if pending >= REWRITE_BYTES:
                    txn.commit()
                    txn = env.begin(write=True)
                    pending = 0
            # The state comes last, so that no earlier transaction can pass for the whole log.
            txn.put(NAME_KEY, self._key.encode(), db=meta)
            txn.put(STATE_KEY, pack(Meta.of(self._state)), db=meta)
            if self._state.first != START:
                txn.put(FIRST_KEY, pack(self._state.first), db=meta)
            if self._changes:
                txn.put(CHANGES_KEY, position_key(self._changes), db=meta)
            txn.commit()

    def _replace_file(self, write: Callable[[str], object]) -> None:
        """Continues with the database that `write` creates in an empty folder."""
        restored = os.path.join(self.path, "restored")
        shutil.rmtree(restored, ignore_errors=True)  # of an earlier attempt
        os.mkdir(restored, 0o700)
        try:
            write(restored)
            if self._sync:
                files.sync(Path(restored, COPY_FILE))
            os.replace(os.path.join(restored, COPY_FILE), self._data)
        except lmdb.Error as error:
            raise self._full(error) from error
        finally:
            shutil.rmtree(restored, ignore_errors=True)
        self._sync_names()
        self._env.close()
        # A reader of the old file would keep its number of the last transaction there.
        Path(self.path, _READERS_FILE).unlink(missing_ok=True)
        self._env = self._open()
        self._meta, self._log = self._env.open_db(b"meta"), self._env.open_db(b"log")

    def close(self) -> None:
        """Closes the copy and releases its lock. Repeated calls do nothing."""
        self._env.close()
        if self._lock >= 0:
            os.close(self._lock)
        self._lock = -1

    def _entry_id(self, position: int) -> EntryId:
        first = self._state.first
        return first if position == first.position else self.read(position).id

    def _write(self, txn: lmdb.Transaction, save: Save, state: CopyState) -> None:
        before = self._state
        if save.cut is not None:
            for position in range(save.cut, before.last.position + 1):
                txn.delete(position_key(position), db=self._log)
        if save.first is not None:
            end = min(save.first.position, before.last.position)
            for position in range(before.first.position + 1, end + 1):
                txn.delete(position_key(position), db=self._log)
            txn.put(FIRST_KEY, pack(save.first), db=self._meta)
        for entry in save.entries:
            if not txn.put(position_key(entry.position), encode(entry), db=self._log, append=True):
                self._corrupt(f"entry {entry.position} cannot be added, since a later key exists")
        if Meta.of(state) != Meta.of(before):
            txn.put(STATE_KEY, pack(Meta.of(state)), db=self._meta)

    def _transact(self, change: Callable[[lmdb.Transaction], object]) -> None:
        began = time.monotonic()
        while True:
            try:
                with self._env.begin(write=True) as txn:
                    change(txn)
                    if self._sync:
                        txn.put(CHANGES_KEY, position_key(self._changes + 1), db=self._meta)
                if self._sync:
                    self._note_change()
                self.save_seconds = time.monotonic() - began
                return
            except lmdb.MapFullError:
                self._grow()
            except DAMAGE_ERRORS as error:
                self._corrupt(f"the log cannot be changed ({error})")
            except lmdb.Error as error:
                raise self._full(error) from error

    def _note_change(self) -> None:
        """Notes the number of transactions in the lock file.

        LMDB chooses between its last two transactions by a number without a checksum, so one
        flipped bit can undo the last one. The note is written after the commit and never synced: it
        may lag behind, but is never ahead. It names the inode, since copying a live folder can
        pair an older log with a newer note.
        """
        self._changes += 1
        with suppress(OSError):
            os.pwrite(self._lock, self._note(self._changes), 0)

    def _note(self, changes: int) -> bytes:
        return pack((position_key(self._inode), position_key(changes)))

    def _check_changes(self, saved: bytes | None) -> None:
        if saved is None:
            return
        self._changes = int.from_bytes(saved[-7:], "big")
        note = None
        with suppress(OSError):
            note = unpack(os.pread(self._lock, len(self._note(0)), 0), decode_note)
        if note is not None and note[0] == position_key(self._inode) and note[1] > saved:
            self._corrupt(
                "it has lost its last changes, because its header is damaged or the file is an old "
                f"one (deleting {LOCK_NAME} accepts that loss)"
            )

    def _grow(self) -> None:
        if self._map_bytes >= MAP_BYTES_MAX:
            raise StoreFull(
                self.path,
                f"the log has reached its limit of {MAP_BYTES_MAX >> 30} GiB",
                "the last change was not saved",
            )
        self._map_bytes *= 2
        self._env.set_mapsize(self._map_bytes)

    def _full(self, error: lmdb.Error) -> StoreError:
        # On a full tmpfs, the commit of LMDB raises "Input/output error", not MapFullError.
        free = free_bytes(self.path)
        remedy = self._error_messages.without_space
        has_room = free > FREE_BYTES_MIN + file_bytes(self._data) and not limits_file_size()
        if has_room and any(os.strerror(one) in str(error) for one in (errno.EIO, errno.EROFS)):
            remedy = "the disk is not full, so check its health with `dmesg`, and any quota"
        return StoreFull(
            self.path,
            f"a change could not be saved ({error}); {free} bytes are free",
            f"{remedy}; earlier changes are safe",
        )

    # --- opening -------------------------------------------------------------------------------

    def _acquire_lock(self) -> int:
        os.makedirs(self.path, mode=0o700, exist_ok=True)
        lock = os.open(os.path.join(self.path, LOCK_NAME), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC)
        return self._locked(lock, fcntl.LOCK_EX)

    def _locked(self, lock: int, how: int) -> int:
        try:
            with needing("file locks", self._data):
                fcntl.flock(lock, how | fcntl.LOCK_NB)
        except MissingFeature as error:
            os.close(lock)
            raise StoreError(self.path, error.strerror, REMEDY) from error
        except BlockingIOError:
            os.close(lock)
            raise StoreBusy(
                self.path,
                "another process is using it",
                f"stop that process first (`fuser {os.path.join(self.path, LOCK_NAME)}`)",
            ) from None
        return lock

    def _open(self) -> lmdb.Environment:
        try:
            env = lmdb.open(
                self.path,
                map_size=self._map_bytes,
                max_dbs=2,
                lock=True,  # the journal reads the copy meanwhile: see `CopyReader`
                writemap=False,  # a full tmpfs would cause SIGBUS
                sync=self._sync,
                metasync=self._sync,
                readahead=False,
            )
        except lmdb.DiskError as error:
            raise self._full(error) from error
        except lmdb.Error as error:
            self._cannot_open(error)
        # Access beyond the end of the file causes SIGBUS. LMDB may omit unused pages at the end, so
        # a short file is not always corrupt: extend it, then verify it.
        needed = needed_bytes(env)
        self._truncated = bool(env.info()["last_txnid"]) and file_bytes(self._data) < needed
        if self._truncated:
            if needed > MAP_BYTES_MAX:
                env.close()
                self._corrupt("its header has an impossible size")
            os.truncate(self._data, needed)
        self._inode = inode_of(self._data)
        return env

    def _load(self, key: str) -> CopyState:
        try:
            self._meta = self._env.open_db(b"meta")
            with self._env.begin() as txn:
                owner, raw = txn.get(NAME_KEY, db=self._meta), txn.get(STATE_KEY, db=self._meta)
                raw_first = txn.get(FIRST_KEY, db=self._meta)
                self._check_changes(txn.get(CHANGES_KEY, db=self._meta))
            # If its name is damaged, a copy must not go on voting with a new, empty log.
            self._log = self._env.open_db(b"log", create=raw is None)
            with self._env.begin(db=self._log) as txn, txn.cursor() as cursor:
                end = int.from_bytes(cursor.key(), "big") if cursor.last() else 0
        except (lmdb.DiskError, lmdb.MapFullError) as error:
            raise self._full(error) from error
        except lmdb.Error as error:
            self._corrupt(f"the log cannot be read ({error})")
        if raw is None:
            if owner is not None or end:
                self._corrupt("the state is missing")
            return self._create(key)
        if owner != key.encode():
            other = (owner or b"").decode(errors="replace")
            raise WrongCopy(
                self.path,
                f"it is a copy of {self._error_messages.one} {other}, not of {key}",
                "choose another folder; if it is the right one, its log is damaged",
            )
        return self._restore(raw, raw_first, end)

    def _restore(self, raw: bytes, raw_first: bytes | None, end: int) -> CopyState:
        meta = unpack(raw, decode_meta)
        first = START if raw_first is None else unpack(raw_first, decode_id)
        if meta is None or first is None:
            self._corrupt("the state does not match its hash")
        if end >= 1 << 64:
            self._corrupt("the last entry has an impossible position")
        end = max(end, first.position)
        if meta.commit > end:
            self._corrupt(f"the log ends at {end}, but {meta.commit} is committed")
        last = self.read(end).id if end > first.position else first
        return CopyState(last, meta.promised, meta.voter, meta.incarnation, meta.commit, first)

    def _create(self, key: str) -> CopyState:
        state = CopyState(START, 0, False, 0, 0)

        def write(txn: lmdb.Transaction) -> None:
            txn.put(NAME_KEY, key.encode(), db=self._meta)
            txn.put(STATE_KEY, pack(Meta.of(state)), db=self._meta)

        self._transact(write)
        return state

    def _cannot_open(self, error: lmdb.Error) -> NoReturn:
        problem = f"the log cannot be opened ({error})"
        # A wrong page count, for example, is reported as a lack of memory.
        if isinstance(error, DAMAGE_ERRORS) or has_damaged_pages(self.path):
            self._corrupt(problem)
        raise StoreError(self.path, problem, CHECK_LIMITS) from error

    def _corrupt(self, problem: str) -> NoReturn:
        raise StoreCorrupt(self.path, problem, self._error_messages.damaged)
