from __future__ import annotations

import os
import re
import shutil
import stat
import time
from pathlib import Path
from typing import Any

import pytest

from otp.core.node_files.log_names import file_name, remove_logs, rotated_files
from otp.core.tree import LogFile
from otp.telemetry import log_files
from otp.telemetry.log_files import (
    LogFiles,
    LogFollower,
    find_logs,
    last_lines,
)
from otp.telemetry.log_format import LogLine, as_json, as_text, json_prefix


def contents(folder: Path) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in folder.iterdir()}


def test_a_group_may_read_the_files(tmp_path: Path) -> None:
    files = LogFiles(str(tmp_path), max_bytes=100, files=2, mode=0o640)
    files.append("a", b"1\n", 0.0)
    files.close("a")
    (file,) = tmp_path.iterdir()
    assert stat.S_IMODE(file.stat().st_mode) == 0o640


def test_a_full_file_is_rotated_and_the_oldest_one_removed(tmp_path: Path) -> None:
    files = LogFiles(str(tmp_path), max_bytes=4, files=3)
    for number in range(5):
        files.append("pool/w1", b"%d..\n" % number, now=0)
    assert contents(tmp_path) == {
        "pool@w1.log": b"4..\n",
        "pool@w1.log.1": b"3..\n",
        "pool@w1.log.2": b"2..\n",
    }
    order = [os.path.basename(file) for file in rotated_files(str(tmp_path), "pool@w1.log")]
    assert order == ["pool@w1.log.2", "pool@w1.log.1", "pool@w1.log"]


def test_with_files_1_a_full_file_is_replaced(tmp_path: Path) -> None:
    files = LogFiles(str(tmp_path), max_bytes=4, files=1)
    for number in range(3):
        files.append("a", b"%d..\n" % number, now=0)
    assert contents(tmp_path) == {"a.log": b"2..\n"}


def test_existing_files_are_continued(tmp_path: Path) -> None:
    for data in (b"1\n", b"2\n"):
        files = LogFiles(str(tmp_path), max_bytes=100, files=2)
        files.append("a", data, now=0)
        files.close("a")
        files.close("a")
    assert contents(tmp_path) == {"a.log": b"1\n2\n"}


def test_a_moved_file_is_created_again(tmp_path: Path) -> None:
    files = LogFiles(str(tmp_path), max_bytes=100, files=2)
    files.append("a", b"1\n", now=10)
    (tmp_path / "a.log").rename(tmp_path / "moved")
    files.append("a", b"2\n", now=10 + log_files.CHECK_SECONDS / 2)
    files.append("a", b"3\n", now=10 + log_files.CHECK_SECONDS * 2)
    assert contents(tmp_path) == {"moved": b"1\n2\n", "a.log": b"3\n"}


def test_a_deleted_folder_is_made_again(tmp_path: Path) -> None:
    folder = tmp_path / "logs"
    files = LogFiles(str(folder), max_bytes=4, files=2, mode=0o640)
    files.append("a", b"1..\n", now=0)
    shutil.rmtree(folder)
    files.append("a", b"2..\n", now=0)  # when the file is rotated
    assert contents(folder) == {"a.log": b"2..\n"}
    shutil.rmtree(folder)
    files.append("a", b"", now=log_files.CHECK_SECONDS * 2)
    assert contents(folder) == {"a.log": b""}
    assert stat.S_IMODE(folder.stat().st_mode) == 0o750


def test_a_deleted_parent_of_the_folder_is_an_error_until_it_is_back(tmp_path: Path) -> None:
    folder = tmp_path / "run" / "logs"
    files = LogFiles(str(folder), max_bytes=100, files=2)
    with pytest.raises(FileNotFoundError):
        files.append("a", b"1\n", now=0)
    folder.parent.mkdir()
    files.append("a", b"2\n", now=0)
    assert contents(folder) == {"a.log": b"2\n"}


def test_a_block_of_lines_fills_several_files(tmp_path: Path) -> None:
    files = LogFiles(str(tmp_path), max_bytes=8, files=9)
    files.append("a", b"1\n2\n3\n", now=0)
    files.append("a", b"4\n5\n6\na long line\n7\n", now=0)
    assert contents(tmp_path) == {
        "a.log.3": b"1\n2\n3\n4\n",
        "a.log.2": b"5\n6\n",
        "a.log.1": b"a long line\n",
        "a.log": b"7\n",
    }


