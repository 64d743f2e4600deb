"""What the two pools promise on every system. `test_everywhere` runs this file with a case's name.

It imports nothing else of the tests, so that it also runs on macOS and Windows.
"""

import asyncio
import multiprocessing.pool
import os
import signal
import sys
import threading
import time
import warnings
from concurrent import futures
from concurrent.futures.process import BrokenProcessPool
from contextlib import suppress
from functools import partial
from pathlib import Path
from unittest import mock

import otp
from otp.pools import engine, held_locks

CASES, OUTSIDE_LINUX = [], []
origin = "top level"


def case(function):
    CASES.append(function.__name__)
    return function


def outside_linux(function):
    """Marks a case that holds only on other systems."""
    OUTSIDE_LINUX.append(function.__name__)
    return function


def new_pool(*arguments, **options):
    return otp.ProcessPool(*arguments, **{"fork": False, **options})


def outcome(function, *arguments, **keywords):
    try:
        return function(*arguments, **keywords)
    except Exception as error:
        return type(error).__name__


def wait_until(condition):
    while not condition():  # the test limits the time of the whole program
        time.sleep(0.01)  # noqa: TID251 - `eventually` would import pytest in each worker


class OrderError(Exception):
    """Its constructor does not take its `args`, which hangs `multiprocessing.Pool`."""

    def __init__(self, number, text):
        super().__init__(f"order {number}: {text}")
        self.number = number


def work(item):
    if item == "crash":  # without any cleanup; on Windows, every signal but Ctrl-C kills
        os.kill(os.getpid(), getattr(signal, "SIGKILL", signal.SIGTERM))
    if item == "hang":
        Path("hangs").touch()
        threading.Event().wait()
    if item == "raise":
        raise OrderError(7, "no stock")
    return threading.Lock() if item == "lock" else item


def pid_of(_):
    return os.getpid()


def nap(seconds):
    time.sleep(seconds)  # noqa: TID251 - the duration is the subject
    return seconds


def set_origin(value):
    globals()["origin"] = value


def get_origin():
    return origin


def note(name):
    with open(name, "a") as file:
        file.write("x")


def take_device():
    """Only two workers ever get past this."""
    for name in "ab":
        if outcome(os.mkdir, name) is None:
            return
    Path("waits").touch()
    threading.Event().wait()


def crash_once():
    if outcome(os.mkdir, "crashed") is None:
        work("crash")


async def double(number):
    return await asyncio.to_thread(lambda: 2 * number)


@case
def they_are_instances_of_the_standard_classes():
    with otp.ProcessPoolExecutor(1) as executor, new_pool(1) as pool:
        assert isinstance(executor, futures.ProcessPoolExecutor)
        assert isinstance(pool, multiprocessing.pool.Pool)
        assert not isinstance(executor, futures.ThreadPoolExecutor)
        assert not isinstance(pool, multiprocessing.pool.ThreadPool)


@case
def a_crash_costs_one_call():
    items = [1, "crash", 2, "raise", "lock", 3]
    expected = [1, "TaskFailed", 2, "OrderError", "TypeError", 3]
    with otp.ProcessPoolExecutor(2) as executor, new_pool(2) as pool:
        calls = [executor.submit(work, item) for item in items]
        assert [outcome(call.result) for call in calls] == expected
        results = pool.imap(work, items)
        assert [outcome(next, results) for _ in items] == expected

        crash, error = calls[1].exception(), calls[3].exception()
        assert isinstance(crash, BrokenProcessPool)
        assert isinstance(crash, otp.TaskFailed)
        assert crash.task == "work('crash')"
        assert error.number == 7
        assert "in work" in str(error.__cause__)
        assert executor.submit(os._exit, 3).exception().reason.text == "exit code 3"
        assert "disk is full" in str(executor.submit(sys.exit, "disk is full").exception())
        assert outcome(pool.apply, sys.exit, [1]) == "TaskFailed"
        assert outcome(executor.submit(work, threading.Lock()).result) == "TypeError"
        assert pool.map(abs, [-1]) == list(executor.map(abs, [-1])) == [1]


@case
def each_item_has_its_own_time_limit():
    with (
        otp.ProcessPoolExecutor(1, call_timeout=3) as executor,
        new_pool(1, call_timeout=3) as pool,
    ):
        late, chunk = executor.submit(work, "hang"), pool.map_async(nap, [0.1] * 35, 35)
        assert "call_timeout" in str(late.exception())
        assert chunk.get() == list(executor.map(nap, [0.1] * 35, chunksize=35)) == [0.1] * 35
        assert executor.submit(work, 1).result() == 1


