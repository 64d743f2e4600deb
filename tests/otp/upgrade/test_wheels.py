"""The tree of docs/otp/run-your-programs.md moves from one wheel of otp to a very different one.

gunicorn and PostgreSQL are real. As in the guide's own test, Redis, RQ and mail are stand-ins.
pip downloads what it needs to build and install the wheels.
"""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest
import yaml

from tests.docs.recipes import SECONDS_MAX, machine, recipe
from tests.docs.test_run_your_programs import PAGE, PYTHON, create_application
from tests.otp.upgrade.visitors import SITE, under_load
from tests.otp.upgrade.wheels import LATER_VERSION, RENAMED, build_both, install, install_older
from tests.support.ports import ports_in_a_row
from tests.support.postgres import NEEDS_POSTGRES, NOBODY, PROGRAMS
from tests.system.releases.commits import commit_all

__all__ = ["machine"]  # fixtures

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("wheels"), NEEDS_POSTGRES]

WORKER = """
import sys, msgspec, otp

class Witness(otp.Actor):
    def describe(self) -> dict:
        (frames,) = [one for name, one in sys.modules.items() if "otp.core.protocol.frames" in name]
        return {
            "otp": otp.__version__,
            "python": sys.version_info.minor,
            "prefix": sys.prefix,
            "modules": [name for name in sys.modules if name.startswith("otp.")],
            "message": msgspec.to_builtins(frames.Forked(serial=1, pid=2)),
            "config": frames.NodeConfig.__struct_encode_fields__,
        }
"""
"""The zygote forks it, so it tells what the zygote runs."""


@pytest.fixture(scope="module")
def wheels(tmp_path_factory):
    return build_both(tmp_path_factory.mktemp("wheels"))


@pytest.fixture
def database():
    """The folder of a new database, and of its socket. Another user can reach it."""
    with tempfile.TemporaryDirectory(prefix="pg") as folder:
        if os.geteuid() == 0:
            os.chown(folder, NOBODY, NOBODY)
        yield folder


def postgres_in(folder):
    """Creates a database, and returns the child that serves it."""
    user = {"user": NOBODY} if os.geteuid() == 0 else {}  # the server refuses to run as root
    create = [PROGRAMS / "initdb", "--no-sync", "--auth=trust", "--username=test", "data"]
    subprocess.run(create, cwd=folder, check=True, timeout=SECONDS_MAX, **user)
    return {
        "id": "db",
        "command": [f"{PROGRAMS}/postgres", "-D", "data", "-F", "-p5432", "-h", "", "-k", folder],
        "cwd": folder,
        "ready": {"exec": [*psql(folder), "--command=SELECT"], "timeout": SECONDS_MAX},
        "stop_signal": "SIGINT",
        **user,
    }


def psql(folder):
    server = f"host={folder} port=5432 user=test dbname=postgres"
    return [f"{PROGRAMS}/psql", "-XAqt", "--set=ON_ERROR_STOP=1", server]


