"""The connections of node a to the nodes that it finds, over real sockets in one event loop."""

from types import SimpleNamespace

import pytest

from otp.core.protocol.frames import MailroomConfig, NodeDisconnected
from otp.mailroom.network import other_nodes
from otp.mailroom.network.other_nodes import OtherNodes
from tests.otp.mailroom.router_room import endpoint
from tests.otp.mailroom.test_peers import KEY, World
from tests.support.ports import free_ports


@pytest.fixture
def world():
    """Node b listens at `address`, and nothing at `dead`."""
    world = World()
    world.dead = f"127.0.0.1:{free_ports(1)[0]}"
    world.reports = []
    world.others = OtherNodes(
        world.reactor,
        MailroomConfig("a", "", KEY, {}, {}, "127.0.0.1:1", discover=True),
        None,
        SimpleNamespace(report=world.reports.append, close=lambda *_: None),
        connected=world.connected.append,
        lost=lambda *_: None,
    )
    yield world
    world.others.disconnect("b", "the test is over")
    world.close()


def failures(world):
    return [report.text for report in world.reports if isinstance(report, NodeDisconnected)]


def test_a_node_is_followed_to_its_new_address(world):
    world.others.discover({"b": world.dead})
    world.until(lambda: failures(world))
    world.others.discover({"b": world.address})
    world.until(lambda: world.connected)
    assert [one.node for one in world.others.outgoing()] == ["b"]


def test_another_node_at_a_found_address_gets_no_connection(world):
    world.others.discover({"c": world.address})
    world.until(lambda: failures(world))
    assert failures(world) == [f"at {world.address} is b"]
    assert not world.connected


def test_peers_win(world):
    world.others.change({"b": world.address, "removed": ""})
    world.others.discover({"b": world.dead, "removed": world.address})
    assert world.others.find("b").address == world.address
    assert world.others.find("removed") is None
    world.others.discover({})
    assert world.others.find("b") is not None


def test_a_node_that_leaves_the_board_is_forgotten_with_its_connection(world):
    world.others.discover({"b": world.address})
    world.until(lambda: world.connected)
    world.others.discover({})
    assert world.others.outgoing() == world.connected
    world.others.disconnect("b", "closed by the other side")
    assert world.others.find("b") is None
    world.reactor.time += 60
    world.reactor.after(0, lambda: None)
    world.reactor.run_once()
    world.reactor.after(0, lambda: None)
    world.reactor.run_once()
    assert len(world.accepted) == 1


def test_generated_names_never_fill_the_table(world, monkeypatch):
    monkeypatch.setattr(other_nodes, "PEERS_MAX", 3)
    names = [f"pod-{number}" for number in range(10)]
    for name in names[:5]:
        world.others.discover({name: world.dead})
    for name in names[5:]:  # these die before this node reads their entry
        world.others.accept(endpoint("", "client"), name, world.dead)
        world.others.disconnect(name, "closed by the other side")
    assert [*filter(world.others.find, names)] == ["pod-4", "pod-8", "pod-9"]
    world.others.discover({})
