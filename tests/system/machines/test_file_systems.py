"""Durable actors where the temporary folder is in RAM, and on the overlay of a container."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from otp.core.system import disks
from tests.otp.durable.accounts import bank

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


@pytest.mark.parametrize(
    ("kind", "lines"), [("overlay", 1), pytest.param("ext4", 0, marks=pytest.mark.long)]
)
def test_an_overlay_is_logged_once(otp_start, tmp_path, monkeypatch, capfd, kind, lines):
    patch = f"from otp.durable import folder\nfolder.file_system_of = lambda path: {kind!r}"
    (tmp_path / "in_container.py").write_text(patch)  # only root could mount a real one
    monkeypatch.syspath_prepend(tmp_path)
    environ = {**os.environ, "PYTHONWARNINGS": "error"}
    otp_start(bank(tmp_path / "data", shards=2), preload=["in_container"], environ=environ).close()
    assert capfd.readouterr().err.count("mount a volume") == lines
