"""A small tree stays small, and the map of the source stays true."""

import os
import re
import subprocess
import sys
from pathlib import Path

import otp
from docs.references.layers import band_of, layers_of

ROOT = Path(otp.__file__).parents[1]
MODULES_MAX = 331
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
ONE_ACTOR = """
import otp
from greeter import Greeter

with otp.start(otp.Supervisor("root", children=[otp.ChildSpec("greeter", Greeter)])) as node:
    assert node.ref(Greeter, "greeter").greet() == "hello"
"""
ONE_PROGRAM = """
import otp

with otp.start(otp.Supervisor("root", children=[otp.ChildSpec("nap", command=["sleep", "60"])])):
    pass
"""
ONE_PROGRAM_FILE = """
id: root
children:
  - {id: once, command: ["true"], restart: temporary, essential: true}
"""


def modules_loaded_by(folder: Path, *arguments: str) -> set[str]:
    """Runs Python, and returns the modules of `otp` that it or any of its processes imports."""
    (folder / "sitecustomize.py").write_text(RECORDER)
    environ = os.environ | {"PYTHONPATH": f"{folder}:{ROOT}"}

    command = [sys.executable, *arguments]
    subprocess.run(command, cwd=folder, env=environ, check=True, timeout=RUN_SECONDS_MAX)

    return set((folder / "imported").read_text().split())


def features_among(modules: set[str]) -> set[str]:
    packages = {module.split(".")[1] for module in modules - {"otp"}}
    return {package for package in packages if band_of(package) == "features"}


def features_on_map(loaded_by: str) -> set[str]:
    page = (ROOT / "docs/contributing/map.md").read_text(encoding="utf-8")
    (cell,) = re.findall(rf"^\| features \|(.*?)\| {loaded_by} \|$", page, re.MULTILINE)
    return set(re.findall(r"`(\w+)`", cell))


def test_a_tree_of_one_actor_loads_few_modules_and_only_the_features_of_every_node(tmp_path):
    (tmp_path / "greeter.py").write_text(ACTOR)

    imported = modules_loaded_by(tmp_path, "-c", ONE_ACTOR)

    assert {"otp.node.wiring", "otp.mailroom.router", "otp.actor.blocking_loop"} <= imported
    assert len(imported) <= MODULES_MAX, "see docs/contributing/map.md"
    assert features_among(imported) == features_on_map("every node, in part")


def test_a_tree_of_one_program_loads_only_the_features_of_every_node(tmp_path):
    features = features_among(modules_loaded_by(tmp_path, "-c", ONE_PROGRAM))

    assert features.isdisjoint({"replication", "copies", "durable"})
    assert features == features_on_map("every node, in part")


def test_otp_run_adds_only_the_features_that_the_map_names(tmp_path):
    (tmp_path / "tree.yaml").write_text(ONE_PROGRAM_FILE)
    command = ["-m", "otp", "run", "tree.yaml", "--name", f"border-{os.getpid()}"]

    features = features_among(modules_loaded_by(tmp_path, *command))

    assert features.isdisjoint({"replication", "copies", "durable"})
    added = features - features_on_map("every node, in part")
    assert added == features_on_map("every node of `otp run`")


def test_the_map_has_each_package_inside_client_and_core():
    page = (ROOT / "docs/contributing/map.md").read_text(encoding="utf-8")
    files = [*ROOT.glob("otp/client/*/__init__.py"), *ROOT.glob("otp/core/*/__init__.py")]

    on_page = set(re.findall(r"^\| `((?:client|core)/\w+)/` \|", page, re.MULTILINE))

    assert on_page == {file.parent.relative_to(ROOT / "otp").as_posix() for file in files}


def test_the_map_has_the_bands_of_the_import_contract():
    page = (ROOT / "docs/contributing/map.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\| (kernel|features|tools) \|(.*?)\|", page, re.MULTILINE)

    on_page = {name: band for band, cell in rows for name in re.findall(r"`(\w+)`", cell)}

    assert on_page == {name: band_of(name) for row in layers_of("otp") for name in row}
