from __future__ import annotations

import asyncio
import contextlib
import ctypes
import math
import os
import select
import socket
import threading
import time
from collections.abc import Callable, Iterator
from multiprocessing.connection import wait
from pathlib import Path

import pytest

import otp
from otp.client import client as client_module
from otp.client.client import Client
from otp.client.nodes.run_dir import socket_in
from otp.core import codec
from otp.core.codec import decode_envelope, dump_reply, encode, to_failure
from otp.core.errors import CallTimeout, Disconnected, NotRunning, Overloaded, ServerDown
from otp.core.messages import KILLED
from otp.core.network.transport import FrameSocket
from otp.core.protocol.frames import (
    CALL,
    CAST,
    ERROR,
    HELLO,
    INFO,
    MSGPACK,
    REPLY,
    Envelope,
    Failure,
)
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX

PID = "<1.c1@fake>"


class Ask(otp.Request[int], frozen=True):
    n: int = 0


class Say(otp.Message, frozen=True):
    text: str


class FakeMailroom:
    """Accepts clients and answers each frame with `answer`, in one thread per client."""

    def __init__(self, path: Path, answer: Callable[[Envelope], list[Envelope] | None]) -> None:
        self.path = str(path)
        self.answer = answer
        self.received: list[Envelope] = []
        self.accepted: list[socket.socket] = []
        self.hello = True
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._listener.bind(self.path)
        self._listener.listen()
        self._threads = [threading.Thread(target=self._accept)]
        self._threads[0].start()

    def _accept(self) -> None:
        while True:
            try:
                sock, _ = self._listener.accept()
            except OSError:
                return
            self.accepted.append(sock)
            if self.hello:
                thread = threading.Thread(target=self._serve, args=(FrameSocket(sock, large=True),))
                self._threads.append(thread)
                thread.start()

    def _serve(self, frames: FrameSocket) -> None:
        self._send(frames, Envelope(HELLO, PID, "fake", 0, 0, 0, MSGPACK, "", b""))
        while True:
            wait([frames])
            try:
                arrived = frames.receive()
            except EOFError, OSError, ValueError:
                frames.close()
                return
            for frame in arrived:
                self.received.append(decode_envelope(frame))
                answers = self.answer(self.received[-1])
                if answers is None:
                    frames.sock.shutdown(socket.SHUT_RDWR)
                    continue
                for envelope in answers:
                    self._send(frames, envelope)

    @staticmethod
    def _send(frames: FrameSocket, envelope: Envelope) -> None:
        frames.send(encode(envelope))
        with contextlib.suppress(EOFError):  # the client has closed the connection
            while not frames.flush():
                writable = select.poll()
                writable.register(frames, select.POLLOUT)
                writable.poll()

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self._threads[0].join()
        for sock in self.accepted:
            with contextlib.suppress(OSError):  # its thread may just have closed it
                sock.shutdown(socket.SHUT_RDWR)
        for thread in self._threads[1:]:
            thread.join()
        for sock in self.accepted:
            sock.close()


def reply(to: Envelope, value: int, ref: int | None = None) -> Envelope:
    how, body = dump_reply(Ask, value)
    return Envelope(REPLY, to.frm, to.to, to.ref if ref is None else ref, 0, 0, how, "", body)


def error(to: Envelope, failure: Failure) -> Envelope:
    return Envelope(ERROR, to.frm, to.to, to.ref, 0, 0, MSGPACK, "", encode(failure))


@pytest.fixture
def mailroom(tmp_path: Path) -> Iterator[FakeMailroom]:
    fake = FakeMailroom(tmp_path / "m", lambda envelope: [reply(envelope, 7)])
    yield fake
    fake.close()


@pytest.fixture
def client(mailroom: FakeMailroom) -> Iterator[Client]:
    made = Client(mailroom.path)
    yield made
    made.close()


def test_a_call_returns_the_reply(client: Client, mailroom: FakeMailroom) -> None:
    assert client.call("counter", Ask(3), timeout=2.5) == 7
    (asked,) = mailroom.received
    assert (asked.kind, asked.to, asked.frm, asked.ttl) == (CALL, "counter", PID, 2500)


def test_cast_and_send_do_not_wait(client: Client, mailroom: FakeMailroom) -> None:
    client.cast("counter", Say("a"))
    client.send(otp.Via("elections", "7"), Say("b"))
    eventually(lambda: len(mailroom.received) == 2)
    assert [(e.kind, e.to) for e in mailroom.received] == [
        (CAST, "counter"),
        (INFO, "via:elections:7"),
    ]


def test_a_late_reply_after_a_timeout_is_skipped(client: Client, mailroom: FakeMailroom) -> None:
    client.cast("counter", Say("a"))  # connects, which can take longer than the first call has
    eventually(lambda: mailroom.received)
    mailroom.answer = lambda call: [] if call.ref == 1 else [reply(call, 1, ref=1), reply(call, 2)]
    with pytest.raises(CallTimeout, match=r"call Ask to counter: no reply within 0.05 s"):
        client.call("counter", Ask(1), timeout=0.05)
    assert client.call("counter", Ask(2)) == 2


