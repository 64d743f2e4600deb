"""HTTP clients that send one request after the other to 127.0.0.1, and count what happens."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from itertools import pairwise
from time import perf_counter, sleep
from typing import Final, Literal, NamedTuple, Protocol, TypeAlias

import msgspec

CLIENTS: Final = 4
REQUESTS_MAX: Final = 100_000  # of one client
LOAD_S_MAX: Final = 300.0
ANSWER_S_MAX: Final = 30.0
RETRY_S: Final = 0.01  # after an error; a busy loop would take CPU from the restart

Outcome: TypeAlias = Literal["answered", "repeated", "refused", "failed"]
LOST: Final = ("refused", "failed")


class Client(Protocol):
    """Sends one request with each `get`."""

    def get(self) -> Outcome: ...

    def close(self) -> None: ...


class Attempt(NamedTuple):
    """One request. The times are those of `perf_counter`."""

    outcome: Outcome
    start: float
    end: float


class Requests(msgspec.Struct, frozen=True):
    """The number of requests with each outcome, and the time of the slowest.

    A request is `repeated` if the server closed a kept connection instead of answering, and then
    answered on a new one. Browsers and proxies repeat such a GET by themselves.
    """

    slowest_ms: float
    gap_ms: float = 0
    """The longest time in which no client got an answer."""
    answered: int = 0
    repeated: int = 0
    refused: int = 0
    failed: int = 0

    @property
    def lost(self) -> int:
        return self.refused + self.failed

    @property
    def sent(self) -> int:
        return self.answered + self.repeated + self.lost


class WebClient:
    """One client. `body` is the last answer that it got."""

    def __init__(self, port: int, *, keep_alive: bool = False) -> None:
        self._connection = HTTPConnection("127.0.0.1", port, timeout=ANSWER_S_MAX)
        self._keep_alive = keep_alive
        self.body = b""

    def get(self) -> Outcome:
        """Sends one request."""
        is_reused = self._connection.sock is not None
        headers = {} if self._keep_alive else {"Connection": "close"}
        response = None
        try:
            self._connection.request("GET", "/", headers=headers)
            response = self._connection.getresponse()
            body = response.read()
        except (OSError, HTTPException) as error:
            self.close()
            if is_reused and response is None and isinstance(error, ConnectionError):
                outcome = self.get()
                return "repeated" if outcome == "answered" else outcome
            return "refused" if isinstance(error, ConnectionRefusedError) else "failed"
        if not self._keep_alive:
            self.close()
        if response.status != 200:
            return "failed"
        self.body = body
        return "answered"

    def close(self) -> None:
        self._connection.close()


def next_answer(port: int, other_than: bytes = b"") -> bytes:
    """Asks until the server gives another answer than this. Raises RuntimeError after a timeout."""
    deadline = perf_counter() + ANSWER_S_MAX
    with closing(WebClient(port)) as client:
        while perf_counter() < deadline:
            if client.get() == "answered" and client.body != other_than:
                return client.body
            sleep(RETRY_S)
    raise RuntimeError(f"no new answer on port {port} within {ANSWER_S_MAX:g} s")


def under_load(port: int, action: Callable[[], None], *, keep_alive: bool = False) -> Requests:
    """Carries out `action` while clients send requests. Raises RuntimeError if it outlasts them."""
    return with_clients(lambda: WebClient(port, keep_alive=keep_alive), action)


def with_clients(new_client: Callable[[], Client], action: Callable[[], None]) -> Requests:
    """As `under_load`, with clients of any kind."""
    done, begun = threading.Event(), perf_counter()

    def ask() -> list[Attempt]:
        attempts: list[Attempt] = []
        with closing(new_client()) as client:
            while not done.is_set():
                start = perf_counter()
                if len(attempts) >= REQUESTS_MAX or start > begun + LOAD_S_MAX:
                    raise RuntimeError("the load ended before the measurement")
                outcome = client.get()
                attempts.append(Attempt(outcome, start, perf_counter()))
                if outcome in LOST:
                    sleep(RETRY_S)
        return attempts

    with ThreadPoolExecutor(CLIENTS) as threads:
        clients = [threads.submit(ask) for _ in range(CLIENTS)]
        try:
            action()
        finally:
            done.set()
    return summary([attempt for client in clients for attempt in client.result()])


def summary(attempts: Sequence[Attempt]) -> Requests:
    """Counts the attempts of all clients. A gap can also begin or end with the load."""
    slowest = max(attempt.end - attempt.start for attempt in attempts)

    moments = [attempt.end for attempt in attempts if attempt.outcome not in LOST]
    moments.append(min(attempt.start for attempt in attempts))
    moments.append(max(attempt.end for attempt in attempts))
    gap = max(later - earlier for earlier, later in pairwise(sorted(moments)))

    counts = Counter[str](attempt.outcome for attempt in attempts)
    return Requests(round(slowest * 1e3, 1), round(gap * 1e3, 1), **counts)