@pytest.mark.long
@pytest.mark.parametrize("format", ["json", "text"])
def test_a_file_that_begins_with_a_very_long_line_is_found_and_removed(
    tmp_path: Path, format: log_files.LogFormat
) -> None:
    folder = tmp_path / "logs"
    files = LogFiles(str(folder.parent / "logs"), max_bytes=1000, files=3, format=format)
    text = '"' * 1_000_000  # as JSON, it is twice as long
    for _ in range(2):
        if format == "json":
            line = as_json(json_prefix(1.0, "n", "root/a", "stdout"), block(text))
        else:
            line = as_text(1.0, "stdout", block(text))
        files.append("root/a", line, 0)
    assert find_logs(str(folder)) == {"root/a": "root@a.log"}
    assert texts(last_lines(str(folder), ["root@a.log"], 9)) == [text, text]
    files.close("root/a")
    remove_logs(str(folder))
    assert not folder.exists()


@pytest.mark.parametrize(
    ("room", "others", "left"),
    [
        (3, False, b""),
        (6, False, b"first\n"),
        (9, False, b"first\n"),
        (9, True, b"first\nsec\n"),  # another program writes to it, too: cut off nothing of that
    ],
)
def test_a_file_has_only_whole_lines_after_a_full_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, room: int, others: bool, left: bytes
) -> None:
    files = LogFiles(str(tmp_path), max_bytes=100, files=2)
    real, sizes = os.write, [room]

    def write(fd: int, data: bytes) -> int:
        if not sizes:
            if others:
                with open(tmp_path / "a.log", "ab") as file:
                    file.write(b"\n")
            raise OSError(28, "No space left on device")
        return real(fd, data[: sizes.pop()])

    monkeypatch.setattr(os, "write", write)
    with pytest.raises(OSError, match="No space left"):
        files.append("a", b"first\nsecond\n", now=0)
    monkeypatch.setattr(os, "write", real)
    files.append("a", b"third\n", now=0)
    ends = b"\n" if others else b""
    assert contents(tmp_path) == {"a.log": left + ends + b"third\n"}


def test_a_follower_reads_each_line_once_if_an_incomplete_one_is_cut_off(tmp_path: Path) -> None:
    writer = Writer(tmp_path, max_bytes=10_000, files=2)
    writer.write("root/a", "one")
    follower = LogFollower(str(tmp_path), lambda path: True)
    file = tmp_path / "root@a.log"
    size = file.stat().st_size
    with file.open("ab") as stream:
        stream.write(b'{"incomp')
    assert follower.read() == []
    os.truncate(file, size)
    assert follower.read() == []
    writer.write("root/a", "two")
    assert texts(follower.read()) == ["two"]


def test_paths_and_open_files_are_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_files, "PATHS_MAX", 3)
    monkeypatch.setattr(log_files, "OPEN_MAX", 2)
    before = len(os.listdir("/proc/self/fd"))
    (tmp_path / "other").touch()
    files = LogFiles(str(tmp_path), max_bytes=2, files=2)
    for path in ("job/1", "job/1", "job/2", "job/1", "job/3", "job/4"):
        files.append(path, b"x\n", now=0)
    assert len(os.listdir("/proc/self/fd")) == before + 2
    names = {"other", "job@1.log", "job@1.log.1", "job@3.log", "job@4.log"}
    assert contents(tmp_path).keys() == names
    for path in ("job/1", "job/3", "job/4"):
        files.close(path)


def test_long_paths_have_unique_short_file_names() -> None:
    one, two = file_name("ä" * 300 + "1"), file_name("ä" * 300 + "2")
    assert one != two
    assert max(len(one.encode()), len(two.encode())) <= 220
    assert file_name("root/pool/w1") == "root@pool@w1.log"


def block(*texts: str) -> bytes:
    return "".join(f"{text}\n" for text in texts).encode()


class Writer:
    """Writes lines as the logger does, one second apart."""

    def __init__(self, folder: Path, max_bytes: int = 10**6, files: int = 3) -> None:
        self._files = LogFiles(str(folder), max_bytes=max_bytes, files=files)
        self._at = 0.0

    def write(self, path: str, *texts: str) -> None:
        self._at += 1
        self._files.append(
            path, as_json(json_prefix(self._at, "n", path, "stdout"), block(*texts)), 0
        )


