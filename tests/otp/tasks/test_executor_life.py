"""When the processes of an `otp.Executor` start and end, and what its calls get meanwhile."""

from __future__ import annotations

import itertools
import logging
import os
import signal
import subprocess
import sys
import warnings
from collections.abc import Iterator
from concurrent import futures
from concurrent.futures.process import BrokenProcessPool
from pathlib import Path

import psutil
import pytest

import otp
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX, run_python
from tests.shared_node import Grow
from tests.system.messages.task_workers import dies, keep, log, refuse, square, wait_for
from tests.system.workers import wait_for_ever


def test_both_sides_of_a_fork_get_their_own_results(on_shared_node: Grow, tmp_path: Path) -> None:
    tree = [otp.task_supervisor("tasks"), otp.task_pool(size=2)]
    node = on_shared_node(otp.Supervisor("root", tree))
    file = tmp_path / "file"
    with otp.Executor(node) as executor:
        earlier, task = executor.submit(wait_for, str(file)), node.start_task(square, 2)
        eventually(file.exists)
        if (child := os.fork()) == 0:
            try:
                mine = executor.submit(square, 3), node.start_task(square, 4)
                is_right = [one.result(10) for one in mine] == [9, 16]
                os._exit(0 if is_right and isinstance(earlier.exception(10), RuntimeError) else 1)
            finally:
                os._exit(2)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
        later = executor.submit(square, 5)
        file.unlink()
        assert (earlier.result(10), task.result(10), later.result(10)) == (str(file), 4, 25)


MODULE = """
import os, sys
import otp

executor = otp.Executor(1)

def state():
    has_processes = executor._thread is not None
    return os.getcwd(), os.environ["COLOUR"], sys.path[-1], has_processes
"""


def test_the_processes_of_a_module_start_at_the_first_call(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "otp_executor_at_top.py").write_text(MODULE)
    monkeypatch.syspath_prepend(tmp_path)
    import otp_executor_at_top as module  # type: ignore[import-not-found]

    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLOUR", "blue")
    monkeypatch.setattr(sys, "path", [*sys.path, "/later"])
    with module.executor as executor:
        assert executor._thread is None
        assert executor.submit(module.state).result(30) == (str(tmp_path), "blue", "/later", False)


def test_calls_that_wait_for_a_failed_initializer_get_its_exception(
    on_shared_node: Grow, tmp_path: Path
) -> None:
    file = tmp_path / "down"
    file.touch()
    pool = otp.task_pool(size=1, initializer=refuse, initargs=(str(file),))
    node = on_shared_node(otp.Supervisor("root", [pool]))
    with otp.Executor(node) as executor:
        for call in [executor.submit(square, n) for n in range(5)]:  # it fails at the start
            with pytest.raises(BrokenProcessPool, match="ValueError: no database") as info:
                call.result(10)
            assert isinstance(info.value.__cause__, ValueError)
        file.unlink()
        assert executor.submit(square, 3).result(10) == 9  # the next call tries again
        file.touch()
        crash, *waiting = [executor.submit(dies), *(executor.submit(square, n) for n in range(5))]
        assert isinstance(crash.exception(10), otp.TaskFailed)
        assert {type(call.exception(10)) for call in waiting} == {BrokenProcessPool}
        with pytest.raises(BrokenProcessPool):
            next(executor.map(square, range(10), chunksize=5))
        file.unlink()
        assert list(executor.map(square, range(3))) == [0, 1, 4]


def test_an_initializer_that_kills_its_process_fails_the_call(on_shared_node: Grow) -> None:
    node = on_shared_node(otp.Supervisor("root", [otp.task_pool(size=1, initializer=dies)]))
    with otp.Executor(node) as executor:
        assert isinstance(executor.submit(square, 2).exception(10), otp.TaskFailed)


def test_cancelled_calls_are_done_and_never_run(on_shared_node: Grow, tmp_path: Path) -> None:
    node = on_shared_node(otp.Supervisor("root", [otp.task_pool(size=1)]))
    file = tmp_path / "file"
    executor = otp.Executor(node)
    calls = [executor.submit(wait_for, str(file)) for _ in range(10)]
    eventually(file.exists)
    executor.shutdown(wait=False, cancel_futures=True)
    done, left = futures.wait(calls, timeout=10, return_when=futures.FIRST_COMPLETED)
    assert len(done) + len(left) == 10
    cancelled = set(futures.as_completed(calls[2:], timeout=10))  # one runs, and one waits
    assert cancelled == set(calls[2:])
    assert all(call.cancelled() for call in cancelled)
    assert not calls[1].cancelled()
    file.unlink()
    assert calls[0].result(10) == str(file)
    eventually(lambda: file.exists() and file.read_text())  # the second call
    assert len(file.read_text().split()) == 1
    file.unlink()
    executor.shutdown()


