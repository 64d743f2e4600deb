"""Makes the sender of casts wait for a slow receiver. Workers and both kinds of clients use it."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import TYPE_CHECKING, Any

from otp.core import codec
from otp.core.errors import Overloaded
from otp.core.protocol import receipts
from otp.core.protocol.frames import ERROR, REPLY, Envelope
from otp.worker.windows import Window, Windows

if TYPE_CHECKING:
    import asyncio

CAST_SECONDS = 5.0
"""How long a cast waits for room, unless it has a timeout of its own."""
LOOP_SECONDS_MAX = 0.1
"""The same for a cast that blocks an event loop. A receiver that keeps up answers in this time."""
LOOK_SECONDS = 0.05
"""A waiting sender looks at its window this often, since other threads read receipts, too."""
MAILROOMS_MAX = 64
"""The mailrooms whose windows a program keeps for its next connection."""


def window_for(windows: Windows, to: str, message: Any) -> Window | None:
    """Returns the window of a cast. The messages of `otp` itself have none, so they never wait."""
    if isinstance(message, codec.Prepared):
        try:
            to = message.pace[0]  # type: ignore[attr-defined]
        except AttributeError:
            return None
    elif type(message).__module__.startswith("otp."):
        return None
    return windows.by_address.get(to) or windows.open(to)


def windows_of_client(socket: str, pid: str) -> Windows:
    """Returns the windows that all connections of this process to one mailroom share."""
    return _shared_windows(socket, pid.partition(".")[0], os.getpid())


@lru_cache(MAILROOMS_MAX)
def _shared_windows(socket: str, creation: str, os_pid: int) -> Windows:
    return Windows()


def request_frame(windows: Windows, window: Window, to: str, pid: str) -> bytes:
    """Returns the next request for a receipt, which the process or connection `pid` has to send."""
    return receipts.request_frame(to, pid, windows.ask(window, pid, time.monotonic()))


def take_answer(windows: Windows, answer: Envelope) -> None:
    """Applies a receipt, the error for a request, or a credit."""
    if receipts.is_credit(answer):
        windows.credited(answer.ref, answer.ttl)
    elif answer.kind == ERROR and codec.decode_failure(answer.body).kind == "overloaded":
        windows.refused(answer.ref, time.monotonic())
    elif answer.kind in (REPLY, ERROR):
        windows.confirmed(answer.ref)


class Wait:
    """The wait of one cast for room in its window. A handle's own timeout replaces `seconds`."""

    def __init__(self, window: Window, kind: int, to: str, message: Any, seconds: float) -> None:
        if isinstance(message, codec.Prepared):
            seconds = message.pace[1]  # type: ignore[attr-defined]
        codec.ttl_ms(seconds)  # explains a timeout that is no number
        self.window = window
        self.deadline = time.monotonic() + seconds
        self._what = f"{codec.KINDS[kind]} {codec.describe(message)}"
        self._to = to
        self._advice = "the receiver is too far behind; raise `timeout` to wait longer"

    def spare_event_loop(self) -> None:
        """Shortens a blocking wait if it would stall an event loop. A notebook always has one."""
        running_loop = getattr(sys.modules.get("asyncio"), "_get_running_loop", lambda: None)
        if running_loop() is not None and "ipykernel" not in sys.modules:
            seconds = 0.0 if self.window.is_stalled else LOOP_SECONDS_MAX
            self.deadline = min(self.deadline, time.monotonic() + seconds)
            self._advice = "the receiver is too far behind; in an event loop, await or retry"

    def pauses(self, connection: Callable[[], str], ask: Callable[[], object]) -> Iterator[float]:
        """Yields for how long to read answers, until there is room. Raises Overloaded."""
        window = self.window
        if window.is_full:
            yield 0.0  # the receipt may have arrived long ago
        while window.is_full:
            now = time.monotonic()
            if window.must_ask(connection(), now):
                ask()
            if now >= self.deadline:
                raise self.error()
            yield min(self.deadline - now, LOOK_SECONDS)

    def error(self) -> Overloaded:
        """Returns the error at the deadline."""
        self.window.is_stalled = True
        return Overloaded(what=self._what, to=self._to, limit=self._advice)


class WaitingTasks:
    """The tasks of one event loop that wait for room. Their casts leave in the order of arrival."""

    def __init__(self) -> None:
        self.lines: dict[Window, tuple[asyncio.Lock, set[Wait]]] = {}
        """A cast to one of these windows has to `wait`, even if there is room."""
        self._sleepers: set[asyncio.Future[None]] = set()

    def wake(self) -> None:
        """Lets the first task of each line look at its window."""
        for sleeper in self._sleepers:
            _finish(sleeper)

    async def wait(self, wait: Wait, pauses: Iterator[float]) -> None:
        """Returns when the cast may leave. It has to leave before the task awaits anything else."""
        import asyncio  # most processes never need it

        lock, members = self.lines.setdefault(wait.window, (asyncio.Lock(), set()))
        members.add(wait)
        try:
            try:
                async with asyncio.timeout(wait.deadline - time.monotonic() + LOOK_SECONDS):
                    await lock.acquire()
            except TimeoutError:
                raise wait.error() from None
            try:
                for seconds in pauses:
                    await self._sleep(asyncio.get_running_loop(), seconds)
            finally:
                lock.release()
        finally:
            members.remove(wait)
            if not members:
                del self.lines[wait.window]

    async def _sleep(self, loop: asyncio.AbstractEventLoop, seconds: float) -> None:
        sleeper = loop.create_future()
        timer = loop.call_later(seconds, _finish, sleeper)
        self._sleepers.add(sleeper)
        try:
            await sleeper
        finally:
            timer.cancel()
            self._sleepers.discard(sleeper)


def _finish(sleeper: asyncio.Future[None]) -> None:
    if not sleeper.done():
        sleeper.set_result(None)


def send_to_all(addresses: list[str], send: Callable[[str, float], None], seconds: float) -> None:
    """Calls `send(address, timeout)` for each address, so that no slow receiver delays another.

    Raises the first Overloaded, but only after all others have got the message.
    """
    deadline = time.monotonic() + seconds
    slow = []
    for address in addresses:
        try:
            send(address, 0.0)
        except Overloaded:
            slow.append(address)

    errors = []
    for address in slow:
        try:
            send(address, max(0.0, deadline - time.monotonic()))
        except Overloaded as error:
            errors.append(error)
    if errors:
        raise errors[0]
