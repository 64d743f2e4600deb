"""The server loop of an actor with an `async def`, inside asyncio and in the same thread.

asyncio does its waiting through the process, which polls its own sockets together with those of
asyncio. So whatever a task has sent or scheduled is seen before the next wait, and heartbeats are
answered as in any server. A round of the server loop follows each wait that has brought work.
"""

from __future__ import annotations

import asyncio
import inspect
import selectors
import time
from collections.abc import Callable
from contextlib import suppress
from contextvars import copy_context
from typing import Any

from otp.actor.actor import Actor
from otp.actor.async_scheduler import AsyncScheduler
from otp.actor.blocking_loop import ActorLoop
from otp.core.protocol.frames import Envelope
from otp.worker.mailbox import POLL_MS_MAX
from otp.worker.process import ShutdownRequested


class _Selector(selectors.EpollSelector):
    """An asyncio selector that blocks in `wait(seconds, fd)`, which tells if `fd` has events."""

    def __init__(self, wait: Callable[[float, int], bool]) -> None:
        super().__init__()
        self._wait, self._fd = wait, self.fileno()

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        seconds = POLL_MS_MAX / 1000 if timeout is None else timeout
        return super().select(0) if self._wait(seconds, self._fd) else []


class AsyncActorLoop(ActorLoop):
    """Runs an actor with an `async def`."""

    _scheduler: AsyncScheduler
    _starting: asyncio.Task[None] | None = None
    _hook: asyncio.Task[None] | None = None
    _failure: BaseException | None = None
    _is_serving = _is_paused = False

    def _new_scheduler(self, actor: Actor) -> AsyncScheduler:
        return AsyncScheduler(self._process, actor, self._loop, self._crash, self._context)

    def _start(self, args: dict[str, Any]) -> None:
        async def start() -> None:  # also `__init__` may need the running loop
            if inspect.isawaitable(result := self._create(args).on_start()):
                await result
            if inspect.isawaitable(result := self._take_state(self._server._otp_actor)):
                await result

        self._loop = asyncio.SelectorEventLoop(_Selector(self._wait))
        asyncio.set_event_loop(self._loop)
        self._context = copy_context()
        self._starting = self._loop.create_task(start(), context=self._context)
        try:
            self._loop.run_until_complete(self._starting)
        except asyncio.CancelledError:
            if self._failure is None:
                raise
        self._starting = None
        if self._failure is not None:
            raise self._failure
        self._open()

    def _handle_until_shutdown(self) -> None:
        self._handle_continues()
        self._run_loop()
        while self._is_paused:
            self._is_paused = False
            if self._process.is_state_wanted:
                super()._offer_state(self._server._otp_actor)
            self._run_loop()

    def _run_loop(self) -> None:
        try:
            self._is_serving = True
            if self._failure is None:
                self._loop.run_forever()
        finally:
            self._is_serving = False
        if self._failure is not None:
            raise self._failure

    def _offer_state(self, owner: object) -> None:
        """Leaves the event loop first, so that no task changes the state once it is sent."""
        self._is_paused = True
        self._loop.stop()

    def _run_hook(self, hook: Callable[[], Any]) -> None:
        async def run() -> None:
            if inspect.isawaitable(result := hook()):
                await result

        self._hook = asyncio.Task(run(), loop=self._loop, context=self._context)
        with suppress(asyncio.CancelledError):
            self._loop.run_until_complete(self._hook)
        self._hook = None

    def _has_work(self) -> bool:
        return super()._has_work() or bool(asyncio.all_tasks(self._loop))

    def _crash(self, error: BaseException) -> None:
        """Ends the start or the serving with an exception."""
        if self._failure is None:
            self._failure = error
            if self._starting is not None:
                self._starting.cancel()
            elif self._is_serving:
                self._loop.stop()

    def _wait(self, seconds: float, fd: int) -> bool:
        process = self._process
        if not self._is_serving:
            is_ready = process.poll(seconds, fd)
            if self._starting is not None and process.shutting_down:
                self._crash(ShutdownRequested())
            if self._hook is not None and not process.is_state_wanted:
                self._hook.cancel()  # the deploy has given up, and the actor has to serve again
                self._hook = None
            return is_ready
        due, began = process.next_work(self._prepare_wait()), time.monotonic()
        is_ready = process.poll(min(seconds, due - began), fd)
        now = time.monotonic()
        if seconds and not self._scheduler.is_running:
            process.idle_seconds += now - began
        if (
            self._mailbox.has_next
            or min(due, self._scheduler.check_at) <= now
            or process.shutting_down
        ):
            self._step()
        return is_ready

    def _step(self) -> None:
        """Runs a round. Tasks that it starts have their first step before the next wait."""
        try:
            if self._failure is None:
                self._round()
                if not self._goes_on():
                    self._loop.stop()
        except BaseException as error:  # the actor still has to stop in order
            self._crash(error)

    def _handle_system(self, envelope: Envelope) -> bool:
        if self._scheduler.unbegun:  # `GetState` must see what earlier casts have done
            self._mailbox.put_back(envelope)
            return False
        return super()._handle_system(envelope)


LOOP = AsyncActorLoop
