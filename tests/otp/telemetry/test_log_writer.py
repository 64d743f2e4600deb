"""The logger's buffer, with a disk that the test stalls."""

import os
import threading
from contextlib import closing
from unittest.mock import Mock

import pytest

from otp.core.loop.reactor import Reactor
from otp.core.protocol.frames import DiskStalled, LinesDropped, LoggerProblem
from otp.telemetry import log_writer
from otp.telemetry.log_writer import LogWriter
from tests.support.containing import Planted, explode

LINE = b"x" * 999 + b"\n"


class Disk:
    def __init__(self, reactor):
        self.reactor = reactor
        self.works = threading.Event()
        self.writes = []
        self.sent = []
        self.writer = LogWriter(
            reactor,
            write=self._write,
            folder_of=lambda path: "/logs",
            send=self.sent.append,
            has_room=Mock(),
        )

    def _write(self, path, lines):
        self.works.wait()
        self.writes.append((path, lines))

    def append(self, path, lines):
        self.writer.append(path, lines)
        self.reactor.after(0, Mock())
        self.reactor.run_once()


@pytest.fixture
def disk(monkeypatch):
    monkeypatch.setattr(log_writer, "BUFFER_BYTES", 10_000)
    monkeypatch.setattr(log_writer, "PATIENCE_SECONDS", 0)
    with closing(Reactor()) as reactor:
        made = Disk(reactor)
        yield made
        made.works.set()
        os.close(made.writer._order)  # which ends its thread


def test_on_a_healthy_disk_a_line_is_written_before_the_round_ends(disk, monkeypatch):
    monkeypatch.setattr(log_writer, "PATIENCE_SECONDS", 30)
    disk.works.set()
    seen = []
    disk.reactor.at_end_of_round(lambda: seen.extend(disk.writes))

    disk.append("a", LINE)

    assert seen == [("a", LINE)]


def test_lines_wait_in_their_order_and_are_written_together(disk):
    for path, line in zip("aabab", (b"1\n", b"2\n", b"3\n", b"4\n", b"5\n"), strict=True):
        disk.append(path, line)
    disk.writer.run("a", lambda: disk.writes.append("report"))
    disk.append("a", b"6\n")
    assert not disk.writer.finish(0.01)

    disk.works.set()

    assert disk.writer.finish(30)
    joined = [("a", b"2\n4\n"), ("b", b"3\n5\n")]
    assert disk.writes == [("a", b"1\n"), *joined, "report", ("a", b"6\n")]


@pytest.mark.parametrize("drops", [False, True])
def test_beyond_the_buffer_programs_wait_or_lines_are_counted(disk, monkeypatch, drops):
    monkeypatch.setattr(log_writer, "STALL_SECONDS", 0)
    disk.writer.drops = drops
    for _ in range(12):
        disk.append("a", LINE)
    assert disk.writer.must_wait != drops

    disk.works.set()
    assert disk.writer.finish(30)

    assert not disk.writer.must_wait
    assert b"".join(lines for _, lines in disk.writes) == LINE * (9 if drops else 12)
    assert [one.folder for one in disk.sent if isinstance(one, DiskStalled)] == ["/logs", ""]
    counted = [
        LinesDropped("/logs", "the disk has stalled"),
        LinesDropped("/logs", ""),
        LoggerProblem("log files are being written again; 3 lines were dropped (/logs)"),
    ]
    others = dict.fromkeys(one for one in disk.sent if not isinstance(one, DiskStalled))
    assert [*others] == counted * drops


def test_an_exception_in_a_task_ends_the_logger_after_the_news_before_it(disk):
    disk.writer.run("a", lambda: disk.writer.news.append("logged"))
    disk.writer.run("a", explode)

    with pytest.raises(Planted):
        disk.writer.finish(30)

    assert disk.sent == ["logged"]
