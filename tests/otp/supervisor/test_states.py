"""What `otp ps`, the cluster and an update each make of the same child."""

import pytest

from otp.client.control.view import state_text
from otp.core.requests import RestartChild, StopChild
from otp.core.tree import Backoff, HealthConfig, WireChild, WireProbe, WireSupervisor
from otp.supervisor import states
from otp.supervisor.running import Child
from tests.otp.updates.simulated_node import CRASH, SimulatedNode, ignore

PROBED = HealthConfig(WireProbe("log"))


def node_with(*children, **options):
    return SimulatedNode(WireSupervisor("root", children, **options))


def crash(node, id="a"):
    node.spawner.exit(node.supervisors.process_at((id,)), CRASH)
    return node


def stopped(node):
    node.supervisors.request("/", StopChild("a"), ignore)
    return node


def settled(node):
    node.settle()
    return node


def behind_a_restart():
    database = WireChild("db", "program", command=("x",), health=PROBED)
    node = crash(node_with(database, WireChild("a"), strategy="rest_for_one"), "db")
    while node.supervisors.process_at(("db",)) is None:
        assert node.reactor.step()
    return node


SITUATIONS = {
    "running": (lambda: node_with(WireChild("a")), ("running", "active", False)),
    "a worker starts again": (
        lambda: crash(node_with(WireChild("a"))),
        ("starting", "active", False),
    ),
    "a program is not ready": (
        lambda: crash(node_with(WireChild("a", "program", command=("x",), health=PROBED))),
        ("starting", "active", True),
    ),
    "it pauses before a restart": (
        lambda: crash(settled(crash(node_with(WireChild("a"), backoff=Backoff(), max_restarts=9)))),
        ("restarting", "active", True),
    ),
    "it was given up": (
        lambda: crash(node_with(WireChild("a"), max_restarts=0, give_up=60.0)),
        ("restarting", "gave_up", True),
    ),
    "it waits for a sibling": (
        behind_a_restart,
        ("waiting", "waiting", False),
    ),
    "it is being stopped": (lambda: stopped(node_with(WireChild("a"))), ("stopping", None, False)),
    "it was stopped": (
        lambda: settled(stopped(node_with(WireChild("a")))),
        ("stopped", None, False),
    ),
    "it has failed for good": (
        lambda: crash(node_with(WireChild("a", restart="never"))),
        ("failed", None, False),
    ),
}


@pytest.mark.parametrize("situation", SITUATIONS)
def test_the_three_answers(situation):
    make, expected = SITUATIONS[situation]
    child = make().supervisors.child("a")
    (row,) = (row for row in states.rows(child.parent) if row.path == "root/a")
    is_failing = states.is_failing(child, is_program=child.spec.kind == "program")
    assert (row.status, states.planned_state(child), is_failing) == expected


def test_a_child_without_a_supervisor_answers_nothing_and_ignores_changes():
    child = Child(None, "a")
    child.mark_finished()
    child.set_standby(True)
    questions = [name for name, one in vars(Child).items() if isinstance(one, property)]
    assert questions and not any(getattr(child, name) for name in questions)


def test_a_child_stays_with_the_supervisor_of_its_look_up():
    node = node_with(WireSupervisor("inner", (WireChild("a"),), max_restarts=0))
    before = node.supervisors.child("inner/a")
    node.spawner.exit(before.process, CRASH)
    node.settle()
    assert not before.is_active and node.supervisors.child("inner/a").is_active


@pytest.mark.parametrize(("parallel", "whom"), [(False, "db"), (True, "db, queue")])
def test_a_waiting_child_says_for_whom(parallel, whom):
    needed = ("cache", "db", "queue")
    children = [WireChild(id, health=PROBED) for id in needed]
    children.append(WireChild("web", depends_on=needed if parallel else ()))
    app = WireSupervisor("app", tuple(children), parallel=parallel, give_up=60.0, autostart=False)
    node = node_with(app)
    node.spawner.is_broken = lambda process: process.spec.id != "cache"
    node.supervisors.request("/", RestartChild("app"), ignore)
    for _ in range(20):
        node.reactor.step()

    rows = states.rows(node.supervisors.root)

    assert (rows[-1].status, state_text(rows[-1], 0.0)) == ("waiting", f"waiting for {whom}")
    assert all(bool(row.waits_for) == row.waits for row in rows)
