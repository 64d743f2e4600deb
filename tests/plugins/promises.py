"""With `--require-promises`, a skipped test from PROMISES.md fails.

CI has everything that these tests need. A skip there means that a promise has silently lost its
test, for example because a program has a new name.
"""

from __future__ import annotations

import re
from collections.abc import Generator
from pathlib import Path

import pytest

ROW = re.compile(r"\| `([\w/]+\.py)(?:::(\w+))?` \|$", re.M)


def promised_tests(folder: Path) -> list[tuple[str, str]]:
    """Returns the file and function of each row. The function is "" for a whole file."""
    return ROW.findall((folder / "PROMISES.md").read_text(encoding="utf-8"))


class RequirePromises:
    def __init__(self, folder: Path) -> None:
        self._functions: dict[Path, set[str]] = {}
        for file, function in promised_tests(folder):
            self._functions.setdefault(folder / file, set()).add(function)

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(
        self, collector: pytest.Collector
    ) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
        """`importorskip` can skip a whole file or folder before its tests are known."""
        report = yield
        if report.skipped and any(file.is_relative_to(collector.path) for file in self._functions):
            _fail(report)
        return report

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Function
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.skipped and not hasattr(report, "wasxfail") and self._is_promised(item):
            _fail(report)
        return report

    def _is_promised(self, item: pytest.Function) -> bool:
        functions = self._functions.get(item.path, set())
        is_listed = "" in functions or item.originalname in functions
        return is_listed and item.get_closest_marker("long") is None


def _fail(report: pytest.CollectReport | pytest.TestReport) -> None:
    _, _, reason = report.longrepr
    report.outcome = "failed"
    report.longrepr = f"{reason}\nPROMISES.md lists this test: install what it needs in .ci/install"


def pytest_addoption(parser: pytest.Parser) -> None:
    help = "fail if a quick test from tests/PROMISES.md is skipped"
    parser.addoption("--require-promises", action="store_true", help=help)


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--require-promises"):
        config.pluginmanager.register(RequirePromises(config.rootpath / "tests"))
