"""The web site of a community: how fast it answers, and its memory.

The smallest page of the same server is the floor: it only says "ok". Requests for both alternate on
one connection. The election is the sample with 6,400 ballots.
"""

from __future__ import annotations

import asyncio
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.client import HTTPConnection
from itertools import islice
from time import perf_counter
from typing import Any, Final
from urllib.parse import urlsplit

import psutil

from ballot.client import Elections, new_id
from ballot.cluster.embedded import Cluster
from ballot.cluster.node import ClusterError
from ballot.election.messages import (
    Ballot,
    Candidate,
    CastBallot,
    Choice,
    CloseElection,
    Contest,
    CreateElection,
    Definition,
    OpenElection,
    Rules,
)
from ballot.requests import HOST
from benchmarks.report import (
    Results,
    at_least_times,
    at_most,
    at_most_times,
    note,
    percentile,
    repeats,
    run,
)
from benchmarks.support.clusters import (
    BASE_PORT,
    FREE_BYTES_MIN,
    INFLIGHT,
    Bench,
    ballots,
    open_election,
    per_second,
)
from otp.testing import eventually

KEY: Final = "web/site"
BALLOTS, CLIENTS = 6_400, 64
REQUESTS, REQUESTS_QUICK = 1_000, 300
STARTS, STARTS_QUICK = 5, 3
PAIRS, PAIRS_QUICK = 7, 2
SECONDS: Final = 2.0
COUNT_SECONDS_MAX: Final = 60.0
SITE: Final = "CA"
LARGE_KEY: Final = "web/large"
CANDIDATES, LARGE_BALLOTS, RANKS = 1_000, 30, 50


async def cast(elections: Elections, ballot: Ballot) -> None:
    """Casts one ballot."""
    vote = CastBallot(command_id=new_id(), key=KEY, actor=ballot.credential, ballot=ballot)
    await elections.command(vote)


async def vote(cluster: Cluster) -> None:
    """Casts all ballots of the sample, and closes the election."""
    await open_election(cluster, KEY)
    sockets = [cluster.socket_dir(node) for node in cluster.nodes]
    async with Elections(sockets, token=cluster.token) as elections:
        left = islice(ballots(KEY), BALLOTS)

        async def client() -> None:
            for ballot in left:
                await cast(elections, ballot)

        await asyncio.gather(*(client() for _ in range(CLIENTS)))
        await elections.command(CloseElection(command_id=new_id(), key=KEY, actor="officer"))


async def first_ballot(cluster: Cluster) -> None:
    """Opens an election and casts one ballot."""
    await open_election(cluster, KEY)
    async with Elections([cluster.socket_dir(cluster.nodes[0])]) as elections:
        await cast(elections, next(ballots(KEY)))


def start_seconds(web: bool) -> float:
    """Returns how long it takes from the start of a cluster to its first ballot."""
    started = perf_counter()
    with Cluster(
        base_port=BASE_PORT, free_bytes_min=FREE_BYTES_MIN, web=web, list_votes=True
    ) as cluster:
        asyncio.run(first_ballot(cluster))
        return perf_counter() - started


@contextmanager
def open_browser(url: str) -> Iterator[None]:
    """Shows a page in a browser while the block runs. Without Chromium, only reads the feed."""
    path = shutil.which("chromium") or shutil.which("google-chrome")
    words = [str(path), "--headless", "--no-sandbox", "--remote-debugging-port=0", url]
    if path is None:
        note("Without Chromium, curl has read the feed of changes instead of a browser.")
        words = ["curl", "--silent", "--no-buffer", f"{url}/api/events"]
    with (
        tempfile.TemporaryDirectory(prefix="ballot-browser-") as home,
        subprocess.Popen(
            words,
            env={**os.environ, "HOME": home},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        ) as browser,
    ):
        try:
            yield
        finally:
            os.killpg(browser.pid, signal.SIGKILL)


def ballots_per_second(pairs: int, seconds: float) -> dict[str, list[float]]:
    """Measures a cluster with four sites and an open browser, and one without, in turn."""
    rates: dict[str, list[float]] = {"with": [], "without": []}
    with (
        Cluster(
            base_port=BASE_PORT, free_bytes_min=FREE_BYTES_MIN, web=True, list_votes=True
        ) as shown,
        Cluster(base_port=BASE_PORT + 100, free_bytes_min=FREE_BYTES_MIN) as plain,
    ):
        shown.sites.join()
        benches = {"with": Bench(shown), "without": Bench(plain)}
        for bench in benches.values():
            bench.load(INFLIGHT, seconds)  # the first commands after a start are slow
        for _ in range(pairs):
            with open_browser(shown.sites.urls[SITE]):
                benches["with"].load(INFLIGHT, seconds)  # meanwhile, the browser starts
                rates["with"].append(per_second(benches["with"].load(INFLIGHT, seconds)))
            rates["without"].append(per_second(benches["without"].load(INFLIGHT, seconds)))
    return rates


