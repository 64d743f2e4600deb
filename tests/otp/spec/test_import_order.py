"""Checks import in the node's order, and leave the side effects of `preload` to the node."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from multiprocessing import Pipe
from pathlib import Path

import pytest

import otp
from otp.core.system.linux import running_name
from otp.spec import check_process, encode, facts, import_order
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX, environ, otp_command, run_otp

TREE = """
id: root
node: {preload: [spa_port, spa_boot], setup: "spa_setup:setup"}
children:
  - {id: desk, start: "spa_desk:Desk", ready: {call: has_port}}
"""
STEP = "import os, sys\nwith open('steps', 'a') as file: print(__name__, file=file)\n"
NEEDS_BOOT = "import sys\nassert 'spa_boot' in sys.modules\n"
BINDS = """
import socket
listener = socket.socket(socket.AF_UNIX)
listener.bind(f"\\0spa{os.stat('.').st_ino}")
listener.listen()
"""
HELPER = """
import pathlib, subprocess, threading
helper = subprocess.Popen(["sleep", "600"], start_new_session=True)
threading.Thread(target=threading.Event().wait).start()
pathlib.Path("new").write_text(f"{os.getpid()} {helper.pid}")
os.rename("new", "pids")
"""
DESK = """
import otp
class Ping(otp.Request[int], frozen=True): ...
class Desk(otp.Actor):
    def __init__(self, replica=0, ping: Ping = Ping()): ...
    def has_port(self): return "spa_port" in sys.modules
    async def book(self, guest): ...
class Bill(otp.Durable):
    total: int = 0
class Odd(otp.Durable):
    def __init__(self): ...
def sweep(room): ...
"""


def write(**sources):
    for name, source in sources.items():
        Path(f"spa_{name}.py").write_text(STEP + source)


def steps():
    return Path("steps").read_text().replace("spa_", "").split()


def survivors():
    return [pid for pid in Path("pids").read_text().split() if running_name(int(pid))]


def problems(text=TREE):
    with pytest.raises(otp.SpecError) as caught:
        otp.loads(text)
    return str(caught.value).splitlines()


@pytest.fixture(autouse=True)
def spa(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(facts, "_remembered", {})
    Path("tree.yaml").write_text(TREE)
    write(port="", boot="", setup="def setup(): ...", desk=NEEDS_BOOT + DESK)
    yield
    for name in [name for name in sys.modules if name.startswith("spa_")]:
        del sys.modules[name]


@pytest.mark.long
def test_one_other_process_imports_for_loading_checking_and_encoding():
    write(port=HELPER + "import atexit; atexit.register(os.mkdir, 'cleaned')")
    tree = otp.loads(TREE)
    otp.check(tree)
    assert encode.tree(tree).children[0].kind == "server"
    assert steps()[steps().index("port") :] == ["port", "boot", "setup", "desk"]
    assert not {"spa_port", "spa_boot", "spa_desk"} & sys.modules.keys()
    assert survivors() == []
    assert Path("cleaned").exists()


def test_problems_outside_the_code_import_no_preload():
    write(desk=DESK)
    assert len(problems(TREE + "  - {id: b, command: [b], env_file: none, nice: x}")) == 2
    assert steps() == ["setup", "desk"]


@pytest.mark.long
def test_both_processes_find_the_same_problems_and_the_same_tree():
    good = f"""{TREE}
  - {{id: a, start: "spa_desk:Desk", pool: {{size: 2, hash_by: guest}}}}
  - {{id: b, start: "spa_desk:Desk", liveness: {{call: "spa_desk:Ping"}}}}
  - {{id: c, start: "spa_desk:Bill", durable: {{dir: c}}}}
  - {{id: d, start: "spa_desk:sweep", args: {{room: 1}}}}
