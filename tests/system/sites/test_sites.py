"""The web sites of a cluster: four communities count the same election, each from its own copy."""

from __future__ import annotations

import asyncio
import json
import random
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import urlsplit
from urllib.request import urlopen

import msgspec
import pytest

import otp
from ballot.client import Elections
from ballot.election.messages import (
    EVENT_KINDS,
    Ballot,
    Candidate,
    CastBallot,
    Choice,
    CloseElection,
    Contest,
    CreateElection,
    Definition,
    OpenElection,
    Refused,
    Rules,
)
from ballot.requests import HOST
from otp.testing import eventually
from tests.ballot.samples import definition
from tests.browser import DESKTOP, PHONE, check_page
from tests.system.elections.polls import Poll
from tests.system.elections.shared_cluster import SHARED, SharedCluster, ballot

if TYPE_CHECKING:
    from playwright.sync_api import Browser

pytestmark = SHARED

SECONDS_MAX = 60.0
CANDIDATES, BALLOTS, PAGE_CHARS_MAX = 1_000, 30, 500_000
LARGE_SECONDS_MAX = 300.0
"""For four counts with low priority, on a busy machine."""
LATE_SECONDS = 1.0
"""For a ballot page. The site also waits for the nodes, which are slow on a busy machine."""
COMMUNITIES = ("CA", "MI", "NY", "TX")


class Answer(NamedTuple):
    """What a site answered."""

    status: int
    headers: dict[str, str]
    text: str

    @property
    def json(self) -> Any:
        return json.loads(self.text)


@pytest.fixture(scope="module", autouse=True)
def sites(cluster: SharedCluster) -> None:
    """All tests need the sites, which start after the nodes."""
    pytest.importorskip("litestar")
    cluster.wait_for_sites()
    assert tuple(cluster.sites.urls) == COMMUNITIES


def get(cluster: SharedCluster, site: str, path: str, **headers: str) -> Answer:
    connection = HTTPConnection(urlsplit(cluster.sites.urls[site]).netloc, timeout=SECONDS_MAX)
    try:
        connection.request(
            "GET", path, headers={k.replace("_", "-"): v for k, v in headers.items()}
        )
        answer = connection.getresponse()
        fields = {name.lower(): value for name, value in answer.getheaders()}
        return Answer(answer.status, fields, answer.read().decode())
    finally:
        connection.close()


def until(
    cluster: SharedCluster, site: str, path: str, *texts: str, within: float = SECONDS_MAX
) -> Answer:
    """Waits until a page has all these texts."""

    def found() -> Answer | None:
        answer = get(cluster, site, path)
        return answer if all(text in answer.text for text in texts) else None

    return eventually(found, within=within, what=f"{texts} on {path} of {site}")


def counted(cluster: SharedCluster, key: str) -> dict[str, Answer]:
    """Waits until all communities have counted an election. Returns their results."""
    api = f"/api/elections/{key}/results"
    with ThreadPoolExecutor(len(COMMUNITIES)) as pool:
        answers = pool.map(lambda site: until(cluster, site, api, '"winners"'), COMMUNITIES)
        return dict(zip(COMMUNITIES, answers, strict=True))


def run(
    cluster: SharedCluster, test: Callable[[Poll], Awaitable[None]], key: str | None = None
) -> str:
    """Runs a test with an election: a new one that is open, or this one. Returns its key."""

    async def connected() -> str:
        nodes = [cluster.socket_dir(node) for node in cluster.nodes]
        async with Elections(nodes, token=cluster.token) as elections:
            poll = Poll(cluster, elections, key)
            if key is None:
                await poll.opened()
            await test(poll)
            return poll.key

    with ThreadPoolExecutor(1) as thread:  # Playwright has an event loop in this one
        return thread.submit(asyncio.run, connected()).result()


async def close(poll: Poll) -> None:
    await poll.must(CloseElection(**poll.head()))


async def seven_votes(poll: Poll) -> None:
    await poll.vote(7)


async def seven_votes_and_close(poll: Poll) -> None:
    await poll.vote(7)
    await close(poll)


@pytest.mark.long
def test_before_the_close_nothing_shows_a_single_ballot(cluster: SharedCluster) -> None:
    def shown(key: str) -> list[Answer]:
        """All answers about an election, with their headers."""
        api = f"/api/elections/{key}"
        paths = ("/", f"/elections/{key}", "/api/elections", api, f"{api}/results")
        answers = [get(cluster, "MI", path) for path in paths]
        for answer in answers:
            answer.headers.pop("date", None)
        return answers

    async def test(poll: Poll) -> None:
        await poll.vote(7)
        page = f"/elections/{poll.key}"
        await asyncio.to_thread(until, cluster, "MI", page, "Voting is open")
        for _ in range(3):  # again if a minute ends, and the turnout changes, between both looks
            before = await asyncio.to_thread(shown, poll.key)
            await poll.vote(1)
            after = await asyncio.to_thread(shown, poll.key)
            if before == after:
                break
        assert before == after
        _, open_page, _, details, results = after
        assert "Results are counted after voting has closed." in open_page.text
        assert (results.status, "after voting has closed" in results.text) == (409, True)
        copy = details.json["copy"]
        assert (copy["up_to_date"], copy["position"], copy["behind"]) == (True, None, None)
        assert get(cluster, "MI", f"/api/elections/{poll.key}/results.csv").status == 409
        map = get(cluster, "MI", f"/api/elections/{poll.key}/map").json
        assert (map["writer"] in poll.members, map["ballots"], map["waiting"]) == (True, None, 0)
        assert {node["ballots"] for node in map["nodes"]} == {None}

    run(cluster, test)