class Client:
    """One connection to a site, as a browser keeps it."""

    def __init__(self, url: str) -> None:
        self._connection = HTTPConnection(urlsplit(url).netloc)

    def get(self, path: str, **headers: str) -> tuple[int, bytes, str]:
        """Returns the status, the body and the ETag of an answer."""
        self._connection.request("GET", path, headers=headers)
        answer = self._connection.getresponse()
        return answer.status, answer.read(), answer.getheader("etag", "")

    def seconds(self, path: str, **headers: str) -> float:
        """Returns how long an answer takes."""
        started = perf_counter()
        self.get(path, **headers)
        return perf_counter() - started


async def close_large_election(cluster: Cluster) -> None:
    """Holds an election whose result has a round for each of many candidates."""
    people = tuple(Candidate(f"c{i}", f"Candidate {i}") for i in range(CANDIDATES))
    contest = Contest("board", "irv", people, Rules(overvote="skip", stop="two-remain"))
    rng = random.Random(1)
    async with Elections([cluster.socket_dir(cluster.nodes[0])], token=cluster.token) as elections:

        async def send(kind: Any, actor: str = "officer", **fields: Any) -> None:
            await elections.command(kind(command_id=new_id(), key=LARGE_KEY, actor=actor, **fields))

        await send(CreateElection, definition=Definition("Board", contest))
        await send(OpenElection)
        for voter in map(str, range(LARGE_BALLOTS)):
            marks = tuple((each.id,) for each in rng.sample(people, RANKS))
            await send(CastBallot, voter, ballot=Ballot(voter, Choice("r", marks)))
        await send(CloseElection)


def slowest_page_beside_large_count(cluster: Cluster, path: str) -> float:
    """Returns the longest time of a page, while the sites count and compare a large election."""
    asyncio.run(close_large_election(cluster))
    reader, client = (Client(cluster.sites.urls[SITE]) for _ in range(2))

    def is_compared() -> bool:
        return reader.get(f"/elections/{LARGE_KEY}")[1].count("✓ same result".encode()) == 4

    with ThreadPoolExecutor(1) as thread:
        reading = thread.submit(eventually, is_compared, within=5 * COUNT_SECONDS_MAX)
        slowest = client.seconds(path)
        while not reading.done():
            slowest = max(slowest, client.seconds(path))
        reading.result()
    return slowest


def measure(quick: bool) -> Results:
    """Starts clusters with and without sites, then asks a site for a result."""
    starts = [
        (start_seconds(True), start_seconds(False))
        for _ in range(repeats(STARTS_QUICK) if quick else STARTS)
    ]
    with_sites, without = (percentile(each, 0.5) for each in zip(*starts, strict=True))
    with Cluster(
        base_port=BASE_PORT, free_bytes_min=FREE_BYTES_MIN, web=True, list_votes=True
    ) as cluster:
        asyncio.run(vote(cluster))
        cluster.sites.join()
        client = Client(cluster.sites.urls[SITE])
        path = f"/elections/{KEY}"
        started = perf_counter()
        eventually(lambda: b"same result" in client.get(path)[1], within=COUNT_SECONDS_MAX)
        counted_s = perf_counter() - started
        _, page, etag = client.get(path)
        times: list[tuple[float, ...]] = []
        for _ in range(REQUESTS_QUICK if quick else REQUESTS):
            known = {"If-None-Match": etag}
            times.append(
                (client.seconds(path), client.seconds(path, **known), client.seconds("/health"))
            )
        with cluster.node(HOST) as host:
            (pid,) = (row.pid for row in host.processes() if row.path == f"ballot/sites/{SITE}")
        memory_mib = psutil.Process(pid).memory_full_info().uss / (1 << 20)
        slowest_s = slowest_page_beside_large_count(cluster, path)
    rates = ballots_per_second(repeats(PAIRS_QUICK) if quick else PAIRS, SECONDS)
    shown, plain = (percentile(rates[name], 0.5) for name in ("with", "without"))
    whole, unchanged, smallest = (percentile(each, 0.5) * 1000 for each in zip(*times, strict=True))
    figures = {
        "first_ballot_s": with_sites,
        "first_ballot_without_sites_s": without,
        "page_ms": whole,
        "unchanged_ms": unchanged,
        "smallest_ms": smallest,
        "counted_s": counted_s,
        "slowest_beside_large_count_s": slowest_s,
        "page_kib": len(page) / 1024,
        "memory_mib": memory_mib,
        "ballots_s": rates,
    }
    first = "web: first ballot of a cluster with sites, and without"
    return figures, [
        at_most_times(first, "s", with_sites, without, 1.2),
        at_least_times(
            "web: ballots with four sites and a browser, and without", "/s", shown, plain, 0.9
        ),
        at_most_times("web: a result page, and the smallest page", "ms", whole, smallest, 2),
        at_most("web: slowest page while 1,000 candidates are counted", "s", slowest_s, 1),
        at_most("web: size of a result page", "KiB", len(page) / 1024, 100),
        at_most("web: private memory of one site", "MiB", memory_mib, 60),
    ]


def main() -> None:
    """Measure and print."""
    try:
        run("web", __doc__, measure)
    except ClusterError as error:
        sys.exit(f"web: {error}")


if __name__ == "__main__":
    main()
