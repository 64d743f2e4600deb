"""The clusters that tests share, and the commands for them.

A mark chooses what the fixture `cluster` is. All tests with the same mark run in one process, one
after the other. Their cluster starts before the first of them, and stops after the last one.

A start costs as much as ten tests, so `SHARED`, `SHARED_NODES` and `KILLS_NODES` use one cluster,
in this order. Its sites stop after the last test that needs them: they read each election once a
second.
"""

from __future__ import annotations

import asyncio
import io
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, redirect_stderr, redirect_stdout
from pathlib import Path
from typing import Any, NamedTuple, NoReturn, TextIO, TypeVar
from urllib.request import urlopen

import pytest

import otp
from ballot.authorization import read_token
from ballot.cli.command_line import main
from ballot.client import RETRYABLE, Elections
from ballot.cluster.embedded import RAM, find_cluster, site_addresses
from ballot.cluster.sites import Sites, installed
from ballot.office.database import OfficeStore, office_file
from ballot.requests import HOST
from otp.testing import eventually
from tests.support.ports import ports_in_a_row
from tests.system.elections.plug_ins import install

IN_MEMORY = pytest.mark.cluster("in memory")
"""Nodes and sites inside the test process. The first choice: see `MemoryCluster`."""
SHARED = pytest.mark.cluster("shared")
"""Real nodes and sites, for one journey of each feature. No test may stop their processes."""
IN_MEMORY_AND_SHARED = pytest.mark.parametrize(
    "cluster",
    [
        pytest.param("in memory", marks=IN_MEMORY),
        pytest.param("shared", marks=[SHARED, pytest.mark.long]),
    ],
    indirect=True,
)
"""A quick case in memory, and a long one with real sites, which are slow to start."""
SHARED_NODES = pytest.mark.cluster("shared nodes")
"""The nodes of `SHARED` without sites."""
KILLS_NODES = pytest.mark.cluster("kills nodes")
"""Real nodes without sites. Each test begins when all of them run again."""
KILLS_SITES = pytest.mark.cluster("kills sites")
"""Real nodes and sites. Each test begins when all of them run again."""

NODES_AND_HOST, HOST_NODES_AND_SITES = 9, 13
SECONDS_MAX = 60.0
"""Far more than anything takes on a busy machine: a test that waits so long has failed."""

T = TypeVar("T")


class Done(NamedTuple):
    """What a command has printed, and its exit code."""

    returncode: int
    stdout: str
    stderr: str


def in_thread(function: Callable[[], T]) -> T:
    """Calls a function that runs an event loop: Playwright may have its own in this thread."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(function).result()


class _OwnOutput(io.StringIO):
    """Keeps what this thread prints. The lines of sites in other threads go to `others`."""

    def __init__(self, others: TextIO) -> None:
        super().__init__()
        self._others, self._thread = others, threading.get_ident()

    def write(self, text: str) -> int:
        is_own = threading.get_ident() == self._thread
        return super().write(text) if is_own else self._others.write(text)


def ballot(*arguments: str) -> Done:
    """Runs a command of `ballot` in this process."""

    def run() -> Done:
        out, error = _OwnOutput(sys.stdout), _OwnOutput(sys.stderr)
        with redirect_stdout(out), redirect_stderr(error):
            code = main(arguments)
        return Done(code, out.getvalue(), error.getvalue())

    return in_thread(run)


class AnyCluster:
    """What tests do with a cluster, whether it is real or in memory."""

    nodes: list[str]
    run_dir: Path
    sockets: Path
    token: str
    sites: Sites

    def ballot(self, *arguments: str) -> Done:
        """Runs a command of `ballot` for this cluster."""
        return ballot(*arguments, "--run-dir", str(self.run_dir))

    def socket_dir(self, node: str) -> str:
        """Returns the folder of a node's sockets."""
        return str(self.sockets / node)

    def elections(self, token: str | None = None) -> Elections:
        """Returns a client of all nodes with the token of an officer, or that of the cluster."""
        folders = [self.socket_dir(node) for node in self.nodes]
        return Elections(folders, token=self.token if token is None else token)

    def run(self, action: Callable[[Elections], Awaitable[T]], token: str | None = None) -> T:
        """Runs a coroutine with such a client."""

        async def connected() -> T:
            async with self.elections(token) as elections:
                return await action(elections)

        return in_thread(lambda: asyncio.run(connected()))

    def prepare(self) -> None:
        """Runs before each test. Removes the officers of earlier tests, who could seal or agree."""
        for name in self.sites.urls:
            with closing(OfficeStore(office_file(self.run_dir, name))) as store:
                for each in store.officers():
                    store.remove_officer(each.name)


class _SharedNode(otp.Node):
    """A handle that stops no process."""

    def _refuse(self, *_: Any, **__: Any) -> NoReturn:
        raise AssertionError("other tests rely on this process: use KILLS_NODES or KILLS_SITES")

    kill = terminate_child = _refuse


