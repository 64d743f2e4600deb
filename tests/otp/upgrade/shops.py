"""A project whose node gets upgraded, and further installations of otp."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import textwrap
import venv
from pathlib import Path
from typing import Any

from otp.client.nodes.run_dir import running
from tests.otp.programs import ROOT

COMMAND_SECONDS_MAX = 90
SLEEP = "command: [sleep, '600']"
DB = f"{{id: db, {SLEEP}}}"
WORKER = "{id: worker, start: 'app:Worker'}"
APP = """\
import os, sys, time, otp

def fault():
    is_new = os.path.basename(sys.prefix) != "old"
    return open("fault").read() if is_new and os.path.exists("fault") else ""

class Worker(otp.Actor):
    def __init__(self) -> None:
        if fault() == "init":
            raise RuntimeError("this library is too new")
        if fault() == "hang":
            time.sleep(600)
        if fault() == "crash":
            self.otp.after(0.1, self.crash)

    def crash(self) -> None:
        os._exit(3)

    def folder(self) -> str:
        return os.getcwd()

    def on_stop(self, reason) -> None:
        while os.path.exists("hold"):
            open("held", "w").close()
            time.sleep(0.02)

def job():
    time.sleep(600)
"""
TIMER = """
import atexit, signal
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.02, 0.02)
atexit.register(signal.setitimer, signal.ITIMER_REAL, 0)
"""


class Shop:
    """A project folder. `python` runs the commands, unless a call names another."""

    def __init__(self, base: Path) -> None:
        self.base = base
        self.folder = base / "shop"
        self.folder.mkdir()
        self.python = sys.executable
        self.write("app.py", APP)

    def write(self, name: str, text: str) -> None:
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(textwrap.dedent(text))

    def declare(self, *children: str, node: str = "", root: str = "") -> None:
        lines = ["id: shop", root, f"node: {{{node}}}", "children:"]
        lines += [f"  - {child}" for child in children]
        self.write("supervisors.yaml", "\n".join(lines) + "\n")

    def run(self, *children: str, node: str = "", root: str = "") -> dict[str, int]:
        """Starts the node, and returns the pids that an upgrade must keep."""
        self.declare(*children, node=node, root=root)
        self.must("run", "-d")
        return self.pids()

    def command(self, *words: str, python: str = "") -> list[str]:
        return [python or self.python, "-m", "otp", *words]

    def otp(self, *words: str, python: str = "", cwd: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self.command(*words, python=python),
            cwd=self.folder / cwd,
            env=os.environ | {"PWD": str(self.folder / cwd)},
            capture_output=True,
            text=True,
            timeout=COMMAND_SECONDS_MAX,
            check=False,
        )

    def must(self, *words: str, python: str = "", cwd: str = "") -> str:
        done = self.otp(*words, python=python, cwd=cwd)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def run_dir(self) -> str:
        (node,) = running()
        return node.run_dir

    def rows(self) -> dict[str, dict[str, Any]]:
        return {row["path"]: row for row in json.loads(self.must("ps", "--json"))}

    def pids(self) -> dict[str, int]:
        rows = self.rows().items()
        return {path: row["pid"] for path, row in rows if row["type"] in ("program", "node")}

    def refusal(self, *words: str, python: str = "") -> str:
        """Returns the message of an upgrade that must be refused before anything stops."""
        before = {path: row["pid"] for path, row in self.rows().items()}
        done = self.otp("upgrade", *words, python=python)
        assert done.returncode == 1, done.stdout + done.stderr
        assert "nothing was changed" in done.stderr
        assert {path: row["pid"] for path, row in self.rows().items()} == before
        return done.stderr

    def link(self, release: str) -> None:
        (self.folder / "current").unlink(missing_ok=True)
        (self.folder / "current").symlink_to(release)

    def install(self, name: str, version: str) -> str:
        """Puts a copy of otp into the environment `name`, and returns its Python."""
        prefix = self.base / name
        site = Path(sysconfig.get_path("purelib", "venv", {"base": str(prefix)}))
        if not prefix.exists():
            venv.create(prefix, symlinks=True)
            (site / "libraries.pth").write_text(sysconfig.get_path("purelib"))
            shutil.copytree(ROOT / "otp", site / "otp")
        self.edit(name, "__init__.py", r'(?m)^__version__ = ".*"', f'__version__ = "{version}"')
        return str(prefix / "bin/python")

    def edit(self, name: str, file: str, pattern: str, replacement: str) -> None:
        """Changes a file of the otp in the environment `name`."""
        (path,) = (self.base / name).glob(f"lib/*/site-packages/otp/{file}")
        text, count = re.subn(pattern, replacement, path.read_text("utf-8"))
        assert count == 1
        path.write_text(text, "utf-8")
        for cached in path.parent.glob(f"__pycache__/{path.stem}.*"):
            cached.unlink()  # its source may have the same size and time
