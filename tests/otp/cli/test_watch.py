"""`otp run --watch`."""

from __future__ import annotations

import glob
import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from otp.cli.watch import DELAY_SECONDS_MAX, Changes, Version, scan, should_restart
from otp.core.requests import ProcessInfo
from otp.core.status.states import STATES
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX, Command, run_otp, write
from tests.system.help import assert_gone

OLD, NEW = Version(1.0, 0, 0), Version(9.0, 0, 0)


def test_what_python_and_editors_write_does_not_count(tmp_path: Path) -> None:
    for name in ("a.py", "b/c.py", "a.py~", "#a.py#", ".a.swp", "__pycache__/a.pyc", ".venv/d.py"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "link").symlink_to("nothing")
    found = scan([f"{glob.escape(str(tmp_path))}/**", "/no/such/*"])
    assert {*found} == {str(tmp_path / "a.py"), str(tmp_path / "b/c.py")}


def test_many_changes_count_once_when_they_have_ended() -> None:
    changes = Changes({"changed": OLD, "deleted": OLD}, since=5.0)
    assert changes.settled({"changed": OLD, "deleted": OLD}, 0.0) == []
    assert changes.settled({"changed": NEW, "deleted": OLD}, 100.0) == []
    files = {"changed": NEW, "new": OLD}
    assert changes.settled(files, 101.0) == []
    assert changes.settled(files, 102.0) == ["changed", "deleted", "new"]
    changes.clear()
    assert changes.settled(files, 103.0) == []


def test_a_save_before_the_first_look_counts_and_endless_changes_have_a_limit() -> None:
    changes = Changes({"a": NEW}, since=5.0)
    assert changes.settled({"a": NEW}, 0.0) == []
    assert changes.settled({"a": OLD}, DELAY_SECONDS_MAX) == ["a"]


@pytest.mark.parametrize("status", ["stopped", "inactive", "scheduled", "waiting", "finished"])
def test_what_is_meant_to_stay_down_is_not_started(status: str) -> None:
    row = ProcessInfo("a/b", "program", "undefined", 0, "", 0, 0, status=status, autostart=False)
    assert status in STATES and not should_restart(row)


TREE = """\
id: root
children:
  - {id: idle, command: [sleep, "300"], watch: ["*.sh"]}
  - {id: web, command: [sh, web.sh], watch: ["*.sh"], update: {stable_for: 0.1}}
"""
GOOD = "touch ran-{}; exec sleep 300"


@pytest.fixture
def node(otp_main: Command, project: Path) -> Iterator[psutil.Process]:
    write(project, supervisors_yaml=TREE, web_sh=GOOD.format(0))
    done = run_otp("run", "--watch", "-d", "--log", "log", "--json", cwd=project)
    assert done.returncode == 0, done.stderr
    yield psutil.Process(json.loads(done.stdout)["pid"])
    otp_main("stop")


def appears(file: Path) -> None:
    eventually(file.exists, what=f"{file.name} exists", within=SECONDS_MAX)


def rows(otp_main: Command) -> dict[str, Any]:
    return {row["path"]: row for row in json.loads(otp_main("ps", "--json").stdout)}


def test_a_save_restarts_a_program_but_none_that_is_stopped(
    node: psutil.Process, otp_main: Command, project: Path
) -> None:
    assert otp_main("stop", "idle").returncode == 0
    write(project, web_sh=GOOD.format(1))
    appears(project / "ran-1")
    assert rows(otp_main)["root/idle"]["status"] == "stopped"
    assert otp_main("diff").returncode == 0


@pytest.mark.long
@pytest.mark.parametrize("broken", ["if", "sleep 1.2; exit 1"], ids=["at once", "after the trial"])
def test_the_next_save_mends_broken_code(
    node: psutil.Process, otp_main: Command, project: Path, broken: str
) -> None:
    write(project, web_sh=broken)

    def stays_down() -> bool:
        row = rows(otp_main)["root/web"]
        return bool(row["status"] == "failed" or row["next_start"])

    eventually(stays_down, within=SECONDS_MAX)
    write(project, web_sh=GOOD.format(1))
    appears(project / "ran-1")
    assert otp_main("stop").returncode == 0
    assert all(map(json.loads, (project / "log").read_text().splitlines()))


@pytest.mark.long
def test_new_patterns_count_and_the_watcher_exits_with_a_killed_node(
    node: psutil.Process, project: Path
) -> None:
    appears(project / "ran-0")
    (project / "ran-0").unlink()
    write(project, supervisors_yaml=TREE.replace("*.sh", "*.css"), new_css="")
    appears(project / "ran-0")
    family = [child.pid for child in node.children(recursive=True)]
    os.kill(node.pid, signal.SIGKILL)
    assert_gone(family)


@pytest.mark.parametrize("pattern", ["src", "src/", "src/**/*.js"])
def test_linked_folders_are_visited_once(pattern: str, tmp_path: Path) -> None:
    for name in "ab":
        (tmp_path / "src" / name).mkdir(parents=True)
        (tmp_path / "src" / name / "x.js").touch()
    (tmp_path / "src/a/up").symlink_to("..")
    found = scan([f"{glob.escape(str(tmp_path))}/{pattern}"])
    assert {*found} == {f"{tmp_path}/src/{name}/x.js" for name in "ab"}
