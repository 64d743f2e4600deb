"""Fetches call statistics from the mailroom, and chooses the path under which calls are counted."""

from __future__ import annotations

import time
from collections.abc import Callable

from otp.core.loop.containment import Contained
from otp.core.loop.reactor import Reactor, Timer
from otp.core.protocol.frames import Control, ReadMeters
from otp.core.requests import CallStats
from otp.supervisor.calls import Respond
from otp.supervisor.spawner import ChildProcess
from otp.supervisor.supervisor import SupervisorRunner

MAILROOM_SECONDS_MAX = 1.0
"""The wait for the mailroom's stats. The status must work even while the mailroom is frozen."""

SLOW_START_SECONDS = 2.0
"""A faster start cannot cause a warning, so it costs no message to the mailroom."""


def has_started_slowly(process: ChildProcess) -> bool:
    """Whether calls may have failed or piled up while this server started.

    Keys do not count: they start all the time, and would hide every outage of their child.
    """
    if process.spec.kind != "server" or process.key is not None:
        return False
    return time.time() - process.started_at >= SLOW_START_SECONDS


def series_of(address: str, supervisors: SupervisorRunner) -> str:
    """Returns the full path under which the calls to this address are counted.

    Everything below a pool, a durable child or a dynamic supervisor shares one series.
    """
    parts = address.split("/")
    for depth in range(len(parts)):
        above = supervisors.at("/".join(parts[:depth]))
        if above is None:
            continue
        spec = above.spec
        if spec.pool or spec.durable or spec.strategy == "simple_one_for_one":
            return above.path
    return f"{supervisors.tree.id}/{address}".rstrip("/")


class CallStatsRequests:
    """Answers `GetCallStats`. Concurrent requests share one query to the mailroom."""

    def __init__(self, reactor: Reactor, send: Callable[[Control], bool]) -> None:
        self._reactor = reactor
        self._send = send
        self._waiting: list[Respond] = []
        self._timer: Timer | None = None

    def ask(self, respond: Respond) -> None:
        """Responds with the current stats, or with none if the mailroom does not answer."""
        self._waiting.append(respond)
        if self._timer is not None and self._timer.callback is not None:
            return
        if self._send(ReadMeters()):
            give_up = Contained(lambda: self.received([]))
            self._timer = self._reactor.after(MAILROOM_SECONDS_MAX, give_up)
        else:
            self.received([])

    def received(self, stats: list[CallStats]) -> None:
        """Passes the mailroom's answer on."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        waiting = self._waiting
        self._waiting = []
        for respond in waiting:
            respond(stats)
