from __future__ import annotations

import os
import random
import resource
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import msgspec
import psutil
import pytest

from ballot.requests import ERROR_MESSAGES
from otp.copies import store, store_readers
from otp.copies.store import Fenced, Store, StoreBusy, StoreCorrupt, StoreError, StoreFull
from otp.copies.store_files import DAMAGED_SUFFIX, quarantine
from otp.copies.store_readers import CopyReader
from otp.replication.events import Save
from otp.replication.local_copy import CopyState
from otp.replication.messages import START, Entry, EntryId, batch, entry_after
from tests.support.errors import raises

KEY = "here/1"
INC = 5
ROOT = Path(__file__).resolve().parents[3]


@pytest.fixture
def copy(tmp_path: Path) -> Iterator[Store]:
    opened = Store(tmp_path / "copy", key=KEY)
    yield opened
    opened.close()


def reopen(path: str) -> Store:
    return Store(path, key=KEY)


def grow(copy: Store, *contents: list[bytes], epoch: int = 1) -> list[Entry]:
    """Append one entry for each list of events, each in a transaction of its own."""
    added = []
    for events in contents:
        state = copy.state()
        added.append(entry_after(state.last, epoch, batch(events)))
        copy.apply(
            Save(
                expect=state.promised,
                entries=(added[-1],),
                promised=epoch,
                voter=True,
                incarnation=INC,
                commit=state.last.position,
            )
        )
    return added


def test_a_new_copy_has_no_say(copy: Store) -> None:
    assert copy.state() == CopyState(START, 0, False, 0, 0)
    copy.verify()
    with pytest.raises(StoreCorrupt, match="entry 1 is missing"):
        copy.read(1)


def test_what_was_saved_is_there_for_the_next_process(copy: Store) -> None:
    first, second = grow(copy, [b"a", b"b"], [b"c"])
    state = copy.state()
    copy.close()
    again = reopen(copy.path)
    try:
        assert again.state() == state == CopyState(second.id, 1, True, INC, 1)
        assert [again.read(1), again.read(2)] == [first, second] == list(again.scan())
        assert list(again.scan(2, 2)) == [second]
        again.verify()
    finally:
        again.close()


def test_a_tail_is_cut_and_replaced_in_one_change(copy: Store) -> None:
    first, _, _ = grow(copy, [b"a"], [b"dead"], [b"dead too"])
    other = entry_after(first.id, 2, batch([b"b"]))
    copy.apply(
        Save(expect=1, cut=2, entries=(other,), promised=2, voter=True, incarnation=INC, commit=2)
    )
    assert list(copy.scan()) == [first, other]
    assert copy.state() == CopyState(other.id, 2, True, INC, 2)
    copy.verify()
    copy.apply(Save(expect=2, cut=1, promised=2, voter=False, incarnation=INC, commit=0))
    assert (copy.state().last, list(copy.scan())) == (START, [])


def test_another_promise_than_expected_changes_nothing(copy: Store) -> None:
    grow(copy, [b"a"], epoch=3)
    before = copy.state()
    entry = entry_after(before.last, 2, batch([b"late"]))
    with pytest.raises(Fenced, match="it has accepted epoch 3, this process has 2"):
        copy.apply(
            Save(expect=2, entries=(entry,), promised=2, voter=True, incarnation=INC, commit=0)
        )
    assert copy.state() == before


def test_one_process_at_a_time(copy: Store) -> None:
    with raises(StoreBusy, str(copy.path), "fuser"):
        reopen(copy.path)
    grow(copy, [b"still mine"])


def test_a_copy_of_another_log_is_not_taken(copy: Store) -> None:
    copy.close()
    with pytest.raises(StoreError, match="is a copy of log here/1, not of there/2"):
        Store(copy.path, key="there/2")
    reopen(copy.path).close()  # and is let go of


