"""Rollbacks and deploys of a repair, at any moment of a crash loop of the running release."""

from __future__ import annotations

import itertools

import pytest

from otp.core import requests
from otp.core.messages import NORMAL
from otp.core.tree import (
    Backoff,
    HealthConfig,
    PerKeyConfig,
    PoolConfig,
    UpdateConfig,
    WireChild,
    WireProbe,
    WireSupervisor,
)
from otp.spec.replicas import expanded
from tests.otp.updates.simulated_node import CRASH, SimulatedNode, ignore

PATIENT = {"backoff": Backoff(initial=1.0, max=1.0, jitter=0.0), "give_up": 60.0}
PROBE = HealthConfig(ready=WireProbe("log"))
TRIAL_SECONDS = 3.0
UPTIME_SECONDS = 0.2
BROKEN = ("worker", "v2")


def child(id, **fields):
    update = UpdateConfig(stable_for=TRIAL_SECONDS)
    return WireChild(id, **{"modules": ("shop",), "update": update, **fields})


def program(id, **fields):
    return child(id, kind="program", command=(id,), **fields)


def migration():
    return program("migrate", restart="transient", health=HealthConfig(ready=WireProbe("exit")))


def nested(*children, root=PATIENT, **fields):
    app = WireSupervisor("app", children, **{"max_restarts": 3, **fields})
    return expanded(WireSupervisor("shop", (app,), **{"max_restarts": 3, **root}))


class Shop(SimulatedNode):
    """Runs `v2`. `v1` came before it, and `v3` is on the disk. Only `redis` is in no release."""

    def __init__(self, tree):
        super().__init__(tree)
        self.releases.includes = lambda spec: spec.id != "redis"
        assert self.run(requests.Deploy("first")).state == "done"
        self.settle()
        self.releases.on_disk = "v3"
        self.starts = []

    def breaks(self, name, fault="crash", releases=("v2",)):
        """From now on, the processes of a child fail at their "start", or "crash" or "exit"."""
        reason = NORMAL if fault == "exit" else CRASH

        def is_affected(process):
            return name in process.address and (name == "redis" or release_of(process) in releases)

        def doom(process):
            self.reactor.after(UPTIME_SECONDS, lambda: self.spawner.exit(process, reason))

        def is_broken(process):
            self.starts.append((process.address, release_of(process)))
            if is_affected(process):
                doom(process)
            return is_affected(process) and fault == "start"

        self.spawner.is_broken = is_broken
        for process in filter(is_affected, self.processes):
            doom(process)

    def go_on(self, events):
        for _ in range(events):
            self.reactor.step()

    def go_on_until(self, condition):
        for _ in range(1_000):
            if condition():
                return
            self.reactor.step()
        raise AssertionError("the condition never came true")

    def running(self):
        return {process.address: release_of(process) for process in self.processes}


def release_of(process):
    return process.release.name if process.release else ""


def test_a_rollback_ends_a_crash_loop_while_the_healthy_sibling_keeps_running():
    node = Shop(nested(program("web"), program("worker")))
    node.breaks("worker")
    info = node.run(requests.Rollback("back"))
    assert info.problem == ""
    assert node.running() == {"app/web": "v1", "app/worker": "v1"}
    assert node.starts.count(("app/web", "v1")) == 1
    assert ("app/web", "v2") not in node.starts
    assert 1 <= node.starts.count(("app/worker", "v2")) <= 5  # 3 at once, then after 1 s and 2 s


def importing(tree):
    """Returns a node whose deploy stays in its import."""
    node = Shop(tree)
    node.releases.prepare = ignore
    node.updates.begin(requests.Deploy("slow"))
    node.go_on_until(lambda: node.info.deploy.step == "importing")
    return node


def seconds_down(node, address, reason, *, after):
    """Ends the process of a child after so many seconds, and waits for its successor."""

    def ready():
        return [one for one in node.processes if one.address == address and one.has_started]

    is_due = []
    node.reactor.after(after, lambda: is_due.append(True))
    node.go_on_until(lambda: is_due)
    began = node.reactor.now()
    node.spawner.exit(ready()[0], reason)
    node.go_on_until(ready)
    return node.reactor.now() - began


