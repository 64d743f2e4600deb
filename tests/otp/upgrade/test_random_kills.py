"""A short run of `random_kills`, and proof that its judge can fail."""

from __future__ import annotations

import subprocess
import sys

import pytest

from otp.testing import eventually
from tests.otp.upgrade.random_kills import run
from tests.otp.upgrade.rounds import SETTLE_SECONDS_MAX, Kill, started_round

pytestmark = pytest.mark.long


def test_a_kill_of_each_victim_leaves_no_orphan_and_a_true_exit_code() -> None:
    assert run(seed=1, kills=4) == []


def test_the_judge_sees_planted_faults() -> None:
    with started_round() as round_:
        folder = round_.shop.folder
        round_.shop.write("migrated", "\n\n")
        round_.shop.must("restart", "pool")
        round_.settle_seconds = 1
        with subprocess.Popen([sys.executable, "program.py", "db"], cwd=folder) as copy:
            try:
                eventually((folder / "db.twice").exists, within=SETTLE_SECONDS_MAX)
                eventually(lambda: "orphan" in str(round_.faults(None)), within=SETTLE_SECONDS_MAX)
                faults = "\n".join(round_.faults(Kill("command", "trial", 0)))
            finally:
                copy.kill()

    assert f"orphan: pid {copy.pid}," in faults
    assert "db ran twice at once" in faults
    assert "pool has another pid" in faults
    assert "the migration ran again" in faults
    assert "exit code 0 is wrong" in faults  # no upgrade has taken place
