"""The coordination process: it serves the record store, and notices changes."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path
from queue import SimpleQueue
from types import SimpleNamespace
from typing import Any

import pytest

import otp
from otp.copies.coordination import Coordinator
from otp.copies.copy_requests import (
    CasRecord,
    Changes,
    ClusterNodes,
    GetChanges,
    ReadRecord,
    RecordsChanged,
    Wake,
)
from otp.copies.records import BadRecord, CoordinationError, SqliteRecords
from otp.copies.store_watch import CALM_SECONDS
from otp.core import codec
from otp.core.protocol import frames
from tests.contracts.record_store import ACTIVE, FIRST, KEY
from tests.support.errors import raises


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "records.db"


class LocalCoordinator(Coordinator):
    """A coordinator outside of its process: it keeps what it would send."""

    def __init__(self, path: Path, node: str) -> None:
        self.name, self.sent = node, list[object]()
        super().__init__(str(path), manager="manager", allow_tmpfs=True)

    node = property(lambda self: self.name)

    def send_after(self, seconds: float, message: object) -> int:
        return 1

    def cast(self, to: object, message: object) -> None:
        self.sent.append(message)


def test_the_coordinator_answers_what_the_store_says(path: Path) -> None:
    coordinator = LocalCoordinator(path, "MI-A-1")
    nobody: Any = object()  # the coordinator replies by returning

    def ask(request: ReadRecord | CasRecord | GetChanges) -> object:
        return coordinator.handle_call(request, nobody)

    assert ask(ReadRecord(KEY)) is None
    assert ask(CasRecord(KEY, None, FIRST)) == (True, FIRST)
    assert coordinator.sent == [RecordsChanged()]
    assert ask(CasRecord(KEY, None, FIRST)) == (False, FIRST)
    assert coordinator.sent == [RecordsChanged()]
    assert ask(GetChanges(0)) == Changes(1, [(KEY, FIRST)], None)
    with pytest.raises(BadRecord):
        ask(CasRecord(KEY, FIRST, FIRST))
    assert {BadRecord, CoordinationError} == set(Coordinator.refuses)
    coordinator.terminate(otp.Reason("shutdown"))
    with pytest.raises(CoordinationError, match="closed database"):
        ask(ReadRecord(KEY))


def test_nodes_notice_changes_of_each_other(path: Path) -> None:
    one, two = (LocalCoordinator(path, node) for node in ("MI-A-1", "MI-B-1"))
    for each in (one, two):
        each.handle_info(Wake())
        each.sent.clear()
        each.handle_info(Wake())
        assert each.sent == []
    two.records.compare_and_swap(KEY, None, FIRST)
    one.handle_info(Wake())
    assert one.sent == [RecordsChanged()]
    for each in (one, two):
        each.records.close()


class WatchingCoordinator(LocalCoordinator):
    """It also keeps its timers, and what its thread sends."""

    pid = property(lambda self: "own")

    def __init__(self, path: Path) -> None:
        self.sent, self.timers, self.mailbox = [], list[float](), SimpleQueue[Any]()
        Coordinator.__init__(self, str(path), manager="manager", allow_tmpfs=True, watches=True)

    def send_after(self, seconds: float, message: object) -> int:
        self.timers.append(seconds)
        return len(self.timers) - 1

    def cancel_timer(self, ref: int) -> float:
        return self.timers.pop(ref)

    def send(self, to: object, message: object) -> None:
        self.mailbox.put(message)


def test_a_calm_node_notices_a_change_without_its_timer(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("otp.copies.store_watch.BUSY_SECONDS", 0.0)
    calm, other = WatchingCoordinator(path), LocalCoordinator(path, "MI-B-1")
    calm.handle_info(Wake())
    assert (calm.timers, calm.sent) == ([CALM_SECONDS], [])
    other.records.compare_and_swap(KEY, None, FIRST)
    calm.handle_info(calm.mailbox.get(timeout=120))
    assert (len(calm.timers), calm.sent) == (1, [RecordsChanged()])
    for each in (calm, other):
        each.terminate(otp.Reason("shutdown"))


def test_only_what_a_node_has_noticed_is_read_again(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Managers and web sites ask each second or two, and each read is a request to etcd."""
    reads: list[int] = []
    changes = SqliteRecords.changes
    monkeypatch.setattr(
        SqliteRecords, "changes", lambda self, since: reads.append(since) or changes(self, since)
    )
    one, two = (LocalCoordinator(path, node) for node in ("MI-A-1", "MI-B-1"))
    nobody: Any = object()

    def noticed(since: int) -> Changes:
        return one.handle_call(GetChanges(since, noticed=True), nobody)

    members = ClusterNodes(1, {"a": "1"})
    two.records.change_members(None, members)
    two.records.compare_and_swap(KEY, None, FIRST)
    one.handle_info(Wake())
    first = Changes(1, [(KEY, FIRST)], members)
    assert noticed(0) == noticed(0) == first  # another one has not read it yet
    assert reads == [0, 0]
    assert noticed(1) == noticed(1) == Changes(1, [], members)
    assert reads == [0, 0]

    two.records.compare_and_swap(KEY, FIRST, ACTIVE)
    assert noticed(1) == Changes(1, [], members)
    assert one.handle_call(GetChanges(1), nobody) == Changes(2, [(KEY, ACTIVE)], members)
    one.handle_info(Wake())
    assert noticed(1) == Changes(2, [(KEY, ACTIVE)], members)
    assert one.handle_call(CasRecord("b", None, FIRST), nobody) == (True, FIRST)
    assert noticed(2) == Changes(3, [("b", FIRST)], members)
    for each in (one, two):
        each.records.close()