@pytest.mark.parametrize("reason", [NORMAL, CRASH])
@pytest.mark.parametrize("strategy", ["one_for_one", "one_for_all"])
@pytest.mark.parametrize("first", [migration(), program("other")])
def test_exits_within_the_limit_get_no_pause_during_a_deploy(reason, strategy, first):
    node = importing(nested(first, program("worker"), strategy=strategy, max_seconds=5))
    longest = max(seconds_down(node, "app/worker", reason, after=2) for _ in range(6))
    assert longest < 0.1


def test_exits_beyond_the_limit_get_growing_pauses():
    node = importing(nested(program("worker"), max_seconds=60))
    pauses = [round(seconds_down(node, "app/worker", CRASH, after=0.1)) for _ in range(6)]
    assert pauses == [0, 0, 0, 1, 2, 4]


@pytest.mark.parametrize("strategy", ["one_for_one", "one_for_all"])
@pytest.mark.parametrize("first", [migration(), program("other")])
def test_failed_starts_within_the_limit_get_no_pause_during_a_deploy(strategy, first):
    node = importing(nested(first, program("worker"), strategy=strategy))
    failures = iter([True, True])
    node.spawner.is_broken = lambda process: process.spec.id == "worker" and next(failures, False)
    assert seconds_down(node, "app/worker", CRASH, after=1) < 0.2


def test_each_exit_within_the_limit_restarts_its_group_during_the_import():
    node = importing(nested(program("worker"), program("web"), strategy="rest_for_one"))
    for _ in range(3):
        seconds_down(node, "app/worker", CRASH, after=1)
        assert [*node.running()] == ["app/worker", "app/web"]  # in the order of their starts


TREES = {
    "nested": nested(program("web"), program("worker")),
    "worker first": nested(program("worker"), program("web")),
    "patient": nested(program("web"), program("worker"), **PATIENT),
    "impatient root": nested(program("web"), program("worker"), root={"max_restarts": 2}),
    "flat": WireSupervisor("shop", (program("web"), program("worker")), max_restarts=5),
    "probes": nested(
        migration(), program("web", health=PROBE), program("worker", health=PROBE), program("z")
    ),
    "replicas": nested(program("web"), program("worker", replicas=3)),
    "pool": nested(program("web"), child("worker", replicas=2, pool=PoolConfig(queue_max=9))),
    "group with migration": nested(
        migration(), program("web"), program("worker"), strategy="one_for_all", **PATIENT
    ),
    "python": nested(program("web"), child("worker"), child("z")),
    "second process": nested(
        program("web"), program("worker", update=UpdateConfig("start_first", TRIAL_SECONDS))
    ),
    "deep": nested(program("web"), WireSupervisor("inner", (program("worker"),), max_restarts=1)),
    "parallel": nested(program("worker"), program("web", depends_on=("worker",)), parallel=True),
}
for strategy, health, fields in itertools.product(
    ("one_for_all", "rest_for_one"), (None, PROBE), ({}, PATIENT)
):
    TREES[f"{strategy}, probes: {bool(health)}, patient: {bool(fields)}"] = nested(
        *(program(id, health=health) for id in ("web", "worker", "worker2", "z")),
        strategy=strategy,
        **fields,
    )


UPDATES = {"rollback": (requests.Rollback("end"), "v1"), "deploy": (requests.Deploy("end"), "v3")}


