"""A node of a release keeps running while today's version is installed over it."""

import os
import pkgutil
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

import otp
from otp.cli import certificates
from otp.client.run_dir import RUNS_DIR
from otp.core.former_names import MOVED
from tests.compat.releases import releases
from tests.pinned.late_imports import RELEASES_SPARED, late_imports
from tests.support.earlier import ROOT, code_of
from tests.support.ports import free_ports

WAIT_SECONDS_MAX = 60
COMMANDS = ("otp.cli.", "otp.bench.", "otp.testing", "ballot.cli.", "ballot.demo.")
PRELOADER = "otp.node.wiring:_release_manager"
"""It loads the modules of a deploy in advance, so a request finds them in memory."""
AT_START = (
    "otp.node.launch:main",
    "otp.node.node:__init__",
    "otp.node.wiring:__init__",
    PRELOADER,
)
"""These functions have returned before a node starts its tree."""

LAZY_MODULE = """
import otp.eager
if TYPE_CHECKING:
    import otp.eager
SERVICES = {"service": "otp.a:serve", "tag": "otp.Tag"}
LAZY = ["d"]
class Lazy:
    def load(self, name):
        from otp import b
        from otp.c import Thing
        import_module(f"otp.{name}")
"""
COUNTER = """
import otp

class Counter(otp.Actor):
    count = 0

    def add(self) -> int:
        self.count += 1
        return self.count
"""
TREE = """
id: shop
node:
  name: shop
  listen: 127.0.0.1:{port}
  tls: {{cert: certs/shop.pem, key: certs/shop.key, ca: certs/ca.pem}}
  alerts: {{command: [sh, -c, 'echo $OTP_ALERT >> alerts']}}
children:
  - {{id: counter, start: "counter:Counter"}}
"""


def test_late_imports_are_those_in_functions_and_strings(tmp_path):
    (tmp_path / "otp").mkdir()
    for name in ("eager", "a", "b", "c", "d"):
        (tmp_path / f"otp/{name}.py").touch()
    (tmp_path / "otp/lazy.py").write_text(LAZY_MODULE)

    assert set(late_imports(tmp_path)) == {
        ("otp.lazy", "otp.a:serve"),
        ("otp.lazy:load", "otp.b"),
        ("otp.lazy:load", "otp.c:Thing"),
        ("otp.lazy", "otp.d"),
    }


@pytest.fixture(params=releases()[-RELEASES_SPARED:])
def installed(request, tmp_path):
    """The code of each release whose running processes we still care for."""
    return code_of(request.param, tmp_path)


@pytest.mark.long
def test_all_that_a_release_imports_late_is_pinned(installed):
    found = set(late_imports(installed))
    preloaded = {path for importer, path in found if importer == PRELOADER}
    paths = {
        path
        for importer, path in found
        if not importer.startswith(COMMANDS + AT_START) and path.partition(":")[0] not in preloaded
    }
    assert "otp.mailroom.renewal:RenewingTls" in paths

    lines = Path(__file__).with_name("paths.txt").read_text().splitlines()
    pinned = {line.partition(":")[0] for line in lines}
    unpinned = sorted({path.partition(":")[0] for path in paths} - pinned)
    assert not unpinned, "Add to tests/pinned/paths.txt:\n" + "\n".join(unpinned)

    # The list has only modules, but the old code also needs the names that it imports from them.
    for path in sorted(paths):
        pkgutil.resolve_name(path)


MIXED = """
import importlib, os, sys

moved = dict(word.split("=") for word in sys.argv[1:])
former = {old: importlib.import_module(f"otp.{old}") for old in moved}
os.rename("otp", "replaced")
os.rename("upgrade", "otp")
importlib.invalidate_caches()
importlib.import_module("otp.core.loop")
for old, new in moved.items():
    assert importlib.import_module(f"otp.{new}") is former[old], old
"""


@pytest.mark.long
def test_a_process_of_a_release_loads_no_moved_module_twice(installed):
    """Delete in 0.12.0, like the next test."""
    shutil.copytree(ROOT / "otp", installed / "upgrade")
    moved = [
        f"{old}={new}"
        for old, new in MOVED.items()
        if (installed / f"otp/{old.replace('.', '/')}.py").exists()
    ]

    command = [sys.executable, "-c", MIXED, *moved]
    subprocess.run(command, cwd=installed, check=True, timeout=WAIT_SECONDS_MAX)


def test_each_package_with_moved_modules_imports_their_former_names():
    for package in {new.rpartition(".")[0] for new in MOVED.values()}:
        assert hasattr(pkgutil.resolve_name(f"otp.{package}"), "former_names"), package


class OldNode:
    """A node of a release, with TLS and alerts."""

    def __init__(self, installed, parent):
        self.installed = installed
        self.environ = os.environ | {"PYTHONPATH": str(self.installed)}

        self.project = parent / "shop"
        self.project.mkdir()
        (self.project / "counter.py").write_text(COUNTER)
        (self.project / "tree.yaml").write_text(TREE.format(port=free_ports(1)[0]))
        certificates.make(self.project / "certs", ["shop"], days=90, hosts=["127.0.0.1"])

    def otp(self, *words):
        command = [sys.executable, "-m", "otp", *words]
        output = subprocess.check_output(
            command, cwd=self.project, env=self.environ, text=True, timeout=WAIT_SECONDS_MAX
        )
        return output.strip()

    def upgrade_on_disk(self):
        shutil.rmtree(self.installed / "otp")
        shutil.copytree(ROOT / "otp", self.installed / "otp")

    def kill_and_await_restart(self, child, path):
        with (
            otp.connect("shop") as node,
            node.expect(otp.ChildStarted, path, timeout=WAIT_SECONDS_MAX),
        ):
            node.kill(child)


@pytest.fixture
def old_node(installed, tmp_path, monkeypatch):
    with tempfile.TemporaryDirectory() as runs:  # `tmp_path` is too long for a socket
        monkeypatch.setenv(RUNS_DIR, runs)
        node = OldNode(installed, tmp_path)
        node.otp("run", "-d", "tree.yaml")
        yield node
        node.otp("stop")


@pytest.mark.long
def test_a_node_of_a_release_restarts_its_mailroom_after_an_upgrade(old_node):
    assert old_node.otp("call", "counter", "add") == "1"
    old_node.upgrade_on_disk()

    old_node.kill_and_await_restart("mailroom", "otp/mailroom")
    assert old_node.otp("call", "counter", "add") == "2"

    old_node.kill_and_await_restart("counter", "shop/counter")
    assert old_node.otp("call", "counter", "add") == "1"

    old_node.otp("test-alert")
    assert "test" in (old_node.project / "alerts").read_text().split()
