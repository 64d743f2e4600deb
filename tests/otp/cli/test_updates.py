"""Restarts, reloads and stops that take time, on real programs."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
import tempfile
from contextlib import closing

import pytest

import otp
from otp.client.control.updates import describe
from otp.client.nodes.control_connection import ControlConnection
from otp.core.requests import GetDeclared, UpdateInfo
from otp.testing import eventually
from tests.otp import programs
from tests.otp.cli.running_programs import (
    LONG_TRIAL,
    Site,
    address,
    fails,
    job,
    node,
    releases,
    site,
)
from tests.support.ports import free_ports
from tests.system.help import assert_gone

__all__ = ["address", "node", "site"]  # fixtures

GOOD_KEY = {"exec": ["sh", "-c", '[ "$KEY" != bad ]']}
"""Fails a bad version without a trial, which its rollback would have to wait for."""


def is_open(address):
    host, port = address.split(":")
    with socket.socket() as client:
        return client.connect_ex((host, int(port))) == 0


# ---------------------------------------------------------------- a slow stop


@pytest.mark.parametrize("command", [("stop", "worker"), ("restart", "worker"), ("reload",)])
def test_a_crashed_sibling_restarts_while_a_program_finishes_its_job(site, command):
    site.start(site.child("web"), site.child("worker"))
    site.hold_jobs()
    site.write(site.child("web"), site.child("worker", env={"KEY": "new"}))
    words = ("reload", "tree.yaml") if command == ("reload",) else command
    fails(site.otp(*words, "--timeout", "10ms"), "the node continues")
    eventually(lambda: site.log("worker", "told"))
    site.crash("web")
    assert [child.id for child in site.node.which_children("/")] == ["web", "worker"]
    assert site.row("worker").status == "stopping"
    site.end_jobs()
    wanted = "stopped" if command[0] == "stop" else "running"
    eventually(lambda: site.row("worker").status == wanted)
    assert len(site.log("worker", "told")) == 1


def test_a_dead_process_is_down_while_terminate_child_blocks_its_supervisor(site):
    site.start(site.child("web"), site.child("worker"))
    site.hold_jobs()
    with closing(ControlConnection.of(site.node.run_dir)) as control:
        with pytest.raises(otp.OtpError, match="no reply"):
            control.ask(otp.TerminateChild("worker"), to="/", timeout=0.001)
        eventually(lambda: site.log("worker", "told"))
        site.node.kill("web")
        eventually(lambda: not site.row("web").pid)
        done = site.otp("status")
    assert (done.returncode, done.stdout) == (3, "shop/web: restarting (killed)\n")


def test_children_stop_before_those_that_they_depend_on(site):
    children = [site.child("db"), site.child("app", depends_on=["db"]), site.child("other")]
    site.start({"id": "group", "parallel": True, "children": children})
    site.hold_jobs()
    site.otp("stop", "group", "--timeout", "10ms")
    eventually(lambda: site.log("app", "told") and site.log("other", "told"))
    assert site.row("group/db").status == "running"
    site.end_jobs()
    eventually(lambda: site.log("db", "exits"))


@pytest.mark.long
def test_start_names_what_a_child_depends_on_and_does_not_run(site):
    site.start(site.child("db"), site.child("app", depends_on=["db"]), parallel=True)
    site.otp("stop", "app", "db")
    done = site.otp("start", "app")
    assert done.stderr == "otp start: shop/app depends on children that are not running: shop/db\n"
    assert (done.returncode, site.row("db").status) == (0, "stopped")
    site.await_programs()


# ---------------------------------------------------------------- the course of an update


def test_the_node_finishes_a_restart_whose_command_has_ended(site):
    site.start(site.child("worker", replicas=2))
    before = [site.row(f"worker/{n}").pid for n in (0, 1)]
    site.hold_jobs()
    fails(site.otp("restart", "worker", "--rolling", "--timeout", "10ms"), "see `otp wait`")
    status = site.otp("status")
    assert status.returncode == 0
    assert status.stdout.startswith("shop/worker: updating, 1 of 2; worker/0 is stopping (")
    assert status.stdout.endswith("s of 10m)\n")
    fails(site.otp("wait", "worker", "--timeout", "10ms"), "not finished after 0.01 s")
    site.end_jobs()
    done = site.otp("wait", "worker/1")
    assert (done.returncode, done.stdout) == (0, "shop/worker: updated\n")
    assert_gone(before)
    assert site.otp("status").stdout == "all is well\n"
    site.await_programs()


@pytest.mark.long
def test_an_update_waits_only_for_one_with_the_same_child(site):
    site.start(site.child("a"), site.child("b"), site.child("c", shutdown="brutal_kill"))
    site.hold_jobs()
    first, second = site.begin("a"), site.begin("b", "a")
    assert site.otp("restart", "c").returncode == 0
    assert (site.update(first).state, site.update(second).state) == ("running", "waiting")
    assert "shop: an update is waiting for an earlier one to finish" in site.otp("status").stdout
    site.end_jobs()
    assert site.otp("wait").returncode == 0
    assert site.update(second).done == 2
    site.await_programs()


@pytest.mark.long
def test_queued_changes_of_scale_add_up(site):
    site.start(site.child("a", replicas=3))
    site.hold_jobs()
    for count in ("-2", "+2", "+1"):
        fails(site.otp("scale", "a", count, "--timeout", "10ms"), "the node continues")
    site.end_jobs()
    assert site.otp("scale", "a", "+1").stdout == "shop/a: 5 processes (was 4)\n"
    site.await_programs()


@pytest.mark.long
def test_scale_to_zero_and_back(site):
    site.start(site.child("a", replicas=2, socket=f"127.0.0.1:{free_ports(1)[0]}"))
    assert site.otp("scale", "a", "0").stdout == "shop/a: 0 processes (was 2)\n"
    assert site.otp("stop", "a").returncode == site.otp("start", "a").returncode == 0
    assert site.otp("status").returncode == 0
    assert site.otp("scale", "a", "+1").stdout == "shop/a: 1 process (was 0)\n"
    site.await_programs()
    assert site.otp("scale", "a", "-1").returncode == 0
    assert "2 to add" in site.otp("reload", "tree.yaml").stdout
    assert site.otp("diff", "tree.yaml").returncode == 0
    site.await_programs()


@pytest.mark.long
def test_scaling_waits_only_for_updates_of_the_same_child(site):
    site.start(site.child("a", replicas=3), site.child("b", replicas=1))
    site.hold_jobs()
    for words in (("scale", "a", "1"), ("restart", "a", "--rolling"), ("scale", "a", "3")):
        fails(site.otp(*words, "--timeout", "10ms"), "the node continues")
    assert site.otp("scale", "b", "2").returncode == 0
    site.end_jobs()
    assert site.otp("wait").returncode == 0 and site.otp("status").stdout == "all is well\n"
    declared = site.node.control.ask(GetDeclared()).tree.children
    running = [site.node.count_children(id).active for id in "ab"]
    assert running == [len(group.children) for group in declared] == [3, 2]


@pytest.mark.long
def test_a_child_that_restarts_with_its_siblings_still_has_its_trial(site):
    env = site.folder / "app.env"
    env.write_text("KEY=good\n")
    db = site.child("db", ready={"exec": ["test", "!", "-e", "recovers"], "interval": 0.05})
    worker = site.child("worker", env_file="app.env", update=LONG_TRIAL)
    site.start(db, worker, strategy="rest_for_one")
    env.write_text("KEY=bad\n")
    site.hold_jobs()
    (site.folder / "recovers").touch()
    id = site.begin("worker", rolling=True)
    with site.node.expect(otp.ChildExited, "shop/db"):
        site.node.kill("db")
    site.end_jobs()
    site.reaches(id, "waiting")
    (site.folder / "recovers").unlink()
    assert "its previous version is running again" in site.otp("wait").stdout
    assert site.row("worker").restarts == 0


@pytest.mark.long
def test_cancel_ends_an_update_after_its_current_process(site):
    site.start(site.child("worker", replicas=2))
    other = site.row("worker/1").pid
    site.hold_jobs()
    site.begin("worker/0", "worker/1", rolling=True)
    assert site.otp("cancel").stdout == "shop/worker: the update will stop after shop/worker/0\n"
    site.end_jobs()
    done = site.otp("wait")
    assert (done.returncode, done.stdout) == (1, "shop/worker: update cancelled by a request\n")
    assert site.row("worker/0").status == "running" and site.row("worker/1").pid == other
    assert site.otp("cancel").stdout == "no update is running\n"
    site.await_programs()


@pytest.mark.parametrize(
    ("number", "state"), [(signal.SIGINT, "cancelled"), (signal.SIGHUP, "done")]
)
def test_ctrl_c_cancels_an_update_and_a_lost_terminal_does_not(site, number, state):
    site.start(site.child("worker", replicas=2))
    site.hold_jobs()
    # A job in the background, or nohup, would ignore these signals.
    command = ["env", "--default-signal", *programs.otp_command("restart", "worker", "--rolling")]
    with subprocess.Popen(command, env=programs.environ()) as process:
        eventually(lambda: site.log("worker", "told"), within=programs.SECONDS_MAX)
        process.send_signal(number)
    site.end_jobs()
    assert json.loads(site.otp("wait", "--json").stdout)["state"] == state
    site.await_programs()


@pytest.mark.long
def test_a_pause_is_a_field_that_the_option_overrides(site):
    site.start(site.child("worker", replicas=2, update={"pause": "10m"}))
    assert site.otp("restart", "worker", "--rolling", "--pause", "0").returncode == 0
    site.await_programs()
    id = site.begin("worker/0", "worker/1", rolling=True)
    site.reaches(id, "pausing")
    assert site.update(id).waited == 600  # so the timeout of the command is longer by as much
    assert "updating, 2 of 2; pausing (" in site.otp("status").stdout
    assert site.otp("cancel", "worker").stdout == "shop/worker: update cancelled by a request\n"
    site.await_programs()


def test_a_stop_cancels_a_restart_that_waits_for_the_exit(site):
    site.start(site.child("worker"))
    site.hold_jobs()
    id = site.begin("worker")
    site.otp("stop", "worker", "--timeout", "10ms")
    eventually(lambda: site.update(id).state == "cancelled")
    site.end_jobs()
    eventually(lambda: site.row("worker").status == "stopped")
    assert len(site.log("worker", "runs")) == len(site.log("worker", "told")) == 1


def test_the_line_of_a_running_update():
    paths = tuple(f"shop/worker/{n}" for n in range(3))
    info = UpdateInfo("id", paths, "running", 3, 0, paths[0], "stopping", 0.0, 600.0)
    assert (
        describe(info, 120.0) == "shop/worker: updating, 1 of 3; worker/0 is stopping (2m of 10m)"
    )


# ---------------------------------------------------------------- a new process that fails


def test_a_bad_env_file_is_rolled_back_at_the_first_replica(site):
    env = site.folder / "app.env"
    env.write_text("KEY=good\n")
    worker = site.child("worker", replicas=3, env_file="app.env", ready=GOOD_KEY)
    site.start(worker, max_restarts=0)  # a crash would stop the tree
    others = [site.row(f"worker/{n}").pid for n in (1, 2)]
    env.write_text("KEY=bad\n")
    text = "shop/worker/0 did not start: crash: exit code 1; its previous version is running again"
    rolling = (("restart", path, "--rolling") for path in ("shop", "worker"))
    for command in (("reload", "tree.yaml"), *rolling):
        fails(site.otp(*command), text)
        site.await_programs()
        assert site.log("worker", "runs")[-1][:2] == (site.row("worker/0").pid, "good")
        assert [site.row(f"worker/{n}").pid for n in (1, 2)] == others
    status = site.otp("status")
    line = f"shop/worker: update failed: {text}; fix the cause and repeat the update\n"
    first, note = status.stdout.splitlines(keepends=True)
    assert (status.returncode, first) == (0, line)
    assert "app.env has changed" in note
    assert site.otp("wait").returncode == 1


@pytest.mark.long
def test_a_failed_reload_is_shown_until_the_file_is_right_again(site):
    site.start(site.child("web"))
    site.write(site.child("web", update=LONG_TRIAL, env={"KEY": "bad"}))
    fails(site.otp("reload", "tree.yaml"), "0 of 1 changes applied")
    assert "shop/web: update failed" in site.otp("status", "web").stdout
    site.start(site.child("web"))
    assert site.otp("status").stdout == "all is well\n"


def reload(site, *children):
    site.write(*children, update=LONG_TRIAL)
    return site.otp("reload", "tree.yaml")


def test_a_changed_migration_that_fails_is_down(site):
    reload(site, job("old", ready="exit"))
    fails(reload(site, job("new", "exit 1", ready="exit")), "it stays stopped, with its old spec")
    assert (site.row("job").status, site.otp("status").returncode) == ("failed", 3)


def test_a_transient_program_that_had_finished_may_finish_in_its_trial(site):
    reload(site, job("old", restart="transient"))
    eventually(lambda: site.row("job").status == "finished")
    assert reload(site, job("new", restart="transient")).returncode == 0
    assert (site.folder / "runs").read_text() == "old\nnew\n"


@pytest.mark.long
def test_a_significant_child_that_finishes_in_its_trial_stops_its_supervisor(site):
    def group(*how):
        children = [job(*how, restart="never", significant=True)]
        fields = {"auto_shutdown": "any_significant", "restart": "transient"}
        return {"id": "group", "children": children, **fields}

    reload(site, group("old", "exec sleep 1000"))
    with site.node.expect(otp.GaveUp, "shop/group"):
        assert reload(site, group("new")).returncode == 0


def test_a_stop_ends_the_look_at_a_supervisor_that_has_restarted_as_a_whole(site):
    site.start({"id": "group", "children": [site.child("a", update=LONG_TRIAL)]})
    id = site.begin("group", rolling=True)
    site.reaches(id, "on trial")
    site.otp("stop", "group")
    assert site.update(id).state == "cancelled"


@pytest.mark.parametrize(
    "check",
    [
        pytest.param({"ready": {"exec": ["test", "!", "-e", "broken"]}}, id="probe"),
        pytest.param({"update": LONG_TRIAL}, id="trial", marks=pytest.mark.long),
    ],
)
def test_a_rollback_starts_in_the_folder_of_the_old_release(site, check):
    switch = releases(site)
    site.start(site.child("web", cwd="current", **check))
    (site.folder / "v2" / "broken").touch()
    switch()
    fails(site.otp("restart", "web", "--rolling"), "its previous version is running again")
    site.await_programs()
    assert [folder for *_, folder in site.log("web", "runs")] == ["v1", "v1"]


def test_without_anything_to_roll_back_to_the_child_has_failed(site):
    site.start(site.child("web", update=LONG_TRIAL), max_restarts=0)
    (site.folder / "broken").touch()
    fails(
        site.otp("restart", "web", "--rolling"), "did not start: crash: exit code 1; see `otp logs"
    )
    assert (site.row("web").status, site.otp("status").returncode) == ("failed", 3)


@pytest.mark.long
def test_a_restart_of_the_root_leaves_no_child_stopped_behind_a_failed_one(site):
    migrate = {"id": "migrate", "command": ["test", "!", "-e", "new"], "cwd": ".", "ready": "exit"}
    site.start(migrate, site.child("web"))
    (site.folder / "new").touch()
    fails(site.otp("restart", "shop"), "shop/migrate did not start")
    assert site.row("web").status == "waiting"
    (site.folder / "new").unlink()
    assert site.otp("start", "migrate").returncode == 0
    eventually(lambda: site.row("web").status == "running")
    site.await_programs()


# ---------------------------------------------------------------- start_first


@pytest.mark.long
def test_the_old_process_stops_after_the_new_one_has_started(site, address):
    site.start(site.child("web", socket=address))
    old = site.row("web").pid
    site.hold_jobs()
    id = site.begin("web")
    site.reaches(id, "stopping the old one")
    row = site.row("web")
    assert (row.status, row.second_pid) == ("running", old) and row.pid != old
    assert len(site.node.which_children("/")) == 1
    site.await_programs()
    site.crash("web")  # it is the new one that `otp kill` means
    assert site.row("web").second_pid == old and is_open(address)
    site.end_jobs()
    assert site.otp("wait").returncode == 0 and site.row("web").second_pid == 0
    site.await_programs()


def test_the_exit_of_the_old_process_does_not_hide_a_crash_of_the_new_one(site, address):
    site.start(site.child("web", socket=address, restart="never"))
    site.hold_jobs()
    site.reaches(site.begin("web"), "stopping the old one")
    with site.node.expect(otp.ChildExited, "shop/web"):
        site.node.kill("web")
    site.end_jobs()
    site.otp("wait")
    assert (site.row("web").status, site.row("web").last_exit) == ("failed", "killed")


def test_a_broken_version_leaves_the_old_processes_alone(site, address):
    site.start(site.child("web", socket=address, replicas=2, update=LONG_TRIAL), max_restarts=0)
    before = [site.row(f"web/{n}").pid for n in (0, 1)]
    (site.folder / "broken").touch()
    text = "shop/web/0 did not start: crash: exit code 1; its previous version is still running"
    assert site.otp("restart", "web").stderr == f"otp restart: {text}\n"
    assert [site.row(f"web/{n}").pid for n in (0, 1)] == before and not site.log("web", "told")


@pytest.mark.long
def test_the_old_process_restarts_during_the_trial_and_a_stop_ends_both(site, address):
    site.start(site.child("web", socket=address, update=LONG_TRIAL))
    id = site.begin("web")
    new = eventually(lambda: site.row("web").second_pid)
    eventually(lambda: len(site.log("web", "runs")) == 2)
    for count in (1, 2):  # the second time, the process on trial is the older one
        site.node.kill("web")
        eventually(lambda n=count: site.row("web").restarts == n and site.row("web").pid)
        site.await_programs()
    both = {site.row("web").pid, new}
    assert site.row("web").second_pid == new and site.update(id).phase == "on trial"
    assert site.otp("stop", "web").returncode == 0
    assert {pid for pid, *_ in site.log("web", "exits")} == both
    assert site.update(id).state == "cancelled" and not is_open(address)


def test_the_port_stays_open_during_a_pause_and_closes_for_a_child_that_is_given_up(site, address):
    web = site.child("web", socket=address, backoff={"initial": "10m", "max": "10m"})
    group = {"id": "group", "children": [web], "max_seconds": "1h", "give_up": "wait 1h"}
    for restarts, is_held in ((2, True), (1, False)):
        site.start({**group, "max_restarts": restarts})
        site.crash("group/web")
        with site.node.expect(otp.RestartDelayed, "shop/group/web"):
            site.node.kill("group/web")
        assert site.row("group/web").status == "restarting" and is_open(address) == is_held
        site.start()
        assert not is_open(address)


@pytest.mark.long
def test_the_port_closes_while_its_child_waits_for_one_that_is_given_up(site, address):
    group = {"id": "group", "strategy": "rest_for_one", "max_restarts": 0, "give_up": "wait 1h"}
    site.start({**group, "children": [site.child("db"), site.child("web", socket=address)]})
    with site.node.expect(otp.RestartDelayed, "shop/group/db"):
        site.node.kill("group/db")
    assert not is_open(address)
    site.otp("restart", "group/db")  # the siblings that were stopped with it start with it
    eventually(lambda: site.row("group/web").status == "running")
    assert is_open(address)


def test_the_file_of_a_unix_socket_stays_until_the_last_process_has_exited(site):
    with tempfile.TemporaryDirectory(prefix="otp") as folder:
        web = site.child("web", socket=f"{folder}/web.sock")
        site.start({**web, "command": [*web["command"], "{socket}"]})
        site.hold_jobs()
        site.otp("stop", "web", "--timeout", "10ms")
        eventually(lambda: site.log("web", "told"))
        assert sorted(os.listdir(folder)) == ["web.sock", "web.sock~"]
        site.end_jobs()
        site.otp("stop", "web")
        assert os.listdir(folder) == []


@pytest.mark.long
def test_a_reload_moves_a_socket_to_another_address_with_the_same_port(site, address):
    site.start(site.child("web", socket=address))
    site.start(site.child("web", socket=address.replace("127.0.0.1", "127.0.0.2")))
    assert not is_open(address) and is_open(address.replace("127.0.0.1", "127.0.0.2"))


@pytest.mark.long
def test_nothing_outlives_a_node_that_is_killed_during_a_trial(
    otp_start, otp_main, project, address
):
    site = Site(None, project, otp_main)
    site.write(site.child("web", socket=address, update=LONG_TRIAL))
    site.node = otp_start(otp.load(project / "tree.yaml"))
    site.begin("web")
    pids = [eventually(lambda: site.row("web").second_pid), site.row("web").pid]
    os.kill(site.node.pid, signal.SIGKILL)
    assert_gone(pids)
    eventually(lambda: not is_open(address))
    shutil.rmtree(site.node.run_dir, ignore_errors=True)


# ---------------------------------------------------------------- many programs


@pytest.mark.long
def test_a_large_reload_overlaps_its_trials_and_undoes_them_at_a_failure(site):
    def children(version):
        made = [{"id": f"p{n}", "command": ["sleep", "600"], "env": version} for n in range(20)]
        made[1]["update"] = {"stable_for": "10m" if version else 0}
        made[2]["command"] = ["sh", "-c", 'test -z "$NEW" && exec sleep 600']
        made[2]["update"] = {"stable_for": "10m" if version else 0}
        return made

    site.write(*children({}))
    assert site.otp("reload", "tree.yaml").returncode == 0
    site.write(*children({"NEW": "1"}))

    fails(site.otp("reload", "tree.yaml"), "1 other trial was undone; 1 of 20 changes applied")
    assert site.row("p1").status == "running"
    assert "19 to restart" in site.otp("diff", "tree.yaml").stdout


# ---------------------------------------------------------------- reload_signal


def test_a_new_folder_or_variable_needs_a_restart_instead_of_the_signal(site):
    switch, env = releases(site), site.folder / "app.env"
    env.write_text("KEY=old\n")
    site.start(site.child("web", cwd="current", env_file="app.env", reload_signal="SIGHUP"))
    for change, why in (
        (switch, f"its folder is now {site.folder}/v2"),
        (lambda: env.write_text("KEY=new\n"), "its variables have changed"),
    ):
        change()
        done = site.otp("restart", "web", "--rolling")
        assert done.returncode == 0 and f"shop/web: {why}, so it was restarted" in done.stderr
        site.await_programs()
    assert site.log("web", "runs")[-1][1:] == ("new", "v2") and not site.log("web", "reloads")
    assert site.otp("diff", "tree.yaml").returncode == 0  # it runs with what the file says


def test_a_program_must_survive_its_reload_signal(site):
    site.start(site.child("web", reload_signal="SIGHUP", update=LONG_TRIAL, restart="never"))
    (site.folder / "broken").touch()
    text = "shop/web exited after its `reload_signal`: crash: exit code 2"
    fails(site.otp("restart", "web", "--rolling"), text)


@pytest.mark.long
def test_a_program_must_be_ready_again_after_its_reload_signal(site):
    ready = {"exec": ["test", "!", "-e", "refuses"], "timeout": 3}
    site.start(site.child("web", reload_signal="SIGHUP", ready=ready))
    assert site.otp("restart", "web", "--rolling").returncode == 0
    (site.folder / "refuses").touch()
    fails(site.otp("restart", "web", "--rolling"), "is not ready 3 s after its `reload_signal`")


# ---------------------------------------------------------------- what must not start


@pytest.mark.long
@pytest.mark.parametrize("words", [("*",), ("*", "--rolling"), ("shop",), ("shop", "--rolling")])
def test_a_restart_of_many_leaves_kept_children_and_jobs_alone(site, words):
    by_hand = {"restart": "never", "autostart": False}
    nightly = site.child("nightly", schedule="0 0 29 2 *")
    site.start(site.child("web"), site.child("kept"), site.child("reset", **by_hand), nightly)
    site.otp("stop", "--keep", "kept")
    site.otp("start", "nightly")
    site.await_programs()
    done = site.otp("restart", *words)
    assert {line.partition(":")[0] for line in done.stdout.splitlines()} == {"shop/web"}
    assert [site.row(id).status for id in ("kept", "reset")] == ["stopped", "inactive"]
    assert site.otp("restart", "kept").returncode == 0 and not site.row("kept").kept
    site.await_programs()


@pytest.mark.long
def test_a_restart_of_many_leaves_alone_what_a_person_is_stopping(site, address):
    site.start(site.child("worker"), site.child("web", socket=address, replicas=2))
    site.otp("stop", "web/1")
    site.hold_jobs()
    site.otp("stop", "worker", "--timeout", "10ms")
    eventually(lambda: site.log("worker", "told"))
    assert "no matching child is running" in site.otp("restart", "wo*").stderr
    site.otp("restart", "shop", "--rolling", "--timeout", "10ms")
    site.end_jobs()
    assert site.otp("wait").returncode == 0
    eventually(lambda: site.row("worker").status == site.row("web/1").status == "stopped")


@pytest.mark.long
def test_the_replicas_of_a_job_end_their_run(site):
    fields = {"autostart": False, "restart": "never", "replicas": 2}
    site.start(site.child("batch", **fields))
    site.otp("start", "batch")
    site.await_programs()
    site.start(site.child("batch", env={"KEY": "new"}, **fields))
    for words in (("b*",), ("shop",), ("shop", "--rolling")):
        assert site.otp("restart", *words).stdout == ""
    assert not site.log("batch", "told")


def test_a_temporary_job_that_has_finished_does_not_run_again(site):
    with site.node.expect(otp.ChildExited, "shop/job"):
        reload(site, job("old", restart="temporary"))
    assert "changed for its next start" in reload(site, job("new", restart="temporary")).stdout
    assert not site.node.which_children("/") and (site.folder / "runs").read_text() == "old\n"


def test_a_reload_changes_kept_children_and_jobs_for_their_next_start(site):
    def children(key):
        env = {"env": {"KEY": key}}
        return (
            {"id": "migrate", "command": ["true"], "ready": "exit", **env},
            {"id": "once", "command": ["true"], "restart": "never", **env},
            site.child("kept", **env),
            site.child("nightly", schedule="0 0 29 2 *", **env),
        )

    site.write(*children("old"))
    site.otp("reload", "tree.yaml")
    eventually(lambda: site.row("once").status == "finished")
    site.otp("start", "nightly")
    site.await_programs()
    site.otp("stop", "--keep", "kept")
    site.write(*children("new"))
    with site.node.expect(otp.ChildStarted, "shop/migrate"):
        changes = json.loads(site.otp("reload", "tree.yaml", "--json").stdout)["changes"]
    assert changes == 4 and not site.log("nightly", "told") and site.row("kept").status == "stopped"
    site.write(*children("newer"))
    kinds = json.loads(site.otp("diff", "tree.yaml", "--json").stdout)["changes"]
    assert [line["change"] for line in kinds] == ["restart", "later", "later", "later"]
    site.otp("restart", "nightly", "kept")
    site.await_programs()
    for id in ("nightly", "kept"):
        assert [key for _, key, _ in site.log(id, "runs")] == ["old", "new"]


def test_a_failed_job_has_a_line_until_its_next_good_run(site):
    command = ["test", "-e", "space"]
    site.start({"id": "backup", "command": command, "cwd": ".", "schedule": "0 0 29 2 *"})
    line = (
        "shop/backup: its last run failed (crash: exit code 1); see `otp logs shop/backup`. "
        "This ends with a run that succeeds, or with `otp jobs --dismiss shop/backup`\n"
    )
    for text, code in ((line, 3), ("all is well\n", 0)):
        with site.node.expect(otp.ChildExited, "shop/backup"):
            site.otp("start", "backup")
        plain, with_jobs = site.otp("status"), site.otp("status", "--jobs")
        assert (plain.stdout, plain.returncode, with_jobs.returncode) == (text, code, code)
        (site.folder / "space").touch()


def test_otp_jobs_shows_a_run_that_has_timed_out(site):
    limits = {"run_timeout": "50ms", "success_within": "2d"}
    site.start({"id": "backup", "command": ["sleep", "600"], "schedule": "0 0 29 2 *", **limits})
    with site.node.expect((otp.ChildExited, otp.ChildStartFailed), "shop/backup"):
        site.otp("start", "backup")
    (job,) = json.loads(site.otp("jobs", "--json").stdout)
    assert (job["result"], job["last_success"], job["success_within"]) == ("failed", None, 172800)
    assert "(run_timeout)" in job["reason"] and job["reason"] in site.otp("jobs").stdout
    assert site.otp("status", "--jobs").returncode == 3
