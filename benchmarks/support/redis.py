"""Redis on a disk, as a comparison for durable actors.

The client uses a raw socket, so that it takes little CPU from Redis.
"""

from __future__ import annotations

import shutil
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from time import monotonic, sleep
from typing import Final

import otp
from benchmarks.support.socket_load import READ_BYTES, REPLY_S_MAX

START_S_MAX: Final = 20.0
POLL_S: Final = 0.05
SOCKET_FILE: Final = "redis.sock"


def installed() -> bool:
    """Whether this machine has a Redis server."""
    return shutil.which("redis-server") is not None


def server(folder: Path) -> otp.ChildSpec:
    """A server that syncs its log in `folder` before each reply, and has its socket there."""
    address = str(folder / SOCKET_FILE)
    command = ["redis-server", "--port", "0", "--unixsocket", address, "--dir", str(folder)]
    command += ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
    command += ["--logfile", "/dev/null"]
    # Under a node, the server also ends if this program is killed.
    return otp.ChildSpec("redis", command=command, shutdown="brutal_kill")


@contextmanager
def redis_on_disk(folder: Path) -> Iterator[Callable[[], None]]:
    """Starts a `server`, and ends it afterwards.

    Yields a function that adds 1 to a key, and waits for the reply.
    """
    address = str(folder / SOCKET_FILE)
    with (
        otp.start(otp.Supervisor("peer", children=[server(folder)])),
        socket.socket(socket.AF_UNIX) as sock,
    ):

        def change() -> None:
            sock.sendall(b"*3\r\n$6\r\nINCRBY\r\n$3\r\nann\r\n$1\r\n1\r\n")
            if not (reply := sock.recv(READ_BYTES)).startswith(b":"):
                raise RuntimeError(f"redis: unexpected reply {reply[:200]!r}")

        deadline = monotonic() + START_S_MAX
        while sock.connect_ex(address):
            if monotonic() > deadline:
                raise RuntimeError(f"redis: no server within {START_S_MAX:g} s")
            sleep(POLL_S)
        sock.settimeout(REPLY_S_MAX)
        yield change