def test_four_communities_count_the_same_result(cluster: SharedCluster) -> None:
    expected: list[Any] = []

    async def test(poll: Poll) -> None:
        await seven_votes_and_close(poll)
        outcome = await poll.elections.outcome(poll.key, count=True)
        assert not isinstance(outcome, Refused)
        expected.append(json.loads(msgspec.json.encode(outcome.result)))

    key = run(cluster, test)
    api = f"/api/elections/{key}/results"
    for site, answer in counted(cluster, key).items():
        assert answer.json["result"] == expected[0]
        assert answer.json["count"]["node"].startswith(site)  # the copy of this community
        assert get(cluster, site, api, if_none_match=answer.headers["etag"]).status == 304
    page = until(cluster, "NY", f"/elections/{key}", "a won")
    assert page.text.count("✓ same result") == len(COMMUNITIES)
    table = get(cluster, "NY", f"{api}.csv")
    assert table.headers["content-type"] == "text/csv; charset=utf-8"
    assert "a,a,1,7" in table.text


def test_everybody_can_check_the_four_signatures(cluster: SharedCluster, tmp_path: Path) -> None:
    key = run(cluster, seven_votes_and_close)
    counted(cluster, key)
    communities = [get(cluster, site, "/api/community").json for site in COMMUNITIES]
    assert {tuple(each["events"]) for each in communities} == {EVENT_KINDS}
    listed, file = tmp_path / "fingerprints.txt", tmp_path / "export.zip"
    listed.write_text("".join(f"{each['name']} {each['fingerprint']}\n" for each in communities))
    with urlopen(f"{cluster.sites.urls['NY']}api/elections/{key}/export.zip") as answer:
        file.write_bytes(answer.read())
    command = (sys.executable, "-m", "ballot", "verify", file, "--all", "--fingerprints", listed)
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert "7 ballots counted again from this file: the same result." in done.stdout
    signed = "this result, the ballots and the number of voters"
    assert f"4 of 4 communities have signed {signed}:" in done.stdout
    assert listed.read_text() in done.stdout


