"""Reads the folder of a server for its backup, while people vote. Nothing here delays a ballot.

Logs come first, the records and the officers' file last. So no log is ahead of its record, and the
officers' file has each code that a log knows. If members or officers have changed meanwhile, the
logs are read further, and the other two again: a member's new code would be worth nothing.

Only what is named here gets into a backup. Working keys never do, nor the id that names them: the
officers' file has the keys of envelopes in locked form. The journal and the site's caches fill
themselves again.
"""

from __future__ import annotations

import os
import sqlite3
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

from ballot.actors.ledger import UnknownEvent, decode_all
from ballot.cluster.node import ClusterError, NodeFile, is_server_read_only
from ballot.cluster.topology import parse_node
from ballot.election import messages as m
from ballot.office.database import BUSY_MS, office_file
from ballot.requests import ERROR_MESSAGES, key_of, slug
from ballot.server.backup_file import (
    BackupHead,
    Entries,
    OfficeRows,
    OfficeTables,
    Part,
    RecordStore,
    Role,
)
from ballot.server.folder import MAIL_FILE
from otp.copies.copy_requests import COPY_FILE, Changes
from otp.copies.records import Records, SqliteRecords
from otp.copies.store import StoreCorrupt, StoreError
from otp.copies.store_files import DAMAGED_SUFFIX
from otp.copies.store_readers import READ_BYTES, CopyReader
from otp.replication.messages import START, Entry, EntryId, follows, intact

ROUNDS_MAX: Final = 50
"""How often the logs are read further. A round takes milliseconds."""
READS_MAX: Final = 3
"""How often a copy is tried that cannot be read, although it shows no damage."""
READ_PAUSE_SECONDS: Final = 0.5
OF_PEOPLE: Final = (
    m.ElectionCreated,
    m.VotersAdded,
    m.VotersRemoved,
    m.BoxSetAside,
    m.OfficersChanged,
)
"""The officers' file must not be ahead of a log by one of these events."""
ENDS_LOCKS: Final = (m.ElectionValidated, m.ElectionInvalidated)
"""Nor by these: it would lack the locks that the restored vote still needs."""


def small_files(node: NodeFile) -> dict[Role, Path]:
    """Returns the places of the files that a backup has as they are."""
    disk, community = Path(node.disk_dir), parse_node(node.name).data_centre
    return {
        "token": Path(node.token_file),
        "authkey": Path(node.authkey_file or disk / "authkey"),
        "signing key": disk / f"community-{community}.key",
        "mail": disk / MAIL_FILE,
    }


def log_folder(node: NodeFile, key: str) -> Path:
    """Returns the folder with the copy of an election."""
    return Path(node.memory_dir, node.name, slug(key))


def officers_file(node: NodeFile) -> Path:
    """Returns the file with officers, members and mails."""
    return office_file(Path(node.disk_dir), parse_node(node.name).data_centre)


def parts_of(config: Path, node: NodeFile, now: int) -> Iterator[Part]:
    """Yields the backup of a server. Raises ClusterError, CoordinationError and OSError."""
    if not Path(node.records_file or "").is_file():
        raise ClusterError(f"{node.records_file} is missing; start the server, then try again")
    files = {role: path.read_bytes() for role, path in small_files(node).items() if path.exists()}
    yield BackupHead(now, config.read_text(encoding="utf-8"), files)

    store = Path(node.records_file or "")
    unlocked = {f: f.stat().st_mtime_ns for f in (store, officers_file(node)) if _cannot_lock(f)}
    kind = _ReadOnlyRecords if store in unlocked else SqliteRecords
    try:
        with closing(kind(store, error_messages=ERROR_MESSAGES)) as records:
            yield from _changing_parts(node, records)
    except sqlite3.Error as error:
        raise ClusterError(f"{officers_file(node)} cannot be read: {error}") from None

    # A server may have opened such a file meanwhile, through a writable mount of the same folder.
    for file, changed_at in unlocked.items():
        if file.stat().st_mtime_ns != changed_at:
            raise ClusterError(f"{file} changed during the backup; try again")


def _cannot_lock(file: Path) -> bool:
    """Returns whether SQLite would have to create its `-shm` file in a read-only folder.

    Without that file, no process has the database open.
    """
    if not file.exists() or os.path.exists(f"{file}-shm"):
        return False
    return is_server_read_only(file.parent) or not os.access(file.parent, os.W_OK)


def _connect(file: Path) -> sqlite3.Connection:
    """Opens a database with its WAL, also on a read-only disk. No file is copied for that."""
    options, is_unlocked = "mode=rw", _cannot_lock(file)
    if is_unlocked:
        # `immutable` ignores the WAL, but any other mode would try to create a missing one.
        options = "mode=ro&vfs=unix-none" if os.path.exists(f"{file}-wal") else "immutable=1"

    address = f"{file.absolute().as_uri()}?{options}"
    database = sqlite3.connect(address, timeout=BUSY_MS / 1000, isolation_level=None, uri=True)
    if is_unlocked:
        database.execute("pragma locking_mode=exclusive")  # keeps the WAL's index in memory
    return database


