"""Log files that have only what the program has written."""

from __future__ import annotations

import os
import stat
import time
from pathlib import Path

import pytest

from otp.core.node_files.log_names import remove_logs
from otp.core.tree import LOG_BYTES_INFINITE, LogFile
from otp.telemetry import log_files
from otp.telemetry.log_files import LogFiles, LogFollower, find_logs, last_lines
from otp.telemetry.log_format import LogLine, as_json, json_prefix

ACCESS = b'::1 - - [20/Dec/2026:12:44:%02d +0000] "GET /%d HTTP/1.1" 200 5\n'
AT = 1797770640.0  # 12:44:00
CLOCK_OF_FILES = 5
"""Linux's CLOCK_REALTIME_COARSE, some milliseconds late, which gives files their times."""


def raw(file: Path | str = "", **fields: int) -> LogFile:
    return LogFile(str(file), format="raw", **fields)


def new_files(folder: Path) -> LogFiles:
    return LogFiles(str(folder), max_bytes=10**6, files=3)


def shown(lines: list[LogLine]) -> list[tuple[str, str]]:
    return [(line.path, line.line) for line in lines]


def test_a_raw_file_is_readable_and_removed_with_its_node(tmp_path: Path) -> None:
    logs = tmp_path / "logs"
    files = new_files(logs)
    assert files.place("root/a", raw(mode=0o644)) == "raw"
    files.append("root/a", b"one\r\n\n\xff\n", now=0)
    file = logs / "root@a.log"
    assert file.read_bytes() == b"one\r\n\n\xff\n"
    assert stat.S_IMODE(file.stat().st_mode) == 0o644
    os.utime(file, (AT, AT))
    moved = logs.rename(tmp_path / "moved")
    assert find_logs(f"{moved}/") == {"root/a": "root@a.link"}
    lines = last_lines(str(moved), ["root@a.link"], 9)
    assert lines == [LogLine(AT, "", "root/a", "stdout", text) for text in ("one", "", "\\xff")]
    assert log_files.last_error(str(moved), "root/a") == "\\xff"
    remove_logs(str(moved))
    assert not moved.exists()


def test_the_umask_does_not_hide_a_file_from_its_readers(tmp_path: Path) -> None:
    files, file = new_files(tmp_path / "logs"), tmp_path / "own" / "a.log"
    before = os.umask(0o077)
    try:
        files.place("a", raw(file, mode=0o644))
        files.append("a", b"one\n", now=0)
    finally:
        os.umask(before)
    assert [stat.S_IMODE(one.stat().st_mode) for one in (file, file.parent)] == [0o644, 0o755]


def test_lines_with_a_time_are_sorted_and_selected_by_it(tmp_path: Path) -> None:
    files = new_files(tmp_path)
    files.place("root/web", raw(tmp_path / "access"))
    for number in range(0, 40, 10):
        files.append("root/web", ACCESS % (number, number) + b"no time\n", now=0)
        prefix = json_prefix(AT + number + 5, "n", "root/b", "stdout")
        files.append("root/b", as_json(prefix, b"b%d\n" % number), now=0)
    names = list(find_logs(str(tmp_path)).values())
    recent = last_lines(str(tmp_path), names, 99, since=AT + 20)
    order = [line.line.partition("GET ")[2][:3] or line.line for line in recent]
    assert [text for text in order if text != "no time"] == ["/20", "b20", "/30", "b30"]


def test_new_lines_of_a_large_file_without_times_are_limited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_files, "UNTIMED_MAX", 3)
    files = new_files(tmp_path)
    files.place("a", raw(max_bytes=10))
    for number in range(9):
        files.append("a", b"%d\n" % number, now=0)
    texts = [line.line for line in last_lines(str(tmp_path), ["a.link"], 99, since=1.0)]
    assert texts == ["6", "7", "8"]
    assert len(last_lines(str(tmp_path), ["a.link"], 8)) == 8


@pytest.mark.parametrize("first", ["raw", "json"])
def test_a_file_has_lines_of_one_format(tmp_path: Path, first: str) -> None:
    logs = tmp_path / "logs"
    files = new_files(logs)
    written = {"raw": b"hello\n", "json": as_json(json_prefix(1, "n", "a", "stdout"), b"hello\n")}
    second = "json" if first == "raw" else "raw"
    for format in (first, second, second):
        files.place("a", raw() if format == "raw" else None)
        files.append("a", written[format], now=0)
        files.close("a")
    assert (logs / "a.log").read_bytes() == 2 * written[second]
    assert (logs / "a.log.1").read_bytes() == written[first]
    remove_logs(str(logs))
    assert not logs.exists()


