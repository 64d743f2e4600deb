"""A whole cluster inside the test process: `MemoryNodes`, and the real sites of four communities.

It has the folders and files of `ballot cluster`, so commands and real sites find it. Each site
serves its officers' pages itself, and all of them share one thread. Only jobs get processes.
"""

from __future__ import annotations

import asyncio
import socket
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Coroutine, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager
from pathlib import Path
from typing import Any, TypeVar

from msgspec.structs import replace

from ballot.authorization import TOKEN_NAME, create_token, read_token
from ballot.cli.web import node_file
from ballot.cluster.embedded import READY, Cluster
from ballot.cluster.node import NodeFile
from ballot.cluster.sites import Sites
from ballot.office.database import OfficeStore, office_file
from ballot.web.app import application
from ballot.web.audit.signatures import load_signer
from ballot.web.base.cluster_reader import ClusterReader
from ballot.web.base.dormant_cache import dormant_cache_path
from ballot.web.base.server import serving
from ballot.web.base.site_node import NODE
from ballot.web.office.context import Office
from ballot.web.secret.key_file import KeyFile, keys_file
from ballot.web.secret.opener import Opener
from tests.support.ports import ports_in_a_row
from tests.system.elections.clusters import (
    HOST_NODES_AND_SITES,
    SECONDS_MAX,
    AnyCluster,
    wait_for_site,
)
from tests.system.elections.memory_nodes import MemoryNodes

T = TypeVar("T")


class MemoryCluster(AnyCluster, Cluster):
    """Runs until it is closed."""

    def __init__(self, folder: Path) -> None:
        port = ports_in_a_row(HOST_NODES_AND_SITES)
        Cluster.__init__(
            self,
            base_port=port,
            run_dir=folder / "runs",
            web=True,
            list_votes=True,
            other_ports=True,
        )
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="sites", daemon=True)
        self._running: dict[str, AsyncExitStack] = {}
        self._readers: dict[str, ClusterReader] = {}
        self._changed: dict[str, NodeFile] = {}
        self.__enter__()
        self._thread.start()
        try:
            for name in self.sites.urls:
                self._start_site(name)
        except BaseException:
            self.close()
            raise

    def _start(self) -> None:
        create_token(self.run_dir)
        self.token = read_token(self.run_dir / TOKEN_NAME)
        (self.run_dir / "authkey").touch()
        self._nodes = MemoryNodes(self.nodes, self.sockets, self.token)
        self.sites = Sites(self._site_addresses)
        (self.run_dir / READY).write_text(str(self.base_port))

    def close(self) -> None:
        for name in [*self._running]:
            self._stop_site(name)
        self._wait_for(self._end_tasks())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()
        NODE.stop()
        self._nodes.close()
        self._clean_up()

    def settle(self) -> None:
        """Returns when all sites have done their background work, such as writing mails."""
        for reader in self._readers.values():
            self._wait_for(reader.loops.settle())

    def prepare(self) -> None:
        self._nodes.wake_all()
        super().prepare()

    def put_to_sleep(self, key: str) -> None:
        """Ends the processes of a finished election."""
        self._nodes.put_to_sleep(key)

    def woken(self, key: str) -> set[str]:
        """Returns the nodes whose copies have started since `put_to_sleep`."""
        return {*self._nodes.elections[key].readers}

    @contextmanager
    def without_site(self, name: str) -> Iterator[None]:
        """Switches a site off for a block."""
        self._stop_site(name)
        try:
            yield
        finally:
            self._start_site(name)

    @contextmanager
    def site_with(self, name: str, **changes: Any) -> Iterator[None]:
        """Restarts a site for a block, with other fields in the file of its node."""
        try:
            with self.without_site(name):
                self._changed[name] = replace(node_file(None, self.run_dir, name), **changes)
            yield
        finally:
            with self.without_site(name):
                del self._changed[name]

    @contextmanager
    def site_process(self, name: str) -> Iterator[tuple[subprocess.Popen[bytes], str]]:
        """Runs `ballot web` as one more site of a community, to be killed. Yields its address."""
        port = ports_in_a_row(1)
        options = ["--run-dir", str(self.run_dir), "--community", name, "--port", str(port)]
        with subprocess.Popen([sys.executable, "-m", "ballot", "web", "--quiet", *options]) as site:
            try:
                wait_for_site(url := f"http://127.0.0.1:{port}/")
                yield site, url
            finally:
                site.terminate()

    def _start_site(self, name: str) -> None:
        self._running[name] = AsyncExitStack()
        self._wait_for(self._running[name].enter_async_context(self._site(name)))
        wait_for_site(self.sites.urls[name])

    def _stop_site(self, name: str) -> None:
        self._wait_for(self._running.pop(name).aclose())

    def _wait_for(self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(SECONDS_MAX)

    @asynccontextmanager
    async def _site(self, name: str) -> AsyncIterator[None]:
        changed = self._changed.get(name)
        web = (changed or node_file(None, self.run_dir, name)).web
        reader = ClusterReader(
            name, self.sockets, dormant_cache=dormant_cache_path(self.run_dir, name)
        )
        if changed is not None:
            reader.installation = changed.installation
        signer = load_signer(self.run_dir, name)
        opener = Opener(reader, signer, KeyFile(keys_file(self.run_dir, name)), web.sites)
        with (
            closing(OfficeStore(office_file(self.run_dir, name))) as store,
            socket.create_server(("127.0.0.1", web.port)) as listener,
        ):
            office = Office(reader, web.sites, store=store, token=self.token)
            site = application(reader, sites=web.sites, office=office, signer=signer, opener=opener)
            async with serving(site, listener, on_stop=reader.streams.close):
                self._readers[name] = reader
                yield
                del self._readers[name]

    async def _end_tasks(self) -> None:
        """Ends what a site leaves to the end of its process, such as a count."""
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for task in others:
            task.cancel()
        await asyncio.gather(*others, return_exceptions=True)
        await self._loop.shutdown_default_executor()
