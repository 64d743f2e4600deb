"""The second process of a site. It has the officers' pages and their work, so that ballots never
wait for it: see `ballot.web.office_server`.

It starts when the community has officers, or when somebody opens their pages. Its requests wait in
a socket that survives it, so those that arrive during a restart are answered after it.
"""

from __future__ import annotations

import asyncio
import socket
import sys
import time
from collections import Counter
from collections.abc import Set
from contextlib import suppress
from pathlib import Path
from typing import Any, cast

import msgspec

from ballot.i18n.language import language, later, say, speaking
from ballot.office.database import office_file
from ballot.office.mail.link_again import LinkRequests
from ballot.report.html import Site
from ballot.web.base.guard import BODY_BYTES_MAX
from ballot.web.base.responses import NO_CACHE, html, message_page
from ballot.web.base.streams import client_address
from ballot.web.office_socket import (
    Asked,
    Head,
    Piece,
    Settings,
    Start,
    Stream,
    VoteKeys,
    connect,
    open_stream,
)
from otp.web.hosting import Application, Message, Receive, Send

REQUESTS_MAX = 50
"""Requests to the officers' pages at the same time. Others use the connections of the site, too."""
VISITOR_REQUESTS_MAX = 30
"""Of these, from one address. The other places stay free for officers."""
START_SECONDS_MAX = 20.0
"""How long a request waits for the process while it starts. That takes a second of CPU time."""
ANSWER_SECONDS_MAX = 300.0
"""How long a page may work. Letters for 10,000 members need 45 s of CPU time."""
SILENT_SECONDS_MAX = 300.0
"""After this time without a sign of life, the process is killed. It sends one each second, but not
while it works for 100,000 members on a busy machine."""
PAUSE_SECONDS_FIRST, PAUSE_SECONDS_MAX = 0.25, 60.0
"""The pause before a restart. It doubles until the process has lived for the longest one."""

TOO_MANY = later("Too many requests to the officers' pages wait. Try again in a minute.")
NO_ANSWER = later(
    "The officers' pages do not answer now. Perhaps your last step was done: look at the page "
    "again in a minute. Ballots are not affected."
)


