"""Runs the officers' pages in a second process, so that ballots never wait for them.

The process is `ballot.web.office_server`. It starts when the community has officers, or when
somebody opens their pages, and the site's node supervises it. Requests that arrive during a restart
wait, and are answered after it. In `ps`, its name ends with `office/pages`.
"""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections import Counter
from collections.abc import Set
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, cast

import msgspec

import otp
from ballot.i18n.language import language, later, say, speaking
from ballot.office.database import OfficeError, office_file
from ballot.office.mail.link_again import ANY_VOTE, LinkRequests
from ballot.office.mail.smtp import mail_server
from ballot.report.html import Site
from ballot.web.base.guard import BODY_BYTES_MAX
from ballot.web.base.office_socket import (
    SOCKET,
    Asked,
    Head,
    Piece,
    Settings,
    Start,
    Stream,
    VoteKeys,
    open_stream,
)
from ballot.web.base.responses import NO_CACHE, html, message_page
from ballot.web.base.site_node import NODE, OFFICE_BYTES_MAX, limits
from ballot.web.base.streams import client_address
from otp.web.hosting import Application, Message, Receive, Send

REQUESTS_MAX = 50
"""The most concurrent requests to the officers' pages, so that connections remain for voters."""
VISITOR_REQUESTS_MAX = 30
"""The most such requests from one address, so that one visitor cannot lock the officers out."""
START_SECONDS_MAX = 20.0
"""How long a request waits for the process while it starts. That takes a second of CPU time."""
ANSWER_SECONDS_MAX = 300.0
"""How long a page may take to respond. Letters for 10,000 members need 45 s of CPU time."""
SILENT_SECONDS_MAX = 300.0
"""The node kills a process that misses a heartbeat for so long. Its work for 100,000 members on a
busy machine needs less."""
BACKOFF = otp.Backoff(initial=0.25, max=60.0)
"""The pauses between restarts of a process that crashes again and again."""
STOP_SECONDS_MAX = 1.0
"""A process that is too busy to exit in this time is killed."""
CONNECT_PAUSE_SECONDS = 0.05
"""The pause between two attempts to reach a process that starts."""
NODE_CHECK_SECONDS = 1.0
"""How often the site checks its node while the officers' process does not answer."""

TOO_MANY_REQUESTS = later(
    "The officers' pages are handling too many requests. Try again in a minute."
)
NO_ANSWER = later(
    "The officers' pages are not responding. Your last action may have been completed, so check "
    "the page again in a minute. Ballots are not affected."
)


class OfficeProcess:
    """Runs the process with the officers' pages, and forwards requests to it."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._wanted = asyncio.Event()
        self._socket = ""
        """The path of the socket, as soon as there is a node."""
        self._running = Counter[str]()
        """The number of running requests, by client address."""
        self._votes: Set[str] = frozenset()
        self._has_mail = False
        with suppress(OfficeError):  # the process reads the same variables, and logs the mistake
            self._has_mail = mail_server(os.environ) is not None
        self._links = set[asyncio.Task[None]]()
        self.link_requests = LinkRequests(self._can_send_link, self._ask_for_links)

    # ------------------------------------------------------------ the process

    async def run(self) -> None:
        """Keeps the process on a node until this is cancelled. Then it stops the node."""
        try:
            if not office_file(Path(self._settings.disk_dir), self._settings.community).exists():
                await self._wanted.wait()
            with NODE.in_use():
                while True:
                    try:
                        self._socket = await asyncio.to_thread(self._start)
                    except (otp.OtpError, OSError) as error:  # such as too many processes
                        print(f"office: {error}", file=sys.stderr, flush=True)
                        await asyncio.sleep(START_SECONDS_MAX)
                    else:
                        await self._follow()
        finally:
            await asyncio.to_thread(NODE.stop)

    def _start(self) -> str:
        """Adds the process to a node that lacks it, such as a new one. Returns its socket."""
        node = NODE.running()
        if all(child.id != "office" for child in node.which_children(NODE.office_parent)):
            pages = otp.ChildSpec(
                "pages",
                "ballot.web.office_server:OfficeServer",
                args={"settings": self._settings, "run_dir": node.run_dir},
                heartbeat=SILENT_SECONDS_MAX,
                start_timeout=ANSWER_SECONDS_MAX,
                shutdown=STOP_SECONDS_MAX,
                **limits(5, 500, {"data": OFFICE_BYTES_MAX}),  # ballots come first
            )
            office = otp.Supervisor(
                "office", [pages], max_restarts=100, backoff=BACKOFF, give_up="wait 60s"
            )
            node.start_child(NODE.office_parent, office)
        return f"{node.run_dir}/{SOCKET}"

    async def _follow(self) -> None:
        """Receives the keys of the votes that the process knows, until the process exits."""
        with suppress(OSError), closing(await self._open(NODE_CHECK_SECONDS)) as stream:
            await stream.write(VoteKeys())
            while isinstance(message := await stream.read(), VoteKeys):
                self._votes = message.keys

    async def _open(self, seconds: float) -> Stream:
        """Returns a new stream to a process that starts within this time. Raises OSError."""
        self._wanted.set()
        deadline = time.monotonic() + seconds
        async with asyncio.timeout(ANSWER_SECONDS_MAX):
            while time.monotonic() < deadline:
                with suppress(OSError):
                    if self._socket:
                        return await open_stream(self._socket)
                await asyncio.sleep(CONNECT_PAUSE_SECONDS)
        raise TimeoutError

    # ------------------------------------------------------------ links

    def _can_send_link(self, key: str) -> bool:
        return self._has_mail and (key == ANY_VOTE or key in self._votes)

    def _ask_for_links(self, asked: Set[tuple[str, str]]) -> None:
        task = asyncio.create_task(self._send_asked(Asked(frozenset(asked))))
        self._links.add(task)
        task.add_done_callback(self._links.discard)

    async def _send_asked(self, asked: Asked) -> None:
        with suppress(OSError), closing(await self._open(START_SECONDS_MAX)) as stream:
            async with asyncio.timeout(ANSWER_SECONDS_MAX):
                await stream.write(asked)

    # ------------------------------------------------------------ requests

    def before(self, site: Application) -> Application:
        """Returns an application that forwards `/office` to the process, and the rest to `site`."""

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
            await self._problem(TOO_MANY_REQUESTS)(scope, receive, send)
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
            site = Site(self._settings.community, installation=self._settings.installation)
            page = message_page(site, say("Temporarily unavailable"), say(text))
        answer: Any = html(page, 503, NO_CACHE)
        return cast(Application, answer.to_asgi_response(None, None))

    async def _forward(self, scope: Message, first: Piece, receive: Receive, send: Send) -> bool:
        """Relays a request to the process and back. Returns whether a response has begun."""
        try:
            stream = await self._open(START_SECONDS_MAX)
        except OSError:
            return False

        sending, started = asyncio.create_task(_send_request(scope, first, receive, stream)), False
        try:
            while True:
                async with asyncio.timeout(ANSWER_SECONDS_MAX):
                    part = await stream.read()
                if isinstance(part, VoteKeys):
                    self._votes = part.keys
                elif isinstance(part, Start):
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

    Until then, a request does not count against the limits.
    Pages wait for the rest of a body only if an officer sends it.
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
