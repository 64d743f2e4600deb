"""A `Process` in the test's own process. The test is its node and its mailroom."""

from __future__ import annotations

import math
import socket
import threading
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest

import otp
from otp.core.codec import decode_envelope, encode
from otp.core.messages import Exit
from otp.core.network.transport import CONTROL_FRAME_BYTES_MAX, FrameSocket
from otp.core.protocol.frames import (
    BACKLOG,
    CALL,
    CAST,
    DEMONITOR,
    DOWN,
    ERROR,
    EXIT,
    INFO,
    LINK,
    MONITOR,
    MSGPACK,
    REPLY,
    STALLED,
    SYSTEM,
    UNLINK,
    Envelope,
    Failure,
    FromWorker,
    NewMailroom,
    Post,
    Shutdown,
    SignalsReceived,
)
from otp.worker import mailbox
from otp.worker.process import ExitSignalReceived, Process, ShutdownRequested

PID = "<1.1@a>"
_decode = msgspec.msgpack.Decoder(FromWorker).decode


class Add(otp.Request[int], frozen=True):
    n: int


class Note(otp.Message, frozen=True):
    text: str


class World:
    """The other ends of a worker's two sockets."""

    def __init__(self) -> None:
        control, ours = socket.socketpair()
        mail, self.mail_end = socket.socketpair()
        self.control = FrameSocket(ours, fds=True, frame_bytes_max=CONTROL_FRAME_BYTES_MAX)
        self.mail = FrameSocket(self.mail_end)
        self.process = Process(
            otp.Pid(PID),
            "counter",
            "a",
            FrameSocket(control, fds=True),
            FrameSocket(mail),
        )
        self.server = otp.GenServer()
        self.server._process = self.process

    def deliver(self, kind: int, *, ref: int = 0, body: bytes = b"", how: int = MSGPACK) -> None:
        """Delivers a message from the mailroom."""
        self.mail.send(encode(Envelope(kind, PID, "<1.2@a>", ref, 0, 0, how, "", body)))
        assert self.mail.flush()

    def sent(self) -> list[Envelope]:
        """Returns what the worker has sent to its mailroom."""
        return [decode_envelope(frame) for frame in self.mail.receive()]

    def reported(self) -> list[Any]:
        """Returns what the worker has sent to its node."""
        return [_decode(frame) for frame in self.control.receive()]

    def send_control(self, message: Any, *fds: int) -> None:
        """Sends a message from the node."""
        self.control.send(encode(message), fds)
        assert self.control.flush()

    def lose_mailroom(self) -> None:
        """Closes the connection to the mailroom."""
        self.mail.close()

    def restart_mailroom(self) -> None:
        """Connects the worker to a new mailroom."""
        self.mail_end, theirs = socket.socketpair()
        self.mail = FrameSocket(self.mail_end)
        with theirs:
            self.send_control(NewMailroom(), theirs.fileno())

    def close(self) -> None:
        for channel in (self.control, self.mail, self.process._control):
            channel.close()
        if self.process._mailroom.connected:
            self.process._mailroom.disconnect()


@pytest.fixture
def world() -> Iterator[World]:
    world = World()
    yield world
    world.close()


def kinds(process: Process) -> list[tuple[int, int]]:
    return [(envelope.kind, envelope.ref) for envelope in process.mailbox.queue]


# ---------------------------------------------------------------- calls


def test_messages_that_arrive_during_a_call_stay_in_the_mailbox_in_order(world: World) -> None:
    me = world.process
    for ref in (7, 8):
        world.deliver(CAST, ref=ref)
    world.deliver(REPLY, ref=1, body=encode(3))
    world.deliver(CAST, ref=9)
    assert me.call("x", Add(1), 5.0) == 3
    assert kinds(me) == [(CAST, 7), (CAST, 8), (CAST, 9)]
    (sent,) = world.sent()
    assert (sent.kind, sent.to, sent.frm, sent.ref, sent.ttl) == (CALL, "x", PID, 1, 5000)


