"""Accepts clients, lets them wait until the server is ready, and stops the server after the last.

Requests to the node can take minutes, so they run in a thread. Only one runs at a time: a client
that arrives during a stop waits for the next process.
"""

from __future__ import annotations

import errno
import math
import os
import socket
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from otp.cli.on_demand.arguments import Address
from otp.cli.on_demand.server import Server, StartFailed, log
from otp.cli.on_demand.tunnel import Tunnel, open_pipes, reset_on_close
from otp.core.errors import OtpError
from otp.core.loop.reactor import Callback, Descriptor, Reactor, Timer
from otp.core.system.descriptors import is_its_own_peer

POLL_SECONDS = 0.02
"""How often waiting clients try again, and how long the node's word that all is ready counts."""
RETRY_SECONDS = 1.0
"""The pause before another attempt to stop the server, or to accept a client."""
FAILED_SECONDS = 5.0
"""After a failed start, clients are closed for this long. Otherwise each would start it again."""
EXIT_SECONDS = 0.2
"""The time for the node to notice the exit of a server that has hung up."""
KEEPALIVE_SECONDS = 60
"""A client whose machine has vanished must not keep the server running for ever."""


@dataclass(eq=False)
class _Client:
    """An accepted connection."""

    sock: socket.socket
    deadline: Timer | None = None
    attempt: socket.socket | None = None
    """Its connection to the server, until that is established."""
    obstacle: str = "it is not ready"
    dropped_by: frozenset[int] = frozenset()
    """The pids of a server that has hung up on it before the first byte."""


