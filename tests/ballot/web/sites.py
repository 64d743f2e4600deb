"""A site with fixed elections and without a cluster, on a real port of this machine."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from ballot.election.history import Change
from ballot.election.messages import Definition, Paper
from ballot.election.projections import Figures
from ballot.election.state import Status
from ballot.web.base.api_types import CopyInfo
from ballot.web.base.cluster_reader import ClusterReader, KnownElection
from otp.replication.messages import Record

RECORD = Record(1, "MI-A-1", ("MI-A-1",), "active", None, 1, "x")
SECONDS_MAX = 30.0


def known(
    key: str, definition: Definition, status: Status = "closed", **figures: int
) -> KnownElection:
    """An election of a still site. If it is open, its ballot page has the same key."""
    if status == "open":
        definition = replace(definition, paper=Paper(key, (key,), 1, b"", definition.title))
    return KnownElection(key, RECORD, definition, Figures(status, **figures))


class StillReader(ClusterReader):
    """Knows these elections, which never change."""

    def __init__(self, elections: Iterable[KnownElection], community: str = "MI") -> None:
        super().__init__(community, Path("nowhere"))
        self._known = {known.key: known for known in elections}
        self.folders, self.connected = ("a node",), True

    async def run(self) -> None:
        await asyncio.Event().wait()

    def election(self, key: str) -> KnownElection | None:
        return self._known.get(key)

    async def history(self, key: str) -> list[Change]:
        return []

    async def copy_info(self, known: KnownElection) -> CopyInfo | None:
        return CopyInfo("MI-A-1", up_to_date=True, position=9, behind=0)


@contextmanager
def running(reader: ClusterReader, sites: Mapping[str, str] = {}, **parts: Any) -> Iterator[int]:
    """Runs the site in a thread, with further `parts` for `application`. Returns its port."""
    from ballot.web.app import application
    from ballot.web.base.server import serving

    listener = socket.create_server(("127.0.0.1", 0), backlog=2_000)
    loop, stop, ready = asyncio.new_event_loop(), asyncio.Event(), threading.Event()

    async def run() -> None:
        site = application(reader, sites=sites, **parts)
        async with serving(site, listener, on_stop=reader.streams.close):
            ready.set()
            await stop.wait()

    thread = threading.Thread(target=loop.run_until_complete, args=(run(),))
    thread.start()
    assert ready.wait(SECONDS_MAX)
    try:
        yield listener.getsockname()[1]
    finally:
        loop.call_soon_threadsafe(stop.set)
        thread.join()
        loop.close()
        listener.close()


def get(port: int, path: str, **headers: str) -> tuple[int, str]:
    """Returns the status and the text of an answer, on a connection of its own."""
    connection = HTTPConnection("127.0.0.1", port, timeout=SECONDS_MAX)
    try:
        connection.request(
            "GET", path, headers={k.replace("_", "-"): v for k, v in headers.items()}
        )
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    finally:
        connection.close()