class _ReadOnlyRecords(SqliteRecords):
    """The record store on a read-only disk."""

    def _connect(self, path: str) -> sqlite3.Connection:
        return _connect(Path(path))

    def _check(self) -> None:
        """Skips the check of durability: an `immutable` file does not report its WAL mode."""


def _changing_parts(node: NodeFile, records: Records) -> Iterator[Part]:
    ends: dict[str, EntryId] = {}
    for _ in range(ROUNDS_MAX):
        for key in _keys(node, records):
            for encoded, entries in _entries_after(node, key, ends.get(key, START)):
                ends[key] = entries[-1].id
                yield Entries(key, encoded)
        known = records.changes(0)
        with closing(_snapshot(officers_file(node))) as office:
            if not any(_is_behind(node, key, ends.get(key, START)) for key in _keys(node, records)):
                yield RecordStore(_of_logs(known, ends))
                yield from _office_parts(office)
                return
    raise ClusterError(
        "officers kept changing the lists of members during the backup; try again in a minute"
    )


def _keys(node: NodeFile, records: Records) -> list[str]:
    """Returns the elections that have a log. Raises ClusterError if a record or a log is lost."""
    # Before the records, since a new election has its record first.
    names = [each.name for each in Path(node.memory_dir, node.name).glob("*~*")]
    known = dict(records.changes(0).records)
    for name in names:
        if not name.endswith(DAMAGED_SUFFIX) and key_of(name) not in known:
            problem = f"the record of {key_of(name)} was lost"
            raise ClusterError(f"{problem}, so no backup was made; next: ballot recover --records")
    return sorted(key for key, record in known.items() if record.authoritative is not None)


def _of_logs(known: Changes, ends: dict[str, EntryId]) -> Changes:
    records = [(key, record) for key, record in known.records if key in ends]
    return Changes(known.version, records, known.members)


def _entries_after(
    node: NodeFile, key: str, end: EntryId
) -> Iterator[tuple[list[bytes], list[Entry]]]:
    """Yields the rest of a log, and continues after a passing problem. Raises ClusterError."""
    for attempt in range(1, READS_MAX + 1):
        try:
            for encoded, entries in _read_after(node, key, end):
                end = entries[-1].id
                yield encoded, entries
            return
        except StoreError as error:
            if attempt == READS_MAX:
                raise ClusterError(f"cannot read {key}, so no backup was made: {error}") from None
            if attempt == 1:
                print(f"ballot: cannot read {key} at the moment; trying again", file=sys.stderr)
            time.sleep(READ_PAUSE_SECONDS)


def _read_after(
    node: NodeFile, key: str, end: EntryId
) -> Iterator[tuple[list[bytes], list[Entry]]]:
    """Yields the rest of a log in checked slices. A single copy commits all that it has saved."""
    folder = log_folder(node, key)
    damaged = ClusterError(
        f"the log of {key} is damaged or lost, so no backup was made; next: ballot recover {key}"
    )
    if not (folder / COPY_FILE).exists():
        raise damaged
    (folder / COPY_FILE).open("rb").close()  # a missing permission is no damage
    try:
        with closing(CopyReader(folder)) as copy:
            last = copy.last()
            if not copy.voter or last == START or last.position < end.position:
                raise damaged
            while end.position < last.position:
                encoded = copy.encoded(end.position + 1, last.position)
                entries = [copy.decode(each) for each in encoded]
                for entry in entries:
                    if not (intact(entry) and follows(entry, end)):
                        raise damaged
                    end = entry.id
                yield encoded, entries
    except StoreCorrupt:
        raise damaged from None


def _is_behind(node: NodeFile, key: str, end: EntryId) -> bool:
    """Returns whether the people or locks of an election may have changed after an entry."""
    try:
        return any(
            isinstance(event, (*OF_PEOPLE, *ENDS_LOCKS))
            for _, entries in _entries_after(node, key, end)
            for entry in entries
            for _, event in decode_all(entry)
        )
    except UnknownEvent:  # the server is newer than this command
        return True


def _snapshot(file: Path) -> sqlite3.Connection:
    """Returns the officers' file as it is now, whatever is written later."""
    if not file.exists():
        return sqlite3.connect(":memory:")
    office = _connect(file)
    try:
        office.execute("begin")
        office.execute("select count(*) from sqlite_master").fetchall()
    except BaseException:
        office.close()
        raise
    return office


def _office_parts(office: sqlite3.Connection) -> Iterator[Part]:
    query = "select type, name, sql from sqlite_master where name not like 'sqlite%' order by rowid"
    items = office.execute(query).fetchall()
    (number,) = office.execute("pragma user_version").fetchone()
    yield OfficeTables(number, [statement for _, _, statement in items])
    # Who has signed out since the backup must not be signed in again.
    for table in (name for kind, name, _ in items if kind == "table" and name != "sessions"):
        rows, size = list[list[object]](), 0
        for row in office.execute(f'select * from "{table}"'):
            rows.append([*row])
            size += sum(len(each) if isinstance(each, bytes | str) else 8 for each in row)
            if size >= READ_BYTES:
                yield OfficeRows(table, rows)
                rows, size = [], 0
        yield OfficeRows(table, rows)
