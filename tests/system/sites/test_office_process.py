"""The officers' pages are in a process of their own: ballots never wait for it, dead or alive."""

from __future__ import annotations

import csv
import io
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest

from tests.system.elections.clusters import (
    IN_MEMORY,
)
from tests.system.elections.memory_cluster import MemoryCluster
from tests.system.help import assert_gone
from tests.system.visitors import waits
from tests.system.visitors.officers import Browser, officer, seen
from tests.system.visitors.pages import Answer, request
from tests.system.visitors.voters import Box, Member

pytestmark = IN_MEMORY

SITE = "CA"
MEMBERS, VOTERS, LOOKS = 10_000, 40, 3


class Site:
    """A site in a process of its own, which this test may kill."""

    def __init__(self, pid: int, url: str) -> None:
        self.process, self.url = psutil.Process(pid), url

    def get(self, path: str) -> Answer:
        return request(f"{self.url}{path[1:]}")

    def office(self) -> psutil.Process:
        """Returns the process that has just answered for the officers' pages."""
        answer = waits.answered(lambda: self.get("/office"))
        assert answer.status == 200 and "Officers" in answer.page
        below = self.process.children(recursive=True)
        (found,) = (each for each in below if each.name().endswith("office/pages"))
        return found


@pytest.fixture
def site(cluster: MemoryCluster) -> Iterator[Site]:
    with cluster.site_process(SITE) as (process, url):
        yield Site(process.pid, url)


def test_ballots_go_on_while_the_officers_process_hangs_or_is_killed(site: Site) -> None:
    office = site.office()
    office.suspend()
    assert site.get("/").status == site.get("/health").status == 200
    office.kill()
    assert site.get("/").status == 200
    assert "Officers" in site.get("/office").page  # this request has waited for the new process
    new = site.office()
    assert new != office
    assert new.nice() == min(19, site.process.nice() + 5)
    assert new.rlimit(psutil.RLIMIT_DATA)[0] == 2 << 30
    assert Path(f"/proc/{new.pid}/oom_score_adj").read_text() == "500\n"

    (node,) = site.process.children()
    node.kill()  # the pages return after that, too
    assert_gone([new.pid])
    assert site.office() != new


@pytest.mark.long
def test_the_officers_process_never_outlives_its_site(site: Site) -> None:
    office = site.office()
    office.suspend()  # it cannot do anything itself, such as exit
    site.process.kill()
    assert_gone([office.pid])


@pytest.mark.long
def test_members_vote_while_officers_work_with_ten_thousand_of_them(
    cluster: MemoryCluster, site: Site
) -> None:
    """`benchmarks/office.py` measures that no ballot page waits meanwhile."""
    ann = Browser(cluster, SITE, officer(cluster, "Ann", SITE), proxy=site.url)
    more = {"title2": "So?", "method2": "motion"}
    path = ann.new_vote("Large", title1="Who?", method1="irv", candidates1="a\nb\nc", **more)
    lines = "".join(f"Member {n},m{n}@lake.example\n" for n in range(MEMBERS))
    revision = ann.revision(f"{path}/members")
    ann.send(f"{path}/members", {"revision": revision}, file=f"name,email\n{lines}".encode())
    ann.seal(path)
    ann.send(path, {"action": "open", "id": "01" * 16, "seen": seen(ann, path)})
    table = ann.send(f"{path}/links", {"who": "all", "form": "table"}).page
    codes = [row["code"] for row in csv.DictReader(io.StringIO(table.lstrip("\ufeff")))]
    assert len(codes) == MEMBERS
    box = Box(cluster, path.removeprefix("/office/"))
    box.urls = [site.url]
    with ThreadPoolExecutor(3) as pool:
        voting = [pool.submit(Member(box, code, n).vote) for n, code in enumerate(codes[:VOTERS])]
        for _ in range(LOOKS):
            assert ann.send(f"{path}/members").status == 200
        for vote in voting:
            vote.result()
    assert len(box.confirmed) == VOTERS
    assert f"{VOTERS} of 10,000" in ann.send(path).text
