"""Calls as a type checker sees them: `make lint` fails if one of these mistakes is no error."""

from __future__ import annotations

from concurrent import futures

import otp
import otp.aio


class Get(otp.Request[int], frozen=True):
    """A request without its parentheses is a class."""

    key: str


def wrong(node: otp.Node, server: otp.GenServer) -> None:
    """Each line is a mistake that a checker names."""
    text: str = node.call("cache", Get("a"))  # type: ignore[assignment]
    number: int = node.call("cache", Get)  # type: ignore[assignment]
    number = server.call("cache", Get)  # type: ignore[assignment]
    print(text, number)


async def also_wrong(node: otp.aio.AsyncNode) -> None:
    """The same with asyncio."""
    number: int = await node.call("cache", Get)  # type: ignore[assignment]
    print(number)


def with_a_pool(workers: int) -> futures.ProcessPoolExecutor:
    """Ours has the type of the standard pool, and keeps the types of calls."""
    pool = otp.ProcessPoolExecutor(workers, call_timeout="long")  # type: ignore[arg-type]
    text: str = pool.submit(len, "abc").result()  # type: ignore[assignment]
    print(text)
    return pool


def with_a_map_pool() -> None:
    """The results of `otp.ProcessPool` have the type that the function returns."""
    with otp.ProcessPool(2) as pool:
        first: str = next(pool.imap(len, ["abc"]))  # type: ignore[assignment]
        texts = pool.map_async(len, ["abc"]).get()
        print(first, texts[0].upper())  # type: ignore[attr-defined]
