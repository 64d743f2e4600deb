"""Floors: the time that the operating system needs for the same work, without otp.

Machines differ, so most targets are a ratio to a floor from the same run. `python -m
benchmarks.support.floors` prints all floors. The functions fork, so call them before
starting threads.
"""

from __future__ import annotations

import gc
import multiprocessing
import os
import select
import selectors
import shutil
import signal
import socket
import tempfile
import traceback
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from hashlib import sha256
from multiprocessing.connection import Connection
from struct import Struct
from time import perf_counter
from typing import Final

import lmdb
import msgspec

from benchmarks.report import Results, percentile, run

RAM: Final = "/dev/shm"
FOLLOWERS: Final = 4
ACKS_NEEDED: Final = 2  # and the writer's own copy: three of five
CONNECTIONS_MAX: Final = 8  # of the client; they share the commands in flight
COMMANDS_MAX: Final = (
    400_000  # encoded before the run, about 90 MB; a run ends early without more commands
)
PAYLOAD_BYTES: Final = 130
READ_BYTES: Final = 1 << 18
MAP_BYTES: Final = 1 << 30  # of each copy; address space, not memory
FREE_BYTES_MIN: Final = 1 << 30  # five copies of all commands
REPLY_S_MAX: Final = 10.0

_LENGTH: Final = Struct("<I")
_POSITION: Final = Struct("<Q")
_ANSWER: Final = Struct("<I16s")


# ---------------------------------------------------------------- processes


def _fork(body: Callable[[], None]) -> int:
    """Runs `body` in a child process and returns its pid."""
    pid = os.fork()
    if pid:
        return pid
    try:
        body()
        os._exit(0)
    except BaseException:
        traceback.print_exc()
        os._exit(1)


def fork_and_byte(times: int = 200) -> float:
    """Median milliseconds from a fork to a byte from the child."""
    durations: list[float] = []
    for _ in range(times):
        reading, writing = os.pipe()
        start = perf_counter()
        pid = os.fork()
        if pid == 0:
            os.write(writing, b"x")
            os._exit(0)
        os.read(reading, 1)
        durations.append(perf_counter() - start)
        os.waitpid(pid, 0)
        os.close(reading)
        os.close(writing)
    return percentile(durations, 0.5) * 1e3


def _echo(connection: Connection) -> None:
    while (message := connection.recv()) is not None:
        connection.send(message)


def pipe_ping_pong(times: int = 10_000) -> float:
    """Median microseconds of a round trip over multiprocessing.Pipe, with pickle."""
    here, there = multiprocessing.Pipe()
    pid = _fork(lambda: _echo(there))
    there.close()
    durations: list[float] = []
    for i in range(times):
        start = perf_counter()
        here.send(("add", i))
        here.recv()
        durations.append(perf_counter() - start)
    here.send(None)
    os.waitpid(pid, 0)
    here.close()
    return percentile(durations, 0.5) * 1e6


# ---------------------------------------------------------------- the replicated write path


class BallotCommand(msgspec.Struct, array_like=True):
    """A command with a ballot, about 180 bytes."""

    id: bytes
    kind: str
    voter: str
    choice: int
    payload: bytes


class WritePath(msgspec.Struct, frozen=True):
    """The floor of one election: commands per second, and the time of a command."""

    inflight: int
    ops_s: int
    p50_ms: float
    p99_ms: float
    commands: int


def _frame(body: bytes) -> bytes:
    return _LENGTH.pack(len(body)) + body


def _take_frames(buffer: bytearray) -> list[bytes]:
    """Removes and returns the complete frames."""
    frames: list[bytes] = []
    at, end = 0, len(buffer)
    while end - at >= _LENGTH.size:
        (size,) = _LENGTH.unpack_from(buffer, at)
        if end - at - _LENGTH.size < size:
            break
        at += _LENGTH.size
        frames.append(bytes(buffer[at : at + size]))
        at += size
    del buffer[:at]
    return frames


class _Copy:
    """The log of one copy: LMDB in RAM, with one transaction per read."""

    def __init__(self, folder: str) -> None:
        self._log = lmdb.open(folder, map_size=MAP_BYTES, sync=False, metasync=False, lock=False)

    def append(self, first: int, batches: list[bytes]) -> None:
        with self._log.begin(write=True) as transaction:
            for position, batch in enumerate(batches, first):
                transaction.put(position.to_bytes(8, "big"), batch, append=True)


def read_log(folder: str) -> list[bytes]:
    """Returns the entries in the log of a copy of an election, as they are stored."""
    with lmdb.open(folder, max_dbs=2, readonly=True, lock=False) as env, env.begin() as transaction:
        log = env.open_db(b"log", transaction, create=False)
        return [bytes(value) for _, value in transaction.cursor(log)]