@contextmanager
def transaction(folder):
    """Writes before the block and after it, and then commits. Checks that both rows are stored."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(psql(folder), text=True, **pipes) as session:
        begin = "BEGIN; CREATE TABLE orders AS SELECT 'before' AS placed; SELECT 'begun';"
        print(begin, file=session.stdin, flush=True)
        assert session.stdout.readline() == "begun\n"
        yield
        session.communicate("INSERT INTO orders VALUES ('after'); COMMIT;", timeout=SECONDS_MAX)
    assert session.returncode == 0

    read = [*psql(folder), "--command=SELECT placed FROM orders ORDER BY placed"]
    assert subprocess.check_output(read, text=True, timeout=SECONDS_MAX) == "after\nbefore\n"


def follow_the_guide(machine, port, database):
    """Builds the first release, and writes the guide's tree with a database and a Python worker."""
    origin, shop = machine.folder / "origin", machine.folder / "shop"
    machine.env = {k: v for k, v in machine.env.items() if not k.startswith(("GIT_", "PIP_"))}
    machine.env |= {"HOME": str(machine.folder), "PIP_NO_INDEX": "1"}
    machine.env.pop("PYTHONPATH", None)
    machine.install("redis-server", "echo Ready to accept connections; exec sleep 1000")
    machine.install("python3", PYTHON)

    create_application(origin)
    (origin / "shop/wsgi.py").write_text(SITE)
    (origin / "witness.py").write_text(WORKER)
    commit_all(origin)
    machine.type(recipe(PAGE, "git clone").replace(" URL ", f" {origin} "))
    (shop / "deploy.sh").write_text(recipe(PAGE, "git -C repo fetch"))
    machine.type("cd shop; sh deploy.sh")

    tree = yaml.safe_load(recipe(PAGE, "release: current").replace("8000", str(port)))
    witness = {"id": "witness", "start": "witness:Witness"}
    tree["children"] = [postgres_in(database), *tree["children"], witness]
    # On a busy machine, three slow answers would restart gunicorn.
    web = next(child for child in tree["children"][-2]["children"] if child["id"] == "web")
    web["liveness"]["timeout"] = SECONDS_MAX
    (shop / "supervisors.yaml").write_text(yaml.safe_dump(tree))


def check_that_the_versions_differ(first, later):
    for module in ("otp.core.protocol.frames", "otp.zygote.child"):
        assert module in first["modules"]
        assert f"{module}_later" in later["modules"]
    assert not set(RENAMED) & set(later["modules"])
    assert first["message"]["type"] != later["message"]["type"]
    assert first["message"].keys() & later["message"].keys() == {"type"}
    assert not set(first["config"]) & set(later["config"])


@pytest.mark.parametrize("where", ["in place", "another Python"])
@pytest.mark.sampled(2)
def test_the_tree_of_the_guide_is_upgraded_under_load(where, wheels, database, machine):
    first_wheel, later_wheel = wheels
    home, port = machine.folder, ports_in_a_row(1)
    old = new = home / "old"
    if where == "another Python":
        new = home / "new"
        install_older(old, home / "sources")
    else:
        install(first_wheel, old)

    def otp(prefix, words):
        return machine.type(f"cd shop; {prefix}/bin/otp {words}")

    def pids(prefix):
        rows = json.loads(otp(prefix, "ps --json"))
        return {row["path"]: row["pid"] for row in rows if row["type"] in ("program", "node")}

    follow_the_guide(machine, port, database)
    otp(old, f"run --wait --timeout {SECONDS_MAX}")
    before = pids(old)
    first = json.loads(otp(old, "call witness describe --json"))

    with under_load(port) as visitors, transaction(database):
        install(later_wheel, new)
        if where == "another Python":  # the upgrade step for a child with another user
            tree = yaml.safe_load((file := home / "shop/supervisors.yaml").read_text())
            tree["children"][0]["inherit_env"] = True
            file.write_text(yaml.safe_dump(tree))
        otp(new, f"upgrade --timeout {SECONDS_MAX}")

    assert pids(new) == before
    assert (home / "shop/migrations").read_text() == "migrated\n"
    assert otp(new, "status --strict") == "all is well\n"
    node, *_ = [row for row in json.loads(otp(new, "ps --json")) if row["type"] == "node"]
    assert Path(psutil.Process(node["pid"]).exe()) == (new / "bin/python").resolve()

    later = json.loads(otp(new, "call witness describe --json"))
    assert later["otp"] == LATER_VERSION
    assert later["prefix"] == str(new)
    assert (later["python"] != first["python"]) == (where == "another Python")
    check_that_the_versions_differ(first, later)

    # The new version can replace a program that the old one has started.
    otp(new, "restart app/web")
    assert pids(new)["shop/app/web"] != before["shop/app/web"]
    otp(new, "stop")
    visitors.check_log(otp(new, "logs app/web --json -n 1000000"))
