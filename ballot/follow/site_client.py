"""An HTTP client for the sites of an election, which fails over from one to the next."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Container, Iterator, Sequence
from contextlib import closing, contextmanager
from http.client import HTTPException, HTTPResponse
from typing import Any, TypeVar
from urllib.parse import quote, urlsplit

import msgspec

from ballot.web.base.api_types import (
    ElectionDetails,
    ElectionHistory,
    ElectionResult,
    HistoryChange,
)
from otp.core.network.client_tls import http_connection, https_connection

ANSWER_SECONDS_MAX = 45.0
"""Streams have a heartbeat every 15 s, and a count can take 20 s."""
ANSWER_BYTES_MAX = 100_000_000
LINE_BYTES_MAX = 1_000_000
PAUSE_SECONDS_MAX = 30.0
"""The pause between two rounds through all sites. It doubles from 1 s."""
LATE_SECONDS_MAX = 60.0
"""How long after a change a site may not have read it yet."""
OVER = ("election_validated", "election_invalidated")
"""The kinds of changes after which an election can be over."""
_PAGE = re.compile(r"(.*)/elections/([\w.-]+/[\w.-]+?)/?")

T = TypeVar("T")


class BadAddress(ValueError):
    """An address is not that of an election's page."""


class Unavailable(Exception):
    """No site has the answer now."""


