"""Connects a handle that has come from another process, as an argument or a result.

The handle names its node by the socket of the mailroom, since the receiver may belong to another
node, as the workers of an executor do. It gets a connection only when it is used: it may be loaded
before its worker runs, or only be passed on. That connection is one that the receiver has, or
could open itself, so a handle brings no rights along.

Clients and asyncio are imported on demand, since a worker needs neither for its own node.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from functools import cache, lru_cache, partial
from typing import Any

from otp.core.messages import Address
from otp.worker import gen_server, process_end
from otp.worker.handles import Arrival, Handle, own_socket

CLIENTS_MAX = 64
"""How many clients of each kind a process keeps for nodes to which it had no connection."""


def arrive(
    socket: str, awaits: bool, direct: bool, cls: type, to: Address, timeout: float | None
) -> Handle:
    """Returns the handle that `Handle._otp_reduce` has described."""

    def find() -> Any:
        is_own = socket == own_socket() and not process_end.is_forked_again
        server = gen_server.running if is_own else None
        if awaits:
            ref = _awaiting_ref(socket, server)
        elif server is None:
            ref = _client(socket).ref
        else:
            ref = partial(gen_server.GenServer.ref, server)  # a server may have its own `ref`
        return ref(cls, to, timeout=timeout, direct=direct)

    # A blocking handle keeps its connection, so that its messages stay in order. The connection
    # of an asyncio handle depends on the running loop.
    arrival = Arrival(awaits, lambda: socket, find if awaits else cache(find))
    return Handle(arrival, cls, to, timeout, direct=direct)


def _client(socket: str) -> Any:
    """Prefers this thread's connection: on another one, a call could overtake earlier casts."""
    from otp.client.client import Client

    for client in _clients(Client):
        if "channel" in vars(client._local) and client.locate() == socket:
            return client
    return _new_client(Client, socket)[0]


def _awaiting_ref(socket: str, server: Any) -> Any:
    import asyncio

    loop = asyncio._get_running_loop()
    if loop is None:
        raise RuntimeError(
            "this handle is for asyncio, but no event loop is running here; await its calls in an "
            "`async def`, or send a blocking handle"
        )
    if getattr(getattr(server, "_otp_scheduler", None), "_loop", None) is loop:
        return server.aio_ref

    from otp.client.async_client import AsyncClient

    for client in _clients(AsyncClient):
        if client._loop is loop and client.locate() == socket:
            return client.ref
    return _new_async_client(AsyncClient, socket, loop)[0].ref


def _clients(kind: type) -> list[Any]:
    from otp.client.client import forked

    # Iterating over the set itself fails if another thread adds a client.
    living = [reference() for reference in vars(forked)["data"].copy()]
    return [one for one in living if type(one) is kind]


@lru_cache(CLIENTS_MAX)
def _new_client(kind: type, socket: str) -> Any:
    """Returns a client, and the generator that closes it when this cache drops both."""

    def hold() -> Iterator[Any]:
        with kind(socket) as client:
            yield client

    holder = hold()
    return next(holder), holder


@lru_cache(CLIENTS_MAX)
def _new_async_client(kind: type, socket: str, loop: object) -> Any:
    """Returns a client, and the generator that closes it: a loop ends its generators last."""

    async def hold() -> AsyncIterator[Any]:
        async with kind(socket) as client:
            yield client

    holder: Any = hold()
    try:
        anext(holder).send(None)
    except StopIteration as first:
        return first.value, holder
