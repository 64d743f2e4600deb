"""A node finds otp and its libraries as its program does, however they were installed."""

from __future__ import annotations

import os
import site
import subprocess
import sys
import sysconfig
import tomllib
import venv
from pathlib import Path

import pytest
from packaging.requirements import Requirement

import otp
from otp.core.imports import python_path

STANDARD = os.path.dirname(os.__file__)
LIBRARIES = sysconfig.get_path("purelib")
WORKER = """
import os, subprocess, otp
class Reader(otp.Actor):
    def read(self):
        import threadpoolctl
        shell = subprocess.check_output(["sh", "-c", "echo $PYTHONPATH"], text=True).strip()
        return threadpoolctl.__file__, shell
"""
PROGRAM = """
import os, otp, threadpoolctl, worker
children = [otp.ChildSpec("a", worker.Reader), otp.ChildSpec("b", worker.Reader, fork=False)]
with otp.start(otp.Supervisor("root", children), preload=["worker"]) as node:
    for name in "ab":
        seen = node.ref(worker.Reader, name, timeout=60).read()
        assert tuple(seen) == (threadpoolctl.__file__, os.environ["PYTHONPATH"]), seen
"""


@pytest.fixture
def wheel_in(monkeypatch):
    def install(folder, path):
        monkeypatch.setattr(python_path, "_HOME", folder)
        monkeypatch.setattr(sys, "path", path)
        monkeypatch.setattr(site, "getsitepackages", lambda: ["/venv/site-packages"])

    return install


def test_the_interpreters_own_packages_are_not_added(wheel_in):
    wheel_in("/venv/site-packages", ["/project", "/own", STANDARD, "/venv/site-packages"])
    assert python_path.for_node(["/own"]) == ["/own"]


def test_other_packages_follow_the_standard_library(wheel_in):
    libraries = ["/user/site-packages", "/venv/site-packages"]
    wheel_in(libraries[0], ["/project", "/own", STANDARD, *libraries])
    assert python_path.for_node(["/own"]) == ["/own", STANDARD, *libraries]


def test_another_otp_does_not_replace_that_of_the_program(wheel_in, tmp_path):
    (tmp_path / "otp.py").touch()
    path = [STANDARD, "/venv/site-packages"]
    wheel_in(path[1], path)
    assert python_path.for_node([str(tmp_path)]) == [*path, str(tmp_path)]


def test_every_dependency_is_known():
    file = Path(__file__).parents[3] / "deploy/otp-only/pyproject.toml"
    names = {
        Requirement(line).name
        for line in tomllib.loads(file.read_text())["project"]["dependencies"]
    }
    assert names - {"pyyaml"} <= python_path.LIBRARIES


@pytest.mark.long
@pytest.mark.parametrize("layout", ["venv", "target", "pex"])
def test_beside_old_backports(tmp_path, layout):
    venv.create(tmp_path / "venv", symlinks=True)
    (home,) = tmp_path.glob("venv/lib/*/site-packages")
    added = []
    if layout != "venv":
        home = tmp_path / "packages"
        added.append(str(home))
    for name in python_path.LIBRARIES:
        folder = tmp_path / name if layout == "pex" else home
        folder.mkdir(exist_ok=True)
        added += [str(folder)] * (layout == "pex")
        for found in Path(LIBRARIES).glob(f"{name}*"):
            if found.stem == name:
                (folder / found.name).symlink_to(found)
    home.mkdir(exist_ok=True)
    (home / "otp").symlink_to(otp.__path__[0])
    for name in ("enum", "pathlib", "typing", "uuid"):
        (home / f"{name}.py").write_text("raise ImportError('a backport for Python 2')")
    (own := tmp_path / "own").mkdir()
    (own / "threadpoolctl.py").symlink_to(f"{LIBRARIES}/threadpoolctl.py")
    (own / "worker.py").write_text(WORKER)
    command = [tmp_path / "venv/bin/python", "-Pc", f"import sys; sys.path += {added}\n{PROGRAM}"]
    subprocess.run(command, env=os.environ | {"PYTHONPATH": str(own)}, check=True, timeout=100)
