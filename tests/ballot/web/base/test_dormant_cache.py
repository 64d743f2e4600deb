"""How often a site asks finished elections, and what it keeps of those that sleep."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from pathlib import Path

import pytest
from msgspec.structs import replace

pytest.importorskip("litestar")

import otp
from ballot.election.projections import SUMMARY, Figures
from ballot.requests import Projected
from ballot.web.base import cluster_reader
from ballot.web.base.cluster_reader import (
    FINAL_POLL_SECONDS,
    OWN_COPY_SECONDS,
    WAKES_PER_SECOND,
    ClusterReader,
)
from ballot.web.base.dormant_cache import DormantCache, DormantElection
from otp.copies.copy_requests import Changes
from otp.replication.messages import EntryId, Record
from tests.ballot.samples import definition

OWN, WRITER = "MI-A-1", "CA-A-1"
AWAKE = Record(1, WRITER, (WRITER, "CA-B-1", OWN, "NY-B-1", "TX-A-1"), "active", None, 1, "x")
END = EntryId(7, 1, b"a" * 32)
ASLEEP = replace(AWAKE, asleep=END)
FINAL = Figures("certified", 6)
KEY = "lake/site"


class Nodes:
    """Stands for the clients of a site. `asked` counts the summaries, `woken` those of sleepers."""

    def __init__(self, folder: Path) -> None:
        (folder / "sockets" / OWN).mkdir(parents=True)
        self.folder, self.now = folder, 1_000.0
        self.history, self.stats, self.dead = [], {}, set()
        self.asked, self.woken = Counter(), Counter()
        self.start_site()

    def start_site(self):
        self.reader = ClusterReader(
            "MI", self.folder / "sockets", dormant_cache=self.folder / "kept"
        )

    def change(self, key, record, stats=FINAL):
        self.history.append((key, record))
        self.stats[key] = stats

    def run(self, seconds):
        async def loops():
            for _ in range(int(seconds)):
                await self.reader.step(0)
                await self.reader.read_dormant(0)
                self.now += 1

        self.asked.clear()
        self.woken.clear()
        asyncio.run(loops())

    async def changes(self, since, *, noticed):
        return Changes(len(self.history), [*dict(self.history[since:]).items()], None)

    async def read_copy(self, key, node, name, bytes_max, wake):
        end = dict(self.history)[key].asleep
        if node in self.dead or (end and not wake):
            raise otp.NotRunning(where=node, problem="it does not run")
        if name != SUMMARY:
            return Projected(0, definition("irv", "a b"))
        (self.woken if end else self.asked)[key] += 1
        return Projected(self.stats[key].version + 1, self.stats[key])


@pytest.fixture
def nodes(tmp_path, monkeypatch):
    found = Nodes(tmp_path)
    monkeypatch.setattr(time, "monotonic", lambda: found.now)
    monkeypatch.setattr(cluster_reader, "Elections", lambda folders: found)
    return found


def test_only_an_election_whose_status_can_change_is_asked_each_second(nodes):
    for status in ("open", "closed", "voided", "certified"):
        nodes.change(f"lake/{status}", AWAKE, Figures(status, 6))
    nodes.run(1)
    nodes.run(FINAL_POLL_SECONDS)
    assert nodes.asked.pop("lake/certified") == 1
    assert [*nodes.asked.values()] == [FINAL_POLL_SECONDS] * 3


def test_an_election_that_was_read_is_never_asked_while_it_sleeps(nodes):
    nodes.change(KEY, AWAKE)
    nodes.run(1)
    nodes.change(KEY, ASLEEP)
    for _ in ("before a restart", "after it"):
        nodes.run(2 * FINAL_POLL_SECONDS)
        assert not (nodes.asked or nodes.woken)
        assert [known.stats for known in nodes.reader.elections()] == [FINAL]
        nodes.start_site()


@pytest.mark.long
def test_unknown_sleepers_are_read_once_and_a_few_at_a_time(nodes):
    for number in range(5 * WAKES_PER_SECOND):
        nodes.change(f"lake/{number}", ASLEEP)
    nodes.run(1)
    asyncio.run(nodes.reader.read_dormant(0))
    asyncio.run(nodes.reader.read_dormant(0))  # as after a change, within the same second
    assert nodes.woken.total() == 2 * WAKES_PER_SECOND
    nodes.run(2 * FINAL_POLL_SECONDS)
    assert nodes.woken.total() == 3 * WAKES_PER_SECOND
    assert len(nodes.reader.elections()) == 5 * WAKES_PER_SECOND


@pytest.mark.parametrize("restarts", [False, True])
def test_another_log_of_the_same_length_is_read_again(nodes, restarts):
    nodes.change(KEY, ASLEEP)
    nodes.run(1)
    recovered = replace(AWAKE, epoch=9, asleep=EntryId(END.position, 9, b"b" * 32))
    nodes.change(KEY, recovered, Figures("voided", 6))
    if restarts:
        nodes.start_site()
    nodes.run(3)
    assert nodes.woken == {KEY: 1} and nodes.reader.known(KEY).stats.status == "voided"


def test_a_site_that_has_missed_the_end_of_an_election_learns_it(nodes):
    nodes.change(KEY, AWAKE, Figures("open", 2))
    nodes.run(1)
    nodes.change(KEY, ASLEEP)
    nodes.run(3)
    assert nodes.woken == {KEY: 1} and nodes.reader.known(KEY).stats == FINAL


def test_a_record_cannot_hide_an_open_election_as_asleep(nodes):
    nodes.change(KEY, ASLEEP, Figures("open", 6))
    nodes.run(FINAL_POLL_SECONDS)
    nodes.run(5)
    assert nodes.woken == {KEY: 5}


@pytest.mark.long
def test_what_another_community_says_stands_only_until_the_own_copy_answers(nodes):
    nodes.change(KEY, ASLEEP)
    nodes.dead = {OWN}
    nodes.run(1)
    assert nodes.reader.known(KEY).node == "CA-B-1"
    assert DormantCache(nodes.folder / "kept").load({KEY: END}) == {}
    nodes.dead = set()
    nodes.run(OWN_COPY_SECONDS + 1)
    assert nodes.woken == {KEY: 1}
    assert DormantCache(nodes.folder / "kept").load({KEY: END})[KEY].node == OWN


def test_winners_stay_until_the_log_is_another_one(tmp_path):
    file, plain = (
        DormantCache(tmp_path / "kept"),
        DormantElection(OWN, definition("irv", "a b"), FINAL),
    )
    file.save(KEY, END, replace(plain, winners=b"a"))
    file.save(KEY, END, plain)
    assert file.load({KEY: END, "lake/other": END}) == {KEY: replace(plain, winners=b"a")}
    file.save(KEY, later := EntryId(8, 2, b"b" * 32), plain)
    assert (file.load({KEY: END}), file.load({KEY: later})) == ({}, {KEY: plain})


def test_a_damaged_file_is_reported_once_and_stops_nothing(nodes, capsys):
    (nodes.folder / "kept").write_bytes(b"no database" * 100)
    nodes.change(KEY, ASLEEP)
    nodes.run(2)
    assert nodes.reader.known(KEY).is_at_rest
    assert capsys.readouterr().err.count("if the file is damaged, delete it") == 1
