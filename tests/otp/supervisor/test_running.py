"""What a running supervisor remembers about its children, and when it forgets that."""

from otp.core.messages import NORMAL
from otp.core.requests import DeleteChild, Deploy, StartChild, StartDynamic, TerminateChild
from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor.upcoming import will_run
from tests.otp.updates.simulated_node import CRASH, SimulatedNode, ignore


def node_with(*children, **options):
    return SimulatedNode(WireSupervisor("root", children, **options))


def ask(node, request, address="/"):
    node.supervisors.request(address, request, ignore)
    node.settle()


def end(node, address, reason=CRASH):
    node.spawner.exit(node.supervisors.child(address).process, reason)
    node.settle()


def test_a_new_child_inherits_nothing_from_a_deleted_one():
    """An update would otherwise accept the early exit of a server as the end of its work."""
    node = node_with(WireChild("a"))
    child = node.supervisors.child("a")
    end(node, "a", NORMAL)
    assert (child.is_recurring, child.restarts) == (True, 1)
    for request in (TerminateChild("a"), DeleteChild("a"), StartChild(WireChild("a"))):
        ask(node, request)
    assert child.is_active
    assert (child.is_recurring, child.restarts, child.last_exit) == (False, 0, "")


def test_a_stopped_child_that_starts_with_its_siblings_is_enabled_again():
    """A deploy would otherwise leave it running with the old code."""
    node = node_with(WireChild("a"), WireChild("b"), strategy="one_for_all")
    child = node.supervisors.child("b")
    ask(node, TerminateChild("b"))
    assert not child.is_enabled
    end(node, "a")
    assert child.is_active and child.is_enabled


def test_after_a_restart_of_its_supervisor_a_new_child_waits_for_descriptors_again():
    """Only restarts may use the descriptors that the node keeps in reserve."""
    node = node_with(WireSupervisor("inner", (WireChild("a"),), max_restarts=0))
    node.spawner.must_wait = lambda: True
    end(node, "inner/a")
    ask(node, StartChild(WireChild("b")), "inner")
    assert [process.address for process in node.processes] == ["inner/a"]
    node.spawner.must_wait = lambda: False
    node.supervisors.start_late()
    assert [process.address for process in node.processes] == ["inner/a", "inner/b"]


def test_callers_wait_only_for_the_children_that_a_restarting_supervisor_will_start():
    children = (WireChild("a"), WireChild("manual", autostart=False))
    inner = WireSupervisor("inner", children, max_restarts=0)
    node = node_with(inner, max_restarts=0, give_up=60.0)
    node.spawner.exit(node.supervisors.child("inner/a").process, CRASH)
    assert node.supervisors.at("inner") is None
    assert will_run(node.supervisors, "inner/a")
    assert not will_run(node.supervisors, "inner/manual")


def test_a_task_gets_the_release_of_its_starter_and_the_next_one_does_not():
    task = WireChild("task", modules=("otp.tasks.runner",), restart="temporary")
    tasks = WireSupervisor("tasks", (task,), strategy="simple_one_for_one")
    node = node_with(WireChild("a", modules=("shop",)), tasks)
    starter = node.supervisors.child("a").process
    assert node.run(Deploy("deploy")).state == "done"
    for sender in (starter, None):
        node.supervisors.request_from(sender, "tasks", StartDynamic("task", b""), ignore)
        node.settle()
    assert [process.release.name for process in node.supervisors.at("tasks").processes] == [
        "v1",
        "v2",
    ]
