"""Handshakes and heartbeats allow for the distance between two nodes."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import closing
from typing import Any, cast

import pytest

from otp.core.network.transport import FrameSocket
from otp.mailroom.network import other_nodes
from otp.mailroom.network.handshake import HANDSHAKE_SECONDS_MAX, STEPS_MAX, TIMED_OUT, Handshake
from otp.mailroom.network.silence import Traffic
from tests.otp.mailroom.router_room import Room
from tests.otp.mailroom.test_peers import KEY, Clocked, World

SLOW_SECONDS = 0.9 * HANDSHAKE_SECONDS_MAX


@pytest.fixture
def world() -> Iterator[World]:
    with closing(World()) as world:
        yield world


def pass_time(reactor: Clocked, seconds: float) -> None:
    reactor.time += seconds
    reactor._run_timers()


def test_each_step_of_a_handshake_has_its_own_timeout(world: World) -> None:
    handshake = Handshake(KEY, accepting=False, random=bytes(40))
    frames: list[bytes] = []

    with socket.create_connection(world.listener.getsockname()) as sock:
        channel = FrameSocket(sock)
        world.reactor.read(channel, lambda: frames.extend(channel.receive(1)))
        while not handshake.done:
            world.until(lambda: frames)
            pass_time(world.reactor, SLOW_SECONDS)
            assert world.problems == []
            for reply in handshake.feed(frames.pop(0)):
                channel.send(reply)
            channel.flush()
        world.until(lambda: world.problems)

    assert world.problems == [""]


def test_a_client_that_sends_byte_after_byte_is_closed(world: World) -> None:
    with socket.create_connection(world.listener.getsockname()) as sock:
        world.until(lambda: world.accepted)
        for byte in (200).to_bytes(4) + bytes(STEPS_MAX):
            sock.send(bytes([byte]))
            world.reactor.run_once()
            pass_time(world.reactor, SLOW_SECONDS)
            if world.problems:
                break

    assert world.problems == [TIMED_OUT]


@pytest.mark.parametrize(("round_trip", "lost_after"), [(0.0002, 4), (0.3, 5), (60.0, 7)])
def test_the_heartbeat_of_a_distant_node_may_be_later(
    round_trip: float, lost_after: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(other_nodes, "traffic_of", lambda _: Traffic(0.0, round_trip, 0))
    room = Room()
    endpoint = room.peers["b"].up()
    cast(Any, endpoint.channel).sock = None

    with closing(Clocked()) as reactor:
        room.others._reactor = reactor
        endpoint.last_received_at = reactor.time
        room.others.start_heartbeats()
        while not room.lost_nodes:
            room.others.node_replied()
            pass_time(reactor, 1.0)

    assert reactor.time - endpoint.last_received_at == lost_after
