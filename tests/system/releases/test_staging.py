"""Two copies of one project, with the same tree file and a release link each."""

import argparse
import asyncio
import inspect
import json
import os
import pickle
import shutil
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

import otp
import otp.aio
from otp.cli.main import main, parser
from tests.otp.cli.top.test_command import Terminal
from tests.support.errors import raises
from tests.system.releases.projects import Project

WEB = {"id": "web", "command": ["sleep", "999"], "cwd": "current"}
REFUSAL = "so nothing was changed"
NOTE = "using node shop (from "
HARMLESS_CHANGE = ["signal", "web", "CONT"]

pytestmark = pytest.mark.xdist_group("staging")


@pytest.fixture(scope="module")
def production(tmp_path_factory):
    with tempfile.TemporaryDirectory() as runs:
        project = Project(tmp_path_factory.mktemp("production"), runs)
        project.release(1)
        project.run(WEB, options=("supervisors.yaml",))  # with FILE, as a service is
        yield project
        project.stop()


@pytest.fixture
def staging(production, tmp_path, monkeypatch):
    """The test works in this copy, whose node is down. Production's processes must survive it."""
    project = Project(tmp_path / "staging", production.env["OTP_RUNS_DIR"])
    project.release(1)
    project.tree(WEB)
    monkeypatch.setenv("OTP_RUNS_DIR", project.env["OTP_RUNS_DIR"])
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.chdir(project.folder)

    before = pids(production)
    yield project
    project.stop()
    assert pids(production) == before


def pids(project):
    return {row.path: row.pid for row in project.node.processes() if row.path.startswith("shop/")}


def is_refused(capsys, *words):
    code = main([*map(str, words)])
    error = capsys.readouterr().err
    assert (code == 1) == (REFUSAL in error), error
    return code == 1


# ---------------------------------------------------------------- commands

MAY_READ = {
    *("status", "tree", "logs", "ps", "jobs", "top", "events", "diff", "stack", "wait", "durable"),
    *("--keys", "--timers", "--overdue", "--failed", "--check", "--backup"),
}
"""Any other command that looks for a node must be refused, also one that is added later."""


def required_words(command):
    """Makes up the arguments without which the parser would not let a command run."""
    words = []
    for action in command._actions:
        if action.required and action.nargs != "*":
            special = {
                "file": "supervisors.yaml",
                "signal": "KILL",
                "count": "2",
                "to": "./web.sock",
            }
            value = next(iter(action.choices or ()), special.get(action.dest, "web"))
            words += [*action.option_strings[:1], value]
    return words


def uses_of(name, command):
    """Yields a label and the words for a command, and for each of its actions."""
    yield name, [name, *required_words(command)]
    if name == "jobs":
        yield "--dismiss", [name, "--dismiss", "web"]
    if name == "durable":
        for action in command._mutually_exclusive_groups[0]._group_actions:
            [option] = action.option_strings
            path = [] if option in ("--backup", "--restore", "--export") else ["web"]
            yield option, [name, *path, option, *([] if action.nargs == 0 else ["shop:Plain"])]


@pytest.mark.long
def test_no_command_changes_production(staging, production):
    [commands] = [one for one in parser()._actions if isinstance(one, argparse._SubParsersAction)]
    extra = {"exec": ["--", "true"], "install-service": ["--print"], "bench": ["--kills", "1"]}
    refused = set()

    for name, command in commands.choices.items():
        for label, words in uses_of(name, command):
            done = staging.otp(*words, *extra.get(name, ()))
            seen = f"{words}: {done.stderr}"

            if label == "run":
                assert "already running" in done.stderr, seen
                assert str(production.folder) in done.stderr, seen
            elif label in MAY_READ:
                assert (done.stderr.count(NOTE), REFUSAL in done.stderr) == (1, False), seen
            elif label in ("exec", "--export") or "--run-dir" not in command._option_string_actions:
                assert NOTE not in done.stderr, seen
                assert REFUSAL not in done.stderr, seen
                command.parse_args([*words[1:], *extra.get(name, ())])  # so it has really run
            else:
                assert (done.returncode, REFUSAL in done.stderr) == (1, True), seen
                refused.add(label)

    assert refused > {"reload", "deploy", "call", "--erase", "--dismiss"}


def test_only_a_choice_of_the_user_reaches_production(staging, production, monkeypatch, capsys):
    own_file = production.folder / "supervisors.yaml"
    assert is_refused(capsys, *HARMLESS_CHANGE)
    assert is_refused(capsys, "reload", "supervisors.yaml")

    assert not is_refused(capsys, *HARMLESS_CHANGE, "--name", "shop")
    assert not is_refused(capsys, *HARMLESS_CHANGE, "--run-dir", production.run_dir)
    assert not is_refused(capsys, "reload", own_file)

    monkeypatch.setenv("OTP_NODE", "shop")
    assert not is_refused(capsys, *HARMLESS_CHANGE)
    monkeypatch.setenv("OTP_NODE", "staging")
    assert main(["reload"]) == 1
    assert (
        "OTP_NODE is staging, but supervisors.yaml describes node shop" in capsys.readouterr().err
    )

    monkeypatch.delenv("OTP_NODE")
    monkeypatch.setenv("OTP_NODE_DIR", production.run_dir)  # as in a worker
    assert not is_refused(capsys, *HARMLESS_CHANGE)