class QueueingCoordinator(LocalCoordinator):
    """Its requests wait in `waiting`, as they do for a remote store."""

    def __init__(self, path: Path) -> None:
        super().__init__(path, "MI-A-1")
        self.waiting: list[Any] = []
        self._queue = SimpleNamespace(
            is_full=False, add=lambda request, then, now: self.waiting.append(then)
        )

    def _run_queue(self) -> None:
        """The test gives the answers."""


@pytest.mark.parametrize("changer", ["nobody", "this node", "another node"])
def test_an_answer_is_remembered_only_if_no_change_has_overtaken_it(
    path: Path, changer: str
) -> None:
    one, two = QueueingCoordinator(path), LocalCoordinator(path, "MI-B-1")
    caller: Any = SimpleNamespace(reply=lambda answer: None)
    one.handle_call(GetChanges(0), caller)

    if changer == "this node":
        one.handle_call(CasRecord(KEY, None, FIRST), caller)
        one.waiting.pop()((True, FIRST))
    elif changer == "another node":
        two.records.compare_and_swap(KEY, None, FIRST)
        one.handle_info(Wake())
    one.waiting.pop()(Changes(0, [], None))

    answer = one.handle_call(GetChanges(0, noticed=True), caller)
    assert answer == (Changes(0, [], None) if changer == "nobody" else otp.NoReply)
    for each in (one, two):
        each.records.close()


class SometimesAway(SqliteRecords):
    """A store that fails while `away`."""

    away = True

    def changes(self, since: int) -> Changes:
        self._look()
        return super().changes(since)

    def changed_by_others(self) -> bool:
        self._look()
        return super().changed_by_others()

    def _look(self) -> None:
        if self.away:
            raise CoordinationError("etcd", "no leader", "start it")


def test_without_a_store_the_node_waits_and_says_so_once(
    path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    store = SometimesAway(path, allow_tmpfs=True)
    monkeypatch.setattr("otp.copies.coordination.open_records", lambda *_, **__: store)
    coordinator = LocalCoordinator(path, "MI-A-1")
    nobody: Any = object()
    for _ in range(3):
        coordinator.handle_info(Wake())
        with raises(CoordinationError, path="etcd", problem="no leader", remedy="start it"):
            coordinator.handle_call(ReadRecord(KEY), nobody)  # at once, without a look
    assert capsys.readouterr().err == (
        "MI-A-1: record store etcd: no leader; start it. "
        "Until then, logs continue, but takeovers, moves and new logs wait\n"
    )
    store.away = False
    coordinator.handle_info(Wake())
    assert capsys.readouterr().err == "MI-A-1: the record store is available again\n"
    assert coordinator.handle_call(GetChanges(0), nobody) == Changes(0, [], None)
    assert coordinator.sent == [RecordsChanged()]
    store.close()


def test_a_change_that_cannot_be_saved_is_reported_once(
    path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A full disk can still be read, so a look finds no fault."""
    monkeypatch.setattr("otp.copies.records.LOCK_WAIT_S", 0.01)
    coordinator = LocalCoordinator(path, "MI-A-1")
    nobody: Any = object()
    with closing(sqlite3.connect(path)) as db:
        db.execute("BEGIN IMMEDIATE")
        for _ in range(3):
            with pytest.raises(CoordinationError, match="has locked the file"):
                coordinator.handle_call(CasRecord(KEY, None, FIRST), nobody)
            coordinator.handle_info(Wake())
            assert coordinator.handle_call(ReadRecord(KEY), nobody) is None
    assert capsys.readouterr().err.count("has locked the file") == 1
    assert coordinator.handle_call(CasRecord(KEY, None, FIRST), nobody) == (True, FIRST)
    assert capsys.readouterr().err == "MI-A-1: the record store is available again\n"
    coordinator.records.close()


@pytest.mark.parametrize(
    ("request_", "reply"),
    [
        (ReadRecord(KEY), FIRST),
        (ReadRecord(KEY), None),
        (CasRecord(KEY, FIRST, ACTIVE), (True, ACTIVE)),
        (CasRecord(KEY, None, FIRST), (False, None)),
        (GetChanges(7), Changes(9, [(KEY, FIRST), ("b", ACTIVE)], ClusterNodes(1, {"a": "1"}))),
    ],
)
def test_questions_and_answers_cross_nodes(request_: Any, reply: object) -> None:
    """As msgpack in their declared types; a pickle would be refused between nodes."""
    decode = codec.decoders(codec.handler_types(Coordinator))[frames.CALL]
    form, body = codec.dump(request_)
    assert form == frames.MSGPACK
    assert decode(form, body) == request_
    form, body = codec.dump_reply(type(request_), reply)
    assert form == frames.MSGPACK
    assert codec.load_reply(request_, form, body) == reply