def test_an_infinite_timeout(client: Client, mailroom: FakeMailroom) -> None:
    for seconds in (math.inf, 1e30, 1e10):
        assert client.call("counter", Ask(), timeout=seconds) == 7
    with pytest.raises(ValueError, match="NaN"):
        client.call("counter", Ask(), timeout=math.nan)
    mailroom.answer = lambda envelope: []
    for seconds in (0, -1, 1e-9):  # 0 in a frame would be no limit
        with pytest.raises(CallTimeout):
            client.call("counter", Ask(), timeout=seconds)
    eventually(lambda: len(mailroom.received) == 6)
    assert [envelope.ttl for envelope in mailroom.received[-3:]] == [1, 1, 1]


def test_errors_of_the_mailroom_are_raised(client: Client, mailroom: FakeMailroom) -> None:
    mailroom.answer = lambda envelope: [error(envelope, Failure("serverdown", "", KILLED))]
    with pytest.raises(ServerDown, match="killed") as raised:
        client.call("counter", Ask())
    assert raised.value.reason == KILLED


def test_an_eof_error_of_the_server_is_not_a_lost_connection(
    client: Client, mailroom: FakeMailroom
) -> None:
    mailroom.answer = lambda envelope: [error(envelope, to_failure(EOFError("no more")))]
    with pytest.raises(EOFError, match="no more"):
        client.call("counter", Ask())


def test_a_call_fails_when_the_connection_is_lost_and_the_next_one_reconnects(
    client: Client, mailroom: FakeMailroom
) -> None:
    mailroom.answer = lambda envelope: None
    with pytest.raises(Disconnected, match=r"call Ask to counter: connection lost"):
        client.call("counter", Ask())
    mailroom.answer = lambda envelope: [reply(envelope, 7)]
    assert client.call("counter", Ask()) == 7
    assert len(mailroom.accepted) == 2


def test_a_connection_closed_between_calls_is_replaced(
    client: Client, mailroom: FakeMailroom
) -> None:
    assert client.call("counter", Ask()) == 7
    mailroom.accepted[0].shutdown(socket.SHUT_RDWR)
    client.cast("counter", Say("it arrives"))
    eventually(lambda: len(mailroom.received) == 2)


def test_each_thread_has_a_connection(client: Client, mailroom: FakeMailroom) -> None:
    results: list[int] = []
    for _ in range(5):
        thread = threading.Thread(target=lambda: results.append(client.call("counter", Ask())))
        thread.start()
        thread.join()
    assert results == [7] * 5
    client.call("counter", Ask())
    assert len(mailroom.accepted) == 6
    eventually(lambda: [s.fileno() < 0 for s in mailroom.accepted].count(True) == 5)


def test_a_native_thread_keeps_its_connection_between_callbacks(client, mailroom) -> None:
    libc = ctypes.CDLL(None)
    key = ctypes.c_uint()
    results = []

    @ctypes.CFUNCTYPE(None, ctypes.c_void_p)
    def callback(is_last):
        results.append(client.call("counter", Ask()))
        if not is_last:  # the key's destructor is a second callback, with a new thread state
            libc.pthread_setspecific(key, ctypes.c_void_p(1))

    libc.pthread_key_create(ctypes.byref(key), callback)
    for _ in range(3):
        thread = ctypes.c_void_p()
        libc.pthread_create(ctypes.byref(thread), None, callback, None)
        libc.pthread_join(thread, None)
    libc.pthread_key_delete(key)
    assert results == [7] * 6
    assert len(mailroom.accepted) == 3
    eventually(lambda: not any(caller.may_have_successor for caller in client._channels.values()))
    client.call("counter", Ask())
    eventually(lambda: [s.fileno() < 0 for s in mailroom.accepted].count(True) == 3)


