"""otp logs: what children wrote, and what they write, from another terminal."""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import psutil
import pytest

import otp
from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import RUNS_DIR
from otp.core.requests import NodeInfo
from otp.testing import Start, eventually
from tests.otp import programs
from tests.otp.programs import SECONDS_MAX, Command, Idle, is_one_line, run_otp
from tests.support.shared_node import Grow, SharedNode


@pytest.fixture
def node(otp_start: Start, monkeypatch: pytest.MonkeyPatch) -> otp.Node:
    monkeypatch.setenv("OTP_NODE", "n")  # the commands run in another folder
    pool = otp.Supervisor("pool", max_restarts=10, children=[otp.ChildSpec("w1", Idle)])
    tree = otp.Supervisor("root", children=[otp.ChildSpec("a", Idle), pool])
    return otp_start(tree, name="n")


def sentences(text: str) -> list[str]:
    """Without clock and node."""
    return [line.split("] ")[1].split(",")[0] for line in text.splitlines()]


@pytest.mark.long
def test_what_has_happened(home: None, node: otp.Node, otp_main: Command) -> None:
    assert sentences(otp_main("events").stdout) == [
        "otp/mailroom: started",
        "root/a: started",
        "root/pool/w1: started",
        "root/pool: started",
    ]
    assert sentences(otp_main("events", "-n", "1").stdout) == ["root/pool: started"]
    assert sentences(otp_main("events", "pool", "-n", "2").stdout) == [
        "root/pool/w1: started",
        "root/pool: started",
    ]
    assert sentences(otp_main("events", "root/a").stdout) == ["root/a: started"]
    assert otp_main("events", "-n", "0").stdout == ""
    (report,) = otp_main("events", "-n", "1", "--json").stdout.splitlines()
    assert json.loads(report)["path"] == "root/pool"
    is_one_line(otp_main("events", "pol"), 1, "no reports about 'pol'; did you mean 'pool'?")
    is_one_line(otp_main("events", "-n", "x"), 2, "'x' is not a whole number")


@pytest.fixture
def following(home: None, node: otp.Node) -> Iterator[subprocess.Popen[str]]:
    process = subprocess.Popen(
        programs.otp_command("events", "-f", "a"),
        env=programs.environ(),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    with process:
        yield process
        process.kill()


@pytest.mark.long
def test_what_happens_from_now_on(following: subprocess.Popen[str], node: otp.StartedNode) -> None:
    assert following.stdout is not None and following.stderr is not None
    assert "root/a: started" in following.stdout.readline()
    killed = node.kill("a")
    assert f"root/a: exited, pid {killed} (killed), restarting" in following.stdout.readline()
    assert "(restart 1)" in following.stdout.readline()
    node.stop()
    assert "root/a: exited" in following.stdout.readline()
    assert following.wait(programs.SECONDS_MAX) == 0
    assert following.stderr.read() == "otp events: node n has exited\n"


def program(id: str, code: str, folder: Path) -> otp.ChildSpec:
    command = ["/bin/sh", "-c", code]
    return otp.ChildSpec(id, command=command, restart="temporary", cwd=str(folder))


def talking(folder: Path) -> otp.Supervisor:
    """Its children `ticks` and `pool/talks` say something."""
    ticks = program("ticks", "while :; do echo tick; sleep 0.05; done", folder)
    talks = program("talks", "echo hello; printf '\\033[31mred'", folder)
    return otp.Supervisor("root", children=[ticks, otp.Supervisor("pool", children=[talks])])


def logs_in(folder: Path) -> otp.LogOptions:
    return otp.LogOptions(dir=str(folder), output="none")


@pytest.fixture(scope="module")
def logged(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Path, str]]:
    """The log files of a node that runs `talking`, and where the `otp` command finds the node."""
    folder = tmp_path_factory.mktemp("logs")
    with closing(SharedNode(name="a", logs=logs_in(folder))) as shared:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv(RUNS_DIR, shared.runs)
            shared.grow(talking(folder))
        file = folder / "root@pool@talks.log"
        eventually(lambda: "exited, pid" in file.read_text(), ignoring=(FileNotFoundError,))
        yield folder, shared.runs


