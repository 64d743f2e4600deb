"""Workers that get more casts than they can handle."""

import asyncio
import time
from typing import Any

import otp

ROW = "x" * 12_000
ROWS = 2500
"""More than a queue holds."""


class Writer(otp.Actor):
    rows = 0

    def put(self, row):
        self.rows += 1
        return self.rows

    def work(self, seconds):
        time.sleep(seconds)  # noqa: TID251 - slow work, not a wait for an event

    def flood(self, to):
        for _ in range(ROWS):
            self.otp.ref(Writer, to).put.cast(ROW)


class AsyncWriter(otp.Actor):
    concurrency = 1

    async def work(self, seconds):
        await asyncio.sleep(seconds)  # noqa: TID251 - slow work, not a wait for an event

    async def hang(self, row):
        await asyncio.Event().wait()


class Server(otp.GenServer):
    def handle_cast(self, message: float) -> None:
        time.sleep(message)  # noqa: TID251 - slow work, not a wait for an event


class Saved(otp.Durable):
    count: int = 0

    def add(self) -> None:
        self.count += 1


class Ping(otp.Message, frozen=True):
    number: int


class Listener(otp.Actor):
    last = None

    def on_message(self, message):
        self.last = message

    def read(self):
        return self.last

    def cast_over_lane(self, to: str) -> None:
        lane = self.otp.lane(to)
        lane.cast({"text": "hello"})
        lane.call(otp.sys.GetState())


class Delegating(Listener):
    def on_message(self, message: Ping | otp.Down):
        otp.Actor.on_message(self, message)


class CatchAll(otp.GenServer):
    def __init__(self):
        self.got = []

    def handle_call(self, request: Any, sender):
        return self.got

    def handle_cast(self, message: Any):
        self.got.append(message)

    def handle_info(self, message: Any):
        self.got.append(message)
