"""The record store: the configuration record of each log, and the nodes.

On one machine, all nodes use the same SQLite file. Several machines use etcd (`etcd.py`), or
a Lease of Kubernetes (`document_records.py`).

A writer claims an epoch in the record by compare-and-swap. Two successful claims of one epoch would
allow two writers, so the store is linearizable and durable. It is not on the data path: while it is
unavailable, writers continue, but take-overs and new logs wait.

SQLite runs in WAL mode with `synchronous=FULL`, so that a commit returns after an fsync of the
log. In the default rollback mode, FULL is not enough: a power failure can restore the deleted
journal and undo an acknowledged change. The file must not be on a file system in RAM.

A compare-and-swap fails in two ways. `BadRecord` means that the change itself is invalid, see
`check_change`. `(False, current)` means that another change was first. It compares the whole
record, not only the epoch: its owner may have activated the epoch, or a copy may have been
replaced, after the caller has read the record. Then the caller would recover from copies without
the latest commits.
"""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final, Protocol, runtime_checkable

import msgspec

from otp.copies.copy_requests import Changes, ClusterNodes
from otp.copies.log_user import PLAIN, ErrorMessages
from otp.copies.record_queue import Outcome, Transaction, with_next_incarnation
from otp.core.system.disks import refused_file_system
from otp.core.system.file_systems import REMEDY, MissingFeature, needing
from otp.core.system.files import sync
from otp.replication.messages import COPY_COUNTS, RECOVERY_EPOCHS, Record

KEY_BYTES_MAX: Final = 512  # each index contains the key
LOCK_WAIT_S: Final = 2.0  # a commit takes milliseconds
SCHEMA: Final = 2  # increase it when the tables change
MAYBE_SAVED: Final = "the change may have been saved"
"""In the remedy of each `CoordinationError` that leaves this in doubt."""

_TABLES: Final = f"""
PRAGMA journal_mode = WAL;
BEGIN;
CREATE TABLE records (key TEXT PRIMARY KEY, version INTEGER NOT NULL, body BLOB NOT NULL)
    WITHOUT ROWID;
CREATE UNIQUE INDEX records_by_version ON records (version);
CREATE TABLE members (id INTEGER PRIMARY KEY CHECK (id = 1), body BLOB NOT NULL);
PRAGMA user_version = {SCHEMA};
COMMIT;
"""

# Primary result code of SQLite -> problem, remedy. `{many}` is that of `ErrorMessages`.
_PROBLEMS: Final[dict[int, tuple[str, str]]] = {
    sqlite3.SQLITE_BUSY: (
        f"another process has locked the file for {LOCK_WAIT_S:g} s",
        # SQLite reports ENOLCK with the same code.
        "find that process (`fuser` on the path) and resume or stop it. If there is none, the file "
        f"system has no locks: {REMEDY}",
    ),
    sqlite3.SQLITE_READONLY: ("no write permission", "give this user write permission"),
    sqlite3.SQLITE_CANTOPEN: (
        "the file cannot be opened",
        "create the folder and give this user write permission",
    ),
    sqlite3.SQLITE_FULL: ("the disk is full", "free some space; the change was not saved"),
    sqlite3.SQLITE_IOERR: (
        "the disk failed",
        "check the kernel log; the change may have been saved, so read the record again",
    ),
    sqlite3.SQLITE_CORRUPT: (
        "the file is corrupt",
        "restore a backup; an empty store would allow a second writer for running {many}",
    ),
    sqlite3.SQLITE_NOTADB: (
        "the file is not a record store",
        "choose another path, or restore the file",
    ),
}


class CoordinationError(Exception):
    """The record store cannot be used; the message has its path, the problem and a remedy.

    The change was not saved, unless `remedy` says that it may have been.
    `is_damaged` means that the file's content is lost or unusable, not merely out of reach.
    """

    is_damaged = False

    def __init__(self, path: str, problem: str, remedy: str) -> None:
        self.path = path
        self.problem = problem
        self.remedy = remedy
        super().__init__(path, problem, remedy)

    def __str__(self) -> str:
        return f"record store {self.path}: {self.problem}; {self.remedy}"


