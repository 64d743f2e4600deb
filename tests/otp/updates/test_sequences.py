"""Interrupts a deploy, a rollback and a reload after each event, and checks what runs then."""

from __future__ import annotations

import errno
import itertools

import pytest
from msgspec.structs import replace

from otp.core import requests
from otp.core.tree import (
    EnvFile,
    HealthConfig,
    PerKeyConfig,
    UpdateConfig,
    WireChild,
    WireProbe,
    WireSupervisor,
    walk,
)
from otp.releases import current_link, wrong_release
from otp.spec.diff import digest, is_awaited, plan
from otp.spec.replicas import expanded
from tests.otp.updates import simulated_node
from tests.otp.updates.simulated_node import CRASH, SimulatedNode, ignore


def actor(id, **fields):
    return WireChild(id, modules=("shop",), **fields)


def tree(*children, strategy="one_for_one"):
    return expanded(WireSupervisor("shop", children, strategy=strategy, max_restarts=100))


def shop(version, strategy):
    """Version 2 changes arguments, rebuilds a child, adds one and removes one."""
    args = b"%d" % version
    return tree(
        actor("migrate", restart="transient", health=HealthConfig(ready=WireProbe("exit"))),
        actor("carts", payload=args),
        actor("web", update=UpdateConfig(order="start_first")),
        actor("grows", replicas=2 if version == 2 else 0),
        actor(f"only{version}"),
        WireSupervisor(
            "keys",
            (actor("key", restart="temporary"),),
            strategy="simple_one_for_one",
            per_key=PerKeyConfig(idle=60, max=10),
        ),
        strategy=strategy,
    )


class Scenario:
    """An update that has just begun. `before` and `after` are pairs of a release and a tree."""

    def __init__(self, kind, strategy):
        self.kind = kind
        first = shop(1, strategy)
        second = shop(2, strategy)
        self.node = SimulatedNode(first)
        for key in "ab":
            self.node.supervisors.start_key("keys", key, ignore)
        self.node.settle()
        self.before = ("v1", first)
        self.after = ("v2", second)
        request = requests.Deploy("deploy", tree=second)
        if kind == "rollback":
            assert self.node.run(request).state == "done"
            self.before, self.after = self.after, self.before
            request = requests.Rollback("rollback")
        elif kind == "reload":
            self.after = ("v1", second)
            request = requests.Update("reload", tree=second, seen=digest(first))
        accepted = self.node.updates.begin(request)
        assert not accepted.problem

    def check(self):
        """Lets the update end, and compares its result with the processes. Returns its state."""
        node = self.node
        info = node.finish()
        assert not node.mailroom.holds
        assert not node.mailroom.replacements
        is_committed = info.deploy.committed if info.deploy else info.state == "done"
        release, wanted = self.after if is_committed else self.before
        node.spawner.is_broken = ignore
        node.settle()

        assert node.releases.table.current.name == release
        if info.deploy or is_committed:  # a failed reload keeps the changes that it has made
            assert not plan(node.supervisors.tree, wanted), info.problem
        _, _, undo_problem = info.problem.partition("going back failed too")

        def is_named(address):
            return f"shop/{address.partition('/')[0]}" in undo_problem

        for process in node.processes:
            assert process.release.name == release or is_named(process.address)
            assert node.releases.table.at(process.address).name == release, "after its next crash"
        declared = [
            (address, spec.payload)
            for address, spec, above in walk(node.supervisors.tree)
            if isinstance(spec, WireChild) and not (is_awaited(spec) or above.per_key)
        ]
        running = [
            (process.address, process.spec.payload) for process in node.processes if not process.key
        ]
        assert len(running) == len({*running}), "a replaced process was left running"
        for address, _ in {*running} ^ {*declared}:
            assert is_named(address), info.problem
        return info.state


def at_every_step(kind, strategy):
    """Yields the same update again and again, each time one event further."""
    for events in itertools.count():
        scenario = Scenario(kind, strategy)
        if not scenario.node.advance(events):
            assert scenario.check() == "done"
            return
        print(f"after {events} events")
        yield scenario


def cancel(scenario):
    scenario.node.updates.cancel(scenario.kind)


def break_new_version(scenario):
    """From now on, nothing that has the new release or a new spec loads or starts."""
    release, old_tree = scenario.before
    old = {
        (release, address, getattr(spec, "payload", None)) for address, spec, _ in walk(old_tree)
    }

    def is_new(process):
        address = "keys/key" if process.key else process.address
        return (process.release.name, address, process.spec.payload) not in old

    scenario.node.releases.problem = "injected"
    scenario.node.spawner.is_broken = is_new


def crash_newest(scenario):
    scenario.node.spawner.exit(scenario.node.processes[-1], CRASH)


