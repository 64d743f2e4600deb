"""Updates restart the members of a group, or name those that `group: false` leaves behind."""

import itertools

import pytest
from msgspec.structs import replace

from otp.client.control.diff import lines
from otp.client.control.updates import warnings_of
from otp.core import requests
from otp.core.messages import NORMAL
from otp.core.tree import PerKeyConfig, UpdateConfig, WireChild, WireSupervisor
from otp.spec.diff import digest, plan
from tests.otp.updates.simulated_node import CRASH, SimulatedNode, ignore
from tests.otp.updates.test_sequences import actor

GROUP = UpdateConfig(group=True)
ALONE = UpdateConfig(group=False)
STRATEGIES = ["rest_for_one", "one_for_all"]
DESK = ["ledger", "printer", "outside", "clerk"]


def program(id, **fields):
    return WireChild(id, "program", command=("x",), **fields)


def shop(*children, strategy="rest_for_one", update=None):
    return WireSupervisor("shop", children, strategy=strategy, max_restarts=100, update=update)


def desk(version="1", **fields):
    printer = actor("printer", env={"VERSION": version})
    return shop(actor("ledger"), printer, program("outside"), actor("clerk"), **fields)


def noted(node):
    return [one.path.removeprefix("shop/") for one in node.updates.conditions()]


def named(info):
    notes = (note for note in warnings_of(info) if " kept running while " in note)
    return [note.split()[0].removeprefix("shop/") for note in notes]


def by_age(node):
    return [process.address for process in sorted(node.processes, key=lambda one: one.serial)]


def restart(node, *addresses, **options):
    groups = tuple((address,) for address in addresses)
    return node.run(requests.Update(f"restart-{node.reactor.now()}", restart=groups, **options))


def request_for(kind, node, new):
    """Returns a request that replaces only the printer."""
    plain = requests.Update("update", restart=(("printer",),), rolling=kind == "rolling")
    reload = requests.Update("update", tree=new, seen=digest(node.supervisors.tree))
    if kind == "deploy":
        node.releases.on_disk = "v1"
    if kind == "rollback":
        node.releases.on_disk = "v1"
        node.run(requests.Deploy("first", tree=new))
        restart(node, *DESK)
    return {
        "restart": plain,
        "rolling": plain,
        "new code": requests.UpdateCode(plain),
        "reload": reload,
        "reload with code": requests.UpdateCode(reload),
        "deploy": requests.Deploy("update", tree=new),
        "rollback": requests.Rollback("update"),
    }[kind]


KINDS = ["restart", "rolling", "new code", "reload", "reload with code", "deploy", "rollback"]


@pytest.mark.parametrize("kind", KINDS)
def test_an_update_names_the_members_that_it_leaves_behind_until_they_restart(kind):
    node = SimulatedNode(desk(update=ALONE))
    request = request_for(kind, node, desk("2", update=ALONE))
    others = [process for process in node.processes if process.address != "printer"]
    info = node.run(request)
    assert info.state == "done"
    assert all(process in node.processes for process in others)
    assert named(info) == ["outside", "clerk"]
    assert noted(node) == ["outside", "clerk"]
    assert warnings_of(info)[0].endswith("use `otp restart shop/outside shop/clerk`")

    assert named(restart(node, "outside", "clerk")) == []
    assert noted(node) == []


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("strategy", STRATEGIES)
def test_an_update_restarts_each_member_once_and_in_order(kind, strategy):
    node = SimulatedNode(desk(strategy=strategy))
    request = request_for(kind, node, desk("2", strategy=strategy))
    first = node.supervisors.next_serial
    info = node.run(request)
    assert info.state == "done"
    assert by_age(node) == DESK
    assert node.supervisors.next_serial - first == (4 if strategy == "one_for_all" else 3)
    assert named(info) == []
    assert noted(node) == []
    assert node.supervisors.child("clerk").process.release.name == "v1"


@pytest.mark.parametrize("kind", ["new code", "reload", "deploy"])
@pytest.mark.parametrize("strategy", STRATEGIES)
def test_an_undo_leaves_the_group_in_order(kind, strategy):
    node = SimulatedNode(desk(strategy=strategy))
    node.spawner.is_broken = lambda one: (
        one.spec.id == "printer" and (one.spec.env["VERSION"] == "2" or one.release.name == "v2")
    )
    info = node.run(request_for(kind, node, desk("2", strategy=strategy)))
    assert info.state == "failed"
    assert info.child == "shop/printer"
    assert by_age(node) == DESK
    assert noted(node) == []


