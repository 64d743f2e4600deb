"""`otp.Executor` behaves like ProcessPoolExecutor, and survives crashes."""

from __future__ import annotations

import asyncio
import itertools
import os
import pickle
import random
import subprocess
import sys
import threading
import weakref
from collections.abc import Iterator
from concurrent.futures.process import BrokenProcessPool
from functools import partial
from pathlib import Path

import msgspec
import pytest

import otp
import otp.aio
from otp.core.node_files import run_marker
from otp.testing import Start, eventually
from tests.otp.programs import SECONDS_MAX
from tests.otp.tasks.functions import (
    Declined,
    Exits,
    ExitsWhenPickled,
    Needs,
    NoEntry,
    Old,
    Plain,
    Sum,
    Unloadable,
    chain,
    collect,
    colour,
    make,
    note,
    rows,
    set_colour,
    throw,
    warn,
)
from tests.support.gate import Gate
from tests.system.messages.task_workers import dies, fails, note_and, odd, square


@pytest.fixture(scope="module")
def executor() -> Iterator[otp.Executor]:
    with otp.Executor(2) as executor:
        yield executor


@pytest.mark.long
def test_results_come_in_the_order_of_the_items(executor: otp.Executor) -> None:
    assert list(executor.map(square, range(100))) == [n * n for n in range(100)]
    assert executor.submit(int, "ff", base=16).result() == 255
    assert executor.submit(lambda: 2 * os.getpid()).result() != 2 * os.getpid()


def test_exceptions_are_those_of_the_function(executor: otp.Executor) -> None:
    with pytest.raises(ValueError) as info:
        executor.submit(fails, "no").result()
    assert str(info.value) == "no"
    assert "in fails\n" in info.value.__notes__[0]
    assert isinstance(executor.submit(odd).exception(), TypeError)  # the result is a lock
    assert isinstance(executor.submit(square, threading.Lock()).exception(), TypeError)


def test_causes_and_groups_of_exceptions_arrive(executor: otp.Executor) -> None:
    error = executor.submit(chain, "a").exception()
    assert isinstance(error, ValueError) and error.__cause__ is error.__context__
    first, second = error.__cause__.exceptions
    assert (type(first), str(first), first.line) == (Needs, "a:7", 7)
    assert isinstance(second.exceptions[0], KeyError)


def test_exceptions_keep_their_text_and_fields(executor: otp.Executor) -> None:
    assert executor.submit(throw, Declined, 700).exception(SECONDS_MAX) == Declined(700)
    error = executor.submit(throw, NoEntry, "a").exception(SECONDS_MAX)
    assert isinstance(error, NoEntry)
    assert (str(error), error.key) == ("no entry a", "a")


def test_no_code_of_the_program_ends_the_thread_of_the_executor(
    executor: otp.Executor, gate: Gate
) -> None:
    running = [executor.submit(gate.wait) for _ in range(4)]
    running[0].add_done_callback(lambda _: sys.exit(1))
    executor.submit(square, 2).set_result(0)  # while it waits
    gate.open()
    with pytest.raises(RuntimeError, match="pickling the arguments raised SystemExit"):
        next(executor.map(square, [ExitsWhenPickled()], timeout=SECONDS_MAX))
    assert all(call.result(SECONDS_MAX) for call in running)
    assert executor.submit(square, 3).result(SECONDS_MAX) == 9


def test_a_future_that_the_program_settles_itself_stops_no_other_call(
    executor: otp.Executor, gate: Gate
) -> None:
    future = executor.submit(gate.wait)
    gate.arrived()
    future.set_result(7)
    gate.open()
    assert [executor.submit(square, n).result(SECONDS_MAX) for n in range(5)] == [0, 1, 4, 9, 16]


def test_it_uses_the_cpus_of_the_standard_pool(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "process_cpu_count", lambda: 3, raising=False)
    assert otp.Executor()._max_workers == 3


def test_no_call_sees_the_state_of_another(executor: otp.Executor) -> None:
    for create in (lambda: Sum().add, Sum, lambda: partial(collect, [])):
        calls = [executor.submit(create(), 1).result() for _ in range(4)]
        assert calls in ([1] * 4, [[1]] * 4)
    assert list(executor.map(Sum(), [1] * 4, chunksize=1)) == [1] * 4


def test_a_crash_fails_one_call(executor: otp.Executor) -> None:
    before = [executor.submit(square, n) for n in range(50)]
    crash = executor.submit(dies)
    after = [executor.submit(square, n) for n in range(50)]
    assert [one.result() for one in (*before, *after)] == [n * n for n in range(50)] * 2
    with pytest.raises(otp.TaskFailed, match=r"task dies\(\) failed: killed") as info:
        crash.result()
    assert isinstance(info.value, BrokenProcessPool)  # which other programs catch
    assert repr(pickle.loads(pickle.dumps(info.value))) == repr(info.value)


