"""The fixtures for a cluster whose nodes run either the previous release or today's code."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

import otp
from ballot.cluster.node import EARLIER_MEMORY_DIR, load_node, take_over_copies
from ballot.requests import MANAGER, GetNodeInfo
from tests.support.earlier import PREVIOUS_RELEASE, code_of
from tests.support.orphans import MARK
from tests.support.ports import ports_in_a_row
from tests.system.elections.clusters import SECONDS_MAX, wait_for_nodes
from tests.system.power.processes import kill_marked

ROOT = Path(__file__).resolve().parents[3]
NODES = ["CA-A-1", "CA-B-1", "MI-A-1", "NY-A-1", "TX-A-1"]
REBOOTED = NODES[0]
"""It loses its copy when it is replaced. As the first, it gets the log from the other version."""
TOKEN = "the token of the officers"
NODE_FILE = """
name: {name}
listen: 127.0.0.1:{port}
authkey_file: authkey
token_file: token
records_file: {records}
disk_dir: disk
socket_dir: s
log: none
"""


@pytest.fixture
def earlier(tmp_path: Path) -> Path:
    """A folder with the code of the previous release."""
    return code_of(PREVIOUS_RELEASE, tmp_path)


class MixedCluster:
    """Five nodes. Each runs the code of a folder, and keeps its data when that changes."""

    nodes = NODES
    more_fields = "memory_dir: memory\n"

    def __init__(self, folder: Path, records: Path) -> None:
        self._folder = folder
        self._mark = uuid.uuid4().hex
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        for name, text in (("token", TOKEN), ("authkey", "a secret that all five nodes share")):
            (folder / name).touch(0o600)
            (folder / name).write_text(text)
        for port, name in enumerate(self.nodes, ports_in_a_row(len(self.nodes))):
            text = NODE_FILE.format(name=name, port=port, records=records)
            (folder / f"{name}.yaml").write_text(text + self.more_fields)

    def socket_dir(self, node: str) -> str:
        return str(self._folder / "s" / node)

    def node(self, name: str) -> otp.Node:
        return otp.Node(self.socket_dir(name))

    def start(self, code: Path, *names: str) -> None:
        """Starts nodes, and waits until all five are connected."""
        path = self._folder / "notify"
        environ = {**os.environ, "PYTHONPATH": str(code), "NOTIFY_SOCKET": str(path)}
        environ[MARK] = f"{environ.get(MARK, '')}/{self._mark}"
        environ.setdefault("BALLOT_QUIET_SECONDS", "3600")  # only the test moves the writer
        environ.pop("PYTHONDONTWRITEBYTECODE", None)  # each process would compile the earlier code
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notified:
            notified.bind(str(path))
            notified.settimeout(SECONDS_MAX)
            for name in names:
                command = [sys.executable, "-m", "ballot", "node", "--config", f"{name}.yaml"]
                self._processes[name] = subprocess.Popen(command, cwd=self._folder, env=environ)
            for _ in names:
                assert notified.recv(100) == b"READY=1"
        path.unlink()
        wait_for_nodes(self)

    def stop(self, *names: str) -> None:
        processes = [self._processes.pop(name) for name in names]
        for process in processes:
            process.send_signal(signal.SIGTERM)
        assert [process.wait(SECONDS_MAX) for process in processes] == [0] * len(names)

    def kill(self) -> None:
        """Kills all processes."""
        kill_marked(self._mark)
        while self._processes:
            _, process = self._processes.popitem()
            process.wait(SECONDS_MAX)

    def replace(self, name: str, code: Path) -> None:
        self.stop(name)
        if name == REBOOTED:
            shutil.rmtree(self._folder / "memory" / name)
        self.start(code, name)

    def level(self, name: str) -> int:
        with self.node(name) as node:
            return node.call(MANAGER, GetNodeInfo(), timeout=SECONDS_MAX).level

    def close(self) -> None:
        self.stop(*self._processes)


class DefaultNodes(MixedCluster):
    """Five nodes without a `memory_dir`, so earlier code puts their copies into /dev/shm."""

    more_fields = ""

    def __init__(self, folder: Path) -> None:
        if EARLIER_MEMORY_DIR.exists() and not os.access(EARLIER_MEMORY_DIR, os.W_OK):
            pytest.skip(f"another user has {EARLIER_MEMORY_DIR}")
        unique = uuid.uuid4().hex[:6].upper()  # all nodes of this machine share that folder
        self.nodes = [name.replace("-", f"{unique}-", 1) for name in NODES]
        self.in_ram = [EARLIER_MEMORY_DIR / name for name in self.nodes]
        super().__init__(folder, folder / "records.sqlite")

    def take_over_copies(self) -> None:
        """Does what today's nodes do first."""
        for name in self.nodes:
            take_over_copies(load_node(self._folder / f"{name}.yaml"))

    def close(self) -> None:
        self.kill()
        for folder in self.in_ram:
            shutil.rmtree(folder, ignore_errors=True)
        with suppress(OSError):
            EARLIER_MEMORY_DIR.rmdir()


@pytest.fixture
def mixed(tmp_path: Path) -> Iterator[MixedCluster]:
    with tempfile.TemporaryDirectory(prefix="ballot") as folder:  # short enough for sockets
        cluster = MixedCluster(Path(folder), tmp_path / "records.sqlite")
        try:
            yield cluster
        finally:
            cluster.close()
