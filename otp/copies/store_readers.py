"""Read-only access to a copy from another process, for journals, backups and exports."""

from __future__ import annotations

import fcntl
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Final

import lmdb
import msgspec

from otp.copies.copy_requests import COPY_FILE
from otp.copies.log_user import ErrorMessages
from otp.copies.store import CHECK_LIMITS, LOCK_NAME, MAP_BYTES, Store, StoreCorrupt, StoreError
from otp.copies.store_files import (
    DAMAGE_ERRORS,
    file_bytes,
    inode_of,
    needed_bytes,
)
from otp.copies.store_format import (
    STATE_KEY,
    decode_entry,
    decode_meta,
    position_key,
    unpack,
)
from otp.replication.local_copy import CopyState
from otp.replication.messages import START, Entry, EntryId

READ_BYTES: Final = 1 << 20
"""Limit of what a `CopyReader` reads at once: meanwhile LMDB cannot use old pages again."""


class StoppedStore(Store):
    """Reads a copy whose process does not run, and changes none of its files.

    No process can open the copy until `close`. Raises `StoreError` and OSError.
    """

    def __init__(
        self, directory: str | os.PathLike[str], *, key: str, error_messages: ErrorMessages
    ) -> None:
        super().__init__(directory, key=key, free_bytes_min=0, error_messages=error_messages)

    def _acquire_lock(self) -> int:
        path = os.path.join(self.path, LOCK_NAME)
        lock = os.open(path if os.path.exists(path) else self.path, os.O_RDONLY | os.O_CLOEXEC)
        return self._locked(lock, fcntl.LOCK_SH)

    def _open(self) -> lmdb.Environment:
        if not file_bytes(self._data):
            self._corrupt("the log is empty")
        env = self._open_read_only(self.path)
        self._inode = inode_of(self._data)
        self._truncated = file_bytes(self._data) < needed_bytes(env)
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
                    raw = txn.get(STATE_KEY, b"")
            except BaseException:
                self._env.close()
                raise
        except (lmdb.Error, OSError) as error:
            raise self._unreadable(error) from error
        state = unpack(raw, decode_meta)
        if state is None:
            self._env.close()
            raise self._damaged("the state does not match its hash")
        self.promised, self.voter = state.promised, state.voter
        self.incarnation, self.commit = state.incarnation, state.commit

    @staticmethod
    def _open(folder: str) -> lmdb.Environment:
        # Address space can be limited (`ulimit -v`). The margin is for what is written meanwhile.
        size = file_bytes(os.path.join(folder, COPY_FILE)) + MAP_BYTES
        return lmdb.open(
            folder, map_size=size, max_dbs=2, readonly=True, create=False, readahead=False
        )

    def _leave_short_file(self) -> None:
        """Goes on with an extended copy of the file, if that lacks pages at its end."""
        data, needed = os.path.join(self.path, COPY_FILE), needed_bytes(self._env)
        if file_bytes(data) >= needed:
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
            return decode_entry(entry)
        except msgspec.DecodeError as error:
            raise self._damaged(str(error)) from error

    def encoded(self, first: int, last: int) -> list[bytes]:
        """Returns entries as the copy has stored them: at least one, and at most `READ_BYTES`."""
        entries, size = [], 0
        try:
            with self._env.begin(db=self._log) as txn:
                for position in range(first, last + 1):
                    entries.append(txn.get(position_key(position), b""))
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
        return StoreError(self.path, f"the log cannot be read ({problem})", CHECK_LIMITS)

    def _damaged(self, problem: str) -> StoreCorrupt:
        return StoreCorrupt(self.path, problem, "its own process repairs it")


def _is_damage(error: Exception, folder: str) -> bool:
    """Returns whether a reader has failed because of the file, not a limit or a permission."""
    if isinstance(error, (*DAMAGE_ERRORS, lmdb.NotFoundError)):
        return True
    try:
        return not file_bytes(os.path.join(folder, COPY_FILE))
    except OSError:
        return False


@contextmanager
def _extended(data: str) -> Iterator[str]:
    """Yields a folder with a copy of a short file, which causes no SIGBUS: see `Store._open`."""
    with tempfile.TemporaryDirectory() as folder:
        copy = shutil.copyfile(data, os.path.join(folder, COPY_FILE))
        with closing(lmdb.open(folder, readonly=True, create=False, lock=False)) as env:
            size = needed_bytes(env)  # the original may have got further
        os.truncate(copy, max(size, file_bytes(copy)))
        yield folder
