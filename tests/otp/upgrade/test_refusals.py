"""What `otp upgrade` cannot carry over, it refuses before anything stops."""

import subprocess
import sys
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

import otp
from otp.cli import upgrade
from otp.cli.command import Failed
from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import running
from otp.client.projects.origin import OTP_VERSION, PYTHON_VERSION, Origin
from otp.client.starting.upgradable import Launch, needing_restart, obstacle
from otp.core.requests import Declared, StartChild
from otp.core.tree import WireChild, WireSupervisor
from otp.spec.tree import NodeOptions
from otp.testing import eventually
from otp.upgrade.refusals import undeployed_code
from tests.otp.upgrade.shops import APP, DB, SLEEP, WORKER
from tests.support.ports import free_ports
from tests.support.versions import DISTANT_VERSION, NEXT_VERSION, PREVIOUS_VERSION

ORIGIN = Origin("/", (), sys.executable, PYTHON_VERSION, OTP_VERSION, source="supervisors.yaml")


def declared(origin, launch):
    fixed = origin.as_fixed() | (launch.as_fixed() if launch else {})
    return Declared(WireSupervisor("shop", ()), "", {}, (), fixed)


@pytest.mark.parametrize(
    ("origin", "launch", "cause"),
    [
        (replace(ORIGIN, source=""), None, "`ballot`"),
        (replace(ORIGIN, otp_version="0.8.0"), None, "otp 0.8.0"),
        (replace(ORIGIN, otp_version=DISTANT_VERSION), Launch(), "more than one release"),
        (ORIGIN, Launch(format=1000), "cannot take over"),
        (ORIGIN, Launch(unsupported="cluster"), "`cluster`"),
        (ORIGIN, Launch(unsupported="isolation"), "`isolation`"),
        (
            replace(ORIGIN, python="/python", otp_version=PREVIOUS_VERSION),
            Launch(),
            "`node.python`",
        ),
    ],
)
def test_some_nodes_need_a_restart(origin, launch, cause):
    assert cause in obstacle(declared(origin, launch))


def test_node_python_allows_the_same_versions_only(monkeypatch):
    origin = replace(ORIGIN, python="/python")
    assert not obstacle(declared(origin, Launch()))

    other = declared(replace(origin, python_version="3.0"), Launch())
    monkeypatch.setattr(upgrade, "is_ours", lambda _: True)
    with pytest.raises(Failed, match=r"needs Python 3\.0"):
        upgrade._origin_if_upgradable(SimpleNamespace(ask=lambda _: other), may_downgrade=False)


def test_the_node_of_another_user(monkeypatch):
    monkeypatch.setattr(upgrade, "is_ours", lambda _: False)
    with pytest.raises(Failed, match="only the node's user"):
        upgrade._origin_if_upgradable(SimpleNamespace(), may_downgrade=False)


@pytest.mark.parametrize("field", ["cluster", "isolation", "listen", "peers", "python", "release"])
def test_some_options_need_a_restart(field):
    changed = ["alerts", field]
    assert needing_restart(declared(ORIGIN, Launch()), NodeOptions(), changed) == [field]


def test_mixed_releases():
    table = SimpleNamespace(current=SimpleNamespace(code=None), is_mixed=True)
    supervisors = SimpleNamespace(
        releases=SimpleNamespace(link="", table=table), tree=WireSupervisor("shop", ())
    )
    assert undeployed_code(supervisors)().needs_deploy


@pytest.mark.long
def test_the_node_of_a_program(shop):
    with otp.start(otp.Supervisor("shop")):
        assert "restart the node" in shop.refusal("--name", "local")


@pytest.mark.long
def test_a_node_that_listens(shop):
    shop.write("key", "k" * 64)
    (shop.folder / "key").chmod(0o600)
    shop.run(DB, node=f"name: a, listen: '127.0.0.1:{free_ports(1)[0]}', authkey_file: key")
    assert "`listen`" in shop.refusal()


@pytest.mark.long
def test_changed_options_and_trees(shop):
    shop.run(DB)
    shop.write("file", "")
    (shop.folder / "a").mkdir()
    shop.link("a")
    causes = {
        "logs: {dir: file/logs}": "cannot create the log folder",
        "logs: {output: inherit}": "node.logs.output",
        "run_dir: elsewhere": "node.run_dir",
        "isolation: pidns": "node.isolation",
        "release: current": "node.release",
    }
    for node, cause in causes.items():
        shop.declare(DB, node=node)
        assert cause in shop.refusal()

    shop.declare(DB, f"{{id: more, {SLEEP}}}")
    assert "`otp reload`" in shop.refusal()
    shop.write("supervisors.yaml", "id: [")
    assert shop.otp("upgrade").returncode == 2


@pytest.mark.long
def test_a_program_whose_env_file_or_folder_has_changed(shop):
    shop.write("vars", "A=1")
    shop.write("a/file", "")
    shop.write("b/file", "")
    shop.link("a")
    shop.run(f"{{id: db, {SLEEP}, env_file: vars, cwd: current}}")

    shop.write("vars", "A=2")
    assert "`otp restart db`" in shop.refusal()
    shop.write("vars", "A=1")
    shop.link("b")
    assert "`otp restart db`" in shop.refusal()