@pytest.mark.long
def test_the_node_that_runs_the_file_comes_first(staging, production, monkeypatch):
    staging.run(options=("--name", "staging"))
    file = str(staging.folder / "supervisors.yaml")

    for number, folder in enumerate((staging.folder, staging.folder.parent, production.folder)):
        monkeypatch.chdir(folder)
        staging.tree(WEB, WEB | {"id": f"new{number}"})
        assert main(["reload", file]) == 0
        assert f"shop/new{number}" in pids(staging)
        assert main(["diff", file]) == 0

    monkeypatch.setenv("OTP_NODE", "staging")
    assert main(["diff", file]) == 0
    monkeypatch.setenv("OTP_NODE", "shop")
    assert main(["diff", file]) == 3


def test_a_file_that_no_node_runs_leads_to_no_node(staging, monkeypatch, capsys):
    outside = staging.folder.parent
    shutil.copy("supervisors.yaml", "next.yaml")
    shutil.copy("supervisors.yaml", outside / "loose.yaml")
    assert is_refused(capsys, "reload", outside / "loose.yaml")
    assert is_refused(capsys, "deploy", outside)

    monkeypatch.chdir(outside)
    assert is_refused(capsys, "reload", staging.folder / "supervisors.yaml")
    assert is_refused(capsys, "reload", staging.folder / "next.yaml")


def test_a_broken_file_or_one_in_the_release_is_still_staging(staging, capsys):
    os.rename("supervisors.yaml", "current/supervisors.yaml")
    assert is_refused(capsys, *HARMLESS_CHANGE)
    assert is_refused(capsys, "deploy", "releases/1")

    Path("supervisors.yaml").write_text("id: [")
    assert is_refused(capsys, *HARMLESS_CHANGE)


@pytest.mark.long
@pytest.mark.parametrize("file", ["shop.yaml", "config/supervisors.yaml"])
def test_the_tree_file_may_have_any_name(project, file):
    other = Project(project.folder / "staging", project.env["OTP_RUNS_DIR"])
    project.folder /= "live"
    for copy in (project, other):
        copy.release(1)
        copy.tree(WEB | {"cwd": "."}, node={"release": str(copy.folder / "current")})
        os.renames(copy.folder / "supervisors.yaml", copy.folder / file)
    project.run(options=(file,))

    assert project.otp(*HARMLESS_CHANGE).returncode == 0
    assert NOTE in other.otp("status").stderr
    for words in (HARMLESS_CHANGE, ["deploy", "releases/1"], ["stop"]):
        assert REFUSAL in other.otp(*words).stderr


def test_a_checkout_does_not_change_the_deployed_node(staging, capsys):
    os.unlink("current")
    assert is_refused(capsys, *HARMLESS_CHANGE)


def test_json_has_the_note_or_the_refusal(staging, capsys):
    for command in ("status", "diff", "tree"):
        main([command, "--json"])
        assert sum(NOTE in note for note in json.loads(capsys.readouterr().out)["notes"]) == 1
    for command in ("deploy", "rollback"):
        assert main([command, "--json"]) == 1
        assert REFUSAL in json.loads(capsys.readouterr().out)["problem"]


@pytest.mark.long
def test_top_shows_production_but_its_keys_change_nothing(staging):
    with closing(Terminal("top")) as terminal:
        terminal.shows("web")
        terminal.type("Gr")
        terminal.shows("not the node of this folder")


# ---------------------------------------------------------------- programs

CHANGES = {
    "deploy": (),
    "rollback": (),
    "reload": (),
    "restart": ("web",),
    "scale": ("web", 2),
    "kill": ("web",),
    "start_child": ("/", otp.ChildSpec("more", command=["sleep", "999"])),
    "start_dynamic": ("/", "more"),
    "terminate_child": ("/", "web"),
    "restart_child": ("/", "web"),
    "delete_child": ("/", "web"),
    "stop": (),
}
NEVER_REFUSED = {
    *("call", "cast", "send", "ref", "ref_all", "lane", "keys", "states", "get_state", "whereis"),
    *("nodes", "status", "cluster_status", "processes", "which_children", "count_children"),
    *("get_childspec", "expect", "expect_each", "expect_none", "close", "after_fork"),
}


def test_no_method_changes_production(staging, monkeypatch):
    methods = {name for name, value in vars(otp.Node).items() if inspect.isfunction(value)}
    assert {name for name in methods if name[0] != "_"} == {*CHANGES, *NEVER_REFUSED}

    with otp.connect() as first, pickle.loads(pickle.dumps(first)) as node:
        monkeypatch.chdir("/")  # as a daemon does
        for name, arguments in CHANGES.items():
            with raises(otp.OtpError, REFUSAL):
                getattr(node, name)(*arguments)

        assert NOTE in node.status().notes[-1]
        with pytest.raises(otp.NoProcess):  # the node's own answer
            node.call("nobody", "hello")

    with otp.connect() as node, raises(otp.OtpError, REFUSAL):
        node.reload(staging.folder / "supervisors.yaml")


def test_asyncio_follows_the_rule(staging, production):
    async def signal_web(name):
        async with otp.aio.connect(name) as node:
            return await node.kill("web", signal=0)

    assert asyncio.run(signal_web("shop")) == pids(production)["shop/web"]
    with raises(otp.OtpError, REFUSAL):
        asyncio.run(signal_web(None))


def test_a_program_keeps_its_own_node_in_another_folder(staging, production, monkeypatch):
    monkeypatch.chdir(production.folder)
    with otp.connect() as node:
        monkeypatch.chdir(staging.folder)
        assert node.kill("web", signal=0) == pids(production)["shop/web"]
