"""A Redis server on a Unix socket, which syncs its log before each reply."""

from __future__ import annotations

import os
import subprocess
from typing import Final

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from benchmarks.peers.meters import retry

SOCKET: Final = os.path.expanduser("~/redis.sock")


def start_redis() -> redis.Redis:
    """Returns a client once the server answers. The server ends with its sandbox."""
    command = ["redis-server", "--port", "0", "--unixsocket", SOCKET, "--save", ""]
    command += ["--appendonly", "yes", "--appendfsync", "always"]
    subprocess.Popen(command, stdin=subprocess.DEVNULL)
    # The client's own retries would sleep long after the server is ready.
    client = redis.Redis(unix_socket_path=SOCKET, retry=Retry(NoBackoff(), 0))
    retry(client.ping, (redis.ConnectionError,))
    return client
