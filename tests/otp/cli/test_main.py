from __future__ import annotations

import json
import os
import re
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import otp
from otp.cli import main
from otp.testing import eventually
from tests.otp import programs
from tests.otp.programs import SECONDS_MAX, Command, Idle, is_one_line, run_otp, write
from tests.support.shared_node import Grow


class Running:
    """An `otp run` in the foreground of nobody; `log` is what it has said so far."""

    def __init__(self, cwd: Path, *arguments: str) -> None:
        self.file = cwd / f"log-{len(list(cwd.iterdir()))}"
        with self.file.open("wb") as log:
            self.process = subprocess.Popen(
                programs.otp_command("run", *arguments),
                cwd=cwd,
                env=programs.environ(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    @property
    def log(self) -> str:
        return self.file.read_text()

    def says(self, text: str) -> None:
        eventually(lambda: text in self.log, what=f"it says {text!r}", within=SECONDS_MAX)

    def ends(self) -> int:
        return self.process.wait(SECONDS_MAX)

    def interrupt(self) -> int:
        self.process.send_signal(signal.SIGINT)
        return self.ends()


@pytest.fixture
def start(home: Path, project: Path) -> Iterator[Callable[..., Running]]:
    started: list[Running] = []

    def run(*arguments: str, cwd: Path = project) -> Running:
        started.append(Running(cwd, *arguments))
        return started[-1]

    yield run
    for running in started:
        running.process.terminate()
        running.ends()


def answer(otp_main: Command, *arguments: str) -> Any:
    """What a command prints with --json: one value on one line."""
    done = otp_main(*arguments, "--json")
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.count("\n") == 1
    return json.loads(done.stdout)


# ---------------------------------------------------------------- a node in the foreground


@pytest.mark.long
def test_run_until_interrupted(start: Callable[..., Running], tmp_path: Path) -> None:
    running = start("supervisors.yaml")
    running.says("root/pool: started")
    assert running.interrupt() == 0
    sentences = [line.split("] ", 1)[1] for line in running.log.splitlines()]
    assert [re.sub(r", pid \d+", "", line) for line in sentences] == [
        "otp/logger: started",
        "otp/mailroom: started",
        "root/counter: started",
        "root/pool/w1: started",
        "root/pool: started",
        "root/pool/w1: exited (shutdown)",
        "root/pool: exited (shutdown)",
        "root/counter: exited (shutdown)",
    ]


@pytest.mark.long
def test_reports_as_json_lines(start: Callable[..., Running]) -> None:
    running = start("supervisors.yaml", "--json", "--name", "j")
    running.says('"path": "root/pool"')
    assert running.interrupt() == 0
    reports = [json.loads(line) for line in running.log.splitlines()]
    assert {report["node"] for report in reports} == {"j"}
    kinds = [(report["type"], report["path"]) for report in reports]
    assert kinds[2] == ("ChildStarted", "root/counter")
    assert kinds[-1] == ("ChildExited", "root/counter")


@pytest.mark.long
def test_look_at_it_and_kill_in_it(otp_main: Command, on_shared_node: Grow) -> None:
    """No other test has a child `seen`: its supervisor would know how that one exited."""
    pool = otp.Supervisor("pool", max_restarts=10, children=[otp.ChildSpec("w1", Idle)])
    on_shared_node(otp.Supervisor("root", children=[otp.ChildSpec("seen", Idle), pool]))
    before = {row["path"]: row for row in answer(otp_main, "ps")}
    assert before["root/seen"]["state"] == "running"
    assert before["root/seen"]["last_exit"] == ""

    killed = otp_main("kill", "seen")
    assert (killed.returncode, killed.stderr) == (0, "")
    assert int(killed.stdout) == before["root/seen"]["pid"]
    assert answer(otp_main, "kill", "root/pool/w1", "--signal", "term") == {
        "path": "root/pool/w1",
        "pid": before["root/pool/w1"]["pid"],
        "signal": 15,
    }

    after = eventually(lambda: _all_running(answer(otp_main, "ps")), what="all are back")
    assert after["root/seen"]["pid"] != before["root/seen"]["pid"]
    assert (after["root/seen"]["restarts"], after["root/seen"]["last_exit"]) == (1, "killed")
    assert "SIGTERM" in after["root/pool/w1"]["last_exit"]
    _is_drawn(after, otp_main)


def _all_running(rows: list[dict[str, Any]]) -> dict[str, dict[str, Any]] | None:
    found = {row["path"]: row for row in rows}
    back = ("root/seen", "root/pool/w1")
    ready = all(found[path]["state"] == "running" and found[path]["restarts"] for path in back)
    return found if ready else None


def _is_drawn(rows: dict[str, dict[str, Any]], otp_main: Command) -> None:
    drawn = otp_main("tree")
    assert (drawn.returncode, drawn.stderr) == (0, "")
    lines = drawn.stdout.splitlines()
    assert len(lines) == len(rows) == 8
    assert re.fullmatch(r"local +node  pid \d+  up [\dm]+s", lines[0])
    assert re.match(r"   ├─ seen +running  pid \d+  up \d+s  restarts 1  last exit: k", lines[5])
    assert "\033" not in drawn.stdout
    table = otp_main("ps").stdout.splitlines()
    assert table[0].split() == ["PATH", "TYPE", "STATE", "PID", "UP", "RESTARTS", "LAST", "EXIT"]
    assert [line.split()[0] for line in table[1:]] == list(rows)
    tree = answer(otp_main, "tree")
    assert [child["path"] for child in tree["children"]] == ["zygote", "otp", "root"]
    assert tree["children"][2]["children"][0] == rows["root/seen"] | {"children": []}


@pytest.mark.long
@pytest.mark.parametrize(
    ("path", "message"),
    [
        ("countr", "no process 'countr'; did you mean 'counter'? (`otp ps` lists all processes)"),
        ("pool", "'pool' is a supervisor and has no process; kill one of its children"),
        ("local", "'local' is the node itself; stop it with `otp stop`"),
    ],
)
def test_what_cannot_be_killed(
    otp_main: Command, on_shared_node: Grow, path: str, message: str
) -> None:
    node = on_shared_node(programs.tree())
    refused = otp_main("kill", path, "--run-dir", node.run_dir)
    is_one_line(refused, 1, f"otp kill: {message}")


@pytest.mark.long
def test_a_tree_from_python(start: Callable[..., Running]) -> None:
    running = start("counter:tree", "--name", "python")
    running.says("[python] root/counter: started")
    assert running.interrupt() == 0


@pytest.mark.long
def test_modules_are_found_next_to_the_file(
    start: Callable[..., Running], project: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    running = start(str(project / "supervisors.yaml"), cwd=tmp_path_factory.mktemp("elsewhere"))
    running.says("root/pool: started")
    assert running.interrupt() == 0


@pytest.mark.long
def test_a_root_that_gives_up_ends_the_node_with_1(
    start: Callable[..., Running], project: Path
) -> None:
    running = start("supervisors.yaml")
    running.says("root/pool: started")
    assert run_otp("kill", "counter", cwd=project).returncode == 0
    running.says("(restart 1)")
    assert run_otp("kill", "counter", cwd=project).returncode == 0
    assert running.ends() == 1
    assert "the root supervisor root gave up; the node exits" in running.log.splitlines()[-1]


@pytest.mark.long
def test_an_interrupt_at_the_very_beginning_is_not_lost(
    start: Callable[..., Running], home: Path
) -> None:
    running = start("supervisors.yaml")
    eventually(lambda: list(home.glob("*")))
    assert running.interrupt() in (0, 130)
    assert "Traceback" not in running.log
    run_otp("ps")  # sweeps, in case it was interrupted between the folder and the node


# ---------------------------------------------------------------- a file that is checked


def test_check_says_that_all_is_well(project: Path, otp_main: Command) -> None:
    done = otp_main("check", "supervisors.yaml")
    assert (done.returncode, done.stdout, done.stderr) == (0, "ok: 3 children\n", "")
    done = otp_main("check", "counter:tree", "--json")
    assert json.loads(done.stdout) == {"ok": True, "children": 1, "problems": []}


@pytest.mark.skipif(os.getuid() != 0, reason="only root can make folders of other users")
def test_check_warns_of_a_log_file_in_a_folder_of_another_user(
    project: Path, otp_main: Command
) -> None:
    folder = project / "app"
    folder.mkdir()
    os.chown(folder, 65534, 65534)
    write(
        project,
        web_yaml="id: root\nchildren:\n"
        "  - {id: web, command: [sh], user: nobody, inherit_env: true,\n"
        "     logs: {file: app/logs/web}}\n",
    )
    done = otp_main("check", "web.yaml")
    assert (done.returncode, done.stdout) == (0, "ok: 1 child\n")
    text = f"nobody can replace {folder}/logs/web, as the owner of the folder {folder}"
    warning = f"root/web.logs.file: {text}: use a folder owned by root"
    assert done.stderr == f"otp check: warning: {warning}\n"
    done = otp_main("check", "web.yaml", "--json")
    assert [one["path"] for one in json.loads(done.stdout)["warnings"]] == ["root/web.logs.file"]


def test_check_tells_all_problems(project: Path, otp_main: Command) -> None:
    write(
        project,
        bad_yaml="id: root\nstrategie: one_for_one\nchildren:\n"
        '  - {id: a, start: "counter:Countr"}\n  - {id: a, start: "counter:Counter"}\n',
    )
    done = otp_main("check", "bad.yaml")
    assert (done.returncode, done.stdout) == (2, "")
    assert [line.split(": ")[0] for line in done.stderr.splitlines()] == [
        "bad.yaml:2:1",
        "bad.yaml:4:20",
        "bad.yaml:5:10",
    ]
    done = otp_main("check", "bad.yaml", "--json")
    assert (done.returncode, done.stderr, done.stdout.count("\n")) == (2, "", 1)
    found = json.loads(done.stdout)
    assert (found["ok"], len(found["problems"])) == (False, 3)
    assert (found["problems"][1]["line"], found["problems"][1]["column"]) == (4, 20)


# ---------------------------------------------------------------- how it feels


@pytest.mark.parametrize("command", main.COMMANDS)
def test_each_command_has_help_with_examples(command: str, otp_main: Command) -> None:
    done = otp_main(command, "--help")
    assert (done.returncode, done.stderr) == (0, "")
    assert f"\nexamples:\n  otp {command}" in done.stdout
    assert max(map(len, done.stdout.splitlines())) <= 100


def test_help_lists_the_commands_and_the_exit_codes(otp_main: Command) -> None:
    text = otp_main("--help").stdout
    assert all(f"\n    {command}" in text for command in main.COMMANDS)
    assert "exit codes:" in text


@pytest.mark.long
def test_looking_costs_no_more_than_it_must() -> None:
    """A glance must not take as long as an import of what only others need."""
    code = "import sys, otp.cli.main; print(*sys.modules)"
    loaded = set(programs.run_python("-c", code).stdout.split())
    assert "otp.cli.main" in loaded
    assert not loaded & {"asyncio", "rich", "psutil", "multiprocessing", "pytest"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("environ", "is_coloured"),
    [
        ({"TERM": "xterm"}, True),
        ({"TERM": "xterm", "NO_COLOR": "1"}, False),
        ({"TERM": "dumb"}, False),
    ],
)
def test_colour_only_on_a_terminal_that_wants_it(
    on_shared_node: Grow, environ: dict[str, str], is_coloured: bool
) -> None:
    on_shared_node(programs.tree())
    ours, theirs = os.openpty()
    base = {k: v for k, v in programs.environ().items() if k != "NO_COLOR"}
    process = subprocess.run(
        programs.otp_command("tree"),
        env=base | environ,
        stdout=theirs,
        stderr=theirs,
        timeout=SECONDS_MAX,
        check=False,
    )
    os.close(theirs)
    text = os.read(ours, 65536).decode()
    os.close(ours)
    assert process.returncode == 0
    assert ("\033[" in text) is is_coloured
    assert "└─ " in text


@pytest.mark.long
def test_a_terminal_without_unicode(on_shared_node: Grow) -> None:
    on_shared_node(programs.tree())
    ascii_only = programs.environ(PYTHONIOENCODING="ascii")
    done = subprocess.run(
        programs.otp_command("tree"),
        env=ascii_only,
        capture_output=True,
        timeout=SECONDS_MAX,
        check=False,
    )
    assert done.returncode == 0
    assert b"`- root" in done.stdout


@pytest.mark.long
def test_a_reload_by_sighup_has_the_environment_of_the_start(
    start: Callable[..., Running], project: Path
) -> None:
    """Not that of the node, and the directory of the start may be gone: releases are deleted."""
    child = "{id: a, command: [sleep, '60'], env: {PYTHONPATH: 'x:${PYTHONPATH:-}'}}"
    write(project, tree_yaml=f"id: root\nchildren: [{child}]\n")
    release = project / "release"
    release.mkdir()
    running = start(str(project / "tree.yaml"), cwd=release)
    running.says("root/a: started")
    running.file = running.file.rename(project / "log")
    release.rmdir()
    running.process.send_signal(signal.SIGHUP)
    running.says("no changes")
    write(project, tree_yaml="id: root\nchildren: [{id: a, comand: [sleep]}]\n")
    running.process.send_signal(signal.SIGHUP)
    running.says("'comand' is not a key")
    assert "comand" in run_otp("events", cwd=project).stdout
    assert running.interrupt() == 0


@pytest.mark.long
def test_sighup_without_a_terminal_reloads_the_file(
    start: Callable[..., Running], project: Path
) -> None:
    """The second signal arrives during the first reload, and is not lost."""
    text = "id: root\nchildren: [{id: a, command: [sleep, '60']}%s]\n"
    write(project, tree_yaml=text % "")
    running = start("tree.yaml")
    running.says("root/a: started")
    eventually(lambda: run_otp("ps", cwd=project).returncode == 0, within=SECONDS_MAX)
    write(
        project,
        tree_yaml=text % ", {id: slow, command: [sleep, '60'], ready: {exec: [test, -e, go]}}",
    )
    running.process.send_signal(signal.SIGHUP)
    eventually(lambda: "not ready" in run_otp("ps", cwd=project).stdout, within=SECONDS_MAX)
    write(project, tree_yaml=text % "")
    running.process.send_signal(signal.SIGHUP)
    write(project, go="")
    running.says("root/slow: exited")
    running.says("1 to remove")
    assert running.interrupt() == 0


def test_check_warns_of_a_program_that_does_not_exist(project: Path, otp_main: Command) -> None:
    tree = "id: shop\nchildren: [{id: a, command: [/opt/gone]}]\n"
    (project / "gone.yaml").write_text(tree)
    done = otp_main("check", "gone.yaml")
    assert (done.returncode, done.stdout) == (0, "ok: 1 child\n")
    warning = "shop/a.command: there is no program '/opt/gone' on this machine"
    assert done.stderr == f"otp check: warning: {warning}\n"
    found = json.loads(otp_main("check", "gone.yaml", "--json").stdout)
    assert found["ok"] and len(found["warnings"]) == 1
