"""A small tree stays small, and the map of the source stays true."""

import os
import re
import subprocess
import sys
from pathlib import Path

import otp
from docs.references.layers import band_of, layers_of

ROOT = Path(otp.__file__).parents[1]
MODULES_MAX = 302
"""Only modules of `otp` count, since those of the standard library vary with Python's version."""
RUN_SECONDS_MAX = 60

RECORDER = """
import os, sys

class Recorder:
    def find_spec(self, name, path=None, target=None):
        if name.partition(".")[0] == "otp":
            with open(os.path.join(os.path.dirname(__file__), "imported"), "a") as file:
                file.write(name + "\\n")

sys.meta_path.insert(0, Recorder())
"""
ACTOR = """
import otp

class Greeter(otp.Actor):
    def greet(self) -> str:
        return "hello"
"""
PROGRAM = """
import otp
from greeter import Greeter

with otp.start(otp.Supervisor("root", children=[otp.ChildSpec("greeter", Greeter)])) as node:
    assert node.ref(Greeter, "greeter").greet() == "hello"
"""


def test_a_tree_of_one_actor_imports_no_more_modules_than_its_limit(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(RECORDER)
    (tmp_path / "greeter.py").write_text(ACTOR)
    environ = os.environ | {"PYTHONPATH": f"{tmp_path}:{ROOT}"}

    command = [sys.executable, "-c", PROGRAM]
    subprocess.run(command, cwd=tmp_path, env=environ, check=True, timeout=RUN_SECONDS_MAX)

    imported = set((tmp_path / "imported").read_text().split())
    assert {"otp.node.wiring", "otp.mailroom.router", "otp.actor.blocking_loop"} <= imported
    assert len(imported) <= MODULES_MAX, 'see "Kernel, features and tools" in docs/map.md'


def test_the_map_has_the_bands_of_the_import_contract():
    page = (ROOT / "docs/map.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\| (kernel|features|tools) \|(.*?)\|", page, re.MULTILINE)

    on_page = {name: band for band, cell in rows for name in re.findall(r"`(\w+)`", cell)}

    assert on_page == {name: band_of(name) for row in layers_of("otp") for name in row}
