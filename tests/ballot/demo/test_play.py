"""What people can do on the map of `ballot demo --play`: kill nodes of this demo, nothing else."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any, cast

import pytest

from ballot.demo.kills import Killer
from tests.ballot.web.map.maps import state

pytest.importorskip("litestar")

from litestar.testing import TestClient

from ballot.demo.play import KILLS_MAX, Game, routes
from ballot.web.app import application
from ballot.web.base.cluster_reader import ClusterReader
from ballot.web.map.watcher import MapWatcher

ORIGIN = {"origin": "http://127.0.0.1"}


class Kills:
    """Remembers which nodes were killed."""

    def __init__(self) -> None:
        self.nodes: list[str] = []

    async def kill_now(self, node: str) -> None:
        self.nodes.append(node)
        await asyncio.to_thread(self.nodes.copy)  # as the real one, it lets others run


@pytest.fixture
def kills() -> Kills:
    return Kills()


@pytest.fixture
def reader(tmp_path: Path) -> ClusterReader:
    return ClusterReader("MI", tmp_path, live=True)


@pytest.fixture
def game(kills: Kills, reader: ClusterReader) -> Game:
    map = MapWatcher([], "lake/site", "Choose a site", reader.feed, exact=True)
    map.state = state()
    return Game(cast("Killer", kills), map, "They are on your own machine.")


@pytest.fixture
def client(game: Game, reader: ClusterReader) -> Any:
    site = application(reader, routes=routes(game, reader))
    with TestClient(cast("Any", site), base_url="http://127.0.0.1") as client:
        yield client


@pytest.mark.long
def test_a_choice_on_the_map_kills_this_node_once(client: Any, game: Game, kills: Kills) -> None:
    assert 'value="MI-A-1"' in client.get(game.path).text
    for _ in range(2):
        page = client.post(game.path, data={"node": "MI-A-1"}, headers=ORIGIN)
        assert "MI-A-1 was killed; it was the writer" in page.text
    assert kills.nodes == ["MI-A-1"]


def test_the_button_kills_the_writer_whichever_it_is(client: Any, game: Game, kills: Kills) -> None:
    assert "Kill the writer</button>" in client.get(game.path).text
    game.map.state = state(writer="CA-A-1")
    for _ in range(2):  # the second time, nobody writes
        page = client.post(game.path, data={"node": "writer"}, headers=ORIGIN)
        assert "1 kill, 0 lost" in page.text
    assert kills.nodes == ["CA-A-1"]


@pytest.mark.parametrize(
    ("path", "headers", "status"),
    [
        ("", {}, 403),
        ("", {"origin": "null"}, 403),
        ("", {"origin": "http://example.org"}, 403),
        ("", ORIGIN | {"host": "example.org"}, 421),
        ("x", ORIGIN, 404),
    ],
)
def test_other_pages_and_people_without_the_secret_kill_nothing(
    client: Any, game: Game, kills: Kills, path: str, headers: dict[str, str], status: int
) -> None:
    answer = client.post(game.path + path, data={"node": "MI-A-1"}, headers=headers)
    assert (answer.status_code, kills.nodes) == (status, [])


@pytest.mark.long
def test_the_secret_is_on_no_other_page(client: Any, game: Game) -> None:
    for path in ("/", "/api", "/api/openapi.json", "/play/", "/play/x"):
        assert game.secret not in client.get(path).text


@pytest.mark.long
@pytest.mark.parametrize("node", ["", "host", "../MI-A-1", "XX-A-1"])
def test_what_is_no_node_of_this_demo_is_not_killed(
    client: Any, game: Game, kills: Kills, node: str
) -> None:
    client.post(game.path, data={"node": node}, headers=ORIGIN)
    assert kills.nodes == []


def test_two_quick_clicks_kill_once(game: Game, kills: Kills) -> None:
    async def twice() -> None:
        await asyncio.gather(game.kill("MI-A-1"), game.kill("MI-A-1"))

    asyncio.run(twice())
    assert kills.nodes == ["MI-A-1"]


def test_too_many_kills_would_stop_the_cluster(game: Game, kills: Kills) -> None:
    async def many() -> None:
        for _ in range(KILLS_MAX + 5):
            await game.kill("MI-A-1")
            game.map.state = state()

    asyncio.run(many())
    assert len(kills.nodes) == KILLS_MAX
