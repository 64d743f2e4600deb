"""Finds or opens this process's blocking connection to a node, for code that owns no client."""

from __future__ import annotations

from functools import lru_cache

from otp.client import client
from otp.client.client import Client

CLIENTS_MAX = 64
"""How many clients of each kind a process keeps for nodes to which it had no connection."""


def client_for(socket: str) -> Client:
    """Returns a client of the mailroom with this socket. The caller must not close it.

    It prefers this thread's connection: on another one, a call could overtake earlier casts.
    """
    return client.find_in_thread(socket) or _open(socket).client


class _CacheEntry:
    """Closes its client when the cache drops it, even if a handle still refers to that client."""

    def __init__(self, socket: str) -> None:
        self.client = Client(socket)

    def __del__(self) -> None:
        self.client.close()


@lru_cache(CLIENTS_MAX)
def _open(socket: str) -> _CacheEntry:
    return _CacheEntry(socket)