def write_text(files: LogFiles, *texts: str, at: float = 1.0) -> None:
    files.append("root/web", as_text(at, "stderr", block(*texts)), 0)


def test_text_files_are_readable_for_people_and_for_otp(tmp_path: Path) -> None:
    files = LogFiles(str(tmp_path), max_bytes=300, files=5, format="text")
    begin = 1_800_000_000  # the middle of January 2027, in every time zone
    for number in range(8):
        write_text(files, f"line {number}", '{"level": "info"}', at=begin + number + 0.25)
    first, second, *_ = (tmp_path / "root@web.log").read_text().splitlines()
    assert first == "# output of root/web"
    assert re.fullmatch(r"2027-01-1\dT\d\d:\d\d:\d\d\.250[+-]\d{4} stderr \S.*", second)
    assert len(list(tmp_path.iterdir())) > 1  # rotated
    assert find_logs(str(tmp_path)) == {"root/web": "root@web.log"}
    lines = last_lines(str(tmp_path), ["root@web.log"], 99)
    assert [line.line for line in lines[::2]] == [f"line {number}" for number in range(8)]
    assert lines[-1] == LogLine(begin + 7.25, "", "root/web", "stderr", '{"level": "info"}')
    late = last_lines(str(tmp_path), ["root@web.log"], 99, since=begin + 6)
    assert [line.line for line in late[::2]] == ["line 6", "line 7"]
    remove_logs(str(tmp_path))
    assert not tmp_path.exists()


def test_a_file_that_logrotate_has_truncated_keeps_its_path(tmp_path: Path) -> None:
    files = LogFiles(str(tmp_path), max_bytes=10**6, files=5, format="text")
    write_text(files, "before")
    follower = LogFollower(str(tmp_path), lambda path: path == "root/web")
    os.truncate(tmp_path / "root@web.log", 0)
    write_text(files, "after")
    assert find_logs(str(tmp_path)) == {"root/web": "root@web.log"}
    assert texts(follower.read()) == ["after"]


def texts(lines: list[LogLine]) -> list[str]:
    return [line.line for line in lines]


def test_the_last_lines_of_several_files_are_sorted_by_time(tmp_path: Path) -> None:
    writer = Writer(tmp_path, max_bytes=200)
    for number in range(6):
        writer.write("root/a", f"a{number}", f"a{number}'")
        writer.write("root/pool/b", f"b{number}")
    with (tmp_path / "root@a.log").open("ab") as file:
        file.write(b"torn\n\n{}\n")
    known = find_logs(str(tmp_path))
    assert known == {"root/a": "root@a.log", "root/pool/b": "root@pool@b.log"}
    names = list(known.values())
    assert texts(last_lines(str(tmp_path), names, 5)) == ["a4'", "b4", "a5", "a5'", "b5"]
    assert last_lines(str(tmp_path), names, 0) == []
    everything = texts(last_lines(str(tmp_path), ["root@pool@b.log"], 100))
    assert everything == [f"b{number}" for number in range(6 - len(everything), 6)]


def test_a_follower_reads_new_lines_after_a_rotation(tmp_path: Path) -> None:
    writer = Writer(tmp_path, max_bytes=200, files=4)
    writer.write("root/a", "old")
    follower = LogFollower(str(tmp_path), lambda path: path != "root/other")
    assert follower.read() == []
    for number in range(4):  # two of them fill a file
        writer.write("root/a", f"a{number}")
    writer.write("root/other", "unwanted")
    writer.write("root/b", "new")
    assert texts(follower.read()) == ["a0", "a1", "a2", "a3", "new"]
    assert follower.read() == []
    writer.write("root/b", "more")
    for number in range(30):  # more than the files can hold
        writer.write("root/a", f"c{number}")
    found = texts(follower.read())
    assert found[0] == "more" and found[-1] == "c29"
    shutil.rmtree(tmp_path)
    with pytest.raises(FileNotFoundError):
        follower.read()


