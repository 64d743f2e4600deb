"""Random logging setups write the files of one process, apart from what the reference lists."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.differential.log_parts import ROWS

ROOT = Path(__file__).resolve().parents[2]
pytestmark = pytest.mark.long


def judge(*arguments, fault=""):
    """Runs in a new process, since it forks."""
    code = f"from tests.differential.logs import *\n{fault}\nsys.exit(main())"
    command = [sys.executable, "-c", code, *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


def test_random_setups_differ_only_by_allowances_that_are_all_needed():
    done = judge("--seed=8", "--setups=19", "--needed")
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"needed: {' '.join(sorted(ROWS))}\n" in done.stdout


def test_a_message_may_be_formatted_just_after_its_level_was_raised():
    done = judge("--seed=40801672", "--setups=1")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("name", ROWS)
def test_each_allowance_has_a_row_in_the_reference(name):
    page = (ROOT / "docs/otp/executor-reference.md").read_text(encoding="utf-8")
    section = page.partition("\n## Log records\n")[2].partition("\n## ")[0]
    assert f"\n| {ROWS[name]} |" in section


def test_a_worker_that_pickles_every_field_is_found():
    fault = "from otp.tasks import log_readers; log_readers.of_record = lambda *_: None"
    done = judge("--seed=0", "--setups=4", fault=fault)
    assert done.returncode == 1
    assert "code ran that logging would not run" in done.stdout
