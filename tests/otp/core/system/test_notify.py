"""sd_notify both ways, without a process."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from otp.core.loop.reactor import Reactor
from otp.core.system import notify
from otp.core.system.notify import NotifySocket, notify_ready, notify_status


@pytest.fixture
def reactor() -> Iterator[Reactor]:
    made = Reactor()
    yield made
    made.close()


@pytest.fixture
def received() -> list[str]:
    return []


@pytest.fixture
def listening(reactor: Reactor, tmp_path: Path, received: list[str]) -> Iterator[NotifySocket]:
    made = NotifySocket(reactor, str(tmp_path / "n"), lambda *_: received.append("ready"))
    yield made
    made.close()


def say(where: str, text: bytes) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.sendto(text, where)


def test_ready_is_received(reactor: Reactor, listening: NotifySocket, received: list[str]) -> None:
    notify_ready(listening.path)
    reactor.run_once()
    assert received == ["ready"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (b"STATUS=loading", []),
        (b"READY=0", []),
        (b"NOTREADY=1", []),
        (b"", []),
        (b"\xff\xfe", []),
        (b"STATUS=up\nREADY=1\nMAINPID=7", ["ready"]),
    ],
)
def test_other_messages_are_ignored(
    reactor: Reactor, listening: NotifySocket, received: list[str], text: bytes, expected: list[str]
) -> None:
    say(listening.path, text)
    reactor.run_once()
    assert received == expected


def test_close_removes_the_file_if_it_exists(reactor: Reactor, tmp_path: Path) -> None:
    for removed in (False, True):
        made = NotifySocket(reactor, str(tmp_path / "n"), lambda *_: None)
        if removed:
            os.unlink(made.path)
        made.close()
        assert list(tmp_path.iterdir()) == []


def test_an_invalid_path_is_an_error_and_leaves_no_socket(reactor: Reactor, tmp_path: Path) -> None:
    before = os.listdir("/proc/self/fd")
    with pytest.raises(OSError):
        NotifySocket(reactor, str(tmp_path / "not there" / "n"), lambda *_: None)
    assert len(os.listdir("/proc/self/fd")) == len(before)


def test_a_missing_receiver_is_ignored(tmp_path: Path) -> None:
    notify_ready("")
    notify_ready(str(tmp_path / "gone"))


def test_a_status_is_one_line() -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.bind(f"\0otp-status-{os.getpid()}")
        notify_status(f"@otp-status-{os.getpid()}", "reload failed:\n  a.yaml:3:1")
        assert sock.recv(100) == b"STATUS=reload failed: a.yaml:3:1"


def test_an_abstract_address() -> None:
    name = f"otp-test-{os.getpid()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.bind("\0" + name)
        notify_ready("@" + name)
        sock.settimeout(5)
        assert sock.recv(100) == b"READY=1"


def test_the_kernel_names_the_sender_at_an_abstract_address(reactor: Reactor) -> None:
    name, senders = f"@otp-test-{os.getpid()}", list[tuple[int, int]]()
    made = NotifySocket(reactor, name, lambda *sender: senders.append(sender))
    notify_ready(name)
    reactor.run_once()
    made.close()
    assert senders == [(os.getpid(), os.getuid())]


@pytest.fixture
def public_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(notify, "PUBLIC_FOLDER", str(tmp_path / "public"))
    notify._remove_sockets_of_killed_nodes.cache_clear()
    return tmp_path / "public"


def test_all_users_can_send_to_a_public_address(reactor: Reactor, public_folder: Path) -> None:
    before = os.umask(0o077)
    try:
        made = NotifySocket(reactor, notify.public_address(), lambda *_: None, public=True)
    finally:
        os.umask(before)
    assert Path(made.path).parent == public_folder
    assert public_folder.stat().st_mode & 0o777 == 0o711
    assert Path(made.path).stat().st_mode & 0o777 == 0o666
    made.close()


def test_sockets_of_killed_nodes_are_removed(reactor: Reactor, public_folder: Path) -> None:
    public_folder.mkdir()
    running = NotifySocket(reactor, str(public_folder / "running"), lambda *_: None)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as killed:
        killed.bind(str(public_folder / "killed"))
    notify.public_address()
    assert os.listdir(public_folder) == ["running"]
    running.close()


def test_without_a_folder_a_public_address_is_abstract(public_folder: Path) -> None:
    public_folder.write_text("")
    assert notify.public_address().startswith("@otp-")