class RealCluster(AnyCluster):
    """`ballot cluster`, as people start it. With `kills`, tests may stop its processes."""

    def __init__(
        self, folder: Path, *, web: bool = True, kills: bool = False, **environ: str
    ) -> None:
        port, web = ports_in_a_row(HOST_NODES_AND_SITES), web and installed()
        self._runs, self.kills = folder / "runs", kills
        packages = [install(folder / "packages")]
        packages += filter(None, [os.environ.get("PYTHONPATH")])
        self._process = subprocess.Popen(
            [
                *(sys.executable, "-m", "ballot", "cluster", "--temporary", "--list-votes"),
                *(() if web else ("--no-web",)),
                *("--run-dir", str(self._runs), "--base-port", str(port)),
            ],
            env={**os.environ, **environ, "PYTHONPATH": os.pathsep.join(packages)},
            stdout=subprocess.PIPE,
            text=True,
        )
        try:
            assert self._line() == "starting 8 nodes ..."
            assert self._line() == "8 nodes are ready"
            assert "deletes their elections" in self._line()
            self.next_command = self._line().removeprefix("next, in another terminal: ")
            found = find_cluster(self._runs)
            self.nodes, self.run_dir, self.sockets = found.nodes, found.run_dir, found.sockets
            assert "next: ballot create FILE" in self.ballot("status").stdout
            self.sites = Sites(site_addresses(self.nodes, port) if web else {})
            if web:
                assert self._line() == "web sites, one for each community:"
            for name, url in self.sites.urls.items():
                assert self._line() == f"  {name} {url}"
        except BaseException:
            self._process.kill()
            self._process.communicate()
            raise
        self.data_dir = RAM / f"ballot-{os.getuid()}" / found.run_dir.name
        self.token = read_token(found.token_file)

    def _line(self) -> str:
        assert self._process.stdout is not None
        return self._process.stdout.readline().rstrip("\n")

    def node(self, name: str) -> otp.Node:
        """Returns a handle for one node, or for the host."""
        return (otp.Node if self.kills else _SharedNode)(self.socket_dir(name))

    def kill(self, node: str, path: str) -> None:
        """Kills a process of a node or of the host, and waits until its supervisor knows it."""
        full_path = running(self, node, path)
        with (
            self.node(node) as handle,
            handle.expect(otp.ChildExited, full_path, timeout=SECONDS_MAX),
        ):
            handle.kill(path)

    @contextmanager
    def without(self, *paths: str) -> Iterator[None]:
        """Switches nodes and sites off for a block: `nodes/CA-A-1`, `sites/CA`, or all `nodes`."""
        children = [(group or "/", id) for group, _, id in (path.rpartition("/") for path in paths)]
        with self.node(HOST) as host:
            for child in children:
                host.terminate_child(*child)
            try:
                yield
            finally:
                for child in reversed(children):
                    host.restart_child(*child)

    def stop_sites(self) -> None:
        """Switches all sites off for the rest of the run."""
        with otp.Node(self.socket_dir(HOST)) as host:
            for name in self.sites.urls:
                host.terminate_child("sites", name)
        self.sites = Sites({})

    def wait_until_whole(self) -> None:
        """Waits until all nodes are connected, and all sites answer."""
        wait_for_nodes(self)
        for url in self.sites.urls.values():
            wait_for_site(url)

    def prepare(self) -> None:
        self.wait_until_whole()
        super().prepare()

    def close(self) -> None:
        """Stops it like Ctrl-C. It must leave nothing."""
        with self._process:
            self._process.send_signal(signal.SIGINT)
            assert self._process.wait(SECONDS_MAX) == 0
        assert not self.data_dir.exists()
        assert list(self._runs.iterdir()) == []


def running(cluster: Any, node: str, path: str) -> str:
    """Waits until a process has started, so that a test can kill it. Returns its full path."""

    def found() -> str | None:
        with cluster.node(node) as handle:
            rows = (row for row in handle.processes() if row.pid and row.state == "running")
            return next((row.path for row in rows if f"/{row.path}".endswith(f"/{path}")), None)

    return eventually(found, within=SECONDS_MAX, ignoring=RETRYABLE, what=f"{path} on {node}")


def wait_for_nodes(cluster: Any) -> None:
    """Waits until each node is connected to all others: new elections avoid those that are away."""

    def connected() -> bool:
        for node in cluster.nodes:
            with cluster.node(node) as handle:
                if not {*cluster.nodes} <= {node, *handle.nodes()}:
                    return False
        return True

    eventually(connected, within=SECONDS_MAX, ignoring=RETRYABLE)


def wait_for_site(url: str) -> None:
    """Waits until a site that starts is healthy."""

    def is_healthy() -> bool:
        with urlopen(f"{url}health", timeout=SECONDS_MAX) as answer:
            return answer.status == 200

    eventually(is_healthy, within=SECONDS_MAX, ignoring=(OSError,), what=url)
