"""Uses of a pool, each of which returns what it has seen. The tests run this file as a program.

Its arguments are "otp" or "standard", a start method, and the name of a case.
"""

import gc
import itertools
import multiprocessing.pool
import os
import pickle
import queue
import random
import signal
import sys
import tempfile
import threading
import time
import warnings
import weakref
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import otp
from otp.pools.place import MEMORY_BYTES
from otp.pools.results import UNFINISHED_LARGE_MAX, UNFINISHED_MAX, UNREAD_MAX

SHARED, OURS = [], []
origin = "top level"


def shared(case):
    """Marks a case that must return the same with the standard pool."""
    SHARED.append(case.__name__)
    return case


def ours(case):
    """Marks a case that checks what only our pool does."""
    OURS.append(case.__name__)
    return case


def outcome(function, *arguments, **keywords):
    try:
        return function(*arguments, **keywords)
    except Exception as error:
        return type(error).__name__


def steps(results, count):
    return [outcome(next, results) for _ in range(count)]


def wait_until(condition):
    while not condition():  # the test limits the time of the whole program
        time.sleep(0.005)  # noqa: TID251 - `eventually` would import pytest in each worker


def work(item):
    if item == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    if isinstance(item, Path):
        item.touch()
    if item == "hang" or isinstance(item, Path):
        threading.Event().wait()
    if isinstance(item, type):
        raise item
    return item


def broken_input():
    yield from range(3)
    raise KeyError


class BrokenList(list):
    def __iter__(self):
        return broken_input()


class Box:
    pass


def get_origin():
    return origin


def set_origin(value):
    globals()["origin"] = value


def get_pid(_):
    return os.getpid()


@shared
def random_calls(new):
    draw, seen = random.Random(1), []
    with new(2) as pool:
        for _ in range(15):
            items = draw.choices([1, None, "a", b"b", [2.5], {3: ()}], k=draw.randrange(50))
            size = draw.choice([1, 2, 7, 100])
            seen.append(list(pool.imap(work, items, size)))
            seen.append(sorted(pool.imap_unordered(repr, iter(items), size)))
            items.insert(draw.randrange(50), draw.choice([0, KeyError]))
            seen.append(outcome(pool.map, work, items, draw.choice([None, size])))
            seen.append(outcome(pool.starmap, work, (iter([one]) for one in items), size))
            seen.append(steps(pool.imap(work, items), len(items) + 2))
        return seen, pool.apply(dict, [[(1, 2)]], {"function": 3})


@shared
def popular_private_names_show_the_progress(new):
    with new(1) as pool:
        results = pool.imap_unordered(work, range(100))
        wait_until(lambda: not pool._cache)
        stuck = pool.imap_unordered(work, [1, 2, "hang"])
        wait_until(lambda: stuck._index >= 2)
        pool.apply_async(work, [1])
        return results._index, stuck._index, len(pool._cache)


@shared
def a_subclass_keeps_its_own_list_of_jobs(new):
    class Recording(new):
        def __init__(self):
            super().__init__(1)
            self._jobs = [self.apply_async(abs, [-1])]

    with Recording() as pool:
        return [job.get() for job in pool._jobs]


@shared
def wrong_arguments(new):
    seen = [outcome(new, *each) for each in [(0,), ("2",), (1, 5), (1, None, (), 0)]]
    with new(1) as pool:
        seen += [outcome(pool.imap, abs, [], 0), outcome(pool.map, abs, 5), pool.map(abs, [], 0)]
        seen += [outcome(pickle.dumps, pool), outcome(pool.map_async, abs, broken_input())]
        for result in (
            pool.apply_async(abs, 5),
            pool.apply_async(work, [StopIteration]),
            pool.apply_async(work, [threading.Lock()]),
            pool.starmap_async(abs, [5]),
            pool.map_async(abs, BrokenList(range(4)), 1),
        ):
            seen += [outcome(result.get), result.successful()]
        for items in 5, broken_input(), [1, threading.Lock(), 2], [1, StopIteration, 2]:
            seen.append(steps(pool.imap(work, items), 5))
        seen.append(steps(pool.imap(work, broken_input(), 2), 5))
    return seen


@shared
def callbacks(new):
    seen, threads = [], set()

    def note(value):
        threads.add(threading.current_thread())
        seen.append(repr(value))

    with new(1) as pool:
        for items in [], [1], [1, 2, 3], [KeyError, OSError]:
            pool.map_async(work, items, 1, note, note).wait()
        for item in 1, KeyError:
            pool.apply_async(work, [item], {}, note, note)
        pool.apply_async(abs, [1], {}, lambda _: pool.apply_async(abs, [2], {}, note)).wait()
        pool.close()
        pool.join()
    return seen, len(threads), threading.current_thread() in threads