class BadRecord(ValueError):
    """A compare-and-swap with an invalid record, which is a bug of the caller. Nothing changed."""

    def __init__(self, key: str, problem: str) -> None:
        self.key, self.problem = key, problem
        super().__init__(key, problem)

    def __str__(self) -> str:
        return f"record of {self.key!r}: {self.problem}"


class Records(Protocol):
    """A linearizable, durable store with one configuration record per log.

    Each method raises `CoordinationError` when the store is unavailable.
    """

    poll_seconds: float
    """Interval in which a node looks for changes of other nodes."""

    def read(self, key: str) -> Record | None:
        """Returns the record of `key`, or None without a record."""

    def compare_and_swap(
        self, key: str, expected: Record | None, record: Record
    ) -> tuple[bool, Record | None]:
        """Replaces the record if it is `expected`, or creates it (None).

        Returns (replaced, current record). Raises `BadRecord` for a change that is never valid.
        """
        check_change(key, expected, record)
        return self.change(key, lambda current: record if current == expected else None)

    def register(self, key: str, node: str, expected: int) -> tuple[bool, Record | None]:
        """Increases the incarnation of the copy on `node`, if it is `expected`.

        Returns (increased, current record).
        """
        return self.change(key, lambda current: with_next_incarnation(current, node, expected))

    def change(
        self, key: str, update: Callable[[Record | None], Record | None]
    ) -> tuple[bool, Record | None]:
        """Replaces a record by what `update` makes of it; None leaves it as it is.

        Returns (replaced, current record). The change is durable when this returns.
        """

    def changes(self, since: int) -> Changes:
        """Returns all records that changed after version `since`, and the nodes."""

    def change_members(
        self, expected: ClusterNodes | None, members: ClusterNodes
    ) -> tuple[bool, ClusterNodes | None]:
        """Replaces the record of the nodes if it is `expected`, or creates it (None).

        Returns (replaced, current record).
        """

    def changed_by_others(self) -> bool:
        """Returns whether another process has changed anything since the last call.

        It may also return True after a change of this process.
        """

    def check_writable(self) -> None:
        """Raises `CoordinationError` if a change would fail now. It changes no record."""

    def close(self) -> None:
        """Closes the file or the connections."""


@runtime_checkable
class RemoteRecords(Records, Protocol):
    """A store across the network. A node sends its requests through a `RecordQueue`."""

    slots: int
    """How many transactions may run at once."""

    def transact(self, transaction: Transaction) -> Outcome:
        """Carries out a transaction, in any thread. Each swap succeeds or fails by itself."""


def check_change(key: str, expected: Record | None, record: Record) -> None:
    """Raises `BadRecord` if `record` may never replace `expected`; None: there is no record.

    A first record has epoch 1, is pending, and has no former members (R13). Each later change does
    one of three things: it takes the next epoch (R2, R9), it activates the current one (R7), or it
    begins or ends the sleep of the log (R18).

    A person may do more (a recovery, R16). This raises the epoch by at least
    `RECOVERY_EPOCHS`.
    """
    different = len(set(record.members)) == len(record.members) in COPY_COUNTS
    rules = {
        f"a key must be 1 to {KEY_BYTES_MAX} bytes long": 0 < len(key.encode()) <= KEY_BYTES_MAX,
        f"members must be 1, 3 or 5 different nodes, not {', '.join(record.members)}": different,
        f"{record.writer} is not the first member": record.members[:1] == (record.writer,),
        "it has no owner": bool(record.owner),
        "a log sleeps only in the active epoch of its last entry": record.asleep is None
        or (record.status, record.epoch) == ("active", record.asleep.epoch),
    }
    if record.epoch - (0 if expected is None else expected.epoch) >= RECOVERY_EPOCHS:
        pass
    elif expected is None:
        first = Record(1, record.writer, record.members, "pending", None, 0, record.owner)
        same = record == msgspec.structs.replace(first, ring_version=max(0, record.ring_version))
        rules["a first record has epoch 1, is pending and has no former members"] = same
    elif record.epoch == expected.epoch and (record.asleep is None) != (expected.asleep is None):
        same = record == msgspec.structs.replace(
            expected, asleep=record.asleep, summary=record.summary
        )
        rules["nothing else changes when a log falls asleep or wakes"] = same
    elif record.epoch == expected.epoch:
        activated = msgspec.structs.replace(expected, status="active", prev=None)
        allowed = expected.status == "pending" and record == activated
        rules[f"epoch {record.epoch} can only be activated"] = allowed
    else:
        rules |= _rules_for_next_epoch(expected, record)
    for rule, kept in rules.items():
        if not kept:
            raise BadRecord(key, rule)


