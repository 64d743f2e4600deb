from __future__ import annotations

import os
import resource
import shutil
import sqlite3
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import lmdb
import msgspec
import pytest

from ballot.actors import journal as journal_module
from ballot.actors import journal_file
from ballot.actors.journal import Journal, NodeJournal
from ballot.actors.journal_file import JournalDamaged, JournalError, JournalFile
from ballot.election.messages import EpochStarted
from ballot.requests import JournalPart
from otp.copies.copy_requests import Changes
from otp.copies.sleeping_files import remove_mark, write_mark
from otp.copies.store import Store
from otp.replication.events import Save
from otp.replication.messages import START, Entry, EntryId, Record, batch, entry_after

KEY, FOLDER = "here/1", "here~1"
DAY = 24 * 3600
HERE = Record(2, "a", ("a", "b", "node"), "active", None, 1, "me")
ELSEWHERE = msgspec.structs.replace(HERE, members=("a", "b", "c"))
LEAVING = msgspec.structs.replace(ELSEWHERE, status="pending", prev=HERE.members)


@pytest.fixture
def journal(tmp_path: Path) -> Iterator[NodeJournal]:
    journal = NodeJournal(tmp_path / "disk" / "node.sqlite", tmp_path / "ram")
    yield journal
    journal.close()


def commit(journal: NodeJournal, *events: bytes, epoch: int = 1, again: bool = False) -> None:
    """Appends entries to the copy, and commits all but the last one."""
    folder = journal.path.parent.parent / "ram" / FOLDER
    folder.parent.mkdir(exist_ok=True)
    store = Store(folder, key=KEY)
    state = store.state()
    entries: list[Entry] = []
    for event in events:
        last = entries[-1].id if entries else state.last
        entries.append(entry_after(last, epoch, batch([event])))
    end = state.last.position + len(events) - 1
    store.apply(
        Save(
            expect=state.promised,
            entries=tuple(entries),
            promised=epoch,
            voter=True,
            incarnation=1,
            commit=end,
        )
    )
    store.close()


def saved(journal: NodeJournal) -> list[Entry]:
    return list(journal.open().read(KEY))


def test_it_has_what_is_committed(journal: NodeJournal) -> None:
    journal.save()
    assert saved(journal) == []
    commit(journal, b"a", b"b", b"c")
    journal.save()
    assert [entry.position for entry in saved(journal)] == [1, 2]
    commit(journal, b"d")
    journal.save()
    journal.save()
    assert [entry.position for entry in saved(journal)] == [1, 2, 3]
    journal.close()
    commit(journal, b"e")
    journal.save()
    assert [entry.position for entry in saved(journal)] == [1, 2, 3, 4]


def test_a_lost_copy_changes_nothing(journal: NodeJournal) -> None:
    commit(journal, b"a", b"b", b"c")
    journal.save()
    before = saved(journal)
    (journal.path.parent.parent / "ram" / FOLDER).rename(journal.path.parent / "gone")
    journal.save()
    commit(journal, b"a")  # a new one, which gets the log again
    journal.save()
    assert saved(journal) == before


@pytest.mark.parametrize("harm", ["short", "hash"])
def test_a_damaged_copy_changes_nothing(journal: NodeJournal, tmp_path: Path, harm: str) -> None:
    commit(journal, b"a", b"b", b"c")
    journal.save()
    before, data = saved(journal), tmp_path / "ram" / FOLDER / "data.mdb"
    raw = data.read_bytes()
    data.write_bytes(raw[:8192] if harm == "short" else raw.replace(before[-1].hash, bytes(32)))
    journal.close()
    journal.save()
    assert saved(journal) == before


def test_a_log_that_continues_from_an_earlier_entry_begins_again(journal: NodeJournal) -> None:
    commit(journal, b"a", b"b", b"c")
    journal.save()
    (journal.path.parent.parent / "ram" / FOLDER).rename(journal.path.parent / "gone")
    commit(journal, b"other", b"b")
    journal.save()
    assert [b"other" in entry.events for entry in saved(journal)] == [True]
    with sqlite3.connect(journal.path) as db:
        assert db.execute("SELECT count(*) FROM entries").fetchone() == (2 + 1,)
    db.close()


