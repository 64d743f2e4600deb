"""A reader of server-sent events, without a network."""

from __future__ import annotations

import asyncio

from ballot.web.base.streams import TRANSPORT


class Wire:
    """The connection of a reader. It keeps what was written, without the marks of chunks."""

    def __init__(self) -> None:
        self.text, self.closed, self.waiting = b"", False, 0
        self.gone, self.news = asyncio.Event(), asyncio.Event()

    def write(self, chunk: bytes) -> None:
        size, _, rest = chunk.partition(b"\r\n")
        self.add(rest[: int(size, 16)])

    def add(self, text: bytes) -> None:
        self.text += text
        self.news.set()

    def get_write_buffer_size(self) -> int:
        return self.waiting

    def close(self) -> None:
        self.closed = True
        self.gone.set()

    abort = close


class SseReader:
    """Reads a stream until it is closed, or leaves it."""

    def __init__(self, answer, headers=()) -> None:
        self.wire = Wire()
        extensions = {TRANSPORT: self.wire}
        scope = {"http_version": "1.1", "headers": headers, "extensions": extensions}
        run = answer.to_asgi_response(None, None)(scope, self._receive, self._send)
        self.task = asyncio.create_task(run)

    async def _receive(self) -> dict[str, str]:
        await self.wire.gone.wait()
        return {"type": "http.disconnect"}

    async def _send(self, message) -> None:
        self.wire.add(message.get("body", b""))

    async def events(self, count: int) -> list[bytes]:
        """Waits until so many events are there, and takes them."""
        async with asyncio.timeout(30):
            while self.wire.text.count(b"\n\n") < count:
                self.wire.news.clear()
                await self.wire.news.wait()
        *found, rest = self.wire.text.split(b"\n\n", count)
        self.wire.text = rest
        return [each + b"\n\n" for each in found]

    async def leave(self) -> None:
        self.wire.close()
        await self.task
