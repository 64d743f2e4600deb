"""The log of one copy: LMDB, in RAM or on a disk.

Each change is one transaction, so a copy survives a kill of its process at any time. It survives a
reboot only with `sync`. Open the store after a fork: a child must not inherit LMDB or the lock.
"""

from __future__ import annotations

import errno
import fcntl
import os
import resource
import shutil
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import Final, NoReturn, TypeVar

import lmdb
import lmdb.verify
import msgspec

from otp.copies import disks
from otp.copies.copy_requests import COPY_FILE
from otp.copies.log_user import PLAIN, ErrorMessages
from otp.replication.events import Save
from otp.replication.local_copy import CopyState
from otp.replication.messages import START, Entry, EntryId, follows, intact

MAP_BYTES: Final = 64 << 20
"""First size of the memory map: address space, not memory. It doubles when it is full."""

MAP_BYTES_MAX: Final = 64 << 30
"""Limit of the memory map."""

FREE_BYTES_MIN: Final = 16 << 20
"""Free space that a new copy requires by default."""

READ_BYTES: Final = 1 << 20
"""Limit of what a `CopyReader` reads at once: meanwhile LMDB cannot use old pages again."""

SHRINK_BYTES_MAX: Final = 4 << 20
"""Limit of a file that `shrink` writes again. In a larger one, free pages are a small part."""

REWRITE_BYTES: Final = 8 << 20
"""Limit of one transaction of `rewrite`: LMDB keeps its pages in memory."""

LOCK_NAME: Final = "owner.lock"
_READERS_FILE: Final = "lock.mdb"  # of LMDB
DAMAGED_SUFFIX: Final = "~damaged"  # no key ends like this
_STATE: Final = b"state"
_KEY: Final = b"key"
_FIRST: Final = b"first"  # only a trimmed log has it
_CHANGES: Final = b"changes"  # counts the transactions of a synced log; version 0.2 ignores it
_CHECK_LIMITS: Final = "check the permissions, and the limits for memory and open files"

T = TypeVar("T")

_encode = msgspec.msgpack.Encoder().encode
_decode_id = msgspec.msgpack.Decoder(EntryId).decode
_decode_note = msgspec.msgpack.Decoder(tuple[bytes, bytes]).decode
_decode_entry = msgspec.msgpack.Decoder(Entry).decode


class _Meta(msgspec.Struct, frozen=True, array_like=True):
    """The stored part of `CopyState`. `last` is read from the log, and `first` has its own key."""

    promised: int
    voter: bool
    incarnation: int
    commit: int

    @classmethod
    def of(cls, state: CopyState) -> _Meta:
        return cls(state.promised, state.voter, state.incarnation, state.commit)


_decode_meta = msgspec.msgpack.Decoder(_Meta).decode


def _pack(value: _Meta | EntryId | tuple[bytes, bytes]) -> bytes:
    """Encodes a value with a hash: a changed bit could raise `commit` or take back a promise."""
    packed = _encode(value)
    return sha256(packed).digest() + packed


def _unpack(raw: bytes, decode: Callable[[bytes], T]) -> T | None:
    """Returns the value, or None if it is damaged."""
    packed = raw[32:]
    return decode(packed) if sha256(packed).digest() == raw[:32] else None


class StoreError(Exception):
    """A copy cannot be used; the message has its path, the problem and a remedy."""

    def __init__(self, path: str, problem: str, remedy: str) -> None:
        super().__init__(f"copy {path}: {problem}; {remedy}")


class StoreBusy(StoreError):
    """Another process uses the copy."""


class StoreFull(StoreError):
    """No space left; the last change was not saved, all earlier ones are."""


class StoreCorrupt(StoreError):
    """The copy is damaged: move it aside and start again, then the writer refills an empty copy."""


class WrongCopy(StoreError):
    """The log has another name. In a folder that is named after its log, that is damage."""


class Fenced(StoreError):
    """This copy has accepted a newer epoch; the old writer must stop."""


