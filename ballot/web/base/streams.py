"""Server-sent events for many readers: each event is written to all connections in one turn.

An event is encoded once. The connections get the same bytes, without a task that wakes up for each
of them. A reader that does not read is disconnected, and can continue later.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import deque
from collections.abc import Awaitable, Callable, Collection
from ipaddress import ip_address, ip_network
from itertools import islice
from typing import Any

import msgspec
from litestar import Response
from litestar.exceptions import ServiceUnavailableException

from otp.web.hosting import Application, Message, Receive, Send

READERS_MAX = 1_000
"""The most event streams of a site. At the limit, client addresses get equal shares."""
FILES_NEEDED = 1_600
"""The open files that a site needs for its full limits: 1,200 connections, and a quarter spare."""
WAITING_BYTES_MAX = 256 << 10
"""A client with more unsent bytes than this is too slow, and is disconnected."""
HEARTBEAT_SECONDS = 15.0
"""The interval of heartbeats. Proxies close connections that are silent for a minute."""
RETRY_MS = 2_000
BEAT = b": still here\n"
"""The heartbeat. It has no empty line, which many libraries would take for an event."""
EVENTS_KEPT = 256
"""How many recent events a feed keeps for clients that reconnect."""
HEADERS = (
    (b"content-type", b"text/event-stream"),
    (b"cache-control", b"no-store"),
    (b"x-accel-buffering", b"no"),  # else nginx keeps events until it has many
)
REDUCED_LIMIT_MIN = 16
"""A shortage of open files never reduces a limit below this."""
TRANSPORT = "ballot.transport"
"""The key of the connection in an ASGI scope's extensions: see `server.ImpatientProtocol`."""


