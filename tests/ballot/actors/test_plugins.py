"""Projections of plug-ins: each for itself, and hidden while the election is open."""

from __future__ import annotations

from typing import Any

import pytest

from ballot.actors import plugins
from ballot.actors.plugins import Projections
from ballot.election.history import HISTORY, History
from ballot.election.messages import (
    BallotCasted,
    CloseElection,
    CreateElection,
    ElectionCreated,
    ElectionOpened,
    InvalidateElection,
    OpenElection,
)
from ballot.election.projections import SUMMARY, Figures, Projection, Summary
from ballot.election.state import Election
from ballot.requests import GetProjection, Projected
from otp.core import codec
from otp.core.protocol.frames import MSGPACK
from tests.ballot.actors.memory_writer import CLOSE, MemoryWriter, opened
from tests.ballot.samples import AT, KEY, accept, cast, command, definition


class Voters(Projection):
    """The names of all voters. It cannot count to more than two."""

    def __init__(self) -> None:
        self.names: list[str] = []

    def ballot_casted(self, event: BallotCasted) -> None:
        if len(self.names) == 2:
            raise OverflowError("a third voter")
        self.names.append(event.ballot.credential)

    def value(self) -> Any:
        return tuple(self.names)


class Unreadable(Projection):
    """Has a value that cannot be sent."""

    def value(self) -> Any:
        return object()


def broken() -> Projection:
    raise ImportError("no module named x")


def test_one_that_raises_stops_and_the_others_continue() -> None:
    projections = Projections({"voters": Voters, "broken": broken, SUMMARY: Summary})
    votes = [cast(name) for name in "abc"]
    create = command(CreateElection, definition=definition())
    events = accept(Election(), create, command(OpenElection), *votes, command(CloseElection))
    projections.apply(events)
    assert projections.stopped == {
        "broken": "broken stopped on startup: ImportError: no module named x",
        "voters": "voters stopped at version 5: OverflowError: a third voter",
    }
    assert projections.value("voters") is None
    assert projections.stats() == Figures("closed", 6, 1, 3, closed_at=AT)


class Ballots(Projection):
    """The title, and how many ballots each round has had. It needs the first event."""

    def __init__(self) -> None:
        self.title, self.rounds = "", dict[int, int]()

    def election_created(self, event: ElectionCreated) -> None:
        self.title = event.definition.title

    def election_opened(self, event: ElectionOpened) -> None:
        assert self.title
        self.rounds[event.round] = 0

    def ballot_casted(self, event: BallotCasted) -> None:
        self.rounds[max(self.rounds)] += 1

    def value(self) -> Any:
        return self.title, self.rounds


@pytest.mark.parametrize("at_once", [1, 3, 100])
def test_the_ballots_of_a_void_vote_do_not_count(at_once: int) -> None:
    """Whenever the projections get the events. One that had stopped works again."""
    plugins = {"ballots": Ballots, "voters": Voters, SUMMARY: Summary, HISTORY: History}
    projections, state = Projections(plugins), Election()

    def go_on(*commands: Any) -> None:
        events = accept(state, *commands)
        for first in range(0, len(events), at_once):
            projections.apply(events[first : first + at_once])

    go_on(command(CreateElection, definition=definition()), command(OpenElection))
    go_on(*(cast(name) for name in "abc"), command(CloseElection))
    assert projections.value("ballots") == ("A question", {1: 3})
    assert [*projections.stopped] == ["voters"]
    go_on(command(InvalidateElection))
    assert projections.value("ballots") == ("A question", {1: 0})
    go_on(command(OpenElection), cast("d"), command(CloseElection))
    assert projections.value("ballots") == ("A question", {1: 0, 2: 1})
    assert projections.value("voters") == ("d",)
    assert projections.stopped == {}
    kinds = [change["kind"] for change in projections.value(HISTORY)]
    assert kinds[-3:] == ["election_invalidated", "election_opened", "election_closed"]


@pytest.fixture
def writer(monkeypatch: pytest.MonkeyPatch) -> MemoryWriter:
    found = {"voters": Voters, "unreadable": Unreadable, SUMMARY: Summary}
    monkeypatch.setattr("ballot.actors.ledger.installed", lambda: found)
    return opened()


def read(writer: MemoryWriter, name: str) -> Any:
    request = GetProjection(KEY, name)
    answer = writer.commands._ledger.project(request, len(writer.entries))
    encoding, body = codec.dump_reply(GetProjection, answer)
    assert encoding == MSGPACK  # so that it reaches other nodes
    return codec.load_reply(request, encoding, body)


def test_results_are_hidden_while_the_election_is_open(writer: MemoryWriter) -> None:
    writer.done(cast("ann"))
    assert read(writer, "voters").reason == "bad_state"
    assert read(writer, SUMMARY).value["casted_ballots"] == 1
    writer.done(CLOSE)
    assert read(writer, "voters") == Projected(5, ["ann"])


def test_what_cannot_be_read_is_an_answer_too(writer: MemoryWriter) -> None:
    unknown = read(writer, "x")
    assert unknown.reason == "unknown_projection"
    assert "installed: summary, unreadable, voters" in unknown.text
    writer.done(CLOSE)
    assert "unreadable stopped while being read: TypeError" in read(writer, "unreadable").stopped


def test_the_built_in_projections_cannot_be_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    class Point:
        name = SUMMARY

        def load(self) -> Any:
            return Voters

    monkeypatch.setattr(plugins, "entry_points", lambda group: [Point()])
    plugins.installed.cache_clear()
    assert plugins.installed() == plugins.BUILT_IN
    plugins.installed.cache_clear()
