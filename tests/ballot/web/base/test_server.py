"""Clients that are too slow: their connections are closed, so that others have a place."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import pytest

pytest.importorskip("uvicorn")

import uvicorn
from uvicorn.server import ServerState

from ballot.web.base import server
from ballot.web.base.guard import Application, Message, Receive, Send

SECONDS_MAX = 30.0
CLOSED = -1
HUGE = b"x" * (64 << 20)
"""More than the kernel keeps for a client that does not read."""


class Clock:
    """The event loop of a server, with a time that a test sets."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._now, self._timers = 0.0, list[tuple[float, asyncio.Event, Callable[[], object]]]()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loop, name)

    def time(self) -> float:
        return self._now

    def call_at(self, at: float, callback: Callable[[], object]) -> Any:
        cancelled = asyncio.Event()
        self._timers.append((at, cancelled, callback))
        return SimpleNamespace(cancel=cancelled.set)

    def call_later(self, seconds: float, callback: Callable[[], object]) -> Any:
        return self.call_at(self._now + seconds, callback)

    def pass_by(self, seconds: float) -> None:
        self._now += seconds
        for at, cancelled, callback in self._timers:
            if at <= self._now and not cancelled.is_set():
                cancelled.set()
                callback()


@asynccontextmanager
async def connected(
    site: Application, clock: Clock | None = None
) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    """A connection to a site that runs in this process."""
    config = uvicorn.Config(site, http=server.ImpatientProtocol, log_config=None)
    config.load()
    state = ServerState()

    def protocol() -> asyncio.Protocol:
        return server.ImpatientProtocol(config, state, {}, clock)  # type: ignore[arg-type]

    listening = await asyncio.get_running_loop().create_server(protocol, "127.0.0.1", 0)
    async with listening, asyncio.timeout(SECONDS_MAX):
        reader, writer = await asyncio.open_connection(*listening.sockets[0].getsockname())
        try:
            yield reader, writer
        finally:
            writer.close()


def test_a_request_that_does_not_end_is_too_slow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "REQUEST_SECONDS_MAX", 0.1)

    async def site(scope: Message, receive: Receive, send: Send) -> None:
        raise AssertionError("the request is not complete")

    async def run() -> None:
        async with connected(site) as (reader, writer):
            writer.write(b"GET / HTTP/1.1\r\nHost: ")
            assert await reader.read() == b""

    asyncio.run(run())


@pytest.mark.long
def test_a_client_that_does_not_read_its_answer_is_too_slow(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server, "ANSWER_MS_MAX", 300)
    sent = asyncio.Event()

    async def site(scope: Message, receive: Receive, send: Send) -> None:
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": HUGE, "more_body": True})
        await receive()  # until the client is gone
        sent.set()

    async def run() -> None:
        async with connected(site) as (_, writer):
            writer.write(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
            await sent.wait()

    asyncio.run(run())


@pytest.mark.parametrize(
    ("part", "seconds", "parts"),
    [
        (server.PROGRESS_BYTES, 9.0, 50),  # a slow line
        (server.PROGRESS_BYTES, 9.0, 200),  # for ever
        (server.PROGRESS_BYTES, 11.0, 3),  # with a pause that is too long
        (1, 3.0, 9),  # drops
    ],
)
def test_an_upload_may_last_as_long_as_much_of_it_arrives(
    part: int, seconds: float, parts: int
) -> None:
    async def run() -> bytes:
        clock, arrived = Clock(), asyncio.Queue[int]()

        async def site(scope: Message, receive: Receive, send: Send) -> None:
            more = True
            while more:
                message = await receive()
                more = message.get("more_body", False)
                is_open = message["type"] == "http.request"
                arrived.put_nowait(len(message["body"]) if is_open else CLOSED)
            if is_open:
                await send({"type": "http.response.start", "status": 204, "headers": []})
                await send({"type": "http.response.body"})

        async with connected(site, clock) as (reader, writer):
            head = f"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: {part * parts}\r\n\r\n"
            writer.write(head.encode())
            for _ in range(parts):
                writer.write(b"x" * part)
                missing = part
                while missing > 0:
                    if (size := await arrived.get()) == CLOSED:
                        return b""
                    missing -= size
                clock.pass_by(seconds)
            return await reader.read(12)

    good = parts == 50
    assert asyncio.run(run()) == (b"HTTP/1.1 204" if good else b"")
