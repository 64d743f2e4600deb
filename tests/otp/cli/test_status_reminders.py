"""The notes of `otp status` about stopped children, edited env files and upgrades."""

import json
import sys

import pytest
from msgspec.structs import replace

import otp
from otp.client.control import notes
from otp.client.nodes.run_dir import running
from otp.client.projects.origin import Origin
from otp.core.requests import Declared, ProcessInfo
from otp.core.tree import WireSupervisor
from tests.otp.programs import run_otp, write
from tests.support.versions import NEXT_VERSION

WELL = "all is well"
SLEEP = "command: [sleep, '600']"
STOPPED = ProcessInfo("shop/db", "program", "undefined", 0, "", 0, 0, status="stopped", paused=True)


@pytest.fixture
def noted(otp_main, home, project):
    """Returns the notes, which must leave the verdict as it is."""

    def read():
        done = otp_main("status", "--strict", "--jobs")
        *lines, last = done.stdout.splitlines()
        assert (done.returncode, last) == (0, WELL), done.stdout
        assert json.loads(otp_main("status", "--json").stdout).get("notes", []) == lines
        return lines

    yield read
    for node in running():
        otp_main("stop", "--run-dir", node.run_dir)
    for file in home.glob("*.json"):
        file.unlink()


def succeed(project, *words):
    done = run_otp(*words, cwd=project)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(
    "fields",
    [
        {"autostart": False},
        {"status": "standby", "paused": False},
        {"restart": "transient", "last_exit": "normal"},
        {"paused": False},
    ],
)
def test_a_child_that_nobody_misses_is_not_noted(fields):
    assert [*notes.stopped_conditions([STOPPED], [])]
    assert not [*notes.stopped_conditions([replace(STOPPED, **fields)], [])]


def test_many_stopped_children_get_one_short_line():
    rows = [replace(STOPPED, path=f"shop/w{number}") for number in range(1000)]
    (found,) = notes.stopped_conditions(rows, [])
    assert "996 more" in found.text
    assert len(found.text) < 160


@pytest.mark.long
def test_stopped_children_are_noted_until_they_start(otp_main, project, noted):
    tree = f"""
    id: shop
    children:
      - {{id: db, {SLEEP}}}
      - {{id: web, children: [{{id: a, {SLEEP}}}, {{id: b, {SLEEP}}}]}}
      - {{id: backup, command: ['true'], schedule: '0 0 1 1 *'}}
      - {{id: migrate, command: ['true'], ready: exit, restart: transient}}
      - {{id: tool, {SLEEP}, autostart: false}}
      - {{id: extra, restart: temporary, children: [{{id: c, {SLEEP}}}]}}
    """
    write(project, supervisors_yaml=tree)
    succeed(project, "run", "-d")
    assert noted() == []
    succeed(project, "start", "tool")
    succeed(project, "stop", "web", "backup", "migrate", "tool", "extra")
    succeed(project, "stop", "--keep", "db")
    (note,) = noted()
    assert note.startswith("shop: ")
    assert "`otp start shop/db shop/web shop/backup`" in note
    assert "removed: extra;" in note
    assert otp_main("status", "db").stdout == "shop/db: stopped\n"

    succeed(project, "stop")
    succeed(project, "run", "-d")
    succeed(project, "reload")
    assert noted() == ["shop: stopped on request: db; use `otp start shop/db`"]
    succeed(project, "start", "shop/db")
    assert noted() == []


