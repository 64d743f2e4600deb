"""Read-your-writes consistency: a response shows all that the site confirmed before the request.

`fresh_read` runs before all routes. It brings the `ClusterReader` up to date, so routes only read
what the reader knows. A route with the option `calls_fresh_read=True` calls it by itself, to send
its own queries at the same time.

- A path that names a vote waits for the questions of this vote.
- All other paths, and all officers' pages, wait for the elections that officers have viewed or
  changed since the last time. So a list of many elections usually asks nobody.
- For a dormant election, only the record is read: it changes before the log does.

The writer only says how long its log is. All that a page shows comes from the nearest copy.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from heapq import nlargest
from math import inf
from typing import Any

import otp
from ballot.client import WAKE_SECONDS_MAX
from ballot.cluster.records import CoordinationError
from ballot.office.loops import SharedCall
from ballot.web.base.cluster_reader import (
    UNANSWERED,
    WRITER_ROUND_TRIPS,
    WRITER_SECONDS_MAX,
    ClusterReader,
    KnownElection,
)

WAIT_SECONDS_MAX = 1.35 * WRITER_SECONDS_MAX
"""The total time that a request waits for the writers, and then for the local copies."""
WAIT_ROUND_TRIPS = 2 * WRITER_ROUND_TRIPS
"""Round trips that are added to the wait. An earlier query must end before the next begins."""
LOOK_UPS_PER_SECOND = 10
"""How often unknown keys make a process ask the record store. Further requests share the next."""
LOOK_UP_SECONDS_MAX = 2.0
NOTED_MAX = 100
"""The most elections outside its path that a request waits for. The next request does the rest."""
_OFFICE_VOTE_PATH = re.compile(r"/office/+([^/]+)/+([^/]+)")


class _Request:
    """The fresh read of one request. `read` carries it out."""

    def __init__(self, read: Callable[[_Request], Awaitable[None]]) -> None:
        self.began = time.monotonic()
        self.deadline = self.began + WAIT_SECONDS_MAX
        """When the request stops waiting for writers, before network time is added."""
        self.may_lack_votes = False
        self.done = SharedCall(partial(read, self))


_request = ContextVar[_Request | None]("request", default=None)


async def fresh_read() -> None:
    """Waits until the reader has all that the current request must see. Repeated calls are free."""
    if (request := _request.get()) is not None:
        await request.done.after(request.began)


def request_began() -> float:
    """Returns when the present request arrived (monotonic), or infinity outside of a request."""
    request = _request.get()
    return inf if request is None else request.began


def may_lack_votes() -> bool:
    """Returns whether the record store failed to answer the current request about new votes."""
    request = _request.get()
    return request is not None and request.may_lack_votes


def page_timeout() -> asyncio.Timeout:
    """Returns a timeout for work on this machine. It ends when the request has waited enough."""
    request = _request.get()
    return asyncio.timeout(None if request is None else request.deadline - time.monotonic())


async def in_page_time[T](reader: ClusterReader, keys: Iterable[str], query: Awaitable[T]) -> T:
    """Returns the answer to a query about these elections, within the deadline of a fresh read.

    Raises TimeoutError. Then the answer is unknown, and the page must not show it as empty.
    """
    request = _request.get()
    until = inf if request is None else request.deadline
    nodes = reader.members(keys)
    return await reader.round_trips.wait(query, nodes, until=until, trips=WAIT_ROUND_TRIPS)


def noting(reader: ClusterReader, app: Any) -> Any:
    """Returns an application that notes the vote of an officers' page before it answers.

    The public process passes these requests on, and learns in this way what can have changed.
    """

    async def answer(scope: Any, receive: Any, send: Any) -> None:
        found = _OFFICE_VOTE_PATH.match(scope.get("path", ""))

        async def note_and_send(message: Any) -> None:
            if found and message["type"] == "http.response.start":
                questions, is_complete = reader.questions("/".join(found.groups()))
                for known in questions:
                    known.noted_at = time.monotonic()
                if not is_complete:
                    reader.unknown_at = time.monotonic()
            await send(message)

        await app(scope, receive, note_and_send if found else send)

    return answer


class FreshReads:
    """Shares queries to the cluster between concurrent requests of a process."""

    def __init__(self, reader: ClusterReader) -> None:
        self._reader = reader
        self._look_up = SharedCall(self._read_records, LOOK_UPS_PER_SECOND)
        self._store_answers = True
        self._catch_ups: dict[str, SharedCall] = {}

    def waiting(self, app: Any) -> Any:
        """Returns an application in whose requests `fresh_read` works."""

        async def answer(scope: Any, receive: Any, send: Any) -> None:
            parts, path = scope["path_params"], scope["path"]
            key = f"{parts['facility']}/{parts['id']}" if "facility" in parts else ""
            is_office = path.startswith("/office")
            if is_office and not key and scope["method"] == "POST":
                self._reader.unknown_at = time.monotonic()  # a form can name any vote
            request = None
            if not path.startswith("/health"):
                request = _Request(partial(self._wait, key=key, also_noted=is_office or not key))

            token = _request.set(request)
            try:
                await app(scope, receive, send)
            finally:
                _request.reset(token)

        return noting(self._reader, answer)

    async def _wait(self, request: _Request, *, key: str, also_noted: bool) -> None:
        """Waits until the reader has all that was confirmed before a request, or the time is up."""
        reader = self._reader
        questions, is_complete = reader.questions(key) if key else ([], True)
        if not is_complete or (also_noted and self._look_up.began_at < reader.unknown_at):
            at = reader.unknown_at if is_complete else request.began
            request.may_lack_votes = not await self._wait_for_records(at, LOOK_UP_SECONDS_MAX)
            questions, _ = reader.questions(key) if key else ([], True)

        since = self._noted() if also_noted else {}
        since |= {known.key: request.began for known in questions}
        await self._wait_for_dormant(since, questions)

        request.deadline = time.monotonic() + WAIT_SECONDS_MAX
        reads = asyncio.gather(*(self._catch_up(each).after(at) for each, at in since.items()))
        with suppress(TimeoutError):
            await reader.round_trips.wait(
                reads, reader.members(since), until=request.deadline, trips=WAIT_ROUND_TRIPS
            )

    async def _wait_for_records(self, since: float, seconds: float) -> bool:
        """Returns whether the record store has answered a query that began since this time."""
        reader = self._reader
        nodes = reader.nodes if self._store_answers else ()
        until = time.monotonic() + seconds
        try:
            await reader.round_trips.wait(
                self._look_up.after(since), nodes, until=until, trips=WAIT_ROUND_TRIPS
            )
        except TimeoutError:
            self._store_answers = False
        return self._store_answers

    async def _wait_for_dormant(
        self, since: dict[str, float], questions: list[KnownElection]
    ) -> None:
        """Learns whether these elections still sleep, and starts a copy of unread questions."""
        found = filter(None, map(self._reader.known, since))
        if times := [since[known.key] for known in found if known.may_sleep]:
            # Without the record store, none of them can change.
            await self._wait_for_records(max(times), WAIT_SECONDS_MAX)
        if unread := [k.key for k in questions if k.record.asleep and not k.is_at_rest]:
            with suppress(TimeoutError):
                async with asyncio.timeout(WAKE_SECONDS_MAX):
                    await asyncio.gather(*(self._catch_up(key).after(since[key]) for key in unread))

    def _noted(self) -> dict[str, float]:
        """Returns the elections that may have changed since they were last read, and when."""
        noted = (
            (known.noted_at, known.key)
            for known in self._reader.noted()
            if known.noted_at > self._catch_up(known.key).began_at
        )
        return {key: at for at, key in nlargest(NOTED_MAX, noted)}

    def _catch_up(self, key: str) -> SharedCall:
        if key not in self._catch_ups:
            self._catch_ups[key] = SharedCall(partial(self._reader.catch_up, key))
        return self._catch_ups[key]

    async def _read_records(self) -> None:
        try:
            await self._reader.read_records(noticed=False)
        except CoordinationError, otp.CallTimeout:
            self._store_answers = False
        except UNANSWERED:  # no node answers: the loop of the reader reports it
            pass
        else:
            self._store_answers = True
