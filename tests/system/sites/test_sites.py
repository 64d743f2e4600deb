"""The web sites of a cluster: four communities count the same election, each from its own copy."""

from __future__ import annotations

import asyncio
import json
import random
import threading
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import msgspec
import pytest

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
from tests.support.browser import DESKTOP, PHONE, check_page, expect
from tests.system.elections.clusters import (
    IN_MEMORY,
    IN_MEMORY_AND_SHARED,
    KILLS_SITES,
    AnyCluster,
)
from tests.system.elections.memory_cluster import MemoryCluster
from tests.system.elections.polls import Poll
from tests.system.visitors import waits
from tests.system.visitors.officers import Browser, verify
from tests.system.visitors.pages import Answer, request
from tests.system.visitors.waits import counted

if TYPE_CHECKING:
    from playwright.sync_api import Browser

BALLOTS, PAGE_CHARS_MAX = 30, 500_000
LARGE_SECONDS_MAX = 300.0
"""For four counts with low priority, on a busy machine."""
COMMUNITIES = ("CA", "MI", "NY", "TX")


def get(cluster: AnyCluster, site: str, path: str, **headers: str) -> Answer:
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    return request(f"{cluster.sites.urls[site]}{path[1:]}", headers=named)


def run(
    cluster: AnyCluster, test: Callable[[Poll], Awaitable[None]], key: str | None = None
) -> str:
    """Runs a test with an election: a new one that is open, or this one. Returns its key."""

    async def connected(elections: Elections) -> str:
        poll = Poll(cluster, elections, key)
        if key is None:
            await poll.opened()
        await test(poll)
        return poll.key

    return cluster.run(connected)


async def close(poll: Poll) -> None:
    await poll.must(CloseElection(**poll.head()))


async def seven_votes(poll: Poll) -> None:
    await poll.vote(7)


async def seven_votes_and_close(poll: Poll) -> None:
    await poll.vote(7)
    await close(poll)


@pytest.fixture
def empty_cluster(tmp_path: Path) -> Iterator[MemoryCluster]:
    """No election of another test changes the lists of its sites."""
    with closing(MemoryCluster(tmp_path)) as cluster:
        yield cluster


@pytest.mark.long
def test_before_the_close_nothing_shows_a_single_ballot(empty_cluster: MemoryCluster) -> None:
    cluster = empty_cluster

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
        for _ in range(3):  # again if a minute ends, and the turnout changes, between both looks
            before = await asyncio.to_thread(shown, poll.key)
            await poll.vote(1)
            after = await asyncio.to_thread(shown, poll.key)
            if before == after:
                break
        assert before == after
        _, open_page, _, details, results = after
        assert "Voting is open" in open_page.text
        assert "Results are counted after voting has closed." in open_page.text
        assert (results.status, "after voting has closed" in results.text) == (409, True)
        copy = details.json["copy"]
        assert (copy["up_to_date"], copy["position"], copy["behind"]) == (True, None, None)
        assert get(cluster, "MI", f"/api/elections/{poll.key}/results.csv").status == 409
        map = get(cluster, "MI", f"/api/elections/{poll.key}/map").json
        assert (map["writer"] in poll.members, map["ballots"], map["waiting"]) == (True, None, 0)
        assert {node["ballots"] for node in map["nodes"]} == {None}

    run(cluster, test)


@IN_MEMORY_AND_SHARED
def test_four_communities_count_the_same_result(cluster: AnyCluster) -> None:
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
    page = get(cluster, "NY", f"/elections/{key}")
    assert "a won" in page.text and page.text.count("✓ same result") == len(COMMUNITIES)
    if not isinstance(cluster, MemoryCluster):  # its sites act as if on separate machines
        assert "Counted on one computer" in page.text and "independently" not in page.text
    table = get(cluster, "NY", f"{api}.csv")
    assert table.headers["content-type"] == "text/csv; charset=utf-8"
    assert "a,a,1,7" in table.text


@IN_MEMORY
def test_everybody_can_check_the_four_signatures(cluster: AnyCluster, tmp_path: Path) -> None:
    key = run(cluster, seven_votes_and_close)
    counted(cluster, key)
    communities = [get(cluster, site, "/api/community").json for site in COMMUNITIES]
    assert {tuple(each["events"]) for each in communities} == {EVENT_KINDS}
    listed = tmp_path / "fingerprints.txt"
    listed.write_text("".join(f"{each['name']} {each['fingerprint']}\n" for each in communities))
    export = get(cluster, "NY", f"/api/elections/{key}/export.zip")
    said = verify(export, tmp_path, "--all", "--fingerprints", str(listed))
    assert "7 ballots recounted from this file, with the same result." in said
    signed = "this result, the ballots and the number of voters"
    assert f"4 of 4 communities have signed {signed}:" in said
    assert listed.read_text() in said


