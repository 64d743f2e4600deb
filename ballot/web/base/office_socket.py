"""The socket protocol between a site's listening process and the one with the officers' pages.

Each request has a Unix socket of its own, on which both sides write parts of it: the fields and
messages of ASGI. The first process has parsed the request already, so the other one does not parse
HTTP, and cannot understand a request in another way. With a socket for each request, a slow
transfer holds up no other request.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from typing import TypeAlias

import msgspec

from ballot.installation import COMMUNITIES, Installation
from otp.web.hosting import Application, Message

PIECE_BYTES_MAX = 64 << 10
"""Larger bodies travel in several parts, so that ballots never wait for one of them."""
SOCKET = "office.sock"
"""The socket's name in the folder of the site's node, which other users cannot enter."""
_SIZE_BYTES = 4
_ACCEPTED = b"!"

Header: TypeAlias = tuple[bytes, bytes]


class Head(msgspec.Struct, frozen=True, tag=True):
    """The fields of an ASGI scope that pages use."""

    method: str
    scheme: str
    path: str
    raw_path: bytes
    query_string: bytes
    headers: tuple[Header, ...]
    client: tuple[str, int] | None = None
    server: tuple[str, int | None] | None = None


class Start(msgspec.Struct, frozen=True, tag=True):
    """The start of an HTTP response."""

    status: int
    headers: tuple[Header, ...]


class Piece(msgspec.Struct, frozen=True, tag=True):
    """A part of the body of a request or an answer. `more`: it was not the last one."""

    body: bytes
    more: bool


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of the process with the officers' pages.

    - sockets: the folder with the sockets of the nodes on this machine
    - disk_dir: the folder with the officers' file
    - token_file: the token of the cluster
    - sites: the addresses of the sites of all communities, including this one
    - language: of the site
    """

    community: str
    sockets: str
    disk_dir: str
    token_file: str
    sites: dict[str, str]
    language: str = ""
    installation: Installation = COMMUNITIES


class Asked(msgspec.Struct, frozen=True, tag=True):
    """Requests to resend lost links: the key of a vote and an email address for each."""

    links: frozenset[tuple[str, str]]


class VoteKeys(msgspec.Struct, frozen=True, tag=True):
    """The keys of the votes whose members the officers' process knows.

    The site sends this once, without keys. It then gets them regularly, and before the answer to
    each form.
    """

    keys: frozenset[str] = frozenset()


Part: TypeAlias = Head | Start | Piece | Asked | VoteKeys

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Part).decode


class Stream:
    """A connection that carries one request and its response, as a sequence of parts."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    async def write(self, part: Part) -> None:
        """Sends a part. Waits while the other side reads slowly. Raises OSError if it is gone."""
        encoded = _encode(part)
        self._writer.write(len(encoded).to_bytes(_SIZE_BYTES, "big") + encoded)
        await self._writer.drain()

    async def read(self) -> Part | None:
        """Returns the next part, or None if the other side has ended."""
        try:
            size = int.from_bytes(await self._reader.readexactly(_SIZE_BYTES), "big")
            return _decode(await self._reader.readexactly(size))
        except OSError, asyncio.IncompleteReadError:
            return None

    def close(self) -> None:
        """Ends the stream. The other side still gets what was written."""
        self._writer.close()


async def open_stream(path: str) -> Stream:
    """Connects, and waits until `accept_streams` has accepted the stream. Raises OSError.

    So nothing is sent to a process that ends before that, and the next one can get the request.
    """
    reader, writer = await asyncio.open_unix_connection(path)
    try:
        if not await reader.read(len(_ACCEPTED)):
            raise ConnectionResetError
    except BaseException:
        writer.close()
        raise
    return Stream(reader, writer)


async def accept_streams(path: str, handle: Callable[[Stream], Awaitable[None]]) -> asyncio.Server:
    """Handles each new stream in a task of its own. It replaces the socket of a killed process."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(Stream(reader, writer)) as stream, suppress(OSError):  # the site has gone
            writer.write(_ACCEPTED)
            await handle(stream)

    return await asyncio.start_unix_server(serve, path)


async def serve_request(application: Application, head: Head, stream: Stream) -> None:
    """Gives a request to an ASGI application, and sends its answer."""

    async def receive() -> Message:
        part = await stream.read()
        if not isinstance(part, Piece):
            return {"type": "http.disconnect"}
        return {"type": "http.request", "body": part.body, "more_body": part.more}

    async def send(message: Message) -> None:
        if message["type"] == "http.response.start":
            await stream.write(Start(message["status"], tuple(message["headers"])))
            return
        body, more = message.get("body", b""), message.get("more_body", False)
        for start in range(0, max(1, len(body)), PIECE_BYTES_MAX):
            end = start + PIECE_BYTES_MAX
            await stream.write(Piece(body[start:end], more or end < len(body)))
        # The other side closes the stream when it has the whole answer. If this one did so while a
        # part of the request is unread, the kernel would drop the answer.
        while not more and await stream.read() is not None:
            pass

    scope = {
        "type": "http",
        "asgi": {"version": "3.0", "spec_version": "2.3"},
        "http_version": "1.1",
        "root_path": "",
        "extensions": {},
        **msgspec.structs.asdict(head),
    }
    await application(scope, receive, send)
