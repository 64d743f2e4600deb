"""The process of a site with the officers' pages: `python -m ballot.web.office_server`.

`ballot.web.office_process` starts it, and sends the settings and the requests. This process also
sends mails, sees who has voted, and deletes old votes. It can be killed at any time: all that it
must remember is in the officers' file.
"""

from __future__ import annotations

import asyncio
import ctypes
import os
import resource
import signal
import socket
import sys
from contextlib import suppress
from pathlib import Path
from typing import cast

from ballot.authorization import read_token
from ballot.office.database import OfficeError, OfficeStore, office_file
from ballot.office.mail.smtp import mail_server
from ballot.web.app import OFFICE_ROUTES, pages
from ballot.web.base.cluster_reader import ClusterReader
from ballot.web.office.context import Office
from ballot.web.office_socket import (
    Asked,
    Head,
    Settings,
    Stream,
    VoteKeys,
    accept_streams,
    connect,
    serve_request,
)
from otp.web.hosting import Application

PRIORITY = 5
"""Added to the `nice` of the site, so that ballots come first."""
MEMORY_BYTES_MAX = 2 << 30
"""Enough for lists of 100,000 members. A page that needs more fails."""
FIRST_TO_KILL = "500"
"""Linux kills this process before those with ballots if the machine has no memory left."""
NEWS_SECONDS = 1.0
"""How often the site learns which votes there are, and that this process works."""
_PR_SET_PDEATHSIG = 1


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


async def serve(line: Stream, requests: socket.socket) -> None:
    """Answers requests until the site has ended, or a part of this process."""
    settings = await line.read()
    if not isinstance(settings, Settings):
        return
    reader = ClusterReader(settings.community, Path(settings.sockets))
    office = office_of(settings, reader)
    site = pages(
        reader, OFFICE_ROUTES, sites=settings.sites, office=office, language=settings.language
    )
    application = cast(Application, site)

    async def handle(stream: Stream) -> None:
        match await stream.read():
            case Head() as head:
                await serve_request(application, head, stream)
            case Asked(links):
                office.link_requests.send(links)

    async with site.lifespan():
        tasks = (site.state.reading, site.state.office)
        with accept_streams(requests, handle):
            while not any(task.done() and task.exception() for task in tasks):
                await line.write(VoteKeys(_known(office)))
                await asyncio.sleep(NEWS_SECONDS)


def _known(office: Office) -> frozenset[str]:
    with suppress(OfficeError):  # this site has no officers' file
        return frozenset(vote.key for vote in office.store.votes())
    return frozenset()


def main() -> None:
    """Serves until the site ends, which the kernel tells with a signal."""
    # A terminal and systemd send these to all processes of the site. This one ends with the first.
    # The processes that count start without these handlers, but would go on to ignore a signal.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: None)
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)
    os.nice(PRIORITY)
    _, most = resource.getrlimit(resource.RLIMIT_DATA)
    if most == resource.RLIM_INFINITY or most > MEMORY_BYTES_MAX:
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, most))
    with suppress(OSError):  # a container can forbid it
        Path("/proc/self/oom_score_adj").write_text(FIRST_TO_KILL)
    requests = socket.socket(fileno=int(sys.argv[1]))

    async def run() -> None:
        with suppress(OSError):  # the site has ended
            await serve(await connect(socket.socket(fileno=sys.stdin.fileno())), requests)

    asyncio.run(run())


if __name__ == "__main__":
    main()
