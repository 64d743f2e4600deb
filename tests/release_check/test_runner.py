"""The release check, with fake steps in a temporary repository."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from otp.testing import eventually
from tests.release_check.runner import Result, judge
from tests.release_check.steps import REAL_BALLOTS, STEPS, Step

ROOT = Path(__file__).resolve().parents[2]
PROGRAM = """
import json, pathlib, signal, sys
from tests.release_check.runner import Step, main
signal.signal(signal.SIGINT, signal.default_int_handler)
steps = [Step(*row) for row in json.loads(sys.argv[2])]
sys.exit(main(steps, pathlib.Path(sys.argv[1]), sys.argv[3:]))
"""
COMMIT = "git -c user.name=a -c user.email=a@example.org commit -q --allow-empty -m a"
ORPHAN = "(setsid sh -c 'echo $$ >../pid.new; mv ../pid.new ../pid; exec sleep 600' &)"
HANG = f"trap 'exit 0' TERM; {ORPHAN}; sleep 600 & wait"


class Project:
    """A repository with one commit. Steps keep their own files in the folder above it."""

    def __init__(self, folder):
        self.root = folder / "project"
        self.root.mkdir()
        self.environ = {"PATH": os.environ["PATH"], "ARGS": "--table"}
        self.started = []
        self.shell(f"git init -q; echo build/ >.gitignore; echo a >code; git add .; {COMMIT}")

    def shell(self, line):
        subprocess.run(["sh", "-ec", line], cwd=self.root, env=self.environ, check=True)

    def start(self, steps, *words, minutes_max=1, is_optional=False):
        rows = json.dumps([(*step, minutes_max, is_optional) for step in steps.items()])
        check = subprocess.Popen(
            [sys.executable, "-c", PROGRAM, self.root, rows, *words],
            cwd=ROOT,
            env=self.environ,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self.started.append(check)
        return check

    def run(self, steps, *words, **options):
        """Returns the exit code and the outcome of each step, with its note."""
        check = self.start(steps, *words, **options)
        self.output, _ = check.communicate(timeout=60)
        row = r"^(\w+) +(passed|failed|not run|left out) +[\d-]+ *(.*)$"
        rows = re.findall(row, self.output, re.M)
        return check.returncode, {name: f"{one} {note}".strip() for name, one, note in rows}

    def orphan(self):
        file = self.root.parent / "pid"
        eventually(file.exists)
        return int(file.read_text())


@pytest.fixture
def project(tmp_path):
    project = Project(tmp_path)
    yield project
    for check in project.started:
        check.kill()
        check.wait()
        check.stdout.close()


@pytest.mark.long
def test_it_goes_on_after_a_failure_and_repeats_only_what_has_not_passed(project, tmp_path):
    steps = {
        "a": "echo the cause; test -e ../mended",
        "b": 'echo ran >>../b; test -z "$ARGS"',
        "c": "test -e ../mended || { echo needs root; exit 77; }",
    }

    code, table = project.run(steps)

    assert code == 1
    assert table == {"a": "failed exit code 1", "b": "passed", "c": "not run needs root"}
    (log,) = project.root.glob("build/release-check/*/a.log")
    assert log.read_text() == "the cause\n"

    (tmp_path / "mended").touch()
    assert project.run(steps) == (0, dict.fromkeys("abc", "passed"))
    assert (tmp_path / "b").read_text() == "ran\n"


def test_an_optional_step_may_be_left_out_but_must_not_fail(project):
    code, table = project.run({"a": REAL_BALLOTS}, is_optional=True)
    assert code == 0
    assert table["a"].startswith("left out other people's ballots")

    assert project.run({"a": "false"}, is_optional=True) == (1, {"a": "failed exit code 1"})


@pytest.mark.long
def test_results_count_only_for_their_commit_and_a_clean_tree(project):
    steps = {"a": "true"}
    assert project.run(steps) == (0, {"a": "passed"})

    project.shell("echo b >code")
    assert project.run(steps) == (1, {})
    assert "commit or remove these changes" in project.output

    project.shell(f"git add .; {COMMIT}")
    assert project.run(steps, "--table") == (1, {"a": "not run not started"})


@pytest.mark.long
def test_chosen_steps_are_no_complete_check(project):
    steps = {"a": "true", "b": "true"}
    assert project.run(steps, "b") == (1, {"a": "not run not started", "b": "passed"})
    assert project.run(steps, "c") == (2, {})
    assert project.run(steps, "a")[0] == 0
    assert project.run(steps, "--table")[0] == 0

    project.shell("touch new")
    assert project.run(steps, "--table")[0] == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("change", "what"),
    [
        ("echo b >code; echo a >code", "code"),
        ("touch new", "new"),
        (COMMIT, "the commit"),
    ],
)
def test_a_change_during_a_step_voids_it_and_ends_the_check(project, change, what):
    code, table = project.run({"a": change, "b": "true"})

    assert code == 1
    assert table == {"a": f"not run {what} changed during the check", "b": "not run not started"}


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT, signal.SIGTERM])
def test_a_stopped_check_leaves_no_process_and_continues(project, number):
    steps = {"a": "mkdir ../once", "b": f"test -e ../pid && exit; {HANG}"}
    check = project.start(steps)
    orphan = project.orphan()
    assert project.run(steps) == (1, {})
    assert "another release check is running" in project.output

    check.send_signal(number)

    assert check.wait(60) != 0
    eventually(lambda: not psutil.pid_exists(orphan))
    _, table = project.run(steps, "--table")
    assert table == {"a": "passed", "b": "not run interrupted, or still running"}
    eventually(lambda: project.run(steps) == (0, {"a": "passed", "b": "passed"}))


@pytest.mark.long
def test_a_step_that_passes_leaves_no_process(project):
    steps = {"a": f"{ORPHAN}; until test -e ../pid; do sleep 0.01; done"}
    assert project.run(steps) == (0, {"a": "passed"})
    assert not psutil.pid_exists(project.orphan())


@pytest.mark.long
def test_a_step_fails_at_its_time_limit(project):
    _, table = project.run({"a": HANG}, minutes_max=0.005)
    assert table == {"a": "failed it exceeded its limit of 0.005 minutes"}


@pytest.mark.long
@pytest.mark.parametrize(("code", "row"), [(77, "not run no root"), (7, "failed exit code 2")])
def test_the_exit_code_of_a_recipe_is_read_through_make(project, tmp_path, code, row):
    (tmp_path / "Makefile").write_text(f"a:\n\t@echo no root; exit {code}\n")
    project.environ["MAKELEVEL"] = "1"
    assert project.run({"a": "make -f ../Makefile"}) == (1, {"a": row})


def test_skipped_tests_are_counted():
    output = "SKIPPED [2] a.py:1: needs etcd\nSKIPPED [1] b.py:1: needs root\n"
    assert judge(STEPS[0], 0, output) == Result("passed", "skipped tests: 3; its log says why")


@pytest.mark.parametrize("step", STEPS, ids=lambda step: step.name)
def test_each_step_is_in_the_manual_and_its_target_exists(step: Step):
    assert f"| `{step.name}` |" in (ROOT / "docs/contributing/releasing.md").read_text("utf-8")
    for target in re.findall(r"\bmake (\S+)", step.command):
        assert f"\n{target}:" in (ROOT / "Makefile").read_text("utf-8")