@pytest.mark.parametrize(
    ("kind", "body", "error"),
    [
        (ERROR, encode(Failure("noproc", "x")), otp.NoProcess),
        (ERROR, b"junk", ValueError),
        (REPLY, encode("no number"), otp.OtpError),
    ],
)
def test_a_call_that_fails(world: World, kind: int, body: bytes, error: type[Exception]) -> None:
    world.deliver(kind, ref=1, body=body)
    with pytest.raises(error):
        world.process.call("x", Add(1), 5.0)


def test_a_late_reply_is_ignored(world: World) -> None:
    with pytest.raises(otp.CallTimeout):
        world.process.call("x", Add(1), 0.02)
    world.deliver(REPLY, ref=1, body=encode(3))
    world.deliver(REPLY, ref=2, body=encode(4))
    assert world.process.call("x", Add(1), 5.0) == 4


def test_a_reply_for_a_callback_waits_in_the_mailbox(world: World) -> None:
    """Messages that arrived before the reply are handled before it, even during another call."""
    me, order = world.process, []
    me.start_call("x", Add(1), 5.0, lambda reply, error: order.append(("then", reply)))
    world.deliver(CAST, ref=7)
    world.deliver(REPLY, ref=1, body=encode(3))
    world.deliver(CAST, ref=8)
    world.deliver(REPLY, ref=2, body=encode(4))
    assert me.call("x", Add(1), 5.0) == 4
    assert order == []
    while me.mailbox.has_next:
        envelope = me.mailbox.get()
        if envelope.kind == REPLY:
            me.calls.settle(envelope)
        else:
            order.append(("cast", envelope.ref))
    assert order == [("cast", 7), ("then", 3), ("cast", 8)]
    me.calls.settle(Envelope(REPLY, PID, "x", 1, 0, 0, MSGPACK, "", encode(5)))
    assert len(order) == 3


def test_a_callback_gets_a_timeout(world: World) -> None:
    me, errors = world.process, []
    me.start_call("x", Add(1), 0.01, lambda reply, error: errors.append(type(error)))
    me.wait()
    assert me.due() == []
    assert errors == [otp.CallTimeout]
    world.deliver(REPLY, ref=1, body=encode(3))
    me.wait()
    assert not me.mailbox.has_next


# ---------------------------------------------------------------- restarts of the mailroom


def test_a_lost_mailroom_fails_calls_and_later_messages_wait_for_the_next_one(world: World) -> None:
    me, errors = world.process, []
    me.start_call("x", Add(1), 5.0, lambda reply, error: errors.append(type(error)))
    me.flush()
    world.lose_mailroom()
    with pytest.raises(otp.Disconnected):
        me.call("x", Add(1), 5.0)
    assert errors == []
    assert me.due() == []
    assert errors == [otp.Disconnected]
    me.cast("x", Note("a"))
    me.cast("x", Note("b"))
    world.restart_mailroom()
    me.wait()
    me.flush()
    assert [envelope.kind for envelope in world.sent()] == [CAST, CAST]


def test_messages_that_the_old_mailroom_delivered_are_handled(world: World) -> None:
    me = world.process
    world.deliver(CAST, ref=7)
    world.lose_mailroom()
    world.restart_mailroom()
    world.deliver(CAST, ref=8)
    while len(me.mailbox.queue) < 2:
        me.wait()
        me.flush()
    assert kinds(me) == [(CAST, 7), (CAST, 8)]


def test_the_queue_of_unsent_messages_is_bounded(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mailbox, "UNSENT_BYTES_MAX", 1000)
    world.lose_mailroom()
    world.process.wait()
    with pytest.raises(otp.Overloaded, match="1000 bytes unsent"):
        for _ in range(100):
            world.process.cast("x", Note("a"))
    with pytest.raises(otp.Overloaded):
        world.process.call("x", Add(1), 1.0)
    assert not world.process.calls.by_ref