def append_through_socket(entries: list[bytes]) -> float:
    """Seconds to send log entries to another process, which appends them to an empty log."""
    data = b"".join(map(_frame, entries))
    ours, theirs = socket.socketpair()
    with tempfile.TemporaryDirectory(prefix="ballot-floor-", dir=RAM) as folder, ours:
        pid = _fork(partial(_follow, theirs, folder))
        theirs.close()
        start, sent, stored = perf_counter(), 0, 0
        while stored < len(entries):
            if sent < len(data):
                sent += ours.send(data[sent : sent + READ_BYTES])
            if sent == len(data) or select.select([ours], [], [], 0)[0]:
                positions = ours.recv(READ_BYTES)  # it has whole ones, since they are short
                (stored,) = _POSITION.unpack_from(positions, len(positions) - _POSITION.size)
        seconds = perf_counter() - start
        ours.shutdown(socket.SHUT_WR)
        os.waitpid(pid, 0)
    return seconds


def _follow(writer: socket.socket, folder: str) -> None:
    """Stores and acknowledges batches until the writer closes the connection."""
    copy, buffer, stored = _Copy(folder), bytearray(), 0
    while data := writer.recv(READ_BYTES):
        buffer += data
        batches = _take_frames(buffer)
        if batches:
            copy.append(stored + 1, batches)
            stored += len(batches)
            writer.sendall(_POSITION.pack(stored))


class _Writer:
    """Appends commands in batches, sends them to the followers, and replies after two acks."""

    def __init__(self, listener: socket.socket, followers: list[socket.socket], log: str) -> None:
        self._copy = _Copy(log)
        self._followers = followers
        self._acked = dict.fromkeys(followers, 0)
        self._waiting: deque[list[tuple[socket.socket, bytes]]] = deque()
        self._position = self._committed = 0
        self._head = bytes(32)
        self._seen: dict[bytes, int] = {}
        self._buffers: dict[socket.socket, bytearray] = {}
        self._arrived: list[tuple[socket.socket, bytes]] = []
        self._decode = msgspec.msgpack.Decoder(BallotCommand).decode
        self._encode = msgspec.msgpack.Encoder().encode
        self._selector = selectors.DefaultSelector()
        self._selector.register(listener, selectors.EVENT_READ, self._accept)
        for follower in followers:
            self._watch(follower, self._acknowledged)

    def serve(self) -> None:
        """Runs until the process is killed."""
        while True:
            for key, _ in self._selector.select():
                key.data(key.fileobj)
            if self._arrived:
                self._record()

    def _watch(self, sock: socket.socket, ready: Callable[[socket.socket], None]) -> None:
        self._buffers[sock] = bytearray()
        self._selector.register(sock, selectors.EVENT_READ, ready)

    def _accept(self, listener: socket.socket) -> None:
        self._watch(listener.accept()[0], self._read)

    def _read(self, client: socket.socket) -> None:
        data = client.recv(READ_BYTES)
        if not data:
            self._selector.unregister(client)
            return
        buffer = self._buffers[client]
        buffer += data
        self._arrived.extend((client, frame) for frame in _take_frames(buffer))

    def _record(self) -> None:
        """Makes one batch of all received commands: hashes, appends and sends it."""
        events: list[tuple[BallotCommand, bytes]] = []
        senders: list[tuple[socket.socket, bytes]] = []
        head = self._head
        for client, frame in self._arrived:
            command = self._decode(frame)
            if command.id in self._seen:
                raise ValueError("write path: duplicate command")
            self._seen[command.id] = self._position
            head = sha256(head + frame).digest()
            events.append((command, head))
            senders.append((client, command.id))
        self._head, self._arrived = head, []
        batch = self._encode(events)
        self._position += 1
        self._copy.append(self._position, [batch])
        self._waiting.append(senders)
        framed = _frame(batch)
        for follower in self._followers:
            follower.sendall(framed)

    def _acknowledged(self, follower: socket.socket) -> None:
        buffer = self._buffers[follower]
        buffer += follower.recv(READ_BYTES)
        whole = len(buffer) // _POSITION.size * _POSITION.size
        if whole:
            (self._acked[follower],) = _POSITION.unpack_from(buffer, whole - _POSITION.size)
            del buffer[:whole]
            self._commit(sorted(self._acked.values())[-ACKS_NEEDED])

    def _commit(self, upto: int) -> None:
        """Replies to the commands of all batches up to this position."""
        answers: dict[socket.socket, list[bytes]] = {}
        for _ in range(upto - self._committed):
            for client, command_id in self._waiting.popleft():
                answers.setdefault(client, []).append(_ANSWER.pack(16, command_id))
        self._committed = upto
        for client, parts in answers.items():
            client.sendall(b"".join(parts))


