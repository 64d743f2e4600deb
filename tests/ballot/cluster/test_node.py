"""How a node joins: restarts, machines that are replaced, and names that are in use."""

from __future__ import annotations

import socket
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

import otp
from ballot.cluster import node
from ballot.cluster.node import (
    ClusterError,
    NodeFile,
    join,
    join_when_possible,
    load_node,
    node_answers,
    node_id,
    seconds_of,
)
from otp.cli import certificates
from otp.copies.copy_requests import Changes, ClusterNodes
from otp.copies.records import CoordinationError, SqliteRecords

A, B = "MI-A-1", "MI-B-1"


@pytest.fixture
def records(tmp_path: Path) -> Iterator[SqliteRecords]:
    store = SqliteRecords(tmp_path / "records.sqlite", allow_tmpfs=True)
    yield store
    store.close()


class Network:
    """The addresses where a node answers."""

    def __init__(self, *running: str) -> None:
        self.running = set(running)

    def answers(self, address: str) -> bool:
        return address in self.running


def test_nodes_join_and_restart(records: SqliteRecords) -> None:
    answers = Network("a:1", "b:1").answers
    join(records, A, "a:1", "id-a", answers=answers)
    both = join(records, B, "b:1", "id-b", answers=answers)
    assert both == ClusterNodes(2, {A: "a:1", B: "b:1"}, {A: "id-a", B: "id-b"})
    assert join(records, A, "a:1", "id-a", answers=answers) == both
    moved = join(records, A, "a:2", "id-a", answers=answers)
    assert (moved.version, moved.addresses[A]) == (3, "a:2")
    assert records.changes(0).members == moved


def test_a_node_that_starts_may_write_again(records: SqliteRecords) -> None:
    answers = Network("a:1").answers
    nodes = join(records, A, "a:1", "id-a", answers=answers)
    drained = msgspec.structs.replace(nodes, version=2, drained=(A, B))
    assert records.change_members(nodes, drained)[0]
    assert join(records, A, "a:1", "id-a", answers=answers).drained == (B,)


@pytest.mark.parametrize(
    ("name", "address", "problem"),
    [
        (A, "c:1", f"the name {A} is in use: another machine answers at a:1; choose another"),
        (A, "a:1", f"the name {A} is in use"),  # the whole file was copied
        (B, "a:1", f"the address a:1 is in use by {A}; each node needs its own"),
    ],
)
def test_a_second_machine_with_the_name_or_address_of_a_node_does_not_join(
    records: SqliteRecords, name: str, address: str, problem: str
) -> None:
    before = join(records, A, "a:1", "id-a", answers=Network().answers)
    with pytest.raises(ClusterError, match=problem):
        join(records, name, address, "id-c", answers=Network("a:1").answers)
    assert records.changes(0).members == before


def test_a_new_machine_replaces_one_that_does_not_answer(records: SqliteRecords) -> None:
    join(records, A, "a:1", "id-a", answers=Network().answers)
    replaced = join(records, A, "c:1", "id-c", answers=Network().answers)
    assert replaced == ClusterNodes(2, {A: "c:1"}, {A: "id-c"})


def test_nodes_that_join_at_the_same_time_are_all_listed(records: SqliteRecords) -> None:
    class Race(SqliteRecords):
        def change_members(
            self, expected: ClusterNodes | None, members: ClusterNodes
        ) -> tuple[bool, ClusterNodes | None]:
            join(records, B, "b:1", "id-b", answers=Network().answers)
            return super().change_members(expected, members)

    racing = Race(records.path, allow_tmpfs=True)
    joined = join(racing, A, "a:1", "id-a", answers=Network().answers)
    assert joined.addresses == {A: "a:1", B: "b:1"}
    racing.close()


def test_without_a_record_store_a_node_waits_and_says_so_once(
    records: SqliteRecords, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    failures = 3

    def changes(since: int) -> Changes:
        nonlocal failures
        failures -= 1
        if failures >= 0:
            raise CoordinationError("etcd", "no leader", "start it")
        return Changes(0, [], None)

    monkeypatch.setattr(records, "changes", changes)
    monkeypatch.setattr(node, "open_election_records", lambda store: records)
    monkeypatch.setattr(node, "RETRY_SECONDS", 0.0)
    joined = join_when_possible(NodeFile(name=A, listen="a:1", token_file="t"), "id-a")
    assert joined.addresses == {A: "a:1"}
    assert capsys.readouterr().err == (
        f"{A} is waiting for the record store etcd: no leader; start it\n"
    )


def test_the_id_of_a_node_stays_on_its_disk(tmp_path: Path) -> None:
    first = node_id(tmp_path, A)
    assert len(first) == 16 and node_id(tmp_path, A) == first != node_id(tmp_path, B)


def answered(reply: bytes | ssl.SSLContext, tls: otp.TlsFiles | None = None) -> bool:
    """Whether a node answers where a server sends this, or speaks TLS."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            connection, _ = server.accept()
            with connection:
                if isinstance(reply, bytes):
                    connection.sendall(reply)
                else:
                    reply.wrap_socket(connection, server_side=True).close()

        thread = threading.Thread(target=serve)
        thread.start()
        try:
            return node_answers(f"127.0.0.1:{server.getsockname()[1]}", tls)
        finally:
            thread.join()


def test_a_node_answers_but_a_forwarded_port_does_not(tmp_path: Path) -> None:
    assert answered(b"#CHALLENGE#")
    assert not answered(b"")
    certificates.make(tmp_path, [A], days=1, hosts=[])
    files = (f"{tmp_path / A}.pem", f"{tmp_path / A}.key")
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    server.load_cert_chain(*files)
    tls = otp.TlsFiles(cert=files[0], key=files[1], ca=f"{tmp_path}/ca.pem")
    assert answered(server, tls)
    assert not answered(b"", tls)
    assert not node_answers("127.0.0.1:1", None)


def load_with(folder: Path, line: str) -> NodeFile:
    keys = "name: MI-A-1\nlisten: 127.0.0.1:1\ntoken_file: t\nrecords_file: r\nauthkey_file: k\n"
    (folder / "node.yaml").write_text(keys + line)
    return load_node(folder / "node.yaml")


@pytest.mark.parametrize(
    ("line", "after", "idle"),
    [
        ("", 21 * 86_400, 600),
        ("sleep_after: 0\nsleep_idle: 0.5", 0, 0.5),
        ("sleep_after: 504h\nsleep_idle: 200ms", 21 * 86_400, 0.2),
        ("sleep_after: 1.5d\nsleep_idle: 90", 129_600, 90),
    ],
)
def test_the_times_of_sleep(tmp_path: Path, line: str, after: float, idle: float) -> None:
    file = load_with(tmp_path, line)
    assert (seconds_of(file.sleep_after), seconds_of(file.sleep_idle)) == (after, idle)


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("sleep_after: 3 weeks", "'3 weeks' is not a duration: use a number of seconds"),
        ("sleep_after: -1", "-1.* is not a duration"),
        ("sleep_idle: 0", "must be more than 0"),
    ],
)
def test_a_wrong_time_of_sleep(tmp_path: Path, line: str, problem: str) -> None:
    with pytest.raises(otp.SpecError, match=f"node.yaml:6:.*{problem}"):
        load_with(tmp_path, line)