@pytest.mark.long
def test_the_map_grows_with_the_log(tmp_path: Path) -> None:
    small = Store(tmp_path / "small", key=KEY, map_bytes=1 << 18)
    try:
        grow(small, *([os.urandom(2000)] * 20 for _ in range(40)))
        assert os.path.getsize(tmp_path / "small" / "data.mdb") > 1 << 20
        small.verify()
        state = small.state()
    finally:
        small.close()
    again = reopen(small.path)
    assert again.state() == state
    again.close()


def test_the_map_does_not_grow_for_ever(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store, "MAP_BYTES_MAX", 1 << 19)
    small = Store(tmp_path / "small", key=KEY, map_bytes=1 << 18)
    try:
        with pytest.raises(StoreFull, match="the log has reached its limit"):
            grow(small, *([os.urandom(2000)] * 20 for _ in range(40)))
        assert small.state().last.position > 5
        small.verify()
    finally:
        small.close()


def test_too_little_room_is_said_before_anything_is_made(tmp_path: Path) -> None:
    with pytest.raises(StoreError) as caught:
        Store(tmp_path / "copy", key=KEY, free_bytes_min=1 << 60, error_messages=ERROR_MESSAGES)
    said = str(caught.value)
    assert str(tmp_path / "copy") in said
    assert f"{1 << 60} are needed" in said
    assert "--shm-size" in said
    assert not (tmp_path / "copy").exists()


# --- death and damage --------------------------------------------------------------------------

KILLED = """
import os, sys
from otp.replication.events import Save
from otp.copies.store import Store
from otp.replication.messages import batch, entry_after

copy = Store(sys.argv[1], key="here/1")
while True:
    last = copy.state().last
    entries = []
    for _ in range(5):
        entries.append(entry_after(last, 1, batch([os.urandom(300)] * 20)))
        last = entries[-1].id
    copy.apply(Save(expect=copy.state().promised, entries=tuple(entries), promised=1,
                    voter=True, incarnation=5, commit=last.position - 5))
    sys.stdout.write(f"{last.position}\\n")
    sys.stdout.flush()
"""


@pytest.mark.long
@pytest.mark.parametrize("told", [1, 3, 8])
def test_a_killed_process_leaves_whole_changes_only(tmp_path: Path, told: int) -> None:
    path = tmp_path / "copy"
    child = subprocess.Popen(
        [sys.executable, "-c", KILLED, str(path)], cwd=ROOT, stdout=subprocess.PIPE, text=True
    )
    try:
        assert child.stdout is not None
        saved = [int(child.stdout.readline()) for _ in range(told)]
    finally:
        child.send_signal(signal.SIGKILL)
        rest, _ = child.communicate(timeout=60)
    saved += [int(line) for line in rest.splitlines() if line]
    again = reopen(str(path))
    try:
        again.verify()
        state = again.state()
        assert state.last.position >= saved[-1]  # all that it told of
        assert state.last.position % 5 == 0  # five entries were one change
        assert state.commit == state.last.position - 5
    finally:
        again.close()


FULL = """
import os, resource, sys
from otp.replication.events import Save
from otp.copies.store import Store, StoreFull
from otp.replication.messages import batch, entry_after

copy = Store(sys.argv[1], key="here/1")
resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, resource.RLIM_INFINITY))
try:
    while True:
        state = copy.state()
        entry = entry_after(state.last, 1, batch([os.urandom(1000)] * 20))
        copy.apply(Save(expect=state.promised, entries=(entry,), promised=1, voter=True,
                        incarnation=5, commit=0))
except StoreFull as full:
    copy.verify()
    print(copy.state().last.position, full)
"""


@pytest.mark.long
def test_no_room_for_a_change_is_said_and_the_rest_stays(tmp_path: Path) -> None:
    command = [sys.executable, "-c", FULL, str(tmp_path / "copy")]
    done = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=30, check=False
    )
    assert done.returncode == 0, done.stderr
    held, said = done.stdout.split(" ", 1)
    assert "a change could not be saved" in said
    assert "earlier changes are safe" in said
    again = reopen(str(tmp_path / "copy"))
    try:
        assert again.state().last.position == int(held) > 10
        again.verify()
        grow(again, [b"there is room again"])
    finally:
        again.close()


