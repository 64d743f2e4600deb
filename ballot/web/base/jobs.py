"""Work that a site gives to other processes, so that it always answers at once."""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Callable, Coroutine, Hashable
from typing import Any, Generic, TypeVar

import msgspec
from litestar.exceptions import ServiceUnavailableException
from msgspec.structs import replace

from ballot.i18n.language import current, say
from ballot.report.names import visible
from ballot.web.base.api_types import Broken
from ballot.web.base.cluster_reader import ClusterReader, KnownElection, is_own
from ballot.web.base.job_types import (
    SECONDS_MAX,
    SIZE_BYTES,
    Answer,
    AnyTask,
    Audited,
    AuditTask,
    Failed,
    Success,
    Task,
)

WAITING_MAX = 20
"""Pieces of work of one kind that run or wait."""
BROKEN_SECONDS = 600.0
"""How long the finding of an audit stands. After that, `ballot recover` can have mended the log."""

T = TypeVar("T")


class CountError(ServiceUnavailableException):
    """There is no result now; the message says why."""


class LogIsBroken(CountError):
    """The audit has found an event that breaks a rule. Trying again does not help."""

    status_code = 409

    def __init__(self, broken: Broken) -> None:
        super().__init__(broken_text(broken))
        self.broken = broken


def broken_text(broken: Broken) -> str:
    """Says what the audit has found. A site cannot tell a lie from a bug, so it says neither."""
    return say(
        "The log of this vote breaks a rule ({rule}). The node {node} has written it. This site "
        "does not count it.",
        rule=visible(f"{broken.event}: {broken.rule}"),
        node=visible(broken.writer or "?"),
    )


class SharedWork(Generic[T]):
    """Work of one kind. It runs once for all who wait for it, and the latest results are kept.

    At most `at_once` pieces run at the same time. `most` limits the results that are kept, and
    `bytes_max` their sizes. The last one stays, whatever its size.
    """

    def __init__(
        self, *, at_once: int, most: int, size: Callable[[T], int], bytes_max: int
    ) -> None:
        self._places = asyncio.Semaphore(at_once)
        self._most, self._bytes_max, self._size = most, bytes_max, size
        self._running: dict[Hashable, asyncio.Task[T]] = {}
        self._kept: dict[Hashable, T] = {}

    def result(self, key: Hashable) -> T | None:
        """Returns what is kept, or None."""
        if key not in self._kept:
            return None
        self._kept[key] = self._kept.pop(key)  # now it is the latest
        return self._kept[key]

    def start(self, key: Hashable, work: Callable[[], Coroutine[Any, Any, T]]) -> asyncio.Task[T]:
        """Returns the work that runs for this key, or starts it. Raises CountError.

        Wait for it with `asyncio.shield`, since others may wait, too.
        """
        running = self._running.get(key)
        if running is None:
            if len(self._running) >= WAITING_MAX:
                raise CountError(say("Too many elections are being counted; try later."))
            running = self._running[key] = asyncio.create_task(self._run(work))
            running.add_done_callback(lambda task: self._finish(key, task))
        return running

    async def _run(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        async with self._places:
            return await work()

    def _finish(self, key: Hashable, task: asyncio.Task[T]) -> None:
        del self._running[key]
        if task.cancelled() or task.exception() is not None:
            return
        self._kept.pop(key, None)
        self._kept[key] = task.result()
        total = sum(map(self._size, self._kept.values()))
        while len(self._kept) > 1 and (len(self._kept) > self._most or total > self._bytes_max):
            total -= self._size(self._kept.pop(next(iter(self._kept))))


async def run_nearest(
    reader: ClusterReader, known: KnownElection, task: Task, *, only_own: bool = False
) -> Success:
    """Runs a task with the nearest copy that has the whole log. Raises CountError.

    Whatever the site does in the name of its community needs the copy of this community. If that
    fails the audit, the site asks no other one: the writer could give each of them another log.
    """
    if known.broken is not None and time.monotonic() - known.audited_at < BROKEN_SECONDS:
        raise LogIsBroken(known.broken)
    text = "no copy of this community answers" if only_own else "no node answers"
    version = known.figures.version
    for node in reader.nearest(known.record) if reader.folders else ():
        own = is_own(node, reader.community)
        if not own and (only_own or known.broken is not None):
            break
        answer = await run(replace(task, node=node, folders=reader.folders))
        broken = _broken(known, answer) if isinstance(answer, Failed) else None
        if own and (broken is not None or not isinstance(answer, Failed)):
            if broken is not None and broken != known.broken:
                print(f"audit: {known.key}: {broken_text(broken)}", file=sys.stderr, flush=True)
            known.broken, known.audited_at = broken, time.monotonic()
            known.audited_version = version
        if not isinstance(answer, Failed):
            return answer
        if broken is not None:
            raise LogIsBroken(broken)
        text = answer.text
        if answer.for_all:
            break
    if known.broken is not None:
        raise LogIsBroken(known.broken)
    raise CountError(f"The ballots cannot be counted now: {text}.")


def _broken(known: KnownElection, failed: Failed) -> Broken | None:
    """Returns what the audit has found. The record knows the present writer better than the log."""
    if failed.broken is None or not known.record or known.record.epoch != failed.epoch:
        return failed.broken
    return replace(failed.broken, writer=known.record.writer)


async def audited(reader: ClusterReader, known: KnownElection) -> Audited:
    """Returns the state of an election, if the own copy passes the audit. Raises CountError."""
    task = AuditTask(reader.community, known.key, known.figures.status)
    answer = await run_nearest(reader, known, task, only_own=True)
    assert isinstance(answer, Audited)
    return answer


async def run(task: AnyTask) -> Answer:
    """Runs a task in a new process, which answers in the language of this one."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", "ballot.web.job_process"),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    assert process.stdin is not None and process.stdout is not None
    text, output = msgspec.msgpack.encode((current().asked, task)), b""
    try:
        async with asyncio.timeout(SECONDS_MAX):
            process.stdin.write(len(text).to_bytes(SIZE_BYTES, "big") + text)
            await process.stdin.drain()  # and the pipe stays open: see `counter.main`
            output = await process.stdout.read()
            await process.wait()
    except (TimeoutError, ConnectionError):
        output = b""
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
        process.stdin.close()
    if not output:
        return Failed(f"the count ended with code {process.returncode}")
    answer: Answer = msgspec.msgpack.decode(output, type=Answer)
    return answer
