"""Wherever a file is damaged, its copy either works with all its entries, or is given up.

OTP_DAMAGED_FILES=20000 makes it longer.
"""

import os
import random
import re
import struct
import subprocess
import sys
import time
from collections import Counter
from contextlib import closing
from pathlib import Path

import pytest

from otp.copies import probe
from otp.copies.log_user import PLAIN
from otp.copies.store import LOCK_NAME, Store, StoreCorrupt, WrongCopy
from otp.copies.store_files import READ_AHEAD_BYTES, has_damaged_pages
from tests.otp.copies.test_store import KEY, ROOT, begin_after, grow

FILES = int(os.environ.get("OTP_DAMAGED_FILES", "500"))
RARE_SEEDS = (1212, 1729)
"""A wrong key in a branch page, and a log that has lost its name."""
PAGE = os.sysconf("SC_PAGE_SIZE")
PAGE_COUNT = 136
"""Its place in each of LMDB's two headers."""


def check(folder):
    probe.refuse_if_fatal(folder, KEY, PLAIN, time.sleep)  # noqa: TID251 (it polls a process)


class Log:
    """A closed log, which can be damaged again and again."""

    def __init__(self, folder, sizes=(60,), count=40, trimmed=0):
        draw = random.Random(count)
        with closing(Store(folder, key=KEY, sync=True)) as store:
            events = ([draw.randbytes(draw.choice(sizes))] for _ in range(count))
            self.entries = grow(store, *events)
            if trimmed:
                begin_after(store, self.entries[trimmed - 1].id)
            self.state = store.state()
        self.folder = folder
        self.file = folder / "data.mdb"
        self.good = self.file.read_bytes()
        # The note of the last change names the inode, so that must outlive a rewrite.
        self._note = (folder / LOCK_NAME).read_bytes()
        self._original = folder / "original"
        self._original.hardlink_to(self.file)
        assert not has_damaged_pages(str(folder))

    def flip(self, bits):
        data = bytearray(self.good)
        for bit in bits:
            data[bit // 8] ^= 1 << bit % 8
        with self._original.open("r+b") as file:
            file.write(data)
            file.truncate()
        (self.folder / LOCK_NAME).write_bytes(self._note)
        self.file.unlink()
        self.file.hardlink_to(self._original)

    def fate(self):
        """Uses the log as a shard does, with other copies that supply damaged entries."""

        def repair(position, damage):
            if position <= self.state.first.position:
                raise damage
            store.replace_entry(self.entries[position - 1])
            return self.entries[position - 1]

        try:
            check(self.folder)
            with closing(Store(self.folder, key=KEY)) as store:
                store.repair = repair
                assert list(store.scan()) == self.entries[self.state.first.position :]
                assert store.state() == self.state
                assert not has_damaged_pages(store.path)
                added = grow(store, *([bytes(size)] for size in (60, 3000, 60, 9000) * 3))
                begin_after(store, self.state.last)
        except StoreCorrupt, WrongCopy:
            return "refilled"
        with closing(Store(self.folder, key=KEY)) as again:
            assert (list(again.scan()), again.state()) == (added, store.state())
        return "kept" if self.file.samefile(self._original) else "rewritten"


def random_bits(draw, size):
    """Chooses bits anywhere, or where LMDB has its own data."""
    page = draw.randrange(0, size, PAGE)
    start, length, count = draw.choice(
        [
            (0, size, 50),
            (0, size, 50),
            (draw.choice((0, PAGE)), 152, 1),
            (page, 32, 2),
            (page + PAGE - 128, 128, 3),
            (page, 512, 500),
        ]
    )
    return [8 * start + draw.randrange(8 * length) for _ in range(count)]


def damage_files(folder):
    logs = [Log(folder / "small"), Log(folder / "mixed", (60, 60, 900, 2100, 9000), 50, 30)]
    fates = Counter()
    for seed in (*range(FILES), *RARE_SEEDS):
        print("seed", seed, file=sys.stderr)
        log = logs[seed % 2]
        log.flip(random_bits(random.Random(seed), len(log.good)))
        fates[log.fate()] += 1
    print(fates)
    assert min(fates[fate] for fate in ("kept", "rewritten", "refilled")) > FILES / 50


@pytest.mark.long
@pytest.mark.very_long
def test_randomly_damaged_files_are_repaired_or_given_up(tmp_path):
    """It has its own process, which forks faster, and may crash."""
    command = [sys.executable, "-m", "tests.otp.copies.test_probe", tmp_path]
    done = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=FILES, check=False
    )
    assert done.returncode == 0, done.stderr[-2000:]


