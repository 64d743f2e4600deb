"""Nodes, pools and executors keep working after another otp was installed over theirs."""

import subprocess

import pytest

import otp
from otp.cli import certificates
from tests.otp.upgrade.shops import DB
from tests.support.ports import free_ports
from tests.support.versions import NEXT_VERSION

pytestmark = pytest.mark.long

APP = """
import otp

class Worker(otp.Actor):
    def ping(self) -> int:
        return 1

    def relay(self) -> int:
        return self.otp.ref(Worker, "other").ping()

    def late(self) -> str:
        try:
            import otp.bench.results
        except ImportError as error:
            return str(error)
        return "imported"
"""
WORKERS = (
    "{id: worker, start: 'app:Worker'}",
    "{id: other, start: 'app:Worker'}",
)
PROGRAM = """
import pathlib, otp

if __name__ == "__main__":
    with otp.ProcessPool(1) as pool, otp.Executor(1) as executor:
        for _ in range(2):
            print(pool.map(abs, [-1]), executor.submit(abs, -2).result(), flush=True)
            for file in pathlib.Path(otp.__file__).parent.rglob("*.py"):
                file.write_text(file.read_text() + "\\n_of_next_version = 1\\n")
        try:
            otp.Durable
        except ImportError as error:
            print(error)
"""


def install_next(shop):
    """Changes the code of every module."""
    shop.install("site", NEXT_VERSION)
    for file in (shop.base / "site").glob("lib/*/site-packages/otp/**/*.py"):
        file.write_text(file.read_text("utf-8") + "\n_of_next_version = 1\n", "utf-8")


def kill_and_await_restart(node, child, path):
    with node.expect(otp.ChildStarted, path, timeout=60):
        node.kill(child)


def test_a_node_restarts_its_processes_and_is_then_upgraded(shop):
    shop.python = shop.install("site", otp.__version__)
    shop.write("app.py", APP)
    before = shop.run(DB, *WORKERS)
    install_next(shop)

    with otp.connect(run_dir=shop.run_dir()) as node:
        kill_and_await_restart(node, "logger", "otp/logger")
        kill_and_await_restart(node, "mailroom", "otp/mailroom")
        kill_and_await_restart(node, "worker", "shop/worker")
    assert shop.must("call", "worker", "relay").strip() == "1"
    assert "run `otp upgrade`" in shop.must("call", "worker", "late")

    assert f"now runs otp {NEXT_VERSION}" in shop.must("upgrade")
    assert "imported" in shop.must("call", "worker", "late")
    assert shop.pids() == before


def test_the_mailroom_of_a_cluster_restarts(shop):
    shop.python = shop.install("site", otp.__version__)
    certificates.make(shop.folder / "certs", ["a"], days=90, hosts=["127.0.0.1"])
    options = (
        f"name: a, listen: '127.0.0.1:{free_ports(1)[0]}', cluster: {{records_file: c.sqlite}}, "
        "tls: {ca: certs/ca.pem, cert: certs/a.pem, key: certs/a.key}"
    )
    before = shop.run(DB, node=options)
    install_next(shop)

    with otp.connect("a") as node:
        kill_and_await_restart(node, "mailroom", "otp/mailroom")
    shop.must("call", ":node", "otp.RootId")
    assert shop.pids() == before


def test_pools_and_executors_go_on_and_their_program_is_told_to_restart(shop):
    shop.write("program.py", PROGRAM)
    command = [shop.install("site", otp.__version__), "program.py"]

    output = subprocess.check_output(command, cwd=shop.folder, text=True, timeout=90)

    before, after, error = output.splitlines()
    assert before == after == "[1] 2"
    assert error.endswith("restart this program")