def test_many_threads_at_a_time(client: Client, mailroom: FakeMailroom) -> None:
    mailroom.answer = lambda envelope: [reply(envelope, envelope.ref)]
    results: list[list[int]] = []

    def work() -> None:
        results.append([client.call("counter", Ask()) for _ in range(50)])

    threads = [threading.Thread(target=work) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert results == [list(range(1, 51))] * 8


def test_no_node_is_running(tmp_path: Path) -> None:
    with pytest.raises(NotRunning, match="No such file"):
        Client(str(tmp_path / "nobody")).call("counter", Ask())
    with socket.socket(socket.AF_UNIX) as unused:
        unused.bind(str(tmp_path / "dead"))
    with pytest.raises(NotRunning, match="refused"):
        Client(str(tmp_path / "dead")).cast("counter", Say(""))


def test_the_timeout_of_a_call_includes_a_new_connection(
    client: Client, mailroom: FakeMailroom
) -> None:
    """A frozen mailroom accepts connections, but sends no hello."""
    mailroom.hello = False
    start = time.monotonic()
    with pytest.raises(CallTimeout, match="no reply within"):
        client.call("counter", Ask(), timeout=0.05)
    with pytest.raises(CallTimeout, match="no reply within"):
        client.lane("counter", timeout=0.05)
    assert time.monotonic() - start < client_module.CONNECT_SECONDS_MAX


def test_the_mailroom_of_a_killed_node_gets_no_messages(
    client: Client, mailroom: FakeMailroom
) -> None:
    client.exit_reason = lambda: "killed by signal 9"
    with pytest.raises(NotRunning, match="has exited: killed by signal 9"):
        client.cast("counter", Say("too late"))

    async def cast() -> None:
        async with otp.AsyncClient(mailroom.path) as client:
            client.exit_reason = lambda: "killed by signal 9"
            await client.cast("counter", Say("too late"))

    with pytest.raises(NotRunning, match="has exited: killed by signal 9"):
        asyncio.run(cast())
    assert not mailroom.received


def test_another_program_accepts_the_connection(
    client: Client, mailroom: FakeMailroom, monkeypatch: pytest.MonkeyPatch
) -> None:
    mailroom.hello = False
    monkeypatch.setattr(client_module, "CONNECT_SECONDS_MAX", 0.05)
    with pytest.raises(NotRunning, match="no handshake from a mailroom"):
        client.cast("counter", Ask())
    monkeypatch.setattr(client_module, "CONNECT_SECONDS_MAX", 5.0)

    def hang_up() -> None:
        eventually(lambda: len(mailroom.accepted) == 2)
        mailroom.accepted[1].shutdown(socket.SHUT_RDWR)

    closer = threading.Thread(target=hang_up)
    closer.start()
    with pytest.raises(NotRunning, match="closed the connection during the handshake"):
        client.call("counter", Ask())
    closer.join()


def test_sending_times_out_if_the_mailroom_does_not_read(
    client: Client, mailroom: FakeMailroom, monkeypatch: pytest.MonkeyPatch
) -> None:
    stopped = threading.Event()
    mailroom.answer = lambda envelope: [] if stopped.wait() else None
    monkeypatch.setattr(client_module, "SEND_SECONDS_MAX", 0.05)
    large = Say("x" * 4_000_000)
    client.cast("counter", Say("the last that it reads"))
    client._local.channel.frames._sends_any_files = False  # a file would not fill the socket
    try:
        eventually(lambda: len(mailroom.received) == 1)
        with pytest.raises(Overloaded, match=r"cast Say to counter.*has read nothing for 0.05 s"):
            client.cast("counter", large)
        client.cast("counter", Say("on a new connection"))
        eventually(lambda: len(mailroom.received) == 2)
        with pytest.raises(CallTimeout):
            client.call("counter", ["x" * 8_000_000], timeout=0.05)
    finally:
        stopped.set()


def test_close_ends_all_connections(client: Client, mailroom: FakeMailroom) -> None:
    client.call("counter", Ask())
    client.close()
    eventually(lambda: mailroom.accepted[0].fileno() < 0)
    client.close()
    assert client.call("counter", Ask()) == 7


def test_close_wakes_up_a_waiting_thread(client: Client, mailroom: FakeMailroom) -> None:
    mailroom.answer = lambda envelope: []
    ended: list[BaseException] = []

    def wait() -> None:
        with pytest.raises(Disconnected) as raised:
            client.call("counter", Ask(), timeout=60)
        ended.append(raised.value)

    waiting = threading.Thread(target=wait, daemon=True)
    waiting.start()
    eventually(lambda: len(mailroom.received) == 1)
    client.close()
    waiting.join(SECONDS_MAX)
    assert ended


def test_each_object_is_reset_after_a_fork(monkeypatch: pytest.MonkeyPatch) -> None:
    """Another thread may have been creating one of them, so that it raises."""
    reset = []

    class Incomplete:
        def after_fork(self) -> None:
            reset.append(self)
            raise AttributeError

    objects = [Incomplete() for _ in range(3)]
    monkeypatch.setattr(client_module, "forked", objects)
    with pytest.raises(AttributeError):
        client_module._after_fork()
    assert set(reset) == set(objects)


def test_an_answer_is_a_reply_or_an_error() -> None:
    asked = Envelope(CALL, "counter", PID, 1, 0, 0, MSGPACK, "", b"")
    assert codec.load_answer(Ask(), "counter", reply(asked, 4)) == 4
    with pytest.raises(Overloaded, match=r"call Ask to counter.*8 MiB"):
        codec.load_answer(Ask(), "counter", error(asked, Failure("overloaded", "8 MiB")))


def test_socket_paths() -> None:
    assert socket_in("/run/x", "control.sock") == os.path.join("/run/x", "control.sock")