@case
def map_keeps_the_order_and_reads_only_its_buffer():
    with otp.ProcessPoolExecutor(2) as executor:
        for size in 1, 7:
            found = executor.map(pow, range(50), [2] * 60, chunksize=size)
            assert list(found) == [number**2 for number in range(50)]
        results = executor.map(work, [1, "raise", 2])
        assert [outcome(next, results) for _ in "abc"] == [1, "OrderError", "StopIteration"]
        numbers = iter(range(1000))
        assert next(executor.map(abs, numbers, buffersize=3)) == 0
        assert next(numbers) == 3

        assert outcome(next, executor.map(work, ["hang"], timeout=0.01)) == "TimeoutError"
        executor.kill_workers()
    assert outcome(executor.submit, abs, 1) == outcome(executor.map, abs, [1]) == "RuntimeError"


@case
def workers_are_set_up_replaced_and_finalized():
    options = {"max_tasks_per_child": 2, "finalizer": partial(note, "ends"), "preload": ["wave"]}
    with otp.ProcessPoolExecutor(1, None, set_origin, ("initializer",), **options) as executor:
        assert len(set(executor.map(pid_of, range(4)))) == 2
        assert executor.submit(get_origin).result() == "initializer"
        assert executor.submit(os.getenv, "OTP_REPLICA").result() == "0"
        assert executor.submit(eval, "'wave' in __import__('sys').modules").result()
    assert Path("ends").read_text() == "xxxx"


@case
def a_failing_initializer_fails_the_calls_until_it_works():
    with otp.ProcessPoolExecutor(1, initializer=os.listdir, initargs=("ready",)) as executor:
        error = executor.submit(abs, 1).exception()
        assert (type(error), type(error.__cause__)) == (BrokenProcessPool, FileNotFoundError)
        Path("ready").mkdir()
        assert executor.submit(abs, 1).result() == 1
    with new_pool(1, work, ["crash"]) as pool:
        assert outcome(pool.apply, int) == "BrokenProcessPool"
    with new_pool(1, crash_once) as pool:
        assert pool.apply(int) == 0


@case
def a_successor_that_waits_in_its_initializer_holds_nothing_up():
    engine.INITIALIZER_SECONDS_MAX = 0.2
    with otp.ProcessPoolExecutor(2, initializer=take_device) as executor:
        wait_until(lambda: len(set(executor.map(pid_of, range(20)))) == 2)
        assert outcome(executor.submit(work, "crash").result) == "TaskFailed"
        wait_until(Path("waits").exists)
        assert list(executor.map(abs, range(9))) == list(range(9))


@case
def calls_can_be_killed_and_cancelled():
    with otp.ProcessPoolExecutor(1) as executor:
        running = executor.submit(work, "hang")
        wait_until(Path("hangs").exists)
        executor.kill(running)
        assert outcome(running.result) == "TaskFailed"

        Path("hangs").unlink()
        calls = [executor.submit(work, "hang") for _ in range(9)]
        wait_until(Path("hangs").exists)
        executor.kill_workers()
        assert not futures.wait(calls).not_done
        assert (outcome(calls[0].result), calls[-1].cancelled()) == ("TaskFailed", True)


@case
def asyncio_works_on_both_sides():
    async def main():
        return await asyncio.get_running_loop().run_in_executor(executor, double, 21)

    with otp.ProcessPoolExecutor(1) as executor:
        assert asyncio.run(main()) == 42


@case
def a_submit_that_was_set_on_the_object_sees_each_chunk():
    with otp.ProcessPoolExecutor(1) as executor:
        seen, submit = [], executor.submit
        executor.submit = lambda *call: seen.append(1) or submit(*call)
        assert list(executor.map(abs, range(6), chunksize=2)) == list(range(6))
    assert len(seen) == 3


@case
def wrong_arguments_raise_at_once():
    for options, error in [
        ({"max_workers": 0}, "ValueError"),
        ({"max_workers": "2"}, "TypeError"),
        ({"max_tasks_per_child": 0}, "ValueError"),
        ({"initializer": 5}, "TypeError"),
        ({"preload": "wave"}, "TypeError"),
    ]:
        assert outcome(otp.ProcessPoolExecutor, **options) == error, options


@case
def the_standard_names_may_be_mocked():
    kinds = otp.ProcessPoolExecutor, otp.ProcessPool
    with (
        mock.patch("concurrent.futures.ProcessPoolExecutor"),
        mock.patch("multiprocessing.pool.Pool"),
        kinds[0](1) as executor,
        kinds[1](1, fork=False) as pool,
    ):
        assert executor.submit(int).result() == pool.apply(int) == 0


@case
def a_thread_cannot_submit_after_the_programs_end():
    def late():
        threading.main_thread().join()
        assert outcome(executor.submit, int) == "RuntimeError"

    executor = otp.ProcessPoolExecutor(1)
    threading.Thread(target=late).start()


@case
def sigchld_may_be_ignored():
    if hasattr(signal, "SIGCHLD"):
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    with otp.ProcessPoolExecutor(1) as executor:
        assert outcome(executor.submit(work, "crash").result) == "TaskFailed"
        assert executor.submit(int).result() == 0


