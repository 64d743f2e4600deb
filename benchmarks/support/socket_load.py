"""Sends one request at a time on each of many connections, with little CPU for the client."""

from __future__ import annotations

import selectors
import socket
from collections.abc import Callable
from time import monotonic
from typing import Final

REPLY_S_MAX: Final = 10.0
READ_BYTES: Final = 1 << 18


def repeat_requests(
    socks: list[socket.socket],
    send: Callable[[socket.socket], float],
    is_complete: Callable[[socket.socket, bytes], bool],
    seconds: float,
) -> list[tuple[float, float]]:
    """Sends a request on each connection again and again, and closes the connections at the end.

    `send` returns when it has begun. `is_complete` gets all that has come since, and raises for an
    unexpected reply. Returns the times of sending and of the reply, for each request.
    """
    times: list[tuple[float, float]] = []
    end = monotonic() + seconds
    with selectors.DefaultSelector() as selector:
        for sock in socks:
            selector.register(sock, selectors.EVENT_READ)
        sent = {sock: send(sock) for sock in socks}
        received = dict.fromkeys(socks, b"")
        while sent:
            ready = selector.select(REPLY_S_MAX)
            if not ready:
                raise RuntimeError(f"no reply within {REPLY_S_MAX:g} s")
            for key, _ in ready:
                assert isinstance(key.fileobj, socket.socket)
                sock = key.fileobj
                received[sock] += sock.recv(READ_BYTES)
                if not is_complete(sock, received[sock]):
                    continue
                now = monotonic()
                times.append((sent[sock], now))
                if now < end:
                    sent[sock], received[sock] = send(sock), b""
                else:
                    selector.unregister(sock)
                    sock.close()
                    del sent[sock]
    return times
