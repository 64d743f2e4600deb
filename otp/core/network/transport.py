"""Sends frames over non-blocking sockets.

A frame is a length of 4 bytes, big-endian, and then so many bytes. This format is that of
`multiprocessing.connection`, so its `Client` can connect to a mailroom.

The body of a large message is in a file in memory (see `large`). Its frame has the length `~n`, a
negative number, and comes with the descriptor of the file. Reading descriptors makes each read
slower (measured: a call, 12 %), so the reader asks for one only after a negative length. But a
plain read that went on into the frame would lose the descriptor. So the sender also attaches it to
the last byte of the length. The kernel ends a read after data with a descriptor, so the next read
begins with the frame.

Files for other than large messages need an agreement, since they cannot cross the network. A local
client sends `_ANY_FILES` after the hello of its mailroom, as does the opener of a local lane. If
such a file cannot be sent after all, zeros replace its frame, and the message follows without it.
The file of each shared value precedes its message in a frame of its own, so a reader never needs
more than one free descriptor.
"""

from __future__ import annotations

import array  # noqa: F401 - `send_fds` imports it late, when no descriptor may be free
import contextlib
import errno
import os
import socket
import struct
from collections import deque
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import msgspec

if TYPE_CHECKING:
    from otp.core.protocol.frames import Control
from otp.core.large import (
    FULL_WEIGHT_BYTES,
    SHARED_FILES_MAX,
    LargeFrame,
    LargeLoad,
    MemoryFile,
    Sizes,
    large_sizes,
    weight,
)
from otp.core.loop.containment import OUT_OF_RESOURCES
from otp.core.loop.reactor import Reactor, require_intact
from otp.core.pickled import to_plain_frame
from otp.core.system.file_budget import is_near_limit, spare_descriptor
from otp.core.system.linux import unread_bytes

FRAME_BYTES_MAX = 64 * 1024 * 1024
"""The longest frame. A connection that announces a longer one is closed."""
CONTROL_FRAME_BYTES_MAX = FRAME_BYTES_MAX + 1024 * 1024
"""The same between a node and its own processes, where one frame may contain another."""
READ_BYTES = 32 * 1024
"""The size of one read. Larger reads make a pipeline of processes slower (measured: 256 KiB, 20 %),
since its stages then wait for each other."""
JOIN_BYTES = 256 * 1024
"""Queued frames are joined up to this size for one write."""
FDS_MAX = 8
"""The most file descriptors that come with one frame."""

_LENGTH = struct.Struct("!i")
_pack, _length = _LENGTH.pack, _LENGTH.unpack_from
_LENGTH_BYTES = _LENGTH.size
_ANY_FILES = b"\x80otp"
"""Stands in the place of a length. No frame is that long."""
_SHARED = b"shared"
"""The frame for the file of a shared value."""
with contextlib.suppress(AttributeError):  # other systems import this module, but never connect
    _FDS_SPACE = socket.CMSG_SPACE(FDS_MAX * 4)
    # Plain numbers, since operations on the constants of `socket` are slow.
    _CLOEXEC = int(socket.MSG_CMSG_CLOEXEC)
    _FDS_LOST = int(socket.MSG_CTRUNC)
LOST_FDS = -1
"""Stands for all descriptors of a frame, if the receiver had too many open files to take them."""
_SENT_BYTES_MIN = 512
"""The kernel needs more than this for each part of a stream, however short."""


class ProtocolError(ConnectionError):
    """The other side violated the protocol. The connection must be closed."""


def with_length(frame: bytes) -> bytes:
    """Returns the frame with its length in front, as it is sent."""
    return _pack(len(frame)) + frame


class _Transfer:
    """A placeholder for a queued frame's file descriptor, which is only opened for sending."""

    __slots__ = ("frame", "opened")

    def __init__(self, frame: LargeFrame) -> None:
        self.frame = frame
        self.opened: MemoryFile | None = None


_Chunk = tuple[bytes | memoryview, tuple[int, ...] | _Transfer]


