"""Short waits of mailrooms, fronts, backups and commands allow for a round trip of 300 ms."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest
from msgspec.structs import replace

from otp.client.control import cluster
from otp.core.errors import CallTimeout, OtpError
from otp.core.protocol.frames import CALL, Envelope, OpenPool, Shutdown
from otp.core.tree import DurableConfig
from otp.core.views.cluster import ClusterView, NodeReport
from otp.durable.backup import archive, live
from otp.durable.cluster import health_poller
from otp.durable.cluster.health_poller import HealthPoller
from otp.durable.front import Front
from otp.durable.requests import TakeSnapshot
from otp.mailroom.mailroom import Mailroom
from otp.mailroom.network import other_nodes
from otp.mailroom.network.silence import Traffic
from otp.mailroom.pools import WaitingCall
from otp.node.services import MAILROOM_SHUTDOWN_SECONDS
from otp.telemetry.durable_health import Health
from otp.updates.shard_guard import ShardGuard
from otp.updates.steps import UpdateAborted
from tests.otp.durable.memory_shard import MemoryShard
from tests.otp.mailroom.router_room import Room, endpoint
from tests.otp.updates.test_failover import survey
from tests.simulation.cluster.machine import LEASE
from tests.simulation.cluster.store import Link
from tests.simulation.cluster.world import run

FAR = 0.3


class Clock:
    """Takes the place of the module `time`."""

    def __init__(self) -> None:
        self.now = 0.0

    def monotonic(self) -> float:
        return self.now

    time = monotonic

    def sleep(self, seconds: float) -> None:
        self.now += seconds


def room_with_b(round_trip: float, monkeypatch: pytest.MonkeyPatch) -> Room:
    monkeypatch.setattr(other_nodes, "traffic_of", lambda _: Traffic(0.0, round_trip, 0))
    room = Room()
    cast(Any, room.peers["b"].up().channel).sock = None
    return room


@pytest.mark.parametrize(("round_trip", "seconds"), [(0.0, 0.1), (FAR, 0.7), (60.0, 0.8)])
def test_a_stopping_mailroom_waits_for_distant_senders(
    round_trip: float, seconds: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    waits: list[float] = []
    singletons = SimpleNamespace(resign=lambda: None, retry_soon=lambda: None)
    mailroom = SimpleNamespace(
        _routing=True,
        _router=SimpleNamespace(singletons=singletons),
        _others=room_with_b(round_trip, monkeypatch).others,
        _reactor=SimpleNamespace(after=lambda wait, _: waits.append(wait), stop=None),
    )

    Mailroom._handle_control(cast(Any, mailroom), Shutdown())

    assert waits == [pytest.approx(seconds)]
    assert waits[0] < MAILROOM_SHUTDOWN_SECONDS


@pytest.mark.parametrize(("caller", "way"), [("<c.9@a>", 0.0), ("<c.9@b>", FAR)])
def test_an_overloaded_pool_answers_before_its_callers_give_up(
    caller: str, way: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    room = room_with_b(FAR, monkeypatch)
    room.router.open_pool(OpenPool("model", 1, 1000))
    pool = room.router._pools["model"]
    worker = endpoint("<c.1@a>")
    pool.join(0, worker)

    spare = []
    for step in range(100):  # each call takes a step, and two arrive in it
        now = step / 10
        for key in list(pool.calls_of(worker)):
            pool.finished(worker, key, now, is_error=False)
        for ref in (2 * step, 2 * step + 1):
            pool.add(WaitingCall(Envelope(CALL, "model", caller, ref, 2000), b"", now + 2), now)
        spare += [call.deadline - (now + 0.1) - way for _, call in pool.assign(now)]

    assert min(spare[-20:]) > 0
    assert max(spare[-20:]) < 0.2


class Server:
    """A front on node a, whose queries to b and c are answered after a round trip."""

    node = "a"
    path = "bank/front"

    def __init__(self, clock: Clock, round_trip: float) -> None:
        self._clock = clock
        self._round_trip = round_trip

    def send_request(self, address: str, request: Any, then: Any, timeout: float) -> None:
        self._clock.now = self._round_trip
        then([], None)

    def send_after(self, seconds: float, message: Any) -> None: ...

    def set_metrics(self, metrics: Any) -> None: ...


def polled(round_trip: float, monkeypatch: pytest.MonkeyPatch) -> tuple[HealthPoller, Health]:
    clock = Clock()
    monkeypatch.setattr(health_poller, "time", clock)
    config = cast(DurableConfig, SimpleNamespace(shards=1, copies=3, protect=False))
    poller = HealthPoller(cast(Any, Server(clock, round_trip)), config)
    poller.known = health_poller.KnownRecords(("a", "b", "c"), [("a", "b", "c")], "")

    found: list[Health] = []
    poller.ask_group(found.append)
    return poller, found[0]


@pytest.mark.parametrize(
    ("caller", "round_trip", "timeout", "early"),
    [
        ("a", FAR, 5, 0.25),
        ("b", 0.0, 5, 0.25),
        ("b", FAR, 5, 0.55),
        ("without-copy", FAR, 5, 0.55),
        ("b", FAR, 1, 0.5),
    ],
)
def test_the_reason_for_a_timeout_leaves_in_time_for_its_caller(
    caller: str, round_trip: float, timeout: int, early: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    poller, _ = polled(round_trip, monkeypatch)
    replies: list[Any] = []
    front = SimpleNamespace(
        node="a",
        path="bank",
        _health_poller=poller,
        _reply=lambda _, answer: replies.append(answer),
    )
    envelope = Envelope(CALL, "bank", f"<c.9@{caller}>", 1, timeout * 1000)
    waiting = SimpleNamespace(sender=envelope, until=timeout, give_up=lambda: None)
    shard = SimpleNamespace(problem="no writer", queue=SimpleNamespace(sent=[waiting], unsent=[]))

    Front._explain_timeouts(cast(Any, front), cast(Any, shard), timeout - early - 0.01)
    assert replies == []

    Front._explain_timeouts(cast(Any, front), cast(Any, shard), timeout - early + 0.01)
    assert len(replies) == 1


def test_each_attempt_of_a_backup_allows_a_longer_pause(
    tmp_path: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(live, "time", Clock())
    monkeypatch.setattr(live, "answering_shards", lambda *_: [live.ShardId("bank", 0)])
    monkeypatch.setattr(archive, "gaps_in", lambda *_: {})
    timeouts = []

    def call(address: str, request: Any, timeout: float) -> None:
        timeouts.append((timeout, request.extra_seconds))
        raise CallTimeout(what="call", to=address, seconds=timeout)

    with pytest.raises(OtpError, match="within 4 s"):
        archive.back_up(call, ["bank"], str(tmp_path / "all.zip"))

    assert timeouts == [(2.0, 0.0), (2.5, 0.5), (3.0, 1.0), (3.5, 1.5), (4.0, 2.0)]


@pytest.mark.parametrize(("extra", "seconds"), [(0.0, 2.0), (1.0, 3.0), (1e9, 4.0)])
def test_a_shard_pauses_as_long_as_it_is_asked_up_to_a_limit(extra: float, seconds: float) -> None:
    shard = MemoryShard()
    shard.operate(TakeSnapshot(0, pause=True, extra_seconds=extra))

    shard.clock += seconds - 0.1
    assert shard.commands.snapshots.is_paused

    shard.clock += 0.2
    assert not shard.commands.snapshots.is_paused


@pytest.mark.parametrize(("step", "nodes", "waited"), [(2.0, 2, 4.0), (60.0, 2, 3.0), (2.0, 9, 10)])
def test_the_status_waits_while_a_cluster_makes_progress(
    step: float, nodes: int, waited: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = Clock()
    monkeypatch.setattr(cluster, "time", clock)

    def ask(request: Any, timeout: float) -> ClusterView:
        members = {str(n): NodeReport(is_known=clock.now >= (n + 1) * step) for n in range(nodes)}
        return ClusterView("0", 10.0, members=members, has_lease=True, age=0.0)

    cluster.cluster_of(cast(Any, SimpleNamespace(ask=ask)), wait=True)

    assert clock.now == pytest.approx(waited, abs=0.11)


def test_a_start_by_hand_waits_for_a_slow_store() -> None:
    may_start = []

    def script(world: Any) -> None:
        world.late_seconds = 0.0
        world.start_node("a")
        manager = world.nodes["a"]._manager
        world.wait(LEASE)
        world.stop_child(world.nodes["a"], "beat")
        world.links = {"a": Link(read=1.1, write=1.1)}
        world.wait(LEASE)

        def start(respond: Any) -> None:
            may_start.append(manager.may_start("beat"))
            respond(None)

        assert not manager.may_start("beat")
        manager.start_by_hand("beat", start, lambda _: None)
        world.wait(LEASE)
        world.links = {}

    assert run(0, script, parts=["beat"]).problem is None
    assert may_start == [True]


@pytest.mark.parametrize(
    ("copies", "round_trip", "waited", "is_refused"),
    [
        ("fff", 0.0, 2.0, False),
        ("fff", FAR, 5.6, False),
        ("fWe", 0.0, 6.0, True),
        ("fWe", FAR, 9.6, True),
    ],
)
def test_an_update_waits_longer_for_distant_copies(
    copies: str, round_trip: float, waited: float, is_refused: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    measured = polled(round_trip, monkeypatch)[1].round_trip
    health = replace(survey(copies)[0], round_trip=measured)
    clock = Clock()

    def sleep(seconds: float) -> list[None]:
        clock.sleep(seconds)
        return []

    update = SimpleNamespace(
        progress=SimpleNamespace(info=SimpleNamespace(child="bank", phase="waiting")),
        supervisors=None,
        reactor=SimpleNamespace(now=clock.monotonic),
        spawner=SimpleNamespace(run_dir=""),
        sleep=sleep,
    )
    child = SimpleNamespace(
        address="bank", display_path="bank", copies=3, shards=[0], restarts_records=False
    )
    steps = ShardGuard(cast(Any, update))._await_safe_stop(cast(Any, child), lambda: None)

    def answer_all_queries() -> None:
        next(steps)
        while True:
            steps.send(health)

    with pytest.raises(UpdateAborted if is_refused else StopIteration):
        answer_all_queries()

    assert clock.now == pytest.approx(waited, abs=0.26)