@pytest.mark.long
def test_a_link_that_was_moved_and_sources_with_a_migration(shop):
    shop.write("a/model.py", "")
    shop.write("b/model.py", "")
    shop.link("a")
    migrate = "{id: migrate, command: ['true'], cwd: current, ready: exit}"
    shop.run(migrate, DB, node="release: current")

    shop.link("b")
    assert "restore the link, or use `otp deploy` first" in shop.refusal()
    shop.link("a")
    shop.write("a/migration_2.py", "")
    assert "migration_2.py has changed" in shop.refusal()
    shop.write("a/model.py", "columns = 2")
    assert "model.py has changed" in shop.refusal()


@pytest.mark.long
def test_deploy_and_upgrade_never_send_the_user_to_each_other(shop):
    shop.python = shop.install("old", "1.0.0")
    shop.run(DB, WORKER)
    shop.write("app.py", APP + "# changed\n")
    assert "use `otp deploy` first" in shop.refusal()

    shop.install("old", "1.1.0")
    upgraded = shop.refusal()
    deployed = shop.otp("deploy").stderr

    assert "restart the node" in upgraded
    assert "otp deploy" not in upgraded
    assert "restart the node" in deployed
    assert "otp upgrade" not in deployed + shop.otp("status").stdout


@pytest.mark.long
def test_an_earlier_version_needs_downgrade(shop):
    before = shop.run(DB)
    old = shop.install("old", PREVIOUS_VERSION)

    assert "--downgrade" in shop.refusal(python=old)
    assert f"now runs otp {PREVIOUS_VERSION}" in shop.must("upgrade", "--downgrade", python=old)
    assert shop.pids() == before


@pytest.mark.long
def test_a_version_that_crashes_when_it_takes_a_program_back(shop):
    shop.run(DB)
    new = shop.install("new", NEXT_VERSION)
    planted = '        raise RuntimeError("planted")\n'
    shop.edit("new", "supervisor/spawner.py", r"(    def announce\(.*\n)", rf"\1{planted}")

    message = shop.refusal(python=new)
    assert "rehearsal" in message
    assert "its programs with it" not in message


@pytest.mark.long
def test_children_that_are_busy(shop):
    job = "{id: job, start: 'app:job', schedule: '0 0 1 1 *'}"
    unready = f"{{id: unready, {SLEEP}, autostart: false, ready: {{log: never}}}}"
    shop.run(DB, job, unready)

    shop.must("start", "job")
    assert "Python job" in shop.refusal()
    shop.must("stop", "job")

    shop.otp("start", "unready", "--timeout", "0.2")
    assert "shop/unready is starting" in shop.refusal()
    shop.must("stop", "unready")

    with closing(ControlConnection.of(running()[0].run_dir)) as control:
        added = WireChild("added", kind="program", command=("sleep", "600"))
        control.ask(StartChild(added), to="/")
    assert "shop/added is not in the tree's file" in shop.refusal()


@pytest.mark.long
def test_a_backoff_without_give_up(shop):
    shop.run(DB, root="max_restarts: 9\nbackoff: {initial: 100, max: 100}")
    for _ in range(2):
        shop.otp("kill", "db")
    eventually(lambda: shop.rows()["shop/db"]["next_start"])
    assert "waiting for its start" in shop.refusal()


@pytest.mark.long
def test_a_running_update(shop):
    shop.run(f"{{id: db, {SLEEP}}}")
    shop.declare(f"{{id: db, {SLEEP}, update: {{stable_for: 100}}}}")
    shop.must("reload")
    first = shop.pids()["shop/db"]
    command = shop.command("restart", "db", "--rolling")
    with subprocess.Popen(command, cwd=shop.folder) as update:
        try:
            eventually(lambda: shop.pids()["shop/db"] not in (0, first))
            assert "updating" in shop.refusal()
        finally:
            update.kill()


@pytest.mark.long
@pytest.mark.very_long
def test_a_job_that_waits_for_its_random_delay(shop):
    shop.run("{id: job, command: ['true'], schedule: '* * * * *', random_delay: 59}")
    with closing(ControlConnection.of(running()[0].run_dir)) as control:
        eventually(lambda: "random_delay" in str(control.ask(upgrade.Upgrade())), within=200)


@pytest.mark.long
def test_sources_that_cannot_be_saved(shop):
    shop.python = shop.install("old", "1.0.0")
    shop.run(DB, WORKER)
    new = shop.install("new", "1.0.0")
    full = r"raise OSError(28, 'No space left on device')"
    shop.edit("new", "releases/inputs.py", r"store\.write\(code\.file \+ _SUFFIX.*", full)
    saved = {*Path(shop.run_dir()).glob("otp-code/*")}

    message = shop.refusal(python=new)

    assert "No space left on device; free some space there" in message
    assert "restart" not in message
    assert saved <= {*Path(shop.run_dir()).glob("otp-code/*")}
