"""Finds the connections of a process that loaded 0.7.0, and was then upgraded on disk.

Its first received handle imports today's `sent_handles`, but its clients and actors are still the
old ones. Those offer no lookup, so this module reads their private attributes, which can no longer
change. It is never used with today's classes.

Delete in 0.11.0, with the branches that use it.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

LISTINGS_MAX = 10
"""How often the clients are listed, if other threads keep adding some."""


def find_in_thread(kind: type, path: str) -> Any:
    """Stands in for `client.find_in_thread`."""
    for client in _clients(kind):
        if hasattr(client._local, "channel") and client.locate() == path:
            return client
    return None


def find_in_loop(kind: type, path: str, loop: object) -> Any:
    """Stands in for `async_client.find_in_loop`."""
    for client in _clients(kind):
        if client._loop is loop and client.locate() == path:
            return client
    return None


def event_loop(server: Any) -> object:
    """Stands in for `gen_server.event_loop`."""
    try:
        return server._otp_scheduler._loop
    except AttributeError:  # it is no actor, or has no `async def`
        return None


def _clients(kind: type) -> list[Any]:
    from otp.client.client import forked  # an actor needs no client for its own node

    for _ in range(LISTINGS_MAX):
        with suppress(RuntimeError):  # the set has changed its size
            return [client for client in forked if type(client) is kind]
    raise RuntimeError("otp was upgraded on disk, and cannot find its connection; restart")
