"""Which nodes the live map shows as away."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

import pytest

from ballot.election.projections import Figures
from ballot.web.base.cluster_reader import ClusterReader
from ballot.web.base.streams import Feed, Streams
from ballot.web.map.watcher import IDLE_MS_MAX, UNREACHABLE_SECONDS_MIN, Maps, MapWatcher, Seen
from tests.ballot.samples import definition
from tests.ballot.web.sites import known


def test_a_node_is_away_only_when_it_is_silent_for_a_while(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 100.0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    reader = MapWatcher([], "lake/site", "Choose a site", Feed(Streams()), exact=True)
    reader._nodes = ("MI-A-1",)

    def shown(seen: Seen | None) -> str:
        return reader._state({"MI-A-1": seen}).nodes[0].state

    answer = Seen("voter", 1, Figures("open"))
    assert shown(None) == "away"
    assert shown(answer) == "up"
    now += UNREACHABLE_SECONDS_MIN / 2
    assert shown(None) == "up"
    now += UNREACHABLE_SECONDS_MIN / 2
    assert shown(None) == "away"
    reader.killed(["MI-A-1"])
    assert shown(None) == "killed"


def test_a_map_has_the_status_of_its_page_and_is_watched_until_nobody_asks(monkeypatch) -> None:
    election, reader = known("lake/site", definition(), "open"), ClusterReader("MI", Path("none"))
    looks, now = [], 0
    reader.loops.clock = lambda: now

    async def poll(map):
        looks.append(now)
        map._advance(map._state({"MI-A-1": Seen("serve", 1, election.stats)}))
        return map.state

    async def run():
        nonlocal now
        maps = Maps(reader)
        first = await maps.find(election)
        election.stats = Figures("closed")
        assert await maps.find(election) is first and first.state.status == "closed"
        now = IDLE_MS_MAX - 1
        await reader.loops.settle()
        now = IDLE_MS_MAX
        await reader.loops.settle()
        assert looks[-1] == IDLE_MS_MAX - 1
        assert await maps.find(election) is not first

    monkeypatch.setattr(MapWatcher, "poll", poll)
    asyncio.run(run())
