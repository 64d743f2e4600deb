"""Actors, handles and `otp.start` as type checkers see them. Nothing here runs.

Each line with `type: ignore` is a mistake, and all others are correct. `make lint` fails if mypy
misses a mistake or reports a correct line, and `test_pyright.py` does the same for pyright.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import AsyncGenerator, AsyncIterator, Generator, Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Generic, NoReturn, TypeVar, assert_type

import otp
import otp.aio

T = TypeVar("T")


@dataclass
class Order:
    cents: int


class Model(otp.Actor):
    concurrency = 50
    call_timeout = 30
    refuses = (ValueError, KeyError)
    trap_exit = True

    def __init__(self, name: str = "model") -> None:
        self.name = name

    async def on_start(self) -> None:
        self.otp.every(1, self.reset)
        self.otp.after(1, self.count, "a")
        assert_type(self.otp.spawn(self.embed("a")), asyncio.Task[list[float]])

    async def on_stop(self, reason: otp.Reason) -> None: ...

    async def on_message(self, message: otp.Down | otp.Exit) -> None: ...

    @otp.method
    def count(self, text: str) -> int:
        return len(text)

    @otp.method(timeout=60)
    async def embed(self, text: str) -> list[float]:
        return [self.count(text)]

    @otp.method()
    def words(self, text: str) -> Iterator[str]:
        yield from text.split()

    @otp.method(timeout=0.5)
    async def generate(self, text: str) -> AsyncIterator[str]:
        for word in self.words(text):
            yield word

    @otp.method
    def numbers(self) -> Generator[int]:
        yield 1

    @otp.method
    async def orders(self) -> AsyncGenerator[Order]:
        yield Order(1)

    @otp.method
    def reset(self) -> None: ...

    @otp.method
    def find(self, key: str, /, limit: int = 10, *, exact: bool = False) -> Order | None:
        return None

    @otp.method
    def total(self, *cents: int, **extras: float) -> float:
        return sum(cents)

    @otp.method
    def anything(self, key: str) -> Any: ...

    @otp.method
    async def anything_later(self, key: str) -> Any: ...

    @otp.method
    def table(self) -> dict[str, Any]:
        return {}

    @otp.method
    def names(self) -> Iterable[str]:
        return ["a"]

    @otp.method
    def first(self, items: list[T]) -> T:
        return items[0]

    @otp.method
    async def last(self, items: list[T]) -> T:
        return items[-1]

    @otp.method
    async def embed_with(self, **options: str) -> int:
        return len(options)

    @otp.method
    def refuse(self) -> NoReturn:
        raise ValueError

    def plain(self, n: int) -> str:
        return str(n)

    def plain_words(self) -> Iterator[str]:
        yield "a"

    async def on_self(self) -> None:
        assert_type(self.count("a"), int)
        assert_type(await self.embed("a"), list[float])
        async for word in self.generate("a"):
            assert_type(word, str)
        self.embed("a")  # type: ignore[unused-coroutine]
        await self.count("a")  # type: ignore[misc]
        self.otp.spawn(self.embed)  # type: ignore[arg-type]
        self.otp.after(1, self.count("a"))  # type: ignore[arg-type]

    async def on_others(self) -> None:
        assert_type(self.otp.ref(Model, "other").count("a"), int)
        assert_type(await self.otp.aio_ref(Model, "other", timeout=1).count("a"), int)
        self.otp.ref(Model, "other").count(1)  # type: ignore[arg-type]
        self.otp.aio_ref(Model, "other").reset()  # type: ignore[unused-coroutine]


class Larger(Model):
    """Overrides methods. For pyright, a marked one must keep the parameters of its base."""

    @otp.method
    def count(self, text: str) -> int:
        return super().count(text) + 1

    @otp.method(timeout=120)
    async def embed(self, text: str) -> list[float]:
        return [*await super().embed(text), 0.0]

    @otp.method
    def words(self, text: str) -> Iterator[str]:
        yield from super().words(text)

    @otp.method
    async def generate(self, text: str) -> AsyncIterator[str]:
        async for word in super().generate(text):
            yield word

    @otp.method
    def find(self, key: str, /, limit: int = 10, *, exact: bool = False) -> Order:
        return super().find(key, limit, exact=exact) or Order(0)

    def plain(self, n: int) -> str:
        return super().plain(n)


class Plain(otp.Actor):
    def __init__(self) -> None:
        self.idle_timeout = 5

    def on_start(self) -> None: ...

    def on_stop(self, why: otp.Reason) -> None: ...

    def on_message(self, message: otp.Timeout) -> None: ...


class Store(otp.Actor, Generic[T]):
    @otp.method
    def get(self, key: str) -> T:
        raise KeyError(key)


class Wrong(otp.Actor):
    concurrency = "many"  # type: ignore[assignment]

    async def on_stop(self) -> None: ...  # type: ignore[override]

    @otp.method(timeout="long")  # type: ignore[call-overload, untyped-decorator]
    def slow(self) -> None: ...

    @otp.method
    def size(self) -> int:
        return "large"  # type: ignore[return-value]


# ---------------------------------------------------------------- handles that block


def blocking(node: otp.Node, client: otp.Client, server: otp.GenServer) -> None:
    model = node.ref(Model, "model")
    assert_type(model.count("a"), int)
    assert_type(client.ref(Larger, otp.Via("models", "a"), timeout=1).count(text="a"), int)
    assert_type(server.ref(Model, "model@b").count.wait("a"), int)
    assert_type(model.embed.wait("a"), list[float])
    assert_type(next(model.words("a")), str)
    assert_type(list(model.numbers()), list[int])
    assert_type(list(model.generate.wait("a")), list[str])
    with contextlib.closing(model.orders.wait()) as orders:
        assert_type(next(orders), Order)
    assert_type(model.find("a"), Order | None)
    assert_type(model.find("a", 5, exact=True), Order | None)
    assert_type(model.total(1, 2, tip=0.5), float)
    assert_type(model.anything("a"), Any)
    assert_type(model.anything_later.wait("a"), Any)
    assert_type(model.table(), dict[str, Any])
    assert_type(model.names(), Iterable[str])
    assert_type(model.first([1]), int)
    assert_type(model.last.wait(["a"]), str)
    assert_type(node.ref(Store[Order], "store").get("a"), Order)
    assert_type(model.plain(1), str)
    assert_type(node.ref_all(Model, "model").count("a"), Any)
    assert_type(next(model.plain_words()), str)
    model.reset()
    model.reset.cast()
    model.embed.cast(text="a")
    model.anything("a")
    model.anything.cast("a")


def wrong_blocking(node: otp.Node, client: otp.Client, server: otp.GenServer) -> None:
    model = node.ref(Model, "model")
    model.cuont("a")  # type: ignore[attr-defined]
    model.count()  # type: ignore[call-arg]
    model.count("a", "b")  # type: ignore[call-arg]
    model.count(txt="a")  # type: ignore[call-arg]
    client.ref(Model, "model").count(1)  # type: ignore[arg-type]
    server.ref(Model, "model").count("a").upper()  # type: ignore[attr-defined]
    model.count.cast(1)  # type: ignore[arg-type]
    model.count.cast("a") + 1  # type: ignore[func-returns-value, operator]
    model.embed("a")  # type: ignore[unused-coroutine]
    model.embed.wait(1)  # type: ignore[arg-type]
    model.words("a")[0]  # type: ignore[index]
    list(model.generate("a"))  # type: ignore[call-overload]
    model.words.cast("a")  # type: ignore[attr-defined]
    model.generate.cast("a")  # type: ignore[attr-defined]
    print(model.find("a").cents)  # type: ignore[union-attr]
    model.find("a", 5, True)  # type: ignore[call-arg]
    model.total("1")  # type: ignore[arg-type]
    model.first([1]).upper()  # type: ignore[attr-defined]
    model.plain("1")  # type: ignore[arg-type]
    node.ref("model", Model)  # type: ignore[arg-type]
    node.ref(Model(), "model")  # type: ignore[arg-type]


# ---------------------------------------------------------------- handles that are awaited


async def awaited(node: otp.aio.AsyncNode, client: otp.AsyncClient) -> None:
    model = node.ref(Model, "model")
    assert_type(await model.count("a"), int)
    assert_type(await client.ref(Larger, "model", timeout=1).count(text="a"), int)
    assert_type(await model.embed("a"), list[float])
    assert_type([word async for word in model.words("a")], list[str])
    assert_type([word async for word in model.generate("a")], list[str])
    assert_type(await anext(model.numbers()), int)
    async with contextlib.aclosing(model.orders()) as orders:
        assert_type(await anext(orders), Order)
    assert_type(await model.find("a", exact=True), Order | None)
    assert_type(await model.anything("a"), Any)
    assert_type(await model.anything_later("a"), Any)
    assert_type(await model.table(), dict[str, Any])
    assert_type(await model.names(), Iterable[str])
    assert_type(await model.first([1]), int)
    assert_type(await model.last(["a"]), str)
    assert_type(await node.ref(Store[Order], "store").get("a"), Order)
    assert_type(asyncio.create_task(model.count("a")), asyncio.Task[int])
    count, vector = await asyncio.gather(model.count("a"), model.embed("a"))
    assert_type((count, vector), tuple[int, list[float]])
    assert_type(await model.embed_with(size="small"), int)
    await model.reset()
    await model.reset.cast()
    await model.embed.cast("a")
    await model.refuse()


async def wrong_awaited(node: otp.aio.AsyncNode, client: otp.AsyncClient) -> None:
    model = node.ref(Model, "model")
    model.count("a")  # type: ignore[unused-coroutine]
    client.ref(Model, "model").embed("a")  # type: ignore[unused-coroutine]
    model.reset.cast()  # type: ignore[unused-coroutine]
    print(model.count("a") + 1)  # type: ignore[operator]
    await model.cuont("a")  # type: ignore[attr-defined]
    await model.count(1)  # type: ignore[arg-type]
    await model.count.cast()  # type: ignore[call-arg]
    await model.embed.wait("a")  # type: ignore[attr-defined]
    await model.generate("a")  # type: ignore[misc]
    await model.generate.cast("a")  # type: ignore[attr-defined]
    list(model.words("a"))  # type: ignore[call-overload]
    (await model.count("a")).upper()  # type: ignore[attr-defined]
    async for _ in model.embed("a"):  # type: ignore[attr-defined]
        pass
    await model.plain(1)  # type: ignore[arg-type, call-arg, misc]


# ---------------------------------------------------------------- annotations, and unit tests


@dataclass
class Handles:
    blocking: otp.Ref[Model]
    awaited: otp.AsyncRef[Model]


async def annotated(node: otp.Node, client: otp.AsyncClient, handles: Handles) -> None:
    assert_type(handles.blocking.count("a"), int)
    assert_type(await handles.awaited.count("a"), int)
    Handles(node.ref(Model, "model"), client.ref(Model, "model"))
    Handles(node.ref(Larger, "model"), client.ref(Larger, "model"))
    handles.blocking = client.ref(Model, "model")  # type: ignore[assignment]
    handles.awaited = node.ref(Model, "model")  # type: ignore[assignment]
    handles.blocking = node.ref(Plain, "plain")  # type: ignore[assignment]
    await handles.blocking.count("a")  # type: ignore[misc]


async def unit_test() -> None:
    model = Larger("test")
    assert_type(model.count("a"), int)
    assert_type(await model.embed("a"), list[float])
    assert_type(await anext(model.generate("a")), str)
    assert_type(list(map(model.count, model.words("a"))), list[int])
    await model.on_start()
    Plain().on_start()
    model.on_start()  # type: ignore[unused-coroutine]


# ---------------------------------------------------------------- a handler that replies later


class Get(otp.Request[int], frozen=True):
    later: bool


class Precise(otp.GenServer):
    def handle_call(self, request: Get, sender: otp.From[int]) -> int:
        if request.later:
            return otp.NoReply
        return 1


class Explicit(otp.GenServer):
    def handle_call(self, request: Get, sender: otp.From[int]) -> int | otp.NoReplyType:
        if request.later:
            return otp.NoReply
        sender.reply("1")  # type: ignore[arg-type]
        return "1"  # type: ignore[return-value]


def shared_arguments(node: otp.Node) -> None:
    node.ref(Model, "model").count(otp.share("a"))
    node.ref(Model, "model").count(otp.share(1))  # type: ignore[arg-type]


# ---------------------------------------------------------------- durable actors


class Savings(otp.Durable):
    call_timeout = 30
    cents: int = 0

    @otp.method
    def deposit(self, cents: int) -> int:
        assert_type(self.otp.key, str)
        self.otp.ref(Model, "model")  # type: ignore[attr-defined]
        self.cents = "1"  # type: ignore[assignment]
        self.otp.later(Savings, "savings", key="bob", after=5).deposit(1)
        self.otp.later(Savings, "savings", key="bob").deposit("1")  # type: ignore[arg-type]
        self.otp.later(Model, "model").count("a")
        self.otp.later(Model, "model").embed.cast("a")
        self.otp.later(Model, "model").embed.cast(1)  # type: ignore[arg-type]
        self.otp.later(Model, "model").embed("a")  # type: ignore[unused-coroutine]
        self.otp.later(Precise, "precise").call(Get(later=False))
        self.otp.later(Precise, "precise").call(1)  # type: ignore[arg-type]
        self.otp.later(Model, "model", attempts=3, then=self.counted).count("a")
        self.otp.later(Model, "model", then=self.close)  # type: ignore[arg-type]
        self.otp.later(Model, "model", then=self.add)  # type: ignore[arg-type]
        return self.cents + cents

    def counted(self, outcome: otp.Outcome[int]) -> None:
        assert_type(outcome.result, int | None)

    def add(self, cents: int) -> None: ...

    def close(self) -> None: ...


async def durable_handles(node: otp.Node, client: otp.AsyncClient) -> None:
    assert_type(Savings(cents=1).deposit(1), int)
    assert_type(node.ref(Savings, "savings", key="ann", request_id="a").deposit(1), int)
    assert_type(await client.ref(Savings, "savings", key="ann").deposit(1), int)
    node.ref(Savings, "savings", key="ann").deposit("1")  # type: ignore[arg-type]
    node.ref(Savings, "savings", key=1)  # type: ignore[arg-type]


async def options_of_start(tree: otp.Supervisor, anys: dict[str, Any]) -> None:
    assert_type(otp.start(tree, name="shop", heartbeat="5s"), otp.StartedNode)
    otp.start(tree, **anys)
    assert_type(functools.partial(otp.start, name="shop")(tree), otp.StartedNode)
    await asyncio.to_thread(otp.start, tree, log="text", environ=None, **anys)
    otp.start(tree, name=1)  # type: ignore[arg-type]
    otp.start("tree.yaml")  # type: ignore[arg-type]
