"""The whole target, in a small repository with an environment of its own."""

import os
import pickle
import shutil
import signal
import subprocess
import sysconfig
import venv
from pathlib import Path

import pytest

from otp.testing import eventually

FILES = {
    ".gitignore": "__pycache__\n.*_cache\n.hypothesis\n",
    "pyproject.toml": """
[tool.pytest.ini_options]
markers = ["long", "very_long"]
addopts = "--import-mode=importlib --disable-plugin-autoload -p xdist.plugin -p tests.options"
""",
    "tests/__init__.py": "",
    "tests/options.py": "def pytest_addoption(parser): parser.addoption('--hypothesis-profile')",
    "otp/__init__.py": "",
    "otp/sums.py": "def near(): return 1\ndef far(): return 2\ndef unused(): return 3\n",
    "tests/otp/test_near.py": "from otp.sums import *\ndef test_near(): assert near() == 1\n",
    "tests/system/test_far.py": """
import subprocess, sys, pytest
WORKER = '''
import os, otp.sums
if os.fork() == 0:
    print(otp.sums.far(), flush=True)
os.kill(os.getpid(), 9)
'''
@pytest.mark.long
def test_far():
    assert subprocess.run([sys.executable, "-c", WORKER], env={}, stdout=-1).stdout == b"2\\n"
""",
}
WAITS = """
import os, signal
def test_first(): pass
def test_waits():
    if not os.path.exists("../waiting"):
        open("../waiting", "w").close()
        signal.pause()
"""
FINDS_ORPHANS = """
import os, pytest
@pytest.fixture(scope="session", autouse=True)
def no_orphans():
    yield
    assert "ORPHAN" not in os.environ
"""


class Project:
    def __init__(self, folder):
        self.root, self._python = folder / "project", folder / "venv/bin/python"
        venv.create(folder / "venv", symlinks=True)
        (packages,) = (folder / "venv/lib").glob("*/site-packages")
        (packages / "pytest.pth").write_text(sysconfig.get_path("purelib"))
        for path, text in FILES.items():
            (self.root / path).parent.mkdir(parents=True, exist_ok=True)
            (self.root / path).write_text(text)
        ignore = shutil.ignore_patterns("test_*", "__pycache__")
        shutil.copytree(Path(__file__).parent, self.root / "tests/changed", ignore=ignore)
        commit = "git -c user.name=a -c user.email=a@example.org commit -qm a"
        self._options = {"cwd": self.root, "env": {"PATH": os.environ["PATH"]}, "text": True}
        subprocess.run(f"git init -q; git add .; {commit}", shell=True, check=True, **self._options)

    def edit(self, old, new):
        file = self.root / "otp/sums.py"
        file.write_text(file.read_text().replace(old, new))

    def start(self, *options):
        command = [self._python, "-m", "tests.changed", "--jobs=1", *options]
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.Popen(command, process_group=0, **output, **self._options)

    def run(self, *options):
        """Returns the exit code, and the target's own lines."""
        with self.start(*options) as process:
            output = process.communicate()[0]
        print(output)
        lines = (line for line in output.splitlines() if line.startswith(("== ", "  no ", "  2 ")))
        return process.returncode, [line.strip("= ") for line in lines]


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def files(quick, long, of=2):
    return [f"quick tests: {quick} of {of} files", f"long tests: {long} of {of} files"]


@pytest.mark.long
def test_without_a_record_it_runs_the_mirror_and_does_not_call_that_a_pass(project):
    project.edit("return 2", "return 0")
    assert project.run() == (
        3,
        [
            *files(1, 0),
            "no test has failed, but",
            "no recorded test enters far() in otp/sums.py",
            "2 of the test files have no record: add ARGS=--record to run them",
        ],
    )


@pytest.mark.long
@pytest.mark.very_long
def test_it_sees_a_fork_that_has_no_environment_and_is_killed(project):
    assert project.run("--record") == (0, [*files(2, 2), "passed"])
    assert project.run() == (0, [*files(0, 0), "passed"])

    project.edit("return 2", "return 0")
    for _ in range(2):
        assert project.run() == (1, [*files(0, 1), "failed: tests/system/test_far.py"])
    project.edit("return 0", "return 2")
    assert project.run() == (0, [*files(0, 1), "passed"])

    project.edit("return 3", "return 4")
    gap = ["no test has failed, but", "no recorded test enters unused() in otp/sums.py"]
    for _ in range(2):
        assert project.run() == (3, [*files(0, 0), *gap])


@pytest.mark.long
@pytest.mark.very_long
def test_long_tests_stay_due_after_a_quick_one_has_failed(project):
    project.run("--record")
    project.edit("return 1", "return 5")
    project.edit("return 2", "return 0")
    assert project.run() == (1, [files(1, 1)[0], "failed: tests/otp/test_near.py"])
    project.edit("return 5", "return 1")
    assert project.run() == (1, [*files(1, 1), "failed: tests/system/test_far.py"])


@pytest.mark.long
def test_a_file_that_cannot_be_imported_has_failed(project):
    (project.root / "tests/otp/test_new.py").write_text("import missing\n")
    assert project.run("--record")[1][-1] == "failed: tests/otp/test_new.py"
    project.edit("return 1", "return (")
    with project.start() as process:
        assert process.communicate()[0].startswith("otp/sums.py:")


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
@pytest.mark.very_long
def test_a_recording_continues_with_the_file_at_which_it_was_stopped(project, number):
    (project.root / "tests/otp/test_big.py").write_text(
        "".join(f"def test_{n}(): pass\n" for n in range(3))
    )
    (project.root / "tests/otp/test_waits.py").write_text(WAITS)
    with project.start("--record") as process:
        eventually((project.root.parent / "waiting").exists, within=60)
        (record,) = project.root.parent.glob("venv/changed/*/record")
        saved = {("tests/otp/test_big.py", "quick")}
        eventually(lambda: saved <= set(pickle.loads(record.read_bytes())[1]), within=60)
        with project.start() as second:
            assert "another `make test-changed` is running" in second.communicate()[0]
        os.killpg(process.pid, number)
        process.communicate()
    assert process.returncode != 0
    code, lines = project.run("--record")
    assert (code, lines[-1]) == (0, "passed")
    assert lines[0] in [files(due, 4, of=4)[0] for due in (1, 2, 3)]


@pytest.mark.long
@pytest.mark.very_long
def test_a_failure_at_the_end_of_a_session_counts_for_all_its_files(project):
    (project.root / "tests/conftest.py").write_text(FINDS_ORPHANS)
    leaks = "import os\ndef test_leak(): os.environ['ORPHAN'] = '1'\ndef test_more(): pass\n"
    (project.root / "tests/otp/test_leak.py").write_text(leaks)
    failed = "failed: tests/otp/test_leak.py tests/otp/test_near.py"
    assert project.run("--record")[1][-1] == project.run()[1][-1] == failed
