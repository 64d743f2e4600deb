"""The tests of the executor pass in a program that gevent has patched, such as a Celery worker."""

from __future__ import annotations

import pytest

from tests.otp.programs import run_python

FILES = [
    "test_executor.py",
    "test_executor_arguments.py",
    "test_executor_life.py",
    "test_generate.py",
    "test_logging.py",
    "test_pool.py",
]
UNPATCHED = [
    "test_all_calls_run_before_the_program_exits",
    "test_locks_and_queues_of_multiprocessing",
    "test_the_logs_are_those_of_the_standard_pool",
    "test_a_record_that_a_fork_may_lose_arrives_once",
    "test_a_record_for_a_queue_or_buffer_of_both_processes_arrives_once",
]
"""Their executors run in other programs, which gevent has not patched."""
WITH_ASYNCIO = ["test_the_node_of_an_asyncio_program"]
"""In a patched program, a thread cannot wake an event loop: even `asyncio.to_thread` hangs."""
SECONDS_MAX = 600


@pytest.mark.long
@pytest.mark.parametrize("file", FILES)
@pytest.mark.sampled(3)
def test_under_gevent(file):
    command = ["-m", "gevent.monkey", "--module", "pytest", "-q", "-p", "no:cacheprovider"]
    command += ["-W", "ignore:This process:DeprecationWarning"]  # gevent forks for a subprocess
    command += ["-k", f"not ({' or '.join(UNPATCHED + WITH_ASYNCIO)})"]

    done = run_python("-W", "default", *command, f"tests/otp/tasks/{file}", timeout=SECONDS_MAX)

    assert done.returncode == 0, done.stdout[-20_000:] + done.stderr[-5_000:]
