"""Tasks for asyncio programs."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable
from typing import Any, TypeVar

from otp.client.async_client import AsyncClient
from otp.worker.call import TASK_SECONDS_MAX
from otp.worker.task import LATER, NO_ITEM, SUPERVISOR, AnyTask, TaskStream

T = TypeVar("T")


class AsyncTask(AnyTask[T]):
    """A function that runs in a supervised process. `await node.start_task(...)` returns it."""

    _reply: asyncio.Future[None]

    @property
    def done(self) -> bool:
        """True if the task has returned or failed, or if the node was stopped."""
        return self._settled or self._reply.done()

    def _outcome(self) -> T:
        if not self._settled:
            self._reply.result()  # raises what has ended the asyncio task, such as CancelledError
        return super()._outcome()

    def _send_request(self) -> None:
        self._reply = asyncio.ensure_future(self._call())

    async def _call(self) -> None:
        data, error = None, None
        try:
            data = await self._client.call(self.pid, self._request, timeout=TASK_SECONDS_MAX)
        except Exception as problem:
            error = problem
        await self._receive(data, error)

    async def result(self, timeout: float | None = None) -> T:
        """Waits for the function's return value, indefinitely by default. You can call it again.

        Raises TaskFailed if the function raised or its process was killed. Raises CallTimeout if
        the task is not done within `timeout` seconds: the task keeps running until you `cancel` it.
        """
        try:
            async with asyncio.timeout(timeout):
                while not self.done:
                    await asyncio.shield(self._reply)
        except TimeoutError:
            if not self.done:  # the result may arrive in the same moment
                raise self._timed_out(timeout or 0) from None
        return self._outcome()

    async def cancel(self) -> None:
        """Kills the task if it is not done. `result` then raises TaskFailed."""
        await self._cancel()


class AsyncTaskStream(TaskStream):
    """A stream whose items may come from an async iterator."""

    task_type = AsyncTask
    _next: asyncio.Future[Any] | None = None
    """The next item of an async iterator."""

    def _next_item(self) -> Any:
        if not hasattr(self._items, "__anext__"):
            return super()._next_item()
        if self._next is None:
            self._next = asyncio.ensure_future(anext(self._items, NO_ITEM))
        if not self._next.done():
            return LATER
        item, self._next = self._next.result(), None
        return item

    def _replies(self, running: list[AnyTask[Any]]) -> list[Any]:
        replies = super()._replies(running)
        return replies if self._next is None or self._next.done() else [*replies, self._next]

    async def close(self) -> None:
        if self._next is not None:
            self._next.cancel()
        await super().close()


class AsyncTasks:
    """Starts tasks for one event loop. They are killed when the process `owner()` exits."""

    def __init__(self, client: AsyncClient, owner: Callable[[], Awaitable[str]]) -> None:
        self.call, self.cast, self.owner = client.call, client.cast, owner
        self._started: set[AsyncTask[Any]] = set()

    async def wait(self, replies: list[Any], deadline: float) -> None:
        seconds = min(max(0.0, deadline - time.monotonic()), TASK_SECONDS_MAX)
        await asyncio.wait(replies, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)

    async def start(
        self,
        function: Callable[..., T],
        *arguments: Any,
        supervisor: str = SUPERVISOR,
        link: bool = True,
    ) -> AsyncTask[T]:
        """Runs a function in a new process: `node.start_task`. See `otp.Node.start_task`."""
        task = await AsyncTask[T]._start(self, function, arguments, supervisor, link)
        self._started = {known for known in self._started if not known.done} | {task}
        return task

    async def stream(
        self,
        function: Callable[[Any], T],
        items: Iterable[Any] | AsyncIterable[Any],
        *,
        max_concurrency: int | None = None,
        ordered: bool = True,
        timeout: float | None = None,
        return_exceptions: bool = False,
        supervisor: str = SUPERVISOR,
        reuse: bool = True,
    ) -> AsyncIterator[Any]:
        """Runs a function for each item: `node.async_stream`. See `otp.Node.async_stream`.

        The items may also come from an async iterator.
        """
        stream = AsyncTaskStream(
            self,
            function,
            aiter(items) if isinstance(items, AsyncIterable) else iter(items),
            max_concurrency=max_concurrency,
            ordered=ordered,
            timeout=timeout,
            return_exceptions=return_exceptions,
            supervisor=supervisor,
            reuse=reuse,
        )
        try:
            while (result := await stream.next_result()) is not NO_ITEM:
                yield result
        finally:
            await stream.close()

    def close(self) -> None:
        """Stops waiting for all results."""
        for task in self._started:
            task._reply.cancel()
