"""Writes the records of jobs and the problems of the last alert."""

import contextlib
import json
import os
from pathlib import Path
from typing import Any

import otp
from tests.compat.stores.market import running
from tests.compat.stores.nodes import answer, command, wait_for

JOBS = {"local": False, "shared": True}
"""Whether each job is a singleton."""


def watched(folder: Path, *more: dict[str, Any]) -> contextlib.AbstractContextManager[otp.Node]:
    """A node whose jobs run only by hand, and whose alerts go to a file."""
    job = {
        "command": ["true"],
        "schedule": "0 0 29 2 *",
        "autostart": False,
        "success_within": "36500d",
    }
    alerts = {"command": ["sh", "-c", "echo $OTP_ALERT >> alerts.txt"], "every": 1, "grace": 1}
    node = {"alerts": alerts, "cluster": {"records_file": "cluster.sqlite"}}
    children = [{"id": id, "singleton": is_one, **job} for id, is_one in JOBS.items()]
    return running(folder, {"w": {"node": node, "children": [*children, *more]}})


def successes() -> dict[str, float | None]:
    rows = json.loads(command("jobs", "--name", "w", "--json"))
    return {row["path"].partition("/")[2]: row["last_success"] for row in rows}


def last_alert(folder: Path) -> str:
    return "".join((folder / "alerts.txt").read_text().split()[-1:])


def make_jobs(folder: Path) -> None:
    """The node stops with a problem, which the next one no longer has."""
    broken = {"id": "broken", "command": ["false"], "schedule": "0 0 29 2 *"}
    with watched(folder, broken):
        for id in JOBS:
            wait_for(lambda id=id: bool(command("start", "--name", "w", id)), True)
            wait_for(lambda id=id: successes()[id] is not None, True)
        saved = {id: successes()[id] for id in JOBS}
        answer("start", "--name", "w", "broken")
        wait_for(lambda: "broken" in "".join(map(Path.read_text, told())), True)
    (folder / "alerts.txt").write_text("")
    (folder / "successes.json").write_text(json.dumps(saved))


def told() -> list[Path]:
    return [*Path(os.environ["OTP_RUNS_DIR"]).glob("alerts-*.json")]
