"""An HTTP client for the sites of an election, which fails over from one to the next."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Container, Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import quote, urlsplit

import msgspec

from ballot.web.base.api_types import (
    ElectionDetails,
    ElectionHistory,
    ElectionResult,
    HistoryChange,
)
from otp.core.network.client_tls import client_context

if TYPE_CHECKING:
    from httpx import Response

ANSWER_SECONDS_MAX = 45.0
"""Streams have a heartbeat every 15 s, and a count can take 20 s."""
CONNECT_SECONDS_MAX = 15.0
"""For each address of a site, and for TLS. A silent one delays the next one by this time."""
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
        return self._try(path, bytes)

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
        return self._try(path, msgspec.json.Decoder(kind, strict=False).decode)

    def _try(self, path: str, decode: Callable[[bytes], T]) -> T:
        """Asks one site after the other. The one that has answered is the first one next time."""
        problem = ""
        for _ in self._bases:
            try:
                with self._open(path) as answer:
                    return decode(_body(answer, ANSWER_BYTES_MAX))
            except (OSError, msgspec.DecodeError, Unavailable) as error:
                problem = f"{self._bases[0]}: {error or type(error).__name__}"
                if isinstance(error, msgspec.ValidationError):  # such as an unknown rule
                    problem += "; if the site runs a later version of ballot, install that version"
                self._bases.append(self._bases.pop(0))
        raise Unavailable(problem)

    @contextmanager
    def _open(self, path: str, last_event: str = "") -> Iterator[Response]:
        """Sends a request to the first site. Raises TimeoutError or Unavailable.

        It follows no redirects, uses no proxy, and trusts the authorities of this machine.
        """
        import httpx  # slow to load

        url = self._bases[0] + path
        headers = {"accept-encoding": "identity"}
        if last_event:
            headers["last-event-id"] = quote(last_event, safe=".-")
        verify = not url.startswith("http://") and client_context()
        timeout = httpx.Timeout(ANSWER_SECONDS_MAX, connect=CONNECT_SECONDS_MAX)
        try:
            with httpx.stream(
                "GET", url, headers=headers, verify=verify, timeout=timeout, trust_env=False
            ) as answer:
                if answer.status_code != 200:
                    raise Unavailable(_problem(answer))
                yield answer
        except httpx.ReadTimeout as error:
            raise TimeoutError(str(error)) from error
        except (httpx.HTTPError, httpx.InvalidURL) as error:
            raise Unavailable(str(error) or type(error).__name__) from error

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
            except (OSError, msgspec.DecodeError, Unavailable) as error:
                problem = str(error) or type(error).__name__
            self._say(f"{self._bases[0]}: {problem}")
            self._bases.append(self._bases.pop(0))
            time.sleep(pause / len(self._bases))
            pause = min(pause * 2, PAUSE_SECONDS_MAX)

    def _events(self, last: str) -> Iterator[tuple[str, HistoryChange | None]]:
        with self._open(f"/api/elections/{self.key}/events", last) as answer:
            fields = dict[str, str]()
            for line in _lines(answer):
                if text := line.decode().rstrip("\r"):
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


def _body(answer: Response, bytes_max: int) -> bytes:
    return next(answer.iter_raw(bytes_max), b"")


def _lines(answer: Response) -> Iterator[bytes]:
    """Yields whole lines. `iter_lines` has no limit, and also splits a JSON text at U+2028."""
    rest = b""
    for part in answer.iter_raw():
        *lines, rest = (rest + part).split(b"\n")
        yield from lines
        if len(rest) > LINE_BYTES_MAX:
            raise Unavailable(f"it sends a line of more than {LINE_BYTES_MAX:,} bytes")


def _problem(answer: Response) -> str:
    """Returns in words why an answer is not the wanted one."""
    if answer.is_redirect:
        return f"it redirects to {answer.headers.get('location', 'another page')[:200]}"
    try:
        text: Any = json.loads(_body(answer, LINE_BYTES_MAX))["error"]
    except ValueError, TypeError, KeyError:
        text = "this is not a Ballot site"
    return f"{text} ({answer.status_code})"


def _is_over(details: ElectionDetails) -> bool:
    """Returns whether an election is final, or void for good. Others can open again."""
    status = details.election.status
    return status == "certified" or (status == "voided" and details.definition.has_codes)
