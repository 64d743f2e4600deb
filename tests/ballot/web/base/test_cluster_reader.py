"""What a site makes public of the turnout, and when."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path
from typing import Any

import msgspec
import pytest

from ballot.election.history import HISTORY, Change
from ballot.election.projections import SUMMARY, Figures
from ballot.election.state import Status
from ballot.requests import Projected
from ballot.web.base import cluster_reader
from ballot.web.base.api_types import Turnout
from ballot.web.base.cluster_reader import ClusterReader, KnownElection
from otp.copies.copy_requests import Changes
from otp.replication.messages import Record
from tests.ballot.samples import definition

MEMBERS = ("CA-A-1", "CA-B-1", "MI-A-1", "NY-B-1", "TX-A-1")
RECORD = Record(1, "CA-A-1", MEMBERS, "active", None, 1, "x")
NOON = 1_797_681_600


class Site:
    """A reader whose clock and election a test sets."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *, live: bool = False) -> None:
        self.now = NOON
        monkeypatch.setattr(time, "time_ns", lambda: self.now * 10**9)
        self.reader = ClusterReader("MI", Path("nowhere"), live=live)
        self.known = KnownElection("lake/site", RECORD)

    def at(self, second: int, status: Status, ballots: int) -> Turnout | None:
        """What is public after the site has read these figures."""
        self.now = NOON + second
        self.reader._update(self.known, Figures(status, casted_ballots=ballots))
        return self.known.info().turnout


def test_a_copy_whose_projection_has_stopped_is_like_one_that_does_not_answer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    reader, stopped = ClusterReader("MI", Path("nowhere")), {"MI-A-1"}
    reader._known["lake/site"] = KnownElection("lake/site", RECORD, definition("irv", "a b"))
    change = {"number": 1, "id": "a", "at": 1, "kind": "election_created"}
    values = {SUMMARY: {"status": "closed"}, HISTORY: [change]}

    async def project(key: str, name: str, node: str, wake: bool = True) -> Projected:
        if node in stopped:
            return Projected(1, None, f"{name} stopped at version 4: KeyError: 7")
        return Projected(1, values[name])

    monkeypatch.setattr(reader, "_project", project)
    asyncio.run(reader.catch_up("lake/site"))
    known = reader.known("lake/site")
    assert known is not None and known.stats.status == "closed"
    assert asyncio.run(reader.history("lake/site")) == [Change(1, "a", 1, "election_created")]
    stopped |= {*MEMBERS}
    assert asyncio.run(reader.history("lake/site")) == []


