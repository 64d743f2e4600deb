"""The release check, with fake steps in a temporary repository."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import uuid
from pathlib import Path

import psutil
import pytest

from otp.testing import eventually
from tests.release_check.runner import Result, Step, judge
from tests.release_check.steps import GATE, PRE_RELEASE, REAL_BALLOTS

ROOT = Path(__file__).resolve().parents[2]
PROGRAM = """
import json, pathlib, signal, sys
from tests.release_check.runner import Check, Step, main
signal.signal(signal.SIGINT, signal.default_int_handler)
rows, since = json.loads(sys.argv[2])
check = Check('check', [Step(*row) for row in rows], since)
sys.exit(main(check, pathlib.Path(sys.argv[1]), sys.argv[3:]))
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

    def commit(self):
        """Makes a new commit, and returns its short name."""
        self.shell(f"echo {uuid.uuid4()} >code; git add .; {COMMIT}")
        head = subprocess.check_output(["git", "rev-parse", "HEAD"], cwd=self.root, text=True)
        return head[:8]

    def start(self, steps, *words, minutes_max=1, always_runs=False, since=None):
        rows = json.dumps([[(*step, minutes_max, always_runs) for step in steps.items()], since])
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
        row = r"^(\w+) +(passed|failed|not run) +(\S+) +[\d-]+ *(.*)$"
        rows = re.findall(row, self.output, re.M)
        self.commits = {name: commit for name, _, commit, _ in rows}
        return check.returncode, {name: f"{one} {note}".strip() for name, one, _, note in rows}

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
    assert table == {"a": "failed exit code 1: the cause", "b": "passed", "c": "not run needs root"}
    (log,) = project.root.glob("build/checks/*/a.log")
    assert log.read_text() == "the cause\n"

    (tmp_path / "mended").touch()
    assert project.run(steps) == (0, dict.fromkeys("abc", "passed"))
    assert (tmp_path / "b").read_text() == "ran\n"


@pytest.mark.long
def test_missing_real_ballots_fail_their_step(project, tmp_path):
    (tmp_path / "shared/data/elections").mkdir(parents=True)
    (tmp_path / "shared/data/ballot-files").mkdir()
    (tmp_path / "shared/data/ballot-files/EXPECTED.tsv").touch()

    code, table = project.run({"a": REAL_BALLOTS})

    assert code == 1
    assert re.fullmatch(r"failed .*/election.json is missing", table["a"])


@pytest.mark.long
def test_results_of_the_gate_count_only_for_their_commit_and_a_clean_tree(project):
    steps = {"a": "true"}
    first = project.commit()
    assert project.run(steps) == (0, {"a": "passed"})

    project.shell("echo b >code")
    assert project.run(steps) == (1, {})
    assert "commit or remove these changes" in project.output

    project.commit()
    outdated = f"not run its result of {first} does not count for this commit"
    assert project.run(steps, "--table") == (1, {"a": outdated})


@pytest.mark.long
def test_a_result_that_can_change_is_read_again(project, tmp_path):
    steps = {"a": "test ! -e ../red"}
    assert project.run(steps, always_runs=True)[0] == 0
    (tmp_path / "red").touch()
    assert project.run(steps, always_runs=True)[0] == 1


@pytest.mark.long
def test_after_a_fix_only_failed_and_named_steps_are_repeated(project, tmp_path):
    steps = {"a": "true", "b": "test -e ../mended", "c": "test ! -e ../broken"}
    release, first = project.commit(), project.commit()
    assert project.run(steps, since=release)[0] == 1

    (tmp_path / "mended").touch()
    fix = project.commit()
    assert project.run(steps, since=release)[0] == 0
    assert project.commits == {"a": first, "b": fix, "c": first}

    (tmp_path / "broken").touch()
    code, table = project.run(steps, "c", since=release)
    assert (code, table["c"]) == (1, "failed exit code 1")
    assert project.commits == {"a": first, "b": fix, "c": fix}


@pytest.mark.long
def test_lasting_results_count_neither_for_the_next_release_nor_on_another_branch(project):
    steps = {"a": "true"}
    release, checked = project.commit(), project.commit()
    assert project.run(steps, since=release)[0] == 0
    project.commit()
    assert project.run(steps, "--table", since=release)[0] == 0

    assert project.run(steps, "--table", since=checked)[0] == 1

    project.shell(f"git checkout -q {release}")
    project.commit()
    assert project.run(steps, "--table", since=release)[0] == 1

    assert project.run(steps, since="0" * 8) == (1, {})
    assert "use a full clone" in project.output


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
    code, table = project.run({"a": "make -f ../Makefile"})
    assert (code, table["a"].partition(":")[0]) == (1, row)


@pytest.mark.parametrize(("check", "outcome"), [(GATE, "failed"), (PRE_RELEASE, "passed")])
def test_skipped_tests_are_counted_and_fail_the_gate(check, outcome):
    output = "SKIPPED [2] a.py:1: needs etcd\nSKIPPED [1] b.py:1: needs root\n"
    output += "SKIPPED [1] c.py:1: got empty parameter set for (archive)\n"
    expected = Result(outcome, "skipped tests: 3; its log says why")
    assert judge(check, check.steps[0], 0, output) == expected


@pytest.mark.parametrize("step", [*GATE.steps, *PRE_RELEASE.steps], ids=lambda step: step.name)
def test_each_step_is_in_the_manual_and_its_targets_and_files_exist(step: Step):
    name = re.sub("^soak-.*", "soak-NAME", step.name)
    assert f"`{name}`" in (ROOT / "docs/contributing/releasing.md").read_text("utf-8")
    for target in re.findall(r"\bmake (\S+)", step.command):
        assert f"\n{target}:" in (ROOT / "Makefile").read_text("utf-8")
    for file in re.findall(r"(?:tests|\.ci)/\S+", step.command):
        assert (ROOT / file).exists()
