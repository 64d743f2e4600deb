"""Runs the pools' common promises on each system, with real crashes.

On Linux, the other systems are simulated. On macOS and Windows, use
`pytest --noconftest -o addopts= tests/otp/tasks/test_everywhere.py`.
"""

import os
import runpy
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

HERE = Path(__file__).parent
PROGRAM = HERE / "everywhere_cases.py"
NAMES = runpy.run_path(str(PROGRAM))
IS_LINUX = sys.platform == "linux"
OTHERS = ["macos", "windows"] if IS_LINUX else ["native"]
SECONDS_MAX = 120

all_systems = pytest.mark.parametrize("system", sorted({"native", *OTHERS}))
other_systems = pytest.mark.parametrize("system", OTHERS)
on_linux = pytest.mark.skipif(not IS_LINUX, reason="it needs Linux")


@pytest.fixture
def python(system, tmp_path):
    """Starts a Python of that system. Its output ends only when no worker is left."""
    environ = dict(os.environ)
    if system != "native":
        shutil.copy(
            HERE.parents[1] / "system/machines/other_systems.py", tmp_path / "sitecustomize.py"
        )
        environ |= {"PYTHONPATH": f"{tmp_path}:{HERE.parents[2]}", "PRETENDED_SYSTEM": system}

    @contextmanager
    def start(*words):
        with subprocess.Popen(
            [sys.executable, *map(str, words)],
            cwd=tmp_path,
            env=environ,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        ) as program:
            try:
                yield program
            finally:
                program.kill()

    return start


def run(python, *words, code=0):
    with python(*words) as program:
        output = program.communicate(timeout=SECONDS_MAX)[0]
    assert program.returncode == code, output
    return output


@pytest.mark.long
@pytest.mark.parametrize("system", ["native", *OTHERS[1:]])  # macOS has all that Windows has
@pytest.mark.parametrize("name", NAMES["CASES"])
def test_a_common_promise(python, name):
    output = run(python, PROGRAM, name)

    if not ("failing" in name or "time_limit" in name):  # on Linux, the worker prints its stack
        assert bool(output) == ("successor" in name), output


@pytest.mark.long
@other_systems
@pytest.mark.parametrize("name", NAMES["OUTSIDE_LINUX"])
def test_a_difference(python, name):
    assert run(python, PROGRAM, name) == ""


LIKE_THE_STANDARD_POOL = """
from tests.otp.tasks import map_pool_cases as cases
import multiprocessing.pool, otp

forks_or_exits = {"the_context_decides", "the_pool_serves_threads_until_the_exit"}
for name in sorted({*cases.SHARED} - forks_or_exits):
    case = getattr(cases, name)
    assert case(otp.ProcessPool) == case(multiprocessing.pool.Pool), name
"""


@on_linux
@pytest.mark.long
@pytest.mark.parametrize("system", ["macos"])
def test_the_pool_behaves_like_the_standard_one(python):
    assert run(python, "-c", LIKE_THE_STANDARD_POOL) == ""


@on_linux
@pytest.mark.long
@pytest.mark.parametrize("system", ["macos"])
def test_a_pool_can_fork_outside_linux(python):
    case = "otp", "fork", "a_crash_costs_one_item"

    assert run(python, "-m", "tests.otp.tasks.map_pool_cases", *case) == "None\n"


@pytest.mark.parametrize("system", OTHERS[-1:])
def test_a_crash_costs_one_call_outside_linux(python):
    assert run(python, PROGRAM, "a_crash_costs_one_call") == ""


@pytest.mark.long
@all_systems
def test_the_exit_finishes_an_executor_and_terminates_a_pool(python, tmp_path):
    assert run(python, PROGRAM, "exit_with_open_pools") == ""
    assert (tmp_path / "ends").read_text() == "xx"


@pytest.mark.long
@all_systems
def test_no_worker_outlives_a_killed_program(python):
    with python(PROGRAM, "hang_in_a_block") as program:
        assert program.stdout.readline() == "hangs\n"
        program.kill()
        assert "Traceback" not in program.communicate(timeout=SECONDS_MAX)[0]


@pytest.mark.long
@all_systems
@pytest.mark.skipif(sys.platform == "win32", reason="Ctrl-C needs a console there")
@pytest.mark.parametrize("name", ["hang_in_a_block", "hang_without_a_block"])
def test_ctrl_c_ends_the_program_and_its_calls(python, name):
    with python(PROGRAM, name) as program:
        assert program.stdout.readline() == "hangs\n"
        os.killpg(program.pid, signal.SIGINT)
        output = program.communicate(timeout=SECONDS_MAX)[0]

    assert program.returncode == -signal.SIGINT
    assert "KeyboardInterrupt" in output


@pytest.mark.long
@other_systems
def test_a_script_without_a_guard_is_told_so(python, tmp_path):
    (tmp_path / "job.py").write_text("import otp\notp.ProcessPool(1).apply(int)\n")

    output = run(python, "job.py", code=1)

    assert "StartError: otp.ProcessPool did not start" in output
    assert "below `if __name__ == '__main__':`" in output


SIMULATED = """
import multiprocessing, os, shutil, signal, subprocess, sys
assert multiprocessing.get_start_method() == multiprocessing.get_all_start_methods()[0] == "spawn"
os.makedirs("a/b")
shutil.rmtree("a")
assert not os.path.exists("a")
worker = multiprocessing.Process(target=signal.pause)
worker.start()
worker.kill()
worker.join()
program = subprocess.Popen(["sleep", "60"])
program.kill()
assert program.wait() == worker.exitcode == -9
"""


@on_linux
@pytest.mark.long
@other_systems
def test_the_simulation_spawns_kills_and_removes(python):
    assert run(python, "-c", SIMULATED) == ""