@contextmanager
def wrong_site(cluster: SharedCluster, site: str, answer: bytes) -> Iterator[None]:
    """Replaces a site by a server that always sends this answer."""

    class Wrong(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(answer)

        def log_message(self, format: str, *args: Any) -> None:
            """Prints nothing."""

    with cluster.node(HOST) as host:
        host.terminate_child("sites", site)
        address = urlsplit(cluster.sites.urls[site])
        try:
            with HTTPServer((str(address.hostname), address.port or 0), Wrong) as server:
                thread = threading.Thread(target=server.serve_forever)
                thread.start()
                yield
                server.shutdown()
                thread.join()
        finally:
            host.restart_child("sites", site)


@pytest.mark.long
def test_a_site_with_a_falsified_count_is_shown_in_red(cluster: SharedCluster) -> None:
    key = run(cluster, seven_votes_and_close)
    answer = counted(cluster, key)["TX"].json
    answer["result"]["winners"] = ["b"]
    with wrong_site(cluster, "TX", json.dumps(answer).encode()):
        page = until(cluster, "CA", f"/elections/{key}", "✗ differs: winner b")
        assert page.text.count('class="differs"') == 1
        assert page.text.count("✓ same result") == len(COMMUNITIES) - 1


def waited_for_a_core(pid: int) -> float:
    """How long this thread and a process have waited for other programs of the machine."""
    files = (Path("/proc/thread-self/schedstat"), Path(f"/proc/{pid}/schedstat"))
    return sum(int(file.read_text().split()[1]) for file in files) / 1e9


@pytest.mark.long
def test_1000_candidates_do_not_stop_the_voting_in_another_election(
    cluster: SharedCluster, tmp_path: Path
) -> None:
    people = tuple(Candidate(f"c{i}", f"Candidate {i}") for i in range(CANDIDATES))
    contest = Contest("board", "irv", people, Rules(overvote="skip", stop="two-remain"))
    rng = random.Random(1)

    async def open_codes(poll: Poll) -> None:
        await poll.must(CreateElection(**poll.head(), definition=definition(roll="codes")))
        await poll.must(OpenElection(**poll.head()))

    async def large(poll: Poll) -> None:
        await poll.must(CreateElection(**poll.head(), definition=Definition("Board", contest)))
        await poll.must(OpenElection(**poll.head()))
        for number in range(BALLOTS):
            marks = tuple((each.id,) for each in rng.sample(people, 50))
            ballot = Ballot(str(number), Choice("r", marks))
            await poll.must(CastBallot(**poll.head(str(number)), ballot=ballot))
        await close(poll)

    vote = run(cluster, open_codes, "test/codes")
    until(cluster, "MI", f"/vote/{vote}", "A question")
    key = run(cluster, large, "test/large")
    with cluster.node(HOST) as host:
        (pid,) = (row.pid for row in host.processes() if row.path == "ballot/sites/MI")
    times, done = [], threading.Event()

    def read() -> None:
        try:
            path, texts = f"/elections/{key}", ("has won the count", "4 communities")
            page = until(cluster, "MI", path, *texts, within=LARGE_SECONDS_MAX)
            assert len(page.text) < PAGE_CHARS_MAX
            run(cluster, seven_votes)  # new events of another election
            text = "Counted independently by 4 communities"
            until(cluster, "MI", path, text, within=LARGE_SECONDS_MAX)
            assert len(get(cluster, "MI", f"/api/elections/{key}/results").json["result"]) > 9
        finally:
            done.set()

    with ThreadPoolExecutor(1) as reader:
        reading = reader.submit(read)
        while not done.is_set():
            began = time.perf_counter() - waited_for_a_core(pid)
            assert get(cluster, "MI", f"/vote/{vote}").status == 200
            times.append(time.perf_counter() - waited_for_a_core(pid) - began)
        reading.result()
    assert max(times) < LATE_SECONDS
    file = tmp_path / "export.zip"
    with urlopen(f"{cluster.sites.urls['MI']}api/elections/{key}/export.zip") as answer:
        file.write_bytes(answer.read())
    assert "4 of 4 communities have signed this result" in ballot("verify", str(file)).stdout


@pytest.mark.long
def test_a_killed_site_restarts_while_elections_and_other_sites_continue(
    cluster: SharedCluster,
) -> None:
    async def test(poll: Poll) -> None:
        with cluster.node(HOST) as host, host.expect(otp.ChildStarted, "ballot/sites/MI"):
            host.kill("sites/MI")
            await poll.vote(20)
            for site in ("CA", "NY", "TX"):
                assert (await asyncio.to_thread(get, cluster, site, "/health")).status == 200
        await asyncio.to_thread(until, cluster, "MI", f"/elections/{poll.key}", "Voting is open")
        await poll.check()

    run(cluster, test)


@pytest.mark.long
def test_a_site_reads_another_copy_while_the_node_of_its_own_is_down(
    cluster: SharedCluster,
) -> None:
    async def test(poll: Poll) -> None:
        await seven_votes_and_close(poll)
        copies = Counter(node[:2] for node in poll.members)  # that of the writer has two
        own = next(node for node in poll.members if copies[node[:2]] == 1)
        with cluster.node(HOST) as host:
            host.terminate_child("nodes", own)
            try:
                # That copy may hear of the close a little later.
                texts = ("of another community", "a won")
                path = f"/elections/{poll.key}"
                page = await asyncio.to_thread(until, cluster, own[:2], path, *texts)
                assert page.status == 200
            finally:
                host.restart_child("nodes", own)

    run(cluster, test)


# ------------------------------------------------------------ in a browser


@pytest.mark.long
@pytest.mark.parametrize("scheme", ["light", "dark"])
@pytest.mark.parametrize("width", [PHONE, DESKTOP])
def test_pages_are_readable_for_everybody(
    cluster: SharedCluster, browser: Browser, width: int, scheme: Any
) -> None:
    opened, closed = run(cluster, seven_votes), run(cluster, seven_votes_and_close)
    until(cluster, "CA", f"/elections/{opened}", "Voting is open")
    counted(cluster, closed)
    size: Any = {"width": width, "height": 800}
    context = browser.new_context(viewport=size, color_scheme=scheme)
    page = context.new_page()
    problems: list[str] = []
    page.on("console", lambda message: problems.append(message.text))
    for path in (
        "",
        f"elections/{opened}",
        f"elections/{closed}",
        f"elections/{closed}/map",
        "api",
    ):
        page.goto(f"{cluster.sites.urls['CA']}{path}")
        check_page(page)
    assert problems == []  # such as a script that the content policy forbids
    page.goto(f"{cluster.sites.urls['CA']}elections/no/where")
    check_page(page)
    assert "There is no election no/where." in page.inner_text("main")
    context.close()


@pytest.mark.long
def test_an_open_page_shows_the_result_by_itself(cluster: SharedCluster, browser: Browser) -> None:
    key = run(cluster, seven_votes)
    until(cluster, "CA", f"/elections/{key}", "Voting is open")
    page = browser.new_page()
    page.goto(f"{cluster.sites.urls['CA']}elections/{key}")
    assert "Voting is open" in page.inner_text("h1")
    run(cluster, close, key)
    page.get_by_text("a won").first.wait_for()
    page.close()
