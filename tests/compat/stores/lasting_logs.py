"""Writes the log folder of a tree with `production: true`, and the file that names its node."""

import contextlib
import json
import os
import shutil
from pathlib import Path

from tests.compat.stores.nodes import answer, command, wait_for

TREE = {
    "id": "shop",
    "production": True,
    "node": {"name": "p"},
    "children": [{"id": "web", "command": ["sh", "-c", "cat line.txt; exec sleep 1000"]}],
}
OLD_LINE = "before the upgrade"


def log_and_stop(folder: Path, line: str) -> str:
    """Runs the project until it has logged this line. Returns the log that the node showed."""
    (folder / "line.txt").write_text(f"{line}\n")
    with contextlib.chdir(folder):
        try:
            command("run", "-d")
            wait_for(lambda: line in command("logs", "web"), True)
            return command("logs", "web")
        finally:
            answer("stop", "--name", "p")


def make_lasting_logs(folder: Path) -> None:
    folder.mkdir(parents=True)
    (folder / "supervisors.yaml").write_text(json.dumps(TREE))
    log_and_stop(folder, OLD_LINE)
    shutil.move(Path(os.environ["OTP_RUNS_DIR"], "logs"), folder / "logs")
    (folder / "origin.txt").write_text(str(folder.resolve()))
