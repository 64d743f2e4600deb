"""Records which functions each test file enters. PYTEST_DONT_REWRITE"""

import os
import pickle
import resource
import sys
from collections import Counter, defaultdict
from pathlib import Path

import pytest

from tests.changed import hook

FOLDER = Path(sys.prefix, "changed", f"1-{sys.implementation.cache_tag}")
RUN = FOLDER / "run"  # the maps, and the compiled product as it was when the run began


def load(name: str) -> tuple[dict, dict]:
    return pickle.loads((FOLDER / name).read_bytes()) if (FOLDER / name).exists() else ({}, {})


def save(name: str, *tables: dict) -> None:
    (FOLDER / "new").write_bytes(pickle.dumps(tables))
    (FOLDER / "new").replace(FOLDER / name)


def new_map(size: int) -> None:
    """Creates the map for all processes that this one starts from now on."""
    (RUN / str(os.getpid())).write_bytes(bytes(size))
    (RUN / str(os.getpid())).chmod(0o666)  # some become another user
    resource.setrlimit(hook.RLIMIT_LOCKS, (os.getpid(), resource.RLIM_INFINITY))


class Reader:
    """In a worker of pytest: adds the map to the last report of each file, and clears it."""

    def __init__(self) -> None:
        new_map(len(hook.attach(str(RUN))))
        self._map, self._imported, self._tests = hook.attach(str(RUN)), defaultdict(int), 0

    def _take(self) -> int:
        entered, self._map[:] = bytes(self._map), bytes(len(self._map))  # one bit for each byte
        return int(entered[::-1].translate(bytes.maketrans(b"\0\1", b"01")), 2)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        self._imported[report.fspath] |= self._take()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_teardown(self, item: pytest.Item, nextitem: pytest.Item | None):
        self._tests += 1
        try:
            return (yield)
        finally:
            if nextitem is None or nextitem.path != item.path:
                entered = self._take() | self._imported[item.nodeid.partition("::")[0]]
                item.user_properties.append(("entered", (hex(entered), self._tests, not nextitem)))
                self._tests = 0


class Saver:
    """Saves a file as passed when all its tests have reported. Several workers may share them."""

    def __init__(self, snapshot: bytes, kind: str, files: list[str]) -> None:
        self._snapshot, self._kind, self._files = snapshot, kind, files
        self._left, self._entered, self._failed = Counter[str](), defaultdict(int), set()
        self._snapshots, self._results = load("record")

    def _save(self, *files: str) -> None:
        for file in files:
            passed_on = None if file in self._failed else self._snapshot
            self._results[file, self._kind] = passed_on, self._entered.get(file, 0)
        save("record", self._snapshots, self._results)

    def pytest_xdist_node_collection_finished(self, ids: list[str]) -> None:
        self._left = self._left or Counter(id.partition("::")[0] for id in ids)

    def pytest_runtest_logreport(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        found = report.when == "teardown" and dict(report.user_properties).get("entered")
        if report.failed:
            # The last teardown finds orphans, and any file may have left them.
            self._failed |= {report.fspath, *(self._entered if found and found[2] else ())}
            self._save(*self._failed)
        if found:
            self._entered[report.fspath] |= int(found[0], 16)
            self._left[report.fspath] -= found[1]
            if self._left[report.fspath] == 0:
                self._save(report.fspath)

    pytest_collectreport = pytest_runtest_logreport

    def pytest_sessionfinish(self, exitstatus: int) -> None:
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED or self._entered:  # all is collected
            self._save(*set(self._files) - set(self._left))  # they have no test of this kind


def pytest_configure(config: pytest.Config) -> None:
    if hasattr(config, "workerinput"):
        config.pluginmanager.register(Reader())
