"""`Executor.generate` never looks complete when it is not, and never deadlocks a shutdown."""

from __future__ import annotations

import http.client
import os
import queue
import signal
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import otp
from otp.tasks import open_streams
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX, is_under_gevent, run_python
from tests.otp.tasks.functions import (
    NoProblems,
    RaisesWhenLoaded,
    RaisesWhenPickled,
    blocks,
    leaves_a_fork,
    rows,
    rows_around,
    rows_then,
    throw,
    yields_new,
)

ENDLESS = 10**12
MORE_THAN_FITS = 20_000
TRANSPORT_ERRORS = [
    ConnectionResetError,
    BrokenPipeError,
    BlockingIOError,
    EOFError,
    http.client.RemoteDisconnected,
    NoProblems,
]


@pytest.fixture
def on_pool(on_shared_node):
    node = on_shared_node(otp.Supervisor("root", [otp.task_pool(size=1)]))
    with otp.Executor(node) as executor:
        yield executor


@pytest.fixture
def impatient(monkeypatch):
    """The process of pytest has other threads, which might take over an iterator."""
    monkeypatch.setattr(open_streams, "UNREAD_SECONDS_MAX", 0.1)
    of_pytest = {*threading.enumerate()}
    other_threads = open_streams._other_threads
    monkeypatch.setattr(open_streams, "_other_threads", lambda: other_threads() - of_pytest)


def after_some_checks(monkeypatch):
    """Returns an event that is set when a shutdown has looked at its streams five times."""
    checks = []
    event = threading.Event()
    other_threads = open_streams._other_threads

    def count():
        checks.append(None)
        if len(checks) == 5:
            event.set()
        return other_threads()

    monkeypatch.setattr(open_streams, "_other_threads", count)
    return event


def test_errors_of_user_code_are_not_taken_for_the_end(on_pool):
    for kind in TRANSPORT_ERRORS:
        results = on_pool.generate(rows_then, 2, kind)
        assert [next(results), next(results)] == [0, 1]
        with pytest.raises(kind):
            next(results)

        for value in (RaisesWhenPickled, RaisesWhenLoaded):
            with pytest.raises(kind):
                list(on_pool.generate(yields_new, value, kind))


def test_an_exception_that_is_false_is_raised(on_pool):
    with pytest.raises(NoProblems):
        on_pool.submit(throw, NoProblems).result()
    for chunksize in (1, 2):
        with pytest.raises(NoProblems):
            list(on_pool.map(throw, [NoProblems], chunksize=chunksize))

    with pytest.raises(NoProblems):
        on_pool.submit(abs, RaisesWhenPickled(NoProblems)).result()
    with pytest.raises(NoProblems):
        list(on_pool.map(abs, [RaisesWhenLoaded(NoProblems)], chunksize=2))


def test_a_crash_inside_a_result_is_task_failed(on_pool):
    results = on_pool.generate(blocks)
    worker = next(results)
    next(results)

    os.kill(worker, signal.SIGKILL)

    with pytest.raises(otp.TaskFailed, match="killed"):
        list(results)


def test_a_shutdown_stops_a_generator_that_nobody_reads(on_pool, impatient):
    results = on_pool.generate(rows, ENDLESS)
    seen = [next(results)]
    behind = on_pool.submit(abs, -1)

    on_pool.shutdown()

    assert behind.result(0) == 1
    with pytest.raises(RuntimeError, match="results of rows are incomplete"):
        seen.extend(results)
    assert len(seen) > 10
    assert seen == list(range(len(seen)))


@pytest.mark.long
def test_a_slow_generator_ends_by_itself_and_stays_readable(on_pool, impatient, gate, monkeypatch):
    checked = after_some_checks(monkeypatch)
    results = on_pool.generate(rows_around, gate, 1, 5)
    assert next(results) == 0

    with gate.on_arrival(lambda: checked.wait(SECONDS_MAX) and gate.open()):
        on_pool.shutdown()

    assert list(results) == [1, 2, 3, 4]


@pytest.mark.long
def test_a_thread_that_reads_slowly_gets_everything(on_pool, impatient, monkeypatch):
    checked = after_some_checks(monkeypatch)
    results = on_pool.generate(rows, MORE_THAN_FITS)
    has_begun = threading.Event()

    def read():
        first = next(results)
        has_begun.set()
        checked.wait(SECONDS_MAX)
        return [first, *results]

    with ThreadPoolExecutor(1) as threads:
        reader = threads.submit(read)
        has_begun.wait(SECONDS_MAX)
        on_pool.shutdown()

    assert reader.result() == list(range(MORE_THAN_FITS))


@pytest.mark.long
def test_a_thread_can_take_over_during_the_shutdown(on_pool, impatient, monkeypatch):
    checked = after_some_checks(monkeypatch)
    results = on_pool.generate(rows, MORE_THAN_FITS)
    next(results)

    with ThreadPoolExecutor(1) as threads:
        reader = threads.submit(lambda: checked.wait(SECONDS_MAX) and list(results))
        on_pool.shutdown()

    assert reader.result() == list(range(1, MORE_THAN_FITS))


@pytest.mark.long
def test_another_running_call_may_still_wake_a_reader(gate):
    with otp.Executor(2) as executor:
        results = executor.generate(rows, MORE_THAN_FITS)
        next(results)
        thread = executor._thread.thread
        assert not open_streams._can_go_on(thread)

        executor.submit(gate.wait)
        gate.arrived()
        assert open_streams._can_go_on(thread)

        gate.open()
        results.close()


