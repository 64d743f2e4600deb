"""Goes back past a migration of the real Alembic, with and without the recipe in the guide."""

from __future__ import annotations

import re
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest
import yaml

from tests.support.ports import free_ports
from tests.system.releases.test_going_back import state_file
from tests.system.releases.test_guide import GUIDE, blocks, release_tree

pytestmark = pytest.mark.long

APP = "def app(environ, start):\n    start('200 OK', [])\n    return []\n"


def release(project, name, revisions):
    """Writes a release with the files of `alembic init`, and a chain of these revisions."""
    folder = project.folder / "releases" / name
    folder.mkdir(parents=True)
    (folder / ".venv").symlink_to(sys.prefix)
    (folder / "shop.py").write_text(APP)
    (folder / "migrate.py").write_text(*blocks("Go back", "python"))
    subprocess.run([sys.executable, "-m", "alembic", "-q", "init", "db"], cwd=folder, check=True)
    settings = folder / "alembic.ini"
    url = f"sqlite:///{project.folder}/shop.db"
    settings.write_text(settings.read_text().replace("driver://user:pass@localhost/dbname", url))
    for previous, revision in zip((None, *revisions), revisions, strict=False):
        (folder / f"db/versions/{revision}.py").write_text(
            f"from alembic import op\nrevision = {revision!r}\ndown_revision = {previous!r}\n"
            f"def upgrade(): op.execute('create table {revision} (id int)')\n"
        )
    return folder


@pytest.mark.parametrize("forgets", [False, True])
@pytest.mark.sampled(2)
def test_the_guides_tree_boots_after_a_rollback_past_a_migration(project, forgets):
    release(project, "1", "a")
    (project.folder / "current").symlink_to("releases/1")
    tree = release_tree(free_ports(1)[0])
    migrate, web, _worker = tree["children"]
    migrate["command"] = [".venv/bin/python", "-m", "alembic", "upgrade", "head"]
    if forgets:
        migrate |= yaml.safe_load(re.search(r"`(command: .*migrate.py\])`", GUIDE)[1])
    web["command"][-1] = "shop:app"
    tree |= {"children": [migrate, web], "update": {"stable_for": 0}}
    (project.folder / ".env").write_text(f"HOME={project.folder}")  # for gunicorn's control socket
    (project.folder / "supervisors.yaml").write_text(yaml.safe_dump(tree))
    node = project.run()

    node.deploy(release(project, "2", "ab"))
    assert "is skipped" in node.rollback().notes[0]
    project.stop()
    if forgets:
        state_file(project).unlink()
    status = project.run().status()
    assert status.ok
    assert bool(status.notes) is not forgets

    # A release that has lost the revision must not pass for an old one.
    assert "shop/migrate failed" in project.deploy(release(project, "3", "ac")).problem
    with closing(sqlite3.connect(project.folder / "shop.db")) as database:
        assert database.execute("select * from alembic_version").fetchall() == [("b",)]
