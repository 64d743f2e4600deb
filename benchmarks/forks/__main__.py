"""`otp.ProcessPool` with `fork=True`, against the standard pool and against `fork=False`.

CPU time and memory (PSS) are those of the script and all its processes.
"""

from __future__ import annotations

import subprocess
import sys
import time
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from statistics import median
from typing import Final

import psutil

from benchmarks.cost.__main__ import environ_for
from benchmarks.forks.table import LINES, Sample, rows
from benchmarks.report import Results, not_installed, repeats, run
from benchmarks.support.cpu import seconds_with_children
from benchmarks.support.versions import ROOT

ROUNDS, ROUNDS_QUICK = 9, 3
TURNS: Final = 3  # in each round
IDLE_S: Final = 0.1
IDLE_CPU_S_MAX: Final = 0.002
BUSY_S_MAX: Final = 120
PROGRAM: Final = Path(__file__).with_name("program.py")


def processes(pid: int) -> list[psutil.Process]:
    top = psutil.Process(pid)
    return [top, *top.children(recursive=True)]


def wants_cpu(process: psutil.Process) -> bool:
    """On a busy machine, a process with work may get no CPU time for a while."""
    with suppress(psutil.NoSuchProcess):
        return process.status() == psutil.STATUS_RUNNING
    return False


def cpu_seconds_when_idle(pid: int) -> float:
    """Waits for the work that follows a result, such as the start of other workers or a spare."""
    deadline = time.monotonic() + BUSY_S_MAX
    before = 0.0
    while time.monotonic() < deadline:
        now = sum(map(seconds_with_children, processes(pid)))
        if abs(now - before) < IDLE_CPU_S_MAX and not any(map(wants_cpu, processes(pid))):
            return now
        before = now
        time.sleep(IDLE_S)
    raise TimeoutError(f"the pool is still busy after {BUSY_S_MAX} s")


def pss_mib(pid: int) -> float:
    total = 0
    for process in processes(pid):
        with suppress(psutil.NoSuchProcess):
            total += process.memory_full_info().pss
    return total / 2**20


def answer(program: subprocess.Popen[str]) -> float:
    assert program.stdout is not None
    if not (line := program.stdout.readline()):
        raise RuntimeError(f"{program.args!r} has exited; see its log above")
    return float(line)


def one_round(workload: str, pool: str) -> Sample:
    command = [sys.executable, "-P", str(PROGRAM), workload, pool]
    start = time.monotonic()
    with subprocess.Popen(
        command, env=environ_for(ROOT), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as program:
        answer(program)
        if workload == "memory":
            print(file=program.stdin, flush=True)
            answer(program)
        elapsed = time.monotonic() - start
        cpu = cpu_seconds_when_idle(program.pid)

        if workload == "kill":  # the start does not count
            times = []
            for _ in range(repeats(TURNS)):
                print(file=program.stdin, flush=True)
                times.append(answer(program))
                after = cpu_seconds_when_idle(program.pid)
            elapsed = median(times)
            cpu = (after - cpu) / len(times)
        return Sample(elapsed * 1e3, cpu * 1e3, pss_mib(program.pid))


def medians(samples: list[Sample]) -> Sample:
    return Sample(*map(median, zip(*samples, strict=True)))


def measure(quick: bool) -> Results:
    """The two pools alternate, so that a busy moment affects both."""
    if find_spec("pandas") is None:
        not_installed("pandas")
        return {}, []

    pairs = {}
    for name, line in LINES.items():
        ours, floor = [], []
        for _ in range(repeats(ROUNDS_QUICK if quick else ROUNDS)):
            ours.append(one_round(name, "fork"))
            floor.append(one_round(name, line.floor))
        pairs[name] = medians(ours), medians(floor)
    return {"forks": pairs}, rows(pairs)


if __name__ == "__main__":
    run("forks", __doc__, measure)
