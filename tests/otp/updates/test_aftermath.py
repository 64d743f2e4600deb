"""What an update may still start after it has been interrupted, and what it leaves behind."""

import itertools

import pytest

from otp.core import requests
from otp.core.messages import NORMAL
from otp.core.tree import PerKeyConfig, UpdateConfig, WireChild, WireSupervisor
from otp.spec.diff import digest
from otp.updates.replace import PARALLEL_MAX
from tests.otp.updates.simulated_node import CRASH, SimulatedNode, ignore
from tests.otp.updates.test_sequences import actor, tree


def test_a_stop_lets_no_queued_update_begin():
    node = SimulatedNode(tree(WireChild("a", "program", command=("x",)), actor("b"), actor("c")))
    untouched = node.supervisors.child("c").process
    node.updates.begin(requests.Update("first", restart=(("a",), ("b",)), pause=60.0))
    while node.info.phase != "pausing":
        assert node.advance(1)
    node.updates.begin(requests.Update("second", restart=(("c",), ("b",))))
    node.updates.stopping(("b",))
    assert node.info.state == "cancelled"
    node.settle()
    assert node.supervisors.child("c").process is untouched


def test_after_one_key_has_failed_a_deploy_leaves_the_remaining_keys_alone():
    keys = WireSupervisor(
        "keys",
        (actor("key", restart="temporary"),),
        strategy="simple_one_for_one",
        per_key=PerKeyConfig(idle=60, max=100),
    )
    node = SimulatedNode(tree(keys))
    for key in range(3 * PARALLEL_MAX):
        node.supervisors.start_key("keys", str(key), ignore)
    node.settle()
    last = node.processes[-PARALLEL_MAX:]
    node.spawner.is_broken = lambda process: (process.key, process.release.name) == ("0", "v2")
    assert node.run(requests.Deploy("deploy")).state == "failed"
    assert all(process in node.processes for process in last)


def test_after_a_good_rolling_restart_the_exits_of_a_supervisor_count_again():
    inner = WireSupervisor("inner", (actor("a"),), max_restarts=0)
    node = SimulatedNode(WireSupervisor("shop", (inner,), max_restarts=0))
    assert node.run(requests.Update("roll", restart=(("inner",),), rolling=True)).state == "done"
    node.spawner.exit(node.processes[0], CRASH)
    node.settle()
    assert node.supervisors.find("/") is None


def test_a_child_that_a_reload_has_removed_leaves_nothing_to_a_new_one_with_its_id():
    before = tree(actor("a"), actor("b"))
    node = SimulatedNode(before)
    child = node.supervisors.child("b")
    node.spawner.exit(child.process, CRASH)
    node.settle()
    assert child.restarts == 1
    reload = requests.Update("reload", tree=tree(actor("a")), seen=digest(before))
    assert node.run(reload).state == "done"
    node.supervisors.request("/", requests.StartChild(actor("b")), ignore)
    node.settle()
    assert child.is_active
    assert (child.restarts, child.last_exit) == (0, "")


def test_an_undo_restores_the_children_in_reverse_order():
    """New code of a later child may rely on the new code of an earlier one."""
    node = SimulatedNode(tree(actor("a"), actor("b"), actor("c")))
    node.spawner.is_broken = lambda process: (process.address, process.release.name) == ("c", "v2")

    assert node.run(requests.Deploy("deploy")).state == "failed"

    oldest_first = [(process.address, process.release.name) for process in node.processes]
    assert oldest_first == [("c", "v1"), ("b", "v1"), ("a", "v1")]


def test_an_undo_names_a_permanent_child_whose_old_code_exits_normally_instead_of_starting():
    node = SimulatedNode(WireSupervisor("shop", (actor("a"),), give_up=60.0))
    node.updates.begin(requests.Deploy("deploy"))
    while node.info.deploy.step != "trial":
        assert node.advance(1)

    def exits_normally(process):
        node.spawner.exit(process, NORMAL)
        return True

    node.spawner.is_broken = exits_normally
    node.spawner.exit(node.processes[0], CRASH)
    assert "shop/a is not running" in node.finish().problem


