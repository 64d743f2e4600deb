"""Keys survive a kill, and leave no copies in files that the disk takes back."""

from __future__ import annotations

import itertools
import os
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

pytest.importorskip("cryptography")

from ballot.web.secret.key_file import TABLE, KeyFile

KEYS = {f"club/{number}": b"<key %03d>" % number * 15 for number in range(60)}
FORGET = """
import pathlib, sys
sys.path.append(sys.argv[2])
from wiped_database import change, connect
file = pathlib.Path(sys.argv[1])
with change(db := connect(file), file):
    db.execute("delete from kept where election = 'club/7'")
"""


def older_file(folder):
    """Returns a file with `KEYS` from a version that had SQLite's usual journal.

    The journal gets a second name, which keeps what unlinking it would leave on the disk.
    """
    file = folder / "envelopes-CA.sqlite"
    with closing(sqlite3.connect(file)) as db, db:
        db.execute(TABLE)
        db.execute("pragma user_version = 1")
        db.executemany("insert into kept values (?, 'key', ?)", KEYS.items())
    (folder / "blocks").touch()
    os.link(folder / "blocks", f"{file}-journal")
    return file


def is_wiped(folder):
    blocks = folder / "blocks"
    return blocks.stat().st_nlink == 2 and not any(blocks.read_bytes())


def test_a_deleted_key_is_in_no_file_and_none_is_unlinked(tmp_path):
    file = older_file(tmp_path)
    with closing(KeyFile(file)) as keys, closing(KeyFile(file)) as other:
        other.first_time("club/7", "ended")
        assert is_wiped(tmp_path)
        keys.forget("club/7")
        assert is_wiped(tmp_path)
    assert b"<key 007>" not in file.read_bytes()
    with closing(sqlite3.connect(file)) as older:
        left = dict(older.execute("select election, content from kept"))
    assert left == {name: key for name, key in KEYS.items() if name != "club/7"}


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("strace"), reason="needs strace")
@pytest.mark.parametrize("call", ["pwrite64", "fdatasync", "fsync"])
def test_a_kill_at_any_write_loses_no_key_and_leaves_no_copy(tmp_path, call):
    source = os.path.dirname(sys.modules[KeyFile.__module__].__file__)
    for number in itertools.count(1):
        (folder := tmp_path / str(number)).mkdir()
        file = older_file(folder)
        kill = ["strace", "-e", call, "-e", f"inject={call}:signal=KILL:when={number}"]
        forget = [sys.executable, "-S", "-c", FORGET, file, source]
        done = subprocess.run([*kill, *forget], capture_output=True, timeout=60, check=False)
        with closing(KeyFile(file)) as keys:
            lost = {name for name, key in KEYS.items() if keys.get(name, "key") != key}
            assert keys._run("pragma integrity_check") == [("ok",)]
        assert lost <= {"club/7"} and is_wiped(folder)
        if done.returncode >= 0:
            break
    if number == 1 and call != "pwrite64":
        pytest.skip(f"this build of SQLite does not use {call}")
    assert lost and number > 1, done.stderr
