"""Whatever a command reports as done survives a power cut.

Each case runs up to its `yield`, where the power fails, and then checks the next start. The files
and folders that it yields must come back exactly as they were.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

import otp
from otp.core.node_files import run_marker
from tests.system.elections.clusters import ballot
from tests.system.power.disk import SECONDS_MAX, Disk
from tests.system.server.servers import Server
from tests.system.server.test_disk import KEY, cast, counted, must, must_open

pytestmark = pytest.mark.long

SHOP = """
import otp

class Worker(otp.GenServer):
    def handle_call(self, request: str, sender) -> int:
        return {version}

class Account(otp.Durable):
    balance: int = 0
    def deposit(self, amount: int) -> int:
        self.balance += amount
        return self.balance
"""
WORKER = "{id: worker, start: 'shop:Worker', update: {stable_for: 0.05}}"
ACCOUNTS = "{id: accounts, start: 'shop:Account', durable: {dir: data, shards: 1}}"
DEPOSIT = """
import otp, shop, sys
print(otp.connect(run_dir=sys.argv[1]).ref(shop.Account, "accounts", key="ann").deposit(5))
"""
FAIR = """
key: club/fair
title: Fair
people: members.csv
method: irv
candidates: {ann: Ann, bo: Bo}
"""
PASSPHRASE = "seven herons cross the ferry meadow\n"
Case = Iterator[list[str]]


class Machine:
    """Runs commands that keep all their files on the disk."""

    def __init__(self, disk: Disk, run_dir: Path) -> None:
        self.disk = disk
        self.path = disk.path
        self.run_dir = run_dir
        self.running = ExitStack()

    def python(self, *arguments: str, typed: str = "") -> str:
        folders = {"OTP_RUNS_DIR": "state", "XDG_STATE_HOME": "home", "XDG_CONFIG_HOME": "config"}
        done = subprocess.run(
            [sys.executable, *arguments],
            cwd=self.path,
            env=os.environ | {name: str(self.path / folder) for name, folder in folders.items()},
            input=typed,
            capture_output=True,
            text=True,
            timeout=SECONDS_MAX,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def otp(self, command: str) -> str:
        return self.python("-m", "otp", *command.split())

    def control(self, command: str) -> str:
        return self.otp(f"{command} --run-dir {self.run_dir}")

    def write_code(self, version: int, folder: str = ".") -> None:
        (self.path / folder).mkdir(parents=True, exist_ok=True)
        (self.path / folder / "shop.py").write_text(SHOP.format(version=version))

    def write_tree(self, children: str, options: str = "") -> None:
        node = f"{{name: shop, run_dir: {self.run_dir}, {options}}}"
        tree = f"id: shop\nnode: {node}\nchildren: [{children}]\n"
        (self.path / "supervisors.yaml").write_text(tree)

    def install(self, children: str) -> None:
        self.write_code(1)
        self.write_tree(children)
        self.disk.flush()

    def start(self) -> otp.Node:
        self.otp("run -d supervisors.yaml")
        node = self.running.enter_context(otp.Node(str(self.run_dir)))
        self.running.callback(node.stop)
        return node

    def deposit(self) -> int:
        return int(self.python("-c", DEPOSIT, str(self.run_dir)))

    def serve(self, *options: str, typed: str = "") -> Server:
        server = Server(self.path / ("restored" if options else "votes"), *options, typed=typed)
        return self.running.enter_context(server)

    def contents(self, names: list[str]) -> dict[Path, tuple[int, bytes]]:
        found = {}
        for top in (self.path / name for name in names):
            files = [path for path in (top, *top.rglob("*")) if path.is_file()]
            assert files, f"{top} is missing or empty"
            found |= {file: (file.stat().st_mode, file.read_bytes()) for file in files}
        return found


def own_run_dir(machine: Machine) -> Case:
    machine.run_dir.symlink_to(machine.path)  # a short path, for the sockets
    machine.run_dir /= "run"
    machine.install(WORKER)
    machine.start()
    yield [f"run/{run_marker.MARKER}"]
    assert machine.start().call("worker", "version") == 1


def deploy_of_a_folder(machine: Machine) -> Case:
    machine.write_code(1, "releases/1")
    (machine.path / "current").symlink_to("releases/1")
    machine.write_tree(WORKER, "release: current")
    machine.start()
    machine.disk.flush()
    machine.write_code(2, "releases/2")
    machine.control("deploy releases/2")
    yield ["current/shop.py"]
    assert machine.start().call("worker", "version") == 2
    machine.control("deploy releases/1")
    machine.control("rollback")
    yield ["current/shop.py"]


def deploy_in_place_and_reload(machine: Machine) -> Case:
    machine.install(WORKER)
    machine.start()
    machine.write_code(22)
    machine.control("deploy")
    yield ["shop.py"]
    assert machine.start().call("worker", "version") == 22
    machine.write_tree(WORKER.replace("worker", "other"))
    machine.control("reload supervisors.yaml")
    yield ["supervisors.yaml"]


def kept_stop(machine: Machine) -> Case:
    machine.install(WORKER)
    machine.start()
    machine.control("stop --keep worker")
    yield []
    assert machine.start().whereis("worker") is None
    machine.control("start worker")
    yield []
    assert machine.start().whereis("worker") is not None


def durable_changes(machine: Machine) -> Case:
    machine.install(ACCOUNTS)
    machine.start()
    assert machine.deposit() == 5
    yield ["data/durable.json"]
    machine.start()
    assert machine.deposit() == 10
    machine.control("durable --backup all.zip")
    yield ["all.zip"]
    machine.otp("durable --export data --output all.jsonl")
    yield ["all.jsonl"]
    for folder, command in (("a", "--restore all.zip"), ("b", "accounts --import all.jsonl")):
        machine.running.close()
        machine.install(ACCOUNTS.replace("data", folder))
        machine.start()
        machine.control(f"durable {command}")
        yield []
        machine.start()
        assert machine.deposit() == 15


def certificates(machine: Machine) -> Case:
    machine.otp("certs etc/tls --node a")
    yield ["etc/tls"]
    machine.otp("certs etc/tls --node a --renew")
    yield ["etc/tls"]


def unit(machine: Machine) -> Case:
    machine.install(WORKER)
    machine.otp("install-service supervisors.yaml")
    yield ["config/systemd/user/shop.service"]


def ballots(machine: Machine) -> Case:
    server = machine.serve()
    (machine.path / "members.csv").write_text(
        "name,email\nIda,ida@example.org\nJon,jon@example.org\n"
    )
    (machine.path / "fair.yaml").write_text(FAIR)
    done = server.ballot("create", str(machine.path / "fair.yaml"))
    assert done.returncode == 0, done.stderr
    (links,) = machine.path.glob("*links*")
    must_open(server)
    must(server, cast("ann"), cast("bo"))
    keys = [f"votes/{file.name}" for file in server.run_dir.glob("*.key")]
    assert keys
    yield ["votes/node.yaml", "votes/officer.token", "votes/authkey", *keys, links.name]
    server = machine.serve()
    assert counted(server) == 2
    export = str(machine.path / "exports/board")
    assert server.ballot("export", KEY, export).returncode == 0
    yield ["exports"]
    for kind in ("csv", "html"):
        assert ballot("count", export, f"--{kind}", str(machine.path / kind)).returncode == 0
        yield [kind]
    machine.python("-m", "ballot", "backup", "--dir", "votes", "backup", typed=PASSPHRASE)
    yield ["backup"]
    server = machine.serve("--restore", str(machine.path / "backup"), typed=PASSPHRASE)
    yield ["restored/node.yaml", "restored/officer.token"]
    server = machine.running.enter_context(Server(server.run_dir))
    assert "wrote 2 ballots" in server.ballot("export", KEY, f"{export}-again").stdout


CASES = [
    own_run_dir,
    deploy_of_a_folder,
    deploy_in_place_and_reload,
    kept_stop,
    durable_changes,
    certificates,
    unit,
    ballots,
]


@pytest.mark.parametrize("case", CASES)
def test_success_survives_a_power_cut(case: Callable[[Machine], Case], tmp_path: Path) -> None:
    with Disk(tmp_path).mounted() as disk, TemporaryDirectory(dir="/tmp") as sockets:
        machine = Machine(disk, Path(sockets, "node"))
        with machine.running:
            for names in case(machine):
                disk.cut_power()
                before = machine.contents(names)
                machine.running.close()
                disk.reboot()
                assert machine.contents(names) == before