class FrameSocket:
    """Sends and receives frames, and file descriptors with them, on a non-blocking stream socket.

    `send()` only queues a frame; `flush()` writes. `waiting` is the number of queued bytes, which
    the owner must limit. `drained` is True if the last `receive()` found no more data.

    With `fds`, the descriptors that arrive are in the queue `fds`. With `large`, the other side may
    send large messages; each is a `LargeFrame`. With `any_files`, it is known to accept files for
    other messages too.
    """

    marks_lost_fds = False
    """Whether the owner expects `LOST_FDS`. Otherwise, lost descriptors end the connection."""

    def __init__(
        self,
        sock: socket.socket,
        *,
        fds: bool = False,
        large: bool = False,
        any_files: bool = False,
        frame_bytes_max: int = FRAME_BYTES_MAX,
    ) -> None:
        sock.setblocking(False)
        self.sock = sock
        self.fds: deque[int] = deque()
        self.frame_bytes_max = frame_bytes_max
        self.waiting = 0
        self.drained = False
        self._fds_expected = fds
        self._takes_large = large
        self._in = self.buffer = bytearray()
        """Hot paths test whether `buffer` is empty, which is faster than the property
        `buffered`."""
        self._sends_any_files = any_files
        self._spare = spare_descriptor() if large else None
        self._shared: list[MemoryFile] = []  # those of the next message
        self._unread_sizes: deque[tuple[int, Sizes]] = deque()  # with `_flushed` at their ends
        self._large_load = LargeLoad()
        self._out: deque[_Chunk] = deque()
        self._flushed = 0
        # For each queued long frame: `_flushed` at its end, and its length minus its weight.
        self._discounts: deque[tuple[int, int]] = deque()
        self._discount = 0  # their sum

    def fileno(self) -> int:
        return self.sock.fileno()

    def agree_on_files(self) -> None:
        """Lets both sides send files for any message. The connection must be new or idle."""
        self._sends_any_files = True
        with contextlib.suppress(OSError):  # the next read or write reports a lost connection
            self.sock.send(_ANY_FILES)

    def receive(self, most: int | None = None) -> list[bytes]:
        """Returns the frames that have arrived, at most `most`; the next call returns the others.

        Raises EOFError if the connection is closed, ProtocolError for a frame that is too long.
        """
        try:
            if self._fds_expected:
                data = self._read_with_fds()
            else:
                data = self.sock.recv(self._read_size() if self._in else READ_BYTES)
        except OSError as error:
            require_intact(error)
            self.drained = True
            return self._split(most) if self._in else []
        self.drained = False
        if data:
            # The most frequent case, a single complete frame, needs no buffer.
            size = len(data) - _LENGTH_BYTES
            if 0 <= size <= self.frame_bytes_max and not self._in and _length(data)[0] == size:
                return [data[_LENGTH_BYTES:]]
            self._in += data
            return self._split(most)
        # First return what was sent before the connection was closed.
        if frames := self._split(most):
            return frames
        raise EOFError("closed by the other side")

    def _read_size(self) -> int:
        """Returns how much to read, so that the rest of a long frame takes few reads."""
        if len(self._in) < _LENGTH_BYTES:
            return READ_BYTES
        missing: int = _LENGTH_BYTES + _length(self._in)[0] - len(self._in)
        return max(READ_BYTES, min(missing, JOIN_BYTES, self.frame_bytes_max))

    def _read_with_fds(self) -> bytes:
        size = READ_BYTES
        if self._spare is not None:
            self._spare.make_room(self.fileno())
            size = min(size, ~_length(self._in)[0] or 1)  # later files belong to other frames
        # Without CLOEXEC, programs that this process starts would inherit descriptors.
        data, ancillary, flags, _ = self.sock.recvmsg(size, _FDS_SPACE, _CLOEXEC)
        if ancillary or flags & _FDS_LOST:
            try:
                self.fds.extend(_fds_in(ancillary, flags))
            except EOFError:
                if not self.marks_lost_fds:
                    raise
                self.fds.append(LOST_FDS)
        if self._takes_large:
            self._fds_expected = False
        return data

    @property
    def buffered(self) -> bool:
        """Whether data was read that `receive` has not returned. epoll does not report it."""
        return bool(self._in)

    def accept_fds(self) -> None:
        """Keeps the descriptors that arrive from now on, as with `fds`."""
        self._fds_expected = True

    @property
    def is_within_large(self) -> bool:
        """Whether a large message has partly arrived, so that no other reader could continue."""
        return bool(self.fds or self._shared) or self._fds_expected

    @property
    def unread(self) -> bytes:
        """The beginning of an incomplete frame, and all else that the next reader must know."""
        return (_ANY_FILES if self._sends_any_files else b"") + self._in

    @unread.setter
    def unread(self, data: bytes) -> None:
        self._in[:] = data

    def _split(self, most: int | None) -> list[bytes]:
        frames: list[bytes] = []
        buffer, offset, end = self._in, 0, len(self._in)
        while end - offset >= _LENGTH_BYTES and len(frames) != most:
            (length,) = _LENGTH.unpack_from(buffer, offset)
            if is_large := length < 0 and self._takes_large:
                if buffer.startswith(_ANY_FILES, offset):
                    self._sends_any_files = True
                    offset += _LENGTH_BYTES
                    continue
                if end - offset == _LENGTH_BYTES and not self.fds:
                    self._fds_expected = True
                    break
                length = ~length
            if not 0 <= length <= self.frame_bytes_max:
                raise ProtocolError(
                    f"received a frame of {length} bytes, the limit is {self.frame_bytes_max}"
                )
            if end - offset - _LENGTH_BYTES < length:
                break
            offset += _LENGTH_BYTES
            frame = bytes(buffer[offset : offset + length])
            if not is_large:
                frames.append(frame)
            elif self.fds or not frame.startswith(b"\0"):  # else its sender has withdrawn it
                frames += self._with_file(frame)
            offset += length
        if offset:
            del buffer[:offset]
        return frames

    def _with_file(self, frame: bytes) -> list[LargeFrame]:
        """Takes the file of a frame. Returns the message if that is complete now."""
        if len(self.fds) != 1:
            raise ProtocolError(f"received a large message with {len(self.fds)} files")
        try:
            if frame == _SHARED:
                self._shared.append(MemoryFile.received_shared(self.fds.popleft()))
                if len(self._shared) > SHARED_FILES_MAX:
                    raise ValueError(f"received more than {SHARED_FILES_MAX} shared values")
                return []
            file = MemoryFile.received(self.fds.popleft(), self._shared)
            self._shared.clear()
            return [LargeFrame(frame, file)]
        except (ValueError, OSError) as error:
            raise ProtocolError(str(error)) from error
        finally:
            if self._spare is not None:
                self._spare.restore()

    @property
    def written(self) -> int:
        """The bytes that have left the queue. `written + waiting` is the place of its end."""
        return self._flushed

    def load_with(self, frame: bytes) -> int:
        """Returns how full the queue would be with this frame, for comparison with its limit.

        Where large messages pass, frames count by their `weight`.
        """
        if not self._takes_large:
            return self.waiting + len(frame)
        load = self.waiting + weight(frame)
        if self._discounts:
            end, discount = self._discounts[0]  # this frame may be partly written
            load += max(0, discount - (end - self._flushed)) - self._discount
        return load

    def _note_weight(self, length: int, frame: bytes) -> None:
        """Notes that the last `length` bytes in the queue count as this frame."""
        if self._takes_large:
            discount = length - weight(frame)
            self._discounts.append((self._flushed + self.waiting, discount))
            self._discount += discount

    def large_waiting(self) -> LargeLoad:
        """Returns the load of the large messages that the other side has not read yet.

        The kernel does not count shared memory as sent data. This may count messages that were read
        already, if shorter ones after them were not.
        """
        if self._unread_sizes:
            unread = unread_bytes(self.fileno())
            sizes = self._unread_sizes
            most = len(self._out) + unread // _SENT_BYTES_MIN
            while sizes and (len(sizes) > most or sizes[0][0] <= self._flushed - unread):
                self._large_load.remove(sizes.popleft()[1])
        return self._large_load

    def send(self, frame: bytes, fds: Sequence[int] = ()) -> None:
        """Queues a frame. It duplicates the descriptors, so the caller still has to close its own.

        Raises ValueError for a frame that is too long.
        """
        if len(frame) > self.frame_bytes_max:
            raise ValueError(f"a frame of {len(frame)} bytes, the limit is {self.frame_bytes_max}")
        if isinstance(frame, LargeFrame):
            self._send_large(frame)
            return
        copies = self._duplicate(fds) if fds else ()
        data = _pack(len(frame)) + frame
        self.waiting += len(data)
        self._out.append((data, copies))
        if len(frame) > FULL_WEIGHT_BYTES:
            self._note_weight(len(frame), frame)

    def _send_large(self, frame: LargeFrame) -> None:
        file = frame.file
        if not self._sends_any_files and (file.shared or not file.is_large):
            self.send(to_plain_frame(frame))
            return
        for part in (*(LargeFrame(_SHARED, shared) for shared in file.shared), frame):
            length = _pack(~len(part))
            transfer = _Transfer(part)
            self._out += [(length[:-1], ()), (length[-1:], transfer), (part, transfer)]
            self.waiting += len(length) + len(part)
        self._note_weight(len(frame), frame)
        if sizes := large_sizes(frame):
            self.large_waiting().add(sizes)
            self._unread_sizes.append((self._flushed + self.waiting, sizes))

    def _duplicate(self, fds: Sequence[int]) -> tuple[int, ...]:
        """Duplicates descriptors. If too many are open, it first sends those that wait here."""
        copies: list[int] = []
        try:
            copies.extend(map(os.dup, fds))
        except OSError:
            for fd in copies:
                os.close(fd)
            waiting = self.waiting
            with contextlib.suppress(EOFError):
                self.flush()
            if self.waiting == waiting:
                raise
            return self._duplicate(fds)
        return tuple(copies)

    def send_now(self, frame: bytes) -> None:
        """Writes a frame immediately if possible; otherwise queues it. A file is always queued.

        Raises ValueError for a frame that is too long, EOFError if the connection is closed.
        """
        if self._out or len(frame) > self.frame_bytes_max or type(frame) is not bytes:
            if type(frame) is LargeFrame and not self._out:
                self._check_open()
            self.send(frame)
            return
        data: bytes | memoryview = _pack(len(frame)) + frame
        try:
            sent = self.sock.send(data)
        except BlockingIOError:
            sent = 0
        except OSError as error:
            raise EOFError(str(error)) from error
        if sent < len(data):
            self._out.append((memoryview(data)[sent:], ()))
            self.waiting += len(data) - sent
            if len(frame) > FULL_WEIGHT_BYTES:
                self._note_weight(len(frame), frame)

    def _check_open(self) -> None:
        """Raises EOFError while no part of a message is written, so that a retry is safe."""
        try:
            self.sock.send(b"")
        except OSError as error:
            raise EOFError(str(error)) from error

    def flush(self) -> bool:
        """Writes queued frames; returns True if all are written. Raises EOFError if closed."""
        out = self._out
        if not out:
            return True
        try:
            while out:
                chunk, fds = out[0] if len(out) == 1 else self._next_chunk()
                if not fds:
                    sent = self.sock.send(chunk)
                elif isinstance(fds, _Transfer):
                    if not (sent := self._send_file(chunk, fds)):
                        continue
                else:
                    sent = socket.send_fds(self.sock, [chunk], list(fds))
                    for fd in fds:
                        os.close(fd)
                self.waiting -= sent
                self._flushed += sent
                while self._discounts and self._discounts[0][0] <= self._flushed:
                    self._discount -= self._discounts.popleft()[1]
                if sent < len(chunk):
                    out[0] = (memoryview(chunk)[sent:], ())
                else:
                    out.popleft()
        except OSError as error:
            require_intact(error)
            return False
        return True

    def _send_file(self, chunk: bytes | memoryview, transfer: _Transfer) -> int:
        """Writes the first chunk, which needs a file. Returns 0 if it has replaced the chunk."""
        file = transfer.frame.file
        is_needed = file.is_needed or bool(file.identity)
        try:
            if transfer.opened is None:
                if is_needed and file.fd < 0 and self._spare is not None:
                    self._spare.make_room(self.fileno())
                transfer.opened = file.with_descriptor()
            sent = socket.send_fds(self.sock, [chunk], [transfer.opened.fd])
        except OSError as error:
            if is_near_limit(self.fileno()):
                transfer.opened = None
            if is_needed or isinstance(error, BlockingIOError | ConnectionError):
                raise
            self._withdraw(transfer)
            return 0
        else:
            if chunk is transfer.frame:
                transfer.opened = None
            return sent
        finally:
            if self._spare is not None:
                self._spare.restore()

    def _withdraw(self, transfer: _Transfer) -> None:
        """Sends the first queued message inline, because its file could not be sent.

        The length that announces a file may already be written. So the frame is filled with zeros,
        which the reader skips, and the whole message follows as an ordinary frame.
        """
        frame = transfer.frame
        plain = with_length(to_plain_frame(frame))
        rest_of_length = b""
        if self._out[0][0] is not frame:
            rest_of_length = bytes(self._out.popleft()[0])
        self._out[0] = (rest_of_length + bytes(len(frame)) + plain, ())
        self.waiting += len(plain)
        self._flushed -= len(plain)  # so the ends of all queued frames stay the same
        end, discount = self._discounts[0]
        self._discounts[0] = (end, discount + len(plain))
        self._discount += len(plain)

    def _next_chunk(self) -> _Chunk:
        """Joins small frames at the head of the queue, up to one with descriptors.

        So the report of an exit and the restart that follows arrive together. The last byte of the
        length of a large message stays alone: if a read got only a part of the data that comes with
        a descriptor, the next read would not end after the rest.
        """
        out = self._out
        if out[0][1] or len(out[0][0]) >= JOIN_BYTES:
            return out[0]
        parts: list[bytes | memoryview] = []
        fds: tuple[int, ...] | _Transfer = ()
        size = 0
        while out and not fds and size < JOIN_BYTES and not (out[0][1] and len(out[0][0]) == 1):
            part, fds = out.popleft()
            parts.append(part)
            size += len(part)
        out.appendleft((b"".join(parts), fds))
        return out[0]

    def close(self) -> None:
        """Closes the socket, and all descriptors that were not sent or not taken from `fds`."""
        for _, fds in self._out:
            for fd in () if isinstance(fds, _Transfer) else fds:
                os.close(fd)
        for fd in self.fds:
            os.close(fd)
        self.fds.clear()
        self._out.clear()
        self._shared.clear()
        self._discounts.clear()
        self._discount = 0
        self._spare = None
        self.waiting = 0
        self.sock.close()


