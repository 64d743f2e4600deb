"""Many readers of one site, which has no elections.

- changes: how long a change needs to reach 1,000 open connections, and the memory. The floor is an
  asyncio server that writes the same bytes to 1,000 sockets. Both run in processes of their own,
  and send in turn. The time is that from the first reader to the last one.
- kept: 100 requests on one connection, as a proxy keeps it. The floor is a new connection for each.
"""

from __future__ import annotations

import asyncio
import os
import select
import socket
import subprocess
import sys
from collections.abc import Sequence
from http.client import HTTPConnection
from pathlib import Path
from time import perf_counter
from typing import Final

import psutil

from benchmarks.report import Results, at_most_times, percentile, repeats, run

READERS: Final = 1_000
EVENTS, EVENTS_QUICK = 200, 20
DATA: Final = "x" * 400
"""About as much as a change of an election."""
REQUEST: Final = b"GET /api/events HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"


REQUESTS: Final = 100
ROUNDS, ROUNDS_QUICK = 50, 10


class Server:
    """A server in a process of its own. It prints its port, and sends an event for each line."""

    def __init__(self, kind: str) -> None:
        words = [sys.executable, "-m", "benchmarks.readers", "--serve", kind]
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(words, stdin=pipe, stdout=pipe, text=True)
        assert self.process.stdout
        self.port = int(self.process.stdout.readline())
        self.sockets: list[socket.socket] = []
        self.before = self.memory()

    def memory(self) -> int:
        """Private bytes."""
        return int(psutil.Process(self.process.pid).memory_full_info().uss)

    def connect(self) -> None:
        """Opens all connections, and reads what comes first."""
        for _ in range(READERS):
            connection = socket.create_connection(("127.0.0.1", self.port))
            connection.sendall(REQUEST)
            text = b""
            while b"restart" not in text:
                text += connection.recv(4096)
            connection.setblocking(False)
            self.sockets.append(connection)

    def seconds(self) -> float:
        """Sends an event. Returns the time from the first reader to the last one."""
        poll, left = select.epoll(), {each.fileno(): each for each in self.sockets}
        for number in left:
            poll.register(number, select.EPOLLIN)
        assert self.process.stdin
        self.process.stdin.write("\n")
        self.process.stdin.flush()
        first = 0.0
        while left:
            for number, _ in poll.poll(30):
                first = first or perf_counter()
                if left[number].recv(65536).endswith(b"\n"):
                    poll.unregister(number)
                    del left[number]
        poll.close()
        return perf_counter() - first

    def close(self) -> None:
        """Ends the process."""
        for each in self.sockets:
            each.close()
        self.process.kill()
        self.process.communicate()


def measure(quick: bool) -> Results:
    """Measure both."""
    servers = {kind: Server(kind) for kind in ("site", "floor")}
    try:
        for server in servers.values():
            server.connect()
        times: dict[str, list[float]] = {kind: [] for kind in servers}
        for number in range(EVENTS_QUICK if quick else EVENTS):
            for kind in servers if number % 2 else reversed(servers):
                times[kind].append(servers[kind].seconds() * 1000)
        before, after = servers["site"].before / 2**20, servers["site"].memory() / 2**20
    finally:
        for server in servers.values():
            server.close()
    site, floor = (percentile(times[kind], 0.5) for kind in servers)
    figures = {"site_ms": site, "floor_ms": floor, "memory_mb": [before, after]}
    return figures, [
        at_most_times(f"readers: a change to {READERS:,} of them", "ms", site, floor, 3),
        at_most_times(f"readers: memory of a site with {READERS:,}", "MB", after, before, 2),
    ]


def measure_kept(quick: bool) -> Results:
    """Measure requests on kept and on new connections, in turn."""
    server = Server("site")
    times: dict[int, list[float]] = {1: [], REQUESTS: []}
    try:
        for _ in range(repeats(ROUNDS_QUICK) if quick else ROUNDS):
            for count, found in times.items():
                found.append(_request_seconds(server.port, connections=count) * 1000)
    finally:
        server.close()
    kept, new = (percentile(found, 0.5) for found in times.values())
    question = f"readers: {REQUESTS} requests on one kept connection, and on {REQUESTS} new ones"
    return {"kept_ms": kept, "new_ms": new}, [at_most_times(question, "ms", kept, new, 1)]


def _request_seconds(port: int, *, connections: int) -> float:
    """Returns how long `REQUESTS` requests take on so many connections, one after the other."""
    started = perf_counter()
    for _ in range(connections):
        connection = HTTPConnection("127.0.0.1", port)
        for _ in range(REQUESTS // connections):
            connection.request("GET", "/health")
            connection.getresponse().read()
        connection.close()
    return perf_counter() - started


# ------------------------------------------------------------ the processes that send


async def _lines() -> asyncio.StreamReader:
    reader = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(reader)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    return reader


async def _site() -> None:
    from ballot.web.app import application
    from ballot.web.base.cluster_reader import ClusterReader
    from ballot.web.base.server import serving

    reader = ClusterReader("MI", Path(os.devnull))
    listener = socket.create_server(("127.0.0.1", 0), backlog=READERS)
    async with serving(application(reader), listener, on_stop=reader.streams.close):
        print(listener.getsockname()[1], flush=True)
        lines = await _lines()
        while await lines.readline():
            reader.feed.publish("election", DATA)


async def _floor() -> None:
    writers: list[asyncio.StreamWriter] = []

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"restart\n")
        writers.append(writer)

    server = await asyncio.start_server(accept, "127.0.0.1", 0, backlog=READERS)
    print(server.sockets[0].getsockname()[1], flush=True)
    lines = await _lines()
    while await lines.readline():
        for writer in writers:
            writer.write(DATA.encode() + b"\n")


def main(arguments: Sequence[str]) -> None:
    """Measure and print, or serve."""
    if arguments[:1] == ["--serve"]:
        asyncio.run(_site() if arguments[1] == "site" else _floor())
    else:
        run("readers", __doc__, {"changes": measure, "kept": measure_kept})


if __name__ == "__main__":
    main(sys.argv[1:])
