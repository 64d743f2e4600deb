"""Kills a Redis whose append-only file is about to be rewritten. A node starts it again at once."""

from __future__ import annotations

import os
import random
import signal
import socket
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from statistics import median
from typing import Final

import otp
from benchmarks.durable.single import on_disk
from benchmarks.sizes.kills import REPLAY_S_MAX
from benchmarks.sizes.used_logs import state
from benchmarks.support import redis
from otp.testing import eventually

REWRITE_BYTES_MIN, REWRITE_FACTOR = 64 << 20, 2
"""The defaults of `auto-aof-rewrite-min-size` and `auto-aof-rewrite-percentage`."""
AGE: Final = 0.97
"""The file has this share of the changes between two rewrites."""
BATCH: Final = 5_000
POLL_S: Final = 0.002


def restart_s(keys: Sequence[str], kills: int) -> float:
    """Returns the median time from a kill to the next change."""
    times = []
    with on_disk() as folder:
        tree = otp.Supervisor("peer", children=[redis.server(folder)], max_restarts=kills)
        with otp.start(tree) as node:
            _change_when_ready(folder)
            _fill(folder, keys)
            for _ in range(kills):
                pid = next(row.pid for row in node.processes() if row.path.endswith("/redis"))
                began = time.perf_counter()
                os.kill(pid, signal.SIGKILL)
                _change_when_ready(folder)
                times.append(time.perf_counter() - began)
            if (found := _send(folder, b"DBSIZE\r\n")) != b":%d\r\n" % (len(keys) + 1):
                raise RuntimeError(f"redis: keys are missing after a kill: DBSIZE is {found!r}")
    return median(times)


def _fill(folder: Path, keys: Sequence[str]) -> None:
    # Automatic rewrites stay off until the first kill.
    _send(folder, b"CONFIG SET auto-aof-rewrite-percentage 0\r\nCONFIG SET appendfsync no\r\n")
    for start in range(0, len(keys), BATCH):
        _set(folder, keys[start : start + BATCH])
    _send(folder, b"BGREWRITEAOF\r\n")
    eventually(lambda: not _info(folder, b"aof_rewrite_in_progress"), within=REPLAY_S_MAX)
    base, chance = _info(folder, b"aof_base_size"), random.Random(0)
    used = base + AGE * (max(REWRITE_BYTES_MIN, REWRITE_FACTOR * base) - base)
    while _info(folder, b"aof_current_size") < used:
        _set(folder, chance.choices(keys, k=BATCH))
    _send(folder, b"CONFIG SET appendfsync always\r\nINCR ann\r\n")  # syncs the file


def _set(folder: Path, keys: Sequence[str]) -> None:
    value, command = state(1), b"*3\r\n$3\r\nSET\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n"
    commands = b"".join(command % (len(key), key.encode(), len(value), value) for key in keys)
    if (replies := _send(folder, commands)) != b"+OK\r\n" * len(keys):
        raise RuntimeError(f"redis: unexpected reply {replies[-200:]!r}")


def _info(folder: Path, name: bytes) -> int:
    return int(_send(folder, b"INFO persistence\r\n").partition(name + b":")[2].split()[0])


def _change_when_ready(folder: Path) -> None:
    deadline = time.monotonic() + REPLAY_S_MAX
    while time.monotonic() < deadline:
        with suppress(OSError):
            if _send(folder, b"INCR ann\r\n").startswith(b":"):  # otherwise it is still loading
                return
        time.sleep(POLL_S)
    raise RuntimeError(f"redis: no answer within {REPLAY_S_MAX:g} s")


def _send(folder: Path, commands: bytes) -> bytes:
    """Returns the replies, from a connection of their own."""
    with socket.socket(socket.AF_UNIX) as sock, sock.makefile("rb") as replies:
        sock.settimeout(REPLAY_S_MAX)
        sock.connect(str(folder / redis.SOCKET_FILE))
        sock.sendall(commands + b"QUIT\r\n")
        return replies.read().removesuffix(b"+OK\r\n")
