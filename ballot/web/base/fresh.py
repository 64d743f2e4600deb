"""Read-your-writes consistency: a response shows all that the site confirmed before the request.

`FreshReads` runs before all routes. It brings the `ClusterReader` up to date, so routes only read
what the reader knows:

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
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from heapq import nlargest
from math import inf
from typing import Any

from ballot.client import WAKE_SECONDS_MAX
from ballot.office.loops import SharedCall
from ballot.web.base.cluster_reader import (
    UNANSWERED,
    WRITER_SECONDS_MAX,
    ClusterReader,
    KnownElection,
)

WAIT_SECONDS_MAX = 1.35 * WRITER_SECONDS_MAX
"""How long a request waits in all: for the writers, and then for the own copies."""
LOOK_UPS_PER_SECOND = 10
"""How often unknown keys make a process ask the record store. Further requests share the next."""
LOOK_UP_SECONDS_MAX = 2.0
NOTED_MAX = 100
"""Elections for which one request waits, beside those of its path. The next one continues."""
_OF_OFFICERS = re.compile(r"/office/+([^/]+)/+([^/]+)")

_deadline = ContextVar[float | None]("deadline", default=None)
_began = ContextVar[float]("began", default=inf)


def request_began() -> float:
    """Returns when the present request arrived (monotonic), or infinity outside of a request."""
    return _began.get()


def page_timeout() -> asyncio.Timeout:
    """Returns a timeout that ends when the present request has waited long enough for writers."""
    return asyncio.timeout_at(_deadline.get())


def noting(reader: ClusterReader, app: Any) -> Any:
    """Returns an application that notes the vote of an officers' page before it answers.

    The public process passes these requests on, and learns in this way what can have changed.
    """

    async def answer(scope: Any, receive: Any, send: Any) -> None:
        found = _OF_OFFICERS.match(scope.get("path", ""))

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
        self._catch_ups: dict[str, SharedCall] = {}

    def waiting(self, app: Any) -> Any:
        """Returns an application that calls a route when the reader is up to date for it."""

        async def answer(scope: Any, receive: Any, send: Any) -> None:
            parts, path = scope["path_params"], scope["path"]
            key = f"{parts['facility']}/{parts['id']}" if "facility" in parts else ""
            is_office = path.startswith("/office")
            if is_office and not key and scope["method"] == "POST":
                self._reader.unknown_at = time.monotonic()  # a form can name any vote
            if path != "/health":
                await self._wait(key, also_noted=is_office or not key)
            await app(scope, receive, send)

        return noting(self._reader, answer)

    async def _wait(self, key: str, *, also_noted: bool) -> None:
        """Waits until the reader has all that was confirmed until now, or until the time is up."""
        reader, now = self._reader, time.monotonic()
        _began.set(now)
        questions, is_complete = reader.questions(key) if key else ([], True)
        if not is_complete or (also_noted and self._look_up.began_at < reader.unknown_at):
            with suppress(TimeoutError):
                async with asyncio.timeout(LOOK_UP_SECONDS_MAX):
                    await self._look_up.after(reader.unknown_at if is_complete else now)
            questions, _ = reader.questions(key) if key else ([], True)
        since = self._noted() if also_noted else {}
        since |= {known.key: now for known in questions}
        await self._wait_for_dormant(since, questions)
        _deadline.set(asyncio.get_running_loop().time() + WAIT_SECONDS_MAX)
        with suppress(TimeoutError):
            async with page_timeout():
                await asyncio.gather(*(self._catch_up(k).after(at) for k, at in since.items()))

    async def _wait_for_dormant(
        self, since: dict[str, float], questions: list[KnownElection]
    ) -> None:
        """Learns whether these elections still sleep, and starts a copy of unread questions."""
        found = filter(None, map(self._reader.known, since))
        if times := [since[known.key] for known in found if known.may_sleep]:
            with suppress(TimeoutError):  # without the record store, none of them can change
                async with asyncio.timeout(WAIT_SECONDS_MAX):
                    await self._look_up.after(max(times))
        if unread := [k.key for k in questions if k.record.asleep and not k.is_at_rest]:
            with suppress(TimeoutError):
                async with asyncio.timeout(WAKE_SECONDS_MAX):
                    await asyncio.gather(*(self._catch_up(key).after(since[key]) for key in unread))

    def _noted(self) -> dict[str, float]:
        """Returns the elections that were noted after their last question, with that time."""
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
        with suppress(*UNANSWERED):  # the loop of the reader reports it
            await self._reader.read_records(noticed=False)
