"""Serves one person on any system. `server` guards against slow clients, but needs Linux."""

from __future__ import annotations

import asyncio
import socket

import uvicorn

from otp.web.hosting import Application, server_config

STOP_SECONDS_MAX = 3


def serve_plainly(application: Application, listener: socket.socket) -> None:
    """Serves on an open socket until Ctrl-C."""
    # Connections inherit this. Without it, the text that refuses a large file would wait behind
    # its headers, and be lost when the connection closes.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    config = server_config(application, connections_max=None, stop_seconds=STOP_SECONDS_MAX)
    # The default loop of Windows prints a traceback if a browser resets its connection.
    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
        runner.run(uvicorn.Server(config).serve([listener]))
