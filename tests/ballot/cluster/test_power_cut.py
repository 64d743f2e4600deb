"""Which elections `ballot cluster --dir` continues by itself, before its nodes start."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from ballot.actors.journal_file import JournalFile, quarantine
from ballot.cluster.power_cut import AfterPowerCut, continue_elections
from ballot.cluster.topology import embedded_members
from otp.copies.copy_requests import COPY_FILE, ClusterNodes
from otp.copies.records import SqliteRecords
from otp.replication.messages import Entry, Record
from tests.ballot.cluster.logs import entries

NODES = embedded_members().nodes[:5]
LOG = entries(NODES, 3)
ACTIVE = Record(3, NODES[0], NODES, "active", None, 1, "x")
RECORDS = {
    "a/open": ACTIVE,
    "a/unsaved": ACTIVE,
    "a/sleeper": replace(ACTIVE, asleep=LOG[-1].id),
    "a/new": Record(1, NODES[0], NODES, "pending", None, 1, "x"),
}
BEST, LATE = NODES[1], NODES[2]


def write_journal(path: Path, log: list[Entry]) -> None:
    path.unlink(missing_ok=True)
    with closing(JournalFile(path)) as file, file.transaction():
        for key in ("a/open", "a/sleeper") if log else ():
            file.add(key, 1, [*map(msgspec.msgpack.encode, log)])


@pytest.fixture
def records(tmp_path: Path) -> Iterator[SqliteRecords]:
    """The folder after a power cut. One journal has more than the others."""
    for node in NODES:
        write_journal(tmp_path / "journal" / f"{node}.sqlite", LOG if node == BEST else LOG[:2])
    with closing(SqliteRecords(tmp_path / "records.sqlite")) as store:
        store.change_members(None, ClusterNodes(1, dict.fromkeys(NODES, "")))
        for key, record in RECORDS.items():
            store.change(key, lambda _, record=record: record)
        yield store


def start(folder: Path) -> AfterPowerCut:
    return continue_elections(folder / "ram", folder / "journal", str(folder / "records.sqlite"))


def test_elections_that_were_awake_continue_with_the_best_journal(
    tmp_path: Path, records: SqliteRecords
) -> None:
    for _ in range(2):  # the power fails again during the start
        done = start(tmp_path)
        assert done == AfterPowerCut(("a/open", "a/unsaved")) and "may be missing" in done.notice
        now = dict(records.changes(0).records)
        assert now["a/open"].recovered and now["a/open"].authoritative == (BEST,)
        assert all(now[key] == RECORDS[key] for key in ("a/sleeper", "a/new"))


def test_nothing_changes_while_a_copy_is_left(tmp_path: Path, records: SqliteRecords) -> None:
    (folder := tmp_path / "ram" / LATE / "a~open").mkdir(parents=True)
    (folder / COPY_FILE).touch()
    assert start(tmp_path).notice == ""
    assert dict(records.changes(0).records) == RECORDS


def overwrite(path: Path) -> None:
    path.write_bytes(b"no database" * 100)


def change_an_entry(path: Path) -> None:
    write_journal(path, [replace(LOG[0], events=b"other"), *LOG[1:]])


def replace_after_damage(path: Path) -> None:
    quarantine(path)
    write_journal(path, [])


@pytest.mark.parametrize("harm", [overwrite, change_an_entry, replace_after_damage, Path.unlink])
def test_all_wait_for_a_person_if_one_journal_is_not_readable(
    tmp_path: Path, records: SqliteRecords, harm: Callable[[Path], None]
) -> None:
    harm(tmp_path / "journal" / f"{LATE}.sqlite")
    done = start(tmp_path)
    assert LATE in done.notice and done.notice.endswith("next: ballot recover --all")
    assert dict(records.changes(0).records) == RECORDS
