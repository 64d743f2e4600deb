"""Iterates over the keys or states of a durable child: merges pages from its shards."""

from __future__ import annotations

import heapq
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager
from itertools import repeat
from typing import Any

import msgspec

from otp.core.errors import NoProcess, Undecodable
from otp.core.messages import Request
from otp.core.tree import FRONT


class CountShards(Request[int], frozen=True, tag="otp.CountShards"):
    """Asks a front for the number of its shards."""


class KeyPage(msgspec.Struct, frozen=True):
    """Sorted keys of one shard."""

    keys: list[str]
    is_last: bool


class ListKeys(Request[KeyPage], frozen=True, tag="otp.ListKeys"):
    """Asks a front for the keys of a shard that follow `after`."""

    shard: int
    after: str


class StatePage(KeyPage, frozen=True):
    """Sorted keys of one shard, with the encoded state of each."""

    states: list[bytes]


class ListStates(Request[StatePage], frozen=True, tag="otp.ListStates"):
    """Asks a front for up to `count` states of a shard."""

    shard: int
    after: str
    count: int = 1000


class Listing:
    """Iterates over the keys of a durable child, holding one page of each shard.

    Given a class, it yields the keys with their objects.
    """

    def __init__(self, path: str, timeout: float, cls: Any = None, after: str = "") -> None:
        self._path = path
        self._timeout = timeout
        self._cls = cls
        self._after = after
        self._request = ListKeys if cls is None else ListStates
        self._wanted: list[ListKeys | ListStates] = []
        self._pages: dict[int, tuple[Iterator[tuple[str, int, bytes]], bool]] = {}
        self._heads: list[tuple[str, int, bytes]] = []  # a heap

    @classmethod
    def of_states(cls, durable: type, path: str, after: str, timeout: float) -> Listing:
        if not hasattr(durable, "_otp_load"):
            raise TypeError(f"states: {durable!r} is not an otp.Durable; write states(Class, path)")
        return cls(path, timeout, durable, after)

    def read(self, call: Callable[..., Any]) -> Iterator[Any]:
        with self._front() as front:
            self._begin(call(front, CountShards(), timeout=self._timeout))
            while self._wanted:
                yield from self._merge(call(front, self._wanted[-1], timeout=self._timeout))

    async def awaited(self, call: Callable[..., Awaitable[Any]]) -> AsyncIterator[Any]:
        with self._front() as front:
            self._begin(await call(front, CountShards(), timeout=self._timeout))
            while self._wanted:
                for item in self._merge(await call(front, self._wanted[-1], timeout=self._timeout)):
                    yield item

    @contextmanager
    def _front(self) -> Iterator[str]:
        try:
            yield f"{self._path}/{FRONT}"
        except NoProcess:
            raise NoProcess(what="list the keys of a durable child", to=self._path) from None

    def _begin(self, shards: int) -> None:
        self._wanted = [self._request(shard, self._after) for shard in range(shards)]

    def _merge(self, page: KeyPage) -> Iterator[Any]:
        """Takes the reply to the last wanted request. Yields until it needs another page."""
        shard = self._wanted.pop().shard
        states = page.states if isinstance(page, StatePage) else repeat(b"")
        self._pages[shard] = (zip(page.keys, repeat(shard), states), page.is_last)
        self._advance(shard, self._after)
        while self._heads and not self._wanted:
            key, shard, state = heapq.heappop(self._heads)
            self._advance(shard, key)
            yield key if self._cls is None else (key, self._load(key, state))

    def _advance(self, shard: int, last_key: str) -> None:
        rest, is_last = self._pages[shard]
        if (head := next(rest, None)) is not None:
            heapq.heappush(self._heads, head)
        elif not is_last:
            self._wanted.append(self._request(shard, last_key))

    def _load(self, key: str, state: bytes) -> Any:
        try:
            return self._cls._otp_load(key, state)
        except ValueError as error:
            problem = f"{error}. To skip this key, pass after={key!r}"
            raise Undecodable(what="states", to=self._path, problem=problem) from error
