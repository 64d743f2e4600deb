"""Random scripts get the results of the standard pool, except where the guide says otherwise."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.differential.scripts import MODES, ROW

ROOT = Path(__file__).resolve().parents[2]
pytestmark = pytest.mark.long


def judge(count, mode, fault=""):
    """Runs in a new process, since it forks."""
    code = f"from tests.differential.scripts import *\n{fault}\nsys.exit(main())"
    command = [sys.executable, "-c", code, "--seed=1", f"--scripts={count}", f"--mode={mode}"]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("mode", MODES)
def test_random_scripts_get_the_results_of_the_standard_pool(mode):
    done = judge(6, mode)
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"\n| {ROW} |" in (ROOT / "docs/otp/executor-reference.md").read_text(encoding="utf-8")


def test_a_snapshot_that_outlives_its_executor_is_found():
    fault = "one = otp.core.script.Snapshot(); otp.Executor._snapshot = lambda _: one"
    done = judge(2, "default", fault)
    assert done.returncode == 1
    assert ", not " in done.stdout


def test_an_executor_that_ignores_fork_is_found():
    fault = "real = otp.Executor; otp.Executor = lambda count, fork, **more: real(count, **more)"
    done = judge(1, "fork", fault)
    assert done.returncode == 1
    assert ", not " in done.stdout