@shared
def workers_go_on_during_a_callback(new):
    gate = threading.Event()
    with new(1) as pool, tempfile.TemporaryDirectory() as folder:
        first = pool.apply_async(abs, [1], callback=lambda _: gate.wait())
        pool.map_async(os.mkdir, [f"{folder}/{number}" for number in range(30)], 1)
        wait_until(lambda: len(os.listdir(folder)) == 30)
        seen = first.ready(), outcome(first.successful), outcome(first.get, 0)
        gate.set()
        return seen, first.get()


@shared
def close_finishes_everything(new):
    pool = new(1)
    count = 4 * UNREAD_MAX
    begun, unread = pool.imap(abs, range(count)), pool.imap_unordered(abs, range(count))
    seen = [next(begun), outcome(pool.join)]
    pid = pool.apply_async(os.getpid)
    pool.close()
    seen += [outcome(method, abs, [1]) for method in (pool.map, pool.imap, pool.apply)]
    pool.join()
    pool.terminate()
    return seen, sum(begun), sum(unread), outcome(os.kill, pid.get(), 0), outcome(pool.__enter__)


@shared
def terminate_leaves_results_unfinished(new):
    seen = []
    with tempfile.TemporaryDirectory() as folder, new(1) as pool:
        pid, began = pool.apply(os.getpid), Path(folder, "began")
        running = pool.map_async(work, [began, "hang"], 2, seen.append, seen.append)
        waiting = pool.apply_async(abs, [1], {}, seen.append, seen.append)
        wait_until(began.exists)
    pool.join()
    return seen, running.ready(), outcome(waiting.get, 0), outcome(os.kill, pid, 0)


@shared
def a_callback_terminates(new):
    pool = new(1)
    value = pool.apply_async(abs, [-1], callback=lambda _: pool.terminate()).get()
    pool.join()
    return value


@shared
def the_input_waits_for_results(new):
    todo, seen = queue.SimpleQueue(), []
    with new(2) as pool:
        results = pool.imap_unordered(abs, iter(todo.get, 5))
        seen.append(outcome(results.next, 0.01))
        todo.put(0)
        for number in results:
            seen.append(number)
            todo.put(number + 1)
    return seen


@shared
def the_input_reuses_its_object(new):
    def rows():
        row = []
        for number in range(40):
            row[:] = [number]
            yield row

    with new(1) as pool:
        return list(pool.imap(sum, rows()))


@shared
def an_unread_imap_runs_to_its_end(new):
    with new(1) as pool, tempfile.TemporaryDirectory() as folder:
        pool.imap(os.mkdir, [f"{folder}/{number}" for number in range(2 * UNREAD_MAX)])
        wait_until(lambda: len(os.listdir(folder)) == 2 * UNREAD_MAX)


@shared
def workers_are_set_up_and_replaced(new):
    with new(1, set_origin, ["initializer"], 2) as pool:
        return len(set(pool.map(get_pid, range(12), 3))), pool.apply(get_origin)


@shared
def the_context_decides(new):
    seen = []
    for context in None, *map(multiprocessing.get_context, ["fork", "spawn"]):
        set_origin("before")
        with new(1, context=context) as pool:
            set_origin("after")
            seen.append(pool.apply(get_origin))
    return seen


@ours
def threads_share_a_pool_and_an_iterator(new):
    with new(2) as pool, ThreadPoolExecutor(3) as threads:
        lists = list(threads.map(pool.map, [str] * 9, map(range, range(9))))
        results = pool.imap(abs, range(300))
        assert lists == [list("012345678"[:count]) for count in range(9)]
        assert sorted(threads.map(next, [results] * 300)) == list(range(300))


@shared
def items_and_results_are_freed(new):
    with new(1) as pool:
        boxes = [Box(), Box(), Box()]
        boxes += [*pool.map(work, boxes, 2), *pool.imap(work, boxes), pool.apply(work, boxes[:1])]
        alive = weakref.WeakSet(boxes)
        del boxes
        wait_until(lambda: gc.collect() >= 0 and not alive)


@ours
def a_crash_costs_one_item(new):
    with new(2) as pool:
        for size in 1, 3:
            assert steps(pool.imap(work, [1, "crash", 2], size), 3) == [1, "TaskFailed", 2]
            results = pool.imap_unordered(work, [1, "crash", 2], size)
            assert set(steps(results, 3)) == {1, "TaskFailed", 2}
            errors = []
            pool.map_async(work, [1, "crash", 2], size, None, errors.append).wait()
            assert [error.task for error in errors] == ["work('crash')"]
        assert outcome(pool.apply, sys.exit, [1]) == "TaskFailed"
        assert pool.map(abs, [-1]) == [1]


@ours
def a_timeout_costs_one_item(new):
    with new(1, call_timeout=1) as pool:
        assert steps(pool.imap(work, [1, "hang", 2], 3), 3) == [1, "TaskFailed", 2]


@ours
def chunks_lose_no_items(new):
    with new(1) as pool:
        assert outcome(pool.map, work, [1, StopIteration, 2], 3) == "RuntimeError"
        assert steps(pool.imap(work, [1, StopIteration, 2], 3), 3) == [1, "RuntimeError", 2]
        assert outcome(pool.map, abs, [1], 0) == "ValueError"