def filled(path: Path, entries: int = 30) -> Path:
    """A closed copy with some entries; its data file."""
    copy = Store(path, key=KEY)
    grow(copy, *([b"event %04d of batch %04d" % (n, batch_no) * 8 for n in range(20)]
                 for batch_no in range(entries)))  # fmt: skip
    copy.close()
    return path / "data.mdb"


def test_a_flipped_bit_is_found(tmp_path: Path) -> None:
    data = filled(tmp_path / "copy")
    raw = bytearray(data.read_bytes())
    place = raw.index(b"event 0007 of batch 0003")
    raw[place] ^= 1
    data.write_bytes(raw)
    copy = reopen(str(tmp_path / "copy"))
    try:
        with pytest.raises(StoreCorrupt, match="entry 4 does not match its hash"):
            copy.read(4)  # so it is never sent to anybody
        with pytest.raises(
            StoreCorrupt, match="entry 4 does not match its hash; it is moved aside"
        ):
            copy.verify()
        assert copy.read(3).position == 3
    finally:
        copy.close()


def test_a_flipped_bit_at_the_end_is_found_at_once(tmp_path: Path) -> None:
    data = filled(tmp_path / "copy")
    raw = bytearray(data.read_bytes())
    raw[raw.index(b"event 0007 of batch 0029")] ^= 1
    data.write_bytes(raw)
    with pytest.raises(StoreCorrupt, match="entry 30"):
        reopen(str(tmp_path / "copy"))


@pytest.mark.parametrize("part", [0.9, 0.5, 0.1, 0.03])
def test_a_truncated_file_is_found(tmp_path: Path, part: float) -> None:
    data = filled(tmp_path / "copy")
    os.truncate(data, int(data.stat().st_size * part))
    with pytest.raises(StoreCorrupt, match="it is moved aside"):
        reopen(str(tmp_path / "copy"))


@pytest.mark.parametrize("part", [0.9, 0.5, 0.1, 0.03])
def test_a_reader_gets_an_error_for_a_truncated_file(tmp_path: Path, part: float) -> None:
    data = filled(tmp_path / "copy")
    os.truncate(data, size := int(data.stat().st_size * part))
    with pytest.raises(StoreError), closing(CopyReader(data.parent)) as copy:
        copy.encoded(1, 30)
    assert data.stat().st_size == size


def test_a_reader_reads_a_file_that_lacks_only_unused_pages(tmp_path: Path, monkeypatch) -> None:
    data, needed = filled(tmp_path / "copy"), store_readers.needed_bytes
    monkeypatch.setattr(store_readers, "needed_bytes", lambda env: needed(env) + 4096)
    with closing(CopyReader(data.parent)) as copy:
        assert len(copy.encoded(1, copy.last().position)) == 30


def test_a_reader_needs_little_address_space(tmp_path: Path, monkeypatch) -> None:
    folder = filled(tmp_path / "copy").parent
    soft, hard = resource.getrlimit(resource.RLIMIT_AS)
    resource.setrlimit(resource.RLIMIT_AS, (psutil.Process().memory_info().vms + (1 << 30), hard))
    try:
        with closing(CopyReader(folder)) as copy:
            assert copy.last().position == 30
        monkeypatch.setattr(store_readers, "MAP_BYTES", 8 << 30)
        with pytest.raises(StoreError) as failed:
            CopyReader(folder)
    finally:
        resource.setrlimit(resource.RLIMIT_AS, (soft, hard))
    assert not isinstance(failed.value, StoreCorrupt)


def test_a_file_that_is_none_is_found(tmp_path: Path) -> None:
    data = filled(tmp_path / "copy")
    data.write_bytes(b"this is not a copy" * 1000)
    with pytest.raises(StoreCorrupt, match="cannot be opened"):
        reopen(str(tmp_path / "copy"))


