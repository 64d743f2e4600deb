"""Which nodes the live map shows as away."""

from __future__ import annotations

import time

import pytest

from ballot.election.projections import Figures
from ballot.web.base.streams import Feed, Streams
from ballot.web.map.watcher import AWAY_SECONDS_MIN, MapWatcher, Seen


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
    now += AWAY_SECONDS_MIN / 2
    assert shown(None) == "up"
    now += AWAY_SECONDS_MIN / 2
    assert shown(None) == "away"
    reader.killed(["MI-A-1"])
    assert shown(None) == "killed"
