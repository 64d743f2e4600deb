"""Workers import what their program has imported from a folder that has left `sys.path`."""

from __future__ import annotations

import importlib
import pickle
import subprocess
import sys

import pytest

from otp.core import pickling
from otp.core.imports import outside_modules
from otp.core.protocol.frames import Place

JOBS = """
import importlib, otp
def can_import(name):
    try:
        return importlib.import_module(name).__name__ == name
    except ImportError:
        return False
class Importer(otp.Actor):
    def can_import(self, name):
        return can_import(name)
"""
PROGRAM = """
import sys, otp
sys.path += ["gone", "stays"]
import jobs, package, space.early
sys.path.remove("gone")
names = ["package.later", "space.early", "space.later", "space.other", "neighbour"]
right = [True, True, True, True, False]
with otp.Executor(1) as executor:
    assert list(executor.map(jobs.can_import, names)) == right
    sys.path.append("gone")
    import neighbour
    sys.path.remove("gone")
    assert "PYTHONPATH" in str(executor.submit(neighbour.f).exception())
del sys.modules["neighbour"]
children = [
    otp.ChildSpec("forked", jobs.Importer),
    otp.ChildSpec("fresh", "jobs:Importer", fork=False),
    otp.task_supervisor("tasks"),
]
with otp.start(otp.Supervisor("root", children), preload=["package"]) as node:
    for child in ("forked", "fresh"):
        assert [*map(node.ref(jobs.Importer, child, timeout=60).can_import, names)] == right
    assert node.start_task(jobs.can_import, "space.later").result()
"""
TEST = """
import otp
def square(n):
    return n * n
def test_it():
    with otp.Executor(1) as executor:
        assert executor.submit(square, 3).result() == 9
"""


def write(folder, files):
    for name, source in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(source)


@pytest.fixture
def imported(tmp_path, monkeypatch):
    """The file of the module `stray`, whose folder has left the path."""
    write(tmp_path, {"gone/stray.py": ""})
    with monkeypatch.context() as patch:
        patch.syspath_prepend(tmp_path / "gone")
        importlib.import_module("stray")
    yield tmp_path / "gone/stray.py"
    del sys.modules["stray"]


def test_only_modules_that_the_path_lacks_are_sent(imported, monkeypatch):
    places = outside_modules.of_program()
    assert places["stray"] == Place(str(imported))
    assert places.keys().isdisjoint({"os", "otp", "msgspec", "__main__"})
    monkeypatch.syspath_prepend(imported.parent)
    assert "stray" not in outside_modules.of_program()


@pytest.mark.parametrize(("folder", "is_sent"), [("site-packages", True), ("project", False)])
def test_a_namesake_on_the_path(imported, tmp_path, monkeypatch, folder, is_sent):
    write(tmp_path, {f"{folder}/stray.py": ""})
    monkeypatch.syspath_prepend(tmp_path / folder)
    assert ("stray" in outside_modules.of_program()) == is_sent


def test_a_deleted_module_is_not_sent(imported):
    imported.unlink()
    importlib.invalidate_caches()
    assert "stray" not in outside_modules.of_program()


def test_the_error_of_a_missing_module_names_the_remedy():
    with pytest.raises(ModuleNotFoundError) as caught:
        pickling.loads(b"cnot_installed_anywhere\nf\n.")
    sent = pickle.loads(pickle.dumps(caught.value))
    assert sent.name == "not_installed_anywhere"
    assert "PYTHONPATH" in str(sent)


@pytest.mark.long
def test_executors_actors_and_tasks(tmp_path):
    empty = ["package/__init__", "package/later", "space/early", "space/later"]
    write(tmp_path / "gone", {f"{name}.py": "" for name in empty})
    write(tmp_path / "gone", {"jobs.py": JOBS, "neighbour.py": "def f(): pass"})
    write(tmp_path, {"stays/space/other.py": ""})
    subprocess.run([sys.executable, "-c", PROGRAM], cwd=tmp_path, check=True, timeout=100)


@pytest.mark.long
def test_pytest_with_the_import_mode_importlib(tmp_path):
    files = ("test_top.py", "checks/unit/test_deep.py", "package/test_inner.py")
    write(tmp_path, dict.fromkeys(files, TEST) | {"package/__init__.py": "", "pytest.ini": ""})
    command = [sys.executable, "-P", "-m", "pytest", "--import-mode=importlib"]
    subprocess.run(command, cwd=tmp_path, check=True, timeout=100)
