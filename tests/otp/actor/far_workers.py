"""Workers for the tests whose caller is another node, another user or the `otp` command."""

from __future__ import annotations

import asyncio
import datetime
import os
from collections.abc import AsyncIterator, Iterator
from typing import Any

import otp
from tests.otp.actor.actors import Order, Shop
from tests.otp.actor.async_actors import Model
from tests.support.gate import Gate


class Branch(Model):
    """Has exact annotations, as values for another node need them."""

    def rate(self, percent: float) -> str:
        return repr(percent)

    def uid(self) -> int:
        return os.getuid()

    def pids_after(self, gate: Gate) -> Iterator[int]:
        yield os.getpid()
        yield gate.wait()

    async def ticks(self, gate: Gate) -> AsyncIterator[str]:
        try:
            yield "first"
            await asyncio.to_thread(gate.wait)
            while True:
                yield "more"
        finally:
            self.log.append("closed")

    async def order_at(self, to: str, order: Order) -> Order:
        return await self.otp.aio_ref(Shop, to, timeout=60).price(order)

    async def key_missing_at(self, to: str) -> str:
        try:
            await self.otp.aio_ref(Shop, to, timeout=60).fail("a")
        except LookupError as error:
            return f"{type(error).__name__} {vars(error)['key']}"
        return "no error"


class ByNode:
    """A topology whose keys are the names of nodes."""

    def locate(self, via: otp.Via) -> str:
        return f"manager@{via.key}"


class Book(otp.Request[Order], frozen=True):
    order: Order
    at: datetime.datetime


class Booked(otp.Request[list[str]], frozen=True):
    pass


class Till(otp.GenServer):
    """Notes what arrives, and replies with an object of a subclass."""

    def __init__(self, reply: Order) -> None:
        self.reply, self.booked = reply, list[str]()

    def handle_call(self, request: Book | Booked, sender: otp.From[Any]) -> Any:
        if isinstance(request, Booked):
            booked, self.booked = self.booked, []
            return booked
        self.handle_cast(request)
        return self.reply

    def handle_cast(self, message: Book) -> None:
        self.booked.append(f"{message.order} {message.at.isoformat()}")
