"""Time from kill -9 until the restarted process works again.

A worker works when it replies to a call, a mailroom when it routes one, and a program when it
prints its first line. The floor of a worker is a fork whose child writes one byte. The floor of a
program is: kill it, wait for its exit, fork and execute it. Measurements and floors alternate, so
that other load on the machine affects all of them.
"""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Callable
from time import perf_counter
from typing import Final

import otp
from benchmarks.report import (
    Results,
    Row,
    at_most_more,
    at_most_times,
    between_times,
    medians_ms,
    not_installed,
    note,
    repeats,
    run,
    spreads_ms,
)
from benchmarks.support.floors import fork_and_byte
from benchmarks.support.programs import PEERS, Tiny, installed, supervised_by, tiny_programs
from benchmarks.support.workers import GetPid, Worker, affordable

TARGET_RATIO: Final = 1.6
TARGET_ADDED_MS: Final = 3.0
TARGET_SIBLINGS_RATIO: Final = 1.2
TARGET_LIBRARIES_RATIO: Final = 2.0
KILLS, KILLS_QUICK = 100, 30
SIBLINGS, SIBLINGS_QUICK = 1_000, 100
FLOORS_PER_KILL: Final = 3  # their median, because the first one has cold caches
CALM_S: Final = 0.02  # after each measurement, so that cleanup does not affect the next one
MAILROOM_EVERY: Final = 5  # the mailroom has a lower restart intensity than the workers
BENCH_RUNS: Final = 5  # of `otp bench`, between the other measurements
PEER_KILLS, PEER_KILLS_QUICK = 10, 2  # other supervisors may take seconds
RESTART_S_MAX: Final = 10.0
RETRYABLE: Final = (otp.ServerDown, otp.NoProcess, otp.Disconnected, otp.NotRunning)
RETRY_S: Final = 0.0001  # a busy loop would take CPU from the restart

Times = dict[str, list[float]]


def tree(first: otp.ChildSpec, others: list[otp.ChildSpec]) -> otp.Supervisor:
    """A child to kill, and its siblings."""
    return otp.Supervisor(
        "root", max_restarts=10 * KILLS, max_seconds=3600.0, children=[first, *others]
    )


def workers(siblings: int) -> otp.Supervisor:
    """A worker to kill, and its siblings."""
    others = [otp.ChildSpec(f"sibling{i}", Worker) for i in range(siblings)]
    return tree(otp.ChildSpec("worker", Worker), others)


def data_worker() -> otp.Supervisor:
    """A worker to kill whose module imports numpy and pandas."""
    return tree(otp.ChildSpec("worker", "benchmarks.support.data_worker:DataWorker"), [])


def programs(tiny: Tiny, sibling: Tiny, siblings: int) -> otp.Supervisor:
    """A tiny program to kill, and its siblings."""
    others = [otp.ChildSpec(f"sibling{i}", command=sibling.command) for i in range(siblings)]
    return tree(otp.ChildSpec("tiny", command=tiny.command), others)


def restart_s(node: otp.Node, victim: int, *, new_pid: bool) -> float:
    """Kills a process; seconds until a reply, with `new_pid` from another process."""
    start = perf_counter()
    os.kill(victim, signal.SIGKILL)
    while perf_counter() - start < RESTART_S_MAX:
        try:
            if node.call("worker", GetPid()) != victim or not new_pid:
                return perf_counter() - start
        except RETRYABLE:
            time.sleep(RETRY_S)
    raise RuntimeError(
        f"restart: process {victim} was killed and not restarted within {RESTART_S_MAX:g} s"
    )


def restart_worker(node: otp.Node) -> float:
    """Kills the worker; seconds until its replacement replies."""
    return restart_s(node, node.call("worker", GetPid()), new_pid=True)


def restart_mailroom(node: otp.Node) -> float:
    """Kills the mailroom; seconds until it routes a call."""
    victim = next(p.pid for p in node.processes() if p.path == "otp/mailroom")
    return restart_s(node, victim, new_pid=False)


def kill_fork_and_byte() -> float:
    """Second floor: seconds to kill a child, wait for its exit, and fork one that writes a byte."""
    victim = os.fork()
    if victim == 0:
        signal.pause()
    reading, writing = os.pipe()
    start = perf_counter()
    os.kill(victim, signal.SIGKILL)
    os.waitpid(victim, 0)
    pid = os.fork()
    if pid == 0:
        os.write(writing, b"x")
        os._exit(0)
    os.read(reading, 1)
    seconds = perf_counter() - start
    os.waitpid(pid, 0)
    os.close(reading)
    os.close(writing)
    return seconds


def measure_in_turn(times: Times, measurements: dict[str, Callable[[], float]], kills: int) -> None:
    """Calls all functions one after the other, `kills` times, and adds their results to `times`."""
    for _ in range(repeats(kills)):
        for name, measure in measurements.items():
            times.setdefault(name, []).append(measure())
            time.sleep(CALM_S)