@pytest.mark.long
def test_a_greenlet_can_take_over_during_the_shutdown(on_pool, impatient, monkeypatch):
    if not is_under_gevent():
        pytest.skip("greenlets run during a shutdown only after gevent's patches")
    import gevent

    checked = after_some_checks(monkeypatch)
    results = on_pool.generate(rows, MORE_THAN_FITS)
    next(results)

    reader = gevent.spawn(lambda: checked.wait(SECONDS_MAX) and list(results))
    on_pool.shutdown()

    assert reader.get() == list(range(1, MORE_THAN_FITS))


@pytest.mark.long
def test_an_idle_thread_of_a_pool_is_no_reader(on_pool, impatient):
    if is_under_gevent():
        pytest.skip("the stack of a greenlet cannot be seen")
    results = on_pool.generate(rows, ENDLESS)
    with ThreadPoolExecutor(1) as threads:
        assert threads.submit(next, results).result() == 0
        on_pool.shutdown()

    with pytest.raises(RuntimeError, match="incomplete"):
        list(results)


@pytest.mark.long
def test_a_reader_may_wait_for_a_slow_daemon_thread(on_pool, impatient, monkeypatch):
    checked = after_some_checks(monkeypatch)
    results = on_pool.generate(rows, 1_000)
    ahead = queue.Queue(1)
    seen = []

    def consume():
        checked.wait(SECONDS_MAX)
        seen.extend(ahead.get(timeout=SECONDS_MAX) for _ in range(1_000))

    consumer = threading.Thread(target=consume, daemon=True)
    consumer.start()
    threading.Thread(target=lambda: [*map(ahead.put, results)], daemon=True).start()
    eventually(ahead.full)

    on_pool.shutdown()

    consumer.join()
    assert seen == list(range(1_000))


def test_a_first_read_after_the_shutdown_is_refused(on_pool):
    before = on_pool.generate(rows, 1)
    on_pool.shutdown()

    for results in (before, on_pool.generate(rows, 1)):
        with pytest.raises(RuntimeError, match=r"^cannot schedule new futures after shutdown"):
            next(results)


@pytest.mark.long
def test_a_default_timeout_of_sockets_does_not_limit_a_generator(on_pool, gate):
    results = on_pool.generate(rows_around, gate, 0, 2)
    socket.setdefaulttimeout(0.001)
    try:
        with gate.on_arrival(gate.open):
            assert list(results) == [0, 1]
    finally:
        socket.setdefaulttimeout(None)


@pytest.mark.long
def test_a_process_that_the_generator_has_forked_does_not_hold_the_end_back(on_pool):
    results = on_pool.generate(leaves_a_fork)
    child = next(results)
    try:
        assert list(results) == []
    finally:
        os.kill(child, signal.SIGKILL)


PROGRAM = """
import os, queue, sys, threading
import otp
from otp.tasks import open_streams

def rows():
    yield from range(10**12)

def load(results):
    for row in results:
        raise ValueError("bad row")

if "gevent" in sys.modules:  # any greenlet might take over, so the shutdown would wait
    open_streams.UNREAD_SECONDS_MAX = 0.1
executor = otp.Executor(1)
"""
ENDINGS = {
    "an error in the block": "with executor:\n    load(executor.generate(rows))",
    "the end of the script": "results = executor.generate(rows)\nnext(results)",
    "no waiting": "results = executor.generate(rows)\nnext(results)\nexecutor.shutdown(False)",
    "a reader that has ended": """
results = executor.generate(rows)
reader = threading.Thread(target=next, args=[results])
reader.start()
reader.join()
executor.shutdown()""",
    "a daemon thread that has stopped reading": """
open_streams.UNREAD_SECONDS_MAX = 0.1
results, has_read = executor.generate(rows), threading.Event()
def read():
    next(results), has_read.set(), threading.Event().wait()
threading.Thread(target=read, daemon=True).start()
has_read.wait()""",
    "a reader that fills a queue which nobody empties": """
open_streams.UNREAD_SECONDS_MAX = 0.1
results, ahead = executor.generate(rows), queue.Queue(1)
threading.Thread(target=lambda: [*map(ahead.put, results)], daemon=True).start()
ahead.get()
executor.shutdown()""",
    "a call of another executor": """
open_streams.UNREAD_SECONDS_MAX = 0.1
with otp.Executor(1) as other, executor:
    results = executor.generate(rows)
    other.submit(abs, next(results)).result()""",
    "a fork that has a copy of the connection": """
results = executor.generate(rows)
next(results)
if (child := os.fork()) == 0:
    threading.Event().wait(60), os._exit(0)
results.close()
executor.shutdown()
os.kill(child, 9)""",
}


@pytest.mark.long
@pytest.mark.parametrize("ending", ENDINGS)
def test_a_program_ends_after(ending):
    if ("queue" in ending or "daemon" in ending) and is_under_gevent():
        pytest.skip("the stack of a greenlet cannot be seen")

    done = run_python("-W", "ignore::DeprecationWarning", "-c", PROGRAM + ENDINGS[ending])

    if "load" in ENDINGS[ending]:
        assert done.stderr.endswith("ValueError: bad row\n")
    else:
        assert (done.returncode, done.stderr) == (0, "")
