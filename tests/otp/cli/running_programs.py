"""The fixture `site`: a node with real programs, for tests that restart or reload them."""

from __future__ import annotations

import os
import tempfile

import pytest
import yaml

import otp
from otp.client.control.updates import new_update
from otp.client.nodes.run_dir import RUNS_DIR
from otp.core.requests import ListUpdates
from otp.testing import eventually
from tests.support.ports import free_ports

PROGRAM = """
[ -n "$KEY" ] || KEY=none
log() { echo "$1 $$ $KEY $(basename "$(pwd -P)")" >> "$HERE/$NAME.log"; }
leave() { log told; while [ -e "$HERE/job" ]; do sleep 0.02; done; log exits; end; }
end() { kill -9 $! 2> /dev/null; exit 0; }
trap leave TERM
trap 'log reloads; [ -e "$HERE/broken" ] && exit 2' HUP
[ "$KEY" = bad ] || [ -e broken ] && exit 1
log runs
while :; do sleep 1000 & wait; done
"""
"""It finishes its job for as long as the file `job` exists.

It kills its `sleep`, which would miss the group's SIGTERM if it had only just been forked.
"""
LONG_TRIAL = {"stable_for": "10m"}
"""Ends only with an exit or a stop, however busy the machine is."""


class Site:
    """A node, the file of its tree, and what its programs have done."""

    def __init__(self, node, folder, command):
        self.node, self.folder, self.otp = node, folder, command

    def child(self, id, **fields):
        env = {"HERE": str(self.folder), "NAME": id, **fields.pop("env", {})}
        command = ["sh", "-c", PROGRAM]
        return {"id": id, "command": command, "cwd": ".", "shutdown": "10m", "env": env, **fields}

    def write(self, *children, **root):
        tree = {"id": "shop", "max_restarts": 9, "update": {"stable_for": 0}, **root}
        (self.folder / "tree.yaml").write_text(yaml.dump({**tree, "children": [*children]}))

    def start(self, *children, **root):
        self.write(*children, **root)
        assert (done := self.otp("reload", "tree.yaml")).returncode == 0, done.stderr
        self.await_programs()

    def await_programs(self):
        """Until each has its traps."""
        for row in self.node.processes():
            if row.type == "program" and row.pid:
                eventually(lambda pid=row.pid: f"runs {pid} " in self._logs())

    def _logs(self):
        return "".join(file.read_text() for file in self.folder.glob("*.log"))

    def log(self, id, what):
        """Pid, KEY and folder of each process that has done this."""
        lines = (line.split() for line in (self.folder / f"{id}.log").read_text().splitlines())
        return [(int(pid), key, folder) for done, pid, key, folder in lines if done == what]

    def row(self, path):
        return next(row for row in self.node.processes() if row.path == f"shop/{path}")

    def begin(self, *paths, **fields):
        """Begins a restart, and leaves it to the node."""
        request = new_update(restart=tuple((path,) for path in paths), **fields)
        return self.node.control.ask(request).id

    def update(self, id):
        return next(info for info in self.node.control.ask(ListUpdates()) if info.id == id)

    def reaches(self, id, phase):
        eventually(lambda: self.update(id).phase == phase)

    def hold_jobs(self):
        (self.folder / "job").touch()

    def end_jobs(self):
        (self.folder / "job").unlink(missing_ok=True)

    def crash(self, path):
        with self.node.expect(otp.ChildStarted, f"shop/{path}"):
            self.node.kill(path)


@pytest.fixture(scope="module")
def node():
    with tempfile.TemporaryDirectory(prefix="otp") as base:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv(RUNS_DIR, f"{base}/runs")
            node = otp.start(otp.Supervisor("shop"), log="none")
        with node:
            yield node


@pytest.fixture
def site(node, otp_main, project, monkeypatch):
    monkeypatch.setenv(RUNS_DIR, os.path.dirname(node.run_dir))
    monkeypatch.setenv("OTP_NODE", "local")  # it was started in another folder
    # A `LONG_TRIAL` is meant for the node. The commands that build a tree must not sit it out.
    monkeypatch.setattr("otp.client.control.start_check.stable_seconds", lambda *arguments: 0)
    site = Site(node, project, otp_main)
    yield site
    site.end_jobs()
    for row in node.processes():
        if row.path.count("/") == 1 and row.path.startswith("shop/"):
            otp_main("stop", row.path)  # ends each update
        if row.kept:
            otp_main("start", row.path)
            site.await_programs()
    site.start()


@pytest.fixture
def address():
    return f"127.0.0.1:{free_ports(1)[0]}"


def fails(done, text):
    assert done.returncode == 1 and text in done.stderr, done.stderr


def job(key, script="true", **fields):
    command = ["sh", "-c", f"echo $KEY >> runs; {script}"]
    return {"id": "job", "command": command, "cwd": ".", "env": {"KEY": key}, **fields}


def releases(site):
    for name in ("v1", "v2"):
        (site.folder / name).mkdir()
    (site.folder / "current").symlink_to("v1")

    def switch():
        (site.folder / "current").unlink()
        (site.folder / "current").symlink_to("v2")

    return switch