@pytest.mark.long
@pytest.mark.parametrize(("bit", "fate"), [(12, "rewritten"), (30, "refilled"), (41, "refilled")])
def test_a_wrong_page_count_is_damage(tmp_path, bit, fate):
    log = Log(tmp_path, count=3)
    log.flip([8 * (header + PAGE_COUNT) + bit for header in (0, PAGE)])
    assert log.fate() == fate


@pytest.mark.long
def test_a_wrong_flag_of_the_free_list_is_damage(tmp_path):
    """The verifier accepts it, but every change would abort the process."""
    Log(tmp_path, count=3).flip([8 * (header + 44) + 2 for header in (0, PAGE)])
    with pytest.raises(StoreCorrupt):
        check(tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("name", [b"meta", b"log"])
def test_a_flag_that_allows_duplicate_keys_is_removed(tmp_path, name):
    log = Log(tmp_path, count=3)
    log.flip([8 * found.end() + 2 for found in re.finditer(name + bytes(4), log.good)])
    assert log.fate() == "rewritten"


def test_a_log_whose_page_hides_the_last_entry_is_given_up(tmp_path):
    log = Log(tmp_path, count=3)
    page = log.good.index(log.entries[-1].events) // PAGE * PAGE
    assert struct.unpack_from("H", log.good, page + 12) == (16 + 2 * 3,)  # the end of its index
    log.flip([8 * (page + 12) + 1])
    assert log.fate() == "refilled"


def test_a_last_key_that_is_too_long_is_damage(tmp_path):
    log = Log(tmp_path, count=3)
    log.flip([8 * log.good.rindex(b"\x08\0" + (3).to_bytes(8, "big") + b"\x97") + 4])
    with pytest.raises(StoreCorrupt, match="impossible position"):
        Store(tmp_path, key=KEY)


def test_an_entry_with_a_wrong_size_is_not_repaired_in_place(tmp_path):
    log = Log(tmp_path, count=3)
    start = re.escape(b"\x08\0" + (2).to_bytes(8, "big") + b"\x97")
    log.flip([8 * (found.start() - 6) + 4 for found in re.finditer(start, log.good)])
    with closing(Store(tmp_path, key=KEY)) as store:
        with pytest.raises(StoreCorrupt, match="wrong size"):
            store.replace_entry(log.entries[1])
        assert store.read(3) == log.entries[2]


def spin(store):
    sum(range(10**9))


@pytest.mark.long
@pytest.mark.parametrize(("fault", "text"), [(spin, "never ends"), (lambda _: os.abort(), "ABRT")])
def test_a_log_that_hangs_or_crashes_lmdb_is_given_up(tmp_path, monkeypatch, fault, text):
    Log(tmp_path, count=1).flip([0])
    monkeypatch.setattr(Store, "salvage", fault)
    if fault is spin:
        monkeypatch.setattr(probe, "PROBE_CPU_SECONDS_MIN", 0.0)
    with pytest.raises(StoreCorrupt, match=text):
        check(tmp_path)


if __name__ == "__main__":
    damage_files(Path(sys.argv[1]))


def test_the_probe_asks_the_kernel_for_the_whole_file(tmp_path, monkeypatch):
    log = Log(tmp_path / "log", sizes=(READ_AHEAD_BYTES,), count=2)
    fetched = tmp_path / "fetched"  # a file, since the probe is another process

    def fetch(fd, start, size, advice):
        assert advice == os.POSIX_FADV_WILLNEED and size <= READ_AHEAD_BYTES
        with fetched.open("ab") as file:
            file.write(os.pread(fd, size, start))

    monkeypatch.setattr(os, "posix_fadvise", fetch)
    check(log.folder)
    assert fetched.read_bytes() == log.good
