"""The dashboard process, which the node starts for the option `web`.

It asks the node over the control socket and reads log files, as `otp top` does. If it hangs or
crashes, the node goes on.
"""

from __future__ import annotations

import socket
import sys
from collections.abc import Callable
from urllib.parse import urlsplit

import msgspec

from otp.core.tree import DashboardConfig

BACKLOG = 100
"""Connections that may wait until they are accepted."""


def start(control: socket.socket, payload: bytes) -> Callable[[], None]:
    """Opens the port, and returns the function that serves it. Raises OSError.

    The node is at the other end of `control`.
    """
    config = msgspec.msgpack.decode(payload, type=DashboardConfig)
    parts = urlsplit(config.url)
    assert parts.hostname is not None and parts.port is not None, "`spec.checks` has checked it"
    family = socket.AF_INET6 if ":" in parts.hostname else socket.AF_INET
    address = parts.hostname, parts.port
    try:
        listener = socket.create_server(address, family=family, backlog=BACKLOG)
    except OSError as error:
        raise OSError(
            f"cannot listen on {parts.netloc}: {error.strerror}; stop the program that uses the "
            "port, or choose another (web:)"
        ) from error

    # Connections inherit it. Else each answer on a kept connection waits 40 ms for the client.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def serve() -> None:
        # The import takes a second, and the tree does not start before this process has.
        from otp.web.site import run

        # Without the token: this line reaches log files and log services.
        text = f"dashboard: listening on {parts.netloc}; get its link with `otp top --web`"
        print(text, file=sys.stderr)
        run(config, listener, control)

    return serve
