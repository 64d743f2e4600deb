"""The dashboard: 100 browsers watch 1,000 idle programs.

Each browser asks once a second what has changed, as the script of the page does.
"""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from threading import Barrier
from time import perf_counter, sleep
from typing import Final
from urllib.parse import urlsplit

import otp
from benchmarks.report import Results, Row, at_most_times, percentile, run
from otp.core.node_files import run_marker
from tests.support.ports import ports_in_a_row

PROGRAMS, PROGRAMS_QUICK = 1_000, 100
BROWSERS: Final = 100
SECONDS, SECONDS_QUICK = 20, 3
WAIT_SECONDS_MAX: Final = 60.0


class Browser:
    """A browser with the page open. `times` has the seconds of each answer."""

    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        self._connection = HTTPConnection(parts.netloc, timeout=WAIT_SECONDS_MAX)
        self._connection.request("GET", f"/?{parts.query}")
        answer = self._connection.getresponse()
        answer.read()
        self._cookie = answer.headers["set-cookie"].partition(";")[0]
        self._prefix = answer.headers["location"].rstrip("/")
        self.whole, self.version, self.times = len(self._ask("/")), 0, list[float]()

    def _ask(self, path: str) -> bytes:
        self._connection.request("GET", self._prefix + path, headers={"cookie": self._cookie})
        return self._connection.getresponse().read()

    def look(self) -> int:
        """Asks what has changed. Returns the number of bytes."""
        began = perf_counter()
        text = self._ask(f"/live?&version={self.version}")
        self.times.append(perf_counter() - began)
        self.version = json.loads(text)["version"]
        return len(text)


def wait_for(url: str) -> None:
    """Waits until the dashboard answers: it starts after its node."""
    while True:
        try:
            Browser(url)
            return
        except ConnectionRefusedError:
            sleep(0.1)


def measure(quick: bool) -> Results:
    """Starts the programs, and lets the browsers watch."""
    programs = PROGRAMS_QUICK if quick else PROGRAMS
    seconds = SECONDS_QUICK if quick else SECONDS
    children = [otp.ChildSpec(f"p{n}", command=["sleep", "100000"]) for n in range(programs)]
    tree = otp.Supervisor("root", children, parallel=True)
    together = Barrier(BROWSERS)

    def watch(browser: Browser) -> int:
        browser.look()  # the first answer is the whole page
        browser.times.clear()
        together.wait(WAIT_SECONDS_MAX)
        total = 0
        for _ in range(seconds):
            began = perf_counter()
            total += browser.look()
            sleep(max(0.0, began + 1.0 - perf_counter()))
        return total

    with otp.start(tree, web=f"127.0.0.1:{ports_in_a_row(1)}") as node:
        found = run_marker.read(node.run_dir)
        assert found is not None, "the node has made its directory"
        wait_for(found.dashboard)
        with ThreadPoolExecutor(BROWSERS) as pool:
            browsers = [*pool.map(lambda _: Browser(found.dashboard), range(BROWSERS))]
            sent = [*pool.map(watch, browsers)]
    whole = browsers[0].whole
    each = sum(sent) / BROWSERS / seconds
    slow = percentile([t for browser in browsers for t in browser.times], 0.95) * 1000
    rows = [
        at_most_times("dashboard: bytes for each browser and second", "bytes", each, whole, 0.05),
        Row("dashboard: answer to one of 100 browsers, 95th percentile", "ms", slow),
    ]
    return {"page_bytes": whole, "bytes_each_second": each, "answer_p95_ms": slow}, rows


if __name__ == "__main__":
    run("dashboard", __doc__, measure)
