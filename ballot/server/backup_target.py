"""Builds the folder of a server from the parts of a backup, while no server runs there.

The log of each vote that was not final gets `BackupRestored` here, before it has a writer. So its
history names the backup before any new ballot, whenever a process is killed.
"""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

import msgspec
import yaml
from msgspec.structs import replace

from ballot.actors.ledger import UnknownEvent
from ballot.cluster.node import SERVER_FILE, ClusterError, NodeFile, load_node
from ballot.cluster.records import open_election_records
from ballot.election import messages as m
from ballot.election.state import FINISHED, Status
from ballot.office.backup import note_server_backup
from ballot.office.database import OfficeStore, StoredVote
from ballot.report.stages import ABOUT_BALLOTS
from ballot.requests import ERROR_MESSAGES
from ballot.server.backup_file import (
    BackupHead,
    Entries,
    OfficeRows,
    OfficeTables,
    Part,
    RecordStore,
)
from ballot.server.backup_progress import Progress, decode_entry
from ballot.server.backup_source import log_folder, officers_file, small_files
from ballot.server.options import PLACES
from otp.copies.copy_requests import Changes
from otp.copies.records import Records
from otp.copies.sleeping_files import write_mark
from otp.copies.store import Store
from otp.replication.events import Save
from otp.replication.messages import RECOVERY_EPOCHS, Entry, Record, batch, entry_after

OWNER: Final = "ballot serve --restore"
STILL_TRUE: Final = frozenset({"invitation", "new link", "link", "proxy", "new time", "candidates"})
"""Mails that do no harm if they come twice, and without which a member may lack something."""


class Restored(msgspec.Struct, frozen=True):
    """The time of a backup in ms since 1970, and its elections.

    `unfinished` were not final. Of these, `locked` are secret and wait for an officer's link, and
    `lost` are secret without a lock, as in the backups of earlier versions.
    """

    at: int
    elections: int
    unfinished: tuple[str, ...]
    locked: tuple[str, ...]
    lost: tuple[str, ...]


def build(folder: Path, parts: Iterator[Part], now: int) -> Restored:
    """Fills an empty folder. Syncs nothing. Raises what the parts and the stores raise."""
    head = next(parts)
    assert isinstance(head, BackupHead)
    node = _write_small_files(folder, head)
    logs: dict[str, Progress] = {}
    os.close(os.open(officers_file(node), os.O_WRONLY | os.O_CREAT, 0o600))
    with ExitStack() as stack:
        office = stack.enter_context(closing(sqlite3.connect(officers_file(node))))
        office.setlimit(sqlite3.SQLITE_LIMIT_ATTACHED, 0)  # its statements reach no other file
        for part in parts:
            match part:
                case Entries(key, entries):
                    _append(node, key, entries, logs.setdefault(key, Progress()))
                case RecordStore(known):
                    _write_records(node, known, logs, head.at, now)
                case OfficeTables(number, statements):
                    for statement in (*statements, f"pragma user_version = {number}"):
                        office.execute(statement)
                case OfficeRows(table, [first, *_] as rows):
                    places = ", ".join("?" * len(first))
                    office.executemany(f'insert into "{table}" values ({places})', rows)
        office.commit()
    left = {key: log for key, log in logs.items() if log.status not in (*FINISHED, "absent")}
    with closing(OfficeStore(officers_file(node))) as store, store.change():
        unopened = [key for key, log in left.items() if log.is_unopened]
        locked = tuple(key for key in unopened if store.locks(key))
        lost = tuple(key for key in unopened if key not in locked)
        for vote in store.votes():
            _mend_vote(store, vote, left, now, is_lost=any(key in lost for key in vote.sealed))
    note_server_backup(folder, head.at)
    elections = sum(log.status != "absent" for log in logs.values())
    return Restored(head.at, elections, tuple(left), locked, lost)