@pytest.mark.parametrize("function", ["listdir", "open"])
@pytest.mark.parametrize("call", [1, 2, 3])
def test_a_follower_reads_each_line_once_if_files_are_rotated_meanwhile(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, function: str, call: int
) -> None:
    writer = Writer(tmp_path, max_bytes=1, files=20)  # each line fills a file
    writer.write("a", "old")
    follower = LogFollower(str(tmp_path), lambda path: True)
    writer.write("a", "0")
    writer.write("a", "1")
    original, calls = getattr(os, function), iter(range(1, 100))

    def rotated_after(path: str, *args: Any, **options: Any) -> Any:
        result = original(path, *args, **options)
        is_counted = function == "listdir" or not args[0] & os.O_PATH  # else on the way to a file
        if is_counted and next(calls) == call:
            writer.write("a", "2")
            writer.write("a", "3")
        return result

    monkeypatch.setattr(os, function, rotated_after)
    found = texts(follower.read())
    monkeypatch.undo()
    writer.write("a", "4")
    assert found + texts(follower.read()) == ["0", "1", "2", "3", "4"]


def test_a_follower_keeps_its_place_while_a_rotated_file_has_no_successor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    writer = Writer(tmp_path)
    writer.write("a", "old")
    follower = LogFollower(str(tmp_path), lambda path: True)
    original, calls = os.listdir, iter(range(1, 100))

    def listed_between_two_renames(folder: str) -> list[str]:
        if next(calls) == 2:  # after the follower has read the file
            writer.write("a", "last")
            (tmp_path / "a.log").rename(tmp_path / "a.log.1")
        return original(folder)

    monkeypatch.setattr(os, "listdir", listed_between_two_renames)
    assert follower.read() == []
    Writer(tmp_path).write("a", "new")
    assert sorted(texts(follower.read())) == ["last", "new"]


@pytest.mark.parametrize(
    ("lines", "error"),
    [
        ([], ""),
        (["stdout hello", "stderr bad", "stdout bye", "stderr  "], "bad"),
        (["report started", "stderr bad", "report exited, pid 7 (crash)", "report started"], "bad"),
        (["stderr old", "report exited (crash)", "stdout why", "report exited (crash)"], "why"),
        (["stderr old", "report exited (crash)", "report did not start (no file)"], ""),
        (["stderr bad", "report exited (crash)", "report restarting in 2 s", "stderr new"], "bad"),
    ],
)
def test_the_last_error_is_of_the_run_that_ended_last(
    tmp_path: Path, lines: list[str], error: str
) -> None:
    files = LogFiles(str(tmp_path), max_bytes=10**6, files=2)
    files.append(
        "root/a", as_json(json_prefix(1.0, "n", "root/a", "stderr"), block("x" * 70_000)), 0
    )
    for line in lines:
        stream, text = line.split(" ", 1)
        prefix = json_prefix(2.0, "n", "root/a", stream)  # type: ignore[arg-type]
        files.append("root/a", as_json(prefix, block(text)), 0)
    assert log_files.last_error(str(tmp_path), "root/a") == error
    assert log_files.last_error(str(tmp_path), "root/b") == ""


class OwnFiles:
    """Writes lines of children that have log files of their own."""

    def __init__(self, folder: Path, format: log_files.LogFormat = "json") -> None:
        self.files = LogFiles(str(folder), max_bytes=10**6, files=3, format=format)
        self._format = format

    def write(self, path: str, *texts: str, at: float = 1.0) -> None:
        if self._format == "json":
            lines = as_json(json_prefix(at, "n", path, "stdout"), block(*texts))
        else:
            shared = path if self.files.place_of(path).own else ""
            lines = as_text(at, "stdout", block(*texts), shared)
        self.files.append(path, lines, 0)


@pytest.mark.parametrize("format", ["json", "text"])
def test_children_may_share_a_file_and_readers_tell_them_apart(
    tmp_path: Path, format: log_files.LogFormat
) -> None:
    logs, file = tmp_path / "logs", tmp_path / "own" / "all.log"
    own = OwnFiles(logs, format)
    for path in ("root/a", "root/b"):
        assert own.files.place(path, LogFile(str(file), max_bytes=400, files=9))
    own.files.place("root/c", None)
    for number in range(6):
        own.write("root/a", f"a{number}")
        own.write("root/b", f"stdout b{number}")
    own.write("root/c", "c")
    assert len(list(file.parent.iterdir())) > 1, "it is rotated"
    found = find_logs(str(logs))
    assert found.keys() == {"root/a", "root/b", "root/c"}
    assert texts(last_lines(str(logs), [found["root/a"]], 9)) == [f"a{n}" for n in range(6)]
    assert texts(last_lines(str(logs), [found["root/b"]], 2)) == ["stdout b4", "stdout b5"]
    assert log_files.latest_logs(str(logs), "root/a", 5) == [found["root/a"]]
    assert log_files.last_error(str(logs), "root/b") == "stdout b5"
    remove_logs(str(logs))
    assert not logs.exists() and file.exists(), "only the user removes such a file"