def receive_fds(sock: socket.socket, size: int) -> tuple[bytes, list[int]]:
    """Reads bytes and the descriptors that come with them. Raises EOFError if some were lost."""
    data, ancillary, flags, _ = sock.recvmsg(size, _FDS_SPACE, _CLOEXEC)
    return data, _fds_in(ancillary, flags)


def _fds_in(ancillary: list[tuple[int, int, bytes]], flags: int) -> list[int]:
    fds: list[int] = []
    for level, kind, payload in ancillary:
        if level == socket.SOL_SOCKET and kind == socket.SCM_RIGHTS:
            fds.extend(struct.unpack(f"{len(payload) // 4}i", payload))
    if flags & _FDS_LOST:
        for fd in fds:
            os.close(fd)
        raise EOFError("file descriptors were lost: too many open files")
    return fds


def listen(address: str, backlog: int) -> socket.socket:
    """Opens a listening TCP socket at "host:port". Raises OSError, with the address."""
    from otp.core.text import split_host_port  # most processes never need it

    host, port = split_host_port(address)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_STREAM)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        sock.bind((host, port))
        sock.listen(backlog)
    except OSError as error:
        sock.close()
        raise OSError(
            f"cannot listen on {address}: {error.strerror}; "
            "stop the program that uses the port, or choose another one (listen:)"
        ) from error
    return sock


