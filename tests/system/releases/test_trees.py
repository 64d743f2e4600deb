"""Trees are read and checked with the interpreter, path and variables of their release."""

from __future__ import annotations

import json
import os
import py_compile
import subprocess
import sys

import pytest

import otp
from otp.client.control.release_tree import read_release_tree
from otp.core import pickling
from otp.core.requests import GetDeclared
from otp.spec import facts
from otp.spec.diff import plan
from tests.system.help import PATIENCE_SECONDS, assert_gone
from tests.system.releases.environments import make_venv

pytestmark = pytest.mark.long

MODEL = {"id": "model", "start": "shop:Model"}
PYTHON = {"python": "current/.venv/bin/python"}
SIZED = "class Model(Plain):\n    def __init__(self, size): ...\n"
MONEY = "class Coin:\n    def __repr__(self):\n        return 'coin {}'\n"
PAYS = """
import money
os.environ["SHOP_KEY"]
class Model(Plain):
    def pay(self):
        return money.Coin()
"""


@pytest.fixture(autouse=True)
def app_stays_outside(monkeypatch):
    monkeypatch.setattr(facts, "_remembered", {})
    monkeypatch.delitem(sys.modules, "shop", raising=False)
    yield
    assert "shop" not in sys.modules


def otp_in(project, folder, *words, **variables):
    """Runs a command as a shell does after `cd folder`, and returns its output."""
    done = subprocess.run(
        [sys.executable, "-P", "-m", "otp", *words],
        cwd=folder,
        env={**project.env, "PWD": str(folder), **variables},
        capture_output=True,
        text=True,
        timeout=2 * PATIENCE_SECONDS,
        check=False,
    )
    if words[0] == "run" and done.returncode == 0:
        project.connect()
    assert (done.returncode, done.stderr) == (0, ""), done.stdout
    return done.stdout


def read(project, folder="", **options):
    return read_release_tree(project.node.control, str(folder), **options)


def refusal(node, folder="", **options):
    with pytest.raises(otp.OtpError) as caught:
        read_release_tree(node.control, str(folder), **options)
    text = str(caught.value)
    assert not isinstance(caught.value, otp.SpecError)
    assert text.endswith("; nothing was changed")
    assert "\n" not in text
    return text


def test_commands_need_neither_the_libraries_nor_the_shell_of_the_app(project):
    make_venv(project.release(1, PAYS), money=MONEY.format(1))
    project.tree(MODEL, node=PYTHON)
    file = str(project.folder / "supervisors.yaml")
    otp_in(project, project.folder, "run", "-d", SHOP_KEY="k")
    assert "0 to restart" in otp_in(project, "/", "diff", file)
    make_venv(project.release(2, PAYS), money=MONEY.format(2))
    assert not project.node.deploy(project.folder / "releases/2").notes
    assert "coin 2" in otp_in(project, "/", "call", "model", "pay", "--name", "shop")

    third = project.release(3, PAYS)
    assert "no interpreter" in refusal(project.node, third)
    site = make_venv(third, has_otp=False)
    assert "cannot import otp" in refusal(project.node, third)
    make_venv(third)
    assert f"'money' ({third}/shop.py" in refusal(project.node, third)
    (site / "otp.py").write_text("__version__ = '0.0.1'")
    assert "has otp 0.0.1" in refusal(project.node, third)
    (site / "old.pth").write_text("import sys; sys.version_info = (3, 9)")
    assert "is Python 3.9" in refusal(project.node, third)
    (site / "old.pth").write_text("import os; os._exit(1)")
    assert "not a working Python" in refusal(project.node, third)


def test_each_broken_release_gives_one_error(project):
    project.release(1)
    node = project.run(MODEL, {**MODEL, "id": "twin"})
    assert "no release folder" in refusal(node, project.folder / "nowhere")
    assert refusal(node, project.release(2, "def (")).count("SyntaxError") == 1
    assert "needs the argument 'size'" in refusal(node, project.release(2, SIZED))
    assert "did not finish" in refusal(node, project.release(2, "time.sleep(600)"), seconds=0.5)
    crashes = "import subprocess\npid = subprocess.Popen(['sleep', '600']).pid\n"
    crashes += "open('pid', 'w').write(str(pid))\nos._exit(1)"
    assert "while importing 'shop'" in refusal(node, project.release(2, crashes))
    assert_gone([int((project.folder / "pid").read_text())])
    project.tree(MODEL, id="other")
    assert "`otp stop`" in refusal(node, project.release(2))