@contextmanager
def wrong_site(cluster: MemoryCluster, site: str, answer: bytes) -> Iterator[None]:
    """Replaces a site by a server that always sends this answer."""

    class Wrong(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(answer)

        def log_message(self, format: str, *args: Any) -> None:
            """Prints nothing."""

    address = urlsplit(cluster.sites.urls[site])
    with cluster.without_site(site), HTTPServer((address.hostname, address.port), Wrong) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield
        finally:
            server.shutdown()
            thread.join()


@IN_MEMORY
@pytest.mark.long
def test_a_site_with_a_falsified_count_is_shown_in_red(cluster: MemoryCluster) -> None:
    key = run(cluster, seven_votes_and_close)
    answer = counted(cluster, key)["TX"].json
    answer["result"]["winners"] = ["b"]
    with wrong_site(cluster, "TX", json.dumps(answer).encode()):
        page = waits.in_background(
            lambda: get(cluster, "CA", f"/elections/{key}"), "✗ differs: winner b"
        )
        assert page.page.count('class="differs"') == 1
        assert page.text.count("✓ same result") == len(COMMUNITIES) - 1


@IN_MEMORY
@pytest.mark.long
@pytest.mark.parametrize("candidates", [300, pytest.param(1_000, marks=pytest.mark.very_long)])
def test_an_election_with_many_candidates_has_a_small_page_and_four_signatures(
    cluster: AnyCluster, tmp_path: Path, candidates: int
) -> None:
    people = tuple(Candidate(f"c{i}", f"Candidate {i}") for i in range(candidates))
    contest = Contest("board", "irv", people, Rules(overvote="skip", stop="two-remain"))
    rng = random.Random(1)

    async def large(poll: Poll) -> None:
        await poll.must(CreateElection(**poll.head(), definition=Definition("Board", contest)))
        await poll.must(OpenElection(**poll.head()))
        for number in range(BALLOTS):
            marks = tuple((each.id,) for each in rng.sample(people, 50))
            ballot = Ballot(str(number), Choice("r", marks))
            await poll.must(CastBallot(**poll.head(str(number)), ballot=ballot))
        await close(poll)

    key = run(cluster, large, f"test/large-{candidates}")
    assert len(counted(cluster, key, LARGE_SECONDS_MAX)["MI"].json["result"]) > 9
    page = get(cluster, "MI", f"/elections/{key}")
    assert "has won the count" in page.text and len(page.page) < PAGE_CHARS_MAX
    assert page.text.count("✓ same result") == 4
    export = get(cluster, "MI", f"/api/elections/{key}/export.zip")
    assert "4 of 4 communities have signed this result" in verify(export, tmp_path)


@KILLS_SITES
@pytest.mark.long
def test_a_killed_site_restarts_while_elections_and_other_sites_continue(
    cluster: AnyCluster,
) -> None:
    async def test(poll: Poll) -> None:
        cluster.kill(HOST, "sites/MI")
        await poll.vote(20)
        for site in ("CA", "NY", "TX"):
            assert get(cluster, site, "/health").status == 200
        page = waits.answered(lambda: get(cluster, "MI", f"/elections/{poll.key}"))
        assert "Voting is open" in page.text
        await poll.check()

    run(cluster, test)


@KILLS_SITES
@pytest.mark.long
def test_a_site_reads_another_copy_while_the_node_of_its_own_is_down(
    cluster: AnyCluster,
) -> None:
    async def test(poll: Poll) -> None:
        await seven_votes_and_close(poll)
        copies = Counter(node[:2] for node in poll.members)  # that of the writer has two
        own = next(node for node in poll.members if copies[node[:2]] == 1)
        with cluster.without(f"nodes/{own}"):
            page = waits.answered(lambda: get(cluster, own[:2], f"/elections/{poll.key}"))
            assert page.status == 200
            assert "held by another community" in page.text and "a won" in page.text

    run(cluster, test)


# ------------------------------------------------------------ in a browser


@IN_MEMORY
@pytest.mark.long
@pytest.mark.parametrize(
    ("width", "scheme"),
    [
        (PHONE, "light"),
        (DESKTOP, "dark"),
        pytest.param(PHONE, "dark", marks=pytest.mark.very_long),
        pytest.param(DESKTOP, "light", marks=pytest.mark.very_long),
    ],
)
@pytest.mark.sampled(2)
def test_pages_are_readable_for_everybody(
    cluster: AnyCluster, browser: Browser, width: int, scheme: Any
) -> None:
    opened, closed = run(cluster, seven_votes), run(cluster, seven_votes_and_close)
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


@IN_MEMORY
@pytest.mark.long
def test_an_open_page_shows_the_result_by_itself(cluster: AnyCluster, browser: Browser) -> None:
    key = run(cluster, seven_votes)
    page = browser.new_page()
    page.goto(f"{cluster.sites.urls['CA']}elections/{key}")
    assert "Voting is open" in page.inner_text("h1")
    run(cluster, close, key)
    expect(page.get_by_text("a won").first).to_be_visible()
    page.close()
