"""The node's loop goes on while a state file waits for the disk."""

from __future__ import annotations

import os
import socket
import threading
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from otp.core.loop.reactor import Reactor
from otp.core.system import safe_paths
from otp.supervisor import state_file, state_writer
from otp.supervisor.kept import KeptStopped
from otp.supervisor.sockets import SocketFile
from otp.supervisor.state_file import StateFile
from otp.supervisor.state_writer import StateWriter

RACE_SECONDS = 0.1
"""How long a second thread may try to interfere. A test also passes if it comes later."""


@pytest.fixture
def disk(tmp_path, monkeypatch):
    """Each sync waits until this event is set."""
    responds = threading.Event()
    monkeypatch.setenv("OTP_RUNS_DIR", str(tmp_path))
    monkeypatch.setattr(os, "fsync", lambda _: responds.wait(20))
    return responds


@pytest.fixture
def reactor():
    reactor = Reactor()
    yield reactor
    reactor.close()


def kept_by(writer: StateWriter | None) -> KeptStopped:
    return KeptStopped(StateFile("stopped", "a", "b", writer=writer))


def test_answers_wait_for_the_disk_but_the_loop_does_not(disk, reactor) -> None:
    writer = StateWriter(reactor)
    kept = kept_by(writer)
    answers: list[OSError | None] = []
    for address in "xyz":
        kept.add(address, answers.append)
    assert (answers, kept.below("")) == ([], set())
    reactor.after(0, disk.set)
    while len(answers) < 3:
        reactor.run_once()
    assert answers == [None] * 3
    assert kept.below("") == kept_by(None).below("") == {*"xyz"}
    kept.discard("x")
    kept.discard("y")
    writer.finish()
    assert kept_by(None).below("") == {"z"}


def test_a_stop_that_timed_out_is_not_kept_later(disk, reactor, monkeypatch) -> None:
    monkeypatch.setattr(state_writer, "SAVE_SECONDS_MAX", 0)
    writer = StateWriter(reactor)
    answers: list[OSError | None] = []
    kept_by(writer).add("x", answers.append)
    while not answers:
        reactor.run_once()
    disk.set()
    writer.finish()
    assert [type(answer) for answer in answers] == [TimeoutError]
    assert not kept_by(None).below("")


@pytest.mark.long
@pytest.mark.parametrize(("folder", "expected"), [("", ["y"]), ("/srv/shop", ["x", "y"])])
def test_two_nodes_take_turns_with_one_file(tmp_path, monkeypatch, folder, expected) -> None:
    monkeypatch.setenv("OTP_RUNS_DIR", str(tmp_path))
    first, second, third = (StateFile("stopped", "a", "b", folder) for _ in range(3))
    interrupted = threading.Event()
    writes = []

    def slow_sync(descriptor: int) -> None:
        if os.path.isfile(descriptor) and not interrupted.is_set():
            interrupted.set()
            writes.append(pool.submit(second.write, ["y"]))
            wait(writes, RACE_SECONDS)

    monkeypatch.setattr(os, "fsync", slow_sync)
    with ThreadPoolExecutor() as pool:
        first.write(["x"])
        writes[0].result()
    assert third.read(list[str]) == expected
    assert [file.suffix for file in tmp_path.iterdir()] == [".json"]


def test_a_frozen_node_does_not_keep_others_from_writing(disk, monkeypatch) -> None:
    monkeypatch.setattr(state_file, "LOCK_SECONDS_MAX", 0.02)
    disk.set()
    file = StateFile("stopped", "a", "b")
    with state_file._locked(file.path):
        file.write(["x"])
    assert file.read(list[str]) == ["x"]


def test_the_umask_of_a_socket_does_not_reach_the_state_folder(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("OTP_RUNS_DIR", str(tmp_path / "state"))

    def slow_bind(sock: socket.socket, path: str) -> None:
        (tmp_path / "web.sock").touch()
        wait([pool.submit(StateFile("stopped", "a", "b").write, ["x"])], RACE_SECONDS)

    monkeypatch.setattr(safe_paths, "bind", slow_bind)
    with ThreadPoolExecutor() as pool, socket.socket(socket.AF_UNIX) as sock:
        SocketFile(sock, str(tmp_path / "web.sock"), decoy=False).remove()
    assert (tmp_path / "state").stat().st_mode & 0o777 == 0o700
