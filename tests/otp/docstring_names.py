"""The classes that the short examples in docstrings take for granted."""

from __future__ import annotations

import otp


class Get(otp.Request[str | None], frozen=True):
    key: str


class Put(otp.Request[None], frozen=True):
    key: str
    value: str


class Forget(otp.Message, frozen=True):
    key: str


class Expire(otp.Message, frozen=True):
    pass


class Cache(otp.GenServer):
    def __init__(self) -> None:
        self.values: dict[str, str] = {}

    def handle_call(self, request: Get | Put, sender: otp.From[str | None]) -> str | None:
        if isinstance(request, Get):
            return self.values.get(request.key)
        self.values[request.key] = request.value
        return None

    def handle_cast(self, message: Forget) -> None:
        self.values.pop(message.key, None)

    def handle_info(self, message: Expire) -> None:
        self.values.clear()


class Add(otp.Request[int], frozen=True):
    n: int


class Counter(otp.GenServer):
    count = 0

    def handle_call(self, request: Add, sender: otp.From[int]) -> int:
        self.count += request.n
        return self.count


class Thumbnail(otp.Request[str], frozen=True):
    file: str


class Thumbnailer(otp.GenServer):
    def handle_call(self, request: Thumbnail, sender: otp.From[str]) -> str:
        return f"small-{request.file}"


class Calculator(otp.Actor):
    @otp.method
    def add(self, a: int, b: int) -> int:
        return a + b


class Room(otp.Actor):
    def __init__(self, topic: str = "") -> None:
        self.topic = topic

    def describe(self) -> str:
        return self.topic


class Account(otp.Durable):
    balance: int = 0

    def deposit(self, amount: int) -> int:
        self.balance += amount
        return self.balance


class Runner(otp.GenServer):
    """Runs an example of a method of `GenServer`, as its `self`."""

    refuses = (Exception,)

    def handle_call(self, request: str, sender: otp.From[None]) -> None:
        exec(request, {**globals(), "self": self})
