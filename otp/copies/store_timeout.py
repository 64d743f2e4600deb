"""How long a client of the record store waits for a reply, and pauses after a failure.

A short wait moves on from a dead server quickly, but would make a slow store look dead for ever.
So the wait starts short, and follows the slowest recent request.
"""

from __future__ import annotations

import math
from typing import Final

from otp.core.system.descriptors import SOCKET_SECONDS_MAX
from otp.spec.etcd import EtcdOptions

RECENT_REQUESTS: Final = 20
"""A slow request counts until this many have followed it. So fast reads hide no slow writes."""


def reply_seconds_max(options: EtcdOptions) -> float:
    """Returns the limit that the user has chosen for a reply. The default may grow instead."""
    if options.request_timeout == EtcdOptions().request_timeout:
        return math.inf
    return options.request_timeout


class StoreTimeout:
    """The timeout of one client, between `first` and `limit` seconds. It knows no clock.

    The first `dead_servers` timeouts in a row do not lengthen it: the next server may be well.
    """

    def __init__(self, first: float, limit: float, *, dead_servers: int = 0) -> None:
        self.first = min(first, SOCKET_SECONDS_MAX)
        self.limit = limit
        self.pause_limit = math.inf
        self.deadline = -math.inf
        """The time by which the caller needs a reply, if that is in the future."""
        self._dead_servers = dead_servers
        self._timeouts = 0
        self._expired_at = -math.inf
        self._recent: tuple[float, ...] = ()
        self._replies: tuple[float, ...] = ()
        """Like `_recent`, without the requests that got no reply."""

    @property
    def seconds(self) -> float:
        """The time to wait for the next reply, if no deadline is near."""
        return self._enough_for(self._recent)

    def seconds_from(self, now: float) -> float:
        """Returns the time to wait for the reply to a request that is sent now.

        Requests may have been lost rather than slow. So a wait that only timeouts have lengthened
        must not use up the last chance before `deadline`.
        """
        if self.has_expired and now < self.deadline < now + self.seconds:
            return self._enough_for(self._replies)
        return self.seconds

    @property
    def has_expired(self) -> bool:
        """Whether the last request had no reply in time."""
        return self._timeouts > 0

    def replied(self, seconds: float) -> None:
        """Records a request that took this long."""
        self._timeouts = 0
        self._replies = (seconds, *self._replies)[:RECENT_REQUESTS]
        self._remember(seconds)

    def expired(self, sent_at: float, now: float) -> None:
        """Records a request without a reply in time. Those that waited together count as one."""
        if sent_at < self._expired_at:
            return
        self._expired_at = now
        self._timeouts += 1
        if self._timeouts > self._dead_servers:
            self._remember(self.seconds)

    def all_failed(self, begun_at: float, waited: float) -> bool:
        """Records that no server had an answer. Returns whether a timeout was among the causes.

        Then the wait grows, even if other requests got quick replies in between.
        """
        if self._expired_at < begun_at:
            return False
        self._remember(waited)
        return True

    def pause(self, wanted: float, now: float) -> float:
        """Shortens a pause, so that it leaves time for another attempt before `deadline`."""
        seconds = min(wanted, self.pause_limit)
        if now < self.deadline:
            seconds = min(seconds, (self.deadline - now) / 2)
        return seconds

    def _enough_for(self, requests: tuple[float, ...]) -> float:
        slowest = max(requests, default=0.0)
        return max(self.first, min(2 * slowest, self.limit))

    def _remember(self, seconds: float) -> None:
        self._recent = (seconds, *self._recent)[:RECENT_REQUESTS]