def set_aside(path: str) -> None:
    """Moves a damaged copy aside. It stays until its successor has the whole log.

    It may have events that no other copy has. A copy that is damaged while it is refilled has none.
    """
    if os.path.exists(path + DAMAGED_SUFFIX):
        shutil.rmtree(path)
    else:
        os.rename(path, path + DAMAGED_SUFFIX)


def has_damaged_pages(folder: str) -> bool:
    """Checks the headers, trees and free list of a closed log, which no hash covers.

    The verifier reads the file without LMDB, so it cannot crash. It is stricter than LMDB, so its
    verdict alone is no reason to give up a log.
    """
    data = os.path.join(folder, COPY_FILE)
    verify: Callable[..., object] = lmdb.verify.verify  # it has no annotations
    try:
        return bool(_file_bytes(data) and verify(data, subdir=False))
    except (OSError, MemoryError):
        return False
    except Exception:  # `VerifyError`, or bytes that the verifier does not expect
        return True


class Store:
    """One copy. The state machines read it (`state`, `read`), and `apply` changes it.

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
        wording: ErrorMessages = PLAIN,
        sync: bool = False,
    ) -> None:
        self.path, self._wording, self._sync = os.path.abspath(directory), wording, sync
        self._key = key
        if not os.path.exists(self._data) and (free := _free_bytes(self.path)) < free_bytes_min:
            problem = f"{free} bytes are free, but {free_bytes_min} are needed"
            raise StoreError(self.path, problem, wording.without_space)
        self._lock = self._acquire_lock()
        with ExitStack() as on_error:
            on_error.callback(os.close, self._lock)
            self._map_bytes = max(map_bytes, _file_bytes(self._data))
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
            disks.sync(Path(self.path))
            disks.sync(Path(self.path).parent)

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
            txn.put(_log_key(self._state.last.position + 1), bytes(1 << 16), db=self._log)
            txn.put(_STATE, highest, db=self._meta)
            return bool(txn.get(_STATE, db=self._meta) == highest)
        except _DAMAGED:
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
                raw = txn.get(_log_key(position))
            entry = None if raw is None else _decode_entry(raw)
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
        self._transact(lambda txn: self._write(txn, save, state))
        self._state = state

    def replace_entry(self, entry: Entry) -> None:
        """Overwrites a damaged entry. The caller has made sure that it is the same one."""
        key = _log_key(entry.position)
        raw = _encode(entry)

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
        return _inode(self._data) != self._inode

    def restore_files(self) -> bool:
        """Writes the files again if they were deleted. Returns whether this was necessary.

        logind may empty /dev/shm when a user logs out. The open database still has all data. Raises
        `StoreError` without enough space, and `StoreBusy` if there is another copy now.
        """
        if not self.is_deleted:
            return False
        if _inode(os.path.join(self.path, LOCK_NAME)) != os.fstat(self._lock).st_ino:
            old, self._lock = self._lock, self._acquire_lock()
            os.close(old)
        self._replace_file(self._env.copy)
        return True

    def shrink(self) -> None:
        """Gives the free pages of a small copy in RAM back. Raises `StoreError` and OSError."""
        if not (self._sync or self.is_deleted) and _file_bytes(self._data) <= SHRINK_BYTES_MAX:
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
        size = _needed_bytes(self._env) + MAP_BYTES
        env = lmdb.open(folder, map_size=size, max_dbs=2, lock=False, sync=False, meminit=True)
        with closing(env):
            meta = env.open_db(b"meta")
            log = env.open_db(b"log")
            txn = env.begin(write=True)
            pending = 0
            for entry in self.scan():
                raw = _encode(entry)
                txn.put(_log_key(entry.position), raw, db=log, append=True)
                pending += len(raw)
                if pending >= REWRITE_BYTES:
                    txn.commit()
                    txn = env.begin(write=True)
                    pending = 0
            # The state comes last, so that no earlier transaction can pass for the whole log.
            txn.put(_KEY, self._key.encode(), db=meta)
            txn.put(_STATE, _pack(_Meta.of(self._state)), db=meta)
            if self._state.first != START:
                txn.put(_FIRST, _pack(self._state.first), db=meta)
            if self._changes:
                txn.put(_CHANGES, _log_key(self._changes), db=meta)
            txn.commit()

    def _replace_file(self, write: Callable[[str], object]) -> None:
        """Continues with the database that `write` creates in an empty folder."""
        restored = os.path.join(self.path, "restored")
        shutil.rmtree(restored, ignore_errors=True)  # of an earlier attempt
        os.mkdir(restored, 0o700)
        try:
            write(restored)
            if self._sync:
                disks.sync(Path(restored, COPY_FILE))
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
                txn.delete(_log_key(position), db=self._log)
        if save.first is not None:
            end = min(save.first.position, before.last.position)
            for position in range(before.first.position + 1, end + 1):
                txn.delete(_log_key(position), db=self._log)
            txn.put(_FIRST, _pack(save.first), db=self._meta)
        for entry in save.entries:
            if not txn.put(_log_key(entry.position), _encode(entry), db=self._log, append=True):
                self._corrupt(f"entry {entry.position} cannot be added, since a later key exists")
        if _Meta.of(state) != _Meta.of(before):
            txn.put(_STATE, _pack(_Meta.of(state)), db=self._meta)

    def _transact(self, change: Callable[[lmdb.Transaction], object]) -> None:
        began = time.monotonic()
        while True:
            try:
                with self._env.begin(write=True) as txn:
                    change(txn)
                    if self._sync:
                        txn.put(_CHANGES, _log_key(self._changes + 1), db=self._meta)
                if self._sync:
                    self._note_change()
                self.save_seconds = time.monotonic() - began
                return
            except lmdb.MapFullError:
                self._grow()
            except _DAMAGED as error:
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
        return _pack((_log_key(self._inode), _log_key(changes)))

    def _check_changes(self, saved: bytes | None) -> None:
        if saved is None:
            return
        self._changes = int.from_bytes(saved[-7:], "big")
        note = None
        with suppress(OSError):
            note = _unpack(os.pread(self._lock, len(self._note(0)), 0), _decode_note)
        if note is not None and note[0] == _log_key(self._inode) and note[1] > saved:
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
        free = _free_bytes(self.path)
        remedy = self._wording.without_space
        has_room = free > FREE_BYTES_MIN + _file_bytes(self._data) and not _limits_file_size()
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
            fcntl.flock(lock, how | fcntl.LOCK_NB)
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
        needed = _needed_bytes(env)
        self._truncated = bool(env.info()["last_txnid"]) and _file_bytes(self._data) < needed
        if self._truncated:
            if needed > MAP_BYTES_MAX:
                env.close()
                self._corrupt("its header has an impossible size")
            os.truncate(self._data, needed)
        self._inode = _inode(self._data)
        return env

    def _load(self, key: str) -> CopyState:
        try:
            self._meta = self._env.open_db(b"meta")
            with self._env.begin() as txn:
                owner, raw = txn.get(_KEY, db=self._meta), txn.get(_STATE, db=self._meta)
                raw_first = txn.get(_FIRST, db=self._meta)
                self._check_changes(txn.get(_CHANGES, db=self._meta))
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
                f"it is a copy of {self._wording.one} {other}, not of {key}",
                "choose another folder; if it is the right one, its log is damaged",
            )
        return self._restore(raw, raw_first, end)

    def _restore(self, raw: bytes, raw_first: bytes | None, end: int) -> CopyState:
        meta = _unpack(raw, _decode_meta)
        first = START if raw_first is None else _unpack(raw_first, _decode_id)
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
            txn.put(_KEY, key.encode(), db=self._meta)
            txn.put(_STATE, _pack(_Meta.of(state)), db=self._meta)

        self._transact(write)
        return state

    def _cannot_open(self, error: lmdb.Error) -> NoReturn:
        problem = f"the log cannot be opened ({error})"
        # A wrong page count, for example, is reported as a lack of memory.
        if isinstance(error, _DAMAGED) or has_damaged_pages(self.path):
            self._corrupt(problem)
        raise StoreError(self.path, problem, _CHECK_LIMITS) from error

    def _corrupt(self, problem: str) -> NoReturn:
        raise StoreCorrupt(self.path, problem, self._wording.damaged)


class StoppedStore(Store):
    """Reads a copy whose process does not run, and changes none of its files.

    No process can open the copy until `close`. Raises `StoreError` and OSError.
    """

    def __init__(
        self, directory: str | os.PathLike[str], *, key: str, wording: ErrorMessages
    ) -> None:
        super().__init__(directory, key=key, free_bytes_min=0, wording=wording)

    def _acquire_lock(self) -> int:
        path = os.path.join(self.path, LOCK_NAME)
        lock = os.open(path if os.path.exists(path) else self.path, os.O_RDONLY | os.O_CLOEXEC)
        return self._locked(lock, fcntl.LOCK_SH)

    def _open(self) -> lmdb.Environment:
        if not _file_bytes(self._data):
            self._corrupt("the log is empty")
        env = self._open_read_only(self.path)
        self._inode = _inode(self._data)
        self._truncated = _file_bytes(self._data) < _needed_bytes(env)
        if not self._truncated:
            return env
        env.close()
        try:
            with _extended(self._data) as folder:
                return self._open_read_only(folder)
        except lmdb.Error as error:
            self._cannot_open(error)

    def _open_read_only(self, folder: str) -> lmdb.Environment:
        try:
            return lmdb.open(folder, max_dbs=2, readonly=True, create=False, lock=False)
        except lmdb.Error as error:
            self._cannot_open(error)

    def _create(self, key: str) -> CopyState:
        self._corrupt("the log is empty")


class CopyReader:
    """Reads what a copy has committed while its process continues to write. Never delays it.

    It is for logs that are never trimmed. Raises `StoreCorrupt` if the copy is damaged, missing or
    still being created. After any other `StoreError` the log may be intact: try a new reader.
    """

    def __init__(self, directory: str | os.PathLike[str]) -> None:
        self.path = os.path.abspath(directory)
        try:
            self._env = self._open(self.path)
            try:
                self._env.reader_check()  # a killed reader would keep old pages for ever
                self._leave_short_file()
                meta, self._log = (self._env.open_db(n, create=False) for n in (b"meta", b"log"))
                with self._env.begin(db=meta) as txn:
                    raw = txn.get(_STATE, b"")
            except BaseException:
                self._env.close()
                raise
        except (lmdb.Error, OSError) as error:
            raise self._unreadable(error) from error
        state = _unpack(raw, _decode_meta)
        if state is None:
            self._env.close()
            raise self._damaged("the state does not match its hash")
        self.promised, self.voter = state.promised, state.voter
        self.incarnation, self.commit = state.incarnation, state.commit

    @staticmethod
    def _open(folder: str) -> lmdb.Environment:
        # Address space can be limited (`ulimit -v`). The margin is for what is written meanwhile.
        size = _file_bytes(os.path.join(folder, COPY_FILE)) + MAP_BYTES
        return lmdb.open(
            folder, map_size=size, max_dbs=2, readonly=True, create=False, readahead=False
        )

    def _leave_short_file(self) -> None:
        """Goes on with an extended copy of the file, if that lacks pages at its end."""
        data, needed = os.path.join(self.path, COPY_FILE), _needed_bytes(self._env)
        if _file_bytes(data) >= needed:
            return
        # The transaction keeps the writer from reusing pages while they are copied.
        with closing(self._env), self._env.begin(), _extended(data) as folder:
            self._env = self._open(folder)

    def entry(self, position: int) -> Entry:
        """Returns one entry."""
        return self.decode(self.encoded(position, position)[0])

    def last(self) -> EntryId:
        """Returns the last entry, committed or not."""
        try:
            with self._env.begin(db=self._log) as txn, txn.cursor() as cursor:
                return self.decode(cursor.value()).id if cursor.last() else START
        except lmdb.Error as error:
            raise self._unreadable(error) from error

    def decode(self, entry: bytes) -> Entry:
        """Decodes an entry of this copy."""
        try:
            return _decode_entry(entry)
        except msgspec.DecodeError as error:
            raise self._damaged(str(error)) from error

    def encoded(self, first: int, last: int) -> list[bytes]:
        """Returns entries as the copy has stored them: at least one, and at most `READ_BYTES`."""
        entries, size = [], 0
        try:
            with self._env.begin(db=self._log) as txn:
                for position in range(first, last + 1):
                    entries.append(txn.get(_log_key(position), b""))
                    size += len(entries[-1])
                    if size >= READ_BYTES or not entries[-1]:
                        break
        except lmdb.Error as error:
            raise self._unreadable(error) from error
        if not entries[-1]:
            raise self._damaged(f"entry {first + len(entries) - 1} is missing")
        return entries

    def close(self) -> None:
        """Closes the copy."""
        self._env.close()

    def _unreadable(self, error: Exception) -> StoreError:
        if _is_damage(error, self.path):
            return self._damaged(str(error))
        problem = str(error).removeprefix(f"{self.path}: ")
        return StoreError(self.path, f"the log cannot be read ({problem})", _CHECK_LIMITS)

    def _damaged(self, problem: str) -> StoreCorrupt:
        return StoreCorrupt(self.path, problem, "its own process repairs it")


_DAMAGED: Final = (
    lmdb.CorruptedError,
    lmdb.PageNotFoundError,
    lmdb.InvalidError,
    lmdb.PanicError,
    lmdb.VersionMismatchError,
    lmdb.PageFullError,
    lmdb.CursorFullError,
    lmdb.IncompatibleError,
    lmdb.BadTxnError,
    lmdb.BadValsizeError,
)


def _is_damage(error: Exception, folder: str) -> bool:
    """Returns whether a reader has failed because of the file, not a limit or a permission."""
    if isinstance(error, (*_DAMAGED, lmdb.NotFoundError)):
        return True
    try:
        return not _file_bytes(os.path.join(folder, COPY_FILE))
    except OSError:
        return False


def _log_key(position: int) -> bytes:
    return position.to_bytes(8, "big")


def _needed_bytes(env: lmdb.Environment) -> int:
    """Returns the size of a file with all pages that LMDB may read."""
    size: int = (env.info()["last_pgno"] + 1) * env.stat()["psize"]
    return size


@contextmanager
def _extended(data: str) -> Iterator[str]:
    """Yields a folder with a copy of a short file, which causes no SIGBUS: see `Store._open`."""
    with tempfile.TemporaryDirectory() as folder:
        copy = shutil.copyfile(data, os.path.join(folder, COPY_FILE))
        with closing(lmdb.open(folder, readonly=True, create=False, lock=False)) as env:
            size = _needed_bytes(env)  # the original may have got further
        os.truncate(copy, max(size, _file_bytes(copy)))
        yield folder


def _inode(path: str) -> int:
    """Returns the number of the file at a path, 0 without a file."""
    try:
        return os.stat(path).st_ino
    except FileNotFoundError:
        return 0


def _file_bytes(path: str) -> int:
    try:
        return os.path.getsize(path)
    except FileNotFoundError:
        return 0


def _limits_file_size() -> bool:
    return resource.getrlimit(resource.RLIMIT_FSIZE)[0] != resource.RLIM_INFINITY


def _free_bytes(path: str) -> int:
    """Free bytes on the file system of `path`, which may not exist yet."""
    while not os.path.exists(path):
        path = os.path.dirname(path)
    return shutil.disk_usage(path).free
