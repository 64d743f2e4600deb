"""Follows docs/otp/deploy.md, and checks what its commands print."""

from __future__ import annotations

import re
import shlex
import shutil
import site
import subprocess
import sys
import urllib.request
import zipfile
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from otp.testing import eventually
from tests.docs.recipes import recipe
from tests.support.ports import ports_in_a_row
from tests.support.terminal import on_terminal
from tests.system.help import PATIENCE_SECONDS
from tests.system.releases.commits import commit_all
from tests.system.releases.projects import Project

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[3]
GUIDE = (ROOT / "docs/otp/deploy.md").read_text(encoding="utf-8")
HASH = re.compile(r"\b[0-9a-f]{7,8}\b")
SERVER = f"""#!{sys.executable} -S
import os, socket
from contextlib import suppress
if address := os.environ.get("NOTIFY_SOCKET"):
    socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", address.replace("@", "\\0"))
listener = socket.socket(fileno=3)
listener.setblocking(True)
while True:
    with listener.accept()[0] as client, open("page.html", "rb") as page, suppress(OSError):
        status = b"500" if os.path.exists("broken") else b"200"
        client.recv(1000)
        client.sendall(b"HTTP/1.0 " + status + b" -\\r\\n\\r\\n" + page.read())
"""
WORKER = "#!/bin/sh\necho Listening on default; exec sleep 1000\n"
REPORT = """
class Carts(Carts):
    def report(self):
        import library

        with open(os.path.dirname(__file__) + "/page.html") as page:
            return [self.version(), library.VERSION, int(page.read())]
"""
SSH = f"""
ssh() (cd $1; export OTP_RUNS_DIR="$OTP_RUNS_DIR/$1"; shift; "{sys.executable}" -m "$@")
"""
PYPROJECT = """
[project]
name = "shop"
version = "1"
requires-python = ">=3.15"
dependencies = ["library"]

[tool.uv.sources]
library.path = "{wheel}"
"""
SHOP = """\
import otp


class Carts(otp.Actor):
    def __init__(self):
        self.items = []

    def add(self, item: str) -> int:
        self.items.append(item)
        return len(self.items)

    def on_hand_over(self):  # old code, after its last message
        return {"items": self.items}

    def on_take_over(self, state):  # new code, before its first message
        self.items = state["items"]


class Model(otp.Actor):
    def __init__(self):
        self.settings = {"price": 10}

    def price(self) -> int:
        return self.settings["price"]
"""
IN_PLACE_TREE = """\
id: shop
node: {name: shop}
children:
  - {id: carts, start: "shop:Carts"}
  - {id: model, start: "shop:Model", pool: {size: 4}}
"""
IN_PLACE_STEPS = """\
$ otp call carts add item=tea
1
$ sed -i 's/10/12/' shop.py
$ otp deploy --dry-run
shop/carts     would be replaced
shop/model     4 would be replaced
shop would run 3fa2c1d0; nothing was changed
$ otp deploy
shop/carts     replaced, state handed over
shop/model     4 of 4 replaced
shop now runs 3fa2c1d0
$ otp call model price
12
$ otp call carts add item=milk
2
$ sed -i 's/12/{}["size"]/' shop.py
$ otp deploy
shop/carts     replaced, state handed over
error: shop/model/0 did not start: KeyError: 'size' (shop.py:21)
  │ ...
  │ KeyError: 'size'
state: everything runs 3fa2c1d0 again
next:  fix the cause, and repeat `otp deploy`
more:  `otp logs shop/model/0`
$ otp call model price
12
$ otp rollback
shop/carts     replaced, state handed over
shop/model     4 of 4 replaced
shop now runs 9b04e7a2
$ otp call model price
10
"""


def blocks(heading, language):
    section = GUIDE.partition(f"## {heading}\n")[2].partition("\n## ")[0]
    found = re.findall(rf"^```{language}\n(.*?)^```", section, re.M | re.S)
    assert found
    return found


def failed_screen(project, words):
    """Returns what a terminal shows. It keeps only the last line of a traceback."""
    command = [sys.executable, "-m", "otp", *words]
    env = project.env | {"PYTHONIOENCODING": "utf-8"}
    code, lines = on_terminal(command, 100, cwd=project.folder, env=env)
    assert code == 1, lines
    return re.sub(r"(  │ .*\n)+(?=  │ )", "  │ ...\n", "".join(f"{line}\n" for line in lines))


def type_commands(project, transcript):
    for step in re.split(r"^\$ ", transcript, flags=re.M)[1:]:
        command, _, shown = step.partition("\n")
        program, *words = shlex.split(command)
        if "\nerror: " in shown:
            printed = failed_screen(project, words)
        elif program == "otp":
            done = project.otp(*words)
            assert done.returncode == 0, done.stderr
            printed = done.stdout + done.stderr
        else:
            printed = shell(project, command)
        assert HASH.sub("HASH", printed) == HASH.sub("HASH", shown), command


def test_deploy_in_place(project):
    (project.folder / "shop.py").write_text(SHOP)
    (project.folder / "supervisors.yaml").write_text(IN_PLACE_TREE)
    node = project.run()
    type_commands(project, IN_PLACE_STEPS)
    assert [warning.kind for warning in node.status().warnings] == ["undeployed_code"]


def shell(project, command):
    return subprocess.check_output(
        ["sh", "-ec", command],
        cwd=project.folder,
        env=project.env,
        text=True,
        timeout=4 * PATIENCE_SECONDS,
    )