@pytest.mark.long
@pytest.mark.parametrize(
    ("tree", "fault", "update"), [*itertools.product(TREES, ("crash", "exit", "start"), UPDATES)]
)
@pytest.mark.sampled(5)  # each tree has six cases, so CI meets every tree
def test_the_update_succeeds_at_any_moment_of_a_crash_loop(tree, fault, update):
    request_, release = UPDATES[update]
    for events in [*range(14), *range(14, 80, 9)]:
        print(f"after {events} events")
        node = Shop(TREES[tree])
        wanted = dict.fromkeys(node.running(), release)
        node.breaks("worker", fault)
        node.go_on(events)
        root = node.supervisors.at("")
        if root is None or root.is_stopping:
            assert events > 5
            break
        node.starts.clear()

        info = node.run(request_)
        assert info.problem == ""
        assert len(node.starts) < 40
        ended = node.reactor.now()
        node.go_on_until(lambda node=node, wanted=wanted: node.running() == wanted)
        assert node.reactor.now() - ended < 1, "a child was left in its pause"
        node.settle()
        assert node.running() == wanted


def test_keys_and_dynamic_children_in_a_crash_loop_do_not_end_a_rollback():
    dynamic = {"strategy": "simple_one_for_one", "max_restarts": 1}
    per_key = PerKeyConfig(idle=60, max=10)
    keys = WireSupervisor("worker1", (child("a", restart="temporary"),), per_key=per_key, **dynamic)
    node = Shop(nested(program("web"), keys, WireSupervisor("worker2", (child("b"),), **dynamic)))
    node.supervisors.request("app/worker2", requests.StartDynamic("0", b""), ignore)
    node.settle()
    node.breaks("worker")
    node.updates.begin(requests.Rollback("back"))
    while node.advance(3):
        node.supervisors.start_key("app/worker1", "ann", ignore)
    assert node.info.problem == ""
    node.settle()
    assert node.running() == dict.fromkeys(["app/web", "app/worker1/0", "app/worker2/0"], "v1")


def test_a_rollback_removes_the_added_child_that_keeps_crashing():
    node = Shop(nested(program("web")))
    larger = nested(program("web"), program("worker"))
    assert node.run(requests.Deploy("add", tree=larger)).state == "done"
    node.breaks("worker", releases=("v3",))
    assert node.run(requests.Rollback("back")).problem == ""
    node.settle()
    assert node.running() == {"app/web": "v2"}


@pytest.mark.parametrize("events", [0, 40])
def test_a_deploy_of_the_same_code_repairs_a_spec(events):
    node = Shop(nested(program("web"), program("worker")))
    node.releases.on_disk = "v2"

    def is_broken(process):
        if process.spec.id == "worker" and not process.spec.payload:
            node.reactor.after(UPTIME_SECONDS, lambda: node.spawner.exit(process, CRASH))

    node.spawner.is_broken = is_broken
    is_broken(node.processes[1])
    node.go_on(events)
    repaired = nested(program("web", payload=b"new"), program("worker", payload=b"new"))
    assert node.run(requests.Deploy("repair", tree=repaired)).problem == ""
    node.settle()
    assert [process.spec.payload for process in node.processes] == [b"new", b"new"]


@pytest.mark.parametrize("parallel", [False, True])
@pytest.mark.parametrize("events", [1, 10, 60])
def test_a_group_that_cannot_start_does_not_block_the_rollback_of_its_siblings(parallel, events):
    group = (child("a"), child("worker"), child("z"))
    app = WireSupervisor("app", group, strategy="rest_for_one", **PATIENT)
    node = Shop(WireSupervisor("shop", (program("web"), app), parallel=parallel))
    wanted = dict.fromkeys(node.running(), "v1")
    node.spawner.is_broken = lambda process: (process.spec.id, release_of(process)) == BROKEN
    node.supervisors.request("/", requests.TerminateChild("app"), ignore)
    node.supervisors.request("/", requests.RestartChild("app"), ignore)
    node.go_on(events)
    assert node.run(requests.Rollback("back")).problem == ""
    node.settle()
    assert node.running() == wanted


def test_a_child_that_was_waiting_and_is_then_replaced_is_not_listed_as_left_alone():
    node = Shop(nested(program("web"), program("worker"), strategy="one_for_all", **PATIENT))
    node.breaks("worker")
    node.go_on_until(lambda: node.reactor.now() > 12 and not node.processes)
    rows = node.run(requests.Rollback("back")).deploy.children
    assert [row.action for row in rows] == ["replace", "replace"]


