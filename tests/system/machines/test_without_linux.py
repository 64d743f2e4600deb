"""Outside Linux, all that needs no node works, and the rest says in one line that it cannot."""

import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from ballot.files.tables import questions
from otp.core.system import extras
from tests.ballot.cli.test_verify import export, write
from tests.ballot.files.sheets.test_workbooks import write_xlsx

SECONDS_MAX = 100


@pytest.fixture(params=[pytest.param("macos", marks=pytest.mark.long), "windows"])
def system(request):
    return request.param


@pytest.fixture
def python(system, tmp_path):
    """Runs a Python of the other system, checks its exit code, and returns its output."""
    shutil.copy(Path(__file__).with_name("other_systems.py"), tmp_path / "sitecustomize.py")
    path = f"{tmp_path}:{Path(__file__).parents[3]}"
    environ = {**os.environ, "PYTHONPATH": path, "PRETENDED_SYSTEM": system}

    def run(*words, code=0):
        done = subprocess.run(
            [sys.executable, *words],
            cwd=tmp_path,
            env=environ,
            capture_output=True,
            text=True,
            timeout=SECONDS_MAX,
            check=False,
        )
        output = done.stdout + done.stderr
        assert (done.returncode, "Traceback" in output) == (code, False), output
        return output

    return run


USERS_TESTS = """
import asyncio
import socket
import pytest
import otp
import otp.testing
from otp import *

class Greeter(otp.Actor):
    def greet(self) -> str:
        return "hello"

class Account(otp.Durable):
    balance: int = 0
    def deposit(self, amount: int) -> int:
        self.balance += amount
        return self.balance

TREE = otp.Supervisor("root", [otp.ChildSpec("greeter", Greeter)])

def test_actors():
    assert Greeter().greet() == "hello"
    assert Account(balance=1).deposit(2) == 3
    otp.check(otp.Supervisor("root", [otp.ChildSpec("a", Account, durable={"dir": "data"})]))

def test_fixtures(otp_disk_path, otp_wire):
    assert otp_disk_path.is_dir()
    with socket.create_server(("127.0.0.1", 0)) as server:
        otp_wire(f"127.0.0.1:{server.getsockname()[1]}").heal()

async def start_async():
    async with otp.aio.start(TREE):
        pass

@pytest.mark.parametrize("way", [
    "otp_start(TREE)",
    "otp.start(TREE)",
    "otp.start(TREE, log='logging')",
    "otp.become(TREE)",
    "asyncio.run(start_async())",
    "otp.testing.bench(TREE)",
    "otp.Executor(1).submit(abs, 1).result()",
    "otp.Node('run').processes()",
    "otp.Node('run').ref(Greeter, 'greeter').greet()",
    "otp.Client('run/mailroom.sock').call('greeter', 1)",
    "asyncio.run(otp.AsyncClient('run/mailroom.sock').call('greeter', 1))",
])
def test_nodes(way, otp_start):
    with pytest.raises(otp.OtpError, match="^.*need Linux.*$"):
        eval(way)
"""


def test_unit_tests_pass_and_each_way_to_a_node_names_linux(python, tmp_path):
    (tmp_path / "test_user.py").write_text(USERS_TESTS)
    options = ("--disable-plugin-autoload", "-p", "otp.testing", "--basetemp=temp", "--tb=short")
    assert "13 passed" in python("-m", "pytest", *options, "test_user.py")


@pytest.mark.long
def test_a_tree_for_linux_can_be_checked(python, tmp_path):
    (tmp_path / "web.env").write_text("PORT=1\n")
    fields = "env_file: web.env, stop_signal: SIGPWR, reload_signal: SIGHUP, user: '1234'"
    tree = f"id: root\nchildren: [{{id: web, command: [sleep, '1'], {fields}}}]"
    (tmp_path / "tree.yaml").write_text(tree)
    assert "ok: 1 child" in python("-m", "otp", "check", "tree.yaml")


