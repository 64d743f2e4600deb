"""Workers that receive handles. This module does not import asyncio."""

from __future__ import annotations

import os
import sys
from typing import Any

import otp
from tests.otp.actor.actors import Shop


def use(handle: Any, name: str, *args: Any) -> Any:
    return getattr(handle, name)(*args)


async def use_awaited(handle: Any, name: str, *args: Any) -> Any:
    return await getattr(handle, name)(*args)


def note_once(shop: Any) -> None:
    """A child that is a function, and so has no server."""
    shop.note("from a function")


class Broken(Exception):
    pass


class Clerk(Shop):
    kept: Any

    def keep(self, handle: Any) -> None:
        self.kept = handle

    def use_kept(self, name: str, *args: Any) -> Any:
        return use(self.kept, name, *args)

    def read(self, handle: Any) -> list[int]:
        return list(handle.count(3))

    def handle_of(self, to: str) -> Any:
        return self.otp.ref(Shop, to, timeout=60)

    def handles_of(self, to: str) -> Any:
        yield self.handle_of(to)

    def has_client(self) -> bool:
        return "otp.client.client" in sys.modules

    def use_in_thread(self, handle: Any) -> None:
        from concurrent.futures import ThreadPoolExecutor

        with ThreadPoolExecutor(1) as threads:
            threads.submit(handle.notes).result()

    def use_in_fork(self, handle: Any) -> None:
        if (pid := os.fork()) == 0:
            try:
                handle.note("from a fork")
            finally:
                os._exit(0)
        os.waitpid(pid, 0)

    def fail_with_handle(self) -> None:
        error = Broken("no")
        vars(error).update(shop=self.handle_of("shop"), code=7)
        raise error


class AsyncClerk(Clerk):
    async def use_awaited(self, handle: Any, name: str, *args: Any) -> Any:
        return await use_awaited(handle, name, *args)

    def async_handle_of(self, to: str) -> Any:
        return self.otp.aio_ref(Shop, to, timeout=60)


class Ask(otp.Request[object], frozen=True):
    shop: Any


class Asker(otp.GenServer):
    def __init__(self) -> None:
        self.ref = 7  # hides the method, as servers with a monitor often do

    def handle_call(self, request: Ask, sender: otp.From[object]) -> object:
        return request.shop.pid()


class Account(otp.Durable):
    total: int = 0

    def add(self, amount: int) -> int:
        self.total += amount
        return self.total

    def take(self, value: Any) -> None:
        pass