def test_lines_of_a_shared_raw_file_are_shown_once(tmp_path: Path) -> None:
    files = new_files(tmp_path)
    paths = ("root/pool/0", "root/pool/1")
    for path in paths:
        files.place(path, raw(tmp_path / "pool"))
        files.append(path, b"old\n", now=0)
    found = find_logs(str(tmp_path))
    assert found.keys() == {*paths}
    follower = LogFollower(str(tmp_path), lambda path: True)
    for path in paths:
        files.append(path, f"from {path[-1]}\n".encode(), now=0)
    new = [("root/pool", "from 0"), ("root/pool", "from 1")]
    assert shown(last_lines(str(tmp_path), [*found.values()], 2)) == new
    assert shown(last_lines(str(tmp_path), [found[paths[1]]], 1)) == [(paths[1], "from 1")]
    assert shown(follower.read()) == new
    assert follower.read() == []


def test_a_follower_shows_only_new_lines_of_a_raw_file(tmp_path: Path) -> None:
    logs, own = tmp_path / "logs", tmp_path / "own.log"
    own.write_text("written before by another tool\n")
    files = new_files(logs)
    files.append("root/other", b"", now=0)
    follower = LogFollower(str(logs), lambda path: path != "root/unwanted")
    files.place("root/a", raw(own))
    files.place("root/unwanted", raw())
    files.append("root/a", b"one\n", now=0)
    files.append("root/unwanted", b"unwanted\n", now=0)
    assert shown(follower.read()) == [("root/a", "one")]
    own.rename(tmp_path / "own.log-20261220")  # as logrotate does
    files.append("root/a", b"two\n", now=9)
    assert shown(follower.read()) == [("root/a", "two")]
    own.rename(tmp_path / "own.log-20261221")
    late = LogFollower(str(logs), lambda path: path == "root/a")
    files.append("root/a", b"a line in a file that is longer than before\n", now=99)
    assert len(follower.read()) == len(late.read()) == 1


@pytest.mark.parametrize("own", [False, True])
def test_each_line_is_shown_once_while_the_format_changes(tmp_path: Path, own: bool) -> None:
    files = new_files(tmp_path / "logs")
    file = str(tmp_path / "own.log") if own else ""
    files.place("a", LogFile(file))
    files.append("a", b"", now=0)
    follower, found = LogFollower(str(tmp_path / "logs"), lambda path: True), list[LogLine]()
    for number, format in enumerate(("json", "raw", "json", "raw")):
        files.place("a", raw(file) if format == "raw" else LogFile(file))
        line = b"%d\n" % number
        if format == "json":
            line = as_json(json_prefix(time.time(), "n", "a", "stdout"), line)
        files.append("a", line, now=0)
        files.close("a")
        found += [*follower.read(), *follower.read()]
        written = time.time()
        while time.clock_gettime(CLOCK_OF_FILES) <= written:
            pass  # else a raw line is older than the JSON line before it
    assert [line.line for line in found] == ["0", "1", "2", "3"]
    assert [line.line for line in last_lines(str(tmp_path / "logs"), ["a.link"], 3)] == [*"123"]


def test_a_raw_file_without_lines_is_known(tmp_path: Path) -> None:
    files = new_files(tmp_path)
    files.place("root/a", raw())
    files.append("root/a", b"", now=0)
    assert (tmp_path / "root@a.log").read_bytes() == b""
    assert find_logs(str(tmp_path)) == {"root/a": "root@a.link"}
    assert log_files.last_error(str(tmp_path), "root/a") == ""


def test_an_infinite_file_is_not_rotated(tmp_path: Path) -> None:
    files = LogFiles(str(tmp_path), max_bytes=4, files=3)
    files.place("a", raw(tmp_path / "a", max_bytes=LOG_BYTES_INFINITE))
    for _ in range(9):
        files.append("a", b"line\n", now=0)
    assert {file.name for file in tmp_path.iterdir()} == {"a", "a.link"}
    assert (tmp_path / "a").read_bytes() == b"line\n" * 9
