"""A copy waits for peers that are far away, and says so if they are too slow."""

from __future__ import annotations

import random
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from otp.copies import connections, failure_detector
from otp.copies.connections import Connections
from otp.copies.failure_detector import POLL_SECONDS, FailureDetector
from otp.copies.repair import FoundEntry, GetEntry, PeerRepair
from otp.copies.store import StoreCorrupt, StoreError
from otp.core.errors import CallTimeout
from otp.durable.cluster import health_poller
from otp.durable.cluster.health_poller import ask_all
from otp.durable.cluster.round_trips import EXTRA_SECONDS_MAX
from otp.durable.cluster.writer_monitor import writer_timeout
from otp.replication.messages import FetchChunk
from tests.otp.replication.copies import LOG, Copy, ack

NEVER = float("inf")
TIMEOUT = CallTimeout(what="call", to="shard@b", seconds=1.0)


class Server:
    """A process whose requests to other nodes take `seconds`, on a clock of its own."""

    node, path = "a", "shard"

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self.now = 100.0
        self.timeouts: list[float] = []
        self.sent_to: list[object] = []

    def send_request(
        self, to: str, request: object, then: Callable[..., None], timeout: float
    ) -> None:
        self.timeouts.append(timeout)
        self.now += min(self.seconds, timeout)
        if self.seconds > timeout:
            then(None, TIMEOUT)
        else:
            then(SimpleNamespace(open=True), None)

    def open_lane(self, to: str, then: Callable[..., None], timeout: float) -> None:
        self.send_request(to, None, then, timeout)

    def abcast(self, to: list[object], message: object) -> None:
        self.sent_to += to


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Any:
    server = Server(0.0)
    clock = SimpleNamespace(monotonic=lambda: server.now)
    for module in (connections, failure_detector, health_poller):
        monkeypatch.setattr(module, "time", clock)
    return server


def test_a_lane_that_opens_slowly_gets_more_time(server: Any) -> None:
    server.seconds = 5.0
    lanes = Connections(server, "key", lambda node: f"shard@{node}")

    for _ in range(4):
        lanes.send(("b",), ack(1))
        server.now += 10

    assert server.timeouts == [2.0, 4.0, 8.0]
    assert server.sent_to[-1].open


def test_copies_do_not_all_open_lanes_to_their_new_writers_at_once(server: Any) -> None:
    def messages_before_a_lane(lanes: Connections, node: str, message: Any) -> int:
        server.timeouts.clear()
        server.sent_to.clear()
        while not server.timeouts:
            lanes.send((node,), message)
        assert {*server.sent_to} == {f"shard@{node}"}, "the mailrooms carry them meanwhile"
        return len(server.sent_to) - 1

    waits = set()
    generator = random.getstate()
    for _ in range(20):
        lanes = Connections(server, "key", lambda node: f"shard@{node}")
        assert messages_before_a_lane(lanes, "first", ack(1)) == 0
        assert messages_before_a_lane(lanes, "refilled", Mock(spec=FetchChunk)) == 0
        waits.add(messages_before_a_lane(lanes, "successor", ack(1)))

    least, most = connections.FIRST_MESSAGES
    assert random.getstate() == generator, "it belongs to the durable class"
    assert len(waits) > 1
    assert least <= min(waits) <= max(waits) <= most


def ask(server: Any, seconds: float) -> float:
    """Asks a node that needs so long. Returns the timeout."""
    server.seconds = seconds
    ask_all(server, {"b": "shard@b"}, None, 1.0, lambda replies: None)
    return float(server.timeouts[-1])


def test_a_query_to_a_distant_node_gets_four_round_trips_more(server: Any) -> None:
    ask(server, 0.3)
    assert ask(server, 0.3) == pytest.approx(2.2)


def test_a_node_that_has_never_replied_in_time_gets_more(server: Any) -> None:
    ask(server, 1.2)
    assert ask(server, 1.2) == 1.0 + EXTRA_SECONDS_MAX


def test_a_near_node_that_is_busy_or_frozen_gets_no_more(server: Any) -> None:
    for seconds in (0.001, 0.9, NEVER, NEVER):
        ask(server, seconds)
    assert ask(server, NEVER) == pytest.approx(1.004)


@pytest.mark.parametrize(("seconds", "is_suspected"), [(0.001, False), (1.5, False), (NEVER, True)])
def test_a_short_call_timeout_makes_only_a_silent_writer_look_dead(
    server: Any, seconds: float, *, is_suspected: bool
) -> None:
    server.seconds = seconds
    copy = Mock(followed_writer="b", **{"store.save_seconds": 0.0})
    requests = Mock()  # replies come only after the poll
    detector = FailureDetector(requests, copy, writer_timeout(0.2), str, lambda text: None)

    for _ in range(3):
        detector.poll()
        sent = requests.send_request.call_args
        server.send_request(*sent.args, **sent.kwargs)
        server.now += POLL_SECONDS

    assert copy.take.called == is_suspected


def repair(round_trip: float, transfer: float) -> list[int]:
    """Repairs an entry from a peer. Returns the positions that were requested."""
    asked = []

    def call(to: str, request: GetEntry, timeout: float) -> FoundEntry:
        asked.append(request.position)
        if round_trip + transfer * bool(request.position) > timeout:
            raise TIMEOUT
        return FoundEntry(LOG[-1], True, True)

    server = Mock(node="a", path="shard", call=call)
    store = Mock(path="folder", state=Copy().memory.state)
    damage = StoreCorrupt("folder", "damaged", "wait")
    PeerRepair(server, store, 3, lambda: ("a", "b"), lambda text: None)(len(LOG), damage)
    return asked


@pytest.mark.parametrize("round_trip", [0.001, 1.5])
def test_a_large_entry_is_requested_once_for_a_repair(round_trip: float) -> None:
    assert repair(round_trip, transfer=9.0).count(len(LOG)) == 1


def test_a_repair_that_times_out_says_so() -> None:
    with pytest.raises(StoreError, match="b: too slow"):
        repair(NEVER, transfer=0.0)
