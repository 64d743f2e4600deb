"""The functions in the source tour exist, fit into an evening, and run during their journeys."""

from __future__ import annotations

import ast
import os
import re
import subprocess
import sys
from contextlib import closing
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

from ballot.client import Elections
from tests.system.elections.clusters import RealCluster
from tests.system.elections.polls import Poll

ROOT = Path(__file__).resolve().parents[2]
LINES_MAX = 2_500
STOP = re.compile(r"\| [a-z ]+ \| `([\w.]+)`<br>`([\w/]+\.py)` \| .+ \|")

TRACER = """
import os, sys

def note(frame, event, argument, files={files!r}):
    code = frame.f_code
    if code.co_qualname in files and code.co_filename.endswith(files[code.co_qualname]):
        fd = os.open({trace!r}, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        os.write(fd, code.co_qualname.encode() + b"\\n")
        os.close(fd)

sys.settrace(note)
"""
"""A `sitecustomize`. It opens the file each time, since forks close what they inherit. Unlike a
profiler, it is not called for returns and built-in functions, which would slow a cluster down."""

JOURNEYS = """
import os
import otp

class Counter(otp.Actor):
    count = 0

    def add(self, n: int, note: str = "") -> int:
        self.count += n
        return self.count

tree = otp.Supervisor("root", children=[otp.ChildSpec("counter", Counter)])

if __name__ == "__main__":
    with otp.start(tree) as node:
        os.rename("trace", "A node starts")

        # A call leaves the short path if it is the first, or happens to meet a heartbeat.
        counter = node.ref(Counter, "counter", timeout=60)
        for _ in range(100):
            counter.add(5)
        assert counter.add(5, "too long for the short path" * 100) == 505
        os.rename("trace", "A call")

        with node.expect(otp.ChildStarted, "root/counter", timeout=60):
            node.kill("counter")
        assert counter.add(5) == 5
        os.rename("trace", "A restart")
"""
"""Leaves one trace for each chapter, so that a function counts only in its own journey."""


class Stop(NamedTuple):
    chapter: str
    function: str
    file: str


def read_stops() -> list[Stop]:
    stops = []
    tour = (ROOT / "docs/contributing/tour.md").read_text(encoding="utf-8")
    for section in tour.split("\n## ")[1:]:
        chapter, *lines = section.splitlines()
        for line in lines:
            if line.startswith("| ") and not line.startswith("| process |"):
                row = STOP.fullmatch(line)
                assert row, f"this row names no function and file: {line}"
                stops.append(Stop(chapter, *row.groups()))
    return stops


@cache
def function_lengths(file: str) -> dict[str, int]:
    """Returns the number of lines of each function and method in a file."""
    found = {}
    for node in ast.parse((ROOT / file).read_bytes()).body:
        if isinstance(node, ast.FunctionDef):
            found[node.name] = node
        elif isinstance(node, ast.ClassDef):
            methods = [one for one in node.body if isinstance(one, ast.FunctionDef)]
            found |= {f"{node.name}.{method.name}": method for method in methods}
    return {name: node.end_lineno - node.lineno + 1 for name, node in found.items()}


def trace_new_processes(folder: Path, monkeypatch: pytest.MonkeyPatch, *chapters: str) -> None:
    """Makes each new Python process note the stops that it runs, in the file `trace`."""
    files = {stop.function: stop.file for stop in read_stops() if stop.chapter in chapters}
    site = folder / "site"
    site.mkdir()
    (site / "sitecustomize.py").write_text(TRACER.format(files=files, trace=str(folder / "trace")))
    monkeypatch.setenv("PYTHONPATH", str(site), prepend=os.pathsep)


def missed_stops(chapter: str, trace: Path) -> set[str]:
    expected = {stop.function for stop in read_stops() if stop.chapter == chapter}
    assert expected
    return expected - set(trace.read_text().split())


def test_the_stops_exist_and_can_be_read_in_an_evening() -> None:
    stops = read_stops()

    assert {stop.chapter for stop in stops} == {"A node starts", "A call", "A restart", "A ballot"}
    assert len({stop.function for stop in stops}) == len(stops)  # a trace has only their names
    assert [stop for stop in stops if stop.function not in function_lengths(stop.file)] == []
    assert sum(function_lengths(stop.file)[stop.function] for stop in stops) < LINES_MAX


@pytest.mark.long
def test_a_start_a_call_and_a_restart_pass_all_their_stops(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    chapters = ("A node starts", "A call", "A restart")
    trace_new_processes(tmp_path, monkeypatch, *chapters)
    monkeypatch.delenv("OTP_TEST_LONG_PATH", raising=False)
    (tmp_path / "journeys.py").write_text(JOURNEYS)

    subprocess.run([sys.executable, "journeys.py"], cwd=tmp_path, check=True, timeout=110)

    for chapter in chapters:
        assert missed_stops(chapter, tmp_path / chapter) == set(), chapter


@pytest.mark.long
def test_a_ballot_passes_all_its_stops(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path_factory.mktemp("tour")  # short enough for the paths of sockets
    trace_new_processes(folder, monkeypatch, "A ballot")

    async def vote(elections: Elections) -> None:
        poll = await Poll(cluster, elections).opened()
        (folder / "trace").rename(folder / "creation")
        await poll.vote()

    with closing(RealCluster(folder, web=False)) as cluster:
        cluster.run(vote)

    # The creation has placed the election, and may have shown each mailroom the way to it.
    earlier = {"place", "Manager.handle_forward"}
    assert earlier <= set((folder / "creation").read_text().split())
    assert missed_stops("A ballot", folder / "trace") <= earlier