def test_a_result_that_exits_fails_its_call(executor: otp.Executor) -> None:
    assert isinstance(executor.submit(Exits).exception(SECONDS_MAX), RuntimeError)
    with pytest.raises(RuntimeError, match="unpickling the result raised SystemExit"):
        list(executor.map(make, [Exits] * 2, chunksize=2))
    assert executor.submit(square, 3).result(SECONDS_MAX) == 9


def test_results_are_freed_when_the_program_forgets_them(executor: otp.Executor) -> None:
    for chunksize in (1, 4):
        for result in executor.map(make, [Plain] * 8, chunksize=chunksize):
            known = weakref.ref(result)
            del result
            eventually(lambda known=known: known() is None)


def test_a_crash_in_a_chunk_fails_one_item(executor: otp.Executor, tmp_path: Path) -> None:
    file = tmp_path / "notes"
    results = executor.map(partial(note, str(file)), range(10), chunksize=10)
    assert [next(results) for _ in range(5)] == [0, 1, 2, 3, 4]
    with pytest.raises(otp.TaskFailed, match=r"task note\(5\) failed: killed"):
        next(results)
    eventually(lambda: file.read_text().endswith("9 "))
    assert file.read_text().split() == [str(n) for n in range(10)]  # each once


def test_the_results_of_a_generator_come_one_by_one(executor: otp.Executor) -> None:
    assert list(executor.generate(rows, 5)) == [0, 1, 2, 3, 4]
    assert list(itertools.islice(executor.generate(rows, 10**12), 3)) == [0, 1, 2]
    for options, error in (("fails_at", ValueError), ("kills_at", otp.TaskFailed)):
        results = executor.generate(rows, 5, **{options: 2})
        assert [next(results), next(results)] == [0, 1]
        with pytest.raises(error, match="row"):
            next(results)
    with pytest.raises(TypeError):
        next(executor.generate(square, 5))  # type: ignore[arg-type]


def test_warnings_of_workers_are_shown_by_the_program(executor: otp.Executor) -> None:
    with pytest.warns(Old, match="old name") as shown:
        executor.submit(warn, "old name").result()
    assert shown[0].filename == warn.__code__.co_filename


def test_chunks(executor: otp.Executor) -> None:
    assert list(executor.map(pow, range(10), [2] * 9, chunksize=4)) == [n * n for n in range(9)]
    assert list(executor.map(square, [], chunksize=4)) == []
    with pytest.raises(ValueError, match="no"):
        list(executor.map(fails, ["no"] * 3, chunksize=2))
    with pytest.raises(ValueError, match="chunksize must be at least 1"):
        executor.map(square, [1], chunksize=0)


@pytest.mark.long
def test_large_functions_are_sent_again_to_a_process_that_has_forgotten_them(
    executor: otp.Executor,
) -> None:
    functions = [partial(len, bytes([n]) * 9_000_000) for n in range(3)]
    for _ in range(2):
        assert [executor.submit(one).result() for one in functions] == [9_000_000] * 3


def test_a_function_that_cannot_be_loaded_fails_each_time(executor: otp.Executor) -> None:
    for _ in range(3):
        with pytest.raises(ZeroDivisionError):
            executor.submit(partial(print, Unloadable())).result()


def test_files_of_killed_programs_are_removed(tmp_path: Path) -> None:
    old, mine = tmp_path / f"otp-results-99999999-{'0' * 16}", tmp_path / "otp-results-june.csv"
    old.touch()
    mine.touch()
    assert run_marker.new_results(str(tmp_path)).startswith(
        f"{tmp_path}/otp-results-{os.getpid()}-"
    )
    assert [*tmp_path.iterdir()] == [mine]


def test_a_chunk_can_time_out(executor: otp.Executor, gate: Gate) -> None:
    with pytest.raises(TimeoutError):
        list(executor.map(Gate.wait, [gate] * 2, timeout=0.01, chunksize=2))


def test_waiting_calls_can_be_cancelled(executor: otp.Executor, gate: Gate) -> None:
    calls = [executor.submit(gate.wait) for _ in range(20)]
    assert calls[-1].cancel()
    gate.arrived(2)  # in both processes
    assert not calls[0].cancel()
    gate.open()
    assert all(call.result() for call in calls[:-1])


def test_items_of_a_map_that_the_program_has_left_do_not_run(
    executor: otp.Executor, tmp_path: Path, gate: Gate
) -> None:
    notes = tmp_path / "notes"
    for _ in range(2):
        executor.submit(gate.wait)
    gate.arrived(2)  # in both processes
    with pytest.raises(TimeoutError):
        next(executor.map(partial(note, str(notes)), range(5), timeout=0.05))
    next_call = executor.submit(square, 3)
    eventually(next_call.running)  # it took the place of the items
    gate.open()
    assert next_call.result(SECONDS_MAX) == 9
    assert not notes.exists()


