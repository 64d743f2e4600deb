"""A small app in release folders, and its node."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import psutil

import otp
from benchmarks.deploys import COMMAND_S_MAX, ROOT
from benchmarks.support.programs import PYTHON

APP: Final = """
import time
import otp

time.sleep({import_s})

class Model(otp.Actor):
    def version(self):
        return {version}
"""
ACTOR: Final = {"id": "actor", "start": "shop:Model"}
POOL: Final = {"id": "pool", "start": "shop:Model", "pool": {"size": 2}}


class Version(otp.Request[int], frozen=True, tag="version"):
    """Calls the method without importing the app."""


class Shop:
    """A project that is deployed again and again. Only with `has_link` does it set `release`."""

    def __init__(self, folder: Path, import_s: float, has_link: bool) -> None:
        self.folder = folder
        self.run_dir = str(folder / "run")
        self._env = {**os.environ, "PYTHONPATH": str(ROOT)}
        self._import_s = import_s
        self._has_link = has_link
        self._version = 0

    def next_version(self) -> Path:
        self._version += 1
        folder = self.folder / str(self._version) if self._has_link else self.folder
        folder.mkdir(exist_ok=True)
        (folder / "shop.py").write_text(APP.format(import_s=self._import_s, version=self._version))
        return folder

    def command(self, *words: str) -> None:
        where = [] if words[0] == "run" else ["--run-dir", self.run_dir]
        subprocess.run(
            [*PYTHON, "otp", *words, *where],
            cwd=self.folder,
            env=self._env,
            stdout=2,  # with the logs, which are shown after a failure
            timeout=COMMAND_S_MAX,
            check=True,
        )

    def deploy(self) -> None:
        folder = self.next_version()
        self.command("deploy", *([str(folder)] if self._has_link else []))

    def connect(self) -> otp.Node:
        return otp.connect(run_dir=self.run_dir)


@contextlib.contextmanager
def running(*children: object, import_s: float = 0, has_link: bool = False) -> Iterator[Shop]:
    """Starts these children with `otp run`."""
    with tempfile.TemporaryDirectory(prefix="bench") as folder:
        shop = Shop(Path(folder), import_s, has_link)
        first = shop.next_version()
        tree = {"id": "shop", "max_restarts": 100_000, "update": {"stable_for": 0.2}}
        options = {"run_dir": shop.run_dir}
        if has_link:
            Path(folder, "current").symlink_to(first)
            options["release"] = "current"
        tree |= {"node": options, "children": children}
        Path(folder, "supervisors.yaml").write_text(json.dumps(tree))
        shop.command("run", "-d")
        try:
            yield shop
        finally:
            with shop.connect() as node:
                node.stop()


def processes(node: otp.Node) -> list[psutil.Process]:
    """The node's process and all below it."""
    top = psutil.Process(node.processes()[0].pid)
    return [top, *top.children(recursive=True)]
