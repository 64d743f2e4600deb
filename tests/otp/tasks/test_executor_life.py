"""When the processes of an `otp.Executor` start and end, and what its calls get meanwhile."""

from __future__ import annotations

import itertools
import logging
import os
import shutil
import signal
import subprocess
import sys
from concurrent import futures
from concurrent.futures.process import BrokenProcessPool
from pathlib import Path

import msgspec
import psutil
import pytest

import otp
from otp.client.client import ClientLane
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX, run_python
from tests.otp.tasks.functions import end_while, keep_and_wait
from tests.support.forks import forks_with_threads
from tests.support.gate import Gate
from tests.support.shared_node import Grow
from tests.system.messages.task_workers import dies, keep, log, refuse, square
from tests.system.workers import wait_for_ever


@forks_with_threads
def test_both_sides_of_a_fork_get_their_own_results(on_shared_node: Grow, gate: Gate) -> None:
    tree = [otp.task_supervisor("tasks"), otp.task_pool(size=2)]
    node = on_shared_node(otp.Supervisor("root", tree))
    with otp.Executor(node) as executor:
        earlier, task = executor.submit(gate.wait), node.start_task(square, 2)
        (pid,) = gate.arrived()
        if (child := os.fork()) == 0:
            try:
                mine = executor.submit(square, 3), node.start_task(square, 4)
                is_right = [one.result(SECONDS_MAX) for one in mine] == [9, 16]
                is_lost = isinstance(earlier.exception(SECONDS_MAX), RuntimeError)
                os._exit(0 if is_right and is_lost else 1)
            finally:
                os._exit(2)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
        later = executor.submit(square, 5)
        gate.open()
        assert [one.result(SECONDS_MAX) for one in (earlier, task, later)] == [pid, 4, 25]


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
        assert executor.submit(module.state).result(SECONDS_MAX) == (
            str(tmp_path),
            "blue",
            "/later",
            False,
        )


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
                call.result(SECONDS_MAX)
            assert isinstance(info.value.__cause__, ValueError)
        file.unlink()
        assert executor.submit(square, 3).result(SECONDS_MAX) == 9  # the next call tries again
        file.touch()
        crash, *waiting = [executor.submit(dies), *(executor.submit(square, n) for n in range(5))]
        assert isinstance(crash.exception(SECONDS_MAX), otp.TaskFailed)
        assert {type(call.exception(SECONDS_MAX)) for call in waiting} == {BrokenProcessPool}
        with pytest.raises(BrokenProcessPool):
            next(executor.map(square, range(10), chunksize=5))
        file.unlink()
        assert list(executor.map(square, range(3))) == [0, 1, 4]


@pytest.mark.long
def test_an_initializer_that_kills_its_process_fails_the_call(on_shared_node: Grow) -> None:
    node = on_shared_node(otp.Supervisor("root", [otp.task_pool(size=1, initializer=dies)]))
    with otp.Executor(node) as executor:
        assert isinstance(executor.submit(square, 2).exception(SECONDS_MAX), otp.TaskFailed)


@pytest.mark.parametrize(
    ("how", "reason"),
    [
        ("os._exit", "normal"),
        pytest.param("signal", "killed", marks=pytest.mark.long),
        pytest.param("sys.exit", "SystemExit: 3", marks=pytest.mark.long),
        pytest.param("BaseException", "KeyboardInterrupt", marks=pytest.mark.long),
    ],
)
def test_calls_fail_while_processes_exit_at_their_start(
    how: str, reason: str, tmp_path: Path
) -> None:
    (file := tmp_path / "down").touch()
    with otp.Executor(2, initializer=end_while, initargs=(str(file), how)) as executor:
        try:
            for call in [executor.submit(square, n) for n in range(6)]:
                with pytest.raises(BrokenProcessPool, match=f"startup.*{reason}"):
                    call.result(SECONDS_MAX)
        finally:
            file.unlink()
        assert executor.submit(square, 3).result(SECONDS_MAX) == 9


@pytest.mark.long
def test_one_kill_during_the_initializer_fails_no_call(gate: Gate) -> None:
    with otp.Executor(1, initializer=gate.wait) as executor:
        call = executor.submit(square, 3)
        psutil.Process(gate.arrived()[0]).kill()
        gate.arrived(2)
        gate.open()
        assert call.result(SECONDS_MAX) == 9