def test_a_member_that_does_not_start_beside_the_new_printer_undoes_the_deploy():
    node = SimulatedNode(desk())

    def is_broken(process):
        printer = node.supervisors.child("printer").process
        return process.spec.id == "clerk" and printer.spec.env["VERSION"] == "2"

    node.spawner.is_broken = is_broken
    info = node.run(request_for("deploy", node, desk("2")))
    node.settle()
    assert info.state == "failed"
    assert not info.deploy.committed
    assert by_age(node) == DESK


def test_a_deploy_hands_over_the_state_of_a_member_but_a_restart_does_not():
    node = SimulatedNode(desk())
    clerk = node.supervisors.child("clerk").process
    node.run(request_for("deploy", node, desk("2")))
    assert clerk.last_order.hands_over
    clerk = node.supervisors.child("clerk").process
    restart(node, "printer")
    assert clerk not in node.processes
    assert not clerk.last_order.hands_over


def test_a_deploy_of_new_code_names_the_program_outside_the_release():
    node = SimulatedNode(desk(update=ALONE))
    assert named(node.run(requests.Deploy("deploy"))) == ["outside"]
    assert noted(node) == ["outside"]
    assert named(restart(node, "clerk")) == []  # it has not caused that


def test_one_for_all_also_names_earlier_members():
    node = SimulatedNode(shop(actor("a"), actor("b"), strategy="one_for_all", update=ALONE))
    assert named(node.run(requests.Deploy("deploy"))) == []
    info = restart(node, "b")
    assert named(info) == ["a"]
    assert info.notes[0].endswith("use `otp restart shop/a shop/b`")
    restart(node, "a", "b")
    assert noted(node) == []


@pytest.mark.parametrize(
    ("printer", "clerk", "left"),
    [
        (GROUP, None, []),
        (ALONE, None, ["clerk"]),
        (None, ALONE, ["clerk"]),
        (GROUP, ALONE, ["clerk"]),
    ],
)
def test_a_child_may_set_the_field_itself(printer, clerk, left):
    node = SimulatedNode(shop(actor("printer", update=printer), actor("clerk", update=clerk)))
    assert named(restart(node, "printer")) == left


def mixed(**fields):
    keys = WireSupervisor(
        "keys",
        (actor("key", restart="temporary"),),
        strategy="simple_one_for_one",
        per_key=PerKeyConfig(idle=60, max=100),
    )
    node = SimulatedNode(
        shop(
            actor("job", restart="never"),
            actor("once", restart="temporary"),
            actor("manual", autostart=False),
            actor("printer", restart="transient"),
            actor("copies", replicas=2),
            WireSupervisor("inner", (actor("a"), actor("b")), max_restarts=1),
            keys,
            actor("late", restart="never"),
            actor("clerk"),
            **fields,
        )
    )
    for key in "xy":
        node.supervisors.start_key("keys", key, ignore)
    node.settle()
    return node


@pytest.mark.parametrize("strategy", STRATEGIES)
def test_ordinary_supervision_leaves_no_note(strategy):
    addresses = by_age(mixed())
    for number, (first, second) in enumerate(itertools.pairwise(addresses * 2)):
        node = mixed(strategy=strategy)
        for id in ("manual", "job"):
            node.supervisors.request("/", requests.RestartChild(id), ignore)
        for address in (first, first, second):
            node.settle()
            for process in node.supervisors.child(address).processes:
                node.spawner.exit(process, NORMAL if number >= len(addresses) else CRASH)
            assert noted(node) == []
            while node.reactor.step():
                assert noted(node) == []


def test_replicas_and_keys_share_a_note_and_jobs_get_none():
    node = mixed(update=ALONE)
    expected = ["copies", "inner/a", "inner/b", "keys", "clerk"]
    assert named(restart(node, "printer")) == expected
    node.supervisors.request("/", requests.StopChild("clerk"), ignore)
    node.settle()
    assert noted(node) == expected[:-1]


