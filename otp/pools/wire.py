"""The frames on the socket between the program and a worker."""

import socket
import struct

HEAD = struct.Struct("<BIQ")
"""Begins a frame: its kind, a number, and the length of its body."""

# ---------------------------------------------------------------- to a worker

CALL = 0
"""A pickle of a function, its arguments and its keywords."""
CHUNK = 1
"""A pickle of a function, its items, and whether to unpack them. Each item gets a result."""
WHOLE = 2
"""The same for `Pool.map`, which one failure fails as a whole. Its answer is one list."""
BUFFER = 3
"""A large buffer of the next call's pickle."""
STOP = 4
SETUP = 5
"""The first frame for a worker that is no fork: a pickle of its `Setup`."""

# ---------------------------------------------------------------- to the program

VALUE = 6
"""Answers a call with a pickle. As in ERROR and LAST, the number is its time in microseconds."""
ERROR = 7
"""Answers a call with the bytes of `errors.pack`."""
PART = 8
"""Results of a chunk that no longer fit the shared memory."""
LAST = 9
"""Answers a CHUNK with its remaining results."""
SKIPPED = 10
"""The worker has dropped a call, since the program has taken its ticket."""
READY = 11
NOT_READY = 12
"""The start has failed. The body is that of an ERROR."""
EXITING = 13
"""The worker exits unasked, as after `sys.exit` or Ctrl-C. The body is the text of the former."""

SMALL_BYTES_MAX = 32 * 1024
"""Frames up to this size are joined and copied. Larger ones get system calls of their own."""
READ_BYTES = 64 * 1024
NO_SIGPIPE: int = getattr(socket, "MSG_NOSIGNAL", 0)
"""A flag for `send`: a program that has restored SIGPIPE must survive a dead worker."""

type Body = bytes | bytearray
type Frame = tuple[int, int, Body]


class Reader:
    """Cuts a stream into frames. A frame that its sender has not finished never comes out."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._rest = b""
        self._large: Frame | None = None
        """A frame whose body is read straight into its own buffer."""
        self._missing = memoryview(b"")

    def read(self) -> list[Frame]:
        """Reads once, and returns the frames that are now whole. Raises EOFError and OSError."""
        if self._large is not None:
            return self._read_large(self._large)

        data = self._socket.recv(READ_BYTES)
        if not data:
            raise EOFError
        data = self._rest + data

        frames: list[Frame] = []
        at = 0
        size = len(data)
        while size - at >= HEAD.size:
            kind, number, length = HEAD.unpack_from(data, at)
            start = at + HEAD.size
            if start + length <= size:
                at = start + length
                frames.append((kind, number, data[start:at]))
                continue
            if length > SMALL_BYTES_MAX:
                body = bytearray(length)
                body[: size - start] = data[start:]
                self._large = kind, number, body
                self._missing = memoryview(body)[size - start :]
                at = size
            break
        self._rest = data[at:]
        return frames

    def _read_large(self, frame: Frame) -> list[Frame]:
        size = self._socket.recv_into(self._missing)
        if not size:
            raise EOFError
        self._missing = self._missing[size:]
        if self._missing:
            return []
        self._large = None
        self._missing = memoryview(b"")
        return [frame]