@pytest.fixture
def folder(otp_main: Command, logged: tuple[Path, str], monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where the log files lie. The `otp` command finds their node."""
    monkeypatch.setenv(RUNS_DIR, logged[1])
    monkeypatch.setenv("OTP_NODE", "a")  # it was started in another folder
    return logged[0]


@pytest.mark.long
def test_lines_with_their_paths(folder: Path, otp_main: Command) -> None:
    def said(*arguments: str) -> str:
        done = otp_main("logs", *arguments)
        assert (done.returncode, done.stderr) == (0, "")
        return done.stdout

    shown = said("pool").splitlines()
    assert [line for line in shown if "(" not in line] == [
        "pool/talks | hello",
        "pool/talks | red",
    ]
    assert shown[-1].startswith("pool/talks | (exited, pid ")
    assert said("-n", "1", "root/pool/talks").splitlines() == shown[-1:]
    assert said("-n", "0") == ""
    found = [json.loads(line) for line in said("--json", "pool/talks").splitlines()]
    assert {"stdout", "report"} == {line["stream"] for line in found}
    assert found[-1]["path"] == "root/pool/talks" and found[-1]["node"] == "a"
    assert said("--dir", str(folder), "pool").splitlines() == shown
    assert re.match(r"\d\d:\d\d:\d\d pool/talks \| \(exited", said("-t", "-n", "1", "pool"))


@pytest.mark.long
@pytest.mark.skipif(os.getuid() != 0, reason="only root can make a link of another user")
def test_root_reads_a_folder_behind_a_link_of_another_user(
    folder: Path, otp_main: Command, tmp_path: Path
) -> None:
    link = tmp_path / "current"
    link.symlink_to(folder)
    os.chown(link, 64321, 64321, follow_symlinks=False)
    shown = otp_main("logs", "--dir", str(link)).stdout
    assert shown and otp_main("logs").stdout.startswith(shown)  # more lines can come meanwhile


@pytest.mark.long
def test_lines_of_the_last_minutes(folder: Path, otp_main: Command) -> None:
    shown = otp_main("logs", "pool", "--since", "10m").stdout
    assert shown == otp_main("logs", "pool").stdout != ""
    assert (
        otp_main("logs", "pool", "--since", "10m", "-n", "1").stdout == shown.splitlines(True)[-1]
    )


@pytest.mark.long
def test_what_comes_is_followed_until_the_node_ends(
    home: Path, otp_start: Start, tmp_path: Path
) -> None:
    otp_start(talking(tmp_path), name="a", logs=logs_in(tmp_path / "logs"))
    command = programs.otp_command("logs", "-f", "-n", "0", "ticks")
    with subprocess.Popen(
        command, env=programs.environ(), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as follows:
        assert follows.stdout is not None and follows.stderr is not None
        assert follows.stdout.readline() == "ticks | tick\n"
        assert run_otp("stop", "--name", "a").returncode == 0
        assert "the node has exited" in follows.stderr.read()
        assert follows.wait(SECONDS_MAX) == 0


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (("tikcs",), "otp logs: no output from 'tikcs'; did you mean 'ticks'? ("),
        (("--dir", "/no/such"), "otp logs: cannot read /no/such: No such file or directory"),
        (("-n", "-1"), "otp logs: argument -n: '-1' is not a whole number"),
    ],
)
def test_what_cannot_be_shown(
    folder: Path, otp_main: Command, arguments: tuple[str, ...], problem: str
) -> None:
    done = otp_main("logs", *arguments)
    assert done.returncode in (1, 2) and done.stdout == ""
    assert done.stderr.startswith(problem)


@pytest.mark.long
def test_a_node_that_keeps_nothing_says_so(otp_main: Command, on_shared_node: Grow) -> None:
    on_shared_node(otp.Supervisor("root"))
    done = otp_main("logs")
    is_one_line(done, 1, "otp logs: this node does not keep log files; start it with `otp run`")


# ---------------------------------------------------------------- nodes that exited by themselves


@pytest.mark.long
@pytest.mark.parametrize("logs", [{}, {"logs": {"file": "web.log"}}])
def test_a_detached_node_that_exits_says_when_and_why(
    home: Path, tmp_path: Path, logs: dict[str, object]
) -> None:
    gate, file = tmp_path / "gate", tmp_path / "supervisors.yaml"
    os.mkfifo(gate)
    command = ["sh", "-c", f"echo open; cat {gate}; exit 3"]
    web = {"id": "web", "command": command, **logs}
    node = {"name": "shop"}
    file.write_text(json.dumps({"id": "root", "max_restarts": 0, "node": node, "children": [web]}))
    assert run_otp("run", "-d", str(file)).returncode == 0
    with subprocess.Popen(
        programs.otp_command("logs", "-f", "web"),
        cwd=tmp_path,
        env=programs.environ(),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as follows:
        assert follows.stdout is not None and follows.stderr is not None
        next(line for line in follows.stdout if line == "web | open\n")
        gate.write_text("last words\n")
        assert "web | last words\n" in follows.stdout.read()
        reason = r"node shop exited at \d\d:\d\d: root gave up: .*root/web \(crash: exit code 3\)"
        assert re.match(f"otp logs: {reason}", follows.stderr.read())
    done = run_otp("ps", cwd=tmp_path)
    is_one_line(done, 1, "otp ps: not running: node shop", "see `otp logs`")
    assert re.search(reason, done.stderr)
    assert "web          | last words\n" in run_otp("logs", "--name", "shop").stdout
    events = run_otp("events", "web", cwd=tmp_path)
    assert "exited" in events.stdout and re.search(reason, events.stderr)
    assert [path.name for path in home.glob("*/*.sock")] == []


@pytest.mark.long
def test_the_reason_of_an_exit_is_printed_without_escape_sequences(
    otp_main: Command, tmp_path: Path
) -> None:
    gate, file = tmp_path / "gate", tmp_path / "supervisors.yaml"
    os.mkfifo(gate)
    web = {"id": "web", "start": "tests.otp.programs:ClearsTheScreen", "args": {"gate": str(gate)}}
    tree = {"id": "root", "max_restarts": 0, "node": {"name": "shop"}, "children": [web]}
    file.write_text(json.dumps(tree))
    assert run_otp("run", "-d", str(file)).returncode == 0
    gate.write_text("")
    for command in (["events", "-f"], ["logs", "-f"], ["logs"], ["ps"]):
        complaint = otp_main(*command).stderr
        assert "[2Jgone" in complaint and "\x1b" not in complaint, command


@pytest.mark.long
@pytest.mark.parametrize("command", ["events", "ps"])
def test_a_node_that_exits_while_a_command_asks_it_says_why(
    otp_main: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    file = tmp_path / "supervisors.yaml"
    file.write_text("{id: root, node: {name: shop}, children: [{id: a, command: [sleep, '99']}]}")
    assert run_otp("run", "-d", str(file)).returncode == 0
    ask = ControlConnection.ask

    def ask_after_the_kill(control: ControlConnection, request: object, **options: Any) -> object:
        (row, *_) = ask(control, NodeInfo())
        node = psutil.Process(row.pid)
        node.kill()
        node.wait(SECONDS_MAX)
        return ask(control, request, **options)

    monkeypatch.setattr(ControlConnection, "ask", ask_after_the_kill)
    is_one_line(otp_main(command), 1, f"otp {command}: not running: node shop", "it was killed")
