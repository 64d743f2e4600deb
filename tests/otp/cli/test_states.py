"""A node with a child in each state. Whatever shows or counts children says the same."""

from __future__ import annotations

import json
import re
import subprocess
import sys
import urllib.request
from html import unescape
from pathlib import Path
from typing import get_args

import pytest

import otp
from otp.client.control.view import state_text
from otp.core.status.states import STATES, Name, is_down
from otp.testing import Start, eventually
from tests.otp.programs import SECONDS_MAX, Command
from tests.support.gate import Gate
from tests.support.ports import ports_in_a_row
from tests.system import odd_workers as odd
from tests.system.processes.test_dashboard import Visitor
from tests.system.processes.test_deaths import held_by_debugger

DOWN: set[Name] = {"starting", "unready", "waiting", "restarting", "failed", "unkillable"}
"""The states of children that should run, and do not."""


def tree(folder: Path, gate: Gate) -> otp.Supervisor:
    """Each child has the id of the state in which it will be."""

    def child(id: Name, *command: str, **fields: object) -> otp.ChildSpec:
        return otp.ChildSpec(id, command=command or ("sleep", "1000"), **fields)  # type: ignore[arg-type]

    hangs = otp.ChildSpec("starting", start=odd.HangsInInit, args={"gate": gate}, autostart=False)
    never = {"exec": ["false"], "timeout": "10m"}
    ignores_term = "sh", "-c", f"trap '' TERM; touch {folder}/y; sleep 1000"
    is_ready_once = "sh", "-c", f"mkdir {folder}/x || exec sleep 1000; echo up; sleep 1.1"
    recycles = child("recycling", *is_ready_once, recycle=True, ready={"log": "up"})
    return otp.Supervisor(
        "root",
        [
            child("running"),
            child("unkillable"),
            child("restarting", "no-such-program"),
            child("failed", "false", restart="never"),
            otp.Supervisor("ending", [child("stopping", *ignores_term, shutdown=20.0)]),
            child("stopped"),
            child("scheduled", "true", schedule="0 0 1 1 *"),
            child("finished", "true", restart="never"),
            child("inactive", autostart=False),
            otp.Supervisor("slow", [hangs]),
            otp.Supervisor("queue", [recycles]),
            otp.Supervisor(
                "in-order", [child("unready", ready=never), child("waiting")], autostart=False
            ),
        ],
        give_up="wait 1h",
    )


def test_everything_reads_the_same_list(
    otp_start: Start, otp_main: Command, tmp_path: Path, gate: Gate
) -> None:
    pytest.importorskip("jinja2")
    port = ports_in_a_row(2)
    web, metrics = f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}"
    node = otp_start(tree(tmp_path, gate), web=web, metrics=metrics)
    node.terminate_child("/", "stopped")

    eventually((tmp_path / "y").exists)
    changes = ("stop", "ending/stopping"), ("start", "slow/starting"), ("start", "in-order")
    commands = [subprocess.Popen([sys.executable, "-P", "-m", "otp", *each]) for each in changes]

    def states() -> dict[str, str]:
        rows = {row.path.rpartition("/")[2]: row.status for row in node.processes()}
        return {id: status for id, status in rows.items() if id in STATES}

    held = next(row.pid for row in node.processes() if row.path == "root/unkillable")
    with held_by_debugger(held):
        node.kill("unkillable")
        local = {*get_args(Name)} - {"standby"}  # that one needs a cluster
        eventually(lambda: states() == {name: name for name in local})
        rows = [row for row in node.processes() if row.path.rpartition("/")[2] in STATES]
        assert {row.status for row in rows if is_down(row)} == DOWN

        shown = json.loads(otp_main("ps", "root", "--json").stdout)
        assert {row["path"]: row["status"] for row in shown if row["status"] != "running"} == {
            row.path: row.status for row in rows if row.status != "running"
        }
        table, page = otp_main("ps").stdout, unescape(Visitor(node).ask("/")[1])
        for row in rows:
            text = re.split(r" in \d", state_text(row, 0.0))[0]
            assert re.search(rf"{row.path} +program +{text}|{row.path} +worker +{text}", table)
            assert re.search(rf"child={row.path}.*?{text}", page, re.S)
        status = otp_main("status")
        lines = [line.partition(":")[0].rpartition("/")[2] for line in status.stdout.splitlines()]
        assert (status.returncode, {*lines}) == (3, DOWN | {"root"})  # it names "stopped"
        with urllib.request.urlopen(f"http://{metrics}/metrics", timeout=SECONDS_MAX) as answer:
            found = re.findall(r'otp_child_down{.*?child="(.*?)".*?} (.)', answer.read().decode())
        down = {path.rpartition("/")[2] for path, value in found if value == "1"}
        assert down == DOWN
    node.kill("ending/stopping")  # else it takes its time
    node.stop()
    assert [command.wait() for command in commands] == [0, 1, 1]
