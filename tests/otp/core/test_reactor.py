"""Heartbeats, with a clock that the test turns.

The event loop: order within a round, timers, write callbacks, and numbers used again.
"""

from __future__ import annotations

import contextlib
import functools
import math
import os
import socket
from collections.abc import Iterator

import pytest

from otp.core.loop import reactor as module
from otp.core.loop.reactor import Callback, Heartbeat, Reactor, Timer


class Turned(Reactor):
    """A reactor whose time goes on when the test says so."""

    def __init__(self) -> None:
        self.time = 0.0
        self.timers: list[Timer] = []

    def now(self) -> float:
        return self.time

    def after(self, seconds: float, callback: Callback) -> Timer:
        self.timers.append(timer := Timer(self.time + seconds, callback))
        return timer

    def turn(self, seconds: float) -> None:
        self.time += seconds
        due, self.timers = [t for t in self.timers if t.at <= self.time], []
        for callback in [t.callback for t in due if t.callback]:
            callback()


@pytest.fixture
def clock() -> Turned:
    return Turned()


@pytest.fixture
def log() -> list[str]:
    return []


@pytest.fixture
def heartbeat(clock: Turned, log: list[str]) -> Heartbeat:
    made = Heartbeat(
        clock,
        2.0,
        ping=lambda serial: log.append(f"ping {serial}"),
        missed=lambda count: log.append(f"missed {count}"),
    )
    made.start()
    return made


def test_a_reply_is_followed_by_the_next_ping(
    clock: Turned, heartbeat: Heartbeat, log: list[str]
) -> None:
    for serial in (1, 2):
        heartbeat.replied(serial)
        clock.turn(2.0)
    assert log == ["ping 1", "ping 2", "ping 3"]


def test_each_missing_reply_is_counted_until_there_is_one(
    clock: Turned, heartbeat: Heartbeat, log: list[str]
) -> None:
    clock.turn(2.0)
    heartbeat.replied(1)  # too late: the next ping was sent
    clock.turn(2.0)
    heartbeat.replied(3)
    clock.turn(2.0)
    clock.turn(2.0)
    assert log == [
        "ping 1", "ping 2", "missed 1", "ping 3", "missed 2", "ping 4", "ping 5", "missed 1",
    ]  # fmt: skip


def test_a_reply_missed_while_suspended_does_not_count(
    clock: Turned, heartbeat: Heartbeat, log: list[str]
) -> None:
    clock.turn(3.5)
    assert log == ["ping 1", "ping 2"]


def test_a_heartbeat_can_be_stopped_by_missed(clock: Turned) -> None:
    def missed(count: int) -> None:
        made.stop()

    made = Heartbeat(clock, 1.0, ping=lambda serial: None, missed=missed)
    made.start()
    clock.turn(1.0)
    assert all(timer.callback is None for timer in clock.timers)


Pair = tuple[socket.socket, socket.socket]


class Clocked(Reactor):
    """A reactor whose time is set by the test."""

    def __init__(self) -> None:
        super().__init__()
        self.time = 100.0

    def now(self) -> float:
        return self.time


@pytest.fixture
def loop() -> Iterator[Clocked]:
    reactor = Clocked()
    yield reactor
    reactor.close()


@pytest.fixture
def pair() -> Iterator[Pair]:
    one, other = socket.socketpair()
    for sock in (one, other):
        sock.setblocking(False)
    yield one, other
    one.close()
    other.close()


# ---------------------------------------------------------------- timers


def test_timers_run_once_in_the_order_of_their_times(loop: Clocked) -> None:
    ran: list[str] = []
    loop.after(2.0, lambda: ran.append("late"))
    loop.after(1.0, lambda: ran.append("early"))
    loop.after(1.0, lambda: ran.append("early too"))
    loop.after(9.0, lambda: ran.append("not yet"))
    loop.time += 3.0
    loop.run_once()
    assert ran == ["early", "early too", "late"]
    loop.at_end_of_round(lambda: None)  # so that the next round does not wait
    loop.run_once()
    assert len(ran) == 3


def test_cancelled_timers_do_not_pile_up_behind_an_earlier_one(loop: Clocked) -> None:
    ran: list[int] = []
    for seconds in range(20, 0, -1):
        loop.after(seconds, functools.partial(ran.append, seconds))
        for _ in range(50):
            loop.after(600.0, lambda: ran.append(600)).cancel()
    assert len(loop._timers) < 200
    loop.time += 601.0
    loop.run_once()
    assert ran == list(range(1, 21))