def test_a_log_that_is_too_large_for_the_address_space_is_not_damaged(tmp_path: Path) -> None:
    filled(tmp_path / "copy")
    with pytest.raises(StoreError, match="the limits for memory") as caught:
        Store(tmp_path / "copy", key=KEY, map_bytes=1 << 62)
    assert not isinstance(caught.value, StoreCorrupt)


def test_an_emptied_file_is_a_copy_without_a_say(tmp_path: Path) -> None:
    data = filled(tmp_path / "copy")
    os.truncate(data, 0)
    copy = reopen(str(tmp_path / "copy"))
    try:
        assert not copy.state().voter
        assert copy.state().incarnation != INC
    finally:
        copy.close()


@pytest.mark.long
def test_no_flipped_bit_changes_what_is_read(tmp_path: Path) -> None:
    """Not in the log, and not in the state. Most bits are in unused parts of the file."""
    data = filled(tmp_path / "copy", entries=8)
    raw = data.read_bytes()
    copy = reopen(str(tmp_path / "copy"))
    state, entries = copy.state(), list(copy.scan())
    copy.close()
    rng = random.Random(5)
    pages = 2 * 4096  # LMDB's own two pages name the last change: see `Store`
    found = 0
    for _ in range(400):
        changed, place = bytearray(raw), rng.randrange(pages, len(raw))
        changed[place] ^= 1 << rng.randrange(8)
        data.unlink()  # ext4 writes a file to the disk at once if it is overwritten
        data.write_bytes(changed)
        try:
            copy = reopen(str(tmp_path / "copy"))
        except StoreError:
            found += 1
            continue
        try:
            assert (copy.state(), list(copy.scan())) == (state, entries), place
        except StoreCorrupt:
            found += 1
        finally:
            copy.close()
    assert found > 100


# --- deleted files and damaged copies ----------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("deleted", ["the folder", "data.mdb", "owner.lock and data.mdb"])
def test_deleted_files_are_written_again(tmp_path: Path, deleted: str) -> None:
    copy = Store(tmp_path / "copy", key=KEY)
    entries = grow(copy, *([os.urandom(2000)] * 20 for _ in range(40)))
    assert not copy.restore_files()
    if deleted == "the folder":
        shutil.rmtree(copy.path)
    else:
        for name in deleted.split(" and "):
            os.unlink(os.path.join(copy.path, name))
    assert copy.restore_files()
    assert not copy.restore_files()
    with pytest.raises(StoreBusy):
        reopen(copy.path)
    entries += grow(copy, [b"later"])
    copy.close()
    again = reopen(copy.path)
    assert list(again.scan()) == entries
    again.close()


@pytest.mark.long
@pytest.mark.parametrize("count", [20, 21])  # LMDB has two first pages, and uses them in turn
def test_a_copy_shrinks_and_goes_on_while_a_reader_has_the_old_file(copy: Store, count) -> None:
    entries = grow(copy, *([b"x"] for _ in range(count)))
    data = Path(copy.path, "data.mdb")
    size = data.stat().st_size
    holds = (
        "import sys, lmdb; e = lmdb.open(sys.argv[1], readonly=True); print(flush=True); input()"
    )
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", holds, copy.path], **pipes) as reader:
        assert reader.stdout.readline() == b"\n"
        copy.shrink()
        assert data.stat().st_size < size / 2
        entries += grow(copy, [b"later"])
        copy.close()
        with closing(reopen(copy.path)) as again:
            assert list(again.scan()) == entries
        reader.communicate(b"\n")


def test_a_copy_that_was_replaced_does_not_overwrite_the_new_one(copy: Store) -> None:
    grow(copy, [b"a"])
    shutil.rmtree(copy.path)
    new = reopen(copy.path)
    try:
        with pytest.raises(StoreBusy):
            copy.restore_files()
        assert new.state().last == START
    finally:
        new.close()


def test_a_damaged_copy_stays_until_the_new_one_is_complete(tmp_path: Path) -> None:
    path = tmp_path / "copy"
    damaged = filled(path).read_bytes()
    quarantine(str(path))
    filled(path, entries=2)  # a part of the refill, which gets damaged too
    quarantine(str(path))
    assert not path.exists()
    assert (tmp_path / ("copy" + DAMAGED_SUFFIX) / "data.mdb").read_bytes() == damaged