@pytest.mark.long
def test_a_kill_that_is_reported_before_its_connection_closes_counts_once(
    gate: Gate, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The mailroom can still hold the end of a connection that the process has never accepted."""
    monkeypatch.setattr(ClientLane, "readable", False)
    pause = gate.another("pause")
    with otp.Executor(1, initializer=gate.wait) as executor:
        call = executor.submit(square, 3)
        eventually(call.running)
        thread = executor._thread
        thread.run_soon(pause.wait)
        thread.run_soon(lambda: thread._read_reports(thread._control))
        pause.arrived()

        psutil.Process(gate.arrived()[0]).kill()
        gate.arrived(2)
        pause.open()
        gate.open()
        assert call.result(SECONDS_MAX) == 9


def test_cancelled_calls_are_done_and_never_run(on_shared_node: Grow, gate: Gate) -> None:
    node = on_shared_node(otp.Supervisor("root", [otp.task_pool(size=1)]))
    executor = otp.Executor(node)
    calls = [executor.submit(gate.wait) for _ in range(10)]
    (pid,) = gate.arrived()
    eventually(calls[1].running)  # it is on its way to the process
    executor.shutdown(wait=False, cancel_futures=True)
    done, left = futures.wait(calls, timeout=SECONDS_MAX, return_when=futures.FIRST_COMPLETED)
    assert len(done) + len(left) == 10
    cancelled = set(futures.as_completed(calls[2:], timeout=SECONDS_MAX))  # one runs, and one waits
    assert cancelled == set(calls[2:])
    assert all(call.cancelled() for call in cancelled)
    assert not calls[1].cancelled()
    gate.open()
    assert [call.result(SECONDS_MAX) for call in calls[:2]] == [pid, pid]
    executor.shutdown()
    assert gate.arrived() == [pid, pid]


@pytest.mark.long
def test_processes_are_replaced_after_some_calls(on_shared_node: Grow) -> None:
    pool = otp.task_pool(size=1, max_tasks_per_child=2)
    node = on_shared_node(otp.Supervisor("root", [pool]))
    with otp.Executor(node) as executor:
        pids = [executor.submit(os.getpid).result(SECONDS_MAX) for _ in range(6)]
        assert pids[0::2] == pids[1::2]
        assert len(set(pids)) == 3
        assert list(executor.map(square, range(20), chunksize=3)) == [n * n for n in range(20)]


@pytest.mark.long
def test_a_process_with_too_much_memory_is_replaced_after_its_call(on_shared_node: Grow) -> None:
    node = on_shared_node(otp.Supervisor("root", [otp.task_pool(size=1, memory_max="100M")]))
    with otp.Executor(node) as executor:
        first = executor.submit(os.getpid).result(SECONDS_MAX)
        assert executor.submit(os.getpid).result(SECONDS_MAX) == first
        assert executor.submit(keep, 120_000_000).result(SECONDS_MAX) == first
        assert executor.submit(os.getpid).result(SECONDS_MAX) != first


@pytest.mark.long
def test_a_worker_above_its_memory_max_leaves_its_pool_before_it_exits(
    on_shared_node: Grow, gate: Gate
) -> None:
    pool = msgspec.structs.replace(otp.task_pool(size=1), memory_max="100M", shutdown=SECONDS_MAX)
    node = on_shared_node(otp.Supervisor("root", [pool]))

    def is_stopping() -> bool:
        return ("root/pool/0", "stopping") in [(row.path, row.status) for row in node.processes()]

    with otp.Executor(node) as executor:
        large, next_ = executor.submit(keep_and_wait, 110_000_000, gate), executor.submit(os.getpid)
        gate.arrived()
        eventually(is_stopping, within=SECONDS_MAX)
        gate.open()
        assert large.result(SECONDS_MAX) != next_.result(SECONDS_MAX)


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
        assert pool.submit(log, "shop").result(SECONDS_MAX) == ["shop", "--fast"]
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
        pool.submit(log, "shop").result(SECONDS_MAX)
        assert len(caplog.records) == 4
        logging.getLogger("shop").setLevel(logging.NOTSET)


@pytest.mark.long
def test_a_killed_node_is_replaced_at_the_next_call(
    caplog: pytest.LogCaptureFixture, gate: Gate
) -> None:
    with otp.Executor(1) as executor:
        pid = executor.submit(os.getppid).result(
            SECONDS_MAX
        )  # the zygote, whose parent is the node
        stuck = executor.submit(gate.wait)
        gate.arrived()
        psutil.Process(pid).parent().kill()
        assert isinstance(stuck.exception(SECONDS_MAX), otp.OtpError)
        assert executor.submit(square, 3).result(SECONDS_MAX) == 9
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
    try:
        otp.Executor(1, initializer=share, initargs=(context.Queue(),)).submit(square, 1)
    except otp.StartError as error:
        print(error)
"""


def test_locks_and_queues_of_multiprocessing() -> None:
    done = subprocess.run(
        [sys.executable, "-c", LOCKS], capture_output=True, text=True, timeout=60, check=False
    )
    first, *errors, in_initargs = done.stdout.splitlines()
    assert (first, len(errors), done.stderr) == ("20", 4, "")
    assert "a queue from multiprocessing.Manager()" in in_initargs
    for error in errors:
        assert error.startswith("TypeError")
        assert "use a lock from multiprocessing.get_context('spawn')" in error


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


@pytest.mark.long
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


@pytest.mark.long
def test_an_executor_that_a_module_calls_at_its_top_starts_no_others(tmp_path):
    """Each worker imports the module again, to find the function."""
    (tmp_path / "shop.py").write_text(USED_AT_ITS_TOP)
    code = "import shop; print(shop.first.result(), shop.executor.submit(shop.connect).result())"
    done = run_python("-c", code, cwd=tmp_path)
    assert (done.stdout, done.stderr) == ("ready ready\n", "")
    assert len((tmp_path / "imports").read_text()) <= 3  # the program, its node, and one worker
    (tmp_path / "eager.py").write_text(f"{USED_AT_ITS_TOP}\nfirst.result()\n")
    done = run_python("-c", "import eager", cwd=tmp_path)
    assert "this module is being imported by a worker" in done.stderr


@pytest.mark.long
def test_a_call_that_takes_too_long_is_killed(tmp_path: Path) -> None:
    with otp.Executor(1, call_timeout=2, finalizer=(tmp_path / "end").touch) as executor:
        late, next_ = executor.submit(wait_for_ever), executor.submit(square, 3)
        with pytest.raises(otp.TaskFailed, match="a call took longer than `call_timeout`"):
            late.result()
        assert next_.result() == 9
        assert list(executor.map(square, range(100), chunksize=50)) == [n * n for n in range(100)]
        assert not (tmp_path / "end").exists()  # nothing runs after a kill
    assert (tmp_path / "end").exists()


@pytest.mark.long
def test_all_workers_can_be_killed(gate: Gate) -> None:
    executor = otp.Executor(1)
    calls = [executor.submit(gate.wait) for _ in range(3)]
    gate.arrived()
    executor.kill_workers()
    assert isinstance(calls[0].exception(SECONDS_MAX), otp.TaskFailed)
    assert not futures.wait(calls, SECONDS_MAX).not_done
    assert all(one.cancelled() or isinstance(one.exception(), otp.TaskFailed) for one in calls)
    with pytest.raises(RuntimeError):
        executor.submit(square, 1)


@pytest.mark.long
def test_after_its_run_directory_is_deleted_an_executor_starts_anew(gate: Gate) -> None:
    def delete() -> str:
        run_dir: str = executor._thread.run_dir
        shutil.rmtree(run_dir)
        return run_dir

    with otp.Executor(1) as executor:
        running = executor.submit(gate.wait)
        waiting = [executor.submit(square, n) for n in range(3)]
        (pid,) = gate.arrived()
        run_dir = delete()
        os.kill(pid, signal.SIGKILL)

        assert isinstance(running.exception(SECONDS_MAX), otp.TaskFailed)
        for call in waiting:
            with pytest.raises(BrokenProcessPool, match=f"{run_dir} was deleted"):
                call.result(SECONDS_MAX)
        assert executor.submit(square, 2).result(SECONDS_MAX) == 4

        delete()
        assert list(executor.map(square, [1, 2, 3], chunksize=2)) == [1, 4, 9]
        delete()
        assert list(executor.generate(range, 2)) == [0, 1]


AFTER_THE_EXIT = """
import atexit
import otp

@atexit.register
def late():
    try:
        otp.Executor(1).submit(abs, 1)
    except RuntimeError as error:
        print(error)

otp.Executor
"""


@pytest.mark.long
def test_a_call_at_the_exit_is_refused_in_the_words_of_the_standard_pool() -> None:
    done = run_python("-c", AFTER_THE_EXIT)
    assert done.stdout.startswith("cannot schedule new futures after interpreter shutdown")