def given_up(tree):
    node = Shop(tree)
    node.breaks("worker", releases=("v2", "v3"))
    node.go_on_until(lambda: node.supervisors.at("app") is None and node.reactor.now() > 12)
    return node


def test_a_supervisor_that_has_given_up_gets_its_migration_and_a_trial():
    node = given_up(nested(migration(), program("web"), program("worker")))
    info = node.run(requests.Deploy("repair"))
    assert "shop/app/worker" in info.problem
    assert not info.deploy.committed
    assert node.starts.index(("app/migrate", "v3")) < node.starts.index(("app/web", "v3"))


def test_a_dry_run_leaves_a_supervisor_in_its_pause():
    node = given_up(nested(program("web"), program("worker")))
    assert node.run(requests.Rollback("back", dry_run=True)).state == "done"
    assert node.running() == {}


def test_crashes_count_again_after_a_cancelled_rollback():
    node = Shop(nested(program("web"), program("worker")))
    node.breaks("worker")
    node.updates.begin(requests.Rollback("back"))
    node.go_on_until(lambda: ("app/web", "v1") in node.starts)
    node.updates.cancel("back")
    assert node.finish().state == "cancelled"
    node.go_on_until(lambda: node.supervisors.at("app") is None)


def test_a_single_crash_of_the_old_code_still_restarts_its_group():
    node = Shop(nested(program("web"), program("worker"), strategy="one_for_all"))
    web, worker = node.processes
    node.updates.begin(requests.Rollback("back"))
    node.spawner.exit(worker, CRASH)
    assert web.stopping
    assert node.finish().state == "done"


def starts_after_a_crash(setup, strategy, *, old_migration_fails):
    """Deploys, and lets the old `worker` crash once after the new migration has passed."""
    children = (setup, program("worker"), program("web"))
    app = WireSupervisor("app", children, strategy=strategy, max_restarts=3, **PATIENT)
    node = Shop(WireSupervisor("shop", (program("front"), app), **PATIENT))
    node.breaks("migrate" if old_migration_fails else "nothing", "start")
    node.run(requests.Update("boot", restart=(("app",),)))

    node.updates.begin(requests.Deploy("next"))
    node.go_on_until(lambda: ("front", "v3") in node.starts)
    node.go_on_until(lambda: [process.has_started for process in node.processes] == [True] * 3)
    node.starts.clear()
    node.spawner.exit(node.supervisors.process_at(("app", "worker")), CRASH)

    assert node.finish().problem == ""
    assert node.running() == {"front": "v3", "app/worker": "v3", "app/web": "v3"}
    return node.starts


@pytest.mark.parametrize("setup", [migration(), WireSupervisor("setup", (migration(),), **PATIENT)])
@pytest.mark.parametrize("fails", [True, False])
def test_a_single_crash_never_repeats_the_old_migration_after_the_new_one(setup, fails):
    starts = starts_after_a_crash(setup, "one_for_all", old_migration_fails=fails)

    assert [release for address, release in starts if address.endswith("migrate")] == []


def test_a_single_crash_behind_a_repaired_migration_still_restarts_the_later_children():
    starts = starts_after_a_crash(migration(), "rest_for_one", old_migration_fails=True)

    assert starts[:2] == [("app/worker", "v2"), ("app/web", "v2")]


def test_a_repaired_migration_no_longer_splits_its_group_after_the_commit():
    staying = (migration(), program("web"))
    leaving = (program("worker"), program("mailer"))
    node = Shop(nested(*staying, *leaving, strategy="one_for_all", **PATIENT))
    node.breaks("migrate", "start")
    node.run(requests.Update("boot", restart=(("app",),)))
    tree = nested(*staying, strategy="one_for_all", **PATIENT)
    node.updates.begin(requests.Deploy("next", tree=tree))
    node.go_on_until(lambda: node.info.deploy.committed)
    old = next(one for one in node.processes if release_of(one) == "v2" and not one.stopping)
    node.starts.clear()

    node.spawner.exit(old, CRASH)

    assert node.finish().problem == ""
    node.settle()
    assert node.starts[:2] == [("app/migrate", "v3"), ("app/web", "v3")]


