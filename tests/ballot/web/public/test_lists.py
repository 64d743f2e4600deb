"""The list of elections with their winners, and the page for programs, with real elections."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from msgspec.structs import replace

from ballot.election.projections import Figures
from ballot.web.audit.audited_log import CopyError, LogCopy
from ballot.web.audit.signatures import Signer
from ballot.web.base import jobs
from ballot.web.base.api_types import Count, RestoreEvent, Restores
from ballot.web.base.cluster_reader import ClusterReader, KnownElection
from ballot.web.base.jobs import CountError
from ballot.web.base.lookup import ELECTIONS_ON_PAGE
from ballot.web.results.count_job import Counted, counted
from ballot.web.results.counts import AHEAD_MAX, Counts
from otp.replication.messages import RECOVERY_EPOCHS, Record
from tests.ballot.election.counting.test_motion import TIED, tied
from tests.ballot.report.results import motion, runoff

if TYPE_CHECKING:
    from litestar.testing import TestClient

RECORD = Record(1, "MI-A-1", ("MI-A-1",), "active", None, 1, "x")
DEFINITION, RESULT = runoff()


def known(key: str, status: Any, **stats: Any) -> KnownElection:
    return KnownElection(key, RECORD, DEFINITION, Figures(status, **stats))


class Site:
    """A site with these elections. It remembers which of them it has counted."""

    def __init__(self, folder: Path, patch: pytest.MonkeyPatch) -> None:
        self.elections: list[KnownElection] = []
        self.counted: list[str] = []
        self.broken: set[str] = set()
        self.reader = ClusterReader("MI", folder)
        self.reader.folders = ("a node",)
        patch.setattr(
            ClusterReader, "elections", lambda _: sorted(self.elections, key=lambda k: k.key)
        )
        patch.setattr(ClusterReader, "run", lambda _: asyncio.Event().wait())  # there is no cluster
        patch.setattr(jobs, "run", self._run)

    async def _run(self, _: object, copy: LogCopy, job: object, kind: str) -> Counted:
        self.counted.append(copy.key)
        if copy.key in self.broken:
            raise CopyError("the copy is not complete yet")
        return counted(copy.key, "closed", Count("MI", copy.node, 1, "", "", 0), DEFINITION, RESULT)


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    return Site(tmp_path, monkeypatch)


@pytest.fixture
def client(site: Site) -> Any:
    testing = pytest.importorskip("litestar.testing")
    from ballot.web.app import application

    own = {"MI": "https://mi.example.org"}
    app = application(site.reader, public_name="mi.example.org", sites=own)
    with testing.TestClient(app, base_url="http://127.0.0.1:7480") as client:
        yield client


def keys(page: str) -> list[str]:
    return re.findall(r'<li><span><a href="/elections/(.*?)"', page)


def test_open_elections_come_first_and_results_have_their_winners(
    site: Site, client: TestClient[Any]
) -> None:
    site.elections = [
        known("a/sealed", "sealed"),
        known("b/final", "certified", closes=1_000),
        known("c/late", "open", closes=9_000),
        known("d/soon", "open", closes=8_000),
        known("e/newest", "closed", closes=2_000),
        known("f/void", "voided"),
    ]
    first = client.get("/").text
    assert keys(first) == ["d/soon", "c/late", "e/newest", "b/final", "f/void", "a/sealed"]
    assert re.findall(r"<h2 .*?>(.*?)</h2>", first) == ["Open", "Results", "Upcoming"]
    assert re.findall(r"<strong>(.*?)</strong>", first) == ["B has won the count", "B wins"]
    assert 'og:description" content="Mayor of Alderbay: B has won the count. Mayor' in first
    client.get("/")
    assert site.counted == ["e/newest", "b/final"]  # once, whoever looks at the list


@pytest.mark.long
def test_a_long_list_continues_after_its_last_election(site: Site, client: Any) -> None:
    site.elections = [known(f"lake/{i:03}", "open") for i in range(ELECTIONS_ON_PAGE + 2)]
    page = client.get("/").text
    assert len(keys(page)) == ELECTIONS_ON_PAGE
    (more,) = re.findall(r'href="(/\?after=.*?)"', page)
    assert keys(client.get(more).text) == ["lake/100", "lake/101"]


@pytest.mark.long
def test_a_list_counts_few_elections_at_once_and_new_ones_before_those_that_failed(
    site: Site,
) -> None:
    elections = [known(f"lake/{i:02}", "closed") for i in range(AHEAD_MAX + 5)]
    site.broken = {"lake/00"}

    async def look() -> None:
        counts = Counts(site.reader, Signer("MI"))
        for _ in range(2):
            counts.count_ahead(elections)
            counts.count_ahead(elections)  # somebody else looks meanwhile
            assert counts._ahead is not None
            await counts._ahead
        assert counts.winners(elections[0]) is None
        assert all(counts.winners(each) == ("b",) for each in elections[1:])
        elections[1].stats = Figures("closed", invalidated_ballots=1)
        assert counts.winners(elections[1]) is None  # it must be counted again

    asyncio.run(look())
    first, second = site.counted[:AHEAD_MAX], site.counted[AHEAD_MAX:]
    assert first == [each.key for each in elections[:AHEAD_MAX]]
    assert second == [*(each.key for each in elections[AHEAD_MAX:]), "lake/00"]


def test_a_repeated_vote_never_has_the_result_of_the_void_one(site: Site) -> None:
    """Also not for a moment, while its own ballots are being counted."""
    vote = known("lake/boat", "closed", round=1)

    async def look() -> None:
        counts = Counts(site.reader, Signer("MI"))
        assert (await counts.result(vote)).status == "closed"
        vote.stats, site.broken = Figures("closed", round=2), {vote.key}
        with pytest.raises(CountError):
            await counts.result(vote)

    asyncio.run(look())


def test_after_a_change_nobody_gets_a_count_that_began_before_it(site: Site, monkeypatch) -> None:
    vote, counts = known("lake/boat", "closed"), Counts(site.reader, Signer("MI"))

    async def look() -> None:
        begun, go_on, count = asyncio.Event(), asyncio.Event(), counts._count

        async def slow_count(election):
            found = await count(election)
            begun.set()
            await go_on.wait()
            return found

        monkeypatch.setattr(counts, "_count", slow_count)
        counts.count_ahead([vote])
        await begun.wait()
        vote.stats = Figures("certified")
        asyncio.get_running_loop().call_soon(go_on.set)
        await counts.result(vote)
        assert site.counted == [vote.key, vote.key]

    asyncio.run(look())


@pytest.mark.long
def test_the_page_for_programs_has_a_command_for_each_address(
    site: Site, client: TestClient[Any]
) -> None:
    def commands(**headers: str) -> list[str]:
        return re.findall(r'"command">curl (.*?)</code>', client.get("/api", headers=headers).text)

    assert len(commands()) == 4
    site.elections = [known("a/open", "open"), known("lake/boat", "closed")]
    site.elections[1].definition = motion()[0]
    local = commands()
    assert "http://127.0.0.1:7480/api/elections/lake/boat/results" in local
    assert not any(command.endswith(".blt") for command in local)  # that would be an error
    public = commands(host="mi.example.org")
    assert "https://mi.example.org/api/elections/lake/boat/results" in public
    site.elections = [known("lake/boat", "closed")]  # by ranks, so that it has all addresses
    local = commands()
    for path in client.get("/api/openapi.json").json()["paths"]:
        if "{name}" in path:
            continue  # the addresses of plug-ins are in another answer
        address = f"http://127.0.0.1:7480{path.format(facility='lake', id='boat')}"
        assert any(command.endswith(address) for command in local), address


@pytest.mark.long
def test_a_list_marks_corrected_and_restored_results(site: Site, client: Any, monkeypatch) -> None:
    old = tied(is_old=True)
    old.break_tie(TIED, ["yes"])
    vote = replace(known("lake/boat", "certified"), definition=old.sealed)
    site.elections = [vote]
    events: list[RestoreEvent] = []

    async def run(*args: object, **options: object) -> Counted:
        count = Count("MI", "MI-A-1", 1, "", "", 0)
        made = counted(vote.key, "certified", count, old.sealed, old.result())
        return replace(made, restores=Restores("MI", tuple(events)))

    monkeypatch.setattr(jobs, "run", run)
    monkeypatch.setattr("ballot.web.results.counts.SMALL_BYTES_MAX", 0)
    page = client.get("/").text
    assert "(corrected result)" in page and "ballots may be missing" not in page
    assert "Ergebnis)</strong>" in client.get("/?lang=de").text
    events.append(RestoreEvent(2_000, 1_000))
    vote.epoch += RECOVERY_EPOCHS
    page = client.get("/").text
    assert "ballots may be missing" in page


@pytest.mark.long
def test_a_final_result_stays_final_on_a_busy_site(site: Site, client: Any, monkeypatch) -> None:
    site.elections = [known("lake/boat", "certified")]
    monkeypatch.setattr(jobs, "run", lambda *args, **options: asyncio.Event().wait())
    monkeypatch.setattr("ballot.web.results.counts.page_timeout", lambda: asyncio.timeout(0))
    monkeypatch.setattr("ballot.web.results.counts.ANSWER_SECONDS_MAX", 0)
    page = client.get("/").text
    assert 'missing">Final result' in page  # the page polls while something is missing
    assert "being loaded" in page and "being counted" not in page
    with pytest.raises(CountError, match="The result is final"):
        asyncio.run(Counts(site.reader, Signer("MI")).result(site.elections[0]))


@pytest.mark.long
def test_a_vote_that_closed_long_ago_is_not_being_counted(site: Site, client: Any, monkeypatch):
    site.elections = [known("lake/boat", "closed", closed_at=1_600_000_000_000)]
    monkeypatch.setattr(jobs, "run", lambda *args, **options: asyncio.Event().wait())
    monkeypatch.setattr("ballot.web.results.counts.page_timeout", lambda: asyncio.timeout(0))
    monkeypatch.setattr("ballot.web.results.counts.ANSWER_SECONDS_MAX", 0)
    page = client.get("/").text
    assert 'missing">Voting has closed' in page  # the page polls while something is missing
    assert "being loaded" in page and "being counted" not in page
    with pytest.raises(CountError, match="The result is being loaded"):
        asyncio.run(Counts(site.reader, Signer("MI")).result(site.elections[0]))