ACCEPT_MAX = 64
"""Connections accepted in one round of the event loop."""
ACCEPT_FDS = 16
"""How many descriptors must be free for a new connection: clients must not prevent restarts."""
ACCEPT_PAUSE_SECONDS = 0.1
"""How long no connection is accepted after the process ran out of descriptors or memory."""


def accept_connections(
    reactor: Reactor, listener: socket.socket, accepted: Callable[[socket.socket, Any], None]
) -> None:
    """Calls `accepted` with each new connection and its address, until the listener is closed."""
    import resource  # most processes accept no connections

    listener.setblocking(False)

    def check_reserve() -> None:
        os.close(lowest := os.dup(listener.fileno()))
        limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        if limit >= 0 and lowest >= limit - ACCEPT_FDS:
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

    def accept() -> None:
        for _ in range(ACCEPT_MAX):
            try:
                check_reserve()
                sock, address = listener.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno in OUT_OF_RESOURCES:
                    # The connection stays in the backlog, so epoll would report it without end.
                    reactor.forget(listener)
                    reactor.after(ACCEPT_PAUSE_SECONDS, resume)
                    return
                continue  # the client closed this connection before it was accepted
            accepted(sock, address)

    def resume() -> None:
        if listener.fileno() >= 0:
            reactor.read(listener, accept)

    resume()


