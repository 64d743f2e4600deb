"""CPU time to log the output of a program, compared with supervisord.

The program writes lines of 90 bytes. The figure is the CPU time of the program and its supervisor,
from the first line to the last one in the log file. Without load on the machine, the program needs
about this time to write. otp and supervisord run in turn, so that other load affects both.

The last rows are the CPU time of `otp logs PATH` in a folder with the logs of many children, and
the CPU time and peak memory of `otp logs --since 1h` for 100 MB of logs.
"""

from __future__ import annotations

import contextlib
import json
import os
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final, Literal

import psutil

import otp
from benchmarks.report import (
    Results,
    Row,
    at_most,
    at_most_times,
    not_installed,
    percentile,
    repeats,
    run,
    spread,
)
from benchmarks.support.cpu import own_seconds
from benchmarks.support.programs import SHUTDOWN_S_MAX, installed
from otp.telemetry.log_format import json_line, json_prefix

TEXT_TARGET_RATIO: Final = 2.5
JSON_TARGET_RATIO: Final = 6.0
READ_TARGET_RATIO: Final = 4.0
CHILDREN_MANY, CHILDREN_FEW = 500, 3
LINES_PER_CHILD: Final = 500
PERIOD_BYTES: Final = 100_000_000
PERIOD_CHILDREN: Final = 20
PERIOD_TARGET_S: Final = 3.0
PERIOD_TARGET_MIB: Final = 60.0
READ_S_MAX: Final = 60.0
BYTES: Final = 20_000_000
ROUNDS, ROUNDS_QUICK = 7, 3
WRITE_S_MAX: Final = 60.0
FILE_BYTES_MAX: Final = 50_000_000

LINES: Final = {
    "ASCII": "2026-01-01 10:00:00 INFO request served: path=/things status=200 duration=12ms id=",
    "UTF-8": "2026-01-01 10:00:00 INFO größere Anfrage: path=/things status=200 duration=12ms id=",
}
PROGRAM: Final = """
import os, sys, time
line = sys.argv[1].encode()
lines = (line + b"x" * (89 - len(line)) + b"\\n") * 91  # 8 KB, as print() writes them
with open(sys.argv[2]) as gate:
    for count in gate:
        for _ in range(int(count) // len(lines)):
            os.write(1, lines)
        os.write(1, b"the end\\n")
time.sleep(1000000)
"""
MEASURED: Final = """
import atexit, runpy, sys
atexit.register(lambda: sys.stderr.write(open("/proc/self/status").read()))
runpy.run_module("otp", run_name="__main__")
"""
"""Runs `otp`, and prints its peak memory. `getrusage` would include the size of the parent."""
SUPERVISORD: Final = """
[supervisord]
nodaemon=true
logfile={folder}/supervisord.log
pidfile={folder}/supervisord.pid
[program:writer]
command={folder}/run
stdout_logfile={folder}/writer.log
stdout_logfile_maxbytes={max_bytes}
"""


class Writer:
    """A program that writes lines each time when `write_s` is called."""

    def __init__(self, folder: Path, line: str, log: Path) -> None:
        self._gate, self._log = folder / "gate", log
        os.mkfifo(self._gate)
        (folder / "program.py").write_text(PROGRAM)
        self.command = [sys.executable, str(folder / "program.py"), line, str(self._gate)]

    def write_s(self, processes: Callable[[], list[psutil.Process]]) -> float:
        """CPU seconds of these processes until all lines are in the log file."""
        with self._gate.open("w") as gate:  # waits until the program has started
            before = {process.pid: own_seconds([process.pid]) for process in processes()}
            gate.write(f"{BYTES}\n")
        deadline = time.monotonic() + WRITE_S_MAX
        while not self._is_complete():
            if time.monotonic() > deadline:
                raise RuntimeError(f"{self._log} is not complete after {WRITE_S_MAX:g} s")
            time.sleep(0.01)
        return sum(own_seconds([pid]) - seconds for pid, seconds in before.items())

    def _is_complete(self) -> bool:
        with contextlib.suppress(FileNotFoundError, OSError), self._log.open("rb") as file:
            file.seek(-200, os.SEEK_END)
            return b"the end" in file.read()
        return False


def _family(pid: int) -> list[psutil.Process]:
    process = psutil.Process(pid)
    return [process, *process.children(recursive=True)]


def otp_s(line: str, format: Literal["text", "json"]) -> float:
    """CPU seconds with otp."""
    with tempfile.TemporaryDirectory(prefix="bench") as name:
        folder = Path(name)
        writer = Writer(folder, line, folder / "logs" / "root@writer.log")
        tree = otp.Supervisor("root", [otp.ChildSpec("writer", command=writer.command)])
        logs = otp.LogOptions(
            dir=str(folder / "logs"), output="none", format=format, max_bytes=FILE_BYTES_MAX
        )
        with otp.start(tree, logs=logs) as node:
            return writer.write_s(lambda: _family(node.pid))


