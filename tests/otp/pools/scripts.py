"""Runs a script with a guard. It ends only when every process has closed the script's output."""

import multiprocessing
import os
import sys
import textwrap

import pytest

from tests.otp.programs import run_python, write

needs_fork = pytest.mark.skipif(not hasattr(os, "fork"), reason="this system cannot fork")
needs_linux = pytest.mark.skipif(sys.platform != "linux", reason="it needs Linux")

METHODS = ["fork", "forkserver", "spawn"]
HEAD = """\
import multiprocessing, os, signal, subprocess, sys, threading, time, warnings
import otp

warnings.filterwarnings("ignore", "This process .* is multi-threaded")
can_fork = hasattr(os, "fork")

def call(pool, *arguments):
    return pool.submit(*arguments).result()

def error_of(pool, *arguments):
    return pool.submit(*arguments).exception()

def until(condition):
    while not condition():  # the test limits the time of the whole script
        time.sleep(0.005)

def hang(file="hangs"):
    open(file, "w").close()
    threading.Event().wait()

def hanging(pool, function=hang):
    future = pool.submit(function)
    until(lambda: os.path.exists("hangs"))
    os.remove("hangs")
    return future
"""


@pytest.fixture
def run(tmp_path):
    """`main` goes below the guard, where `context` is that of `method`."""

    def run(top, main, method=None, *, code=0, is_quiet=True):
        if method and method not in multiprocessing.get_all_start_methods():
            pytest.skip(f"this system has no start method {method!r}")
        guarded = f"context = multiprocessing.get_context({method!r})\n" if method else ""
        guarded = textwrap.indent(guarded + textwrap.dedent(main), "    ")
        script = f"{HEAD}{textwrap.dedent(top)}\nif __name__ == '__main__':\n{guarded}"
        write(tmp_path, job_py=script)
        done = run_python("job.py", cwd=tmp_path)
        assert done.returncode == code, done.stderr
        assert not (is_quiet and done.stderr), done.stderr
        return done

    return run