def test_replicas_and_keys_follow_but_jobs_and_stopped_children_do_not():
    node = mixed()
    node.supervisors.request("/", requests.StopChild("clerk"), ignore)
    node.settle()
    before = node.processes
    assert restart(node, "printer").state == "done"
    assert [one.address for one in node.processes if one in before] == ["job", "once", "late"]
    assert len(node.processes) == len(before)


def test_only_the_restart_of_a_whole_supervisor_counts():
    node = mixed(update=ALONE)
    assert named(restart(node, "inner/a", "copies/0", "job", "clerk")) == []
    assert named(restart(node, "inner")) == ["keys", "clerk"]


def test_an_added_child_and_a_failed_trial_beside_the_old_process_leave_no_note():
    web = program("web", update=UpdateConfig(order="start_first"))
    before = shop(web, actor("clerk"), strategy="one_for_all")
    node = SimulatedNode(before)
    after = replace(before, children=(actor("first"), *before.children))
    node.run(requests.Update("reload", tree=after, seen=digest(before)))

    node.updates.begin(requests.Update("roll", restart=(("web",),), rolling=True))
    while not (len(node.processes) == 4 and node.processes[-1].has_started):
        assert node.advance(1)
    node.spawner.exit(node.processes[-1], CRASH)
    assert node.finish().state == "failed"
    assert noted(node) == []


def test_the_status_is_silent_while_a_deploy_works_through_a_group():
    node = SimulatedNode(shop(actor("printer"), actor("clerk")))
    node.updates.begin(requests.Deploy("deploy"))
    while node.advance(1):
        assert noted(node) == []
    assert noted(node) == []


def test_an_update_of_a_member_waits_for_one_that_may_restart_it():
    node = SimulatedNode(desk())
    node.updates.begin(requests.Update("first", restart=(("printer",),)))
    node.updates.begin(requests.Update("second", restart=(("clerk",),)))
    assert node.info.state == "waiting"
    assert node.finish().state == "done"


@pytest.mark.long
@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("kind", ["restart", "reload", "deploy"])
@pytest.mark.parametrize("child", DESK)
def test_a_crash_at_any_time_leaves_the_group_in_order(strategy, kind, child):
    for events in itertools.count():
        node = SimulatedNode(desk(strategy=strategy))
        node.updates.begin(request_for(kind, node, desk("2", strategy=strategy)))
        if not node.advance(events):
            break
        if process := node.supervisors.child(child).process:
            node.spawner.exit(process, CRASH)
            node.finish()
            node.settle()
            assert by_age(node) == sorted(by_age(node), key=DESK.index), f"after {events} events"
    assert events > 5


def test_the_deploy_that_brings_the_field_obeys_it_and_so_does_its_undo():
    node = SimulatedNode(desk(update=ALONE))
    node.releases.on_disk = "v1"
    node.spawner.is_broken = lambda process: process.spec.env.get("VERSION") == "broken"
    assert node.run(requests.Deploy("bad", tree=desk("broken", update=GROUP))).state == "failed"
    assert by_age(node) == DESK

    info = node.run(requests.Deploy("good", tree=desk("2", update=GROUP)))
    assert {row.action for row in info.deploy.children} == {"replace"}
    assert by_age(node) == DESK


def test_the_deploy_that_removes_the_field_follows_the_strategy():
    node = SimulatedNode(desk(update=ALONE))
    node.releases.on_disk = "v1"

    info = node.run(requests.Deploy("deploy", tree=desk("2")))

    assert info.state == "done"
    assert by_age(node) == DESK


@pytest.mark.parametrize("before", [None, ALONE])
def test_a_dry_run_and_a_diff_list_the_members_that_would_follow(before):
    old = desk(update=before)
    new = desk("2", update=GROUP)
    node = SimulatedNode(old)
    node.releases.on_disk = "v1"
    node.updates.begin(requests.Deploy("dry", tree=new, dry_run=True))
    node.settle()
    rows = node.updates.cancel("dry").deploy.children  # the list of updates omits dry runs
    expected = ["shop/printer", "shop/outside", "shop/clerk"]
    assert [(row.path, row.action) for row in rows] == [(path, "replace") for path in expected]
    changes = lines(old, new, plan(old, new))
    assert [line.path for line in changes if line.change == "restart"] == expected