@contextlib.contextmanager
def _supervisord(folder: Path, command: list[str]) -> Iterator[int]:
    script, config = folder / "run", folder / "config.ini"
    script.write_text("#!/bin/sh\nexec " + " ".join(f"'{word}'" for word in command))
    script.chmod(0o755)
    config.write_text(SUPERVISORD.format(folder=folder, max_bytes=FILE_BYTES_MAX))
    arguments = [sys.executable, "-W", "ignore", "-m", "supervisor.supervisord", "-c", str(config)]
    with subprocess.Popen(arguments, stdout=subprocess.DEVNULL) as process:
        try:
            yield process.pid
        finally:
            process.terminate()
            process.wait(SHUTDOWN_S_MAX)


def supervisord_s(line: str) -> float:
    """CPU seconds with supervisord."""
    with tempfile.TemporaryDirectory(prefix="bench") as name:
        folder = Path(name)
        writer = Writer(folder, line, folder / "writer.log")
        with _supervisord(folder, writer.command) as pid:
            return writer.write_s(lambda: _family(pid))


def read_s(children: int) -> float:
    """CPU seconds of `otp logs` for one of so many children."""
    with tempfile.TemporaryDirectory(prefix="bench") as folder:
        for number in range(children):
            fields = {"at": time.time(), "node": "n", "path": f"root/p{number}", "stream": "stdout"}
            line = json.dumps(fields | {"line": "GET /orders 200"}, separators=(",", ":"))
            Path(folder, f"root@p{number}.log").write_text(f"{line}\n" * LINES_PER_CHILD)

        command = [sys.executable, "-m", "otp", "logs", "--dir", folder, "p1"]
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        assert b"GET /orders" in subprocess.check_output(command, timeout=READ_S_MAX)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def reading_row(quick: bool) -> Row:
    """Reads among many children and among few, in turn."""
    rounds = range(repeats(ROUNDS_QUICK) if quick else ROUNDS)
    pairs = [(read_s(CHILDREN_MANY), read_s(CHILDREN_FEW)) for _ in rounds]
    many, few = (percentile(times, 0.5) * 1e3 for times in zip(*pairs, strict=True))
    question = f"otp logs PATH among {CHILDREN_MANY} children; floor: among {CHILDREN_FEW}"
    return at_most_times(question, "ms", many, few, READ_TARGET_RATIO)


def _write_period(folder: str) -> None:
    """Writes `PERIOD_BYTES` of logs, whose children take turns within the last half hour."""
    began = time.time() - 1800
    for number in range(PERIOD_CHILDREN):
        at = began + number / 1000
        with Path(folder, f"root@p{number}.log").open("wb") as file:
            while file.tell() < PERIOD_BYTES / PERIOD_CHILDREN:
                at += 0.05
                prefix = json_prefix(at, "n", f"root/p{number}", "stdout")
                file.write(json_line(prefix, LINES["ASCII"]))


def period_rows(quick: bool) -> list[Row]:
    """Measures `otp logs --since 1h`."""
    seconds = []
    mebibytes = []
    with tempfile.TemporaryDirectory(prefix="bench") as folder:
        _write_period(folder)
        command = [sys.executable, "-c", MEASURED, "logs", "--dir", folder, "--since", "1h"]
        for _ in range(1 if quick else ROUNDS):
            with Path(folder, "output").open("wb") as output:
                before = resource.getrusage(resource.RUSAGE_CHILDREN)
                done = subprocess.run(
                    command, stdout=output, stderr=subprocess.PIPE, timeout=READ_S_MAX, check=True
                )
                after = resource.getrusage(resource.RUSAGE_CHILDREN)
                assert output.tell() > PERIOD_BYTES / 3, "it has printed the lines"
            seconds.append(after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime)
            mebibytes.append(int(done.stderr.partition(b"VmHWM:")[2].split()[0]) / 1024)

    question = "otp logs --since 1h for 100 MB"
    return [
        at_most(f"{question}, CPU time", "s", percentile(seconds, 0.5), PERIOD_TARGET_S),
        at_most(f"{question}, peak memory", "MiB", max(mebibytes), PERIOD_TARGET_MIB),
    ]


def measure(quick: bool) -> Results:
    """Runs all measurements."""
    figures: dict[str, object] = {"bytes": BYTES}
    rows: list[Row] = []
    if not installed("supervisord"):
        not_installed("supervisord")
    for letters, line in LINES.items():
        times: dict[str, list[float]] = {"text": [], "json": [], "supervisord": []}
        for _ in range(repeats(ROUNDS_QUICK) if quick else ROUNDS):
            times["text"].append(otp_s(line, "text"))
            times["json"].append(otp_s(line, "json"))
            if installed("supervisord"):
                times["supervisord"].append(supervisord_s(line))
        median = {name: percentile(found, 0.5) * 1e3 for name, found in times.items() if found}
        figures[f"{letters}_ms"] = {
            name: spread(found, scale=1e3, digits=1) for name, found in times.items() if found
        }
        for format, most in (("text", TEXT_TARGET_RATIO), ("json", JSON_TARGET_RATIO)):
            question = f"log 20 MB of {letters} lines as {format}"
            if "supervisord" in median:
                floor = median["supervisord"]
                rows.append(at_most_times(question, "ms", median[format], floor, most))
            else:
                rows.append(Row(question, "ms", median[format]))
    return figures, [*rows, reading_row(quick), *period_rows(quick)]


def main() -> None:
    """Measure and print."""
    run("logs", __doc__, measure)


if __name__ == "__main__":
    main()
