"""An SQLite file whose journal leaves no copies on the disk.

Before each change, SQLite copies the old pages to its journal. Normally it unlinks that file
afterwards, which frees its blocks with all secrets in them. Here the journal stays, and is
overwritten in place. The database keeps its format, and a change is still atomic.
"""

from __future__ import annotations

import os
import sqlite3
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

BUSY_MS = 5_000
"""How long a process waits for another one that has locked the file."""
RETRY_SECONDS = 0.01
_SETUP = f"""
    -- The first read rolls back what a killed process has left, before a journal mode can be set.
    -- Only in exclusive mode does SQLite keep the journal then.
    pragma locking_mode = exclusive;
    pragma journal_size_limit = -1;
    pragma journal_mode = persist;
    pragma locking_mode = normal;
    pragma user_version;  -- a read releases the lock
    pragma busy_timeout = {BUSY_MS};
    pragma synchronous = extra;  -- else a power cut can undo the last change
    pragma secure_delete = on;
    pragma temp_store = memory;
"""


def connect(file: Path) -> sqlite3.Connection:
    """Opens a file, which only its owner may read if it is new. Raises OSError, sqlite3.Error."""
    os.close(os.open(file, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
    deadline = time.monotonic() + BUSY_MS / 1000
    while True:
        # In exclusive mode, two waiting connections could block each other. So close, and retry.
        db = sqlite3.connect(file, timeout=0, isolation_level=None, check_same_thread=False)
        try:
            db.executescript(_SETUP)
        except sqlite3.Error as error:
            db.close()
            if error.sqlite_errorcode != sqlite3.SQLITE_BUSY or time.monotonic() > deadline:
                raise
            time.sleep(RETRY_SECONDS)
        else:
            return db


@contextmanager
def change(db: sqlite3.Connection, file: Path) -> Iterator[None]:
    """Runs a transaction, and then wipes the journal, also of an earlier process that was killed.

    Raises OSError and sqlite3.Error.
    """
    try:
        with db:
            db.execute("begin immediate")
            yield
    finally:
        with db:
            db.execute("begin immediate")  # with this lock, no other process needs the journal
            if db.execute("select 1 from sqlite_master").fetchall():  # else `begin` is using it
                _wipe(file.resolve())


def _wipe(file: Path) -> None:
    with suppress(FileNotFoundError), open(f"{file}-journal", "r+b") as journal:
        if size := len(journal.read().rstrip(b"\0")):
            os.fsync(journal.fileno())  # the commit first: half a journal must never be rolled back
            journal.seek(0)
            journal.write(bytes(size))
            journal.flush()
            os.fsync(journal.fileno())
