"""The growth of live objects, descriptors, metric series and CPU time while an operation repeats.

Each operation has its own caller and node, and all their processes count. Growth is measured over
the last three tenths of the run, when its caches are full. A second, young node does its second
tenth in turns with the last tenth of the first one, so that a busy machine slows both alike.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from math import ceil
from pathlib import Path
from typing import Final, NamedTuple

import psutil

from benchmarks.age import census
from benchmarks.age.operations import OPERATIONS, SECONDS_MAX
from benchmarks.age.table import Aging
from benchmarks.report import Results, note, repeats, run
from benchmarks.support.cpu import seconds_with_children
from otp.testing import eventually

ROOT: Final = Path(__file__).resolve().parents[2]
FILLING_TENTHS: Final = 7
QUICK_DIVISOR: Final = 10
TURNS: Final = 20
SAMPLES: Final = 3
SAMPLE_PAUSE_S: Final = 0.6  # together more than a second, the interval of the mailroom's sweeps


class Size(NamedTuple):
    """`objects` has the count of each Python process, by pid."""

    objects: dict[int, int]
    descriptors: int
    series: int


class Subject:
    """A caller with its node."""

    def __init__(self, caller: subprocess.Popen[str], folder: Path) -> None:
        self._caller = caller
        self._folder = folder

    def repeat(self, times: int) -> str:
        """Does the operation so often. Raises RuntimeError if that fails."""
        assert self._caller.stdin is not None and self._caller.stdout is not None
        print(times, file=self._caller.stdin, flush=True)
        if not (answer := self._caller.stdout.readline()):
            raise RuntimeError(f"{self._caller.args!r} has failed; its error is in the log")
        return answer

    def scrape(self) -> int:
        """Returns the number of metric series."""
        return int(self.repeat(0))

    def cpu_seconds(self) -> float:
        return sum(map(seconds_with_children, self._processes()))

    def size(self) -> Size:
        """Takes the least of several samples, since a timer or a late message adds to some."""
        samples = []
        for _ in range(repeats(SAMPLES)):
            time.sleep(SAMPLE_PAUSE_S)
            samples.append(self._sample())
        pids = set.intersection(*(set(sample.objects) for sample in samples))
        return Size(
            {pid: min(sample.objects[pid] for sample in samples) for pid in pids},
            min(sample.descriptors for sample in samples),
            min(sample.series for sample in samples),
        )

    def _processes(self) -> list[psutil.Process]:
        top = psutil.Process(self._caller.pid)
        return [top, *top.children(recursive=True)]

    def _sample(self) -> Size:
        series = self.scrape()
        python = psutil.Process(self._caller.pid).exe()
        objects = {}
        descriptors = 0
        for process in self._processes():
            try:
                if process.exe() == python:
                    objects[process.pid] = self._objects_of(process)
                descriptors += process.num_fds()
            except psutil.NoSuchProcess:
                continue
        return Size(objects, descriptors, series)

    def _objects_of(self, process: psutil.Process) -> int:
        answer = self._folder / str(process.pid)
        answer.unlink(missing_ok=True)
        process.send_signal(census.SIGNAL)

        def has_answered() -> bool:
            process.status()  # raises if it has exited
            return answer.exists()

        eventually(has_answered, within=SECONDS_MAX, what=f"the census of {process.cmdline()}")
        return int(answer.read_bytes())


@contextmanager
def running(name: str) -> Iterator[Subject]:
    """Starts the caller of an operation. It stops its node at the end of its input."""
    with tempfile.TemporaryDirectory(prefix="bench") as temporary:
        folder = Path(temporary)
        for inner in ("site", "work"):
            (folder / inner).mkdir(mode=0o700)
        shutil.copy(census.__file__, folder / "site/sitecustomize.py")
        environ = os.environ | {
            "PYTHONPATH": f"{folder / 'site'}{os.pathsep}{ROOT}",
            "XDG_STATE_HOME": temporary,
            census.FOLDER_VARIABLE: temporary,
        }
        command = [sys.executable, "-m", "benchmarks.age.caller", OPERATIONS[name].module, name]
        pipe = subprocess.PIPE
        with subprocess.Popen(
            command, cwd=folder / "work", env=environ, stdin=pipe, stdout=pipe, text=True
        ) as caller:
            yield Subject(caller, folder)


def growth(before: Size, after: Size) -> tuple[int, int, int]:
    """Returns the new objects of the process that has grown most, descriptors, and series.

    In a sum, a process that shrinks could hide another. One that was replaced has not aged.
    """
    lasting = before.objects.keys() & after.objects.keys()
    objects = max(after.objects[pid] - before.objects[pid] for pid in lasting)
    return objects, after.descriptors - before.descriptors, after.series - before.series


def cpu_in_turns(subjects: tuple[Subject, Subject], times: int) -> list[float]:
    """Returns the CPU seconds that each needs to do its operation so often."""
    before = [subject.cpu_seconds() for subject in subjects]
    turn = ceil(times / TURNS)
    for done in range(0, times, turn):
        for subject in subjects:
            subject.repeat(min(turn, times - done))
    return [subject.cpu_seconds() - then for subject, then in zip(subjects, before, strict=True)]


def measure(name: str, quick: bool) -> Results:
    """Runs one operation."""
    operation = OPERATIONS[name]
    tenth = repeats(ceil(operation.fills_after / FILLING_TENTHS / (QUICK_DIVISOR if quick else 1)))

    with running(name) as old:
        for _ in range(FILLING_TENTHS):
            old.repeat(tenth)
            old.scrape()
        filled = old.size()

        old.repeat((9 - FILLING_TENTHS) * tenth)
        with running(name) as young:
            young.repeat(tenth)
            last, second = cpu_in_turns((old, young), tenth)
        final = old.size()

    objects, descriptors, series = growth(filled, final)
    result = Aging(
        operation.title,
        times=10 * tenth,
        objects=objects,
        descriptors=descriptors,
        series=series,
        young_ms=second / tenth * 1e3,
        old_ms=last / tenth * 1e3,
    )
    if quick:
        note("A quick run of `age` ends before the caches are full, so objects have no target.")
    return {f"age_{name}": result}, result.rows(has_full_caches=not quick)


if __name__ == "__main__":
    run("age", __doc__, {name: partial(measure, name) for name in OPERATIONS})
