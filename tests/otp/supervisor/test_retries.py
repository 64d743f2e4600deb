"""A tree that states no restart limit, on a simulated clock."""

from __future__ import annotations

import json
import pickle
from itertools import pairwise

import pytest

import otp
from otp.client.control.tree_file import differs
from otp.core import requests
from otp.core.reports import EssentialEnded, GaveUp
from otp.node.monitoring.alarm import alarm_of
from otp.spec import encode
from otp.spec.replicas import expanded
from otp.spec.restart_limit import without_retries
from otp.supervisor.supervisor import START_SECONDS
from tests.otp.supervisor.test_production import GROUPS, PROBED, Shop, group, program, worker


def tree(*children, **fields):
    return otp.loads(json.dumps(group("shop", *children, **fields)))


def start(*children, **fields):
    return Shop(expanded(encode.tree(tree(*children, **fields))))


def after_start(*children, **fields):
    node = start(*children, **fields)
    node.wait(START_SECONDS + 1)
    return node


def gave_up(node):
    return [one.path for one in node.reports if isinstance(one, GaveUp)]


KINDS = {
    "program": program("bad"),
    "probed": program("bad", **PROBED),
    "worker": worker("bad"),
    "replicas": program("bad", replicas=2),
    "nested": group("app", program("good"), program("bad")),
    "nested with a limit": group("app", program("bad"), max_restarts=2),
    "backoff": program("bad", backoff={"max": 5}),
    **{name: group("app", program("bad"), program("next"), strategy=name) for name in GROUPS},
}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("fault", ["start", "crashes"])
def test_a_failing_child_is_retried_while_the_others_run(kind, fault):
    node = after_start(program("before", essential=True), KINDS[kind], program("after"))
    healthy = node.running()

    node.breaks("bad", fault)
    node.wait(120)
    node.repair()

    assert node.running().keys() == healthy.keys()
    for id in healthy.keys() & {"before", "after", "app/good"}:
        assert node.running()[id] == healthy[id]


@pytest.mark.parametrize(("child", "longest"), [(program("bad"), 10), (worker("bad"), 1)])
def test_the_first_retry_is_immediate_and_the_pauses_are_bounded(child, longest):
    node = after_start(child)
    began = node.reactor.now()

    node.breaks("bad", "crashes")
    node.wait(120)

    gaps = [later - earlier for earlier, later in pairwise(node.starts)]
    assert node.starts[0] - began < 0.1
    assert 0.8 * longest < max(gaps) < longest + 0.5


def test_crashes_that_the_limit_of_otp_allows_get_no_pause():
    node = after_start(program("bad"))

    node.breaks("bad", "crashes", uptime=5.1)
    node.wait(60)

    assert node.pauses() == []


def test_each_crash_loop_raises_one_alarm():
    node = after_start(program("bad"))

    for _ in range(2):
        node.breaks("bad", "crashes")
        node.wait(60)
        node.repair()
        node.wait(10)

    assert [alarm.path for alarm in map(alarm_of, node.reports) if alarm] == ["shop/bad"] * 2


@pytest.mark.parametrize("kind", ["program", "worker", "replicas", "nested"])
def test_a_child_that_crashes_from_its_first_start_ends_the_node(kind):
    node = start(KINDS[kind])

    node.breaks("bad", "crashes")
    node.wait(START_SECONDS)

    assert gave_up(node)[-1] == "shop"


def test_two_unrelated_crashes_during_the_start_do_not():
    node = start(program("first"), program("second"))

    node.kill("first")
    node.kill("second")
    node.wait(1)

    assert node.running().keys() == {"first", "second"}


def test_a_dynamic_child_is_no_part_of_the_start():
    node = start(group("jobs", worker("job"), strategy="simple_one_for_one"))
    node.ask("jobs", requests.StartDynamic("bad", b""))

    node.breaks("bad", "crashes")
    node.wait(20)

    assert gave_up(node) == []


@pytest.mark.parametrize("limit", [{"max_restarts": 1}, {"max_seconds": 5}, {"give_up": "exit"}])
def test_any_stated_field_brings_the_limit_of_otp(limit):
    node = after_start(program("first"), program("second"), **limit)

    node.kill("first")
    node.kill("second")
    node.wait(1)

    assert gave_up(node) == ["shop"]


@pytest.mark.parametrize(
    "child",
    [
        program("bad", essential=True),
        program("bad", essential=True, replicas=2),
        group("app", program("bad", essential=True)),
        group("app", program("bad"), essential=True),
        group("app", group("inner", program("bad", replicas=2)), essential=True),
    ],
)
@pytest.mark.parametrize("fault", ["start", "crashes"])
def test_an_essential_child_still_ends_the_node(child, fault):
    node = after_start(child)

    node.breaks("bad", fault)
    node.wait(10)

    assert any(isinstance(one, EssentialEnded) for one in node.reports)


def test_a_supervisor_that_is_not_permanent_gives_up():
    node = after_start(group("app", program("bad"), restart="transient"))

    node.breaks("bad", "crashes")
    node.wait(10)

    assert gave_up(node) == ["shop/app"]


@pytest.mark.parametrize(
    "child",
    [
        program("bad", singleton=True),
        program("bad", singleton=True, replicas=2),
        group("app", group("inner", program("bad")), singleton=True),
    ],
)
def test_a_singleton_keeps_its_limit_so_that_it_can_move(child):
    node = after_start(child)

    node.breaks("bad", "crashes")
    node.wait(10)

    assert "shop" in gave_up(node)  # this node has no cluster to move it to


@pytest.mark.parametrize("strategy", GROUPS)
def test_starting_a_child_that_was_stopped_in_a_pause_brings_back_its_group(strategy):
    node = after_start(program("bad"), program("next"), strategy=strategy)
    node.breaks("bad")
    node.wait(30)
    node.ask("/", requests.StopChild("bad"))
    node.repair()

    node.ask("/", requests.RestartChild("bad"))

    assert node.running().keys() == {"bad", "next"}


def test_the_default_is_no_difference_to_the_tree_of_an_older_node():
    file = tree(KINDS["nested"], KINDS["replicas"])
    limited = without_retries(encode.tree(file))

    assert not differs(requests.Declared(limited), file)
    assert differs(requests.Declared(limited, has_retries=True), file)


def test_a_tree_survives_a_pickle():
    encoded = encode.tree(tree(KINDS["nested"]))

    assert pickle.loads(pickle.dumps(encoded)) == encoded
