"""`ballot cluster` with its defaults, which keeps its elections from one start to the next."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import uuid
from pathlib import Path

import otp
from ballot.authorization import read_token
from ballot.cluster.embedded import find_cluster, site_addresses
from ballot.cluster.sites import Sites
from tests.support.orphans import MARK
from tests.support.ports import ports_in_a_row
from tests.system.elections.clusters import (
    HOST_NODES_AND_SITES,
    SECONDS_MAX,
    AnyCluster,
    wait_for_nodes,
    wait_for_site,
)
from tests.system.power.processes import kill_marked

IN_RAM = "b02f575b"
"""Version 0.9.0, the last one that keeps copies in RAM by default."""


class KeptCluster(AnyCluster):
    """Its user's state folder is in `home`."""

    def __init__(self, home: Path) -> None:
        self._state, self._mark = home / "state", uuid.uuid4().hex
        self._port = ports_in_a_row(HOST_NODES_AND_SITES)
        self._process: subprocess.Popen[str] | None = None
        self.run_dir = self._state / "ballot" / "cluster"

    def start(self, code: Path, *options: str) -> None:
        """Runs the code of a folder, and waits for all nodes and sites."""
        environ = {**os.environ, "PYTHONPATH": str(code), "XDG_STATE_HOME": str(self._state)}
        environ[MARK] = f"{environ.get(MARK, '')}/{self._mark}"
        environ.pop("PYTHONDONTWRITEBYTECODE", None)  # each process would compile the earlier code
        command = [sys.executable, "-P", "-m", "ballot", "cluster", "--base-port", str(self._port)]
        self._process = subprocess.Popen(
            [*command, *options], env=environ, stdout=subprocess.PIPE, text=True
        )
        assert any("nodes are ready" in line for line in self._process.stdout)
        found = find_cluster(self.run_dir)
        self.nodes, self.sockets = found.nodes, found.sockets
        self.token = read_token(found.token_file)
        self.sites = Sites({} if "--no-web" in options else site_addresses(self.nodes, self._port))
        wait_for_nodes(self)
        for url in self.sites.urls.values():
            wait_for_site(url)

    def node(self, name: str) -> otp.Node:
        return otp.Node(self.socket_dir(name))

    def stop(self) -> None:
        """Stops it like Ctrl-C."""
        self._process.send_signal(signal.SIGINT)
        self._process.communicate(timeout=SECONDS_MAX)
        assert self._process.returncode == 0

    def kill(self) -> None:
        """Kills all processes."""
        kill_marked(self._mark)
        if self._process is not None:
            self._process.wait(SECONDS_MAX)
            self._process.stdout.close()

    def close(self) -> None:
        self.kill()
