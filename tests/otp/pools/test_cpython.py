"""CPython's own tests of the standard pools pass with ours, apart from those listed here."""

import json
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.otp.pools.scripts import needs_linux
from tests.otp.programs import ROOT

RUNNER = Path(__file__).with_name("cpython_runner.py")
SECONDS_MAX = 110
PASSED_MIN = {"executor": 50, "pool": 25}

INTENDED_FAILURES = {
    # These expect a broken executor.
    "test_killed_child": "a crash fails one call",
    "test_traceback_when_child_process_terminates_abruptly": "the error has a `reason` instead",
    "test_initializer": "the next call tries the initializer again",
    "test_error_at_task_unpickle": "only this call fails, with the error of unpickling",
    "test_error_during_result_unpickle_in_result_handler": "the same for a result",
    "test_exit_during_result_unpickle_in_result_handler": "the same for `sys.exit()` there",
    "test_python_finalization_error": "it refuses a second thread, which ours does not need",
    # These contradict a documented difference.
    "test_exit_during_func_exec_on_worker": "`sys.exit()` counts as a crash",
    "test_exit_during_result_pickle_on_worker": "`sys.exit()` counts as a crash",
    "test_max_tasks_per_child": "it also works with a fork",
    "test_unpickleable_result": "a lambda is sent by value",
    "test_cancel_futures": "a call can be cancelled until it begins, so all of them may be",
    # These use private names.
    "test_del_shutdown": "_executor_manager_thread",
    "test_shutdown_deadlock_pickle": "_executor_manager_thread",
    "test_shutdown_gh_132969_case_1": "_executor_manager_thread",
    "test_shutdown_gh_132969_case_2": "_executor_manager_thread",
    "test_shutdown_no_wait_max_tasks_gh119592": "_executor_manager_thread",
    "test_gc_during_max_tasks_worker_exit_gh152967": "_executor_manager_thread",
    "test_force_shutdown_during_max_tasks_worker_exit": "_executor_manager_thread",
    "test_failed_worker_replacement_breaks_pool": "_executor_manager_thread",
    "test_shutdown_no_wait": "_call_queue",
    "test_processes_terminate": "_processes",
    "test_saturation": "_processes",
    "test_force_shutdown_workers": "_processes",
    "test_kill_workers": "_force_shutdown",
    "test_terminate_workers": "_force_shutdown",
    "test_pool_worker_lifetime": "_repopulate_pool",
    "test_resource_warning": "it sets _state",
}

pytestmark = [
    pytest.mark.long,
    needs_linux,  # the runner forks, and waits for pidfds
    pytest.mark.skipif(
        not (find_spec("test") and find_spec("test.test_concurrent_futures")),
        reason="this Python lacks its tests: see docs/contributing/running-tests.md",
    ),
]


@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
@pytest.mark.parametrize("pool", ["executor", "pool"])
def test_only_the_listed_tests_of_cpython_fail(pool, method, tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT), prepend=":")
    command = [sys.executable, RUNNER, pool, method]

    lines = subprocess.check_output(command, cwd=tmp_path, timeout=SECONDS_MAX).splitlines()

    tests = [json.loads(line) for line in lines]
    unexpected = [
        f"{name} {outcome}:\n{output}"
        for name, outcome, output in tests
        if outcome == "timed out" or (outcome == "failed" and name not in INTENDED_FAILURES)
    ]
    assert not unexpected, "\n".join(unexpected)
    assert sum(outcome == "passed" for _, outcome, _ in tests) >= PASSED_MIN[pool]
