"""`ballot demo --play`: ballots arrive slowly, while people kill nodes on the live map.

The demo serves the map itself. So only this process kills, and only nodes that it has started.
"""

from __future__ import annotations

import asyncio
import secrets
import signal
import socket
import time
from collections import deque
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any

from litestar import Request, Response, get, post
from litestar.exceptions import NotFoundException, PermissionDeniedException
from litestar.params import FromPath
from litestar.response import Redirect

from ballot.cluster.embedded import Cluster
from ballot.cluster.topology import DATA_CENTRES
from ballot.demo.kills import Killer
from ballot.demo.load import Load
from ballot.demo.view import DemoView
from ballot.report.html import Site
from ballot.web.app import application
from ballot.web.base.cluster_reader import ClusterReader
from ballot.web.base.responses import html
from ballot.web.base.server import serving
from ballot.web.map.drawing import WRITER, Kills, render_map
from ballot.web.map.map_state import score_text
from ballot.web.map.watcher import MapWatcher, state_of

BALLOTS_PER_SECOND = 5
POLL_SECONDS = 0.2
SECRET_BYTES = 16
KILLS_MAX, KILLS_SECONDS = 40, 30.0
"""More kills in this time are ignored: the supervisor of the nodes gives up after 50."""


class Game:
    """Lets visitors kill nodes on the live map of a demo."""

    def __init__(self, killer: Killer, map: MapWatcher, about: str) -> None:
        self.secret = secrets.token_urlsafe(SECRET_BYTES)
        self.path = f"/play/{self.secret}"
        self.map = map
        self._killer = killer
        self._about = about
        self._killed_at: deque[float] = deque(maxlen=KILLS_MAX)
        self._killing: set[str] = set()

    def page(self, last_event: str) -> str:
        """Returns the map with a button for each node."""
        site = Site("", last_event, self.map.key)
        kills = Kills(self.path, self._about, score_text(self.map.score))
        return render_map(state_of(self.map), self.map.lines, kills=kills, site=site)

    async def kill(self, name: str) -> None:
        """Kills a node of this demo, or its writer, with all its processes, if it runs."""
        if name == WRITER:
            name = state_of(self.map).writer
        running = {node.name for node in state_of(self.map).nodes if node.state == "up"}
        if name not in running or name in self._killing:  # such as the second of two quick clicks
            return
        now = time.monotonic()
        if len(self._killed_at) == KILLS_MAX and now - self._killed_at[0] < KILLS_SECONDS:
            return
        self._killed_at.append(now)
        self._killing.add(name)
        try:
            await self._killer.kill_now(name)
            self.map.killed([name])
        finally:
            self._killing.remove(name)


def routes(game: Game, reader: ClusterReader) -> list[Any]:
    """Returns the pages of the game. Who does not know the secret cannot see that they exist."""

    def check(secret: str) -> None:
        if not secrets.compare_digest(secret.encode(), game.secret.encode()):
            raise NotFoundException

    @get("/play/{secret:str}", include_in_schema=False)
    async def show(secret: FromPath[str]) -> Response[str]:
        check(secret)
        return html(game.page(reader.feed.last_id))

    @post("/play/{secret:str}", include_in_schema=False)
    async def kill(secret: FromPath[str], request: Request[Any, Any, Any]) -> Redirect:
        check(secret)
        if "origin" not in request.headers:  # the site has compared it with its own name
            raise PermissionDeniedException("This request is only accepted from the map page.")
        await game.kill(str((await request.form()).get("node")))
        return Redirect(game.path, status_code=303)

    return [show, kill]


async def play(
    cluster: Cluster, load: Load, killer: Killer, view: DemoView, key: str, title: str
) -> None:
    """Casts ballots until Ctrl-C. `view` shows the address of the map."""
    reader = ClusterReader(DATA_CENTRES[0], cluster.sockets, live=True)
    map = MapWatcher(
        [cluster.socket_dir(name) for name in cluster.nodes],
        key,
        title,
        reader.feed,
        exact=True,
        poll_seconds=POLL_SECONDS,
        counts=lambda: (load.acknowledged, load.submitted - load.acknowledged),
    )
    await map.poll()
    game = Game(killer, map, view.about_play)
    site = application(reader, routes=routes(game, reader))
    listener = socket.create_server(("127.0.0.1", 0))

    async def watch() -> None:
        with closing(map):
            await reader.loops.start(map.step)

    async with serving(site, listener, on_stop=reader.streams.close), asyncio.TaskGroup() as tasks:
        watching = tasks.create_task(watch())
        casting = tasks.create_task(load.run())
        with interrupted() as stop:
            view.playing(f"http://127.0.0.1:{listener.getsockname()[1]}{game.path}")
            while not stop.is_set() and not casting.done():
                load.allow(load.submitted + 1)
                with suppress(TimeoutError):
                    async with asyncio.timeout(1 / BALLOTS_PER_SECOND):
                        await stop.wait()
            await stop.wait()
        load.stop()
        await casting
        watching.cancel()


@contextmanager
def interrupted() -> Iterator[asyncio.Event]:
    """Gives an event that the first Ctrl-C sets. Later ones work as before."""
    loop, event = asyncio.get_running_loop(), asyncio.Event()
    before = signal.getsignal(signal.SIGINT)
    loop.add_signal_handler(signal.SIGINT, event.set)
    try:
        yield event
    finally:
        loop.remove_signal_handler(signal.SIGINT)
        signal.signal(signal.SIGINT, before)