class Relay:
    """Serves one listening socket. `addresses` are those of the server, to be tried in order."""

    def __init__(
        self,
        reactor: Reactor,
        listener: socket.socket,
        server: Server,
        addresses: Sequence[Address],
        *,
        idle: float,
        timeout: float,
        connections_max: int,
    ) -> None:
        self._reactor = reactor
        self._listener = listener
        self._server = server
        self._addresses = addresses
        self._idle = idle
        self._timeout = timeout
        self._connections_max = connections_max

        self._pipes = open_pipes()
        self._clients: set[_Client] = set()
        self._waiting: dict[_Client, None] = {}  # in the order of arrival
        self._pids: frozenset[int] = frozenset()
        self._ready_until = -math.inf
        self._failed_until = -math.inf
        self._sleep_at = reactor.now() + idle
        self._needs_stop = True  # an earlier relay may have left the server running
        self._timer: Timer | None = None
        self._is_asking = False
        self._is_draining = False
        self._logged_at: dict[str, float] = {}

        self._answers: list[Callback] = []
        self._answered = os.eventfd(0)
        reactor.read(Descriptor(self._answered), self._take_answer)
        listener.setblocking(False)
        self._listen()
        self._advance()

    def drain(self) -> None:
        """Leaves new clients to the next relay, and stops the reactor after the last open one."""
        self._is_draining = True
        self._listen()
        self._advance()

    # ------------------------------------------------------------ clients

    def _listen(self) -> None:
        if self._is_draining or len(self._clients) >= self._connections_max:
            self._reactor.forget(self._listener)
        else:
            self._reactor.read(self._listener, self._accept)

    def _accept(self) -> None:
        try:
            sock, _ = self._listener.accept()
        except BlockingIOError, ConnectionError:  # another relay has it, or it has left
            return
        except OSError as error:
            self._log(f"cannot accept a client: {error.strerror}; trying again")
            self._reactor.forget(self._listener)
            self._reactor.after(RETRY_SECONDS, self._listen)
            return

        _configure(sock)
        client = _Client(sock)
        self._clients.add(client)
        if len(self._clients) == self._connections_max:
            self._log(f"reached --max-connections {self._connections_max}; new clients wait")
            self._listen()
        self._enqueue(client)

    def _enqueue(self, client: _Client) -> None:
        if client not in self._clients:  # its time ran out between two attempts
            return
        if client.deadline is None:
            client.deadline = self._reactor.after(self._timeout, partial(self._time_out, client))
        self._waiting[client] = None
        self._advance()

    def _time_out(self, client: _Client) -> None:
        waited = f"closed a client that waited {self._timeout:g} s for {self._server.path}"
        self._log(f"{waited}: {client.obstacle}; check its log, --to and --timeout")
        self._close(client)

    def _connect(self, client: _Client, index: int = 0) -> None:
        """Tries the addresses from `index` on. Nothing has been sent, so it is safe to repeat."""
        if index == len(self._addresses):
            self._reactor.after(POLL_SECONDS, partial(self._enqueue, client))
            return

        address = self._addresses[index]
        try:
            sock = client.attempt = socket.socket(_family(address))
            _configure(sock)
            code = sock.connect_ex(address)
        except OSError as error:
            code = error.errno or errno.EINVAL

        if code in (0, errno.EINPROGRESS):
            self._reactor.when_writable(sock, partial(self._join, client, sock, index))
        else:
            self._try_next(client, index, code)

    def _try_next(self, client: _Client, index: int, code: int) -> None:
        client.obstacle = f"cannot connect to it ({os.strerror(code)})"
        self._drop_attempt(client)
        self._connect(client, index + 1)

    def _join(self, client: _Client, sock: socket.socket, index: int) -> None:
        if code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            self._try_next(client, index, code)
            return
        if is_its_own_peer(sock):
            reset_on_close(sock)  # in TIME_WAIT, it would keep the server from binding its port
            self._try_next(client, index, errno.ECONNREFUSED)
            return

        self._reactor.when_writable(sock, None)
        client.attempt = None
        if client.deadline is not None:
            client.deadline.cancel()
            client.deadline = None

        self._server.is_on_trial = False
        on_end = partial(self._take_back, client, self._pids)
        Tunnel(self._reactor, client.sock, sock, self._pipes, on_end)

    def _take_back(self, client: _Client, pids: frozenset[int], is_unused: bool) -> None:
        """Gives a client one more chance, in case the server has crashed before serving it."""
        if is_unused and not client.dropped_by:
            client.dropped_by = pids
            self._reactor.after(EXIT_SECONDS, partial(self._enqueue, client))
        else:
            self._close(client)

    def _drop_attempt(self, client: _Client) -> None:
        if client.attempt is not None:
            self._reactor.when_writable(client.attempt, None)
            client.attempt.close()
            client.attempt = None

    def _close(self, client: _Client) -> None:
        if client.deadline is not None:
            client.deadline.cancel()
        self._drop_attempt(client)
        client.sock.close()
        self._clients.remove(client)
        self._waiting.pop(client, None)

        self._listen()
        if not self._clients:
            self._sleep_at = self._reactor.now() + self._idle
            self._advance()

    # ------------------------------------------------------------ the server

    def _advance(self) -> None:
        """Takes the next step for the waiting clients, or for a server without any clients."""
        now = self._reactor.now()
        if self._is_draining and not self._clients:
            self._reactor.stop()
        elif self._is_asking:
            return
        elif self._waiting:
            if now < self._failed_until:
                self._close_waiting()
            elif now < self._ready_until:
                self._admit_waiting()
            else:
                self._ask(self._wake)
        elif self._needs_stop and not self._clients:
            if now >= self._sleep_at:
                self._needs_stop = False
                self._ready_until = -math.inf
                self._ask(self._sleep)
            else:
                self._advance_after(self._sleep_at - now)

    def _advance_after(self, seconds: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._reactor.after(seconds, self._advance)

    def _admit_waiting(self) -> None:
        for client in list(self._waiting):
            del self._waiting[client]
            if client.dropped_by and client.dropped_by <= self._pids:  # it hung up on purpose
                self._close(client)
            else:
                self._connect(client)

    def _close_waiting(self) -> None:
        for client in list(self._waiting):
            self._close(client)

    def _ask(self, request: Callable[[], Callback]) -> None:
        """Runs `request` in a thread, and then the function that it returns in the reactor."""

        def run() -> None:
            try:
                self._answers.append(request())
            finally:  # without an answer, the relay crashes instead of hanging
                os.eventfd_write(self._answered, 1)

        self._is_asking = True
        threading.Thread(target=run, daemon=True).start()

    def _take_answer(self) -> None:
        os.eventfd_read(self._answered)
        self._is_asking = False
        self._answers.pop()()

    def _wake(self) -> Callback:
        try:
            return partial(self._on_woken, self._server.wake())
        except (OtpError, OSError) as error:
            is_stopped = False
            with suppress(OtpError, OSError):  # then the idle stop finds out
                is_stopped = self._server.release_if_stopped()
            return partial(self._on_failed_start, error, is_stopped)

    def _on_woken(self, pids: frozenset[int]) -> None:
        self._needs_stop = True
        if pids:
            self._pids = pids
            self._ready_until = self._reactor.now() + POLL_SECONDS
            self._admit_waiting()
        self._advance_after(POLL_SECONDS)

    def _on_failed_start(self, error: Exception, is_stopped: bool) -> None:
        self._needs_stop = not is_stopped  # a stop could only hit a later start by hand
        self._log(f"cannot start {self._server.path}: {error}")
        if isinstance(error, StartFailed):
            self._failed_until = self._reactor.now() + FAILED_SECONDS
        self._close_waiting()
        self._advance()

    def _sleep(self) -> Callback:
        try:
            if self._server.sleep():
                return self._advance
        except (OtpError, OSError) as error:
            return partial(self._sleep_later, error)
        return self._sleep_later

    def _sleep_later(self, error: Exception | None = None) -> None:
        if error is not None:
            self._log(f"cannot stop {self._server.path}: {error}; trying again")
        self._needs_stop = True
        self._sleep_at = self._reactor.now() + RETRY_SECONDS
        self._advance()

    def _log(self, text: str) -> None:
        """Writes a line, but not once for each client of a crowd."""
        now = self._reactor.now()
        recent = {line: at for line, at in self._logged_at.items() if now - at < FAILED_SECONDS}
        if text not in recent:
            recent[text] = now
            log(text)
        self._logged_at = recent


def _family(address: Address) -> socket.AddressFamily:
    if isinstance(address, str):
        return socket.AF_UNIX
    return socket.AF_INET6 if ":" in address[0] else socket.AF_INET


def _configure(sock: socket.socket) -> None:
    sock.setblocking(False)
    if sock.family != socket.AF_UNIX:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_SECONDS)