@ours
def an_endless_input_waits_for_the_reader_and_the_workers(new):
    with new(1) as pool:
        numbers, has_read = itertools.count(), threading.Event()
        results = pool.imap(abs, (number for number in numbers if has_read.wait()))
        assert outcome(results.next, 0) == "TimeoutError"
        has_read.set()
        for _ in range(UNREAD_MAX):  # each gives the input a turn
            pool.apply(int)
        assert next(numbers) <= UNREAD_MAX + UNFINISHED_MAX
        assert len(list(itertools.islice(results, 4 * UNREAD_MAX))) == 4 * UNREAD_MAX

    with new(1) as pool:
        pool.apply_async(work, ["hang"])
        others = itertools.count()
        assert outcome(pool.imap(abs, others).next, 0.1) == "TimeoutError"
        assert next(others) <= UNFINISHED_MAX

        large = itertools.count()
        assert outcome(pool.imap(len, (bytes(2**20) for _ in large)).next, 0.1) == "TimeoutError"
        assert next(large) <= UNFINISHED_LARGE_MAX


@ours
def workers_keep_no_files_of_large_results(new):
    with new(1) as pool:
        counts = set()
        for _ in range(3):
            pool.map(bytes, [16 * MEMORY_BYTES, 1], 2)
            counts.add(pool.apply(Path("/proc/self/maps").read_text).count("(deleted)"))
        assert len(counts) == 1


@shared
def an_ended_pool_is_quiet_when_python_clears_the_modules(new):
    with new(1) as pool:
        globals()["kept"] = pool
        sys.kept = list(sys.modules.values())  # as PyTorch keeps them


@ours
def reading_after_terminate_raises(new):
    with new(1) as pool:
        result = pool.apply_async(work, ["hang"])
        waiting, blocked = pool.imap(abs, [1]), pool.imap(abs, iter(queue.Queue().get, None))
    assert {outcome(result.get), *steps(waiting, 2), *steps(blocked, 2)} == {"RuntimeError"}


@ours
def a_failing_initializer_fails_the_calls(new):
    with new(1, work, [KeyError]) as pool:
        assert outcome(pool.map, abs, range(9)) == "BrokenProcessPool"
        assert outcome(next, pool.imap(abs, [1])) == "BrokenProcessPool"


@ours
def a_failing_callback_fails_no_call(new):
    with new(1) as pool:
        assert [pool.apply_async(abs, [1], callback=sys.exit).get() for _ in range(2)] == [1, 1]


@ours
def results_keep_a_dropped_pool_until_they_are_done(new):
    with warnings.catch_warnings(record=True, action="always") as caught:
        [pid] = set(new(1).imap(get_pid, range(100)))
        wait_until(lambda: outcome(os.kill, pid, 0))
    assert ResourceWarning in [warning.category for warning in caught]


@ours
def a_signal_handler_terminates_during_a_submit(new):
    with new(1) as pool:
        signal.signal(signal.SIGUSR1, lambda *_: (pool.terminate(), pool.join()))
        dispatcher = pool._pool_jobs.engine._dispatcher
        add = dispatcher.add  # it runs under the engine's lock
        dispatcher.add = lambda calls: (signal.raise_signal(signal.SIGUSR1), add(calls))
        assert outcome(pool.apply, work, ["hang"]) == "RuntimeError"


@ours
def a_forked_child_leaves_the_pool_alone(new):
    with new(1) as pool:
        if (pid := os.fork()) == 0:
            pool.terminate()
            os._exit(outcome(pool.apply, int) != "ValueError")
        assert os.waitpid(pid, 0)[1] == 0
        assert pool.apply(int) == 0


@ours
def fork_overrides_the_start_method(new):
    set_origin("below the guard")
    for fork, expected in (True, "below the guard"), (False, "top level"):
        with new(1, fork=fork) as pool:
            assert pool.apply(get_origin) == expected


@ours
def threads_have_their_own_pools(new):
    def total(count):
        with new(1) as pool:
            return sum(pool.imap(abs, range(count)))

    with ThreadPoolExecutor(2) as threads:
        assert list(threads.map(total, [3, 4])) == [3, 6]


@shared
def the_pool_serves_threads_until_the_exit(new):
    def late():
        threading.main_thread().join()
        print(pool.map(abs, [-1]))

    pool = new(2)
    pool.apply_async(work, ["hang"])
    warnings.simplefilter("ignore", ResourceWarning)
    threading.Thread(target=late).start()


if __name__ == "__main__":
    kind, method, name = sys.argv[1:]
    warnings.filterwarnings("ignore", ".*multi-threaded", DeprecationWarning)
    multiprocessing.set_start_method(method)
    print(globals()[name](otp.ProcessPool if kind == "otp" else multiprocessing.pool.Pool))
