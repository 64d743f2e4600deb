"""Boundaries, and the event loop when the kernel lacks memory."""

import errno
import socket
from contextlib import closing
from unittest.mock import Mock

import pytest

from otp.core.loop.contained_reactor import contained_callbacks
from otp.core.loop.containment import (
    Contained,
    Fatal,
    contained,
    contained_calls,
    converted,
    critical,
)
from otp.core.loop.reactor import Reactor
from otp.core.network.transport import FrameSocket
from tests.support.containing import PROBLEM, Planted, containing, explode


@pytest.fixture
def reactor():
    with closing(Reactor()) as made:
        yield made


@pytest.fixture
def pair():
    ours, theirs = socket.socketpair()
    with ours, theirs:
        yield ours, theirs


def one_round(reactor):
    reactor.after(0, lambda: None)
    reactor.run_once()


@pytest.mark.parametrize("boundary", [contained(), converted(ValueError)])
def test_outside_a_node_nothing_is_contained(boundary):
    with pytest.raises(Planted), boundary:
        critical(explode)()


def test_a_boundary_records_recovers_and_goes_on():
    problems = []
    with containing() as errors:
        with contained(problems.append):
            explode()
        assert Contained(explode, explode)() is None  # the recovery fails too
        assert contained_calls(Mock(size=3, run=explode)).size == 3
        assert contained_calls(Mock(run=explode), problems.append).run() is None

    assert problems == [PROBLEM, PROBLEM]
    assert len(errors) == 4


def test_a_critical_function_passes_every_boundary():
    with containing() as errors, pytest.raises(Fatal) as raised, contained(), converted(OSError):
        Contained(critical(explode))()

    assert isinstance(raised.value.__cause__, Planted)
    assert errors == []


def test_only_unexpected_exceptions_are_converted():
    with containing() as errors:
        with pytest.raises(KeyError, match="expected"), converted(ValueError, KeyError):
            raise KeyError("expected")
        with pytest.raises(ValueError, match=PROBLEM), converted(ValueError, KeyError):
            explode()

    assert len(errors) == 1


def test_a_reader_that_fails_does_not_spin(reactor, pair):
    recover = Mock()
    contained_callbacks(reactor, recover).read(pair[0], explode)
    pair[1].send(b"never read")

    with containing():
        for _ in range(3):
            one_round(reactor)

    recover.assert_called_once_with(PROBLEM)


def test_equal_callbacks_run_once_in_a_round(reactor):
    callback = Mock()
    for _ in range(2):
        contained_callbacks(reactor).at_end_of_round(callback)

    one_round(reactor)

    callback.assert_called_once()


@pytest.mark.parametrize("number", [errno.ENOMEM, errno.ENOSPC, errno.ENOSYS])
def test_a_source_is_watched_as_soon_as_epoll_has_room(reactor, pair, number):
    epoll = reactor._epoll
    reactor._epoll = Mock(wraps=epoll)
    reactor._epoll.register.side_effect = OSError(number, "no room")
    reactor.read(pair[0], reactor.stop)
    reactor.write(pair[0], written := Mock())
    with pytest.raises(OSError, match="max_user_watches"):
        reactor.require_watched(pair[0])

    reactor._epoll = epoll
    pair[1].send(b".")
    reactor.after(30, explode)
    reactor.run()

    written.assert_called()
    reactor.require_watched(pair[0])


@pytest.mark.parametrize("number", [errno.ENOMEM, errno.ENOBUFS])
def test_a_connection_outlasts_a_lack_of_memory(pair, number, monkeypatch):
    monkeypatch.setattr("otp.core.loop.reactor.time.sleep", pause := Mock())
    sender, receiver = map(FrameSocket, pair)
    failing = Mock(side_effect=OSError(number, "no memory"))
    sender.sock = receiver.sock = Mock(send=failing, recv=failing)

    sender.send(b"kept")
    assert not sender.flush()
    assert receiver.receive() == []
    assert pause.call_count == 2

    sender.sock, receiver.sock = pair
    assert sender.flush()
    assert receiver.receive() == [b"kept"]
