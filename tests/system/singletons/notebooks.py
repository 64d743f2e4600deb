"""The children of `test_addresses.py`."""

import asyncio
import os
from collections.abc import Iterator
from datetime import date
from typing import Any

import otp

DAY = date(2030, 1, 2)


class Notebook(otp.Actor):
    def __init__(self) -> None:
        self.days: list[date] = []

    def node(self) -> str:
        return os.environ["NAME"]

    def note(self, day: date) -> None:
        self.days.append(day)

    def read(self) -> Iterator[date]:
        days, self.days = self.days, []
        yield from days

    def untyped(self) -> Any:
        return Notebook

    async def hang(self) -> None:
        await asyncio.Event().wait()


class Where(otp.Request[str], frozen=True, tag="node"):
    """Calls `Notebook.node` without a handle, which would hide errors by its retries."""


class Visitor(otp.Actor):
    """An ordinary worker on each node."""

    trap_exit = True

    def __init__(self) -> None:
        self.signals: list[str] = []
        self.otp.ref(Notebook, "team/early").note.cast(DAY)

    def write(self, to: str) -> list[date]:
        notebook = self.otp.ref(Notebook, to)
        notebook.note.cast(DAY)
        return list(notebook.read())

    def over_lane(self, to: str) -> str:
        return self.otp.lane(to).call(Where())

    def watch(self, to: str) -> None:
        self.signals = []
        self.otp.monitor(to)
        self.otp.link(to)

    def kill(self, to: str) -> None:
        self.otp.exit(to, "kill")

    def on_message(self, message: otp.Down | otp.Exit) -> None:
        self.signals.append(f"{type(message).__name__} {message.reason.kind}")

    def seen(self) -> list[str]:
        return sorted(self.signals)


class Reminder(otp.Durable):
    def remind(self, to: str) -> None:
        self.otp.later(Notebook, to).note(DAY)