def test_the_history_is_kept_only_while_the_nearest_copy_says_that_its_log_is_the_same(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    reader = ClusterReader("MI", Path("nowhere"))
    known = reader._known["lake/site"] = KnownElection(
        "lake/site", RECORD, definition("irv", "a b")
    )
    log, silent, asked = ["a"], set[str](), []

    async def project(key: str, name: str, node: str, wake: bool = True) -> Projected | None:
        asked.append(name)
        changes = [{"number": 1, "id": id, "at": 1, "kind": "election_created"} for id in log]
        values = {SUMMARY: {"status": "open"}, HISTORY: changes, "definition": known.definition}
        return None if node in silent else Projected(len(log), values[name])

    def page(*, reads: bool = True) -> tuple[str, bool]:
        """Returns the ids in the history, and whether a copy was asked for them."""
        began = time.monotonic()
        asked.clear()
        if reads:
            asyncio.run(reader.catch_up("lake/site"))
        changes = asyncio.run(reader.history_since(known, began))
        return "".join(change.id for change in changes), HISTORY in asked

    monkeypatch.setattr(reader, "_project", project)
    assert [page(), page()] == [("a", True), ("a", False)]
    log.append("b")
    assert [page(reads=False), page(), page()] == [("ab", True), ("ab", True), ("ab", False)]
    log[1], known.record = "c", msgspec.structs.replace(RECORD, epoch=2)  # as after a recovery
    assert [page(), page()] == [("ac", True), ("ac", False)]
    silent |= {*MEMBERS}
    assert page() == ("", True)
    silent &= {"MI-A-1"}
    assert [page(), page()] == [("ac", True), ("ac", True)]
    silent.clear()
    monkeypatch.setattr(cluster_reader, "KEPT_CHANGES_MAX", 1)
    assert [page(), page()] == [("ac", True), ("ac", True)]


def test_an_election_that_the_site_cannot_read_does_not_stop_the_others(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Such as one of a newer node."""
    pytest.importorskip("litestar")
    from litestar.exceptions import ServiceUnavailableException

    from ballot.web.base.lookup import find

    reader = ClusterReader("MI", Path("nowhere"))
    for key in ("lake/new", "lake/old"):
        reader._known[key] = KnownElection(key, RECORD)
    values: dict[str, Any] = {"definition": definition("irv", "a b"), SUMMARY: {"status": "open"}}

    async def project(key: str, name: str, node: str, wake: bool) -> Projected:
        value = {"status": "postponed"} if (key, name) == ("lake/new", SUMMARY) else values[name]
        return Projected(1, value)

    async def nothing(*_: object) -> Changes:
        return Changes(1, [], None)

    monkeypatch.setattr(reader, "_project", project)
    monkeypatch.setattr(reader, "_ask", nothing)

    async def read() -> None:
        await reader.step(0)
        await reader.step(0)
        with pytest.raises(ServiceUnavailableException, match="cannot read lake/new"):
            await find(reader, "lake", "new")

    asyncio.run(read())
    assert [known.key for known in reader.elections()] == ["lake/old"]
    log = capsys.readouterr().err
    assert log.count("cannot read lake/new: Invalid enum value 'postponed'") == 1


def test_turnout_is_public_once_a_minute_in_steps_until_the_close(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    site = Site(monkeypatch)
    assert site.at(10, "sealed", 0) is None
    assert site.at(20, "open", 12) is None  # before a restart, the site may have published one
    assert site.at(60, "open", 14) == Turnout(10, NOON + 60, exact=False)
    assert site.at(119, "open", 44) == Turnout(10, NOON + 60, exact=False)
    assert site.at(121, "open", 44) == Turnout(40, NOON + 120, exact=False)
    last = site.reader.feed.last_id
    assert site.at(130, "open", 59) == Turnout(40, NOON + 120, exact=False)
    assert site.reader.feed.last_id == last  # no event for each ballot
    assert site.at(140, "closed", 61) == Turnout(61, NOON + 140, exact=True)
    assert site.at(150, "closed", 61) == Turnout(61, NOON + 140, exact=True)
    assert site.at(180, "open", 3) == Turnout(0, NOON + 180, exact=False)  # another round
    assert site.at(250, "open", 9) == Turnout(0, NOON + 180, exact=False)  # too late in its minute
    assert site.at(304, "open", 9) == Turnout(5, NOON + 300, exact=False)


def test_only_a_demonstration_counts_live(monkeypatch: pytest.MonkeyPatch) -> None:
    site = Site(monkeypatch, live=True)
    assert site.at(1, "open", 1) == Turnout(1, NOON + 1, exact=True)
    assert site.at(2, "open", 2) == Turnout(2, NOON + 2, exact=True)


def test_the_nearest_copy_is_a_follower_of_the_own_community() -> None:
    record = Record(1, "MI-A-1", ("MI-A-1", "MI-B-1", "CA-A-1"), "active", None, 1, "x")
    assert ClusterReader("MI", Path("nowhere")).nearest(record) == ["MI-B-1", "MI-A-1", "CA-A-1"]
    assert ClusterReader("TX", Path("nowhere")).nearest(record) == ["MI-B-1", "CA-A-1", "MI-A-1"]


def test_an_exception_while_reading_one_election_does_not_stop_the_others(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    reader = ClusterReader("MI", Path("nowhere"))
    values: dict[str, Any] = {"definition": definition("irv", "a b"), SUMMARY: {"status": "open"}}

    async def project(key: str, name: str, node: str, wake: bool) -> Projected:
        if key == "lake/bad":
            raise OverflowError
        return Projected(1, values[name])

    async def records(*_: object) -> Changes:
        return Changes(1, [("lake/bad", RECORD), ("lake/good", RECORD)], None)

    monkeypatch.setattr(reader, "_project", project)
    monkeypatch.setattr(reader, "_ask", records)
    asyncio.run(reader.step(0))
    assert [known.key for known in reader.elections()] == ["lake/good"]
    assert capsys.readouterr().err.count("cannot read lake/bad") == 1
