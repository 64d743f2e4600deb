"""A machine that is cut off is lost soon, and one whose node is only slow is not."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import closing, suppress
from typing import Any, cast

import pytest
from msgspec.structs import replace

import otp
from otp.core.codec import encode
from otp.core.protocol.frames import CALL, CAST, HEARTBEAT, MOVED, Envelope
from otp.mailroom.network import other_nodes
from otp.mailroom.network.lanes import LanesBetweenNodes
from otp.mailroom.network.peers import Peer
from otp.mailroom.network.silence import (
    PROBES_MIN,
    SilenceDetector,
    Traffic,
    can_be_cut,
    traffic_of,
)
from otp.testing import eventually
from tests.otp.mailroom.router_room import KEY, Room, failures, taken
from tests.otp.mailroom.test_peers import Clocked, World, call


def lost_after(*, every: float = 0.1, round_trip: float = 0.0, unacknowledged: int = 1) -> float:
    """Returns the silence after which a machine is lost, or infinity."""
    silence = SilenceDetector(1.0)
    for check in range(1, 200):
        silent = check * every + 0.001
        if silence.check([Traffic(silent, round_trip, unacknowledged)], 100 + silent) == "lost":
            return round(silent, 1)
    return float("inf")


def test_a_silent_machine_is_lost_after_the_timeout_and_two_round_trips() -> None:
    assert lost_after() == 1.0
    assert lost_after(round_trip=0.1) == 1.2


def test_a_mailroom_that_was_delayed_asks_before_it_decides() -> None:
    assert lost_after(every=2.0) == 2.0 * (PROBES_MIN + 1)


def test_a_node_with_a_full_buffer_is_not_lost() -> None:
    assert lost_after(unacknowledged=0) == float("inf")


def test_a_packet_on_either_connection_is_enough() -> None:
    silence, stuck = SilenceDetector(1.0), Traffic(60.0, 0.0, 9)
    found = {silence.check([stuck, Traffic(n % 9 / 10, 0.0, 1)], 100 + n / 10) for n in range(100)}
    assert found == {"heard", "probe"}


def test_an_answer_counts_although_the_mailroom_sees_it_late() -> None:
    silence = SilenceDetector(1.0)
    found = {silence.check([Traffic(2.004, 0.0, 1)], 100 + 2.0 * n) for n in range(20)}
    assert found == {"probe"}


# ---------------------------------------------------------------- the kernel


@pytest.fixture
def ends() -> Iterator[tuple[socket.socket, socket.socket]]:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as ours,
        server.accept()[0] as theirs,
    ):
        yield ours, theirs


def test_the_kernel_acknowledges_for_a_process_that_does_not_read(
    ends: tuple[socket.socket, socket.socket],
) -> None:
    ours, _ = ends
    eventually(lambda: traffic_of(ours).silent_seconds > 0.1)

    def is_heard() -> bool:
        with suppress(BlockingIOError):
            ours.send(b"x", socket.MSG_DONTWAIT)
        traffic = traffic_of(ours)
        return traffic.silent_seconds < 0.1 and traffic.round_trip_seconds > 0

    assert eventually(is_heard)
    assert eventually(lambda: traffic_of(ours).unacknowledged == 0)


def test_loopback_and_closed_connections_are_never_silent(
    ends: tuple[socket.socket, socket.socket],
) -> None:
    ours, theirs = ends
    theirs.close()
    assert not can_be_cut(ours) and not can_be_cut(theirs)
    assert traffic_of(theirs) == Traffic(0.0, 0.0, 0)


# ---------------------------------------------------------------- the mailroom


@pytest.fixture
def reactor() -> Iterator[Clocked]:
    with closing(Clocked()) as reactor:
        yield reactor


@pytest.mark.parametrize("timeout", [1.0, None])
def test_only_a_node_with_the_option_disconnects_a_silent_one(
    timeout: float | None, reactor: Clocked, monkeypatch: pytest.MonkeyPatch
) -> None:
    room, cut_at = Room(), reactor.time
    room.others._reactor = reactor
    room.others._config = replace(room.others._config, network_timeout=timeout)
    monkeypatch.setattr(other_nodes, "can_be_cut", lambda _: True)
    monkeypatch.setattr(other_nodes, "traffic_of", lambda _: Traffic(reactor.time - cut_at, 0, 1))
    peer = room.peers["b"]
    both = [peer.up(), room.accept_node()]
    for endpoint in both:
        cast(Any, endpoint.channel).sock = None
    room.others._peer_connected(cast(Peer, peer))
    for _ in range(20):
        reactor.time += 0.101
        reactor._run_timers()
        for endpoint in both:
            endpoint.channel.waiting = 0
            endpoint.open = peer.endpoint is not None
    probes = [[envelope.kind for envelope in taken(endpoint)] for endpoint in both]
    if timeout is None:
        assert (room.lost_nodes, peer.silent, probes) == ([], False, [[], []])
    else:
        assert (room.lost_nodes, peer.silent, probes) == (["b"], True, [[HEARTBEAT] * 7] * 2)
    assert not reactor._timers


def test_calls_do_not_wait_for_a_silent_node_until_it_is_back() -> None:
    world = World()
    peer = world.peer()
    try:
        peer.silent = True
        assert peer.queue(*call()) == "down"
        cast_ = replace(call()[0], kind=CAST)
        assert peer.queue(cast_, encode(cast_)) == ""
        world.until(lambda: world.connected)
        assert not peer.silent
    finally:
        peer.stop_reconnecting()
        peer.disconnect("the end")
        world.close()


def test_a_call_that_is_forwarded_to_a_silent_node_fails() -> None:
    room = Room()
    room.others.change({"b": "127.0.0.1:1", "c": "127.0.0.1:2"})
    caller, from_b = room.worker("<c.1@a>"), room.accept_node()
    room.peers["b"].up()
    room.peers["c"].problem, room.peers["c"].silent = "", True
    room.send(caller, CALL, "manager@b")
    moved = Envelope(MOVED, "mailroom@a", "copy@c", 1, via=KEY, body=b"<c.1@a>")
    room.router.route(moved, encode(moved), from_b)
    assert [(ref, failure.kind) for ref, failure in failures(caller)] == [(1, "nodedown")]


def test_only_the_lanes_to_a_silent_node_are_closed(reactor: Clocked) -> None:
    lanes = LanesBetweenNodes(reactor, Room().others._config, None, lambda *_: None)
    to_b, to_c = socket.socketpair(), socket.socketpair()
    lanes._relay(*to_b, "copy@b")
    lanes._relay(*to_c, "<c.1@c>")
    lanes.close_relays("b")
    assert [sock.fileno() < 0 for sock in (*to_b, *to_c)] == [True, True, False, False]
    lanes.close_relays("c")
    assert not lanes._relays


def test_the_timeout_leaves_time_for_tcp() -> None:
    assert otp.NodeOptions(network_timeout="1s").network_timeout == 1.0
    with pytest.raises(otp.SpecError, match=r"network_timeout.*at least 500ms, such as 1s"):
        otp.check(otp.Supervisor("root", node=otp.NodeOptions(network_timeout="100ms")))