"""
    bad = good
    for right, wrong in ("guest", "gest"), ("Bill", "Odd"), ("room", "rom"):
        bad = bad.replace(right, wrong)
    bad = bad.replace("has_port", "book").replace("Ping", "Pong")
    there = problems(bad), encode.tree(otp.loads(good))
    assert len(there[0]) == 6
    facts._remembered.clear()
    for name in ("spa_port", "spa_boot"):
        __import__(name)
    assert (problems(bad), encode.tree(otp.loads(good))) == there


@pytest.mark.long
def test_the_node_gets_the_port_of_its_preload_and_can_be_reloaded(home, tmp_path):
    write(port=BINDS)

    def run(*words):
        done = run_otp(*words, cwd=tmp_path)
        assert done.returncode == 0, done.stderr
        return done.stdout

    run("run", "-d", "tree.yaml")
    try:
        Path("tree.yaml").write_text(TREE + '  - {id: new, start: "spa_desk:Desk"}')
        run("check", "tree.yaml")
        run("reload", "tree.yaml")
        assert run("call", "new", "has_port").strip() == "true"
    finally:
        run("stop")


@pytest.mark.long
def test_the_options_of_start_apply_to_its_check(otp_start):
    write(port=BINDS, boot="os.environ['SPA_SETTINGS']")
    tree = otp.Supervisor("root", [otp.ChildSpec("desk", "spa_desk:Desk")])
    otp_start(tree, preload=["spa_port", "spa_boot"], environ=os.environ | {"SPA_SETTINGS": "a"})
    assert steps().count("port") == 2  # a worker would repeat an import that had failed


@pytest.mark.long
def test_the_command_finds_a_problem_that_only_the_nodes_order_has(tmp_path):
    write(boot="print('hello', flush=True)", desk="assert 'spa_boot' not in sys.modules" + DESK)
    done = run_otp("check", "tree.yaml", "--json", cwd=tmp_path)
    (problem,) = json.loads(done.stdout)["problems"]
    assert "AssertionError" in problem["message"]
    assert steps() == ["port", "boot", "setup", "desk"]


@pytest.mark.long
def test_preload_may_extend_the_path_and_change_a_signature():
    Path("more").mkdir()
    Path("spa_boot.py").rename("more/spa_boot.py")
    write(
        port="sys.path.append('more')",
        desk=DESK + "if 'spa_boot' not in sys.modules: Desk.__init__ = lambda self, needed: None",
    )
    otp.loads(TREE)


@pytest.mark.long
@pytest.mark.parametrize(
    ("source", "cause"), [("1 / 0", "ZeroDivisionError"), ("os._exit(3)", "crashed or exited")]
)
def test_a_broken_preload_is_a_problem(source, cause, tmp_path):
    write(boot=source)
    first, second = problems()
    assert "spa_boot" in first and cause in first
    assert "spa_desk" in second
    write(desk=DESK)
    otp.loads(TREE)
    done = run_otp("check", "tree.yaml", cwd=tmp_path)
    assert done.returncode == 2
    assert cause in done.stderr


@pytest.mark.long
def test_an_import_that_hangs_times_out(monkeypatch):
    write(boot="import signal; signal.pause()")
    monkeypatch.setattr(import_order, "IMPORT_SECONDS_MAX", 0.5)
    assert "within 0.5 s" in problems()[0]


@pytest.mark.long
def test_nothing_outlives_a_check_that_is_killed():
    write(port=HELPER + "threading.Event().wait()")
    with subprocess.Popen(otp_command("check", "tree.yaml"), env=environ()) as command:
        try:
            eventually(Path("pids").exists, within=SECONDS_MAX)
            assert len(survivors()) == 2
        finally:
            command.kill()
    eventually(lambda: not survivors(), within=SECONDS_MAX)


def test_a_job_extends_its_limit_but_not_beyond_the_timeout_of_the_caller():
    ours, theirs = Pipe()
    with ours, theirs, pytest.MonkeyPatch.context() as patch:
        patch.setattr(check_process, "_program", theirs)
        check_process.extend_limit(600)
        with pytest.raises(check_process.NoAnswer, match=r"within 0\.01 s.*raise the timeout"):
            check_process._exchange(ours, int, check_process.Setting(()), 0, 0.01)
