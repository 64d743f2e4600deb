"""The journal of a node: a copy is written by another process, and the disk fails."""

from __future__ import annotations

import resource
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

import otp
from ballot.actors.journal import Journal
from otp.copies.store import Store
from otp.replication.events import Save
from otp.replication.messages import batch, entry_after
from otp.testing import Start, eventually

pytestmark = pytest.mark.long

KEY = "here/1"
SMALL = 200_000
"""Bytes that fit on the disk."""


def test_a_full_disk_is_reported_and_delays_nothing(
    otp_start: Start, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    ram, disk = tmp_path / "ram", tmp_path / "disk"
    output = ""

    def printed(text: str) -> bool:
        nonlocal output
        output += capfd.readouterr().err
        return text in output

    def saved() -> int:
        with closing(sqlite3.connect(disk / "local.sqlite")) as db:
            return int(db.execute("SELECT count(*) FROM entries").fetchone()[0])

    journal = otp.ChildSpec(
        "journal", Journal, args={"folder": str(disk), "copies_dir": str(ram / "local")}
    )
    node = otp_start(otp.Supervisor("root", children=[journal]))
    store = Store(ram / "local" / "here~1", key=KEY)

    def commit(event: bytes) -> None:
        last = store.state().last
        entry = entry_after(last, 1, batch([event]))
        store.apply(
            Save(
                expect=store.state().promised,
                entries=(entry,),
                promised=1,
                voter=True,
                incarnation=1,
                commit=entry.position,
            )
        )

    commit(b"a")
    eventually(saved, ignoring=(sqlite3.OperationalError,))
    pid = next(info.pid for info in node.processes() if info.path.endswith("journal"))
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (SMALL, resource.RLIM_INFINITY))
    commit(b"b" * SMALL)
    eventually(lambda: printed("elections continue, but losing three copies would lose ballots"))
    commit(b"c")
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
    eventually(lambda: printed("all entries are saved to disk again"))
    assert output.count("elections continue") == 1
    assert saved() == 3
    commit(b"d")
    store.close()
    node.close()
    assert saved() == 4
