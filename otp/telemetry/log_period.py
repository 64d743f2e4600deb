"""Reads all log lines since a point in time, in time order, and with little memory.

It first goes through each log backwards, and only notes where its blocks of lines are. Then it
decodes them from the oldest on, holding about one block of each log. All files stay open from the
first step, so a rotation during a slow `| less` neither repeats a line nor drops one.
"""

from __future__ import annotations

import heapq
import math
import os
from bisect import bisect_right
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack
from operator import attrgetter
from typing import NamedTuple

from otp.core.node_files.log_names import rotated_files
from otp.core.system.safe_paths import UnsafePath
from otp.telemetry import log_files
from otp.telemetry.log_files import Source, node_line
from otp.telemetry.log_format import LogLine, decode, decode_block, raw_line, time_in

HELD_BYTES = 2 * 1024 * 1024
"""One block of each log makes about so many bytes. With many logs, the blocks are smaller."""
BLOCK_BYTES_MIN = 2048
BATCH_LINES = 1_000
"""After reading so many lines or `HELD_BYTES` of them, it passes on those that are in order."""
_time_of = attrgetter("at")


class _Block(NamedTuple):
    """Complete lines in an open log file of this `path`. The next line is from the time `until`."""

    fd: int
    start: int
    size: int
    path: str
    until: float


def lines_since(folder: str, names: Sequence[str], since: float) -> Generator[list[LogLine]]:
    """Yields the lines of these log files in batches, sorted by time. Raises OSError."""
    sources = log_files.sources_of(folder, names)
    share = HELD_BYTES // max(len(sources), 1)
    block_bytes = min(max(share, BLOCK_BYTES_MIN), log_files.BLOCK_BYTES)

    with ExitStack() as files:
        unread = [_find_blocks(source, since, block_bytes, files) for source in sources]
        # The time up to which each log has been read. No earlier line can follow the least one.
        reached = [(-math.inf, number) for number, blocks in enumerate(unread) if blocks]
        held: list[LogLine] = []
        new_lines = 0
        new_bytes = 0

        while reached:
            at, number = heapq.heappop(reached)
            block = unread[number].pop()
            lines = [line for line in _lines_in(block, sources[number]) if line.at >= since]
            if unread[number]:
                heapq.heappush(reached, (lines[-1].at if lines else at, number))
            held += lines
            new_lines += len(lines)
            new_bytes += block.size
            if reached and new_lines < BATCH_LINES and new_bytes < HELD_BYTES:
                continue

            held.sort(key=_time_of)  # stable, so lines with the same time keep their order
            count = bisect_right(held, reached[0][0], key=_time_of) if reached else len(held)
            yield held[:count]
            del held[:count]
            new_lines = 0
            new_bytes = 0


def _find_blocks(source: Source, since: float, block_bytes: int, files: ExitStack) -> list[_Block]:
    """Returns the blocks of a log that may have lines since then, the newest first."""
    try:
        names = rotated_files(source.folder, source.name)
    except OSError:
        if source.path:
            return []  # somebody has deleted or replaced the folder of a child's own file
        raise

    blocks: list[_Block] = []
    inodes = set()
    for name in reversed(names):
        try:
            fd = files.enter_context(source.open(name)).fileno()
            path = source.path if source.raw else log_files.path_of(source, name)
        except FileNotFoundError, UnsafePath:
            continue  # rotated in this moment, or replaced by another user
        status = os.fstat(fd)
        if status.st_ino in inodes:
            continue  # it has got the next number since it was opened
        inodes.add(status.st_ino)

        until = status.st_mtime
        untimed = 0
        for start, data in _backwards(fd, status.st_size, block_bytes):
            block = _Block(fd, start, len(data), path, until)
            if source.raw:
                lines = data.removesuffix(b"\n").split(b"\n")
                first, untimed, too_old = _scan_raw(lines, path, untimed)
                if too_old:
                    cut = sum(len(line) + 1 for line in lines[:too_old])
                    rest = block._replace(start=start + cut, size=len(data) - cut)
                    return [*blocks, rest] if rest.size > 0 else blocks
            else:
                first = _first_time(data, path)

            blocks.append(block)
            if first is not None:
                if first < since:
                    return blocks
                until = min(until, first)
            if source.raw and until < since:
                return blocks
    return blocks


def _backwards(fd: int, end: int, block_bytes: int) -> Iterator[tuple[int, bytes]]:
    """Yields blocks of complete lines with their positions, from `end` to the file's beginning."""
    size = block_bytes
    while end:
        start = max(0, end - size)
        data = os.pread(fd, end - start, start)
        partial = data.find(b"\n", 0, -1) + 1 if start else 0
        if start and not partial:
            size *= 2  # a single line is longer
            continue
        end = start + partial
        size = block_bytes
        yield end, data[partial:]


def _first_time(data: bytes, path: str) -> float | None:
    """Returns the time of the first log line. A header or a damaged line may precede it."""
    start = 0
    while (end := data.find(b"\n", start)) >= 0:
        try:
            return decode(data[start:end], path).at
        except ValueError:
            start = end + 1
    return None


def _scan_raw(lines: Sequence[bytes], path: str, untimed: int) -> tuple[float | None, int, int]:
    """Looks at both ends of a block of a raw file, which `untimed` lines without a time follow.

    Returns its first time, the number of lines without a time from its beginning on, and how many
    of its first lines are beyond `UNTIMED_MAX`.
    """
    room = log_files.UNTIMED_MAX - untimed
    for count, line in enumerate(reversed(lines)):
        if _raw_time(line, path) is not None:
            break
        if count == room:
            return None, 0, len(lines) - count

    for count, line in enumerate(lines):
        if (at := _raw_time(line, path)) is not None:
            return at, count, max(0, count - log_files.UNTIMED_MAX)
    return None, untimed + len(lines), 0


def _raw_time(line: bytes, path: str) -> float | None:
    earlier = node_line(line, path)
    return earlier.at if earlier else time_in(line)


def _lines_in(block: _Block, source: Source) -> list[LogLine]:
    data = os.pread(block.fd, block.size, block.start)
    if source.raw:
        return _raw_lines(data, block)
    try:
        lines = decode_block(data, block.path)
    except ValueError:
        return source.decode(data.split(b"\n"), block.path, 0.0)
    return [line for line in lines if line.path == source.path] if source.path else lines


def _raw_lines(data: bytes, block: _Block) -> list[LogLine]:
    """Gives each line the time that it contains, or else that of the line after it."""
    at = block.until
    lines = []
    for line in reversed(data.removesuffix(b"\n").split(b"\n") if data else []):
        earlier = node_line(line, block.path)
        at = min(at, (earlier.at if earlier else time_in(line)) or at)
        lines.append(earlier or raw_line(line, at, block.path))
    return lines[::-1]
