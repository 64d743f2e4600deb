"""Runs CPython's tests of a standard pool against ours: `cpython_runner.py POOL START_METHOD`.

It prints a line of JSON for each test, with its name, its outcome and its output. Each test runs in
a fork with a session of its own, so that one which hangs can be killed with all its workers.
"""

import concurrent.futures
import json
import multiprocessing
import os
import signal
import sys
import tempfile
import time
import unittest
from contextlib import suppress
from functools import partial
from importlib import import_module
from multiprocessing.connection import wait

from test import support
from test.support import script_helper

import otp
from otp.core.system.linux import open_pidfd

NOT_RUN = ".test_broken_process_pool_traceback"
"""It expects a broken pool: its calls wait for ever unless a crash fails them all."""
AT_ONCE = 6  # most of the tests sleep
TEST_SECONDS_MAX = 60
WAIT_SECONDS_MAX = 15
"""How long a test waits for an event, such as the broken pool that never comes."""
OUTCOMES = {0: "passed", 77: "skipped"}
"""By exit code. Any other is a failure."""

REPLACE_POOLS = """\
import concurrent.futures, multiprocessing, otp
concurrent.futures.ProcessPoolExecutor = otp.ProcessPoolExecutor
multiprocessing.Pool = otp.ProcessPool
"""


def replace_pools():
    """Also replaces them in the programs that some tests run."""
    concurrent.futures.ProcessPoolExecutor = otp.ProcessPoolExecutor
    multiprocessing.Pool = otp.ProcessPool
    multiprocessing.context.BaseContext.Pool = property(
        lambda context: partial(otp.ProcessPool, context=context.get_context())
    )

    run_program = script_helper.assert_python_ok

    def run_with_our_pools(*words, **variables):
        if words[0] == "-c":
            words = ("-c", REPLACE_POOLS + words[1], *words[2:])
        # With any variable, the helper does not isolate the program from PYTHONPATH.
        return run_program(*words, **variables, PYTHONPATH=os.pathsep.join(sys.path))

    script_helper.assert_python_ok = run_with_our_pools


def flattened(suite):
    for test in suite:
        if isinstance(test, unittest.TestSuite):
            yield from flattened(test)
        else:
            yield test


def find_tests(pool, method):
    if pool == "executor":
        parts = ("as_completed", "deadlock", "init", "process_pool", "shutdown", "wait")
        modules = [f"test.test_concurrent_futures.test_{part}" for part in parts]
    else:
        modules = [f"test.test_multiprocessing_{method}.test_processes"]

    suites = map(unittest.defaultTestLoader.loadTestsFromModule, map(import_module, modules))
    for test in flattened(suites):
        name = type(test).__name__
        is_of_executor = name.startswith("ProcessPool") and test.ctx == method
        if is_of_executor or name.startswith("WithProcessesTestPool"):
            yield test


class ExitOnFailure(unittest.TextTestResult):
    """A test that fails leaves its pool running, and the module's cleanup would wait for that."""

    def stopTest(self, test):
        if not self.wasSuccessful():
            self.printErrors()
            os._exit(1)


def start(test, output):
    """Returns the pid of the process that runs the test."""
    pid = os.fork()
    if pid:
        return pid

    code = 1
    try:
        os.setsid()
        os.dup2(output.fileno(), 1)
        os.dup2(output.fileno(), 2)
        result = unittest.TextTestRunner(resultclass=ExitOnFailure).run(unittest.TestSuite([test]))
        if result.wasSuccessful():
            code = 77 if result.skipped else 0
    finally:
        os._exit(code)


def finish(test, pid, output):
    with suppress(ProcessLookupError):
        os.killpg(pid, signal.SIGKILL)
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

    with output:
        output.seek(0)
        text = output.read().decode(errors="replace")
    outcome = "timed out" if code == -signal.SIGKILL else OUTCOMES.get(code, "failed")
    print(json.dumps([test.id().rpartition(".")[2], outcome, text]), flush=True)


def main(pool, method):
    support.SHORT_TIMEOUT = WAIT_SECONDS_MAX
    replace_pools()
    waiting = [test for test in find_tests(pool, method) if not test.id().endswith(NOT_RUN)]
    running = {}  # by pidfd, the oldest first
    while waiting or running:
        while waiting and len(running) < AT_ONCE:
            test = waiting.pop()
            output = tempfile.TemporaryFile()  # noqa: SIM115 - `finish` closes it
            pid = start(test, output)
            running[open_pidfd(pid)] = time.monotonic() + TEST_SECONDS_MAX, test, pid, output

        oldest = next(iter(running))
        seconds = max(0, running[oldest][0] - time.monotonic())
        for pidfd in wait(list(running), seconds) or [oldest]:
            finish(*running.pop(pidfd)[1:])
            os.close(pidfd)


if __name__ == "__main__":
    main(*sys.argv[1:])
