"""What `otp.core.previous_release` keeps working, and when that module is due."""

import ast
import importlib.util
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

import otp
from otp.cli import certificates
from otp.client.nodes.run_dir import RUNS_DIR
from otp.core import previous_release
from tests.support.earlier import PREVIOUS_RELEASE, ROOT, code_of
from tests.support.ports import free_ports

WAIT_SECONDS_MAX = 60
COUNTER = """
import otp

class Counter(otp.Actor):
    count = 0

    def add(self) -> int:
        self.count += 1
        return self.count

    def run(self, function, *arguments):
        return function(*arguments)

    def handle(self):
        return self.otp.ref(Counter, "other")

class Account(otp.Durable):
    balance: int = 0
"""
TREE = """
id: shop
node:
  name: shop
  listen: 127.0.0.1:{port}
  tls: {{cert: certs/shop.pem, key: certs/shop.key, ca: certs/ca.pem}}
  cluster: {{records_file: cluster.sqlite}}
  logs: {{files: 2}}
  alerts: {{command: [sh, -c, 'echo $OTP_ALERT >> alerts']}}
children:
  - {{id: counter, start: "counter:Counter"}}
  - {{id: other, start: "counter:Counter"}}
  - {{id: accounts, start: "counter:Account", durable: {{dir: data, shards: 1, protect: false}}}}
  - {{id: web, command: [sleep, "600"]}}
"""
PROGRAM = """
import otp, xml.dom.minidom
from counter import Counter

def local_class():
    class Local:
        name = xml.dom.minidom.__name__
    return Local

with otp.connect("shop") as node:
    counter = node.ref(Counter, "counter")
    assert counter.run(lambda other: other.add(), node.ref(Counter, "other")) == 1
    assert counter.handle().add() == 2
    assert counter.run(lambda cls: cls.name, local_class()) == "xml.dom.minidom"
    assert counter.run(local_class).name == "xml.dom.minidom"
    assert counter.run(len, otp.share(bytes(500_000))) == 500_000
    spec = otp.ChildSpec("more", command=["sleep", "600"])
    assert counter.run(lambda spec, request: spec.id, spec, otp.start_child(spec)) == "more"
    nested = otp.start_child(otp.Supervisor("nested", [spec]))
    assert counter.run(lambda request: request.child.id, nested) == "nested"
"""


def minor_of(version):
    major, minor = version.split(".")[:2]
    return int(major), int(minor)


def test_the_code_for_the_previous_release_is_not_overdue():
    major, minor = minor_of(previous_release.VERSION)
    files = [*ROOT.glob("otp/**/previous_release.py"), *ROOT.glob("ballot/**/previous_release.py")]

    assert minor_of(otp.__version__) <= (major, minor + 1), f"delete {files}, and their uses"


@pytest.fixture
def previous(tmp_path):
    return code_of(PREVIOUS_RELEASE, tmp_path)


@pytest.mark.long
def test_files_that_it_loads_late_import_only_its_names(previous):
    statements = []
    for module in previous_release.LOADED_LATE:
        tree = ast.parse(Path(importlib.util.find_spec(module).origin).read_text(encoding="utf-8"))
        imports = [node for node in ast.walk(tree) if isinstance(node, ast.Import | ast.ImportFrom)]
        statements += [text for text in map(ast.unparse, imports) if " otp" in text]

    command = [sys.executable, "-c", "\n".join(statements)]
    subprocess.run(command, cwd=previous, check=True, timeout=WAIT_SECONDS_MAX)


class Shop:
    """A project with TLS, a cluster, alerts and a durable child."""

    def __init__(self, parent):
        self.folder = parent / "shop"
        self.folder.mkdir()
        (self.folder / "counter.py").write_text(COUNTER)
        (self.folder / "tree.yaml").write_text(TREE.format(port=free_ports(1)[0]))
        certificates.make(self.folder / "certs", ["shop"], days=90, hosts=["127.0.0.1"])

    def python(self, code, *words):
        """Runs Python with the `otp` in a folder. Returns all that it has printed."""
        done = subprocess.run(
            [sys.executable, *words],
            cwd=self.folder,
            env=os.environ | {"PYTHONPATH": str(code)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=WAIT_SECONDS_MAX,
            check=False,
        )
        assert done.returncode == 0, done.stdout
        return done.stdout.strip()

    def otp(self, code, *words):
        return self.python(code, "-m", "otp", *words)


@pytest.fixture
def shop(tmp_path, monkeypatch):
    with tempfile.TemporaryDirectory() as runs:  # `tmp_path` is too long for a socket
        monkeypatch.setenv(RUNS_DIR, runs)
        shop = Shop(tmp_path)
        yield shop
        shop.otp(ROOT, "stop")


def kill_and_await_restart(child, path):
    with otp.connect("shop") as node, node.expect(otp.ChildStarted, path, timeout=WAIT_SECONDS_MAX):
        node.kill(child)


@pytest.mark.long
def test_its_node_restarts_its_mailroom_after_an_installation_in_place(shop, previous):
    shop.otp(previous, "run", "-d", "tree.yaml")
    assert shop.otp(previous, "call", "counter", "add") == "1"
    shutil.rmtree(previous / "otp")
    shutil.copytree(ROOT / "otp", previous / "otp")

    kill_and_await_restart("mailroom", "otp/mailroom")
    assert shop.otp(ROOT, "call", "counter", "add") == "2"

    kill_and_await_restart("counter", "shop/counter")
    assert shop.otp(ROOT, "call", "counter", "add") == "1"

    shop.otp(ROOT, "test-alert")
    assert "test" in (shop.folder / "alerts").read_text().split()


@pytest.mark.long
@pytest.mark.parametrize("older", ["node", "command"])
def test_commands_and_programs_work_with_a_node_of_the_other_release(shop, previous, older):
    of_node = previous if older == "node" else ROOT
    of_command = ROOT if older == "node" else previous
    # The releases differ in the default limit, which would be a change of the tree.
    with (shop.folder / "tree.yaml").open("a") as file:
        file.write("max_restarts: 5\n")
    shop.otp(of_node, "run", "-d", "tree.yaml")

    assert shop.otp(of_command, "diff", "tree.yaml") == shop.otp(of_node, "diff", "tree.yaml")
    shop.python(of_command, "-c", PROGRAM)
    shop.otp(of_command, "status")
    shop.otp(of_command, "restart", "web")
    assert "otp 0.3" not in shop.otp(of_command, "durable", "accounts", "--erase", "ann")