class SiteClient:
    """Reads one election from any of several sites. `report` receives messages for the user."""

    def __init__(self, pages: Sequence[str], *, report: Callable[[str], None]) -> None:
        """Raises BadAddress."""
        found = [_PAGE.fullmatch(page.partition("#")[0].partition("?")[0]) for page in pages]
        keys = {match[2] if match else "" for match in found}
        if "" in keys or any(urlsplit(page).scheme not in ("http", "https") for page in pages):
            raise BadAddress(
                "expected the address of an election's page, such as "
                "https://ca.example.org/elections/lake/board"
            )
        if len(keys) > 1:
            raise BadAddress(
                f"these pages belong to different elections: {', '.join(sorted(keys))}"
            )
        (self.key,) = keys
        self._bases = [match[1] for match in found if match]
        self._report, self._reported = report, set[str]()

    # ------------------------------------------------------------ single answers

    @contextmanager
    def up_to_date(self, change: HistoryChange) -> Iterator[None]:
        """Answers inside come from one site, which has read this change. Raises Unavailable.

        Else a site that is late could name the winner of a vote that is void since then.
        """
        known = {each.id for each in self.history().changes}
        site = self._bases[0]
        if change.id not in known and time.time() < change.at + LATE_SECONDS_MAX:
            self._bases.append(self._bases.pop(0))
            raise Unavailable(f"{site}: has not caught up with this change yet")
        yield
        if self._bases[0] != site:
            raise Unavailable(f"{site}: has stopped responding")

    def about(self, change: HistoryChange) -> bytes:
        """Returns a change as JSON, with its election as it is now, and the result if there is one.

        Raises Unavailable.
        """
        with self.up_to_date(change):
            details = self.details(change.election)
            has_result = details.election.status in ("closed", "certified")
            result = self.result(change.election) if has_result else None
        return msgspec.json.encode({"change": change, "election": details, "result": result})

    def details(self, key: str) -> ElectionDetails:
        """Returns an election. Raises Unavailable."""
        return self._get(f"/api/elections/{key}", ElectionDetails)

    def result(self, key: str) -> ElectionResult:
        """Returns the result that a site has counted. Raises Unavailable."""
        return self._get(f"/api/elections/{key}/results", ElectionResult)

    def history(self) -> ElectionHistory:
        """Returns all changes. Raises Unavailable."""
        return self._get(f"/api/elections/{self.key}/history", ElectionHistory)

    def text(self, path: str) -> bytes:
        """Returns a file of the API. Raises Unavailable."""
        return self._try(path, lambda answer: answer.read(ANSWER_BYTES_MAX))

    def is_over(self, done: Container[str]) -> bool:
        """Returns whether all changes are done, and no other can come. Raises Unavailable.

        A site that is late says no, so ask again after a while.
        """
        changes = self.history().changes
        keys = {change.election for change in changes}
        ended = {change.election for change in changes if change.kind in OVER}
        if not changes or ended < keys or any(change.id not in done for change in changes):
            return False
        return all(_is_over(self.details(key)) for key in keys)

    def _get(self, path: str, kind: type[T]) -> T:
        decode = msgspec.json.Decoder(kind, strict=False).decode
        return self._try(path, lambda answer: decode(answer.read(ANSWER_BYTES_MAX)))

    def _try(self, path: str, read: Callable[[HTTPResponse], T]) -> T:
        """Asks one site after the other. The one that has answered is the first one next time."""
        problem = ""
        for _ in self._bases:
            try:
                with self._open(path) as answer:
                    return read(answer)
            except (OSError, HTTPException, msgspec.DecodeError, Unavailable) as error:
                problem = f"{self._bases[0]}: {error or type(error).__name__}"
                if isinstance(error, msgspec.ValidationError):  # such as an unknown rule
                    problem += "; if the site runs a later version of ballot, install that version"
                self._bases.append(self._bases.pop(0))
        raise Unavailable(problem)

    @contextmanager
    def _open(self, path: str, last_event: str = "") -> Iterator[HTTPResponse]:
        """Sends a request to the first site. Raises Unavailable if it has no such answer."""
        parts = urlsplit(self._bases[0])
        kind = https_connection if parts.scheme == "https" else http_connection
        headers = {"last-event-id": quote(last_event, safe=".-")} if last_event else {}
        with closing(kind(parts.netloc, timeout=ANSWER_SECONDS_MAX)) as connection:
            connection.request("GET", f"{parts.path}{path}", headers=headers)
            answer = connection.getresponse()
            if answer.status != 200:
                raise Unavailable(_problem(answer))
            yield answer

    # ------------------------------------------------------------ the stream

    def changes(self, last: str) -> Iterator[tuple[str, HistoryChange | None]]:
        """Yields each change after the id `last`, with the id for the next connection.

        Every 15 s, and at the start of a connection, it yields None as a change. It never ends.
        After `restart`, changes come again with the same ids.
        """
        pause = 1.0
        while True:
            try:
                for id, change in self._events(last):
                    last = id
                    if change is not None:
                        pause = 1.0
                        self._reported.clear()
                    yield last, change
                problem = "the connection was closed"
            except TimeoutError:
                problem = (
                    f"no response for {ANSWER_SECONDS_MAX:g} s; if the site works in a browser, a "
                    "reverse proxy is buffering the events (nginx: `proxy_buffering off`)"
                )
            except (OSError, HTTPException, msgspec.DecodeError, Unavailable) as error:
                problem = str(error) or type(error).__name__
            self._say(f"{self._bases[0]}: {problem}")
            self._bases.append(self._bases.pop(0))
            time.sleep(pause / len(self._bases))
            pause = min(pause * 2, PAUSE_SECONDS_MAX)

    def _events(self, last: str) -> Iterator[tuple[str, HistoryChange | None]]:
        with self._open(f"/api/elections/{self.key}/events", last) as answer:
            fields = dict[str, str]()
            while line := answer.readline(LINE_BYTES_MAX):
                if text := line.decode().rstrip("\r\n"):
                    name, _, value = text.partition(": ")
                    fields[name] = value
                    continue
                if fields.get("event") == "change":
                    change = msgspec.json.decode(fields["data"], type=HistoryChange)
                    last = fields["id"]
                    yield last, change
                else:  # such as a heartbeat
                    yield last, None
                fields = {}

    def _say(self, text: str) -> None:
        """Reports a problem, but the same one only once."""
        if text not in self._reported:
            self._reported.add(text)
            self._report(f"{text}; trying again")


def _problem(answer: HTTPResponse) -> str:
    """Returns in words why an answer is not the wanted one."""
    if 300 <= answer.status < 400:
        return f"it redirects to {answer.getheader('location', 'another page')[:200]}"
    try:
        text: Any = json.loads(answer.read(LINE_BYTES_MAX))["error"]
    except ValueError, TypeError, KeyError:
        text = "this is not a Ballot site"
    return f"{text} ({answer.status})"


def _is_over(details: ElectionDetails) -> bool:
    """Returns whether an election is final, or void for good. Others can open again."""
    status = details.election.status
    return status == "certified" or (status == "voided" and details.definition.has_codes)
