"""A real node with every kind of child and probe, some work for it, and the checks afterwards."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
import traceback
import uuid
from pathlib import Path

import otp
from otp.core import requests
from otp.core.system.linux import children
from otp.testing import eventually
from tests.support.mistakes import MistakesFile
from tests.support.orphans import mark_session
from tests.support.ports import free_ports
from tests.system.help import PATIENCE_SECONDS, leaves_nothing, open_files
from tests.system.releases.projects import Handle

ROOT = Path(__file__).resolve().parents[2]
HEAL_SECONDS = 60.0

APP = """
import os, time
import otp

class Plain(otp.Actor):
    def version(self) -> int:
        return {version}

class Echo(otp.GenServer):
    def handle_info(self, message: str) -> None:
        pass

class Account(otp.Durable):
    balance: int = 0

    def deposit(self) -> int:
        self.balance += 1
        return self.balance

def loop() -> None:
    time.sleep(9999)
"""
NOTIFY = """
import os, socket, time
address = os.environ["NOTIFY_SOCKET"].replace("@", "\\0")
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", address)
time.sleep(9999)
"""
SERVER = """
import socket, sys
server = socket.socket(fileno=3) if len(sys.argv) < 2 else socket.create_server(
    ("127.0.0.1", int(sys.argv[1]))
)
while True:
    with server.accept()[0] as client:
        try:
            client.recv(1000)
            client.send(b"HTTP/1.0 200 OK\\r\\n\\r\\n")
        except OSError:
            pass