def test_the_wait_for_a_call_ends_at_once_if_its_time_has_passed(world: World) -> None:
    """`poll` takes a negative time for no limit, and refuses one as far back as this."""
    assert world.process.wait_for_call(began=1e9, until=0.0) is None


@pytest.mark.long
def test_a_full_write_buffer_is_written_before_the_handler_returns(world: World) -> None:
    got: list[bytes] = []

    def read() -> None:
        while len(got) < 100:
            got.extend(world.mail.receive())

    reading = threading.Thread(target=read)
    reading.start()
    for number in range(100):
        world.process.cast(f"x{number}", Note("x" * 100_000))
        sock = world.process._mailroom.sock
        assert sock is not None
        assert sock.waiting <= mailbox.WRITE_BUFFER_BYTES_MAX + 101_000, "one more than that"
    world.process.flush()
    reading.join()
    assert len(got) == 100


@pytest.mark.long
def test_a_call_times_out_when_the_mailroom_does_not_read(world: World) -> None:
    world.process.cast("x", Note("x" * 900_000))
    with pytest.raises(otp.CallTimeout):
        world.process.call("x", Add(1), 0.05)


# ---------------------------------------------------------------- signals


def test_links_and_monitors_go_to_the_node(world: World) -> None:
    me = world.server
    ref = me.monitor("x")
    me.demonitor(ref)
    me.link("x")
    me.unlink(otp.Via("k", "1"))
    posts = [
        decode_envelope(message.envelope)
        for message in world.reported()
        if isinstance(message, Post)
    ]
    expected = [
        (MONITOR, "x", ref),
        (DEMONITOR, PID, ref),
        (LINK, "x", ref + 1),
        (UNLINK, "via:k:1", ref + 2),
    ]
    assert [(post.kind, post.to, post.ref) for post in posts] == expected


def test_repeated_signals_are_ignored(world: World) -> None:
    me = world.process
    me.trap_exit = True
    for serial in (3, 5):
        world.deliver(DOWN, ref=serial)
    me.wait()
    assert world.reported() == [SignalsReceived(5)]
    for serial in (3, 5, 9):
        world.deliver(EXIT, ref=serial)
    me.wait()
    assert world.reported() == [SignalsReceived(9)]
    assert kinds(me) == [(DOWN, 3), (DOWN, 5), (EXIT, 9)]


def test_an_exit_signal_interrupts_a_call_except_in_terminate(world: World) -> None:
    me = world.process
    killed = encode(Exit("<1.2@a>", otp.Reason("crash", "boom")))
    world.deliver(EXIT, ref=1, body=encode(Exit("<1.2@a>", otp.Reason("normal"))))
    with pytest.raises(otp.CallTimeout):
        me.call("x", Add(1), 0.02)
    world.deliver(EXIT, ref=2, body=killed)
    with pytest.raises(ExitSignalReceived, match="crash: boom"):
        me.call("x", Add(1), 5.0)
    me.begin_exit()
    world.deliver(EXIT, ref=3, body=killed)
    with pytest.raises(otp.CallTimeout):
        me.call("x", Add(1), 0.02)


# ---------------------------------------------------------------- limits, timers, exit