def test_an_undo_names_a_recurring_child_that_was_given_up():
    outside = WireChild("b", "program", command=("x",))
    spec = WireSupervisor("shop", (actor("a"), outside), max_restarts=0, give_up=60.0)
    node = SimulatedNode(spec)
    node.spawner.is_broken = lambda process: process.release.name == "v2"
    node.updates.begin(requests.Deploy("deploy"))
    while node.info.child != "shop/a":
        assert node.advance(1)
    node.spawner.exit(node.supervisors.child("b").process, NORMAL)
    assert "shop/b is not running" in node.finish().problem


def desk_by_age(node):
    by_age = sorted(node.processes, key=lambda process: process.serial)
    return [process.address for process in by_age if process.address != "web"]


def print_shop(broken, strategy="rest_for_one", update=None):
    mail = WireSupervisor("mail", (actor("sender"),))
    members = (actor("printer"), actor("clerk"), mail)
    desk = WireSupervisor("desk", members, strategy=strategy, update=update)
    node = SimulatedNode(tree(desk, actor("web")))
    node.spawner.is_broken = lambda one: (one.spec.id, one.release.name) == (broken, "v2")
    return node


IN_ORDER = ["desk/printer", "desk/clerk", "desk/mail/sender"]


@pytest.mark.parametrize("strategy", ["one_for_all", "rest_for_one"])
@pytest.mark.parametrize("broken", ["sender", "web"])
def test_after_an_undo_a_group_has_started_in_order(strategy, broken):
    node = print_shop(broken, strategy)
    info = node.run(requests.Deploy("deploy"))
    assert info.problem.endswith("everything runs v1 again")
    assert not info.deploy.warnings
    assert desk_by_age(node) == IN_ORDER


@pytest.mark.long
@pytest.mark.parametrize("child", IN_ORDER[:2])
def test_a_crash_during_an_undo_leaves_a_group_in_order(child):
    for events in itertools.count():
        node = print_shop("web")
        node.updates.begin(requests.Deploy("deploy"))
        while node.info.deploy.step != "undoing":
            assert node.advance(1)
        if not node.advance(events):
            break
        if process := node.supervisors.child(child).process:
            node.spawner.exit(process, CRASH)
            node.finish()
            node.settle()
            assert desk_by_age(node) == IN_ORDER, f"after {events} events"
    assert events > 10


def test_an_undo_names_the_children_of_a_group_that_it_leaves_running():
    node = print_shop("printer", update=UpdateConfig(group=False))
    unreached = node.processes[1:]
    info = node.run(requests.Deploy("deploy"))
    assert all(process in node.processes for process in unreached)
    assert [warning.partition(";")[0] for warning in info.deploy.warnings] == [
        "shop/desk/clerk kept running while shop/desk/printer restarted",
        "shop/desk/mail/sender kept running while shop/desk/printer restarted",
    ]


def test_an_undo_ignores_the_children_that_a_crash_would_not_restart():
    inner = WireSupervisor("inner", (actor("a"), actor("b")))
    outside = WireChild("outside", "program", command=("x",))
    node = SimulatedNode(tree(inner, actor("c"), outside, strategy="rest_for_one"))
    untouched = node.processes[1:]
    node.spawner.is_broken = lambda process: process.release.name == "v2"
    info = node.run(requests.Deploy("deploy"))
    assert (info.state, info.deploy.warnings) == ("failed", ())
    assert [process.address for process in untouched] == ["inner/b", "c", "outside"]
    assert all(process in node.processes for process in untouched)


def test_a_deploy_that_a_supervisor_ends_by_giving_up_says_so():
    outside = WireChild("b", "program", command=("x",))
    children = (actor("a", update=UpdateConfig(stable_for=5.0)), outside)
    jobs = WireSupervisor("jobs", children, max_restarts=0, restart="transient")
    node = SimulatedNode(tree(jobs))
    node.updates.begin(requests.Deploy("deploy"))
    while not any(process.release_name == "v2" for process in node.processes):
        assert node.advance(1)
    node.spawner.exit(node.supervisors.child("jobs/b").process, CRASH)
    assert "a supervisor above it has given up" in node.finish().problem