"""
VICTIMS = ("notify", "line", "port", "held", "timed", "actor", "function", "pool/0", "single")
BYSTANDERS = ("bystander", "by_exec", "by_http")
"""Only the first is safe from a mistake in a probe. No failed system call may touch any of them."""


def _children():
    python = [sys.executable, "-S", "-c"]
    sleep = ["sleep", "infinity"]
    often = {"interval": "300ms", "timeout": "20s", "failures": 1}
    port, web = free_ports(2)
    url = f"http://127.0.0.1:{web}/"
    return [
        {"id": "bystander", "command": sleep},
        {"id": "by_exec", "command": sleep, "liveness": {"exec": ["true"], **often}},
        {
            "id": "by_http",
            "command": [*python, SERVER, str(web)],
            "ready": {"http": url},
            "liveness": {"http": url, **often},
        },
        {"id": "migrate", "command": ["true"], "ready": "exit", "restart": "transient"},
        {"id": "notify", "command": [*python, NOTIFY], "ready": "notify"},
        {
            "id": "line",
            "command": ["sh", "-c", "sleep 9999 & echo up; exec sleep infinity"],
            "ready": {"log": "up"},
        },
        {
            "id": "port",
            "command": [*python, SERVER, str(port)],
            "ready": {"tcp": f"127.0.0.1:{port}"},
        },
        {"id": "held", "command": [*python, SERVER], "socket": "held.sock"},
        {
            "id": "timed",
            "command": sleep,
            "ready": {"after": "50ms"},
            "stop_command": ["sh", "-c", "kill $OTP_PID"],
        },
        {
            "id": "actor",
            "start": "app:Plain",
            "heartbeat": "20s",
            "start_timeout": "60s",
            "memory_max": "1G",
            "liveness": {"call": "version", **often},
        },
        {
            "id": "reloads",
            "command": ["sh", "-c", "trap '' HUP; touch trapped; exec sleep infinity"],
            "ready": {"exec": ["test", "-e", "trapped"]},
            "reload_signal": "SIGHUP",
        },
        {"id": "echo", "start": "app:Echo"},
        {"id": "function", "start": "app:loop"},
        {"id": "pool", "start": "app:Plain", "pool": {"size": 1}},
        {"id": "keys", "start": "app:Plain", "per_key": {}},
        {"id": "accounts", "start": "app:Account", "durable": {"dir": "data", "shards": 1}},
        {"id": "single", "command": sleep, "singleton": True},
        {
            "id": "job",
            "command": ["true"],
            "schedule": "0 0 1 1 *",
            "success_within": "400d",
            "run_timeout": "1m",
        },
    ]


class Lab:
    """One node in a folder of its own. `failed` has the steps that have reported a failure."""

    def __init__(self, folder, *, plants):
        self.folder = folder
        self.failed = []
        self.seconds = PATIENCE_SECONDS  # for each step
        self._children = _children()
        self._env = os.environ | {"OTP_RUNS_DIR": str(folder / "runs"), "PYTHONPATH": str(ROOT)}
        if plants:
            self._env["PYTHONPATH"] += f":{Path(__file__).with_name('site')}"
            self._env["PLANTING_FOLDER"] = str(folder)
        self._version = 0

    def _write_tree(self):
        node = {
            "name": "lab",
            "logs": {"dir": "logs"},
            "alerts": {"command": ["true"]},
            "on_give_up": ["true"],
            "cluster": {"records_file": "records.sqlite", "lease": "60s"},
        }
        tree = {"id": "lab", "max_restarts": 1000, "update": {"stable_for": "50ms"}, "node": node}
        text = json.dumps(tree | {"children": self._children})
        (self.folder / "supervisors.yaml").write_text(text)

    def _write_code(self):
        self._version += 1
        # Python's bytecode goes by the size and the second of a change.
        (self.folder / "app.py").write_text(APP.format(version=self._version) + "#" * self._version)

    def start(self):
        self._write_tree()
        self._write_code()
        with open(self.folder / "output", "w") as output:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "otp", "run"],
                cwd=self.folder,
                env=self._env,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        eventually(
            lambda: any(self.folder.glob("runs/*/control.sock")) or self.process.poll(),
            within=HEAL_SECONDS,
        )
        (socket,) = self.folder.glob("runs/*/control.sock")
        self._run_dir = str(socket.parent)
        self.before = self.wait_until_all_run()
        self.zygote = self.before["zygote"]
        eventually(lambda: self._strangers() == 1, within=HEAL_SECONDS, what="the spare")
        # A probe under way raises the node's count, which could hide a leak. It can lower the
        # zygote's, whose spare process it takes.
        node, zygote = zip(*(self._count_descriptors() for _ in range(9)), strict=True)
        self._descriptors = [min(node), statistics.median_high(zygote)]

    def stop(self):
        self.process.terminate()
        try:
            return self.process.wait(HEAL_SECONDS)
        finally:
            self.process.kill()
            self.process.wait()

    @property
    def output(self):
        return (self.folder / "output").read_text(errors="replace")

    def command(self, *words):
        return subprocess.run(
            [sys.executable, "-m", "otp", *words],
            cwd=self.folder,
            env=self._env,
            capture_output=True,
            text=True,
            timeout=2 * HEAL_SECONDS,
            check=False,
        )

    def connect(self):
        return otp.connect(run_dir=self._run_dir)

    def _rows(self):
        with self.connect() as node:
            return node.processes()

    def wait_until_all_run(self, dead=()):
        """Returns the pids by address, once none of them is among these."""

        def running():
            if self.process.poll() is not None:
                raise NodeEnded
            with contextlib.suppress(otp.OtpError):
                rows = [row for row in self._rows() if row.state == "running" and row.pid]
                pids = {row.path.removeprefix("lab/"): row.pid for row in rows}
                if all(pids.get(name) not in (None, *dead) for name in (*VICTIMS, *BYSTANDERS)):
                    return pids
            return None

        return eventually(running, within=HEAL_SECONDS, what="the restart of all children")

    # ------------------------------------------------------------ the work

    def kill_victims(self):
        pids = [self.before[name] for name in VICTIMS]
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):  # a mistake in its probe was faster
                os.kill(pid, signal.SIGKILL)
        return pids

    @contextlib.contextmanager
    def _step(self, name):
        """A step may fail, but only with a clear error."""
        if self.process.poll() is not None:
            raise NodeEnded
        try:
            yield
        except otp.OtpError as error:
            self.failed.append(f"{name}: {error}")

    def _update(self, request):
        with self.connect() as node:
            info = node.control.ask(request, timeout=self.seconds)
            while not info.has_ended:
                watch = requests.WatchUpdate(info.id, info.version)
                info = node.control.ask(watch, timeout=self.seconds)
        if info.state != "done":
            self.failed.append(f"{type(request).__name__}: {info.problem}")
        return info

    def _versions(self):
        """Returns the versions that the workers really run, or None if they cannot say."""
        with contextlib.suppress(otp.OtpError), self.connect() as node:
            return {Handle(node, to).version() for to in ("actor", "pool", otp.Via("keys", "k"))}
        return None

    def _switch(self, request, new):
        """Deploys or rolls back, and compares the answer with what runs afterwards."""
        old = self._versions()
        info = self._update(request)
        now = self._versions()
        if now and info.state == "done":
            assert now == {new}, f"it has reported success, but {now} run instead of {new}"
        elif now and old and not (info.deploy and info.deploy.committed):
            is_admitted = "going back failed" in info.problem or "bug in otp" in info.problem
            assert now == old or (is_admitted and not info.problem.endswith("again")), (
                f"{info.problem}, but {now} run instead of {old}"
            )
        return info.state == "done"

    def work(self):
        """Uses each feature once."""
        with self._step("job"), self.connect() as node:
            node.restart_child("/", "job")
        with self._step("calls"), self.connect() as node:
            Handle(node, otp.Via("accounts", "a")).deposit()
        with self._step("restart"):
            self._update(requests.Update(uuid.uuid4().hex, restart=(("timed",), ("notify",))))
            self._update(requests.Update(uuid.uuid4().hex, restart=(("reloads",),), rolling=True))
        with self._step("reload"), self.connect() as node:
            self._children.append({"id": f"added{self._version}", "command": ["sleep", "9999"]})
            self._write_tree()
            node.reload(self.folder / "supervisors.yaml", timeout=self.seconds)
        with self._step("deploy"):
            old = self._versions()
            self._write_code()
            if self._switch(requests.Deploy(uuid.uuid4().hex), self._version) and old:
                self._switch(requests.Rollback(uuid.uuid4().hex), *old)
        with self._step("status"), self.connect() as node:
            node.status(jobs=True)

    # ------------------------------------------------------------ the checks

    def _count_descriptors(self):
        """Of the node and the zygote, without those for added children and fork servers."""
        rows = [row for row in self._rows() if row.pid]
        servers = sum(row.type == "zygote" for row in rows) - 1
        added = sum("/added" in row.path or "/keys/" in row.path for row in rows)
        time.sleep(0.02)  # noqa: TID251 - probes come and go, so the samples are spread
        node = open_files(self.process.pid) - servers - 3 * added
        return node, open_files(self.zygote) - 2 * servers

    def _strangers(self):
        """Counts the children of the zygote that `otp ps` does not show, such as spares."""
        rows = self._rows()
        servers = sum(row.type == "zygote" for row in rows) - 1
        return len(children(self.zygote) - {row.pid for row in rows}) - servers

    def check_recovery(self, dead, bystanders):
        """After the faults: everything runs and works again, and nothing is left over."""
        self.seconds = PATIENCE_SECONDS
        with self.connect() as node:
            eventually(
                lambda: all(one.has_ended for one in node.control.ask(requests.ListUpdates())),
                within=HEAL_SECONDS,
                what="the end of all updates",
            )
        if self.failed:  # a failed restart may leave its child stopped, and says so
            self.command("restart", "timed", "notify")
        after = self.wait_until_all_run(dead)
        for name in (*bystanders, "zygote"):
            assert after[name] == self.before[name], f"{name} was restarted"

        self._write_code()
        assert self._switch(requests.Deploy(uuid.uuid4().hex), self._version), self.failed[-1]
        assert self._versions() == {self._version}
        os.kill(after["line"], signal.SIGKILL)
        self.wait_until_all_run([after["line"]])

        eventually(lambda: self._strangers() <= 1, within=HEAL_SECONDS, what="no stray process")
        eventually(
            lambda: all(
                map(int.__le__, self._count_descriptors(), self._descriptors, strict=False)
            ),
            within=PATIENCE_SECONDS,
            what=f"at most {self._descriptors} descriptors, not {self._count_descriptors()}",
        )


class NodeEnded(Exception):
    pass


@contextlib.contextmanager
def lab(*, plants=False):
    """Yields a running lab. However it ends, no process may remain. Only planted bugs may occur."""
    with (
        tempfile.TemporaryDirectory(prefix="lab", dir="/var/tmp") as folder,  # on a disk
        MistakesFile() as mistakes,
    ):
        made = Lab(Path(folder), plants=plants)
        try:
            with leaves_nothing():
                try:
                    made.start()
                    yield made
                finally:
                    made.stop()
        except Exception as error:
            error.add_note("\n".join([*made.failed, made.output[-3000:]]))
            raise
        finally:
            noted = mistakes.take()
        others = [one for one in noted.split("the node has hit")[1:] if "Planted" not in one]
        assert not others, f"the node has hit{others[0]}"


def outcome_of(case):
    """Runs a case in a process of a pool. Returns whether it has passed, and its text."""
    mark_session()
    try:
        return True, case()
    except Exception:
        return False, traceback.format_exc()