def test_entries_in_the_wrong_place_are_found(copy: Store) -> None:
    first, second = grow(copy, [b"a"], [b"b"])
    raw = msgspec.msgpack.encode(msgspec.structs.replace(second, prev_hash=bytes(32)))
    with copy._env.begin(write=True) as txn:
        txn.put((2).to_bytes(8, "big"), raw, db=copy._log)
    with pytest.raises(StoreCorrupt, match="entry 2"):
        copy.verify()
    with copy._env.begin(write=True) as txn:
        txn.put((2).to_bytes(8, "big"), msgspec.msgpack.encode(first), db=copy._log)
    with pytest.raises(StoreCorrupt, match="entry 2 is missing"):
        list(copy.scan())


# ---------------------------------------------------------------- a log that begins later


def begin_after(copy: Store, first: EntryId, *entries: Entry, cut: int | None = None) -> None:
    copy.apply(
        Save(
            expect=1,
            cut=cut,
            first=first,
            entries=entries,
            promised=1,
            voter=True,
            incarnation=INC,
            commit=first.position,
        )
    )


def stored_keys(copy: Store) -> tuple[list[bytes], list[int]]:
    """The keys of the state, and the positions of the entries."""
    with copy._env.begin() as txn:
        meta, log = ([key for key, _ in txn.cursor(db=db)] for db in (copy._meta, copy._log))
    return meta, [int.from_bytes(key, "big") for key in log]


def test_only_a_trimmed_log_stores_its_start(copy: Store) -> None:
    entries = grow(copy, [b"a"], [b"b"], [b"c"])
    assert stored_keys(copy) == ([b"key", b"state"], [1, 2, 3])
    begin_after(copy, entries[1].id)
    assert stored_keys(copy) == ([b"first", b"key", b"state"], [3])


@pytest.mark.parametrize("upto", [1, 3])
def test_a_trimmed_log_opens_again_and_grows(copy: Store, upto: int) -> None:
    entries = grow(copy, [b"a"], [b"b"], [b"c"])
    first = entries[upto - 1].id
    begin_after(copy, first)
    copy.close()
    with closing(reopen(copy.path)) as again:
        assert again.state() == copy.state() == CopyState(entries[2].id, 1, True, INC, upto, first)
        entries += grow(again, [b"d"])
        assert [*again.scan()] == entries[upto:]
        with pytest.raises(StoreCorrupt, match="entry 1 is missing"):
            again.read(1)


@pytest.mark.parametrize(("position", "cut"), [(9, None), (2, 2)], ids=["shorter", "different"])
def test_a_log_is_replaced_by_a_later_start(copy: Store, position: int, cut: int | None) -> None:
    grow(copy, [b"a"], [b"b"], [b"c"])
    first = EntryId(position, 1, bytes(range(32)))
    entry = entry_after(first, 1, batch([b"later"]))
    begin_after(copy, first, entry, cut=cut)
    assert (copy.state().last, [*copy.scan()]) == (entry.id, [entry])
    assert stored_keys(copy)[1] == [position + 1]


def test_a_damaged_start_is_noticed(copy: Store) -> None:
    begin_after(copy, grow(copy, [b"a"])[0].id)
    with copy._env.begin(write=True, db=copy._meta) as txn:
        raw = txn.get(b"first")
        txn.put(b"first", raw[:-1] + bytes([raw[-1] ^ 1]))
    copy.close()
    with pytest.raises(StoreCorrupt, match="does not match its hash"):
        reopen(copy.path)


def test_the_file_of_a_trimmed_log_stops_growing(copy: Store) -> None:
    for _ in range(50):
        begin_after(copy, grow(copy, *[[bytes(10_000)]] * 10)[-1].id)
    assert os.path.getsize(Path(copy.path, "data.mdb")) < 1_000_000  # of 5 MB that were written