def within_open_files(limit: int) -> int:
    """Returns a limit of connections, reduced in proportion if too few files may be open."""
    import resource  # not at the top: `ballot count --page` loads this module on Windows, too

    files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    reduced = max(limit * files // FILES_NEEDED, REDUCED_LIMIT_MIN)
    return min(limit, reduced) if files >= 0 else limit


def client_address(scope: Any) -> str:
    """Returns the client address that a request counts against in the per-address limits.

    Behind a proxy, all connections come from this machine, and only the last address in
    `X-Forwarded-For` is from the proxy: the client may have sent the others. Others than a proxy on
    this machine are not believed. A client with IPv6 has a whole network (/64) of addresses.
    """
    peer = scope["client"][0] if scope.get("client") else ""
    passed_on = [value for name, value in scope["headers"] if name == b"x-forwarded-for"]
    try:
        if passed_on and ip_address(peer).is_loopback:
            last = ip_address(passed_on[-1].rpartition(b",")[2].strip().decode("latin-1"))
            return str(ip_network((last, 64), strict=False) if last.version == 6 else last)
    except ValueError:
        pass  # no address, so the header says nothing
    return peer


class TooManyReaders(ServiceUnavailableException):
    """The site has reached its limit of open event streams."""

    detail = "Too many programs are following changes; try again later or use another site."


class _Reader:
    """A client of an event stream. Events wait in `early` until the response has begun.

    `beat` keeps it open while nothing happens. With `only`, it gets only events with this key.
    """

    __slots__ = ("_chunked", "_transport", "beat", "early", "only")

    def __init__(
        self, transport: asyncio.Transport, *, chunked: bool, beat: bytes, only: str | None
    ) -> None:
        self._transport, self._chunked, self.beat, self.only = transport, chunked, beat, only
        self.early: list[bytes] | None = []

    def write(self, text: bytes, chunk: bytes) -> None:
        """Writes an event. `chunk` is the same event, encoded as an HTTP/1.1 chunk."""
        if self.early is not None:
            self.early.append(text)
            return
        self._transport.write(chunk if self._chunked else text)
        if self._transport.get_write_buffer_size() > WAITING_BYTES_MAX:
            self._transport.abort()

    def begin(self) -> None:
        """Writes the events that arrived before the response began."""
        early, self.early = self.early or [], None
        for text in early:
            self.write(text, _chunk(text))

    def close(self) -> None:
        """Ends the connection after its last bytes."""
        self._transport.close()


def _chunk(text: bytes) -> bytes:
    return b"%x\r\n%b\r\n" % (len(text), text)


class Channel:
    """The readers of one feed."""

    def __init__(self, streams: Streams) -> None:
        self._streams = streams
        self.readers: set[_Reader] = set()

    def write(self, text: bytes, keys: Collection[str] = ()) -> None:
        """Sends an event to all readers, except those that have asked for another key."""
        chunk = _chunk(text)
        for reader in [*self.readers]:
            if reader.only is None or reader.only in keys:
                reader.write(text, chunk)

    def beat(self) -> None:
        """Sends a heartbeat to all readers."""
        for reader in [*self.readers]:
            reader.write(reader.beat, _chunk(reader.beat))

    def answer(
        self,
        begin: Callable[[], Awaitable[Callable[[], bytes]]],
        address: str,
        only: str | None = None,
    ) -> EventStream:
        """Returns the answer for a new reader at this address. Raises TooManyReaders.

        `begin` can wait for what the reader has missed. Then it returns a function that returns it,
        so that nothing is missing between this and the next event. With `only`, the reader gets
        only the events that have this key.
        """
        self._streams.check_place(address)

        async def stream(scope: Message, receive: Receive, send: Send) -> None:
            reader, transport = None, scope["extensions"][TRANSPORT]
            self._streams.take_place(address, transport)
            # `ballot follow` sends no `Accept`. At each empty line, it looks whether the election
            # is over. Libraries for events send the header, and take such a line for an event.
            end = b"" if b"accept" in dict(scope["headers"]) else b"\n"

            try:
                missed = await begin()
                chunked = scope["http_version"] == "1.1"
                reader = _Reader(transport, chunked=chunked, beat=BEAT + end, only=only)
                first = b"retry: %d\n%b%b" % (RETRY_MS, end, missed())
                self.readers.add(reader)

                await send({"type": "http.response.start", "status": 200, "headers": HEADERS})
                await send({"type": "http.response.body", "body": first, "more_body": True})
                reader.begin()
                if self._streams.closed:
                    reader.close()

                while (await receive())["type"] != "http.disconnect":
                    pass
            finally:
                self._streams.leave_place(address, transport)
                if reader is not None:
                    self.readers.discard(reader)

        return EventStream(stream)


class EventStream(Response[None]):
    """A streaming response that lasts until the reader or the site ends it."""

    def __init__(self, stream: Application) -> None:
        super().__init__(None, media_type="text/event-stream")
        self._stream = stream

    def to_asgi_response(self, *_: Any, **options: Any) -> Any:
        """Returns the ASGI application."""
        return self._stream


class Streams:
    """All channels of a site. They share the limit of readers, and one heartbeat."""

    def __init__(self, *, heartbeat_seconds: float = HEARTBEAT_SECONDS) -> None:
        self._channels: list[Channel] = []
        self._places: dict[str, dict[asyncio.Transport, None]] = {}
        """The connections from each address, the oldest first."""
        self._heartbeat_seconds = heartbeat_seconds
        self._timer: asyncio.TimerHandle | None = None
        self.closed = False

    def channel(self) -> Channel:
        """Returns a new channel."""
        channel = Channel(self)
        self._channels.append(channel)
        return channel

    def remove(self, channel: Channel) -> None:
        """Forgets a channel without readers."""
        self._channels.remove(channel)

    def check_place(self, address: str) -> str | None:
        """Returns the address that must lose a stream to admit this one, or None if none must.

        That is the address with the most readers, if it still has as many after one has gone.
        Raises TooManyReaders if there is none.
        """
        if sum(map(len, self._places.values())) < within_open_files(READERS_MAX):
            return None
        largest = max(self._places, key=lambda each: len(self._places[each]))
        if len(self._places[largest]) <= len(self._places.get(address, ())) + 1:
            raise TooManyReaders
        return largest

    def take_place(self, address: str, transport: asyncio.Transport) -> None:
        """Registers a reader. At the limit, it disconnects the oldest one of another address.

        Raises TooManyReaders.
        """
        if (largest := self.check_place(address)) is not None:
            oldest = next(iter(self._places[largest]))
            self.leave_place(largest, oldest)
            oldest.abort()

        self._places.setdefault(address, {})[transport] = None
        if self._timer is None:
            self._beat_later()

    def leave_place(self, address: str, transport: asyncio.Transport) -> None:
        """Unregisters a reader that has disconnected."""
        readers = self._places.get(address, {})
        readers.pop(transport, None)
        if not readers:
            self._places.pop(address, None)
        if not self._places and self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _beat_later(self) -> None:
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(self._heartbeat_seconds, self._beat)

    def _beat(self) -> None:
        for channel in self._channels:
            channel.beat()
        self._beat_later()

    def close(self) -> None:
        """Ends all streams, because the site stops."""
        self.closed = True
        for channel in self._channels:
            for reader in [*channel.readers]:
                reader.close()


class Feed:
    """Sends all changes of a site to its own pages.

    A client that reconnects sends the id of the last event that it received, and gets those after
    it. If they are no longer here, it first gets the event `restart`: read everything again.
    """

    def __init__(self, streams: Streams) -> None:
        self._run = secrets.token_hex(4)
        self._number = 0
        self._kept: deque[tuple[bytes, Collection[str]]] = deque(maxlen=EVENTS_KEPT)
        self.channel = streams.channel()

    @property
    def last_id(self) -> str:
        """The id of the last event. A page has it, so that its script misses no event."""
        return f"{self._run}-{self._number}"

    def publish(self, name: str, data: Any, keys: Collection[str] = ()) -> None:
        """Sends an event with its data as JSON. Clients can ask for it by one of its `keys`."""
        self._number += 1
        text = event(self.last_id, name, data)
        self._kept.append((text, keys))
        self.channel.write(text, keys)

    def subscribe(self, last_id: str, address: str = "", only: str | None = None) -> EventStream:
        """Returns an answer with the events after the one with this id. Raises TooManyReaders.

        `address` is that of the client: see `client_address`. With `only`, the answer has only
        the events with this key: none for an empty one.
        """

        async def begin() -> Callable[[], bytes]:
            return lambda: self._missed(last_id, only)

        return self.channel.answer(begin, address, only)

    def _missed(self, last_id: str, only: str | None) -> bytes:
        run, _, number = last_id.partition("-")
        if run == self._run and number.isdecimal() and len(number) <= 18:
            missed = self._number - int(number)
            if 0 <= missed <= len(self._kept):
                events = islice(self._kept, len(self._kept) - missed, None)
                return b"".join(text for text, keys in events if only is None or only in keys)
        return event(self.last_id, "restart", {})


def event(id: str, name: str, data: Any) -> bytes:
    """Returns a server-sent event."""
    encoded = msgspec.json.encode(data)
    return b"id: %b\nevent: %b\ndata: %b\n\n" % (id.encode(), name.encode(), encoded)
