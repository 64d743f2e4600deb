"""A general meeting: "please vote now". All members in the hall open their link at the same time.

Each phone has a connection of its own, and asks for the same pages as the script of the ballot
page. With nginx, as the guide configures it, they open their links within five seconds: all of them
have one address, which a proxy can shut out.
"""

from __future__ import annotations

import asyncio
import html
import re
import ssl
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from threading import Barrier
from time import perf_counter, sleep
from typing import Final
from urllib.parse import urlencode, urlsplit

from ballot.cluster.embedded import Cluster
from ballot.cluster.node import ClusterError
from ballot.files.export import folder as directory
from ballot.web.voting import voter_texts as texts
from ballot.web.voting.ballot_states import STATES
from benchmarks.report import Results, Row, at_least, at_most, percentile, run
from benchmarks.support.clusters import BASE_PORT, FREE_BYTES_MIN
from benchmarks.votes import connect, open_election
from otp.testing import eventually
from tests.support.proxies import installed, proxy_of

SITE: Final = "CA"
MEMBERS: Final = 80
RUNS, RUNS_QUICK = 3, 1
OPENING_SECONDS: Final = 5.0
WAIT_SECONDS_MAX: Final = 60.0


class Phone:
    """The browser of one member. `times` has the seconds of each page."""

    def __init__(self, url: str, key: str, code: str) -> None:
        parts = urlsplit(url)
        self._path, self._code, self.times = f"/vote/{key}", code, list[float]()
        self._connection = HTTPConnection(parts.netloc, timeout=WAIT_SECONDS_MAX)
        if parts.scheme == "https":
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            self._connection = HTTPSConnection(
                parts.netloc, timeout=WAIT_SECONDS_MAX, context=context
            )

    def _page(self, form: dict[str, str] | None = None) -> str:
        headers = {"content-type": "application/x-www-form-urlencoded"}
        began = perf_counter()
        if form is None:
            self._connection.request("GET", self._path)
        else:
            self._connection.request("POST", self._path, urlencode(form), headers)
        page = self._connection.getresponse().read().decode()
        self.times.append(perf_counter() - began)
        return page

    def open(self) -> bool:
        """Opens the link. Returns whether the member sees the ballot."""
        page, status = self._page(), self._page({"code": self._code, "action": "status"})
        return 'name="code"' in page and STATES["no ballot"].while_open in status

    def vote(self, candidate: str) -> bool:
        """Checks and casts a ballot. Returns whether it is in the box."""
        page = self._page({"code": self._code, f"q1.{candidate}": "1", "action": "check"})
        fields = re.findall(r'<input type="hidden" name="(.*?)" value="(.*?)">', page)
        form = {html.unescape(name): html.unescape(value) for name, value in fields}
        return texts.IN_THE_BOX in self._page({**form, "action": "cast"})

    def close(self) -> None:
        """Ends the connection."""
        self._connection.close()


def new_vote(cluster: Cluster) -> tuple[str, list[str]]:
    """Opens a vote. Returns its key and the codes, when the site shows the ballot."""

    async def open_vote() -> tuple[str, list[str]]:
        async with connect(cluster) as elections:
            return await open_election(elections, "codes", MEMBERS)

    key, codes = asyncio.run(open_vote())
    phone = Phone(cluster.sites.urls[SITE], key, codes[0])
    eventually(phone.open, within=WAIT_SECONDS_MAX)
    phone.close()
    return key, codes


def all_vote(cluster: Cluster) -> list[float]:
    """All members open, check and cast at the same time. Returns the seconds of all pages."""
    key, codes = new_vote(cluster)
    candidate = directory.load(directory.SAMPLE).definition.contest.candidates[0].id
    phones = [Phone(cluster.sites.urls[SITE], key, code) for code in codes]
    together = Barrier(MEMBERS)

    def take_part(phone: Phone) -> bool:
        together.wait(WAIT_SECONDS_MAX)
        done = phone.open() and phone.vote(candidate)
        phone.close()
        return done

    with ThreadPoolExecutor(MEMBERS) as hall:
        if not all(hall.map(take_part, phones)):
            raise RuntimeError("hall: a ballot is not in the box")
    return [seconds for phone in phones for seconds in phone.times]


def all_open(cluster: Cluster, proxy: str) -> int:
    """All members open their link within some seconds. Returns how many see their ballot."""
    key, codes = new_vote(cluster)
    began = perf_counter()

    def opens(number: int) -> bool:
        phone = Phone(proxy, key, codes[number])
        sleep(max(0.0, began + number * OPENING_SECONDS / MEMBERS - perf_counter()))
        sees = phone.open()
        phone.close()
        return sees

    with ThreadPoolExecutor(MEMBERS) as hall:
        return sum(hall.map(opens, range(MEMBERS)))


def measure(quick: bool) -> Results:
    """Starts a cluster with sites, and lets a hall vote several times."""
    runs, seen = list[Sequence[float]](), list[int]()
    with Cluster(base_port=BASE_PORT, free_bytes_min=FREE_BYTES_MIN, web=True) as cluster:
        cluster.sites.join()
        for _ in range(RUNS_QUICK if quick else RUNS):
            runs.append(all_vote(cluster))
        if installed("nginx"):
            with (
                tempfile.TemporaryDirectory(prefix="ballot-nginx-") as folder,
                proxy_of(cluster.sites.urls[SITE], "nginx", Path(folder)) as proxy,
            ):
                seen = [all_open(cluster, proxy) for _ in runs]
    slowest = [max(times) * 1000 for times in runs]
    median = percentile([seconds for times in runs for seconds in times], 0.5) * 1000
    rows: list[Row] = [
        at_most(f"hall: the slowest page while {MEMBERS} vote at once", "ms", max(slowest), 2_000)
    ]
    if seen:
        question = f"hall: of {MEMBERS} members, see their ballot through nginx"
        rows.append(at_least(question, "members", min(seen), MEMBERS))
    return {"slowest_ms": slowest, "median_ms": median, "seen": seen}, rows


def main() -> None:
    """Measure and print."""
    try:
        run("hall", __doc__, measure)
    except ClusterError as error:
        sys.exit(f"hall: {error}")


if __name__ == "__main__":
    main()