def measure_workers(times: Times, kills: int, siblings: int) -> None:
    """Measures workers with one and with many siblings, the mailroom, and their floors."""
    with (
        otp.start(workers(1)) as small,
        otp.start(workers(siblings)) as large,
        otp.start(data_worker()) as data,
    ):
        measurements: dict[str, Callable[[], float]] = {
            "fork_and_byte": lambda: fork_and_byte(FLOORS_PER_KILL) / 1e3,
            "kill_fork_and_byte": kill_fork_and_byte,
            "worker": lambda: restart_worker(small),
            "worker_with_siblings": lambda: restart_worker(large),
            "worker_with_pandas": lambda: restart_worker(data),
        }
        measure_in_turn(times, measurements, kills)
        measure_in_turn(
            times, {"mailroom": lambda: restart_mailroom(small)}, kills // MAILROOM_EVERY
        )


def measure_programs(times: Times, kills: int, siblings: int) -> None:
    """Measures tiny programs with one and with many siblings, their floor, and `otp bench`."""
    from otp.bench.benchmark import Benchmark  # not earlier: it makes the floors' forks slower

    with tiny_programs() as make, contextlib.ExitStack() as stack:
        small, large, others, floor = map(make, ("small", "large", "others", "floor"))
        stack.enter_context(otp.start(programs(small, others, 1)))
        stack.enter_context(otp.start(programs(large, others, siblings)))
        small.wait()
        large.wait()
        measurements = {
            "kill_fork_exec": floor.floor_s,
            "program": small.restart_s,
            "program_with_siblings": large.restart_s,
        }
        for number in range(repeats(BENCH_RUNS)):
            measure_in_turn(times, measurements, kills // BENCH_RUNS)
            own = programs(make(f"bench{number}"), others, 1)
            result = Benchmark(
                own,
                ["tiny"],
                kills=kills // BENCH_RUNS,
                settle=CALM_S,
                observe=0,
                timeout=RESTART_S_MAX,
            ).run()
            times.setdefault("otp_bench", []).extend(
                kill.seconds for kill in result.children["tiny"].kills
            )


def measure_peers(times: Times, kills: int) -> None:
    """Measures the tiny program with other supervisors, if they are installed."""
    with tiny_programs() as make:
        for peer in PEERS:
            if not installed(peer):
                not_installed(peer)
                continue
            tiny = make(peer)
            with supervised_by(peer, tiny):
                measure_in_turn(times, {peer: tiny.restart_s}, kills)


def affordable_siblings(quick: bool) -> int:
    """How many siblings the machine allows; says so if they are fewer than wanted."""
    wanted = SIBLINGS_QUICK if quick else SIBLINGS
    if (siblings := affordable(wanted)) < wanted:
        note(f"This machine allows {siblings} siblings instead of {wanted}.")
    return siblings


def workers_and_mailroom(quick: bool) -> Results:
    """A worker, also with siblings and with large libraries, and the mailroom."""
    times: Times = {}
    siblings = affordable_siblings(quick)
    measure_workers(times, KILLS_QUICK if quick else KILLS, siblings)
    ms = medians_ms(times)
    fork, many = ms["fork_and_byte"], f"with {siblings:,} siblings; floor: one"
    most, pandas = TARGET_SIBLINGS_RATIO, "with numpy and pandas; floor: a plain one"
    return spreads_ms(times) | {"siblings": siblings}, [
        at_most_times("restart a worker", "ms", ms["worker"], fork, TARGET_RATIO),
        at_most_times(
            f"restart a worker {many}", "ms", ms["worker_with_siblings"], ms["worker"], most
        ),
        at_most_times(
            f"restart a worker {pandas}",
            "ms",
            ms["worker_with_pandas"],
            ms["worker"],
            TARGET_LIBRARIES_RATIO,
        ),
        Row(
            "restart a worker; floor: kill, wait, fork",
            "ms",
            ms["worker"],
            ms["kill_fork_and_byte"],
        ),
        Row("restart the mailroom", "ms", ms["mailroom"], fork),
    ]


def programs_and_peers(quick: bool) -> Results:
    """A program, also with siblings, and the same program with other supervisors."""
    times: Times = {}
    siblings = affordable_siblings(quick)
    measure_programs(times, KILLS_QUICK if quick else KILLS, siblings)
    measure_peers(times, PEER_KILLS_QUICK if quick else PEER_KILLS)
    ms = medians_ms(times)
    floor, many = ms["kill_fork_exec"], f"with {siblings:,} siblings; floor: one"
    most = TARGET_SIBLINGS_RATIO
    return spreads_ms(times), [
        at_most_more("restart a program", "ms", ms["program"], floor, TARGET_ADDED_MS),
        at_most_times(
            f"restart a program {many}", "ms", ms["program_with_siblings"], ms["program"], most
        ),
        between_times(
            "restart a program, by `otp bench`; floor: by this benchmark",
            "ms",
            ms["otp_bench"],
            ms["program"],
            0.7,
            1.3,
        ),
    ]


PARTS: Final = {"workers": workers_and_mailroom, "programs": programs_and_peers}


def main() -> None:
    """Measure and print."""
    run("restart", __doc__, PARTS)


if __name__ == "__main__":
    main()
