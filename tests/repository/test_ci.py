"""The logic of `.ci/run`, with stand-ins for all programs that it starts."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import psutil
import pytest

from otp.testing import eventually

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = (
    "bin/make",
    ".ci/install",
    ".venv/bin/python",
    "tests/installations/second_suite.sh",
)
STAND_IN = """#!/bin/sh
hang() {{ trap 'exit 0' TERM; sleep 600 & echo $! >"$1.new"; mv "$1.new" "$1.pid"; wait; }}
after() {{ until [ -e "$1.pid" ]; do sleep 0.01; done; }}
case "${{0##*/}} $*" in
{cases}
esac
"""
COMMIT = "git -c user.name=a -c user.email=a@example.org commit -q --allow-empty -m a"
HANGS = "'make simulate'*) hang simulators;; 'make test-long'*) hang long;;"


@pytest.fixture
def start(tmp_path):
    """Returns a function that starts CI. Its argument has the cases of the stand-ins' `case`."""
    started = []

    def start(cases):
        for name in PROGRAMS:
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(STAND_IN.format(cases=cases))
            (tmp_path / name).chmod(0o755)
        for name in (".ci/run", ".ci/step", ".ci/result"):
            shutil.copy(ROOT / name, tmp_path / name)

        environ = {"PATH": f"{tmp_path}/bin:{os.environ['PATH']}", "TMPDIR": str(tmp_path)}
        environ |= {"PYTHON": "unused", "HOME": str(tmp_path / "home")}
        command = ["env", "--default-signal", "bash", tmp_path / ".ci/run"]
        started.append(subprocess.Popen(command, env=environ, stdout=subprocess.PIPE, text=True))
        return started[-1]

    yield start
    for run in started:
        run.kill()
        run.communicate()


def summary(run):
    """Returns the result of each step, and the text about what was skipped."""
    output, _ = run.communicate(timeout=60)
    table, skipped = output.split("== What was checked\n")[1].split("== What was skipped\n")
    return dict(re.findall(r"^(\S+) +[\d-]+  (.+)$", table, re.M)), skipped


def shell(folder, line):
    environ = {"PATH": os.environ["PATH"], "HOME": str(folder / "home")}
    return subprocess.run(["sh", "-ec", line], cwd=folder, env=environ, check=False).returncode


@pytest.fixture
def repository(tmp_path):
    """Makes the folder of `start` a clean clone, whose only tracked file is `code`."""
    ignore = "printf '%s\\n' '*' '!/code' '!/new' >.gitignore"
    assert shell(tmp_path, f"git init -q; {ignore}; echo a >code; git add code; {COMMIT}") == 0
    return tmp_path


def hanging(folder, name):
    file = folder / f"{name}.pid"
    eventually(file.exists)
    return int(file.read_text())


def has_exited(pid):
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


@pytest.mark.long
def test_a_green_run_says_what_it_has_checked_and_skipped(start):
    run = start(
        "*'tests.chaos --seed'*) echo 'it needs root' >&2; exit 77;;"
        "'make test '*) echo 'SKIPPED [1] test_a.py:1: needs etcd';;"
    )

    results, skipped = summary(run)

    assert run.returncode == 0
    assert results.pop("chaos") == "skipped"
    assert set(results.values()) == {"passed"}
    assert {"demo", "test", "long-tests", "simulators", "test-compat", "docs"} < set(results)
    assert list(results)[-3:] == ["durable-chaos", "second-suite", "total"]
    assert skipped == "test: SKIPPED [1] test_a.py:1: needs etcd\nchaos: it needs root\n"


@pytest.mark.long
def test_a_green_run_is_recorded_for_its_commit_only(start, repository):
    summary(start(""))
    assert shell(repository, ".ci/result") == 0

    assert shell(repository, f"{COMMIT}; .ci/result") == 77


@pytest.mark.long
@pytest.mark.parametrize("cases", ["'make docs') exit 2;;", "*tests.chaos.durable*) exit 77;;"])
def test_a_failed_or_skipped_step_replaces_a_green_result(start, repository, cases):
    summary(start(""))
    summary(start(cases))
    assert shell(repository, ".ci/result") == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("before", "during"),
    [
        ("echo b >code", "git checkout -q code"),
        ("touch new", "true"),
        ("true", "echo b >code; echo a >code"),
        ("true", COMMIT),
    ],
)
def test_a_run_with_changes_passes_but_is_not_recorded(start, repository, before, during):
    shell(repository, before)

    run = start(f"'make docs') {during};;")

    summary(run)
    assert run.returncode == 0
    assert shell(repository, ".ci/result") == 77


@pytest.mark.long
def test_a_failure_stops_the_step_beside_it_and_all_later_ones(start, tmp_path):
    run = start("'make simulate'*) hang simulators;; 'make test-long'*) after simulators; exit 2;;")

    results, _ = summary(run)

    assert run.returncode == 1
    assert results["test"] == "passed"
    assert results["long-tests"] == "FAILED (exit code 2)"
    assert results["simulators"] == "not run (stopped before its end)"
    assert results["second-suite"] == "not run"
    assert results["total"] == "FAILED"
    eventually(lambda: has_exited(hanging(tmp_path, "simulators")))


@pytest.mark.long
@pytest.mark.parametrize(
    ("cases", "name", "result"),
    [
        ("'make simulate'*) exit 2;;", "simulators", "FAILED (exit code 2)"),
        ("'make test-compat'*) exit 2;;", "test-compat", "FAILED (exit code 2)"),
        ("*tests.chaos.durable*) exit 1;;", "durable-chaos", "FAILED (exit code 1)"),
        ("second_suite*) exit 77;;", "second-suite", "FAILED (exit code 77)"),
        ("'make docs') kill -KILL $$;;", "docs", "FAILED (exit code 137)"),
    ],
)
def test_any_failure_fails_the_run(start, cases, name, result):
    run = start(cases)

    results, _ = summary(run)

    assert run.returncode == 1
    assert results[name] == result


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGKILL])
def test_no_step_outlives_the_run(start, tmp_path, number):
    run = start(HANGS)
    pids = [hanging(tmp_path, "simulators"), hanging(tmp_path, "long")]

    run.send_signal(number)

    if number != signal.SIGKILL:
        results, _ = summary(run)
        assert run.returncode == 128 + number
        assert results["long-tests"] == "not run (stopped before its end)"
        assert results["simulators"] == "not run (stopped before its end)"
    eventually(lambda: all(map(has_exited, pids)))


def test_a_step_ends_at_its_time_limit(tmp_path):
    command = [ROOT / ".ci/step", tmp_path / "result", "0.001", "sleep", "600"]
    subprocess.run(command, check=True, timeout=60)
    assert (tmp_path / "result").read_text().split()[1] == "124"
