"""A careless hook, and actors that show what it has carried."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

import otp

tenant = ContextVar("tenant", default="")
own = ContextVar("own", default=0)
ended: list[str] = []


class Tenant(otp.CallHook):
    """Never resets its variable, hides exceptions, and fails for tenants with certain names."""

    has_failed = False

    def send(self, method, headers):
        if tenant.get() == "fails in send":
            raise KeyError("send")
        if tenant.get():
            headers["tenant"] = tenant.get()

    @contextmanager
    def run(self, method, headers):
        if name := headers.get("tenant"):
            tenant.set(name)
        if name == "fails before" or method.endswith(".probe"):
            raise KeyError("before")
        if name == "fails once" and not self.has_failed:
            self.has_failed = True
            raise KeyError("once")
        try:
            yield
        except ValueError:
            pass
        finally:
            ended.append(f"{method} {tenant.get()}")
        if name == "fails after":
            raise KeyError("after")


HOOK = Tenant()


def setup():
    otp.add_hook(HOOK)


class Methods:
    def who(self, value=None, user: str = "ann") -> str:
        return tenant.get()

    def note(self) -> None:
        self.seen = [*self.seen, tenant.get()]

    def notes(self) -> list[str]:
        return self.seen


class Desk(Methods, otp.Actor):
    refuses = (ValueError, otp.OtpError)

    def __init__(self):
        setup()
        self.seen = []

    def probe(self): ...

    def count(self):
        own.set(own.get() + 1)
        return own.get()

    def fail(self):
        raise ValueError("of the method")

    def call_another(self):
        tenant.set("fails in send")
        self.otp.ref(Desk, "other").who()

    def ended(self):
        return ended

    def items(self) -> Iterator[str]:
        for _ in range(3):
            yield tenant.get()


class AsyncDesk(Desk):
    async def who(self, value=None, user: str = "ann") -> str:
        await asyncio.to_thread(int)
        return tenant.get()

    async def items(self) -> AsyncIterator[str]:
        for _ in range(3):
            yield tenant.get()


class SavedDesk(Methods, otp.Durable):
    seen: list[str] = []  # noqa: RUF012

    def plan(self, as_tenant: str) -> None:
        tenant.set(as_tenant)
        self.otp.later(SavedDesk, "saved", key=self.otp.key).note()
        self.otp.later(Desk, "desk@b").note()