@contextmanager
def full_disk(bytes_max: int) -> Iterator[None]:
    """The kernel refuses to make any file of this process larger."""
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (bytes_max, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


def test_a_full_disk_loses_nothing(journal: NodeJournal) -> None:
    commit(journal, b"a", b"b")
    journal.save()
    commit(journal, b"c" * 500_000, b"d")
    with full_disk(200_000):
        for _ in range(2):
            with pytest.raises(JournalError, match=r"node\.sqlite: disk"):
                journal.save()
        assert [entry.position for entry in saved(journal)] == [1]
    journal.save()
    assert [entry.position for entry in saved(journal)] == [1, 2, 3]


def test_a_damaged_file_is_replaced(journal: NodeJournal) -> None:
    commit(journal, b"a", b"b", b"c")
    journal.save()
    journal.close()
    garbage = os.urandom(5000)
    journal.path.write_bytes(garbage)
    with pytest.raises(JournalDamaged, match="is damaged"):
        journal.save()
    assert journal.replace_damaged().read_bytes() == garbage
    journal.save()
    assert [entry.position for entry in saved(journal)] == [1, 2]


def test_a_changed_bit_ends_the_log_there(journal: NodeJournal) -> None:
    commit(journal, b"a", b"findme", b"c", b"d")
    journal.save()
    journal.close()
    journal.path.write_bytes(journal.path.read_bytes().replace(b"findme", b"findm3"))
    assert [entry.position for entry in saved(journal)] == [1]


def test_logs_of_elections_that_left_the_node_are_deleted_after_a_month(
    journal: NodeJournal,
) -> None:
    commit(journal, b"a", b"b")
    journal.save()
    file = journal.open()
    for present, days, left in (([KEY], 0, 1), ([], 50, 1), ([KEY], 90, 1), ([], 99, 1)):
        file.delete_old(present, days * DAY)
        assert len(saved(journal)) == left
    file.delete_old([], 99 * DAY + journal_file.KEEP_SECONDS + 1)
    assert saved(journal) == []


def test_a_file_of_another_version_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "node.sqlite"
    with sqlite3.connect(path) as db:
        db.execute("PRAGMA user_version = 9")
    db.close()
    with pytest.raises(JournalError, match="version 9, not 1"):
        JournalFile(path)


def epoch_started(epoch: int, members: tuple[str, ...] = ()) -> bytes:
    return msgspec.msgpack.encode(EpochStarted(epoch, "w", 1000 * epoch, members))


def test_it_describes_the_logs_of_its_node(journal: NodeJournal) -> None:
    assert [log.last for log in journal.logs(KEY)] == [START]
    commit(journal, epoch_started(1), epoch_started(1))
    commit(journal, epoch_started(3, ("w", "a")), epoch_started(3), epoch_started(3), epoch=3)
    journal.save()
    copy, saved_log = journal.logs(KEY)
    assert [*journal.logs("")] == [copy]
    assert (copy.source, copy.last.position, copy.commit, copy.voter) == ("copy", 5, 4, True)
    assert (copy.members, copy.barrier, copy.last_at) == (("w", "a"), 3, 3000)
    assert (saved_log.source, saved_log.last.position, saved_log.promised) == ("journal", 4, 0)
    assert (saved_log.members, saved_log.barrier) == (("w", "a"), 3)


@pytest.mark.parametrize(("members", "is_certain"), [(("a", "w"), True), (("a", "b"), False)])
def test_an_interrupted_take_over_leaves_doubt_only_if_it_changes_the_members(
    journal: NodeJournal, members: tuple[str, ...], is_certain: bool
) -> None:
    commit(journal, epoch_started(1, ("w", "a")), epoch_started(1))
    commit(journal, epoch_started(2, members), epoch=2)
    (copy,) = journal.logs("")
    assert (copy.members, copy.last.position, copy.commit) == (members, 3, 2)
    assert (copy.commit >= copy.barrier) == is_certain


def test_a_copy_gets_the_log_in_parts(
    journal: NodeJournal, monkeypatch: pytest.MonkeyPatch
) -> None:
    commit(journal, b"a" * 60, b"b" * 60, b"c" * 60, b"d")
    journal.save()
    monkeypatch.setattr(journal_module, "PART_BYTES", 100)
    first = journal.part(KEY, START)
    assert ([e.position for e in first.entries], first.end) == ([1, 2], False)
    rest = journal.part(KEY, first.entries[-1].id)
    assert ([e.position for e in rest.entries], rest.end) == ([3], True)
    unknown = EntryId(2, 9, bytes(32))
    assert journal.part(KEY, unknown) == first
    assert journal.part("other/1", START) == JournalPart(START, (), True)


def test_a_sleeper_is_not_looked_at_until_a_process_starts(
    journal: NodeJournal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(journal_module, "LIST_SECONDS", DAY)
    folder = tmp_path / "ram" / FOLDER
    commit(journal, b"a", b"b")
    assert not journal.has(KEY, START)
    journal.save()
    (last,) = saved(journal)
    assert journal.has(KEY, last.id)
    write_mark(str(folder), last.hash)
    os.utime(folder.parent, (1, 1))
    journal.save()
    with monkeypatch.context() as patched:
        patched.setattr(journal_module, "read_mark", None)
        patched.setattr(journal_module, "CopyReader", None)
        journal.save()
    remove_mark(str(folder))
    commit(journal, b"c")
    journal.save()
    assert len(saved(journal)) == 2 and not journal.has(KEY, last.id)


def test_the_log_of_a_sleeper_stays_and_gets_into_a_new_journal(
    journal: NodeJournal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    commit(journal, b"a", b"b")
    journal.save()
    (last,) = saved(journal)
    write_mark(str(tmp_path / "ram" / FOLDER), last.hash)
    journal.save()
    journal.replace_damaged()
    journal.save()
    journal.delete_old({KEY: ELSEWHERE})
    later = time.time() + 365 * DAY
    monkeypatch.setattr(time, "time", lambda: later)
    journal.delete_old({KEY: ELSEWHERE})
    assert saved(journal) == [last]


@pytest.mark.parametrize(
    ("records", "stays"),
    [
        pytest.param({KEY: HERE}, True, id="a member"),
        pytest.param({KEY: LEAVING}, True, id="it has not moved yet"),
        pytest.param({}, True, id="no record store"),
        pytest.param(None, True, id="no manager"),
        pytest.param({KEY: ELSEWHERE}, False, id="it has moved"),
    ],
)
def test_a_log_without_a_copy_stays_until_its_record_names_other_nodes(
    journal: NodeJournal,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    records: dict[str, Record] | None,
    stays: bool,
) -> None:
    def manager(_: Journal, to: str, request: object, then: Callable[..., None]) -> None:
        if records is None:
            then(None, TimeoutError())
        else:
            then(Changes(1, [*records.items()], None), None)

    commit(journal, b"a", b"b")
    journal.save()
    (last,) = saved(journal)
    shutil.rmtree(tmp_path / "ram")
    outside = {"send_after": print, "set_metrics": print, "send_request": manager}
    with patch.multiple(Journal, node="node", **outside):  # type: ignore[call-overload]
        process = Journal(str(tmp_path / "disk"), str(tmp_path / "ram"))
        for days in (1, 2, 40, 41):
            monkeypatch.setattr(time, "time", lambda days=days: days * DAY)
            process._save(time.monotonic() + days * DAY)
    assert process.journal.has(KEY, last.id) == stays
    process.journal.close()
    assert saved(journal) == [last] * stays


def test_an_unreadable_copy_is_reported_and_tried_again(
    journal: NodeJournal, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    commit(journal, b"a", b"b")
    os.utime(tmp_path / "ram" / FOLDER / "data.mdb", (1, 1))
    shutil.copytree(tmp_path / "ram" / FOLDER, tmp_path / "ram" / "other~1")
    real_open = lmdb.open

    def limited(folder: str, **options: object) -> lmdb.Environment:
        if folder.endswith(FOLDER):
            raise lmdb.MemoryError("Cannot allocate memory")
        return real_open(folder, **options)

    metrics: list[object] = []
    with patch.multiple(Journal, node="node", send_after=print, set_metrics=metrics.extend):
        process = Journal(str(tmp_path / "disk"), str(tmp_path / "ram"))
        process.journal = journal
        with patch.object(lmdb, "open", limited):
            process._save(time.monotonic())
            process._save(time.monotonic())
            assert journal.keys(KEY) == [KEY]
            with pytest.raises(JournalError):
                list(journal.logs(KEY))
        assert capsys.readouterr().err.count(f"cannot save {KEY}") == 1
        assert [*journal.open().ends()] == ["other/1"] and not metrics
        process._save(time.monotonic())
    assert len(saved(journal)) == 1 and metrics


def test_an_unknown_event_hides_no_other_log(journal: NodeJournal, tmp_path: Path) -> None:
    commit(journal, epoch_started(1))
    (tmp_path / "ram" / FOLDER).rename(tmp_path / "ram" / "other~1")
    commit(journal, msgspec.msgpack.encode({"type": "of_a_later_version"}))
    assert [log.key for log in journal.logs("")] == ["other/1"]
