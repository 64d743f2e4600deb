"""The file of a journal: committed log entries, in SQLite.

The logs of an election's copies never differ in what is committed. So the journal only adds
entries, and each node has a part of the same log. There is one exception: after `ballot recover`, a
log may continue from an earlier entry. The journal then keeps what it has, and begins a new log.

Each change is on the disk when its method returns. In the rollback mode of SQLite, new pages are
written only once, unlike in WAL mode.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import msgspec

from otp.core.system.files import make_folder
from otp.replication.messages import START, Entry, EntryId, follows, intact

SCHEMA: Final = 1  # increase it when the tables change
DAMAGED_SUFFIX: Final = ".damaged"
LOCK_WAIT_S: Final = 5.0  # only a person with a tool for SQLite locks the file
KEEP_SECONDS: Final = 30 * 24 * 3600
"""A log is deleted so long after its copy has left the node."""

_TABLES: Final = f"""
PRAGMA page_size = 16384;
BEGIN;
CREATE TABLE logs (id INTEGER PRIMARY KEY, key TEXT NOT NULL, current INTEGER, left_at INTEGER);
CREATE UNIQUE INDEX current_logs ON logs (key) WHERE current;
CREATE TABLE entries (log INTEGER, position INTEGER, body BLOB, PRIMARY KEY (log, position));
PRAGMA user_version = {SCHEMA};
COMMIT;
"""

_decode = msgspec.msgpack.Decoder(Entry).decode


class JournalError(Exception):
    """The file cannot be used now. Elections continue without it."""


class JournalDamaged(JournalError):
    """The file is damaged. Move it aside, and begin a new one."""


class JournalFile:
    """Reads and writes a journal's SQLite file.

    Each method raises `JournalError`, and then has changed nothing.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        with self._convert_errors():
            if not path.parent.is_dir():
                make_folder(path.parent, parents_mode=0o777)
            self._db = sqlite3.connect(path, timeout=LOCK_WAIT_S, isolation_level=None)
            try:
                self._prepare()
            except BaseException:
                self._db.close()
                raise

    def _prepare(self) -> None:
        # SQLite syncs a journal that it truncates. After a power failure, one that it had deleted
        # could be there again, and undo the last change.
        self._db.execute("PRAGMA journal_mode = TRUNCATE")
        schema = self._db.execute("PRAGMA user_version").fetchone()[0]
        if not schema:
            self._db.executescript(_TABLES)
        elif schema != SCHEMA:
            raise JournalError(
                f"journal {self.path}: its tables have version {schema}, not {SCHEMA}; run the "
                "version that wrote it, or move the file elsewhere"
            )

    def close(self) -> None:
        """Closes the file."""
        self._db.close()

    # --- reading ---------------------------------------------------------------------------------

    def ends(self) -> dict[str, Entry]:
        """Returns the last entry of each log."""
        query = (
            "SELECT key, (SELECT body FROM entries WHERE log = id ORDER BY position DESC LIMIT 1) "
            "FROM logs WHERE current"
        )
        with self._convert_errors():
            return {key: _decode(body) for key, body in self._db.execute(query) if body}

    def entry(self, key: str, position: int) -> Entry:
        """Returns an entry of a log, from 1 to the last one."""
        query = "SELECT body FROM entries JOIN logs ON log = id WHERE key = ? AND current"
        with self._convert_errors():
            row = self._db.execute(f"{query} AND position = ?", (key, position)).fetchone()
            if row is None:
                raise JournalDamaged(f"journal {self.path} is damaged ({key} lacks an entry)")
            return _decode(row[0])

    def read(self, key: str, after: EntryId = START) -> Iterator[Entry]:
        """Yields the entries after another one. Ends before one that is damaged."""
        query = (
            "SELECT body FROM entries JOIN logs ON log = id "
            "WHERE key = ? AND current AND position > ? ORDER BY position"
        )
        with self._convert_errors():
            for (body,) in self._db.execute(query, (key, after.position)):
                entry = _decode(body)
                if not (intact(entry) and follows(entry, after)):
                    return
                after = entry.id
                yield entry

    # --- writing ---------------------------------------------------------------------------------

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Makes all changes in a `with` block together."""
        with self._convert_errors(), self._db:  # it commits, or rolls back
            self._db.execute("BEGIN IMMEDIATE")
            yield

    def add(self, key: str, first: int, entries: Sequence[bytes]) -> None:
        """Adds encoded entries after the last one. `first` is their first position."""
        self._db.execute(
            "INSERT INTO logs (key, current) SELECT ?1, 1 "
            "WHERE NOT EXISTS (SELECT 1 FROM logs WHERE key = ?1 AND current)",
            (key,),
        )
        query = "INSERT INTO entries SELECT id, ?, ? FROM logs WHERE key = ? AND current"
        rows = ((first + number, body, key) for number, body in enumerate(entries))
        self._db.executemany(query, rows)

    def begin_again(self, key: str) -> None:
        """Begins another log for an election. The old one stays for people."""
        self._db.execute("UPDATE logs SET current = NULL WHERE key = ? AND current", (key,))

    def delete_old(self, present: Sequence[str], now: float) -> None:
        """Deletes the logs of copies that left this node long ago. `present` are its elections."""
        with self.transaction():
            self._db.execute("UPDATE logs SET left_at = ? WHERE left_at IS NULL", (int(now),))
            rows = [(key,) for key in present]
            self._db.executemany("UPDATE logs SET left_at = NULL WHERE key = ? AND current", rows)
            old = "SELECT id FROM logs WHERE left_at < ?"
            before = (int(now) - KEEP_SECONDS,)
            self._db.execute(f"DELETE FROM entries WHERE log IN ({old})", before)
            self._db.execute("DELETE FROM logs WHERE left_at < ?", before)

    @contextmanager
    def _convert_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise JournalError(f"journal {self.path}: {error.strerror}") from error
        except (sqlite3.Error, msgspec.DecodeError) as error:
            code = getattr(error, "sqlite_errorcode", sqlite3.SQLITE_CORRUPT) & 0xFF
            if code in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB):
                raise JournalDamaged(f"journal {self.path} is damaged ({error})") from error
            raise JournalError(f"journal {self.path}: {error}") from error


def quarantine(path: Path) -> Path:
    """Moves a damaged journal away, since people may need it. Returns its new path.

    The first damaged one stays: a later one has only what was written since.
    """
    aside = path.with_name(path.name + DAMAGED_SUFFIX)
    # SQLite would apply it to the new file.
    path.with_name(f"{path.name}-journal").unlink(missing_ok=True)
    if aside.exists():
        path.unlink(missing_ok=True)
    else:
        path.rename(aside)
    return aside