def test_processes_are_replaced_after_some_calls(on_shared_node: Grow) -> None:
    pool = otp.task_pool(size=1, max_tasks_per_child=2)
    node = on_shared_node(otp.Supervisor("root", [pool]))
    with otp.Executor(node) as executor:
        pids = [executor.submit(os.getpid).result(10) for _ in range(6)]
        assert pids[0::2] == pids[1::2]
        assert len(set(pids)) == 3
        assert list(executor.map(square, range(20), chunksize=3)) == [n * n for n in range(20)]


def test_a_process_with_too_much_memory_is_replaced_after_its_call(on_shared_node: Grow) -> None:
    node = on_shared_node(otp.Supervisor("root", [otp.task_pool(size=1, memory_max="100M")]))
    with otp.Executor(node) as executor:
        first = executor.submit(os.getpid).result(10)
        assert executor.submit(os.getpid).result(10) == first
        assert executor.submit(keep, 120_000_000).result(10) == first
        assert executor.submit(os.getpid).result(10) != first


def test_wrong_arguments() -> None:
    for size in (0, -1):
        with pytest.raises(ValueError, match="max_workers must be greater than 0"):
            otp.Executor(size)
    with pytest.raises(ValueError, match="max_tasks_per_child is 0"):
        otp.Executor(1, max_tasks_per_child=0)


def test_log_records_arrive_in_the_program(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "argv", ["shop", "--fast"])
    with caplog.at_level(logging.INFO), otp.Executor(1, initializer=log, initargs=("s",)) as pool:
        assert pool.submit(log, "shop").result(30) == ["shop", "--fast"]
        records = [(one.name, one.levelname, one.getMessage()) for one in caplog.records]
        assert records == [
            ("s", "INFO", "1 hello"),
            ("s", "ERROR", "failed"),
            ("shop", "INFO", "1 hello"),
            ("shop", "ERROR", "failed"),
        ]
        assert "ZeroDivisionError" in caplog.text
        assert caplog.records[0].process != os.getpid()
        logging.getLogger("shop").setLevel(logging.CRITICAL)  # the program has the last word
        pool.submit(log, "shop").result(30)
        assert len(caplog.records) == 4
        logging.getLogger("shop").setLevel(logging.NOTSET)


@pytest.mark.long
def test_a_killed_node_is_replaced_at_the_next_call(caplog: pytest.LogCaptureFixture) -> None:
    with otp.Executor(1) as executor:
        pid = executor.submit(os.getppid).result(30)  # the zygote, whose parent is the node
        stuck = executor.submit(signal.pause)
        eventually(stuck.running)
        psutil.Process(pid).parent().kill()
        assert isinstance(stuck.exception(10), otp.OtpError)
        assert executor.submit(square, 3).result(30) == 9
    assert "exited: killed by signal 9" in caplog.text


def test_a_map_reads_only_some_items_ahead(on_shared_node: Grow) -> None:
    node = on_shared_node(otp.Supervisor("root", [otp.task_pool(size=1)]))
    read: list[int] = []
    with otp.Executor(node) as executor:
        items = (read.append(n) or n for n in itertools.count())  # without an end
        results = executor.map(square, items, buffersize=3)
        assert read == [0, 1, 2]
        assert [next(results), next(results)] == [0, 1]
        assert read == [0, 1, 2, 3]
        results = executor.map(square, range(10), buffersize=2, chunksize=3)
        assert list(results) == [n * n for n in range(10)]
        with pytest.raises(ValueError, match="buffersize must be None or at least 1"):
            executor.map(square, [1], buffersize=0)


LOCKS = """
import multiprocessing
import otp
from tests.system.messages.task_workers import add_one, share, square

if __name__ == "__main__":
    context, fork = multiprocessing.get_context("spawn"), multiprocessing.get_context("fork")
    with (
        context.Manager() as manager,
        otp.Executor(2, mp_context=context, initializer=share, initargs=(context.Lock(),)) as pool,
    ):
        numbers = manager.Queue()
        numbers.put(0)
        list(pool.map(add_one, [numbers] * 20))
        print(numbers.get())
        for wrong in (fork.Lock(), fork.Queue(), context.Queue(), context.Pipe()[0]):
            print(repr(pool.submit(square, wrong).exception(10)))
"""