def test_a_follower_finds_the_file_of_a_child_also_when_it_changes(tmp_path: Path) -> None:
    logs = tmp_path / "logs"
    own = OwnFiles(logs)
    one, other = (LogFile(str(tmp_path / name)) for name in ("one.log", "other.log"))
    own.files.place("root/a", one)
    own.write("root/a", "old")
    follower = LogFollower(str(logs), lambda path: True)
    own.write("root/a", "new")
    assert texts(follower.read()) == ["new"]
    own.files.place("root/b", other)
    own.write("root/b", "of yesterday")
    own.write("root/b", "now", at=time.time())
    assert texts(follower.read()) == ["now"]
    own.files.place("root/a", other)
    own.write("root/a", "moved", at=time.time())
    found = [*follower.read(), *follower.read()]
    assert texts(found) == ["moved"]
    own.files.place("root/a", None)
    own.write("root/a", "back")
    assert texts([*follower.read(), *follower.read()]) == ["back"]


def test_a_file_in_the_log_folder_is_read_once(tmp_path: Path) -> None:
    own = OwnFiles(tmp_path)
    own.files.place("root/a", LogFile(str(tmp_path / "web.log")))
    own.write("root/a", "old")
    follower = LogFollower(str(tmp_path), lambda path: True)
    own.write("root/a", "new")
    assert texts(follower.read()) == ["new"]
    assert find_logs(str(tmp_path)) == {"root/a": "root@a.link"}


def test_lines_are_found_again_after_the_log_folder_was_deleted(tmp_path: Path) -> None:
    logs, file = tmp_path / "logs", tmp_path / "own" / "a.log"
    own = OwnFiles(logs)
    own.files.place("root/a", LogFile(str(file)))
    own.write("root/a", "one")
    shutil.rmtree(logs)
    own.files.append("root/a", b"", now=log_files.CHECK_SECONDS * 2)
    assert texts(last_lines(str(logs), ["root@a.link"], 9)) == ["one"]
    shutil.rmtree(file.parent)
    assert find_logs(str(logs)) == {}
    own.files.append("root/a", b"", now=log_files.CHECK_SECONDS * 4)
    own.write("root/a", "two")
    assert texts(last_lines(str(logs), ["root@a.link"], 9)) == ["two"]


def test_a_new_logger_finds_the_file_of_a_child_that_has_exited(tmp_path: Path) -> None:
    logs, file = tmp_path / "logs", tmp_path / "a.log"
    before = OwnFiles(logs)
    before.files.place("root/a", LogFile(str(file)))
    before.write("root/a", "last words")
    after = OwnFiles(logs)
    after.write("root/a", "exited")
    assert texts(last_lines(str(logs), ["root@a.link"], 9)) == ["last words", "exited"]


def test_a_child_has_its_own_size_and_number_of_files(tmp_path: Path) -> None:
    files = LogFiles(str(tmp_path), max_bytes=100, files=0)
    assert not files.place("none", None)
    assert files.place("two", LogFile(max_bytes=4, files=2))
    assert files.place("own", LogFile(str(tmp_path / "own"))), "a file that is named is written"
    for path in ("none", "two", "own"):
        for number in range(4):
            files.append(path, b"%d..\n" % number, now=0)
    found = contents(tmp_path)
    assert found.pop("own.link")
    assert found == {"two.log": b"3..\n", "two.log.1": b"2..\n", "own": b"0..\n1..\n2..\n3..\n"}


@pytest.mark.parametrize("size", [1, 7, 64, 100, 10_000])
def test_files_are_read_from_their_end_in_blocks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    writer = Writer(tmp_path)
    expected = [f"{number} {'ä' * (number % 40)}" for number in range(50)]
    writer.write("root/a", *expected)
    monkeypatch.setattr(log_files, "BLOCK_BYTES", size)
    assert texts(last_lines(str(tmp_path), ["root@a.log"], 99)) == expected
    assert texts(last_lines(str(tmp_path), ["root@a.log"], 3)) == expected[-3:]