@pytest.mark.long
def test_ballots_can_be_counted_and_verified(python, tmp_path):
    (tmp_path / "votes.blt").write_text('2 1\n1 1 0\n4 2 1 0\n0\n"Ann"\n"Ben"\n"Chair"\n')
    assert "Ben" in python("-m", "ballot", "count", "votes.blt")
    rows = [["Rank 1", "Rank 2"], ["Ann", "Ben"], ["Ben", "Ann"], ["Ann", "Ben"]]
    write_xlsx(tmp_path / "votes.xlsx", Ballots=rows)
    assert "Ann won" in python("-m", "ballot", "count", "votes.xlsx")
    files = export(tmp_path)
    assert "a wins" in python("-m", "ballot", "verify", write(tmp_path, files))
    files["ballots.jsonl"] = files["ballots.jsonl"].replace(b'"a"', b'"c"')
    python("-m", "ballot", "verify", write(tmp_path, files), code=1)


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    [
        "otp run tree.yaml",
        "otp ps",
        "otp durable",
        "otp durable --run-dir run",
        "ballot demo",
        "ballot status",
        "ballot serve --dir votes",
        "ballot backup file --dir votes",
    ],
)
def test_a_command_that_needs_a_node_names_linux(python, tmp_path, command):
    (line,) = python("-m", *command.split(), code=1).splitlines()
    assert "Linux" in line
    assert not (tmp_path / "votes").exists()


@pytest.mark.long
@pytest.mark.parametrize("system", ["windows"])
def test_following_an_election_on_windows_names_linux(python):
    with socket.create_server(("127.0.0.1", 0)) as site:
        page = f"http://127.0.0.1:{site.getsockname()[1]}/elections/lake/board"
        assert "needs Linux" in python("-m", "ballot", "follow", page, "--folder", "a", code=1)


ALL_HELP = """
from ballot.cli import command_line
from otp.cli import main

for module in (main, command_line):
    for words in [[], *([name] for name in module.COMMANDS)]:
        try:
            assert module.main([*words, "--help"]) == 1
        except SystemExit as end:
            assert end.code == 0
"""


@pytest.mark.long
def test_each_command_has_help_unless_it_needs_posix(python, system):
    output = python("-c", ALL_HELP)
    assert all(f"usage: {name}" in output for name in ("otp check", "otp run", "ballot verify"))
    assert system == "windows" or "use a Linux container" not in output


ALL_MODULES = """
import importlib, pkgutil
import ballot, otp

for package in (otp, ballot):
    for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
        if not module.name.endswith("__main__"):
            print(importlib.import_module(module.name).__name__)
"""


@pytest.mark.long
@pytest.mark.parametrize("system", ["macos"])
def test_no_module_needs_linux_to_be_imported(python):
    assert "otp.mailroom.network.peers" in python("-c", ALL_MODULES)


BUG = """
from ballot.cli import count, main
count.run = lambda arguments: 1 / 0
try:
    main(["count", "votes.csv"])
except ZeroDivisionError:
    print("raised")
"""


@pytest.mark.long
def test_an_unexpected_error_is_not_hidden_by_another(python):
    assert python("-c", BUG) == "raised\n"


@pytest.mark.parametrize("for_shell", [extras.for_shell, questions.for_shell])
@pytest.mark.parametrize(
    ("word", "quoted"),
    [
        (r"votes\answers.csv", r"votes\answers.csv"),
        ("ignore=Judge 4", '"ignore=Judge 4"'),
        ("words=YES>NO", '"words=YES>NO"'),
        ('say "a&b"', '"say ""a&b"""'),
        ("our votes\\", '"our votes\\\\"'),
        ("", '""'),
    ],
)
def test_advice_on_windows_is_quoted_for_cmd_exe(monkeypatch, for_shell, word, quoted):
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", "win32")
        line = for_shell(["ballot", word])
    assert line == f"ballot {quoted}"