def test_a_full_mailbox_refuses_calls_drops_casts_and_accepts_signals(
    world: World, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(mailbox, "MAILBOX_BYTES_MAX", 10_000)
    me = world.process
    world.deliver(CAST, ref=1, body=bytes(20_000))
    for ref, kind in enumerate((CALL, CAST, INFO, DOWN, CAST), 2):
        world.deliver(kind, ref=ref)
    me.wait()
    me.flush()
    assert kinds(me) == [(CAST, 1), (DOWN, 5)]
    (answer,) = world.sent()
    assert (answer.kind, answer.ref) == (ERROR, 2)
    assert b"overloaded" in answer.body
    assert "counter: mailbox full, 2 messages dropped" in capsys.readouterr().err
    while me.mailbox.has_next:
        me.mailbox.get()
    world.deliver(CAST, ref=9)
    me.wait()
    assert kinds(me) == [(CAST, 9)]


def test_timers(world: World) -> None:
    me, server = world.process, world.server
    server.send_after(0.02, Note("b"))
    server.send_after(0.01, Note("a"))
    server.cancel_timer(server.send_after(0.001, Note("never")))
    got: list[Any] = []
    while len(got) < 2:
        me.wait()
        got += me.due()
    assert got == [Note("a"), Note("b")]


def test_an_interval_repeats_until_it_is_cancelled(world: World) -> None:
    me, server, got = world.process, world.server, list[Any]()
    ref = server.send_interval(0.005, Note("tick"))
    while len(got) < 3:
        me.wait()
        got += me.due()
    left = server.cancel_timer(ref)
    assert left is not None and 0 <= left <= 0.005
    assert server.cancel_timer(ref) is None
    assert len(me.timers) == 0
    with pytest.raises(ValueError, match="more than 0"):
        server.send_interval(0, Note("tick"))


def test_a_suspended_worker_handles_only_system_messages_even_if_its_mailbox_is_full(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mailbox, "MAILBOX_BYTES_MAX", 250)
    me = world.process
    for ref, how in enumerate((MSGPACK, SYSTEM, MSGPACK), 1):
        world.deliver(CALL, ref=ref, how=how)
    me.wait()
    me.mailbox.suspend()
    world.deliver(CALL, ref=4, how=SYSTEM)
    me.wait()
    me.wait()
    assert [me.mailbox.get().ref for _ in range(2)] == [2, 4]
    assert not me.mailbox.has_next
    world.deliver(CALL, ref=5, how=SYSTEM)
    me.wait()
    me.mailbox.resume()
    assert kinds(me) == [(CALL, 5), (CALL, 1), (CALL, 3)]


@pytest.mark.parametrize("is_suspended", [False, True])
def test_the_mailroom_s_query_does_not_count_as_a_waiting_message(
    world: World, is_suspended: bool
) -> None:
    me = world.process
    if is_suspended:
        me.mailbox.suspend()
    me.receive(Envelope(CAST, "", "", 0, body=b"12345"))
    me.receive(Envelope(STALLED, "", "", 1, codec=SYSTEM))
    assert me.mailbox.waiting() == (1, 5 + mailbox.ENVELOPE_BYTES)


def test_infinite_timeouts(world: World) -> None:
    me = world.process
    world.server.send_after(math.inf, Note("never"))
    me.start_call("x", Add(1), math.inf, lambda reply, error: None)
    world.deliver(CAST, ref=9)
    me.wait()
    assert kinds(me) == [(CAST, 9)]
    assert len(me.timers) == 2


def test_shutdown_interrupts_a_call(world: World) -> None:
    world.send_control(Shutdown())
    with pytest.raises(ShutdownRequested):
        world.process.call("x", Add(1), 5.0)
    assert world.process.shutting_down


def test_a_worker_exits_when_its_node_has_exited(world: World) -> None:
    world.control.close()
    world.process.report(SignalsReceived(1))
    with pytest.raises(SystemExit):
        world.process.wait()


def test_the_backlog_is_reported_ahead_of_the_mailbox(world: World) -> None:
    world.process.outgoing.holds_messages = True
    world.process.mailbox.taken = 2
    world.process.receive(Envelope(CAST, PID, "<1.2@a>"))
    world.process.receive(Envelope(CAST, PID, "", 7, codec=SYSTEM))
    [answer] = map(decode_envelope, world.mail.receive())
    assert (answer.kind, answer.ref, answer.hops) == (BACKLOG, 7, 3)
    assert answer.ttl == mailbox.ENVELOPE_BYTES
