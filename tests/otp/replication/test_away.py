"""A writer asks less and less often while the node of a follower is away."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest

from otp.replication.events import (
    RESEND_SECONDS,
    UNREACHABLE_SECONDS_MAX,
    NodeChanged,
    Tick,
    WatchNode,
)
from otp.replication.messages import Append
from otp.replication.progress import COMMIT_SECONDS
from tests.otp.replication.writers import Node, ack, of, to

AWAY, BACK = NodeChanged("f4", unreachable=True), NodeChanged("f4", unreachable=False)


@pytest.fixture(params=["an entry", "the commit position"])
def node(request: pytest.FixtureRequest) -> Node:
    """A writer whose follower f4 lacks something."""
    node = Node().serving()
    node.take(Tick(), *(ack(name, 1, commit=1) for name in ("f1", "f2", "f3")))
    if request.param != "an entry":
        node.take(ack("f4", 1))
    return node


def ticks(node: Node, count: int, now: float = 100.0) -> list[tuple[float, list[Any]]]:
    """Ticks as the process does. Returns the time and the effects of each tick."""
    found = []
    for _ in range(count):
        assert node.writer.waiting
        now += max(node.writer.rest_seconds, COMMIT_SECONDS) + 0.001
        found.append((now, node.take(Tick(), now=now)))
    return found


def test_a_follower_on_a_connected_node_is_asked_at_short_intervals(node: Node) -> None:
    found = ticks(node, 100)
    asked = [now for now, effects in found if to("f4", effects)]
    assert max(b - a for a, b in pairwise(asked)) < RESEND_SECONDS + COMMIT_SECONDS
    assert [each for _, effects in found for each in of(WatchNode, effects)] == [WatchNode("f4")]


def test_the_pause_grows_to_its_limit_without_ticks_in_between(node: Node) -> None:
    node.take(AWAY)
    _, *found = ticks(node, 13)  # the first one saves the commit position
    assert all(to("f4", effects) for _, effects in found)
    pauses = [round(b - a, 1) for (a, _), (b, _) in pairwise(found)]
    assert pauses == [0.4, 0.8, 1.6, 3.2, 6.4, 12.8, 25.6, *[UNREACHABLE_SECONDS_MAX] * 4]


def test_the_pause_ends_when_the_node_is_back(node: Node) -> None:
    node.take(AWAY)
    now, _ = ticks(node, 12)[-1]
    now += 1.0
    assert [type(each) for each in to("f4", node.take(BACK, Tick(), now=now))] == [Append]
    later = ticks(node, 30, now)  # its copy may start much later
    assert later[-1][0] - now < 31 * COMMIT_SECONDS
    assert sum(bool(to("f4", effects)) for _, effects in later) >= 15


def test_a_late_message_ends_the_pause_only_for_a_while(node: Node) -> None:
    node.take(AWAY)
    now, _ = ticks(node, 12)[-1]
    node.take(ack("f4", 0), now=now)
    assert node.writer.rest_seconds == 0
    assert any(of(WatchNode, effects) for _, effects in ticks(node, 10, now))


def test_a_writer_does_not_rest_while_another_follower_is_behind() -> None:
    node = Node().serving()
    node.take(AWAY)
    assert ticks(node, 20)[-1][0] < 100 + 21 * COMMIT_SECONDS


def test_only_a_follower_whose_node_is_away_is_unreachable(node: Node) -> None:
    node.take(AWAY, NodeChanged("stranger", unreachable=True))
    is_unreachable = node.writer.followers.is_unreachable

    assert list(filter(is_unreachable, ("f1", "f4", "stranger"))) == ["f4"]
    node.take(BACK)
    assert not is_unreachable("f4")