class OfficeProcess:
    """Runs the process, and forwards requests to it."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._wanted, self._ready = asyncio.Event(), asyncio.Event()
        self._requests, self._waiting = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        """Each message has the socket of one request. The second end stays open here, too, so that
        requests wait while no process reads them."""
        self._requests.setblocking(False)
        self._running = Counter[str]()
        """The requests that have a place, by visitor."""
        self._votes: Set[str] = frozenset()
        self._links = set[asyncio.Task[None]]()
        self.link_requests = LinkRequests(lambda key: key in self._votes, self._ask_for_links)

    # ------------------------------------------------------------ the process

    async def run(self) -> None:
        """Keeps the process running until this is cancelled."""
        if not office_file(Path(self._settings.disk_dir), self._settings.community).exists():
            await self._wanted.wait()
        pause = PAUSE_SECONDS_FIRST
        while True:
            started = time.monotonic()
            try:
                reason = await self._run_once()
            except OSError as error:  # such as too many processes
                reason = f"cannot start: {error.strerror}"
            if time.monotonic() - started > PAUSE_SECONDS_MAX:
                pause = PAUSE_SECONDS_FIRST
            text = f"office: the process with the officers' pages {reason}"
            print(f"{text}; it restarts in {pause:g} s", file=sys.stderr, flush=True)
            await asyncio.sleep(pause)
            pause = min(2 * pause, PAUSE_SECONDS_MAX)

    async def _run_once(self) -> str:
        """Runs one process. Returns why it has ended. Raises OSError if it cannot start."""
        own, other = socket.socketpair()
        line = await connect(own)
        try:
            with other:
                process = await asyncio.create_subprocess_exec(
                    *(sys.executable, "-P", "-m", "ballot.web.office_server"),
                    str(self._waiting.fileno()),
                    stdin=other.fileno(),
                    pass_fds=[self._waiting.fileno()],
                )
            try:
                reason = await self._follow(line)
            finally:
                self._ready.clear()
                with suppress(ProcessLookupError):
                    process.kill()
                code = await process.wait()
        finally:
            line.close()
        return reason or f"has ended with code {code}"

    async def _follow(self, line: Stream) -> str:
        """Listens to the process until it ends. Returns why it must be killed, if it must."""
        with suppress(OSError):  # it has ended already
            await line.write(self._settings)
        try:
            while True:
                async with asyncio.timeout(SILENT_SECONDS_MAX):
                    news = await line.read()
                if not isinstance(news, VoteKeys):
                    return ""
                self._votes = news.keys
                self._ready.set()
        except TimeoutError:
            return f"was silent for {SILENT_SECONDS_MAX:g} s"

    async def _open(self) -> Stream:
        """Returns a new stream to the process. Raises OSError and TimeoutError."""
        self._wanted.set()
        async with asyncio.timeout(START_SECONDS_MAX):
            await self._ready.wait()
        return await open_stream(self._requests)

    # ------------------------------------------------------------ links

    def _ask_for_links(self, asked: Set[tuple[str, str]]) -> None:
        task = asyncio.create_task(self._send_asked(Asked(frozenset(asked))))
        self._links.add(task)
        task.add_done_callback(self._links.discard)

    async def _send_asked(self, asked: Asked) -> None:
        with suppress(OSError, TimeoutError):
            stream = await self._open()
            try:
                async with asyncio.timeout(ANSWER_SECONDS_MAX):
                    await stream.write(asked)
            finally:
                stream.close()

    # ------------------------------------------------------------ requests

    def before(self, site: Application) -> Application:
        """Returns an application that has the officers' pages, and all others of `site`."""

        async def both(scope: Message, receive: Receive, send: Send) -> None:
            path = scope.get("path", "")
            is_office = scope["type"] == "http" and (path == "/office" or path[:8] == "/office/")
            await (self._answer if is_office else site)(scope, receive, send)

        return both

    async def _answer(self, scope: Message, receive: Receive, send: Send) -> None:
        if (first := await _first_piece(receive)) is None:
            return
        visitor, running = client_address(scope), self._running
        if running.total() >= REQUESTS_MAX or running[visitor] >= VISITOR_REQUESTS_MAX:
            await self._problem(TOO_MANY)(scope, receive, send)
            return
        running[visitor] += 1
        try:
            if not await self._forward(scope, first, receive, send):
                await self._problem(NO_ANSWER)(scope, receive, send)
        finally:
            running[visitor] -= 1
            if not running[visitor]:
                del running[visitor]

    def _problem(self, text: str) -> Application:
        with speaking(language(self._settings.language)):
            page = message_page(Site(self._settings.community), say("Not available now"), say(text))
        answer: Any = html(page, 503, NO_CACHE)
        return cast(Application, answer.to_asgi_response(None, None))

    async def _forward(self, scope: Message, first: Piece, receive: Receive, send: Send) -> bool:
        """Sends a request to the process, and its answer to the browser. False without one."""
        try:
            stream = await self._open()
        except (OSError, TimeoutError):
            return False
        sending, started = asyncio.create_task(_send_request(scope, first, receive, stream)), False
        try:
            while True:
                async with asyncio.timeout(ANSWER_SECONDS_MAX):
                    part = await stream.read()
                if isinstance(part, Start):
                    headers = [*part.headers]
                    await send(
                        {"type": "http.response.start", "status": part.status, "headers": headers}
                    )
                    started = True
                elif isinstance(part, Piece):
                    await send(
                        {"type": "http.response.body", "body": part.body, "more_body": part.more}
                    )
                    if not part.more:
                        return True
                else:
                    return started  # the server then cuts the connection, so the browser notices
        except TimeoutError:
            return started
        finally:
            sending.cancel()
            stream.close()


async def _first_piece(receive: Receive) -> Piece | None:
    """Returns the whole body of a form, or the beginning of an upload. None if the browser is gone.

    A request takes no place before that. Pages wait for more only if an officer sends it.
    """
    body = bytearray()
    while (message := await receive())["type"] == "http.request":
        body += message["body"]
        if not message["more_body"] or len(body) > BODY_BYTES_MAX:
            return Piece(bytes(body), message["more_body"])
    return None


async def _send_request(scope: Message, first: Piece, receive: Receive, stream: Stream) -> None:
    """Sends a request as it arrives. Closes the stream when the browser has gone."""
    fields = {name: scope.get(name) for name in Head.__struct_fields__}
    with suppress(OSError):  # the process has answered without the whole request, or has ended
        await stream.write(msgspec.convert(fields, Head))
        await stream.write(first)
        while (message := await receive())["type"] == "http.request":
            await stream.write(Piece(message["body"], message["more_body"]))
        stream.close()
