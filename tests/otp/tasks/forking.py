"""Runs scripts that use `fork=True`. The process of pytest has threads, so it must not fork."""

import textwrap

import pytest

from tests.otp.programs import run_python, write

HEAD = """\
import gc, multiprocessing, os, signal, sys, threading, time, warnings
from functools import partial
import otp

warnings.filterwarnings("ignore", "This process .* is multi-threaded")
Executor = partial(otp.ProcessPoolExecutor, fork=True)
shared = multiprocessing.get_context("fork")
began = shared.Semaphore(0)

def hang():
    began.release()
    threading.Event().wait()

def hanging(pool, function=hang):
    future = pool.submit(function)
    began.acquire()
    return future

def call(pool, *arguments):
    return pool.submit(*arguments).result()

def crash(pool):
    assert isinstance(pool.submit(os._exit, 1).exception(), otp.TaskFailed)
"""


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Runs a script without a guard, until all its processes have closed their output."""
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)

    def run(script, *, code=0, is_quiet=True, **options):
        write(tmp_path, job_py=HEAD + textwrap.dedent(script))
        done = run_python("job.py", cwd=tmp_path, **options)
        assert done.returncode == code, done.stderr
        assert not (is_quiet and done.stderr), done.stderr
        return done

    return run
