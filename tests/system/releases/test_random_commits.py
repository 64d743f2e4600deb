"""A short run of `random_commits`, with each kind of step. `make soak` has long ones."""

from __future__ import annotations

import shutil

import pytest

from tests.system.releases.random_commits import MODES, play

pytestmark = pytest.mark.long
STEPS = ("edit", "break", "pull", "kill", "edit", "rollback", "restore", "revert")


@pytest.mark.parametrize(("seed", "mode"), [*enumerate(MODES)])
def test_workers_answer_as_a_fresh_python_does(tmp_path, seed, mode):
    if mode == "git" and not shutil.which("git"):
        pytest.skip("needs git")
    play(tmp_path, seed, STEPS, mode=mode)
