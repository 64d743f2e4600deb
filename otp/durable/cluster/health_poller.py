"""The part of a front that asks all copies for their stats, and sets the metrics.

It asks the front of each node, which asks the shards there. A front runs no methods, so its silence
means that its node is unreachable or frozen, while a silent shard may only be busy.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from otp.core.errors import CallTimeout, Overloaded
from otp.core.messages import Message
from otp.core.requests import Metric
from otp.core.tree import FRONT, DurableConfig
from otp.durable.cluster.health import (
    CopyProblem,
    CopyStats,
    GetNodeStats,
    GetStats,
    shard_health,
)
from otp.durable.cluster.round_trips import RoundTrips
from otp.durable.rows import KnownRecords
from otp.telemetry.durable_health import CATCHING_UP, NO_COPY, READY_METRIC, DataState, Health
from otp.worker.gen_server import GenServer

SHARD_SECONDS, NODE_SECONDS = 1.0, 3.0
"""The time for the reply of a shard to its own front, and for that of a front."""
PROBLEM_SECONDS = 15.0
"""How long the exit reason of a copy is reported while it does not run.

A lasting cause repeats it at each attempt to start. A copy that does start may get no entry to fail
on for minutes, so its `CopyStats.failure` has no time limit.
"""
METRICS_SECONDS, UNWELL_METRICS_SECONDS = 10.0, 2.0
"""The time between two polls for the metrics: if all is well, and otherwise."""
SOON_SECONDS = 0.25
"""The time until the next poll after a change. It doubles while the node is not ready."""

_round_trips: WeakKeyDictionary[GenServer, RoundTrips] = WeakKeyDictionary()


class HealthPollDue(Message, frozen=True, tag="SurveyDue"):
    """The timer for the metrics."""


class HealthPoller:
    """Collects the health of a child for its front.

    The front, `server`, sets `known`, calls `refresh` at each `HealthPollDue`, and `poll_soon`
    when a copy, the records or the data have changed.
    """

    def __init__(self, server: GenServer, config: DurableConfig) -> None:
        self._server, self._config = server, config
        own = (server.node,)
        self.known = KnownRecords(own, [own] * config.shards if config.copies == 1 else [], "")
        self.data: DataState = "present"
        self.hold = ""
        self._group = server.path.rpartition("/")[0]
        self._last = [CopyStats()] * config.shards
        self.unreachable: set[str] = set()
        self.round_trips = _round_trips.setdefault(server, RoundTrips())
        self._problems: dict[int, tuple[CopyProblem, float]] = {}
        self._health = Health(config.copies, [], "")
        self._ready: dict[int, bool] = {}
        self._pause = SOON_SECONDS
        self._timer = server.send_after(SOON_SECONDS, HealthPollDue())

    def note_problem(self, report: CopyProblem) -> None:
        self._problems[report.shard] = (report, time.monotonic() + PROBLEM_SECONDS)
        self.poll_soon()

    def poll_soon(self) -> None:
        """Brings the next poll forward, since a rollout waits for its result."""
        self._pause = SOON_SECONDS
        if (left := self._server.cancel_timer(self._timer)) is not None:  # otherwise one is running
            self._timer = self._server.send_after(min(left, SOON_SECONDS), HealthPollDue())

    def refresh(self) -> None:
        """Sets the metrics, and then the timer."""

        def again(health: Health) -> None:
            is_unwell = health.problems() or health.note or health.overdue_since
            seconds = UNWELL_METRICS_SECONDS if is_unwell else METRICS_SECONDS
            if not self._is_ready:
                seconds = self._pause
                self._pause = min(2 * self._pause, UNWELL_METRICS_SECONDS)
            self._timer = self._server.send_after(seconds, HealthPollDue())

        self.ask_group(again)

    @property
    def _is_ready(self) -> bool:
        return len(self._ready) == self._config.shards

    def ask_node(self, then: Callable[[list[CopyStats | None]], None]) -> None:
        """Passes the stats of this node's copies to `then`."""
        shards = {n: f"{self._group}/{n}" for n in range(self._config.shards)}

        def ended(replies: dict[int, Any]) -> None:
            then([self._stats(number, replies[number]) for number in shards])

        ask_all(self._server, shards, GetStats(), SHARD_SECONDS, ended)

    def _stats(self, number: int, reply: Any) -> CopyStats | None:
        if isinstance(reply, CallTimeout | Overloaded):
            return replace(self._last[number], is_silent=True)
        stats = reply if isinstance(reply, CopyStats) else None
        self._last[number] = stats or CopyStats()

        report, until = self._problems.get(number, (CopyProblem(number, ""), 0.0))
        if stats is not None:
            failure = report.problem if report.position == stats.position else ""
            return replace(stats, away=sorted(self.unreachable), failure=failure)
        return CopyStats(problem=report.problem) if time.monotonic() < until else None

    def ask_group(self, then: Callable[[Health], None]) -> None:
        """Passes the health of the child to `then`."""
        nodes = {node for number in range(self._config.shards) for node in self._members(number)}
        fronts = {node: f"{self._group}/{FRONT}@{node}" for node in nodes}
        ask_all(self._server, fronts, GetNodeStats(), NODE_SECONDS, partial(self._judge, then))

    def _members(self, number: int) -> tuple[str, ...]:
        return self.known.members[number] if self.known.members else self.known.nodes

    def _judge(self, then: Callable[[Health], None], replies: dict[str, Any]) -> None:
        def copy_on(node: str, number: int) -> CopyStats | str:
            if node not in replies:
                return CATCHING_UP  # it has just become a member
            if not isinstance(reply := replies[node], list):
                return "is not responding"
            return (reply[number] if number < len(reply) else None) or NO_COPY

        shards, needed = [], self._config.copies
        note = self.known.problem
        for number in range(self._config.shards):
            members = {node: copy_on(node, number) for node in self._members(number)}
            copies = [one for one in members.values() if isinstance(one, CopyStats)]
            note = note or max((one.records_problem for one in copies), default="")
            writer = self.known.members[number][0] if self.known.members else ""
            shards.append(shard_health(number, needed, writer, members))
        now = time.time()
        is_overdue = any(shard.overdue for shard in shards)
        health = Health(
            needed,
            shards,
            note,
            data=self.data,
            hold=self.hold,
            note_since=(self._health.note_since or now) if note else 0.0,
            away_members=self.known.away_members,
            overdue_since=(self._health.overdue_since or now) if is_overdue else 0.0,
            node=self._server.node,
            round_trip=self.round_trips.longest(replies),
        )
        self._health = health
        self._ready = health.ready_shards(self._ready, self._barred(replies.get(health.node)))
        about = "1 if the child has served, and its copies on this node have caught up."
        ready = Metric(READY_METRIC, int(self._is_ready), {"group": self._group}, about)
        self._server.set_metrics([*health.metrics(self._group), ready])
        then(health)

    def _barred(self, own: object) -> list[int]:
        """Returns the shards whose data does not fit this node's class, or is not checked yet."""
        if not isinstance(own, list):
            return []
        return [number for number, one in enumerate(own) if one and not one.fit.is_cleared]


def ask_all(
    server: GenServer,
    addresses: Mapping[Any, str],
    request: Any,
    seconds: float,
    then: Callable[[dict[Any, Any]], None],
) -> None:
    """Passes the reply or the error of each address to `then`, when all have ended.

    `seconds` is the timeout without distance. Each other node gets a few round trips more.
    """
    replies: dict[Any, Any] = {}
    round_trips = _round_trips.setdefault(server, RoundTrips())
    began = time.monotonic()

    def ended(name: Any, node: str, reply: Any, error: Exception | None) -> None:
        is_remote = node not in ("", server.node)
        if is_remote and error is None:
            round_trips.replied(node, time.monotonic() - began)
        elif is_remote and isinstance(error, CallTimeout):
            round_trips.timed_out(node, seconds)

        replies[name] = reply if error is None else error
        if len(replies) == len(addresses):
            then(replies)

    if not addresses:
        then(replies)
    for name, address in addresses.items():
        node = address.partition("@")[2]
        timeout = seconds + round_trips.extra_seconds(node)
        try:
            server.send_request(address, request, partial(ended, name, node), timeout=timeout)
        except Overloaded as error:
            ended(name, node, None, error)
