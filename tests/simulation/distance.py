"""The distance between data centres: delay, jitter and a limited rate, and counters of the traffic.

Loss and disorder are faults, which `world.Conditions` adds. Distance stays when the faults end.
"""

from __future__ import annotations

import random
from collections import Counter
from typing import NamedTuple

import msgspec

from ballot.cluster.topology import embedded_members
from otp.replication.messages import Ack, Adopt, Append, FetchChunk, HeartbeatOk, WriterHeartbeat

UNLIMITED = float("inf")
LOCAL_SECONDS = 0.0005
"""The way between two nodes of one data centre."""
FAR_SHARE = 0.4
"""The part of the seeds whose data centres are far apart."""
ROUND_TRIPS = (0.03, 0.08, 0.2, 0.3)


def centre_of(node: str) -> str:
    return node.partition("-")[0]


CENTRES = tuple(sorted({centre_of(node) for node in embedded_members().nodes}))


class Distance(NamedTuple):
    """What lies between any two data centres."""

    round_trip: float = 0.0
    jitter: float = 0.0  # each way takes up to so many seconds more or less
    rate: float = UNLIMITED  # bytes per second, from one data centre to another
    store_leader: str = CENTRES[0]  # the data centre with the leader of the record store
    pace: float = 1.0  # faults, clients and ticks are so many times slower
    store_seconds: float = 0.0  # what a slow record store adds to each request

    @classmethod
    def drawn(cls, seed: int, far: bool | None) -> Distance:
        """Draws a distance. With `far` as None, it also draws whether there is any."""
        rng = random.Random(f"distance {seed}")
        is_drawn_far = rng.random() < FAR_SHARE
        if far is False or (far is None and not is_drawn_far):
            return NEAR

        round_trip = rng.choice(ROUND_TRIPS)
        jitter = round_trip * rng.choice((0.0, 0.05, 0.25))
        rate = rng.choice((UNLIMITED, UNLIMITED, 125_000.0, 20_000.0))
        store_leader = rng.choice(CENTRES)
        store_seconds = rng.choice((0.0, 0.0, 0.0, 0.0, 1.2))
        # At the usual pace, the next fault would interrupt every take-over.
        pace = 1 + 10 * round_trip + 2 * store_seconds
        return cls(round_trip, jitter, rate, store_leader, pace, store_seconds)


NEAR = Distance()


def lane_of(message: object) -> str:
    """Returns the connection that `Connections.send` chooses for a message."""
    match message:
        case Append(entries=entries) if len(entries) > 1:
            return "refills"
        case Adopt() | FetchChunk():
            return "refills"
        case Append() | Ack() | WriterHeartbeat() | HeartbeatOk():
            return "log"
    return "mailroom"


class Network:
    """Computes how long messages travel, and counts them. At `NEAR`, all times are 0."""

    def __init__(self, distance: Distance, seed: int, *, has_lanes: bool = False) -> None:
        self.distance = distance
        self.has_lanes = has_lanes  # otherwise two nodes have a single connection
        self.store_delays: dict[str, float] = {}  # by node: what a fault adds to its requests
        self.is_far = distance != NEAR
        self.bytes_to: Counter[str] = Counter()  # by node; only those from other data centres
        self.messages: Counter[str] = Counter()  # between data centres, by the name of their type
        self.store_requests: Counter[str] = Counter()  # "read", "swap" and "register"
        self._rng = random.Random(f"network {seed}")  # so that it does not change the schedule
        self._free_at: dict[tuple[str, str], float] = {}  # of the link between two data centres
        self._arrives_at: dict[tuple[str, str, str], float] = {}  # the last one on a connection

    def reset_counters(self) -> None:
        self.bytes_to.clear()
        self.messages.clear()
        self.store_requests.clear()

    def one_way(self, source: str, to: str) -> float:
        """Returns the time for a small message that waits for no other."""
        if not self.is_far:
            return 0.0
        if centre_of(source) == centre_of(to):
            return LOCAL_SECONDS
        jitter = self.distance.jitter
        return self.distance.round_trip / 2 + self._rng.uniform(-jitter, jitter)

    def carry(self, source: str, to: str, message: object, now: float) -> float:
        """Returns the time until a message has arrived. It overtakes none on its connection."""
        if not self.is_far:
            return 0.0

        sent_at = now
        link = centre_of(source), centre_of(to)
        if link[0] != link[1]:
            size = len(msgspec.msgpack.encode(message))
            self.bytes_to[to] += size
            self.messages[type(message).__name__] += 1
            sent_at = max(now, self._free_at.get(link, 0.0)) + size / self.distance.rate
            self._free_at[link] = sent_at

        connection = source, to, lane_of(message) if self.has_lanes else ""
        after_the_last = self._arrives_at.get(connection, 0.0) + 1e-7
        arrives_at = max(sent_at + self.one_way(source, to), after_the_last)
        self._arrives_at[connection] = arrives_at
        return arrives_at - now

    def ask_store(self, node: str, kind: str) -> tuple[float, float]:
        """Returns the time until a request takes effect, and from then until its answer is back.

        As in etcd, the leader needs a round trip to a majority. Other data centres need another one
        to the leader.
        """
        self.store_requests[kind] += 1
        there = back = 0.0
        if self.is_far:
            leader = self.distance.store_leader
            seconds = self.distance.round_trip + self.one_way(node, leader)
            seconds += self.one_way(leader, node)
            seconds += self.distance.store_seconds
            there = self._rng.uniform(0.0, seconds)
            back = seconds - there

        if delay := self.store_delays.get(node):
            share = self._rng.choice((0.0, 1.0, self._rng.random()))
            there += delay * share
            back += delay * (1 - share)
        return there, back
