"""`pytest --cpu-files 20` prints the test files that need the most CPU time.

A file's time includes that of all processes below its worker, also of a shared cluster that idles
meanwhile. A process that has lost its parent is not counted.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Generator
from contextlib import suppress

import psutil
import pytest

from otp.core.system.linux import subtree


def cpu_seconds() -> float:
    """Returns the CPU time of this process and its descendants, running or ended."""
    seconds = sum(os.times()[:4])
    for pid in set(subtree(os.getpid())) - {os.getpid()}:
        with suppress(psutil.NoSuchProcess):
            seconds += sum(psutil.Process(pid).cpu_times()[:4])
    return seconds


class CpuTime:
    """Workers put the time of a file into its last report, and the main process adds them up."""

    def __init__(self, most: int) -> None:
        self._most, self._files = most, Counter[str]()
        self._before, self._ends_file = 0.0, False

    def pytest_collection_finish(self) -> None:
        self._before = cpu_seconds()

    def pytest_runtest_teardown(self, item: pytest.Item, nextitem: pytest.Item | None) -> None:
        self._ends_file = nextitem is None or nextitem.path != item.path

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.when == "teardown" and self._ends_file:
            now = cpu_seconds()
            report.user_properties.append(("cpu_seconds", max(now - self._before, 0.0)))
            self._before = now
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._files[report.fspath] += dict(report.user_properties).get("cpu_seconds", 0.0)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.section(f"CPU time: {self._files.total():.0f} s in all files")
        for file, seconds in self._files.most_common(self._most):
            terminalreporter.line(f"{seconds:7.1f} s  {file}")


def pytest_addoption(parser: pytest.Parser) -> None:
    help = "print the N test files with the most CPU time"
    parser.addoption("--cpu-files", type=int, default=0, metavar="N", help=help)


def pytest_configure(config: pytest.Config) -> None:
    if most := config.getoption("--cpu-files"):
        config.pluginmanager.register(CpuTime(most))