def test_a_migration_that_has_failed_only_in_an_earlier_deploy_does_not_split_its_group():
    node = Shop(nested(migration(), program("worker"), program("web"), strategy="one_for_all"))
    node.breaks("migrate", "start", releases=("v3",))
    assert node.run(requests.Deploy("bad")).state == "failed"
    node.releases.on_disk = "v4"
    node.updates.begin(requests.Deploy("next"))
    node.go_on_until(lambda: ("app/worker", "v4") in node.starts)

    node.spawner.exit(node.supervisors.process_at(("app", "web")), CRASH)

    assert node.supervisors.process_at(("app", "worker")).stopping


def test_a_step_is_repeated_if_a_child_outside_the_release_restarts_the_supervisor():
    node = Shop(nested(program("web"), program("redis"), root={**PATIENT, "max_restarts": 99}))
    node.breaks("redis")
    assert node.run(requests.Rollback("back")).problem == ""
    node.spawner.is_broken = ignore
    node.settle()
    assert node.running()["app/web"] == "v1"


def test_a_request_that_stops_the_supervisor_still_cancels():
    node = Shop(nested(program("web"), program("worker")))
    node.breaks("worker")
    node.updates.begin(requests.Rollback("back"))
    node.go_on_until(lambda: node.info.phase == "on trial" and ("app/web", "v1") in node.starts)
    node.supervisors.request("/", requests.TerminateChild("app"), ignore)
    assert node.finish().state == "cancelled"
    assert node.running() == {}


def test_new_code_that_makes_its_supervisor_give_up_fails_the_deploy():
    node = Shop(nested(child("worker"), program("web")))
    node.breaks("worker", "exit", releases=("v3",))
    info = node.run(requests.Deploy("bad"))
    assert info.state == "failed"
    assert info.problem.startswith("shop/app/worker exited so often")
    node.settle()
    assert node.running() == {"app/worker": "v2", "app/web": "v2"}


@pytest.mark.parametrize(
    ("waiting", "name"),
    [
        (program("jobs", health=PROBE), "shop/jobs"),
        (program("jobs", health=PROBE, replicas=2), "shop/jobs"),
        (WireSupervisor("jobs", (program("mail", health=PROBE),)), "shop/jobs/mail"),
    ],
)
def test_a_deploy_names_the_children_that_were_waiting_as_untested(waiting, name):
    children = (program("web", health=PROBE), waiting, program("off", autostart=False))
    node = Shop(expanded(WireSupervisor("shop", children, strategy="rest_for_one", **PATIENT)))
    assert node.info.deploy.warnings == ()
    node.breaks("web", "start")
    node.go_on_until(lambda: node.reactor.now() > 20 and not node.processes)
    info = node.run(requests.Deploy("repair"))
    assert info.state == "done"
    [note] = info.deploy.warnings
    assert note.startswith("not tested")
    assert f": {name};" in note


def behind_a_crash_loop(*children):
    first = program("worker", health=PROBE)
    node = Shop(WireSupervisor("shop", (first, *children), strategy="rest_for_one", **PATIENT))
    node.breaks("worker", "start")
    node.go_on_until(lambda: node.reactor.now() > 30 and not node.processes)
    node.starts.clear()
    return node


def test_a_migration_below_a_waiting_supervisor_runs_with_the_new_code():
    node = behind_a_crash_loop(WireSupervisor("app", (migration(), program("web"))))
    info = node.run(requests.Deploy("repair"))
    node.settle()
    assert info.problem == ""
    assert info.deploy.warnings[0].startswith("shop/app/migrate could not run first")
    assert node.starts[-2:] == [("app/migrate", "v3"), ("app/web", "v3")]
    assert node.updates.conditions() == []


