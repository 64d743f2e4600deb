"""Actors that work until their caller's time is over."""

from __future__ import annotations

import asyncio
import threading

import otp
from tests.otp.actor.actors import NoEntry
from tests.otp.actor.direct_actors import Book


class Slow(Book):
    refuses = (NoEntry,)

    def return_early(self):
        while not self.otp.cancelled:
            threading.Event().wait(0.001)
        return "half"

    def refuse_early(self):
        raise NoEntry(self.return_early())

    def end_early(self):
        yield 1
        self.return_early()

    @otp.method(prefetch=8)
    def yield_early(self):
        yield self.return_early()


class AsyncSlow(Slow):
    async def sleep(self):
        await asyncio.Event().wait()

    async def return_early_in_thread(self):
        return await asyncio.to_thread(self.return_early)

    async def sleep_in_stream(self):
        yield 1
        await self.sleep()

    async def call_while_busy(self, to, timeout):
        call = asyncio.ensure_future(self.otp.aio_ref(AsyncSlow, to, timeout=timeout).sleep())
        # This blocks the loop after the call is sent. Too short a time only lets the test pass.
        asyncio.get_running_loop().call_soon(threading.Event().wait, 4 * timeout)
        (error,) = await asyncio.gather(call, return_exceptions=True)
        return type(error).__name__
