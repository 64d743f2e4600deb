"""The ballot page of a site that looks after 10,000 members, while an officer opens their list.

The floor is another site of the same cluster, with 100 members. Both are measured in turn. A new
browser asks for the page each 50 ms, and a late answer also delays those after it.
"""

from __future__ import annotations

import re
import secrets
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from time import perf_counter, sleep
from typing import Final
from urllib.parse import urlencode, urlsplit

from ballot.cluster.embedded import Cluster
from ballot.cluster.node import ClusterError
from ballot.election.messages import Officer, credential_hash
from ballot.office.database import OfficeStore, office_file
from benchmarks.report import Results, at_most, at_most_times, percentile, repeats, run
from benchmarks.support.clusters import BASE_PORT, FREE_BYTES_MIN
from otp.testing import eventually

FEW, MANY = 100, 10_000
SITES: Final = {FEW: "MI", MANY: "CA"}
TURNS, TURNS_QUICK = 6, 2
SECONDS: Final = 5.5
"""One turn. A site looks at all its members each 5 s."""
INTERVAL_S: Final = 0.05
LOOKS_INTERVAL_S: Final = 1.0
WAIT_SECONDS_MAX: Final = 60.0


class Desk:
    """The browser of an officer."""

    def __init__(self, url: str, token: str) -> None:
        self._host, self._cookie = urlsplit(url).netloc, ""
        self._cookie = self.send("/office", {"token": token})[1].partition(";")[0]

    def send(self, path: str, form: dict[str, str] | None = None) -> tuple[str, str, str]:
        """Returns where an answer leads, its cookie, and the page."""
        connection = HTTPConnection(self._host, timeout=WAIT_SECONDS_MAX)
        headers = {"cookie": self._cookie, "content-type": "application/x-www-form-urlencoded"}
        body = None if form is None else urlencode(form)
        connection.request("GET" if form is None else "POST", path, body, headers)
        answer = connection.getresponse()
        page = answer.read().decode()
        connection.close()
        if answer.status >= 400:
            raise RuntimeError(f"office: {path} answers {answer.status}: {page[-2000:]}")
        return answer.getheader("location", ""), answer.getheader("set-cookie", ""), page

    def open_vote(self, members: int) -> str:
        """Seals a vote with so many members, and opens it. Returns its key."""
        title = f"Vote of {members}"
        path = self.send("/office", {"title": title})[0].removesuffix("/paper")
        paper = {"title": title, "method1": "motion", "action": "save"}
        self.send(f"{path}/paper", {"revision": self._revision(f"{path}/paper"), **paper})
        lines = "\n".join(f"Member {n},m{n}@club.example" for n in range(members))
        revision = self._revision(f"{path}/members")
        self.send(f"{path}/members", {"revision": revision, "text": f"name,email\n{lines}"})
        self.send(path, {"action": "seal", "revision": self._revision(path)})
        fields = {name: self._field(path, name) for name in ("id", "seen")}
        self.send(path, {"action": "open", **fields})
        return path.removeprefix("/office/")

    def _revision(self, path: str) -> str:
        return self._field(path, "revision")

    def _field(self, path: str, name: str) -> str:
        found = re.search(rf'name="{name}" value="(\w+)"', self.send(path)[2])
        if found is None:
            raise RuntimeError(f"office: {path} has no field {name}")
        return found[1]


@contextmanager
def looking(desk: Desk, key: str, times: list[float]) -> Iterator[None]:
    """Opens the list of the members again and again while the block runs."""
    over = threading.Event()

    def look() -> None:
        while not over.wait(LOOKS_INTERVAL_S):
            started = perf_counter()
            desk.send(f"/office/{key}/members")
            times.append(perf_counter() - started)

    thread = threading.Thread(target=look)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


def has_ballot(url: str, key: str) -> bool:
    """Opens the ballot page of a vote, as a new visitor."""
    connection = HTTPConnection(urlsplit(url).netloc, timeout=WAIT_SECONDS_MAX)
    connection.request("GET", f"/vote/{key}")
    found = b'name="code"' in connection.getresponse().read()
    connection.close()
    return found


def ballot_pages(url: str, key: str, seconds: float) -> list[float]:
    """Returns how long each page took, from the time at which it was due."""
    times, began = list[float](), perf_counter()
    for number in range(int(seconds / INTERVAL_S)):
        due = began + number * INTERVAL_S
        sleep(max(0.0, due - perf_counter()))
        if not has_ballot(url, key):
            raise RuntimeError(f"office: {key} has no ballot page")
        times.append(perf_counter() - due)
    return times


def measure(quick: bool) -> Results:
    """Opens a vote at each site, and asks for their ballot pages in turn."""
    pages: dict[int, list[float]] = {FEW: [], MANY: []}
    looks: dict[int, list[float]] = {FEW: [], MANY: []}
    votes: dict[int, tuple[Desk, str, str]] = {}
    with Cluster(base_port=BASE_PORT, free_bytes_min=FREE_BYTES_MIN, web=True) as cluster:
        cluster.sites.join()
        for members, site in SITES.items():
            url, token = cluster.sites.urls[site], secrets.token_urlsafe()
            store = OfficeStore(office_file(Path(cluster.run_dir), site))
            store.set_officer(Officer("Ann", credential_hash(token)))
            store.close()
            desk = Desk(url, token)
            votes[members] = desk, url, desk.open_vote(members)
            eventually(partial(has_ballot, *votes[members][1:]), within=WAIT_SECONDS_MAX)
        for _ in range(repeats(TURNS_QUICK) if quick else TURNS):
            for members, (desk, url, key) in votes.items():
                with looking(desk, key, looks[members]):
                    pages[members] += ballot_pages(url, key, SECONDS)
    many, few = (percentile(pages[members], 0.95) * 1000 for members in (MANY, FEW))
    longest, look = max(pages[MANY]) * 1000, percentile(looks[MANY], 0.5) * 1000
    figures = {
        "many_ms": many,
        "few_ms": few,
        "longest_ms": {members: max(times) * 1000 for members, times in pages.items()},
        "members_page_ms": {m: percentile(times, 0.5) * 1000 for m, times in looks.items()},
    }
    beside = f"office: a ballot page beside {MANY:,} members (p95)"
    return figures, [
        at_most_times(f"{beside}; floor: {FEW}", "ms", many, few, 3),
        at_most(f"office: the longest wait for a ballot page beside {MANY:,}", "ms", longest, 500),
        at_most(f"office: an officer's list of {MANY:,} members", "ms", look, 1_000),
    ]


def main() -> None:
    """Measure and print."""
    try:
        run("office", __doc__, measure)
    except ClusterError as error:
        sys.exit(f"office: {error}")


if __name__ == "__main__":
    main()
