"""A reload overlaps the trials of independent programs, and undoes them at the first failure."""

from __future__ import annotations

import itertools

import pytest
from msgspec.structs import replace

from otp.core import requests
from otp.core.tree import UpdateConfig, WireChild, WireSupervisor, walk
from otp.spec.diff import digest
from otp.spec.replicas import expanded
from tests.otp.updates.simulated_node import CRASH, SimulatedNode, ignore

COUNT = 30
"""So three trials may overlap."""


def programs(version, count=COUNT, **fields):
    return [WireChild(f"p{n}", kind="program", command=(version,), **fields) for n in range(count)]


def tree(children, **fields):
    return expanded(WireSupervisor("shop", tuple(children), max_restarts=100, **fields))


class Reload:
    """A reload that has just begun. `build` returns the tree for a version."""

    def __init__(self, build):
        self.node = SimulatedNode(build("old"))
        seen = digest(self.node.supervisors.tree)
        self.node.updates.begin(requests.Update("x", tree=build("new"), seen=seen))

    def on_trial(self):
        """The new processes whose spec is not declared yet."""
        declared = self.declared()
        new = [one for one in self.node.processes if one.spec.command == ("new",)]
        return [one for one in new if declared[one.address] == "old"]

    def declared(self):
        specs = walk(self.node.supervisors.tree)
        return {at: spec.command[0] for at, spec, _ in specs if isinstance(spec, WireChild)}

    def overlaps(self):
        """Ends the reload. Returns the addresses that were on trial together, in their order."""
        found = []
        while self.node.advance(1):
            addresses = {process.address for process in self.on_trial()}
            if addresses and addresses not in found:
                found.append(addresses)
        assert self.check().state == "done"
        return found

    def check(self):
        """Ends the reload. Each child must have one process, with its declared spec."""
        while self.node.advance(1):
            assert self.node.reactor.now() < 1_000
        self.node.spawner.is_broken = ignore
        self.node.settle()

        running = [(process.address, process.spec.command[0]) for process in self.node.processes]
        assert sorted(running) == sorted(self.declared().items()), self.node.info.problem
        assert self.node.info.done == [*self.declared().values()].count("new")
        return self.node.info


def test_one_program_goes_alone_and_then_a_tenth():
    overlaps = Reload(lambda version: tree(programs(version))).overlaps()

    assert [one for one in overlaps if "p0" in one] == [{"p0"}]
    assert max(map(len, overlaps)) == COUNT // 10


@pytest.mark.parametrize("parallel", [False, True])
def test_only_a_parallel_supervisor_starts_several_at_once(parallel):
    reload = Reload(lambda version: tree(programs(version), parallel=parallel))
    most = 0
    while reload.node.advance(1):
        most = max(most, COUNT - sum(one.has_started for one in reload.node.processes))

    assert most == (3 if parallel else 1)


@pytest.mark.parametrize(
    "build",
    [
        lambda version: tree(programs(version, count=19)),
        lambda version: tree(programs(version, count=20), strategy="rest_for_one"),
        lambda version: tree(programs(version, count=20), update=UpdateConfig(pause=0.1)),
        lambda version: tree(programs(version, count=1, replicas=20)),
    ],
    ids=["few", "group", "pause", "replicas"],
)
def test_these_go_one_at_a_time(build):
    assert max(map(len, Reload(build).overlaps())) == 1


def test_replicas_overlap_only_with_other_children():
    overlaps = Reload(lambda version: tree(programs(version, count=10, replicas=3))).overlaps()

    assert max(map(len, overlaps)) == 3
    for addresses in overlaps:
        assert len({address.partition("/")[0] for address in addresses}) == len(addresses)


def test_a_program_never_overlaps_with_what_it_needs_even_indirectly():
    def build(version):
        children = programs(version)
        children[2] = WireChild("p2", kind="program", command=("same",), depends_on=("p1",))
        children[3] = replace(children[3], depends_on=("p2",))
        return tree([*children, replace(children[0], id="last")], parallel=True)

    overlaps = Reload(build).overlaps()

    assert max(map(len, overlaps)) == 3
    assert not any({"p1", "p3"} <= addresses for addresses in overlaps)


@pytest.mark.parametrize("order", ["stop_first", "start_first"])
def test_the_first_failure_undoes_all_that_are_on_trial(order):
    update = UpdateConfig(order=order, stable_for=5.0)
    reload = Reload(lambda version: tree(programs(version), update=update))
    while len([one for one in reload.on_trial() if one.has_started]) < 3:
        assert reload.node.advance(1)

    reload.node.spawner.exit(reload.on_trial()[1], CRASH)
    if order == "stop_first":
        reload.node.advance(10)
        assert not reload.on_trial()
    info = reload.check()

    assert info.child == "shop/p2"
    assert info.problem.startswith("shop/p2 did not start")
    assert info.problem.endswith("2 other trials were undone")
    assert [at for at, version in reload.declared().items() if version == "new"] == ["p0"]


def cancel(reload):
    reload.node.updates.cancel("x")


def break_new_version(reload):
    reload.node.spawner.is_broken = lambda process: process.spec.command == ("new",)


def crash_newest(reload):
    reload.node.spawner.exit(reload.node.processes[-1], CRASH)


def crash_all_on_trial(reload):
    for process in reload.on_trial():
        reload.node.spawner.exit(process, CRASH)


def crash_and_cancel(reload):
    crash_newest(reload)
    cancel(reload)


@pytest.mark.long
@pytest.mark.parametrize("parallel", [False, True])
@pytest.mark.parametrize("order", ["stop_first", "start_first"])
@pytest.mark.parametrize(
    "fault", [cancel, break_new_version, crash_newest, crash_all_on_trial, crash_and_cancel]
)
@pytest.mark.sampled(3)
def test_the_tree_agrees_with_the_processes_after_a_fault_at_any_step(parallel, order, fault):
    update = UpdateConfig(order=order, stable_for=0.12)
    states = set()
    for events in itertools.count():
        reload = Reload(lambda version: tree(programs(version), update=update, parallel=parallel))
        reload.node.advance(events)
        if reload.node.info.done > 4:  # the rest repeats these steps
            break
        print(f"after {events} events")
        fault(reload)
        states.add(reload.check().state)
    assert states - {"done"}
