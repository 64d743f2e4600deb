"""One cluster of eight nodes for all tests of a process, and the commands for it.

Modules with the mark `SHARED` run in the same process, so that it starts only once. Their tests
leave all nodes running, and no election that has stopped.
"""

from __future__ import annotations

import io
import os
import signal
import subprocess
import sys
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from typing import NamedTuple

import pytest

import otp
from ballot.authorization import read_token
from ballot.cli.command_line import main
from ballot.cluster.embedded import RAM, find_cluster, site_addresses
from ballot.cluster.sites import Sites, installed
from tests.ports import ports_in_a_row
from tests.system.elections.plug_ins import install

SHARED = pytest.mark.xdist_group("cluster")
HOST_NODES_AND_SITES = 13
STOP_SECONDS_MAX = 60.0
LEADER = """
from ballot.election.projections import Projection

class Leader(Projection):
    def __init__(self):
        self.votes = {}

    def ballot_casted(self, event):
        first = event.ballot.choice.marks[0][0]
        self.votes[first] = self.votes.get(first, 0) + 1

    def value(self):
        return max(sorted(self.votes), key=self.votes.get, default="")
"""
"""A plug-in of the cluster: who has the most first preferences."""


class Done(NamedTuple):
    """What a command has printed, and its exit code."""

    returncode: int
    stdout: str
    stderr: str


def ballot(*arguments: str) -> Done:
    """Runs a command of `ballot` in this process."""
    with redirect_stdout(io.StringIO()) as out, redirect_stderr(io.StringIO()) as error:
        code = main(arguments)
    return Done(code, out.getvalue(), error.getvalue())


class SharedCluster:
    """`ballot cluster`, as people start it. Tests use it like a `Cluster`."""

    def __init__(self, runs: Path) -> None:
        port = ports_in_a_row(HOST_NODES_AND_SITES)
        self._runs = runs
        packages = [install(runs.with_name("packages"), "leader", LEADER)]
        packages += filter(None, [os.environ.get("PYTHONPATH")])
        self._process = subprocess.Popen(
            [
                *(sys.executable, "-m", "ballot", "cluster"),
                *("--run-dir", str(runs), "--base-port", str(port)),
            ],
            env={**os.environ, "PYTHONPATH": os.pathsep.join(packages)},
            stdout=subprocess.PIPE,
            text=True,
        )
        try:
            assert self._line() == "starting 8 nodes ..."
            assert self._line() == "8 nodes are ready"
            assert "deletes their elections" in self._line()
            self.next_command = self._line().removeprefix("next, in another terminal: ")
            found = find_cluster(runs)
            assert "next: ballot create FILE" in self.ballot("status").stdout
        except BaseException:
            self._process.kill()
            self._process.communicate()
            raise
        self.nodes, self.run_dir, self._sockets = found.nodes, found.run_dir, found.sockets
        self.data_dir = RAM / f"ballot-{os.getuid()}" / found.run_dir.name
        self.token = read_token(found.token_file)
        self.sites = Sites(site_addresses(self.nodes, port) if installed() else {})
        self._sites_run = False

    def _line(self) -> str:
        assert self._process.stdout is not None
        return self._process.stdout.readline().rstrip("\n")

    def wait_for_sites(self) -> None:
        """Waits until the command prints the addresses of the web sites."""
        if not self._sites_run:
            assert self._line() == "web sites, one for each community:"
            for name, url in self.sites.urls.items():
                assert self._line() == f"  {name} {url}"
            self._sites_run = True

    def ballot(self, *arguments: str) -> Done:
        """Runs a command of `ballot` for this cluster."""
        return ballot(*arguments, "--run-dir", str(self._runs))

    def socket_dir(self, node: str) -> str:
        """Folder of a node's sockets."""
        return str(self._sockets / node)

    def node(self, name: str) -> otp.Node:
        """A handle for one node, or for the host."""
        return otp.Node(self.socket_dir(name))

    def close(self) -> None:
        """Stops it like Ctrl-C. It must leave nothing."""
        with self._process:
            self._process.send_signal(signal.SIGINT)
            assert self._process.wait(STOP_SECONDS_MAX) == 0
        assert not self.data_dir.exists()
        assert list(self._runs.iterdir()) == []