def publish(project, version):
    """Commits a version of the app to `origin`, with a new version of its only dependency.

    That wheel has stand-ins for gunicorn and RQ, and a path to otp, so uv needs no index.
    """
    origin = project.code(version, REPORT, folder="origin")
    name = f"library-{version}"
    wheel = f"{name}-py3-none-any.whl"
    files = {
        "library.py": f"VERSION = {version}",
        "ours.pth": "\n".join([str(ROOT), *site.getsitepackages()]),
        f"{name}.data/scripts/gunicorn": SERVER,
        f"{name}.data/scripts/rq": WORKER,
        f"{name}.dist-info/METADATA": f"Metadata-Version: 2.1\nName: library\nVersion: {version}",
        f"{name}.dist-info/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any",
    }
    with zipfile.ZipFile(origin / wheel, "w") as archive:
        for path, text in files.items():
            archive.writestr(path, text)
        archive.writestr(f"{name}.dist-info/RECORD", "".join(f"{path},,\n" for path in files))
    (origin / "pyproject.toml").write_text(PYPROJECT.format(wheel=wheel))
    (origin / "page.html").write_text(str(version))
    (origin / "manage.py").write_text(f"open('../../migrations', 'a').write('{version} ')")
    shell(project, "uv lock -q --project origin")
    commit_all(origin)


def release_tree(port):
    """Returns the group `app` of "Run your programs", on which this guide builds, as a root."""
    text = recipe("run-your-programs.md", "release: current").replace("8000", str(port))
    tree = yaml.safe_load(text)
    del tree["node"]["alerts"]
    _redis, app = tree.pop("children")
    return app | tree


def page(port):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://127.0.0.1:{port}/", timeout=PATIENCE_SECONDS) as response:
        return int(response.read())


def test_a_release_that_answers_500_is_undone(project):
    """The child `web` is as in the guide, with its times. Only gunicorn is a stand-in."""
    port = ports_in_a_row(1)
    tree = release_tree(port)
    (web,) = (child for child in tree.pop("children") if child["id"] == "web")
    (project.folder / ".env").touch()
    for version in (41, 42):
        folder = project.release(version)
        (folder / "page.html").write_text(str(version))
        (folder / ".venv/bin").mkdir(parents=True)
        (folder / ".venv/bin/gunicorn").write_text(SERVER)
        (folder / ".venv/bin/gunicorn").chmod(0o755)
    (folder / "broken").touch()
    project.run(web, **tree)

    done = project.otp("deploy", "releases/42")
    assert done.returncode == 1 and "HTTP status 500" in done.stderr
    assert (project.folder / "current").resolve().name == "41"
    assert page(port) == 41
    assert "`otp deploy` without a folder" in project.otp("status").stdout
    assert project.otp("deploy").returncode == 0
    eventually(lambda: not project.node.status().warnings)


def test_release_folders_with_git_and_uv(project):
    path = f"{Path(sys.executable).parent}:{project.env['PATH']}"
    if not (shutil.which("git") and shutil.which("uv", path=path)):
        pytest.skip("needs git and uv")
    project.env = {
        **{
            name: text for name, text in project.env.items() if not name.startswith(("UV_", "GIT_"))
        },
        "PATH": path,
        "UV_OFFLINE": "1",
        "UV_PYTHON": sys.executable,
        "UV_CACHE_DIR": str(project.folder / "cache"),
    }
    port = ports_in_a_row(1)
    tree = release_tree(port)
    actors = yaml.safe_load(*blocks("Use release folders", "yaml"))
    tree["children"] += actors.pop("children")
    tree |= actors | {"update": {"stable_for": 0}}
    (project.folder / "supervisors.yaml").write_text(yaml.safe_dump(tree))
    (with_uv,) = re.findall(r"`(uv sync .*)`", GUIDE)
    script = recipe("run-your-programs.md", "git -C repo fetch")
    (project.folder / "deploy.sh").write_text(re.sub(r".*pip install.*", with_uv, script))
    (project.folder / ".env").touch()

    def versions():
        return {page(port), *project.actor("carts").report()}

    publish(project, 41)
    shell(project, "git clone -q origin repo; sh deploy.sh")
    project.run()
    assert versions() == {41}

    publish(project, 42)
    assert "replaced, state handed over" in shell(project, "sh deploy.sh")
    assert versions() == {42}
    assert "already runs" in shell(project, "sh deploy.sh")

    shell(project, "otp rollback; otp status --strict")
    assert versions() == {41}
    assert (project.folder / "migrations").read_text() == "41 42 "


def test_three_nodes(project):
    """Each machine is a folder, and `ssh` is a shell function."""
    with ExitStack() as stack:
        machines = {}
        for name in "abc":
            machine = Project(project.folder / name, f"{project.env['OTP_RUNS_DIR']}/{name}")
            stack.callback(machine.stop)
            machine.release(41)
            machine.release(42)
            machine.run({"id": "carts", "start": "shop:Carts"}, node={"name": name})
            machines[name] = machine
        (script,) = blocks("Deploy three nodes", "sh")
        shell(project, SSH + script.replace("/srv/shop/", ""))
        assert [machine.versions("carts") for machine in machines.values()] == [[42]] * 3

        for machine in machines.values():
            machine.release(43)
        (machines["b"].folder / "releases/43/shop.py").write_text("import no_such_module")
        with pytest.raises(subprocess.CalledProcessError):
            shell(project, SSH + script.replace("/srv/shop/releases/42", "releases/43"))
        assert [machine.versions("carts") for machine in machines.values()] == [[43], [42], [42]]
        assert machines["a"].otp("rollback").returncode == 0
        assert machines["a"].versions("carts") == [42]