@pytest.mark.long
def test_an_env_file_is_noted_while_a_child_has_other_values(project, noted):
    tree = f"""
    id: shop
    env_file: [app.env, {{path: local.env, required: false}}]
    env: {{FIXED: x}}
    children:
      - {{id: web, {SLEEP}, replicas: 2}}
      - {{id: pool, start: "shop:Plain", pool: {{size: 1}}}}
      - {{id: job, {SLEEP}, restart: never}}
    """
    app = "import otp\nclass Plain(otp.Actor):\n    def ping(self) -> None: ..."
    write(project, supervisors_yaml=tree, shop_py=app)
    file = project / "app.env"
    file.write_text("KEY=first\n")
    succeed(project, "run", "-d")
    file.write_text("# a comment\nKEY='first'\nFIXED=overridden\n")
    assert noted() == []

    file.write_text("KEY=second\n")
    (note,) = noted()
    assert str(file) in note
    assert "first" not in note and "second" not in note
    succeed(project, "restart", "web")
    (note,) = noted()
    assert "pool" in note and "web" not in note
    succeed(project, "restart", "pool")
    assert noted() == []

    (project / "local.env").write_text("MORE=1\n")
    assert len(noted()) == 1
    succeed(project, "reload")
    assert noted() == []

    file.write_text("KEY='third\n")
    (note,) = noted()
    assert f"{file}:1" in note and "third" not in note


@pytest.mark.long
def test_the_env_file_of_a_worker_from_python_is_noted(otp_start, tmp_path):
    file = tmp_path / "env"
    file.write_text("KEY=first\n")
    child = otp.ChildSpec("waits", start="signal:pause", env_file=str(file))
    node = otp_start(otp.Supervisor("root", [child]))
    file.write_text("KEY=second\n")
    (note,) = node.status().notes
    assert "`otp restart root/waits`" in note


@pytest.mark.parametrize(
    ("installed", "command", "expected"),
    [
        ("0.9.0", "0.9.0", ""),
        ("0.9.0", "0.8.0", "may miss its problems"),
        ("0.9.0", "0.9.0.dev0", "may miss its problems"),
        ("0.9.0", "0.10.0", "this command is 0.10.0"),
        ("0.10.0", "0.10.0", "0.10.0 is installed"),
        ("0.10.0", "0.8.0", "0.10.0 is installed"),
        (None, "0.10.0", "0.10.0 is installed"),
    ],
)
def test_the_node_is_compared_with_its_own_installation(
    tmp_path, monkeypatch, installed, command, expected
):
    if installed:
        (tmp_path / "otp").mkdir()
        (tmp_path / "otp/__init__.py").write_text(f'"""otp"""\n__version__ = "{installed}"\n')
    monkeypatch.setattr(notes, "OTP_VERSION", command)
    origin = Origin("/", (str(tmp_path),), sys.executable, "3.11", "0.9.0")
    declared = Declared(WireSupervisor("shop", ()), fixed=origin.as_fixed())
    texts = [one.text for one in notes.version_conditions(declared)]
    assert len(texts) == bool(expected)
    assert all(expected in text and "runs otp 0.9.0" in text for text in texts)


@pytest.mark.long
def test_an_older_command_neither_vouches_for_a_node_nor_installs_itself(
    project, noted, otp_main, monkeypatch
):
    write(project, supervisors_yaml="{id: shop, children: []}")
    succeed(project, "run", "-d")
    monkeypatch.setattr(notes, "OTP_VERSION", "0.1.0")
    monkeypatch.setattr("otp.cli.service_conflicts.OTP_VERSION", "0.1.0")

    status = otp_main("status", "--strict")
    assert status.returncode == 3
    assert "may miss its problems" in status.stdout

    install = otp_main("install-service", "supervisors.yaml", "--print")
    assert install.returncode == 1
    assert "would downgrade" in install.stderr


@pytest.mark.long
@pytest.mark.parametrize("source", ["supervisors.yaml", "shop:tree"])
def test_a_newer_command_notes_the_version_of_the_node(project, noted, monkeypatch, source):
    app = (
        "import otp\ntree = otp.Supervisor('shop', [otp.ChildSpec('a', command=['sleep', '600'])])"
    )
    write(project, supervisors_yaml=f"{{id: shop, children: [{{id: a, {SLEEP}}}]}}", shop_py=app)
    succeed(project, "run", "-d", source)
    assert noted() == []
    monkeypatch.setattr(notes, "OTP_VERSION", NEXT_VERSION)
    (note,) = noted()
    assert otp.__version__ in note and NEXT_VERSION in note
