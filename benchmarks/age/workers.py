"""The actor that the operations use. It has a module of its own, which each worker imports."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import otp


class Desk(otp.Actor):
    """Answers at once, or never."""

    def echo(self, number: int) -> int:
        return number


class AsyncDesk(Desk):
    """The same with an event loop."""

    async def never(self) -> None:
        await asyncio.Event().wait()

    async def count(self) -> AsyncIterator[int]:
        for number in range(10):
            yield number