def _write_small_files(folder: Path, head: BackupHead) -> NodeFile:
    text, fields = head.node, yaml.safe_load(head.node)
    # The first start chooses the place for working keys: the saved one is that of another server.
    had_key_dir = fields.pop("key_dir", None) is not None
    if had_key_dir or any(fields.get(name) != place for name, place in PLACES.items()):
        text = yaml.safe_dump(fields | PLACES, allow_unicode=True, sort_keys=False)
    _write_private(folder / SERVER_FILE, text.encode())
    node = load_node(folder / SERVER_FILE)
    for role, content in head.files.items():
        _write_private(small_files(node)[role], content)
    Path(node.memory_dir).mkdir(0o700)
    Path(node.memory_dir, node.name).mkdir(0o700)
    return node


def _write_private(path: Path, content: bytes) -> None:
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(content)


def _open(node: NodeFile, key: str) -> closing[Store]:
    return closing(Store(log_folder(node, key), key=key, error_messages=ERROR_MESSAGES))


def _append(node: NodeFile, key: str, encoded: list[bytes], log: Progress) -> None:
    entries = tuple(map(decode_entry, encoded))
    try:
        for entry in entries:
            log.add(entry)
    except UnknownEvent:
        raise ClusterError(
            f"{key} was written by a newer version of ballot; install that version"
        ) from None
    with _open(node, key) as store:
        store.apply(
            Save(expect=0, entries=entries, promised=0, voter=False, incarnation=0, commit=0)
        )


def _write_records(
    node: NodeFile, known: Changes, logs: Mapping[str, Progress], at: int, now: int
) -> None:
    with closing(open_election_records(node.records_file or "")) as records:
        if known.members is not None:
            records.change_members(None, known.members)
        for key, saved in known.records:
            _put(records, key, _complete_log(node, key, saved, logs[key].status, at, now))


def _put(records: Records, key: str, record: Record) -> None:
    records.change(key, lambda _: record)


def _complete_log(
    node: NodeFile, key: str, record: Record, status: Status, at: int, now: int
) -> Record:
    """Makes a copy the one that its record names. Returns this record."""
    with _open(node, key) as store:
        last, own = store.state().last, (node.name,)
        added: tuple[Entry, ...] = ()
        incarnation = max(1, record.incarnations.get(node.name, 0))
        if record.asleep != last:  # it is awake, or the log was read before it fell asleep
            record = replace(record, epoch=record.epoch + RECOVERY_EPOCHS, owner=OWNER)
            record = replace(record, status="active", prev=None, asleep=None, summary="")
        if status not in (*FINISHED, "absent"):
            event = m.BackupRestored(record.epoch, node.name, now, own, True, at)
            added = (entry_after(last, record.epoch, batch([msgspec.msgpack.encode(event)])),)
        store.apply(
            Save(
                expect=0,
                entries=added,
                promised=record.epoch,
                voter=True,
                incarnation=incarnation,
                commit=last.position + len(added),
            )
        )
    if record.asleep is not None:
        write_mark(store.path, last.hash)
    return replace(record, writer=node.name, members=own, incarnations={node.name: incarnation})


def _mend_vote(
    store: OfficeStore,
    vote: StoredVote,
    unfinished: Mapping[str, Progress],
    now: int,
    *,
    is_lost: bool,
) -> None:
    """Takes back what the officers' file may know beyond the logs, and mails that could be untrue.

    Mails that waited have probably left since the backup, or lost their purpose. The site writes
    receipts again for the ballots that it finds.
    """
    logs = [unfinished[key] for key in vote.sealed if key in unfinished]
    if logs:
        is_closed = all(log.status not in ("sealed", "open") for log in logs)
        closed_at = vote.closed_at if is_closed else 0
        store.save(replace(vote, ended_at=0, is_void=False, closed_at=closed_at))
    untold = set[int]()
    for mail in store.mails(vote.key):
        is_true = mail.kind in STILL_TRUE if logs else mail.kind not in ("sample", "request")
        if mail.state == "waiting" and (is_lost or not is_true):
            store.update_mail(replace(mail, state="outdated", at=now))
            untold |= {mail.member} if mail.kind in ABOUT_BALLOTS and not is_lost else set()
    members = filter(None, (store.member(vote.key, number) for number in untold))
    store.save_members(vote.key, [replace(each, voted_at=0, ballots={}) for each in members])
