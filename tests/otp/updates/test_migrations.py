"""Which starts of a migration run, and what the status says meanwhile."""

import pytest
from msgspec.structs import replace

from otp.core import requests
from otp.core.messages import NORMAL
from otp.core.status.states import is_down
from otp.core.tree import WireSupervisor
from otp.node.monitoring.readiness import why_not_ready
from otp.supervisor.states import rows
from tests.otp.updates.simulated_node import CRASH, ignore
from tests.otp.updates.test_crash_loops import PATIENT, Shop, migration, nested, program, release_of


def recording_runs(node):
    """Returns the list that gets the release of each migration that really runs from now on."""
    runs = []

    def is_broken(process):
        if process.spec.id == "migrate":
            runs.append(release_of(process))

    node.spawner.is_broken = is_broken
    return runs


def restart(node, *group):
    assert node.run(requests.Update(f"at {node.reactor.now()}", restart=(group,))).problem == ""
    node.settle()


@pytest.mark.parametrize("way_back", ["rollback", "undo", "no-migrate"])
def test_a_group_restarts_without_the_migration_of_an_older_release(way_back):
    node = Shop(nested(migration(), program("web"), strategy="one_for_all"))
    if way_back == "rollback":
        node.run(requests.Rollback("back"))
    elif way_back == "undo":
        node.breaks("web", "start", releases=("v3",))
        node.run(requests.Deploy("bad"))
    else:
        node.run(requests.Deploy("old", no_migrate=True))
    runs = recording_runs(node)

    node.spawner.exit(node.processes[0], CRASH)
    node.settle()
    restart(node, "app")

    assert runs == []
    assert [*node.running()] == ["app/web"]


def test_a_request_that_names_the_migration_runs_it_and_ends_the_skip():
    node = Shop(nested(migration(), program("web")))
    node.run(requests.Rollback("back"))
    runs = recording_runs(node)

    node.supervisors.request("app", requests.RestartChild("migrate"), ignore)
    node.settle()
    restart(node, "app")

    assert runs == ["v1", "v1"]
    assert node.updates.conditions() == []


def test_a_restart_leaves_a_migration_skipped_that_only_a_pattern_has_selected():
    node = Shop(nested(migration(), program("web")))
    node.run(requests.Rollback("back"))
    runs = recording_runs(node)

    request = requests.Update("all", restart=(("app/migrate",),), matched=("app/migrate",))
    assert node.run(request).problem == ""

    assert runs == []


def test_a_rollback_starts_a_whole_supervisor_without_its_migration():
    node = Shop(nested(program("web"), WireSupervisor("old", (migration(), program("worker")))))
    node.run(requests.Deploy("remove", tree=nested(program("web"))))
    runs = recording_runs(node)

    assert node.run(requests.Rollback("back")).problem == ""

    assert runs == []
    assert node.running() == {"app/web": "v2", "app/old/worker": "v2"}


def test_an_undo_skips_the_old_migration_after_one_that_the_deploy_has_added():
    node = Shop(nested(migration(), program("web")))
    node.breaks("web", "start", releases=("v3",))
    moved = nested(WireSupervisor("setup", (migration(),)), program("web"))
    assert node.run(requests.Deploy("bad", tree=moved)).state == "failed"
    runs = recording_runs(node)

    restart(node, "app")

    assert runs == []


def test_an_old_run_that_passes_before_the_new_migration_fails_does_not_end_the_skip():
    node = Shop(nested(migration(), program("web"), strategy="one_for_all"))
    node.breaks("migrate", "start", releases=("v3",))
    node.spawner.exit(node.processes[0], CRASH)
    node.go_on_until(lambda: "app/migrate" in node.running())
    old_run = node.supervisors.process_at(("app", "migrate"))
    del node.spawner.processes[old_run.serial]  # so it does not end by itself
    node.updates.begin(requests.Deploy("bad"))
    node.go_on_until(lambda: node.info.phase == "waiting")

    node.spawner.processes[old_run.serial] = old_run
    node.spawner.exit(old_run, NORMAL)
    assert "shop/app/migrate failed" in node.finish().problem
    runs = recording_runs(node)
    restart(node, "app")

    assert runs == []


def test_nothing_is_down_while_a_deploy_migrates():
    node = Shop(nested(migration(), program("web")))
    node.updates.begin(requests.Deploy("next"))
    node.go_on_until(lambda: "app/migrate" in node.running())

    found = rows(node.supervisors.root)

    assert not any(map(is_down, found))
    assert why_not_ready(node.supervisors.tree, found, [], None, has_started=True) == []


def test_a_migration_is_down_while_its_supervisor_starts():
    node = Shop(nested(program("web"), migration()))
    node.updates.begin(requests.Update("boot", restart=(("app",),)))
    node.go_on_until(lambda: "app/migrate" in node.running())

    assert "shop/app/migrate" in [row.path for row in rows(node.supervisors.root) if is_down(row)]


def test_an_update_ends_at_the_first_failure_of_a_migration_that_it_waits_for():
    outside = replace(migration(), id="redis")  # no update can skip a step outside the release
    node = Shop(
        nested(outside, program("web"), program("worker"), strategy="one_for_all", **PATIENT)
    )
    node.updates.begin(requests.Deploy("next"))
    node.go_on_until(lambda: node.info.phase == "on trial")
    began = node.reactor.now()

    node.breaks("redis", "start")
    node.spawner.exit(node.supervisors.process_at(("app", "worker")), CRASH)

    assert "waits for shop/app/redis, which has failed" in node.finish().problem
    assert node.reactor.now() - began < 10


def test_an_undo_that_restores_a_crash_loop_does_not_say_that_everything_runs():
    node = Shop(nested(program("worker"), program("web"), max_restarts=99))
    for _ in range(3):
        node.spawner.exit(node.supervisors.process_at(("app", "worker")), CRASH)
        node.settle()
    node.breaks("web", "start", releases=("v3",))

    info = node.run(requests.Deploy("bad"))

    assert info.problem.endswith("; the release is still v2")