def test_a_cancelled_timer_does_not_run_even_when_it_is_due_in_the_same_round(
    loop: Clocked,
) -> None:
    ran: list[str] = []
    second = loop.after(2.0, lambda: ran.append("cancelled"))
    loop.after(1.0, second.cancel)
    third = loop.after(0.5, lambda: ran.append("cancelled before"))
    third.cancel()
    loop.after(3.0, lambda: ran.append("last"))
    loop.time += 5.0
    loop.run_once()
    assert ran == ["last"]


@pytest.mark.parametrize("seconds", [0.0, -1.0, math.nan, -math.inf])
def test_a_timer_without_a_positive_time_is_due_at_once(loop: Clocked, seconds: float) -> None:
    ran: list[str] = []
    loop.after(5.0, lambda: ran.append("later"))
    loop.after(seconds, lambda: ran.append("at once"))
    loop.run_once()
    assert ran == ["at once"]


def test_the_loop_waits_until_the_next_active_timer(loop: Clocked) -> None:
    assert loop._timeout() == -1, "without timers it waits for sockets alone"
    soon, _ = loop.after(1.0, print), loop.after(5.0, print)
    assert loop._timeout() == 1.0
    soon.cancel()
    assert loop._timeout() == 5.0
    loop.time += 6.0
    assert loop._timeout() == 0.0
    far = Clocked()
    far.after(math.inf, print)
    assert far._timeout() == module.WAIT_SECONDS_MAX
    far.close()


def test_a_timer_set_by_a_timer_runs_in_the_next_round(loop: Clocked) -> None:
    ran: list[str] = []

    def first() -> None:
        ran.append("first")
        loop.after(1.0, lambda: ran.append("second"))

    loop.after(1.0, first)
    loop.time += 1.0
    loop.run_once()
    assert ran == ["first"]
    loop.time += 1.0
    loop.run_once()
    assert ran == ["first", "second"]


# ---------------------------------------------------------------- a round


def test_callbacks_for_the_end_of_a_round_run_once_after_all_others(
    loop: Clocked, pair: Pair
) -> None:
    ran: list[str] = []

    def end() -> None:
        ran.append("end")

    def read() -> None:
        pair[0].recv(10)
        ran.append("read")
        loop.at_end_of_round(end)
        loop.at_end_of_round(end)

    def timer() -> None:
        ran.append("timer")
        loop.at_end_of_round(end)

    loop.read(pair[0], read)
    loop.after(0.0, timer)
    pair[1].send(b"x")
    loop.run_once()
    assert ran == ["read", "timer", "end"]


def test_callbacks_added_at_the_end_of_a_round_run_in_the_same_round(loop: Clocked) -> None:
    ran: list[str] = []

    def one() -> None:
        ran.append("one")
        loop.at_end_of_round(lambda: ran.append("two"))

    loop.at_end_of_round(one)
    loop.run_once()
    assert ran == ["one", "two"]


def test_run_returns_after_stop(loop: Clocked) -> None:
    rounds: list[int] = []

    def again() -> None:
        rounds.append(len(rounds))
        if len(rounds) == 3:
            loop.stop()
        else:
            loop.after(0.0, again)

    loop.after(0.0, again)
    loop.run()
    assert rounds == [0, 1, 2]


# ---------------------------------------------------------------- sockets


def test_a_reader_is_called_for_data_and_when_the_source_is_closed(
    loop: Clocked, pair: Pair
) -> None:
    got: list[bytes] = []
    loop.read(pair[0], lambda: got.append(pair[0].recv(10)))
    pair[1].send(b"bytes")
    loop.run_once()
    pair[1].close()
    loop.run_once()
    assert got == [b"bytes", b""]


def test_sources_with_a_lower_order_are_read_first(loop: Clocked) -> None:
    """Also if epoll returns a later source first, since that was ready in the round before."""
    ran: list[int] = []
    with contextlib.ExitStack() as opened:
        for order in (2, 0, 1):
            ours, theirs = map(opened.enter_context, socket.socketpair())
            loop.read(ours, functools.partial(ran.append, order), order=order)
            theirs.send(b"x")
            opened.callback(loop.forget, ours)
        loop.run_once()
        assert ran == [0, 1, 2]
        loop.read(ours, lambda: ran.append(-1), order=3)
        loop.run_once()
        assert ran[3:] == [0, 2, -1]


def test_a_new_reader_replaces_the_old_one(loop: Clocked, pair: Pair) -> None:
    got: list[str] = []
    loop.read(pair[0], lambda: got.append("old"))
    loop.read(pair[0], lambda: got.append("new"))
    pair[1].send(b"x")
    loop.run_once()
    assert got == ["new"]


