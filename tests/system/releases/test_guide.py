"""Follows docs/otp/deploy.md, and compares what its commands print with the page."""

from __future__ import annotations

import re
import shlex
import site
import subprocess
import sys
import venv
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.ports import ports_in_a_row
from tests.system.help import PATIENCE_SECONDS
from tests.system.releases.projects import Project

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[3]
GUIDE = (ROOT / "docs/otp/deploy.md").read_text()
HASH = re.compile(r"\b[0-9a-f]{8}\b")
SERVER = f"""#!{sys.executable} -S
import os, signal, socket
if address := os.environ.get("NOTIFY_SOCKET"):
    socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", address.replace("@", "\\0"))
signal.pause()
"""
WORKER = "#!/bin/sh\necho Listening on default; exec sleep 1000\n"


def blocks(heading, language):
    section = GUIDE.partition(f"## {heading}\n")[2].partition("\n## ")[0]
    found = re.findall(rf"^```{language}\n(.*?)^```", section, re.M | re.S)
    assert found
    return found


def type_commands(project, heading):
    for step in re.split(r"^\$ ", "".join(blocks(heading, "console")), flags=re.M)[1:]:
        command, _, shown = step.partition("\n")
        program, *words = shlex.split(command)
        if program == "otp":
            done = project.otp(*words)
            assert done.returncode == ("otp deploy:" in shown), done.stderr
            printed = done.stdout + done.stderr
        else:
            printed = subprocess.check_output(
                [program, *words], cwd=project.folder, text=True, timeout=PATIENCE_SECONDS
            )
        assert HASH.sub("HASH", printed) == HASH.sub("HASH", shown), command


def test_deploy_in_place(project):
    (project.folder / "shop.py").write_text(*blocks("Deploy in place", "python"))
    (tree,) = blocks("Deploy in place", "yaml")
    (project.folder / "supervisors.yaml").write_text(f"{tree}node: {{name: shop}}")
    node = project.run()
    type_commands(project, "Deploy in place")
    type_commands(project, "When the new code is broken")
    assert [warning.kind for warning in node.status().warnings] == ["undeployed_code"]


def test_release_folders(project):
    """With stand-ins for Redis, Django, gunicorn and RQ."""
    for number in (41, 42):
        folder = project.release(number)
        venv.create(folder / ".venv", symlinks=True)
        (libraries,) = folder.glob(".venv/lib/*/site-packages")
        (libraries / "ours.pth").write_text("\n".join([str(ROOT), *site.getsitepackages()]))
        (folder / "manage.py").touch()
        for name, code in (("gunicorn", SERVER), ("rq", WORKER)):
            (folder / ".venv/bin" / name).write_text(code)
            (folder / ".venv/bin" / name).chmod(0o755)
    (tree,) = blocks("Use release folders", "yaml")
    tree = tree.replace("0.0.0.0:8000", f"127.0.0.1:{ports_in_a_row(1)}")
    tree = tree.replace("redis-server", "sleep, '1000'").replace("stable_for: 5s", "stable_for: 0")
    (project.folder / "supervisors.yaml").write_text(tree)
    (project.folder / ".env").touch()
    project.run()
    type_commands(project, "Use release folders")
    assert project.versions("carts") == [42]


def test_three_nodes(project):
    """Each machine is a folder, so the commands run without `ssh`."""
    with ExitStack() as stack:
        machines = {}
        for name in "abc":
            machine = Project(project.folder / name, f"{project.env['OTP_RUNS_DIR']}/{name}")
            stack.callback(machine.stop)
            machine.release(41)
            machine.release(42)
            machine.run({"id": "carts", "start": "shop:Carts"})
            machines[name] = machine
        for line in blocks("Deploy three nodes", "sh")[0].splitlines():
            _, name, _, *words = line.replace("/srv/shop/", "").split()
            done = machines[name].otp(*words)
            assert done.returncode == 0, done.stdout + done.stderr
        assert [machine.versions("carts") for machine in machines.values()] == [[42]] * 3
