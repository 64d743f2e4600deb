"""Without a deploy, every kind of worker keeps the code that its node started with."""

from __future__ import annotations

import os
import shutil
import signal
import tempfile
from pathlib import Path

import psutil
import pytest

import otp
from otp.core.node_files import run_marker
from otp.testing import eventually
from tests.system.help import PATIENCE_SECONDS, row
from tests.system.releases.projects import Project

pytestmark = pytest.mark.long

FORKED = {"id": "forked", "start": "shop:Plain"}
FRESH = {"id": "fresh", "start": "shop:Plain", "env": {"COLOUR": "red"}}
READS_ENV = "COLOUR = os.environ.get('COLOUR')\n"
PROBE = """
class Probe(Plain):
    def run(self, text):
        found = {}
        try:
            exec(text, found)
        except (ImportError, OSError) as error:
            return type(error).__name__
        return found.get("result")
"""


def crash(project: Project, path: str) -> None:
    with project.node.expect(otp.ChildStarted, f"shop/{path}"):
        project.node.kill(path)


def test_crashes_restart_the_saved_code_of_a_deleted_folder(project: Project) -> None:
    folder = project.release(1, READS_ENV)
    node = project.run(FORKED, FRESH, max_restarts=9)
    (project.folder / "current").unlink()
    project.release(2)
    shutil.rmtree(folder)
    crash(project, "forked")
    crash(project, "fresh")
    assert project.versions("forked", "fresh") == [1, 1]
    with node.expect(otp.ChildStarted, "shop/fresh"):
        os.kill(row(node, "zygote").pid, signal.SIGKILL)
    versions = eventually(
        lambda: project.versions("forked", "fresh"),
        within=PATIENCE_SECONDS,
        ignoring=(otp.Disconnected,),
    )
    assert versions == [1, 1]


def test_without_release_a_new_interpreter_rereads_until_the_first_deploy(project: Project) -> None:
    project.code(1, READS_ENV)
    project.run(FORKED, FRESH, max_restarts=9)
    project.code(22, READS_ENV)
    crash(project, "forked")
    crash(project, "fresh")
    assert project.versions("forked", "fresh") == [1, 22]
    assert not project.deploy().problem
    assert not project.rollback().problem
    assert project.versions("forked", "fresh") == [1, 1]


@pytest.mark.skipif(os.getuid() != 0, reason="only root can be somebody else")
def test_another_user_gets_only_the_sources_that_it_could_read(project: Project) -> None:
    with tempfile.TemporaryDirectory() as public:
        project.folder = Path(public)
        folder = project.release(1, PROBE)
        (folder / "vault").mkdir()
        for name in ("secret.py", "vault/keys.py"):
            (folder / name).write_text("KEY = 1")
        for path in (project.folder, *project.folder.rglob("*")):
            path.chmod(0o700 if path.name in ("secret.py", "vault") else 0o755)
        node = project.run({"id": "guest", "start": "shop:Probe", "user": "nobody"})
        project.code(2, folder="releases/1")
        guest = project.actor("guest")
        assert guest.version() == 1
        assert guest.run(text="import secret") == "PermissionError"
        assert guest.run(text="import vault.keys") == "ModuleNotFoundError"
        process = psutil.Process(row(node, "shop/guest").pid)
        held = [one.path for one in (*process.open_files(), *process.memory_maps())]
        assert not [path for path in held if run_marker.CODE in path]


DJANGO = """
import coverage, django, io
from django.conf import settings
from django.core.management import call_command
from django.db.migrations.loader import MigrationLoader

settings.configure(INSTALLED_APPS=["till"])
django.setup()
migrations = [name for _, name in MigrationLoader(None).disk_migrations]
measurement = coverage.Coverage(data_file=None, source=["till"])
measurement.start()
said = call_command("greet", stdout=io.StringIO(), skip_checks=True)
measurement.stop()
data = measurement.get_data()
result = [said, migrations, [file for file in data.measured_files() if data.lines(file)]]
"""
TILL = {
    "__init__.py": "",
    "migrations/__init__.py": "",
    "migrations/0001_first.py": "from django.db.migrations import Migration",
    "management/commands/greet.py": (
        "from django.core.management import BaseCommand\n"
        "class Command(BaseCommand):\n"
        "    def handle(self, **options): return 'hello'\n"
    ),
}


def test_django_and_coverage_find_saved_modules(project: Project) -> None:
    pytest.importorskip("django")
    pytest.importorskip("coverage")
    app = project.code(1, PROBE) / "till"
    for name, text in TILL.items():
        (app / name).parent.mkdir(parents=True, exist_ok=True)
        (app / name).write_text(text)
    project.run({"id": "probe", "start": "shop:Probe"})
    for name in ("migrations", "management"):
        shutil.rmtree(app / name)
    found = project.actor("probe").run(text=DJANGO)
    assert found == ["hello", ["0001_first"], [str(app / "management/commands/greet.py")]]