def crash_oldest(scenario):
    scenario.node.spawner.exit(scenario.node.processes[0], CRASH)


# Each case runs an update once for each of its events, so this is not the full product.
CASES = [
    ("deploy", "one_for_one"),
    ("deploy", "one_for_all"),
    ("rollback", "rest_for_one"),
    ("reload", "one_for_one"),
    ("reload", "one_for_all"),
]


@pytest.mark.long
@pytest.mark.parametrize(("kind", "strategy"), CASES)
@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        (cancel, "cancelled"),
        (break_new_version, "failed"),
        (crash_newest, "failed"),
        (crash_oldest, "done"),
    ],
)
@pytest.mark.sampled(3)
def test_one_release_runs_after_a_fault_at_any_step(kind, strategy, fault, expected):
    states = set()
    for scenario in at_every_step(kind, strategy):
        fault(scenario)
        states.add(scenario.check())
    assert expected in states


@pytest.mark.long
@pytest.mark.parametrize("strategy", ["one_for_one", "one_for_all"])
@pytest.mark.parametrize("fault", [cancel, crash_newest, crash_oldest])
@pytest.mark.sampled(3)
def test_an_undo_survives_a_fault_at_any_step(strategy, fault):
    for events in itertools.count():
        scenario = Scenario("deploy", strategy)
        while scenario.node.info.deploy.step != "trial":
            assert scenario.node.advance(1)
        cancel(scenario)
        if not scenario.node.advance(events):
            break
        print(f"after {events} events")
        fault(scenario)
        assert scenario.check() == "cancelled"
    assert events > 10


# ---------------------------------------------------------------- variables


@pytest.fixture
def with_limit(tmp_path):
    """Returns a function that writes a value to the env file, and reads the tree again."""

    def write(value):
        file = tmp_path / ".env"
        file.write_text(f"LIMIT={value}\n")
        env_file = EnvFile(str(file), {"LIMIT": value})
        return tree(actor("a", env_file=env_file), actor("b", env_file=env_file))

    return write


def limits(node):
    node.settle()
    return [process.spec.env["LIMIT"] for process in node.processes]


@pytest.mark.long
@pytest.mark.parametrize("on_disk", ["v1", "v2"])
def test_an_undo_at_any_step_restores_the_old_variables(with_limit, on_disk):
    failures = 0
    for events in itertools.count():
        node = SimulatedNode(with_limit("10"))
        node.releases.on_disk = on_disk
        node.updates.begin(requests.Deploy("deploy", tree=with_limit("typo")))
        if not node.advance(events):
            break
        newest = node.processes[-1:]
        if newest and newest[0].spec.env["LIMIT"] == "typo":
            node.spawner.exit(newest[0], CRASH)
            assert node.finish().problem.endswith("everything runs v1 again")
            assert limits(node) == ["10", "10"]
            failures += 1
    assert failures > 2


def test_a_rollback_reads_the_env_file_again(with_limit):
    node = SimulatedNode(with_limit("10"))
    node.releases.on_disk = "v1"
    node.run(requests.Deploy("deploy", tree=with_limit("20")))
    assert node.run(requests.Rollback("rollback")).state == "done"
    assert limits(node) == ["20", "20"]


# ---------------------------------------------------------------- children that are down


def test_the_result_names_a_child_whose_old_version_does_not_start_either():
    node = SimulatedNode(tree(actor("a")))
    node.spawner.is_broken = lambda process: True
    problem = node.run(requests.Deploy("deploy")).problem
    assert problem.endswith("going back failed too: shop/a is not running; see `otp status`")


@pytest.mark.parametrize("strategy", ["one_for_one", "one_for_all"])
def test_an_undo_also_names_the_children_that_their_supervisor_could_not_restart(strategy):
    node = SimulatedNode(tree(actor("a"), actor("b"), strategy=strategy))
    node.updates.begin(requests.Deploy("deploy"))
    while node.info.deploy.step != "trial":
        assert node.advance(1)
    node.spawner.is_broken = lambda process: True
    for process in node.processes:
        node.spawner.exit(process, CRASH)
    assert "shop/a, shop/b are not running" in node.finish().problem


# ---------------------------------------------------------------- migrations in place


