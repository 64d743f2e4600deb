"""The app of `test_swaps`, which copies this file into its project."""

import asyncio
import os
import threading

import otp


def pause(name):
    """Waits while the test keeps a file of this name, and tells it who is waiting."""
    if os.path.exists(name):
        with open(name, "w") as file:
            file.write(str(os.getpid()))
    while os.path.exists(name):
        threading.Event().wait(0.01)


class Log(otp.Actor):
    def __init__(self, group=""):
        self.items = {}
        self.extra = b""
        if group:
            self.otp.pg.join(group)
            self.otp.register("logs", group)

    def add(self, who: str, n: int) -> int:
        self.items.setdefault(who, []).append(n)
        return os.getpid()

    def read(self, who: str) -> list[int]:
        return self.items.get(who, [])

    def grow(self, size: int) -> int:
        self.extra += bytes(size)
        return len(self.extra)

    def spoil(self) -> None:
        self.extra = threading.Lock()

    def work(self) -> None:
        pause("work")

    def on_hand_over(self):
        pause("hand_over")
        return self.items, self.extra

    def on_take_over(self, state):
        pause("take_over")
        self.items, self.extra = state


class AsyncLog(Log):
    concurrency = 4

    async def there_and_back(self) -> int:
        await asyncio.to_thread(pause, "work")
        return await self.otp.aio_ref(Plain, "plain", timeout=30).call_back()

    async def on_hand_over(self):
        return await asyncio.to_thread(super().on_hand_over)

    async def on_take_over(self, state):
        await asyncio.to_thread(super().on_take_over, state)


class Plain(otp.Actor):
    def __init__(self, group=""):
        if group:
            self.otp.pg.join(group)
            self.otp.register("logs", group)

    def pid(self) -> int:
        return os.getpid()

    def call_back(self) -> int:
        return self.otp.ref(Log, "async", timeout=30).add("back", 1)

    def count(self):
        yield from range(3)

    def on_hand_over(self) -> str:
        return "an ordinary method"


class Add(otp.Request[int], frozen=True, tag="add"):
    who: str
    n: int


class Read(otp.Request[list[int]], frozen=True, tag="read"):
    who: str


class Server(otp.GenServer):
    """Replies late, so that an empty mailbox does not mean that it has drained."""

    def __init__(self):
        self.items = {}
        self.senders = []

    def handle_call(self, request: Add | Read, sender):
        if isinstance(request, Read):
            return self.items[request.who]
        self.handle_cast(request)
        self.senders.append(sender)
        self.send_after(0.01, otp.Timeout())
        return otp.NoReply

    def handle_cast(self, message: Add):
        self.items.setdefault(message.who, []).append(message.n)

    def handle_info(self, message: otp.Timeout):
        self.senders.pop(0).reply(os.getpid())

    def on_hand_over(self):
        return self.items

    def on_take_over(self, state):
        self.items = state
