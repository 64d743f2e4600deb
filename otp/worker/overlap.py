"""Lets a caller that blocks have many calls open at once, without asyncio or threads.

Its steps are coroutines, so that an event loop can run the same ones.
"""

from __future__ import annotations

import heapq
import time
from collections import deque
from collections.abc import Coroutine, Generator, Iterator
from typing import Any, Protocol

from otp.core import codec
from otp.core.messages import Address
from otp.worker.mailbox import PendingCall

Step = Coroutine[Any, Any, None]


class Wire(Protocol):
    """Sends calls without waiting, and settles them when their replies arrive."""

    @property
    def refs(self) -> Iterator[int]: ...
    def cast(self, to: Address, message: Any) -> None: ...
    def send_call(self, call: PendingCall) -> None: ...

    def end_call(self, call: PendingCall) -> None:
        """Forgets a call, and cancels it if it has no reply."""

    def wait_in_handler(self, deadline: float) -> None:
        """Waits until anything arrives, or the deadline (monotonic)."""


class _Awaited(PendingCall):
    """A call, or without a request a pause. Once it is settled, its step joins `ready`."""

    __slots__ = ("ready", "step")
    ready: deque[Step]
    step: Step

    def __await__(self) -> Generator[_Awaited]:
        if not self.settled:
            yield self

    def settle(self) -> None:
        if not self.settled and hasattr(self, "step"):
            self.ready.append(self.step)
        self.settled = True


class Overlap:
    """Runs steps until each waits for a reply, and resumes only those whose reply has come."""

    def __init__(self, wire: Wire) -> None:
        self._wire = wire
        self._steps: set[Step] = set()
        self._ready: deque[Step] = deque()
        self._deadlines: list[tuple[float, int, _Awaited]] = []

    def spawn(self, step: Step) -> None:
        """Adds a step, also from within another one."""
        self._steps.add(step)
        self._ready.append(step)

    async def call(self, to: str, request: Any, *, timeout: float) -> Any:
        """Returns the reply, or raises the call's error."""
        call = _Awaited(next(self._wire.refs), to, request, timeout)
        self._wire.send_call(call)
        try:
            await call
        finally:
            self._wire.end_call(call)
        if call.error is not None:
            raise call.error
        return call.reply

    async def pause(self, seconds: float) -> None:
        """Lets the other steps go on for this time."""
        await _Awaited(next(self._wire.refs), "", None, seconds)

    def run(self) -> None:
        """Returns when all steps have ended. After an exception, it cancels their calls."""
        try:
            while self._steps:
                if self._ready:
                    self._resume(self._ready.popleft())
                else:
                    self._wait()
        finally:
            for step in self._steps:
                step.close()

    def _resume(self, step: Step) -> None:
        try:
            call: _Awaited = step.send(None)
        except StopIteration:
            self._steps.remove(step)
        else:
            call.ready = self._ready
            call.step = step
            heapq.heappush(self._deadlines, (call.deadline, call.ref, call))

    def _wait(self) -> None:
        deadlines = self._deadlines
        while deadlines[0][2].settled:
            heapq.heappop(deadlines)
        self._wire.wait_in_handler(deadlines[0][0])

        now = time.monotonic()
        while deadlines and deadlines[0][0] <= now:
            call = heapq.heappop(deadlines)[2]
            if call.request is None:
                call.settle()
            elif not call.settled:
                call.failed(codec.timed_out(call.request, call.to, call.seconds))