def test_locks_and_queues_of_multiprocessing() -> None:
    done = subprocess.run(
        [sys.executable, "-c", LOCKS], capture_output=True, text=True, timeout=60, check=False
    )
    first, *errors = done.stdout.splitlines()
    assert (first, len(errors), done.stderr) == ("20", 4, "")
    for error in errors:
        assert error.startswith("TypeError")
        assert "use a lock of multiprocessing.get_context('spawn')" in error


PROGRAM = """
import sys, time
import otp
from tests.system.messages.task_workers import touch
if __name__ == "__main__":
    executor = otp.Executor(1)
    for number in range(6):
        executor.submit(touch, sys.argv[1], number)
    executor.shutdown(wait=False)
"""


def test_all_calls_run_before_the_program_exits(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, str(tmp_path)],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")
    assert sorted(os.listdir(tmp_path)) == [str(number) for number in range(6)]


USED_AT_ITS_TOP = """
import os
import otp

with open("imports", "a") as file:
    file.write(".")

def connect():
    return "ready"

executor = otp.Executor(1)
first = executor.submit(connect)
"""


def test_an_executor_that_a_module_calls_at_its_top_starts_no_others(tmp_path):
    """Each worker imports the module again, to find the function."""
    (tmp_path / "shop.py").write_text(USED_AT_ITS_TOP)
    code = "import shop; print(shop.first.result(), shop.executor.submit(shop.connect).result())"
    done = run_python("-c", code, cwd=tmp_path)
    assert (done.stdout, done.stderr) == ("ready ready\n", "")
    assert len((tmp_path / "imports").read_text()) <= 3  # the program, its node, and one worker
    (tmp_path / "eager.py").write_text(f"{USED_AT_ITS_TOP}\nfirst.result()\n")
    done = run_python("-c", "import eager", cwd=tmp_path)
    assert "a worker imports this module; call the executor in a function" in done.stderr


def rows(count: int, *, fails_at: int = -1, kills_at: int = -1) -> Iterator[int]:
    for n in range(count):
        if n == fails_at:
            raise ValueError(f"row {n}")
        if n == kills_at:
            dies()
        yield n


def test_the_results_of_a_generator_come_one_by_one() -> None:
    with otp.Executor(1) as executor:
        assert list(executor.generate(rows, 5)) == [0, 1, 2, 3, 4]
        assert list(itertools.islice(executor.generate(rows, 10**12), 3)) == [0, 1, 2]
        for options, error in (("fails_at", ValueError), ("kills_at", otp.TaskFailed)):
            results = executor.generate(rows, 5, **{options: 2})
            assert [next(results), next(results)] == [0, 1]
            with pytest.raises(error, match="row"):
                next(results)
        with pytest.raises(TypeError):
            next(executor.generate(square, 5))  # type: ignore[arg-type]


def test_a_call_that_takes_too_long_is_killed(tmp_path: Path) -> None:
    with otp.Executor(1, call_timeout=0.3, finalizer=(tmp_path / "end").touch) as executor:
        late, next_ = executor.submit(wait_for_ever), executor.submit(square, 3)
        with pytest.raises(otp.TaskFailed, match="a call took longer than `call_timeout`"):
            late.result()
        assert next_.result() == 9
        assert list(executor.map(square, range(100), chunksize=50)) == [n * n for n in range(100)]
        assert not (tmp_path / "end").exists()  # nothing runs after a kill
    assert (tmp_path / "end").exists()


def test_all_workers_can_be_killed() -> None:
    executor = otp.Executor(1)
    calls = [executor.submit(wait_for_ever) for _ in range(3)]
    eventually(calls[0].running)
    executor.kill_workers()
    assert isinstance(calls[0].exception(SECONDS_MAX), otp.TaskFailed)
    assert not futures.wait(calls, SECONDS_MAX).not_done
    assert all(one.cancelled() or isinstance(one.exception(), otp.TaskFailed) for one in calls)
    with pytest.raises(RuntimeError):
        executor.submit(square, 1)


class Old(UserWarning):
    pass


def warn(text: str) -> None:
    warnings.warn(text, Old, stacklevel=1)


def test_warnings_of_workers_are_shown_by_the_program() -> None:
    with otp.Executor(1) as executor, pytest.warns(Old, match="old name") as shown:
        executor.submit(warn, "old name").result()
    assert shown[0].filename == __file__