def test_the_advice_for_a_migration_behind_a_crash_loop_leads_to_the_repair():
    node = behind_a_crash_loop(migration(), program("web"))
    info = node.run(requests.Deploy("repair"))
    assert "use `otp deploy --no-migrate`, then `otp deploy --migrate`" in info.problem
    assert info.deploy.warnings == ()

    assert node.run(requests.Deploy("first step", no_migrate=True)).problem == ""
    node.settle()
    assert node.run(requests.Deploy("second step", migrate=True)).problem == ""
    assert node.starts[-1] == ("migrate", "v3")
    assert node.running() == {"worker": "v3", "web": "v3"}
    assert node.updates.conditions() == []


@pytest.mark.parametrize("strategy", ["one_for_one", "rest_for_one", "one_for_all"])
def test_a_migration_that_fails_in_a_deploy_is_no_longer_retried(strategy):
    node = Shop(nested(migration(), program("web"), strategy=strategy, **PATIENT))
    node.breaks("migrate", "start", releases=("v2", "v3"))
    node.run(requests.Update("boot", restart=(("app",),)))

    assert "shop/app/migrate failed" in node.run(requests.Deploy("during the outage")).problem
    assert node.info.problem.endswith("; the release is still v2")
    advice = "shop/app/migrate holds up shop/app/web; fix the cause and start the migration"
    assert advice in node.info.deploy.next_step
    node.breaks("nothing")
    node.settle()

    # In place, a retry would run the new migration again, which may be half applied.
    assert node.starts[-1] == ("app/migrate", "v3")
    assert node.starts.count(("app/migrate", "v3")) == 1
    assert not node.running()


def test_the_last_line_names_the_failed_migration_that_a_crashed_child_waits_for():
    node = Shop(nested(migration(), program("web"), strategy="one_for_all", **PATIENT))
    node.breaks("migrate", "start", releases=("v2", "v3"))
    [web] = node.processes
    node.spawner.exit(web, CRASH)
    node.go_on_until(lambda: node.starts and not node.processes)

    info = node.run(requests.Deploy("during the outage"))

    assert info.deploy.next_step.startswith("shop/app/migrate holds up shop/app/web; fix the cause")


def test_a_rollback_gets_past_a_failed_migration_that_stops_an_earlier_child():
    node = Shop(nested(program("web"), migration(), strategy="one_for_all", **PATIENT))
    node.breaks("migrate", "start", releases=("v1", "v2"))
    [web] = node.processes
    node.spawner.exit(web, CRASH)
    node.go_on_until(lambda: ("app/migrate", "v2") in node.starts and not node.processes)

    info = node.run(requests.Rollback("during the outage"))

    assert info.problem == ""
    assert info.deploy.next_step == ""
    assert node.running() == {"app/web": "v1"}


def test_an_undo_does_not_claim_that_everything_runs_beside_a_failing_child():
    node = Shop(nested(program("web"), program("worker"), **PATIENT))
    node.breaks("worker", releases=("v1", "v2"))
    node.go_on_until(lambda: len(node.starts) > 3 and "app/worker" not in node.running())

    info = node.run(requests.Rollback("during the outage"))

    assert info.problem.endswith("; the release is still v2")
    assert "is down with both releases" in info.deploy.next_step


@pytest.mark.parametrize("strategy", ["rest_for_one", "one_for_all"])
def test_a_node_stops_at_any_moment_of_a_group_that_never_starts(strategy):
    children = child("a"), child("bad"), child("b")
    group = WireSupervisor("group", children, strategy=strategy, **PATIENT)
    for events in range(30):
        node = Shop(nested(child("first"), group))
        root = node.supervisors.root
        node.breaks("bad", "start")
        node.updates.begin(requests.Update("boot", restart=(("app",),)))
        node.go_on(events)

        node.supervisors.stop(root)
        node.settle()

        assert not node.processes