@pytest.mark.parametrize("on_disk", ["v1", "v2"])
@pytest.mark.parametrize("command", ["same", "changed"])
def test_migrate_runs_a_program_once_and_first(on_disk, command):
    def with_migration(command):
        health = HealthConfig(ready=WireProbe("exit"))
        step = WireChild(
            "db", kind="program", command=(command,), restart="transient", health=health
        )
        return tree(step, actor("a"))

    plain = SimulatedNode(with_migration("same")).run(requests.Deploy("plain"))
    assert plain.deploy.not_migrated == ("shop/db",)
    node = SimulatedNode(with_migration("same"))
    node.releases.on_disk = on_disk
    started = []
    node.spawner.is_broken = lambda process: started.append(process.spec.command)
    info = node.run(requests.Deploy("deploy", tree=with_migration(command), migrate=True))
    assert (info.state, info.deploy.not_migrated) == ("done", ())
    assert started == ([(command,), ()] if on_disk == "v2" else [(command,)])


@pytest.mark.parametrize(("is_stopped", "expected"), [(False, ["db", "a"]), (True, ["a"])])
def test_a_deploy_skips_a_stopped_migration(is_stopped, expected):
    migration = actor("db", restart="transient", health=HealthConfig(ready=WireProbe("exit")))
    node = SimulatedNode(tree(migration, actor("a")))
    if is_stopped:
        node.supervisors.request("/", requests.TerminateChild("db"), ignore)
        node.settle()
    started = []
    node.spawner.is_broken = lambda process: started.append(process.spec.id)
    assert node.run(requests.Deploy("deploy", migrate=True)).state == "done"
    assert started == expected


# ---------------------------------------------------------------- release folders


@pytest.fixture
def in_folders(tmp_path, monkeypatch):
    """Returns a function that starts a node, whose link `current` leads to the folder `v1`."""
    code = simulated_node.code
    monkeypatch.setattr(
        simulated_node, "code", lambda name: replace(code(name), folder=str(tmp_path / name))
    )
    monkeypatch.setattr(current_link, "sync_folder", ignore)
    for name in ("v1", "v2"):
        (tmp_path / name).mkdir()

    def start():
        link = tmp_path / "current"
        link.unlink(missing_ok=True)
        link.symlink_to("v1")
        node = SimulatedNode(tree(actor("a")))
        node.releases.link = str(link)
        return node

    return start


def linked_and_running(node, tmp_path):
    node.settle()
    return [(tmp_path / "current").resolve().name, *(p.release.name for p in node.processes)]


@pytest.mark.long
@pytest.mark.parametrize("expected", ["cancelled", "failed"])
def test_the_link_agrees_with_the_processes_after_a_fault_at_any_step(
    in_folders, tmp_path, expected
):
    states = set()
    for events in itertools.count():
        node = in_folders()
        node.updates.begin(requests.Deploy("deploy"))
        if not node.advance(events):
            break
        if expected == "cancelled":
            node.updates.cancel("deploy")
        elif node.processes:
            node.spawner.exit(node.processes[-1], CRASH)
        info = node.finish()
        states.add(info.state)
        assert linked_and_running(node, tmp_path) == ["v2" if info.deploy.committed else "v1"] * 2
    assert expected in states


@pytest.mark.parametrize(("number", "release"), [(errno.EIO, "v1"), (errno.ENOSYS, "v2")])
def test_the_folder_is_synced_before_the_link_moves(
    in_folders, tmp_path, monkeypatch, number, release
):
    def sync_folder(folder):
        assert (tmp_path / "current").resolve().name == "v1"
        raise OSError(number, "injected")

    monkeypatch.setattr(current_link, "sync_folder", sync_folder)
    node = in_folders()
    info = node.run(requests.Deploy("deploy"))
    assert "injected" in (info.problem or info.deploy.warnings[0])
    assert linked_and_running(node, tmp_path) == [release] * 2


def test_a_link_that_cannot_be_moved_brings_the_old_code_back(in_folders, tmp_path, monkeypatch):
    def move_link(link, folder):
        raise OSError(errno.EROFS, "injected")

    monkeypatch.setattr("otp.updates.deploy.move_link", move_link)
    node = in_folders()
    info = node.run(requests.Deploy("deploy"))
    assert (info.state, "injected" in info.problem) == ("failed", True)
    assert linked_and_running(node, tmp_path) == ["v1"] * 2


@pytest.mark.parametrize(
    ("check", "findings", "release"),
    [
        ("check_imports", wrong_release.Findings("shop/a is wrong"), "v1"),
        ("check_processes", wrong_release.Findings("shop/a is wrong"), "v1"),
        ("check_processes", wrong_release.Findings(unchecked=["shop/a"]), "v2"),
    ],
)
def test_a_wrong_folder_fails_the_deploy_and_an_unknown_one_gets_a_note(
    in_folders, tmp_path, monkeypatch, check, findings, release
):
    monkeypatch.setattr(wrong_release, check, lambda *args: findings)
    node = in_folders()
    info = node.run(requests.Deploy("deploy"))
    assert "shop/a" in (info.problem or info.deploy.warnings[0])
    assert linked_and_running(node, tmp_path) == [release] * 2
