"""Durable actors where the temporary folder is in RAM, in a container, and on NFS."""

import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

import otp
from otp.core.system import disks
from otp.spec import encode
from tests.otp.durable.accounts import bank
from tests.otp.durable.commands import durable, on
from tests.otp.durable.test_inspection import account
from tests.otp.programs import is_one_line

SECONDS_MAX = 100

USERS_TESTS = """
import pathlib
import pytest
import otp

class Visits(otp.Durable):
    count: int = 0
    def add(self) -> int:
        self.count += 1
        return self.count

def visit(start, folder):
    child = otp.ChildSpec("visits", Visits, durable={"dir": folder, "shards": 1})
    with start(otp.Supervisor("root", [child])) as node:
        return node.ref(Visits, "visits", key="home").add()

def test_tmp_path(otp_start, tmp_path):
    assert visit(otp_start, tmp_path) == 1

def test_other_nodes(tmp_path, otp_disk_path):
    with pytest.raises(otp.StartError, match="in RAM.*otp_disk_path"):
        visit(otp.start, tmp_path)
    assert visit(otp.start, otp_disk_path) == 1
    pathlib.Path("used").write_text(str(otp_disk_path))
"""


@pytest.fixture
def ram():
    if disks.is_on_disk("/dev/shm"):
        pytest.skip("needs a tmpfs")
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        yield Path(folder).resolve()


def run_test(name, project, ram):
    (project / "test_user.py").write_text(USERS_TESTS)
    plugins = ("--disable-plugin-autoload", "-p", "otp.testing")
    command = [
        sys.executable,
        "-m",
        "pytest",
        *plugins,
        f"--basetemp={ram}/t",
        "-Werror",
        "-k",
        name,
    ]
    subprocess.run(command, cwd=project, timeout=SECONDS_MAX, check=True)


def test_otp_start_accepts_a_tmp_path_in_ram(tmp_path, ram):
    run_test("test_tmp_path", tmp_path, ram)


@pytest.mark.long
def test_other_nodes_refuse_ram_and_get_a_folder_that_is_deleted_later(tmp_path, ram):
    run_test("test_other_nodes", tmp_path, ram)
    assert not Path((tmp_path / "used").read_text()).parent.exists()


def test_the_exception_ends_at_the_folder_of_the_tests(ram, monkeypatch):
    (ram / "tests").mkdir()
    (ram / "tests/link").symlink_to(ram)
    monkeypatch.setenv(disks.TEST_FOLDER_VARIABLE, str(ram / "tests"))
    assert not disks.refused_file_system(f"{ram}/tests/data")
    for outside in ("data", "tests-2", "tests/../data", "tests/link/data"):
        assert disks.refused_file_system(f"{ram}/{outside}")


@pytest.fixture
def start_on(tmp_path, monkeypatch):
    """Starts a node for which every path has a file system type. Only root could mount one."""
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delenv(disks.OVERLAY_VARIABLE, raising=False)
    (tmp_path / "tmp").mkdir()
    monkeypatch.setenv("TMPDIR", str(tmp_path / "tmp"))

    def start(kind, folder="data", launch=otp.start, **options):
        patch = f"from otp.core.system import disks\ndisks.file_system_of = lambda path: {kind!r}"
        (tmp_path / f"on_{kind}.py").write_text(patch)
        monkeypatch.setattr(disks, "file_system_of", lambda path: kind)
        tree = bank(tmp_path / folder, shards=1, **options)
        return launch(tree, preload=[f"on_{kind}"], run_dir=runs)

    with tempfile.TemporaryDirectory(dir="/tmp") as short:
        runs = f"{short}/run"
        yield start


def test_an_overlay_runs_no_call_until_init_accepts_it(start_on, tmp_path):
    with start_on("overlay") as node:
        with pytest.raises(otp.Undecodable, match=r"mount a volume.*--init"):
            account(node).deposit(1)
        assert not node.status().ok
        assert not (tmp_path / "data").exists()
        assert "on an overlay" in on(node, "durable", "accounts", "--init").stderr
        assert account(node).deposit(1) == 1
    with start_on("overlay") as node:
        assert account(node).deposit(1) == 2


@pytest.mark.long
def test_neither_existing_data_nor_a_restore_is_consent_to_an_overlay(start_on, tmp_path):
    with start_on("ext4") as node:
        account(node).deposit(500)
        durable(node, "--backup", tmp_path / "all.zip")
    with start_on("overlay", "new") as node:
        is_one_line(on(node, "durable", "--restore", tmp_path / "all.zip"), 1, "on an overlay")
    with start_on("overlay") as node, pytest.raises(otp.Undecodable, match="on an overlay"):
        account(node).deposit(1)
    with start_on("ext4") as node:
        assert account(node).deposit(1) == 501


@pytest.mark.long
@pytest.mark.parametrize("why", ["protect: false", "temporary", "otp_start"])
def test_an_overlay_needs_no_init(start_on, otp_start, why):
    options = {
        "protect: false": {"protect": False},
        "temporary": {"folder": "tmp/data"},
        "otp_start": {"launch": otp_start},
    }
    with start_on("overlay", **options[why]) as node:
        assert account(node).deposit(1) == 1


def test_protect_false_changes_no_tree_on_a_disk(tmp_path):
    """Otherwise its file would differ from the tree of a node that was started by 0.9.0."""
    assert encode.tree(bank(tmp_path, protect=False)) == encode.tree(bank(tmp_path))


@pytest.mark.parametrize("kind", ["nfs4", pytest.param("cifs", marks=pytest.mark.long)])
def test_a_network_file_system_is_refused(start_on, tmp_path, kind):
    with pytest.raises(otp.StartError, match=rf"network file system \({kind}\)"):
        start_on(kind)
    assert not (tmp_path / "data").exists()