class _Client:
    """Keeps `inflight` commands in flight and measures the time of each."""

    def __init__(self, address: str, inflight: int, commands: list[bytes]) -> None:
        self._commands = commands
        self._sent = 0
        self.latencies_s: list[float] = []
        self._selector = selectors.DefaultSelector()
        self._pending: dict[socket.socket, deque[float]] = {}
        self._partial: dict[socket.socket, int] = {}
        connections = min(CONNECTIONS_MAX, inflight)
        for i in range(connections):
            sock = socket.socket(socket.AF_UNIX)
            sock.connect(address)
            self._selector.register(sock, selectors.EVENT_READ)
            self._pending[sock], self._partial[sock] = deque(), 0
            self._send(sock, inflight // connections + (i < inflight % connections))

    def run(self, seconds: float) -> float:
        """Runs for `seconds` or until all commands are sent; returns the elapsed seconds."""
        start = perf_counter()
        end = start + seconds
        while perf_counter() < end and self._sent < len(self._commands):
            ready = self._selector.select(REPLY_S_MAX)
            if not ready:
                raise RuntimeError(f"write path: no reply within {REPLY_S_MAX:g} s")
            try:
                for key, _ in ready:
                    assert isinstance(key.fileobj, socket.socket)
                    self._send(key.fileobj, self._receive(key.fileobj))
            except OSError as error:
                raise RuntimeError(f"write path: the writer exited ({error})") from error
        return perf_counter() - start

    def close(self) -> None:
        for sock in self._pending:
            sock.close()
        self._selector.close()

    def _send(self, sock: socket.socket, count: int) -> None:
        part = self._commands[self._sent : self._sent + count]
        self._sent += len(part)
        now = perf_counter()
        self._pending[sock].extend([now] * len(part))
        sock.sendall(b"".join(part))

    def _receive(self, sock: socket.socket) -> int:
        data = sock.recv(READ_BYTES)
        if not data:
            raise ConnectionResetError("end of file")
        now = perf_counter()
        whole, self._partial[sock] = divmod(self._partial[sock] + len(data), _ANSWER.size)
        pending = self._pending[sock]
        self.latencies_s.extend([now - pending.popleft() for _ in range(whole)])
        return whole


def _commands(count: int) -> list[bytes]:
    payload, encode = b"x" * PAYLOAD_BYTES, msgspec.msgpack.Encoder().encode
    return [
        _frame(encode(BallotCommand(b"%016d" % i, "cast", f"voter-{i:010}", i % 7, payload)))
        for i in range(count)
    ]


@contextmanager
def _five_copies(folder: str) -> Iterator[str]:
    """Runs a writer and four followers; yields the writer's address."""
    address = os.path.join(folder, "writer")
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(address)
    listener.listen(CONNECTIONS_MAX)
    pids: list[int] = []
    followers: list[socket.socket] = []
    try:
        for i in range(FOLLOWERS):
            ours, theirs = socket.socketpair()
            pids.append(_fork(partial(_follow, theirs, os.path.join(folder, f"f{i}"))))
            theirs.close()
            followers.append(ours)
        pids.append(_fork(lambda: _Writer(listener, followers, os.path.join(folder, "w")).serve()))
        yield address
    finally:
        for pid in reversed(pids):
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
        for sock in (*followers, listener):
            sock.close()


def write_path(inflight: int, seconds: float = 2.0) -> WritePath:
    """Measures a client, a writer and four followers on Unix sockets.

    The writer decodes each command and hashes it into a chain. It stores all received commands in
    one LMDB transaction and sends them to each follower in one frame. It replies when two followers
    have stored them. There are no mailrooms, election rules or recovery.
    """
    free = shutil.disk_usage(RAM).free
    if free < FREE_BYTES_MIN:
        raise RuntimeError(
            f"write path: {RAM} has {free >> 20} MiB free, but the five copies need "
            f"{FREE_BYTES_MIN >> 20} MiB; enlarge it (docker: --shm-size)"
        )
    commands = _commands(COMMANDS_MAX)
    with tempfile.TemporaryDirectory(prefix="ballot-floor-", dir=RAM) as folder:
        gc.collect()
        gc.freeze()  # a garbage collection in a child would copy all commands
        try:
            with _five_copies(folder) as address:
                client = _Client(address, inflight, commands)
                elapsed = client.run(seconds)
                client.close()
        finally:
            gc.unfreeze()
    done = client.latencies_s
    p50, p99 = (round(percentile(done, share) * 1e3, 3) for share in (0.5, 0.99))
    return WritePath(inflight, round(len(done) / elapsed), p50, p99, len(done))


def measure(_: bool) -> Results:
    """Measures all floors once."""
    figures = {
        "fork_and_byte_p50_ms": round(fork_and_byte(), 3),
        "pipe_ping_pong_p50_us": round(pipe_ping_pong(), 1),
        "write_path": [write_path(inflight) for inflight in (1, 256)],
    }
    return figures, []


def main() -> None:
    """Measure and print."""
    run("floors", __doc__, measure)


if __name__ == "__main__":
    main()
