"""Finds or opens an event loop's connection to a node, for code that owns no client."""

from __future__ import annotations

from asyncio import AbstractEventLoop
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress

from otp.client import async_client
from otp.client.async_client import AsyncClient
from otp.client.handles.shared_client import CLIENTS_MAX

_opened: dict[tuple[str, AbstractEventLoop], AsyncClient] = {}
"""The clients that this module has opened, by socket and loop. The oldest is first."""


def async_client_for(socket: str, loop: AbstractEventLoop) -> AsyncClient:
    """Returns a client of the mailroom with this socket. The caller must not close it.

    It prefers the loop's connection: on another one, a call could overtake earlier casts.
    """
    found = _opened.get((socket, loop))
    if found is not None:
        return found
    return async_client.find_in_loop(socket, loop) or _open(socket, loop)


def _open(socket: str, loop: AbstractEventLoop) -> AsyncClient:
    """Returns a new client. Beyond `CLIENTS_MAX`, it closes the oldest one."""
    client = _LoopClient(socket)
    _opened[socket, loop] = client
    for old_socket, old_loop in list(_opened)[:-CLIENTS_MAX]:
        old = _opened.pop((old_socket, old_loop), None)  # another thread may have been faster
        if old is not None:
            with suppress(RuntimeError):  # its loop is closed, and runs no callback
                old_loop.call_soon_threadsafe(old.close)
    return client


class _LoopClient(AsyncClient):
    """A client that closes itself at the end of its event loop.

    asyncio has only one hook for that: after its last task, it closes all asynchronous generators.
    So this client enters a context that is such a generator, and never leaves it. A task that
    waits for its cancellation would block a program that awaits `asyncio.all_tasks()`.
    """

    _contexts: AsyncExitStack | None = None

    async def _ensure_connected(self, seconds: float | None = None) -> None:
        if self._contexts is None:
            self._contexts = AsyncExitStack()
            await self._contexts.enter_async_context(self._until_end_of_loop())
        await super()._ensure_connected(seconds)

    @asynccontextmanager
    async def _until_end_of_loop(self) -> AsyncIterator[None]:
        async with self:
            yield
