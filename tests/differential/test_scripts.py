"""Random scripts get the results of the standard pool, except where the guide says otherwise."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.differential.scripts import MODES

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


def test_a_change_that_goes_unnoticed_is_found():
    fault = (
        "from otp.core.variables.changes import Digest, Parts\n"
        "Digest.matches = Parts.matches = lambda *_: True"
    )
    done = judge(2, "default", fault)
    assert done.returncode == 1
    assert ", not " in done.stdout


def test_an_executor_that_ignores_fork_is_found():
    fault = "real = otp.Executor; otp.Executor = lambda count, fork, **more: real(count, **more)"
    done = judge(1, "fork", fault)
    assert done.returncode == 1
    assert ", not " in done.stdout
