"""The officers' pages are in a process of their own: ballots never wait for it, dead or alive."""

from __future__ import annotations

import csv
import io
import os
import signal
import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from time import perf_counter
from urllib.parse import urlsplit

import psutil
import pytest

from ballot.requests import HOST
from ballot.web.voting import voter_texts as texts
from otp.testing import eventually
from tests.system.elections.shared_cluster import SHARED, SharedCluster
from tests.system.sites.officers import Browser, officer, seen
from tests.system.sites.voters import Member, send

pytestmark = SHARED

SITE, OTHER_SITE = "CA", "MI"
SECONDS_MAX = 60.0
MEMBERS, VOTERS, LOOKS = 10_000, 40, 20


@pytest.fixture(scope="module", autouse=True)
def sites(cluster: SharedCluster) -> None:
    pytest.importorskip("litestar")
    cluster.wait_for_sites()


def get(cluster: SharedCluster, path: str) -> tuple[int, str]:
    connection = HTTPConnection(urlsplit(cluster.sites.urls[SITE]).netloc, timeout=SECONDS_MAX)
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    finally:
        connection.close()


def processes(cluster: SharedCluster) -> tuple[int, int]:
    """The process of the site, and that of its officers' pages."""
    with cluster.node(HOST) as host:
        (pid,) = (row.pid for row in host.processes() if row.path == f"ballot/sites/{SITE}")

    def office() -> int | None:
        children = psutil.Process(pid).children(recursive=True)
        found = [each.pid for each in children if each.name().endswith("office/pages")]
        return found[0] if found else None

    return pid, eventually(office, within=SECONDS_MAX, ignoring=(psutil.Error,))


def test_ballots_go_on_while_the_officers_process_hangs_or_is_killed(
    cluster: SharedCluster,
) -> None:
    assert get(cluster, "/office")[0] == 200
    site, office = processes(cluster)
    os.kill(office, signal.SIGSTOP)
    assert get(cluster, "/")[0] == get(cluster, "/health")[0] == 200
    os.kill(office, signal.SIGKILL)
    assert get(cluster, "/")[0] == 200
    assert "Officers" in get(cluster, "/office")[1]  # this request has waited for the new process
    same, new = processes(cluster)
    assert (same, new != office) == (site, True)
    process = psutil.Process(new)
    assert process.nice() == min(19, psutil.Process(site).nice() + 5)
    assert process.rlimit(psutil.RLIMIT_DATA)[0] == 2 << 30
    assert Path(f"/proc/{new}/oom_score_adj").read_text() == "500\n"


def test_the_officers_pages_return_after_the_node_of_their_site_was_killed(
    cluster: SharedCluster,
) -> None:
    assert get(cluster, "/office")[0] == 200
    site, office = processes(cluster)
    (node,) = psutil.Process(site).children()
    node.kill()
    eventually(lambda: not psutil.pid_exists(office), within=SECONDS_MAX)
    assert "Officers" in get(cluster, "/office")[1]
    assert processes(cluster)[0] == site


@pytest.mark.long
def test_the_officers_process_never_outlives_its_site(cluster: SharedCluster) -> None:
    assert get(cluster, "/office")[0] == 200
    site, office = processes(cluster)
    os.kill(office, signal.SIGSTOP)  # it cannot do anything itself, such as exit
    os.kill(site, signal.SIGKILL)
    eventually(lambda: not psutil.pid_exists(office), within=SECONDS_MAX)
    eventually(lambda: get(cluster, "/health")[0] == 200, within=SECONDS_MAX, ignoring=(OSError,))


class Box:
    """A paper at the site that looks after its members."""

    def __init__(self, key: str, url: str) -> None:
        self.key, self.urls = key, [url]
        self.confirmed: dict[str, tuple[str, str]] = {}


@pytest.mark.long
def test_ballots_do_not_wait_while_officers_work_with_ten_thousand_members(
    cluster: SharedCluster,
) -> None:
    ann = Browser(cluster, SITE, officer(cluster, "Ann", SITE))
    more = {"title2": "So?", "method2": "motion"}
    path = ann.new_vote("Large", title1="Who?", method1="irv", candidates1="a\nb\nc", **more)
    lines = "".join(f"Member {n},m{n}@lake.example\n" for n in range(MEMBERS))
    revision = ann.revision(f"{path}/members")
    ann.send(f"{path}/members", {"revision": revision}, file=f"name,email\n{lines}".encode())
    assert ann.send(path, {"action": "seal", "revision": ann.revision(path)}).location == path
    ann.send(path, {"action": "open", "id": "01" * 16, "seen": seen(ann, path)})
    table = ann.send(f"{path}/links", {"who": "all", "form": "table"}).page
    codes = [row["code"] for row in csv.DictReader(io.StringIO(table.lstrip("\ufeff")))]
    assert len(codes) == MEMBERS
    key, urls = path.removeprefix("/office/"), cluster.sites.urls
    for site in (SITE, OTHER_SITE):
        eventually(
            lambda site=site: texts.CHECK in send(urls[site], key, None),
            within=SECONDS_MAX,
            ignoring=(OSError, HTTPException),
        )
    times: dict[str, list[float]] = {SITE: [], OTHER_SITE: []}
    over = threading.Event()

    def ask_for_ballots() -> None:
        while not over.wait(0.05):
            for site, found in times.items():
                started = perf_counter()
                assert texts.CHECK in send(urls[site], key, None)
                found.append(perf_counter() - started)

    box = Box(key, urls[SITE])
    with ThreadPoolExecutor(4) as pool:
        asking = pool.submit(ask_for_ballots)
        voting = [
            pool.submit(Member(box, code, seed).vote) for seed, code in enumerate(codes[:VOTERS])
        ]
        try:
            for _ in range(LOOKS):
                assert ann.send(f"{path}/members").status == 200
            for vote in voting:
                vote.result()
        finally:
            over.set()
        asking.result()
    assert len(box.confirmed) == VOTERS
    assert f"{VOTERS} of 10,000" in ann.send(path).text
    form = {"action": "link", "email": "m5@lake.example"}
    assert texts.LINK_ASKED in send(urls[SITE], key, form)
    assert texts.LINK_ASKED not in send(urls[OTHER_SITE], key, form)  # it knows no members
    eventually(
        lambda: "your link again" in ann.send("/office/outbox").text,
        within=SECONDS_MAX,
        what="a mail with the link",
    )
    # Other programs delay both sites.
    assert high(times[SITE]) < 3 * high(times[OTHER_SITE]) + 0.25


def high(seconds: Sequence[float]) -> float:
    """The 95th percentile."""
    return sorted(seconds)[int(len(seconds) * 0.95)]