@case
def the_exit_of_a_forked_child_spares_the_workers():
    if "fork" not in multiprocessing.get_all_start_methods():
        return
    warnings.filterwarnings("ignore", ".*multi-threaded", DeprecationWarning)
    with otp.ProcessPoolExecutor(1) as executor:
        call = executor.submit(wait_until, Path("forked").exists)
        wait_until(call.running)
        child = multiprocessing.get_context("fork").Process()
        child.start()
        child.join()
        Path("forked").touch()
        assert call.result() is None


@case
def a_successor_of_an_idle_worker_does_not_hold_up_the_shutdown():
    os.mkdir("a")
    engine.INITIALIZER_SECONDS_MAX = 0.2
    with otp.ProcessPoolExecutor(1, initializer=take_device) as executor:
        executor.submit(int).result()
        (worker,) = multiprocessing.active_children()
        worker.kill()
        wait_until(lambda: not worker.is_alive())
        call = executor.submit(int)
        wait_until(Path("waits").exists)
        executor.shutdown(cancel_futures=True)
    assert call.cancelled()


@case
def a_crash_in_a_chunk_fails_one_item():
    with new_pool(1) as pool:
        results = pool.imap(work, [1, "crash", 2, 3], 2)
        assert [outcome(next, results) for _ in range(4)] == [1, "TaskFailed", 2, 3]


@case
def a_crash_spares_the_answers_that_the_program_has_not_read():
    items = [*range(300), "crash", 1]
    with otp.ProcessPoolExecutor(1) as executor:
        calls = [executor.submit(work, item) for item in items]
        assert [outcome(call.result) for call in calls] == [*range(300), "TaskFailed", 1]


@case
def a_lock_that_a_dead_worker_held_does_not_hang_the_exit():
    held_locks.HELD_SECONDS_MAX = engine.KILL_DELAY_SECONDS = 0.1
    held_locks.say = (notices := []).append
    lock = multiprocessing.Lock()
    with otp.ProcessPoolExecutor(1, None, set_origin, (lock,), finalizer=take_lock) as executor:
        assert outcome(executor.submit(take_lock, "crash").result) == "TaskFailed"
        assert executor.submit(int).result() == 0
    assert notices == [held_locks.NOTICE]


def take_lock(item=None):
    globals()["origin"].acquire()
    work(item)


@outside_linux
def what_needs_linux_names_the_alternative():
    def refusal(function, *arguments, **options):
        try:
            function(*arguments, **options)
        except otp.StartError as error:
            return str(error)
        return ""

    if "fork" not in multiprocessing.get_all_start_methods():
        for kind in otp.ProcessPool, otp.ProcessPoolExecutor:
            assert "pass fork=False" in refusal(kind, 1, fork=True)
    assert "guard" in refusal(otp.ProcessPoolExecutor, run_script=False)
    assert "return a list" in refusal(otp.ProcessPoolExecutor().generate, range, 3)


@case
def a_worker_that_dies_while_idle_costs_no_call():
    with new_pool(1) as pool:
        assert pool.apply(int) == 0
        (worker,) = multiprocessing.active_children()
        worker.kill()
        wait_until(lambda: not worker.is_alive())
        assert pool.apply(int) == 0


@case
def the_program_may_reap_a_worker_itself():
    if sys.platform == "win32":
        return
    with otp.ProcessPoolExecutor(1, fork=False) as executor:
        pid = executor.submit(os.getpid).result()
        os.kill(pid, signal.SIGTERM)
        with suppress(ChildProcessError):  # the pool was faster
            os.waitpid(pid, 0)
        assert executor.submit(os.getpid).result() != pid


@case
def shared_objects_go_in_initargs():
    counter = multiprocessing.Value("i", 5)
    with otp.ProcessPool(1, set_origin, [counter]) as pool:
        assert pool.apply(read_counter) == 5


def read_counter():
    return origin.value


# The test judges the ends of these programs from outside.


def exit_with_open_pools():
    globals()["pool"] = pool = new_pool(1)
    pool.apply_async(work, ["hang"])
    executor = otp.ProcessPoolExecutor(1, max_tasks_per_child=1)
    for item in ("crash", 1):
        executor.submit(work, item)
    for _ in "ab":
        executor.submit(note, "ends")


def hang_in_a_block():
    with otp.ProcessPoolExecutor(2) as executor, new_pool(1) as pool:
        pool.apply(int)  # on Windows, a worker that is still starting would print a traceback
        hang(executor)


def hang_without_a_block():
    hang(otp.ProcessPoolExecutor(2))


def hang(executor):
    executor.submit(work, "hang")
    wait_until(lambda: Path("hangs").exists() and executor.submit(int).result() == 0)
    print("hangs", flush=True)
    wait_until(bool)  # not on the call: Ctrl-C inside a future can leave its lock held


if __name__ == "__main__":
    globals()[sys.argv[1]]()
