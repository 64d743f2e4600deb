"""`otp.ProcessPoolExecutor` stands in for the standard pool."""

import inspect
import multiprocessing
import os
from concurrent import futures

import pytest

import otp
from tests.otp.programs import page_runner, run_python, write
from tests.support.errors import raises

STANDARD = futures.ProcessPoolExecutor
SCRIPT = """
import multiprocessing, otp

rate = "top level"

def get_rate():
    return rate
"""


def test_libraries_take_it_for_the_standard_pool():
    with otp.ProcessPoolExecutor(3) as executor:
        assert isinstance(executor, STANDARD)
        assert executor._max_workers == 3
    assert otp.ProcessPoolExecutor()._max_workers == len(os.sched_getaffinity(0))


@pytest.mark.parametrize("name", [name for name in dir(STANDARD) if not name.startswith("_")])
def test_each_public_method_is_ours_and_takes_the_standard_keywords(name):
    """An inherited one would use attributes that the standard `__init__` has never set."""
    ours = getattr(otp.ProcessPoolExecutor, name)

    assert ours.__module__.startswith("otp.")
    assert defaults(getattr(STANDARD, name)).items() <= defaults(ours).items()


def defaults(function):
    parameters = inspect.signature(function).parameters.values()
    return {one.name: (one.kind, one.default) for one in parameters if one.default is not one.empty}


def test_the_standard_arguments_come_first_with_their_defaults():
    standard = list(defaults(STANDARD).items())

    assert list(defaults(otp.ProcessPoolExecutor).items())[: len(standard)] == standard


@pytest.mark.parametrize(
    ("name", "value", "error"),
    [
        ("max_workers", 0, ValueError),
        ("max_workers", "2", TypeError),
        ("max_workers", 2.0, TypeError),
        ("initializer", "setup", TypeError),
        ("max_tasks_per_child", 0, ValueError),
        ("max_tasks_per_child", 1.5, TypeError),
    ],
)
def test_a_wrong_argument_raises_the_error_of_the_standard_pool(name, value, error):
    with raises(error, name):
        otp.ProcessPoolExecutor(**{name: value})


@pytest.mark.long
@pytest.mark.parametrize("stop", ["kill_workers", "terminate_workers"])
def test_the_arguments_and_methods_take_effect(stop, tmp_path):
    spawn = multiprocessing.get_context("spawn")
    with otp.ProcessPoolExecutor(1, spawn, os.chdir, [tmp_path], max_tasks_per_child=1) as executor:
        assert executor.submit(os.getcwd).result() == str(tmp_path)
        assert executor.submit(os.getpid).result() != executor.submit(os.getpid).result()
        assert [*executor.map(abs, [-1, -2], buffersize=1)] == [1, 2]

        os.mkfifo(tmp_path / "gate")
        stuck = executor.submit((tmp_path / "gate").read_text)
        with open(tmp_path / "gate", "w"):  # returns once the worker is reading
            getattr(executor, stop)()
            assert isinstance(stuck.exception(), futures.BrokenExecutor)


@pytest.mark.long
def test_workers_run_the_script_unless_the_program_asks_for_fork(tmp_path):
    main = """
if __name__ == "__main__":
    rate = "below the guard"
    spawn, fork = map(multiprocessing.get_context, ["spawn", "fork"])
    for context, run_script in [(spawn, None), (fork, None), (fork, True), (None, False)]:
        with otp.ProcessPoolExecutor(1, context, run_script=run_script) as executor:
            print(executor.submit(get_rate).result())
"""
    write(tmp_path, job_py=SCRIPT + main)

    done = run_python("job.py", cwd=tmp_path)

    assert done.stdout.splitlines() == ["top level", "below the guard"] * 2
    assert done.stderr == ""


@pytest.mark.long
@pytest.mark.parametrize("guard", ["", "if __name__ == '__main__': pass"])
def test_the_error_for_a_missing_guard_names_this_class_and_both_ways_out(guard, tmp_path):
    call = f"otp.ProcessPoolExecutor(1, fork={None if guard else False}).submit(get_rate).result()"
    write(tmp_path, job_py=f"{SCRIPT}\n{call}\n{guard}")

    error = run_python("job.py", cwd=tmp_path).stderr.rpartition("StartError: ")[2]

    assert error.startswith("otp.ProcessPoolExecutor did not start")
    assert "below `if __name__ == '__main__':`, or use a plain otp.Executor" in error
    assert "run_script" not in error


@pytest.mark.long
def test_only_this_class_imports_multiprocessing():
    code = "import otp, sys; otp.Executor; print('multiprocessing' in sys.modules)"

    assert run_python("-c", code).stdout == "False\n"


def test_the_example_of_the_guide(tmp_path):
    run = page_runner("docs/otp/executor.md", tmp_path)

    assert run("squares.py") == "one call failed\n[0, 1, 4, 9, 16]\n"
