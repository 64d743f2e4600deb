"""A single server that must not become a node of this cluster."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from ballot.cli.serve import _next_steps
from ballot.cluster.growth import why_not_to_join
from ballot.cluster.node import NodeFile
from otp.copies.records import SqliteRecords
from otp.copies.store import Store
from otp.replication.events import Save
from otp.replication.messages import Record
from tests.ballot.cluster.logs import entries

NODE, KEY = "CLUB-A-1", "club/roof"
OTHERS = ("CA-A-1", "MI-A-1", "NY-A-1", "TX-A-1")


@pytest.fixture
def records(tmp_path: Path) -> Iterator[SqliteRecords]:
    """The store of the cluster. The folder has one election of a single server."""
    with closing(Store(tmp_path / "elections" / NODE / "club~roof", key=KEY)) as copy:
        log = tuple(entries((NODE,), 2))
        copy.apply(Save(expect=0, entries=log, promised=2, voter=True, incarnation=1, commit=2))
    with closing(SqliteRecords(tmp_path / "cluster.sqlite")) as store:
        yield store


@pytest.mark.parametrize(
    ("members", "prev", "is_refused"),
    [
        ((NODE,), None, False),
        ((NODE, *OTHERS[:2]), (NODE,), False),
        (OTHERS[:1], None, True),
        ((*OTHERS, NODE), None, True),
    ],
)
def test_a_server_does_not_join_a_cluster_that_has_another_election_with_its_key(
    tmp_path: Path,
    records: SqliteRecords,
    members: tuple[str, ...],
    prev: tuple[str, ...] | None,
    is_refused: bool,
) -> None:
    assert why_not_to_join(records, NODE, tmp_path / "elections" / NODE, tmp_path) == ""
    record = Record(1002, members[0], members, "pending" if prev else "active", prev, 1, "x")
    records.change(KEY, lambda _: record)
    reason = why_not_to_join(records, NODE, tmp_path / "elections" / NODE, tmp_path)
    assert (f"different elections with the key {KEY}" in reason) == is_refused


def test_a_server_does_not_join_without_its_logs(tmp_path: Path, records: SqliteRecords) -> None:
    reason = why_not_to_join(records, NODE, tmp_path / "other", tmp_path)
    assert f"are in {tmp_path / 'elections'}; set its `memory_dir` to that folder" in reason


@pytest.mark.parametrize("copies", [1, 5])
def test_a_server_says_at_its_start_that_five_copies_need_other_nodes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, copies: int
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    file = NodeFile(name=NODE, listen="", token_file="", records_file="r", copies=copies)
    said = " ".join(_next_steps(tmp_path, file, has_mail=True))
    assert ("four more nodes" in said) == (copies == 5)
