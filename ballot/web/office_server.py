"""The process of a site with the officers' pages.

`ballot.web.base.office_process` adds it to the node of the site, and sends the requests. This
process also sends mails, sees who has voted, and deletes old votes. It can be killed at any time:
all that it must remember is in the officers' file.
"""

from __future__ import annotations

import asyncio
import os
import sys
from contextlib import closing, suppress
from pathlib import Path
from typing import NoReturn, cast

import otp
from ballot.authorization import read_token
from ballot.office.database import OfficeError, OfficeStore, office_file
from ballot.office.mail.smtp import mail_server
from ballot.web.app import OFFICE_ROUTES, pages
from ballot.web.base.cluster_reader import ClusterReader
from ballot.web.base.dormant_cache import dormant_cache_path
from ballot.web.base.office_socket import (
    SOCKET,
    Asked,
    Head,
    Settings,
    Stream,
    VoteKeys,
    accept_streams,
    serve_request,
)
from ballot.web.base.site_node import NODE
from ballot.web.office.context import Office
from otp.web.hosting import Application, Message, Receive, Send

SEND_KEYS_SECONDS = 1.0
"""How often the site learns which votes there are."""


def office_of(settings: Settings, reader: ClusterReader) -> Office:
    """Returns what the officers of this community prepare. Without a writable folder, nothing."""
    try:
        store = OfficeStore(office_file(Path(settings.disk_dir), settings.community))
        token = read_token(Path(settings.token_file))
        mail = mail_server(os.environ)
        return Office(
            reader,
            settings.sites,
            store=store,
            token=token,
            mail=mail,
            language=settings.language,
        )
    except (OSError, OfficeError) as error:
        problem = f"This site has no pages for officers: {error}"
        print(problem, file=sys.stderr, flush=True)
        return Office(reader, settings.sites, problem=problem)


async def serve(settings: Settings, socket: str) -> NoReturn:
    """Answers requests until a part of this process has failed. Then raises `otp.Stop`."""
    dormant_cache = dormant_cache_path(Path(settings.disk_dir), settings.community)
    reader = ClusterReader(
        settings.community,
        Path(settings.sockets),
        dormant_cache=dormant_cache,
        installation=settings.installation,
    )
    office = office_of(settings, reader)
    site = pages(
        reader, OFFICE_ROUTES, sites=settings.sites, office=office, language=settings.language
    )
    application = cast(Application, site)

    async def handle(stream: Stream) -> None:
        async def send_keys(now: int = 0) -> float:
            await stream.write(VoteKeys(_known(office)))
            return SEND_KEYS_SECONDS

        async def with_keys(scope: Message, receive: Receive, send: Send) -> None:
            async def send_after_keys(message: Message) -> None:
                if message["type"] == "http.response.start" and scope["method"] == "POST":
                    await send_keys()  # so the next ballot page knows a restored vote
                await send(message)

            await application(scope, receive, send_after_keys)

        match await stream.read():
            case Head() as head:
                await serve_request(with_keys, head, stream)
            case Asked(links):
                office.link_requests.send(links)
            case VoteKeys():
                await reader.loops.start(send_keys)

    async with site.lifespan():
        tasks = (site.state.reading, site.state.office)
        with closing(await accept_streams(socket, handle)):
            await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
    raise otp.Stop("part of the officers' process has failed")


def _known(office: Office) -> frozenset[str]:
    with suppress(OfficeError):  # this site has no officers' file
        return frozenset(vote.key for vote in office.store.votes())
    return frozenset()


class OfficeServer(otp.Actor):
    """The worker that serves the officers' pages.

    It answers heartbeats in the pages' event loop, so a blocked loop is detected.
    """

    def __init__(self, settings: Settings, run_dir: str) -> None:
        NODE.join(run_dir)
        self._settings, self._socket = settings, f"{run_dir}/{SOCKET}"

    async def on_start(self) -> None:
        """Begins to serve. A failure of a part crashes the actor."""
        self.otp.spawn(serve(self._settings, self._socket))
