"""Connects to a host by whichever of its addresses answers first, as curl does (RFC 8305).

`socket.create_connection` gives the whole time to the first address, so one silent address, such
as that of a broken IPv6 route, hides all others.
"""

from __future__ import annotations

import errno
import os
import selectors
import socket
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from itertools import zip_longest
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from http.client import HTTPConnection

    from otp.core.loop.reactor import Reactor

HEAD_START_SECONDS: Final = 0.25
"""How long one address of a host is tried alone, before the next one is tried as well."""
_NO_ROUTE: Final = (errno.ENETUNREACH, errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL)

Address = tuple[Any, ...]
"""A numeric address and a port, as `socket.connect` takes them."""


class Connected(NamedTuple):
    """A non-blocking socket, and the address that has accepted it."""

    sock: socket.socket
    address: Address


class Attempts:
    """The attempts to connect to one host within `seconds`. The caller passes the time as `now`.

    Call `advance` when `fileno` is readable, and at the time `due`. Without an event loop, call
    `wait` in between.
    """

    def __init__(self, addresses: Sequence[Address], seconds: float, now: float) -> None:
        self._untried = deque(_alternating(addresses))
        self._deadline = now + seconds
        # Even the last address gets half of the time.
        self._head_start = min(HEAD_START_SECONDS, seconds / 2 / len(self._untried))
        self._next_at = now
        self._running: dict[int, tuple[socket.socket, Address]] = {}
        self._errors: list[OSError] = []
        self._events = selectors.DefaultSelector()  # not `epoll` itself, which gevent removes

    @property
    def due(self) -> float:
        """The time of the next attempt, or else the end of all."""
        return self._next_at if self._untried else self._deadline

    def fileno(self) -> int:
        """Returns a descriptor that is readable when an attempt has ended."""
        return self._events.fileno()

    def wait(self, now: float) -> None:
        """Blocks until an attempt has ended, or until `due`."""
        self._events.select(max(0.0, self.due - now))

    def advance(self, now: float) -> Connected | None:
        """Returns the first connection, or None so far. Raises OSError if there will be none."""
        for key, _ in self._events.select(0):
            self._events.unregister(key.fd)
            sock, address = self._running.pop(key.fd)
            code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            if not code:
                return Connected(sock, address)
            sock.close()
            self._errors.append(OSError(code, os.strerror(code)))
            self._next_at = now

        while self._untried and now >= self._next_at:
            try:
                self._start(self._untried.popleft())
            except OSError as error:
                self._errors.append(error)
            else:
                self._next_at = now + self._head_start

        if not self._running:
            # Many machines have no IPv6 at all. The error of another address says more.
            raise min(self._errors, key=lambda error: error.errno in _NO_ROUTE)
        if now >= self._deadline:
            raise TimeoutError("timed out")
        return None

    def close(self) -> None:
        """Ends the attempts that are still running."""
        self._events.close()
        for sock, _ in self._running.values():
            sock.close()

    def _start(self, address: Address) -> None:
        sock = socket.socket(socket.AF_INET6 if _is_ipv6(address) else socket.AF_INET)
        try:
            sock.setblocking(False)
            with suppress(BlockingIOError):
                sock.connect(address)
            self._events.register(sock, selectors.EVENT_WRITE)
        except OSError:
            sock.close()
            raise
        self._running[sock.fileno()] = (sock, address)


def _is_ipv6(address: Address) -> bool:
    return ":" in address[0]


def _alternating(addresses: Sequence[Address]) -> list[Address]:
    """Orders the addresses so that IPv6 and IPv4 take turns. The first one stays first.

    A broken route usually silences a whole family, so the next attempt should use the other one.
    """
    family = _is_ipv6(addresses[0])
    same = [address for address in addresses if _is_ipv6(address) == family]
    others = [address for address in addresses if _is_ipv6(address) != family]
    return [address for pair in zip_longest(same, others) for address in pair if address]


def connect(host: str, port: int, seconds: float) -> socket.socket:
    """Returns a socket with the timeout `seconds`, which also limits connecting. Raises OSError."""
    found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    addresses = [address for *_, address in found]
    with closing(Attempts(addresses, seconds, time.monotonic())) as attempts:
        while (connected := attempts.advance(time.monotonic())) is None:
            attempts.wait(time.monotonic())
    connected.sock.settimeout(seconds)
    return connected.sock


async def connect_async(host: str, port: int, seconds: float) -> socket.socket:
    """Like `connect`, for asyncio. The socket is non-blocking."""
    import asyncio  # most callers never need it

    loop = asyncio.get_running_loop()
    async with asyncio.timeout(seconds):
        found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)

    addresses = [address for *_, address in found]
    ended = asyncio.Event()
    with closing(Attempts(addresses, seconds, loop.time())) as attempts:
        loop.add_reader(attempts, ended.set)
        try:
            while (connected := attempts.advance(loop.time())) is None:
                ended.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(attempts.due):
                        await ended.wait()
        finally:
            loop.remove_reader(attempts)
    return connected.sock


class Connecting:
    """Like `connect`, for a `Reactor`. It calls `done` once, but never from the constructor."""

    def __init__(
        self,
        reactor: Reactor,
        addresses: Sequence[Address],
        seconds: float,
        done: Callable[[Connected | OSError], None],
    ) -> None:
        self._reactor = reactor
        self._done = done
        self._attempts = Attempts(addresses, seconds, reactor.now())
        self._timer = reactor.after(0, self._advance)
        self._is_over = False
        reactor.read(self._attempts, self._advance)

    def cancel(self) -> None:
        """Ends all attempts without a call of `done`."""
        if not self._is_over:
            self._is_over = True
            self._timer.cancel()
            self._reactor.forget(self._attempts)
            self._attempts.close()

    def _advance(self) -> None:
        now = self._reactor.now()
        result: Connected | OSError | None
        try:
            result = self._attempts.advance(now)
        except OSError as error:
            result = error

        if result is None:
            self._timer.cancel()
            self._timer = self._reactor.after(self._attempts.due - now, self._advance)
        else:
            self.cancel()
            self._done(result)


def by_any_address[Http: "HTTPConnection"](connection: Http) -> Http:
    """Makes a connection of `http.client` use `connect`. It must have a timeout."""

    def create_connection(address: Address, seconds: float, *_: object) -> socket.socket:
        host, port = address
        return connect(host, port, seconds)

    connection._create_connection = create_connection  # type: ignore[attr-defined]
    return connection
