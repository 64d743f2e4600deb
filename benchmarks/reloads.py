"""The time of an `otp reload` that changes many independent programs.

Each has the default trial of one second, so one at a time would take a second for each.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from benchmarks.report import Results, at_most, repeats, run

PROGRAMS: Final = 200
PROGRAMS_MIN: Final = 2
TARGET_S: Final = 30.0
COMMAND_S_MAX: Final = 600


def reload_seconds(folder: str, count: int) -> float:
    """Starts a node with so many programs, and times a reload that changes a variable of all."""

    def declare(version: str) -> None:
        children = [{"id": f"p{number}", "command": ["sleep", "600"]} for number in range(count)]
        tree = {"id": "root", "node": {"run_dir": "run"}, "env": {"VERSION": version}}
        text = json.dumps(tree | {"children": children})
        Path(folder, "supervisors.yaml").write_text(text, encoding="utf-8")

    def command(*words: str) -> None:
        subprocess.run(
            [sys.executable, "-m", "otp", *words],
            cwd=folder,
            env=os.environ | {"XDG_STATE_HOME": folder},
            stdout=subprocess.DEVNULL,
            timeout=COMMAND_S_MAX,
            check=True,
        )

    node = ("--run-dir", f"{folder}/run")
    declare("old")
    command("run", "-d")
    try:
        declare("new")
        began = time.monotonic()
        command("reload", *node)
        seconds = time.monotonic() - began
        command("diff", *node)  # it fails if a change is left
    finally:
        command("stop", *node)
    return seconds


def measure(quick: bool) -> Results:
    count = max(repeats(PROGRAMS), PROGRAMS_MIN)
    with tempfile.TemporaryDirectory(prefix="bench") as folder:
        seconds = reload_seconds(folder, count)
    return {}, [at_most(f"a reload that changes {count} programs", "s", seconds, TARGET_S)]


if __name__ == "__main__":
    run("reloads", __doc__, measure)