def _peer_credentials(sock: socket.socket) -> tuple[int, ...]:
    """Returns pid, user id and group id."""
    credentials = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    return struct.unpack("3i", credentials)


def peer_uid(sock: socket.socket) -> int:
    """Returns the user id of the process at the other end of a Unix socket."""
    return _peer_credentials(sock)[1]


def peer_pid(sock: socket.socket) -> int:
    """Returns the pid of the other end in this PID namespace, or 0 if it is not visible here."""
    return _peer_credentials(sock)[0]


def is_same_user(sock: socket.socket) -> bool:
    """Returns whether the process at the other end runs as this user or as root."""
    return peer_uid(sock) in (os.getuid(), 0)


def check_server(sock: socket.socket) -> None:
    """Raises PermissionError if another user runs the server, since a reply may be a pickle."""
    if not is_same_user(sock):
        text = f"the server there runs as user {peer_uid(sock)}, not as you"
        raise PermissionError(errno.EPERM, text)


class NodeConnection:
    """A process's connection to its node, which calls `handle` with each message.

    It stops the event loop when the node exits.
    """

    def __init__(
        self,
        reactor: Reactor,
        control: socket.socket,
        decode: Callable[[bytes], Any],
        handle: Callable[[Any], None],
    ) -> None:
        self._reactor, self._decode, self._handle = reactor, decode, handle
        self._channel = FrameSocket(control, fds=True, frame_bytes_max=CONTROL_FRAME_BYTES_MAX)
        self.fds = self._channel.fds
        """The received descriptors in their order. `handle` must take those of its message."""
        reactor.read(self._channel, self.receive)

    @property
    def waiting(self) -> int:
        """The number of bytes that have not been written yet."""
        return self._channel.waiting

    def send(self, message: Control, fds: tuple[int, ...] = ()) -> None:
        """Sends a message at the end of this round of the event loop."""
        self._channel.send(msgspec.msgpack.encode(message), fds)
        self._reactor.at_end_of_round(self.flush)

    def flush(self) -> None:
        """Writes as much as possible now, and the rest later."""
        try:
            done = self._channel.flush()
        except EOFError:
            self._reactor.stop()
            return
        self._reactor.write(self._channel, None if done else self.flush)

    def receive(self) -> None:
        """Handles all messages that have arrived."""
        try:
            # A read stops after data that came with descriptors, so there may be more.
            self._channel.drained = False
            while not self._channel.drained:
                for frame in self._channel.receive():
                    self._handle(self._decode(frame))
        except EOFError:
            self._reactor.stop()