def test_a_free_process_takes_over_a_call_that_waits_for_another(
    executor: otp.Executor, gate: Gate
) -> None:
    gates = [gate, gate.another("second")]
    busy = [executor.submit(each.wait) for each in gates]
    pids = [each.arrived()[0] for each in gates]
    waiting = [executor.submit(square, n) for n in range(2)]  # one for each process
    gate.open()
    assert [call.result(SECONDS_MAX) for call in (busy[0], *waiting)] == [pids[0], 0, 1]
    assert not busy[1].done()


@pytest.mark.long
def test_one_running_call_can_be_killed(executor: otp.Executor, gate: Gate) -> None:
    """Calls that wait for the same process run elsewhere."""
    stuck = [executor.submit(gate.wait) for _ in range(2)]
    gate.arrived(2)
    waiting = [executor.submit(square, n) for n in range(8)]
    executor.kill(stuck[1])
    assert isinstance(stuck[1].exception(SECONDS_MAX), otp.TaskFailed)
    assert [call.result(SECONDS_MAX) for call in waiting] == [n * n for n in range(8)]
    assert not stuck[0].done()
    gate.open()
    assert stuck[0].result(SECONDS_MAX)
    executor.kill(stuck[0])  # nothing runs any more
    assert executor.submit(square, 3).result(SECONDS_MAX) == 9


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.sampled(3)
def test_each_call_runs_once_while_processes_crash(
    executor: otp.Executor, tmp_path: Path, seed: int
) -> None:
    kinds = random.Random(seed).choices(["returns", "raises", "dies"], [94, 3, 3], k=1000)
    file = tmp_path / "notes"
    calls = [executor.submit(note_and, kind, str(file), n) for n, kind in enumerate(kinds)]
    errors = {"returns": type(None), "raises": ValueError, "dies": otp.TaskFailed}
    for call, kind in zip(calls, kinds, strict=True):
        assert isinstance(call.exception(60), errors[kind])
    assert sorted(map(int, file.read_text().split())) == list(range(1000))


@pytest.mark.long
def test_a_pool_of_a_node(otp_start: Start, gate: Gate) -> None:
    spec = otp.task_pool("pool", size=2, initializer=set_colour, initargs=("blue",))
    spec = msgspec.structs.replace(spec, shutdown="brutal_kill")  # it does not return
    node = otp_start(otp.Supervisor("root", [spec]))
    with otp.Executor(node, "pool") as executor:
        assert executor.submit(colour).result() == "blue"
        running = executor.submit(gate.wait)
        gate.arrived()
        node.kill("mailroom")
        with pytest.raises(otp.Disconnected):
            running.result()
    with pytest.raises(RuntimeError, match="the executor was shut down"):
        executor.submit(square, 2)
    # The node goes on, with its next mailroom.
    assert eventually(lambda: node.whereis("pool/0"), ignoring=(otp.Disconnected, otp.NotRunning))
    with pytest.raises(otp.OtpError):
        otp.Executor(node, "nobody")


MAIN = """
import otp

TABLE, SEEN, BIG = None, {}, bytes(100_000)

def prepare(table):
    global TABLE
    TABLE = table

def look_up(item):
    return TABLE[item]

def remember(item):
    SEEN[item] = True
    return len(SEEN)

def seen():
    return sorted(SEEN)

def size(item):
    return len(BIG) + item

RATE, CONFIG = 1, {"rate": 1}

def rates(_):
    return RATE, CONFIG["rate"]

if __name__ == "__main__":
    with otp.Executor(max_workers=1, initializer=prepare, initargs=({"a": 1},)) as executor:
        print(*executor.map(look_up, "aa"), *executor.map(remember, "cb", chunksize=2))
        print(executor.submit(seen).result(), *executor.map(size, range(3)))
        print(*executor.map(rates, [0]))
        RATE, CONFIG["rate"] = 2, 3
        print(*executor.map(rates, [0]))
"""


@pytest.mark.long
def test_functions_of_a_script_share_its_global_variables() -> None:
    """As with ProcessPoolExecutor. They cannot be imported, so they are pickled by value."""
    done = subprocess.run(
        [sys.executable, "-c", MAIN], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.stdout.splitlines() == [
        "1 1 1 2",
        "['b', 'c'] 100000 100001 100002",
        "(1, 1)",
        "(2, 3)",
    ]
    assert done.stderr == ""


@pytest.mark.long
def test_the_node_of_an_asyncio_program() -> None:
    async def program() -> int:
        async with otp.aio.start(otp.Supervisor("root", [otp.task_pool(size=1)])) as node:
            with otp.Executor(node) as executor:
                return await asyncio.get_running_loop().run_in_executor(executor, square, 7)

    assert asyncio.run(program()) == 49


PROGRAM = """
import otp
from tests.system.messages.task_workers import square
if __name__ == "__main__":
    executor = otp.Executor(2)
    future = executor.submit(square, 7)
    future.add_done_callback(lambda done: print(done.result(), flush=True))
"""


@pytest.mark.long
def test_a_program_that_forgets_the_shutdown_exits_after_its_calls() -> None:
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=60, check=False
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, "49\n", "")