def _rules_for_next_epoch(expected: Record, record: Record) -> dict[str, bool]:
    """R2: the members that are authoritative now become the former members.

    If the members stay the same, and hold the log, the new epoch is active at once.
    """
    keeps_log = expected.status == "active" and {*record.members} == {*expected.members}
    active = record.status == "active" and record.prev is None and keeps_log
    pending = record.status == "pending" and record.prev == expected.authoritative
    return {
        f"epoch {record.epoch} cannot follow epoch {expected.epoch}": record.epoch
        == expected.epoch + 1,
        "a new epoch is awake": record.asleep is None,
        "the former members must be those that hold the log": active or pending,
        "a single copy grows to three first": expected.recovered or not record.recovered,
        "the ring version never decreases": record.ring_version >= expected.ring_version,
        "only `register` changes incarnations": record.incarnations == expected.incarnations,
    }


class SqliteRecords(Records):
    """The record store of one machine: an SQLite file that several processes can use.

    Open it after a fork. The folder must exist. Raises `CoordinationError` if the file is corrupt,
    cannot be used, or is in RAM. For tests, `allow_tmpfs=True` allows a file in RAM.
    """

    poll_seconds = 0.1

    def __init__(
        self,
        path: str | os.PathLike[str],
        *,
        error_messages: ErrorMessages = PLAIN,
        allow_tmpfs: bool = False,
    ) -> None:
        self.path, self._error_messages = os.path.abspath(path), error_messages
        if not allow_tmpfs and (kind := refused_file_system(self.path)):
            raise CoordinationError(
                self.path,
                f"the path is in RAM ({kind}), so a reboot would delete the epochs "
                f"of all {error_messages.many}",
                "choose a path on a disk",
            )
        with self._convert_errors():
            if not os.path.exists(self.path):
                self._create()
            self._db = self._connect(self.path)
            try:
                self._check()
            except BaseException:
                self._db.close()
                raise
        self._inode = os.stat(self.path).st_ino
        self._data_version = 0

    def read(self, key: str) -> Record | None:
        """See `Records.read`."""
        with self._convert_errors():
            self._refuse_replaced()
            return self._read(key)

    def change(
        self, key: str, update: Callable[[Record | None], Record | None]
    ) -> tuple[bool, Record | None]:
        """See `Records.change`."""
        with self.transaction():
            current = self._read(key)
            record = update(current)
            if record is None:
                return False, current
            self._db.execute(
                "INSERT OR REPLACE INTO records "
                "SELECT ?, COALESCE(MAX(version), 0) + 1, ? FROM records",
                (key, msgspec.json.encode(record)),
            )
        return True, record

    def changes(self, since: int) -> Changes:
        """See `Records.changes`."""
        query = "SELECT key, version, body FROM records WHERE version > ? ORDER BY version"
        with self._convert_errors():
            self._refuse_replaced()
            rows = self._db.execute(query, (since,)).fetchall()
            records = [(key, self._decode(key, body)) for key, _, body in rows]
            version = rows[-1][1] if rows else since
            return Changes(version, records, self._read_members())

    def change_members(
        self, expected: ClusterNodes | None, members: ClusterNodes
    ) -> tuple[bool, ClusterNodes | None]:
        """See `Records.change_members`."""
        with self.transaction():
            current = self._read_members()
            if current != expected:
                return False, current
            body = msgspec.json.encode(members)
            self._db.execute("INSERT OR REPLACE INTO members VALUES (1, ?)", (body,))
        return True, members

    def changed_by_others(self) -> bool:
        """See `Records.changed_by_others`."""
        with self._convert_errors():
            version = self._db.execute("PRAGMA data_version").fetchone()[0]
        before, self._data_version = self._data_version, version
        return bool(version != before)

    def check_writable(self) -> None:
        """See `Records.check_writable`."""
        with self.transaction():  # it writes a page, so it also notices a full disk
            self._db.execute(f"PRAGMA user_version = {SCHEMA}")

    def close(self) -> None:
        """Closes the file."""
        self._db.close()

    def _create(self) -> None:
        """Creates an empty store under a temporary name, then renames it.

        Other processes never open an incomplete file, and two processes can create it at once:
        SQLite does not wait for a change of the journal mode.
        """
        temporary = f"{self.path}.{os.getpid()}.new"
        Path(temporary).unlink(missing_ok=True)
        try:
            with closing(self._connect(temporary)) as db:
                db.executescript(_TABLES)
            # Unlike a rename, a link fails if another process was faster.
            with suppress(FileExistsError), needing("hard links", self.path):
                os.link(temporary, self.path)
        finally:
            Path(temporary).unlink(missing_ok=True)
        sync(Path(self.path).parent)

    def _connect(self, path: str) -> sqlite3.Connection:
        db = sqlite3.connect(path, timeout=LOCK_WAIT_S, isolation_level=None)
        try:
            db.execute("PRAGMA synchronous=FULL")
        except BaseException:
            db.close()
            raise
        return db

    def _check(self) -> None:
        """Raises if the file is corrupt, has other tables, or is not durable."""
        schema, mode, level, health = (
            self._db.execute(f"PRAGMA {name}").fetchone()[0]
            for name in ("user_version", "journal_mode", "synchronous", "quick_check(1)")
        )
        if schema != SCHEMA:
            raise self._damaged(
                f"its tables have version {schema}, not {SCHEMA}", "choose another path"
            )
        if (mode, level) != ("wal", 2):
            raise self._damaged(
                f"it is not durable (mode {mode}, level {level})", "choose another path"
            )
        if health != "ok":
            raise self._damaged(*self._problem_and_remedy(sqlite3.SQLITE_CORRUPT))

    def _read(self, key: str) -> Record | None:
        row = self._db.execute("SELECT body FROM records WHERE key = ?", (key,)).fetchone()
        return None if row is None else self._decode(key, row[0])

    def _decode(self, key: str, body: bytes) -> Record:
        try:
            return msgspec.json.decode(body, type=Record)
        except msgspec.MsgspecError as error:
            _, remedy = self._problem_and_remedy(sqlite3.SQLITE_CORRUPT)
            raise self._damaged(f"the record of {key!r} is corrupt ({error})", remedy) from error

    def _read_members(self) -> ClusterNodes | None:
        row = self._db.execute("SELECT body FROM members").fetchone()
        return None if row is None else msgspec.json.decode(row[0], type=ClusterNodes)

    @contextmanager
    def transaction(self) -> Iterator[sqlite3.Connection]:
        """Runs an atomic transaction that locks the file for writing from the start."""
        with self._convert_errors(), self._db:  # it commits, or rolls back
            self._db.execute("BEGIN IMMEDIATE")
            self._refuse_replaced()
            yield self._db

    @contextmanager
    def _convert_errors(self) -> Iterator[None]:
        """Converts errors of SQLite to `CoordinationError`."""
        try:
            yield
        except sqlite3.Error as error:
            code = getattr(error, "sqlite_errorcode", sqlite3.SQLITE_ERROR) & 0xFF
            general = (f"SQLite failed ({error})", "check the file and the disk")
            problem, remedy = self._problem_and_remedy(code) if code in _PROBLEMS else general
            if code in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB):
                raise self._damaged(problem, remedy) from error
            raise CoordinationError(self.path, problem, remedy) from error
        except MissingFeature as error:
            raise CoordinationError(self.path, error.strerror, REMEDY) from error
        except OSError as error:
            _, remedy = self._problem_and_remedy(sqlite3.SQLITE_CANTOPEN)
            raise CoordinationError(self.path, f"{error.strerror}", remedy) from error

    def _refuse_replaced(self) -> None:
        """Raises if the file at the path is another one: changes to the open file would be lost."""
        try:
            same = os.stat(self.path).st_ino == self._inode
        except OSError:
            same = False
        if not same:
            raise self._damaged(
                "the file was deleted or replaced while in use", "restore it and restart"
            )

    def _problem_and_remedy(self, code: int) -> tuple[str, str]:
        problem, remedy = _PROBLEMS[code]
        return problem, remedy.format(many=self._error_messages.many)

    def _damaged(self, problem: str, remedy: str) -> CoordinationError:
        error = CoordinationError(self.path, problem, remedy)
        error.is_damaged = True
        return error
