import os
import sys
from contextlib import closing
from unittest.mock import Mock

import psutil
import pytest

import otp
from otp.core.loop.reactor import Reactor
from otp.core.system import folder_writes, notify
from otp.core.system.notify import notify_ready
from otp.supervisor.notify_sockets import NotifySockets
from tests.failures.lab import NOTIFY
from tests.system.help import PATIENCE_SECONDS, row


@pytest.fixture
def reactor():
    with closing(Reactor()) as made:
        yield made


@pytest.fixture
def run_dir(home, monkeypatch):
    monkeypatch.setattr(notify, "PUBLIC_FOLDER", "/proc/not-there")
    monkeypatch.setattr(folder_writes, "_failed", {})
    monkeypatch.setattr(folder_writes, "PATIENCE_SECONDS", 30)
    home.mkdir()
    return home  # which fails the test if a file remains


@pytest.fixture
def sockets(reactor, run_dir):
    with closing(NotifySockets(reactor, str(run_dir))) as made:
        yield made


def test_the_next_process_gets_the_socket_without_its_old_messages(reactor, sockets):
    first = sockets.take(1, "web", public=False)
    notify_ready(first.path)
    sockets.release(1)

    assert sockets.take(2, "other", public=False) is not first
    assert sockets.take(3, "web", public=False) is first
    first.listen(reactor, ready := Mock(), Mock())
    reactor.after(0, Mock())
    reactor.run_once()
    ready.assert_not_called()

    notify_ready(first.path)
    reactor.run_once()
    ready.assert_called_once()


def test_two_processes_of_a_child_never_share_a_socket(sockets):
    assert sockets.take(1, "web", public=False) is not sockets.take(2, "web", public=False)


def test_a_socket_whose_file_was_removed_is_replaced(sockets):
    os.unlink(sockets.take(1, "web", public=False).path)
    sockets.release(1)

    assert os.path.exists(sockets.take(2, "web", public=False).path)
    assert sockets.idle == {}
    sockets.release(2)
    assert folder_writes.problems() == {}


def test_the_address_is_abstract_only_while_the_folder_fails(sockets, run_dir):
    (run_dir / "notify-1").mkdir()
    fallback = sockets.take(1, "web", public=False)
    assert fallback.path.startswith("@")
    assert fallback.is_public
    assert [*folder_writes.problems()] == [str(run_dir)]
    sockets.release(1)

    (run_dir / "notify-1").rmdir()
    assert sockets.take(2, "web", public=False).path == f"{run_dir}/notify-2"
    assert folder_writes.problems() == {}


@pytest.mark.long
def test_the_socket_outlasts_all_kinds_of_restart(otp_start):
    command = [sys.executable, "-S", "-c", NOTIFY]
    backoff = otp.Backoff(initial=0.05)
    inner = otp.Supervisor("inner", [otp.ChildSpec("web", command=command, ready="notify")])
    first = otp.ChildSpec("first", command=["sleep", "infinity"], backoff=backoff)
    tree = otp.Supervisor("root", [first, inner], strategy="one_for_all", max_restarts=10)
    node = otp_start(tree)

    def address():
        return psutil.Process(row(node, "root/inner/web").pid).environ()["NOTIFY_SOCKET"]

    before = address()
    for victim in ("inner/web", "first"):
        with node.expect(otp.ChildStarted, "root/inner/web", timeout=PATIENCE_SECONDS):
            node.kill(victim)
        assert address() == before
    node.restart("inner/web")
    assert address() == before