def test_a_tree_inside_the_release_is_read_as_if_the_link_had_moved(project):
    idle = {"id": "idle", "command": ["sleep", "600"], "cwd": ".", "env_file": "../shared.env"}
    (project.folder / "shared.env").write_text("A=1")
    for version in (1, 2):
        folder = project.release(version, SIZED)
        node = {"name": "shop", "release": ".", "heartbeat": 20 * version}
        tree = {"id": "shop", "node": node, "children": [idle, {"include": "model.yaml"}]}
        model = {**MODEL, "args": {"size": f"${{UNIT}}{version}"}, "env_file": f"{version}.env"}
        (folder / "supervisors.yaml").write_text(json.dumps(tree))
        (folder / "model.yaml").write_text(json.dumps(model))
        (folder / f"{version}.env").write_text(f"B={version}")
    otp_in(project, project.folder / "current", "run", "-d", "--only", "model", UNIT="kg")
    assert "0 to restart" in otp_in(project, project.folder / "releases/1", "diff")
    result = read(project, folder)
    (change,) = plan(project.ask(GetDeclared()).tree, result.tree)
    assert pickling.loads(change.spec.payload)[1] == {"size": "kg2"}
    assert change.spec.env_file.path == f"{project.folder}/current/2.env"
    assert change.spec.env_file.values == {"B": "2"}
    assert [note.split()[0] for note in result.notes] == ["node.heartbeat"]
    (folder / "model.yaml").write_text("{id: model, strat: x}")
    assert refusal(project.node, folder).startswith(f"{folder}/model.yaml:1:")


TREE = """
os.environ.setdefault("SHOP_COLOUR", f"colour {VERSION}")
os.environ["PYTHONPATH"] = "plugins"
class Model(Plain):
    def colour(self):
        return os.environ["SHOP_COLOUR"]
here = os.path.dirname(__file__)
model = otp.ChildSpec("model", Model, cwd=here, env={"SEEN": os.environ["SHOP_COLOUR"]})
options = otp.NodeOptions(name="shop", release=here)
tree = otp.Supervisor("shop", children=[model], node=options, update={"stable_for": 0})
"""


def test_a_python_tree_is_imported_again_without_the_variables_of_the_first_import(project):
    project.release(1, TREE)
    otp_in(project, project.folder / "current", "run", "-d", "shop:tree")
    source = project.release(7, TREE) / "shop.py"
    py_compile.compile(str(source))
    before = source.stat()
    project.code(2, TREE, "releases/7")
    os.utime(source, ns=(before.st_atime_ns, before.st_mtime_ns))  # the bytecode looks valid
    assert not project.node.deploy(source.parent).notes
    (model,) = project.ask(GetDeclared()).tree.children
    assert (model.cwd, model.env) == (f"{project.folder}/current", {"SEEN": "colour 2"})
    assert project.actor("model").colour() == "colour 2"


def test_the_tree_of_a_program_is_checked_against_the_new_classes(project):
    def tree(**args):
        return otp.Supervisor("shop", children=[otp.ChildSpec("model", "shop:Model", args=args)])

    project.release(1)
    with otp.start(tree(), release=str(project.folder / "current")) as node:
        assert not node.reload(tree()).changes
        assert read_release_tree(node.control, str(project.release(2))).tree is None
        sized = project.release(3, SIZED)
        assert "shop/model: Model needs the argument 'size'" in refusal(node, sized)
        (model,) = read_release_tree(node.control, str(sized), tree=tree(size=3)).tree.children
        assert pickling.loads(model.payload)[1] == {"size": 3}


def test_a_worker_finds_its_module_in_its_own_folder(project):
    project.code(1, folder="app")
    project.run(MODEL, cwd="app")
    assert project.versions("model") == [1]
    assert "0 to restart" in otp_in(project, "/", "diff", f"{project.folder}/supervisors.yaml")
    (project.code(1, folder="other") / "till.py").write_text("def run(): ...")
    project.tree(MODEL, {"id": "till", "start": "till:run", "cwd": "other"}, cwd="app")
    assert "restart the node to add this folder" in project.otp("reload").stderr


def test_an_editable_install_follows_the_link(project):
    project.code(1, folder="releases/1/src")
    (project.folder / "current").symlink_to("releases/1")
    (make_venv(project.folder) / "shop.pth").write_text(f"{project.folder}/current/src")
    node = project.run(MODEL, node={"python": ".venv/bin/python"})
    assert "'size'" in refusal(node, project.code(2, SIZED, "releases/2/src").parent)


def test_diff_uses_the_path_of_the_node(project):
    project.tree(MODEL)
    otp_in(project, project.folder, "run", "-d", PYTHONPATH=str(project.code(1, folder="src")))
    assert "0 to restart" in otp_in(project, project.folder, "diff")
