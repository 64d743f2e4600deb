from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator

import psutil
import pytest

from otp.testing import eventually
from tests.otp.programs import ONLY_OUR_PLUGIN, ROOT
from tests.support.orphans import MARK, describe, mark_session, survivors

WAITS = "import sys; print('up', flush=True); sys.stdin.read()"
DOUBLE_FORKS = f"""
import os, sys
os.setsid()
if os.fork() == 0:
    {WAITS}
"""


@pytest.fixture(autouse=True)
def others() -> set[int]:
    """The nodes and clusters that tests share: they are descendants of ours, too."""
    return {child.pid for child in psutil.Process().children(recursive=True)}


@pytest.fixture
def mark(monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setenv(MARK, os.environ[MARK])
    return mark_session()


@pytest.fixture(params=["child", "daemon", "child without environment"])
def started(request: pytest.FixtureRequest, mark: str) -> Iterator[subprocess.Popen[bytes]]:
    """A process that lives until its standard input is closed."""
    code = DOUBLE_FORKS.replace("import sys; ", "") if request.param == "daemon" else WAITS
    env: dict[str, str] | None = {} if "without" in request.param else None
    command = [sys.executable, "-c", code]
    with subprocess.Popen(
        command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"up\n"
        if request.param == "daemon":
            process.wait()  # its child lives on, and is nobody's descendant any more
        yield process


def new(mark: str, others: set[int]) -> list[psutil.Process]:
    """What runs now and did not run before the test."""
    return [process for process in survivors(mark, seconds=0) if process.pid not in others]


def test_what_still_runs_is_found_and_what_has_ended_is_not(
    mark: str, started: subprocess.Popen[bytes], others: set[int]
) -> None:
    (left,) = new(mark, others)
    assert "print('up'" in describe(left)
    started.communicate()  # closes its standard input
    eventually(lambda: new(mark, others) == [])


def test_processes_of_other_sessions_are_not_ours(
    started: subprocess.Popen[bytes], others: set[int]
) -> None:
    ours = {process.pid for process in new("0" * 32, others)}
    assert ours <= {started.pid}  # a direct child is found by ancestry


@pytest.mark.long
def test_a_process_that_is_gone_can_still_be_described(mark: str, others: set[int]) -> None:
    process = subprocess.Popen([sys.executable, "-c", WAITS], stdin=subprocess.PIPE)
    (left,) = new(mark, others)
    process.communicate()
    assert describe(left).startswith(f"pid {process.pid}: ")


@pytest.mark.long
def test_a_session_that_leaves_a_process_fails_and_kills_it(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, others: set[int]
) -> None:
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    pytester.makeconftest(
        """
        import tests.support.orphans
        from tests.conftest import no_orphans

        tests.support.orphans.GONE_SECONDS_MAX = 0.2
        """
    )
    pytester.makepyfile(
        """
        import subprocess

        def test_forgets():
            subprocess.Popen(["tail", "-f", "/dev/null"], start_new_session=True).returncode = 0
        """
    )
    result = pytester.runpytest_subprocess(*ONLY_OUR_PLUGIN)
    result.assert_outcomes(passed=1, errors=1)
    result.stdout.fnmatch_lines(["*processes left running:*", "pid *: tail -f /dev/null"])
    left = new(os.environ[MARK].rpartition("/")[2], others)
    assert not [process for process in left if "/dev/null" in describe(process)]
