"""Copies bytes in both directions between a client and its server.

The fast way is splice(2), through a pipe that a flow borrows until its sink has taken everything.
If slow readers hold all pipes, a flow peeks at its source, and removes only what its sink takes.
Either way, the relay's own memory holds nothing for a slow reader.
"""

from __future__ import annotations

import fcntl
import os
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from otp.core.loop.reactor import Reactor, Timer
from otp.core.system.descriptors import wait_for

READ_BYTES = 256 * 1024
PIPES = 2
PIPE_BYTES = 512 * 1024
"""Larger pipes save system calls, but all pipes of a user share 64 MB by default."""
LINGER_SECONDS = 2.0
"""Once the server has ended its side, a client that is silent for this long is closed.

A connection pool notices the end only at its next request, and would keep the server awake.
"""
CHECK_SECONDS = 5.0
"""How often the relay checks whether a client has gone, while it does not read its socket."""

_BUFFER = memoryview(bytearray(READ_BYTES))
_PEEK = int(socket.MSG_PEEK)


def reset_on_close(sock: socket.socket) -> None:
    """Makes `close` abort the connection, and free its port at once."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


class Pipe(NamedTuple):
    """The descriptors of a pipe, in the order of `os.pipe`."""

    outlet: int
    inlet: int


def open_pipes() -> list[Pipe]:
    """Returns the pipes for all tunnels of a relay."""
    pipes = [Pipe(*os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)) for _ in range(PIPES)]
    for pipe in pipes:
        with suppress(OSError):  # a small pipe works too
            fcntl.fcntl(pipe.inlet, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
    return pipes


class _Flow:
    """One direction of a tunnel. It calls `on_change` when one of its flags has changed."""

    def __init__(
        self,
        source: socket.socket,
        sink: socket.socket,
        pipes: list[Pipe],
        on_change: Callable[[], None],
    ) -> None:
        self.source = source
        self.sink = sink
        self._on_change = on_change
        self._free_pipes = pipes
        self._pipe: Pipe | None = None
        self._in_pipe = 0
        # TCP can drop bytes without copying them a second time.
        self._drop = 0 if source.family == socket.AF_UNIX else int(socket.MSG_TRUNC)
        self.copied = 0
        self.is_blocked = False
        self.has_ended = False
        self.was_reset = False
        self.has_lost_sink = False

    def copy(self) -> None:
        """Passes on as much as the sink takes."""
        pipe = self._pipe or self._fill_pipe()
        if pipe is None:
            self._copy_without_pipe()
            return

        try:
            self._in_pipe -= os.splice(pipe.outlet, self.sink.fileno(), self._in_pipe)
        except BlockingIOError:
            pass
        except OSError:
            self.has_lost_sink = True

        if not self._in_pipe or self.has_lost_sink:
            self.return_pipe()
        self._report(is_blocked=self._in_pipe > 0)

    def _fill_pipe(self) -> Pipe | None:
        """Borrows a pipe, if one is free and the source has ordinary data for it."""
        if not self._free_pipes:
            return None
        try:
            self._in_pipe = os.splice(self.source.fileno(), self._free_pipes[-1].inlet, PIPE_BYTES)
        except OSError as error:
            self.was_reset = isinstance(error, ConnectionError | TimeoutError)

        if self._in_pipe:
            self.copied += self._in_pipe
            self._pipe = self._free_pipes.pop()
        return self._pipe

    def return_pipe(self) -> None:
        """Empties the borrowed pipe, since its next user is another client."""
        if self._pipe is not None:
            while self._in_pipe:
                self._in_pipe -= os.readv(self._pipe.outlet, [_BUFFER])
            self._free_pipes.append(self._pipe)
            self._pipe = None

    def _copy_without_pipe(self) -> None:
        try:
            size = self.source.recv_into(_BUFFER, READ_BYTES, _PEEK)
        except BlockingIOError:
            return
        except OSError:
            self.was_reset = True
            size = 0
        if not size:
            self.has_ended = True
            self._on_change()
            return

        try:
            sent = self.sink.send(_BUFFER[:size])
        except BlockingIOError:
            sent = 0
        except OSError:
            # The other direction may still have a reply, for a sender that reads only when done.
            self.has_lost_sink = True
            sent = size

        if sent:
            self.copied += sent
            try:
                self.source.recv_into(_BUFFER, sent, self._drop)
            except OSError:
                self.was_reset = True

        self._report(is_blocked=sent < size)

    def _report(self, *, is_blocked: bool) -> None:
        if is_blocked != self.is_blocked or self.has_lost_sink or self.was_reset:
            self.is_blocked = is_blocked
            self._on_change()


class Tunnel:
    """Joins two non-blocking sockets, and closes that of the server at the end.

    `on_end` then takes the client back. Its argument is true if the server has hung up before a
    single byte was exchanged, so that another process could still serve this client. All tunnels
    share the list of free `pipes`.
    """

    def __init__(
        self,
        reactor: Reactor,
        client: socket.socket,
        server: socket.socket,
        pipes: list[Pipe],
        on_end: Callable[[bool], None],
    ) -> None:
        self._reactor = reactor
        self._on_end = on_end
        self._request = _Flow(client, server, pipes, self._update)
        self._reply = _Flow(server, client, pipes, self._update)
        self._write_only: list[socket.socket] = []
        self._linger: Timer | None = None
        self._check: Timer | None = None
        self._update()

    def _update(self) -> None:
        request = self._request
        reply = self._reply
        if reply.has_ended and not (request.has_ended or request.copied or reply.copied):
            self._end(is_unused=True)
            return

        if request.was_reset or reply.was_reset:
            # An orderly close would make half a message look complete.
            reset_on_close(request.source)
            reset_on_close(reply.source)
            self._end()
            return

        if all(flow.has_ended or flow.has_lost_sink for flow in (request, reply)):
            self._end()
            return

        self._unwatch()
        self._watch(request, reply)
        self._watch(reply, request)
        if reply.has_ended and self._linger is None:
            self._end_after_silence()
        if (request.has_ended or request.is_blocked) and self._check is None:
            self._check = self._reactor.after(CHECK_SECONDS, self._check_client)

    def _check_client(self) -> None:
        """Tells a client that has gone from one that has only ended its side, and still listens.

        A Unix socket hangs up at once. TCP reports an error only after a keepalive probe.
        """
        self._check = None
        request = self._request
        if request.has_ended and wait_for(request.source.fileno(), 0):
            self._end()
            return

        # After a mere hang-up, the server is still owed the rest of the request.
        request.was_reset = bool(request.source.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
        self._update()

    def _watch(self, incoming: _Flow, outgoing: _Flow) -> None:
        """Watches the socket that one flow reads and the other writes. Passes on a half-close."""
        sock = incoming.source
        if outgoing.has_ended:
            with suppress(OSError):
                sock.shutdown(socket.SHUT_WR)

        # `Reactor.pause` would report a closed socket in every round, until its rest is copied.
        if not (incoming.has_ended or incoming.is_blocked):
            self._reactor.read(sock, incoming.copy)
            if outgoing.is_blocked:
                self._reactor.write(sock, outgoing.copy)
        elif outgoing.is_blocked:
            self._reactor.when_writable(sock, outgoing.copy)
            self._write_only.append(sock)

    def _unwatch(self) -> None:
        while self._write_only:
            self._reactor.when_writable(self._write_only.pop(), None)
        self._reactor.forget(self._request.source)
        self._reactor.forget(self._reply.source)

    def _end_after_silence(self, copied_before: int | None = None) -> None:
        copied = self._request.copied
        if copied == copied_before and not self._request.is_blocked:
            self._end()
        else:
            self._linger = self._reactor.after(
                LINGER_SECONDS, lambda: self._end_after_silence(copied)
            )

    def _end(self, *, is_unused: bool = False) -> None:
        for timer in (self._linger, self._check):
            if timer is not None:
                timer.cancel()
        self._unwatch()
        self._request.return_pipe()
        self._reply.return_pipe()
        self._reply.source.close()
        self._on_end(is_unused)
