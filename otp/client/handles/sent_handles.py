"""Connects a handle that has come from another process, as an argument or a result.

The handle names its node by the socket of the mailroom, since the receiver may belong to another
node, as the workers of an executor do. It gets a connection only when it is used: it may be loaded
before its worker runs, or only be passed on. That connection is one that the receiver has, or
could open itself, so a handle brings no rights along.

Clients and asyncio are imported on demand, since a worker needs neither for its own node.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial
from typing import Any

from otp.core.messages import Address
from otp.worker import gen_server, process_end
from otp.worker.handles import Arrival, Handle, own_socket


def arrive(
    socket: str, awaits: bool, direct: bool, cls: type, to: Address, timeout: float | None
) -> Handle:
    """Returns the handle that `Handle._otp_reduce` has described."""

    def find() -> Any:
        is_own = socket == own_socket() and not process_end.is_forked_again
        server = gen_server.running if is_own else None
        ref = _awaiting_ref(socket, server) if awaits else _blocking_ref(socket, server)
        return ref(cls, to, timeout=timeout, direct=direct)

    # A blocking handle keeps its connection, so that its messages stay in order. The connection
    # of an asyncio handle depends on the running loop.
    arrival = Arrival(awaits, lambda: socket, find if awaits else cache(find))
    return Handle(arrival, cls, to, timeout, direct=direct)


def _blocking_ref(socket: str, server: gen_server.GenServer | None) -> Callable[..., Any]:
    """Returns the `ref` of a connection. `server` is this worker, if it belongs to that node."""
    if server is not None:
        return partial(gen_server.GenServer.ref, server)  # a server may have its own `ref`

    from otp.client.handles.shared_client import client_for

    return client_for(socket).ref


def _awaiting_ref(socket: str, server: Any) -> Any:
    """Like `_blocking_ref`, for a handle whose calls are awaited.

    An actor's own connection works only in that actor's event loop. Any other loop needs a client.
    """
    import asyncio

    try:
        loop = asyncio.get_running_loop()
    except RuntimeError:
        raise RuntimeError(
            "this handle is for asyncio, but no event loop is running here; await its calls in an "
            "`async def`, or send a blocking handle"
        ) from None
    if server is not None and gen_server.event_loop is loop:
        return server.aio_ref

    from otp.client.handles.shared_async_client import async_client_for

    return async_client_for(socket, loop).ref
