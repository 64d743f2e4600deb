"""Decides when a process may cast, and what its receiver tells it (pure).

`otp.core.protocol.receipts` has the protocol. Any answer or credit may be late or lost, so none is
ever required: a sender whose window is full asks again.
"""

from __future__ import annotations

import itertools

import msgspec

from otp.core.protocol.receipts import PACED_BELOW, WINDOW

ASK_AGAIN_SECONDS = 2.0
"""A sender with a full window repeats an unanswered request after this time."""
REFUSED_SECONDS = 0.05
"""The same for a request that a full queue has refused."""
CREDIT_SECONDS = 0.25
"""The time between two credits of a busy receiver."""
WINDOWS_MAX = 10_000
"""The addresses that a process remembers. Beyond it, it forgets the emptier half."""
REQUESTS_MAX = 10_000
"""The unanswered requests that a process remembers. It forgets the oldest first."""
CONNECTIONS_MAX = 256
"""The connections whose last request a window remembers."""


class Window:
    """The casts of one process to one address. All positions are sums of their weights."""

    __slots__ = ("ask_at", "asked", "confirmed", "is_stalled", "limit", "ref", "sent")

    def __init__(self, ref: int) -> None:
        self.ref = ref
        self.sent = 0
        self.confirmed = 0
        """The casts up to here have begun, or are lost."""
        self.limit = WINDOW
        """A cast may leave while `sent` is below this. Receipts and credits only ever raise it."""
        self.ask_at = WINDOW // 2
        """A request follows the cast that gets `sent` this far."""
        self.asked: dict[str, _Request] = {}
        """The last request on each connection. Its answer reaches only that connection's thread."""
        self.is_stalled = False
        """A wait has timed out, and the receiver has shown no progress since."""

    @property
    def is_full(self) -> bool:
        """Whether the next cast has to wait."""
        return self.sent >= self.limit

    def add(self, weight: int) -> bool:
        """Counts a cast that has left. Returns whether a request has to follow it."""
        self.sent += weight
        return self.sent >= self.ask_at

    def must_ask(self, connection: str, now: float) -> bool:
        """Whether a sender that waits on this connection has no answer to wait for."""
        request = self.asked.get(connection)
        return request is None or request.position <= self.confirmed or now >= request.again_at

    def _raise_limit(self, limit: int) -> None:
        if limit > self.limit:
            self.limit = limit
            self.is_stalled = False


class _Request(msgspec.Struct):
    window: Window
    position: int
    again_at: float


class Windows:
    """The windows of one process, for one mailroom.

    Threads share it without a lock. Each step is safe to repeat, and a race lets at most one more
    cast of each thread pass.
    """

    def __init__(self) -> None:
        self.by_address: dict[str, Window] = {}
        self._by_ref: dict[int, Window] = {}
        self._requests: dict[int, _Request] = {}
        self._refs = itertools.count(PACED_BELOW - 1, -1)

    def open(self, address: str) -> Window:
        """Adds the window for an address."""
        if len(self.by_address) >= WINDOWS_MAX:
            self._forget_emptier_half()
        window = self.by_address.setdefault(address, Window(next(self._refs)))
        self._by_ref[window.ref] = window
        return window

    def _forget_emptier_half(self) -> None:
        by_load = sorted(self.by_address.copy().items(), key=lambda one: one[1].sent - one[1].limit)
        for address, window in by_load[: len(by_load) // 2]:
            self.by_address.pop(address, None)
            self._by_ref.pop(window.ref, None)

    def ask(self, window: Window, connection: str, now: float) -> int:
        """Returns the `ref` for a request, which has to follow all casts so far."""
        if len(window.asked) >= CONNECTIONS_MAX:
            window.asked.clear()
        if len(self._requests) >= REQUESTS_MAX:
            for old in list(self._requests)[: REQUESTS_MAX // 2]:
                self._requests.pop(old, None)

        ref = next(self._refs)
        request = _Request(window, window.sent, now + ASK_AGAIN_SECONDS)
        self._requests[ref] = window.asked[connection] = request
        window.ask_at = window.sent + WINDOW // 2
        return ref

    def confirmed(self, ref: int) -> None:
        """Takes a receipt, or the error that there is no receiver any more."""
        if (request := self._requests.pop(ref, None)) is not None:
            window = request.window
            window.confirmed = max(window.confirmed, request.position)
            window._raise_limit(request.position + WINDOW)

    def refused(self, ref: int, now: float) -> None:
        """Takes the error that a queue had no room for a request. The casts may still wait."""
        if (request := self._requests.pop(ref, None)) is not None:
            request.again_at = now + REFUSED_SECONDS

    def credited(self, ref: int, weight: int) -> None:
        """Takes a credit. A late one may be for confirmed casts, so it can only empty a window."""
        if (window := self._by_ref.get(ref)) is not None:
            window._raise_limit(min(window.limit + weight, window.sent + WINDOW))

    def connection_lost(self) -> None:
        """Takes the end of the only connection: no answer will come."""
        for window in list(self.by_address.values()):
            window.asked.clear()


class Credits:
    """The casts that a receiver has begun, and not told their senders of.

    `owed` has their weight by (sender, window).
    """

    def __init__(self) -> None:
        self.owed: dict[tuple[str, int], int] = {}
        self._due_at = 0.0
        self._idle_seconds = 0.0

    def begun(self, sender: str, window: int, weight: int, now: float) -> bool:
        """Counts a cast. Returns whether it is time for `take`."""
        key = sender, window
        self.owed[key] = self.owed.get(key, 0) + weight
        return now >= self._due_at

    def confirmed(self, sender: str) -> None:
        """A receipt covers what is owed to its sender."""
        for key in [key for key in self.owed if key[0] == sender]:
            del self.owed[key]

    def take(
        self, now: float, idle_seconds: float, is_behind: bool = False
    ) -> dict[tuple[str, int], int]:
        """Returns the credits to send. `idle_seconds` is how long the receiver has ever waited.

        One that has mostly waited for messages sends none, since its receipts come soon enough.
        """
        seconds = now - (self._due_at - CREDIT_SECONDS)
        is_busy = self._due_at > 0 and idle_seconds - self._idle_seconds < seconds / 2
        self._due_at = now + CREDIT_SECONDS
        self._idle_seconds = idle_seconds

        owed, self.owed = self.owed, {}
        return owed if is_busy or is_behind else {}