def test_a_writer_is_called_until_it_is_removed(loop: Clocked, pair: Pair) -> None:
    ran: list[str] = []
    loop.read(pair[0], lambda: ran.append("read"))
    loop.write(pair[0], lambda: ran.append("write"))
    loop.write(pair[0], lambda: ran.append("ignored: there is one"))
    loop.run_once()
    loop.run_once()
    assert ran == ["write", "write"]
    loop.write(pair[0], None)
    loop.write(pair[0], None)
    loop.after(0.0, lambda: ran.append("timer"))
    loop.run_once()
    assert ran == ["write", "write", "timer"]


def test_a_full_socket_calls_its_writer_when_the_other_side_has_read(
    loop: Clocked, pair: Pair
) -> None:
    ran: list[str] = []
    loop.read(pair[0], lambda: None)
    try:
        while True:
            pair[0].send(bytes(65536))
    except BlockingIOError:
        loop.write(pair[0], lambda: ran.append("write"))
    loop.at_end_of_round(lambda: ran.append("full"))
    loop.run_once()
    assert ran == ["full"]
    while True:
        try:
            pair[1].recv(1 << 20)
        except BlockingIOError:
            break
    loop.run_once()
    assert ran == ["full", "write"]


def test_a_source_without_a_reader_has_no_writer(loop: Clocked, pair: Pair) -> None:
    ran: list[str] = []
    loop.write(pair[0], lambda: ran.append("write"))
    loop.read(pair[0], lambda: None)
    loop.forget(pair[0])
    loop.forget(pair[0])
    loop.write(pair[0], lambda: ran.append("write"))
    loop.at_end_of_round(lambda: ran.append("end"))
    loop.run_once()
    assert ran == ["end"]


def test_a_source_that_was_forgotten_in_this_round_is_not_read(loop: Clocked) -> None:
    """Two sources are ready in one round; whichever comes first closes the other."""
    pairs = [socket.socketpair(), socket.socketpair()]
    ran: list[int] = []

    def reader(number: int) -> None:
        ran.append(number)
        loop.forget(pairs[1 - number][0])
        pairs[1 - number][0].close()

    for number, (one, other) in enumerate(pairs):
        loop.read(one, lambda number=number: reader(number))  # type: ignore[misc]
        other.send(b"x")
    loop.run_once()
    assert len(ran) == 1
    for sock in (sock for both in pairs for sock in both):
        sock.close()


def test_a_reused_descriptor_gets_no_events_of_the_closed_source(
    loop: Clocked,
) -> None:
    pairs = [socket.socketpair(), socket.socketpair()]
    fresh: list[socket.socket] = []
    ran: list[str] = []

    def reader(number: int) -> None:
        old = pairs[1 - number][0]
        fd = old.fileno()
        loop.forget(old)
        old.close()
        one, other = socket.socketpair()
        assert fd in (one.fileno(), other.fileno()), "the kernel gives out the lowest number"
        again = one if one.fileno() == fd else other
        fresh.extend((one, other))
        loop.read(again, lambda: ran.append("the new one"))
        pairs[number][0].recv(10)

    for number, (one, other) in enumerate(pairs):
        loop.read(one, lambda number=number: reader(number))  # type: ignore[misc]
        other.send(b"x")
    loop.run_once()
    assert ran == []
    for sock in fresh:
        sock.send(b"to the other")
    loop.run_once()
    assert ran == ["the new one"]
    for sock in (*fresh, *(sock for both in pairs for sock in both)):
        sock.close()


def test_closing_frees_the_descriptor() -> None:
    reactor = Reactor()
    fd = reactor._epoll.fileno()
    assert reactor.now() <= reactor.now()
    reactor.close()
    with pytest.raises(OSError):
        os.fstat(fd)


def test_a_new_source_does_not_get_the_event_of_a_closed_one_with_its_number() -> None:
    """After a DNS lookup, a socket that was still connecting was taken for connected."""
    reactor, writes = Reactor(), []
    old, other_end = socket.socketpair()
    new, reader = socket.socketpair()
    other_end.close()

    def reuse_number() -> None:
        reactor.forget(old)
        os.dup2(new.fileno(), old.fileno())
        reactor.read(old, lambda: None)
        reactor.write(old, lambda: writes.append("new"))

    with old, new, reader:
        reactor.read(old, reuse_number)
        reactor.run_once()
        assert writes == []
        reactor.run_once()
        assert writes == ["new"]
    reactor.close()
