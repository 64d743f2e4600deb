from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from ballot.cli import clusters
from ballot.cli.command_line import ConsoleError, _parser, main
from ballot.cli.web import node_file
from ballot.cluster.node import ClusterError
from ballot.demo import demo
from tests.support.errors import raises
from tests.support.ports import ports_in_a_row

ROOT = Path(__file__).resolve().parents[3]
SECONDS_MAX = 30.0
ELECTION = '{"format": "ballot-election/1", "id": "x", "title": "X"'


def ballot(*arguments: str, **environ: str) -> subprocess.CompletedProcess[str]:
    """Run the command as a person does."""
    others = {name: value for name, value in os.environ.items() if not name.startswith("BALLOT_")}
    return subprocess.run(
        [sys.executable, "-m", "ballot", *arguments],
        cwd=ROOT,
        env={**others, **environ},
        capture_output=True,
        text=True,
        timeout=SECONDS_MAX,
        check=False,
    )


def one_line(error: str) -> str:
    """What was said on standard error: the last line, with nothing but the usage before it."""
    lines = error.rstrip("\n").split("\n")
    assert "Traceback" not in error, error
    assert len(lines) == 1 or lines[0].startswith("usage: "), error
    return lines[-1]


# --- usage: exit code 2 ------------------------------------------------------------------------

USAGE = [
    ([], "required: COMMAND"),
    (["nosuch"], "invalid choice: 'nosuch'"),
    (["demo", "--frobnicate"], "unrecognized arguments: --frobnicate"),
    (["demo", "--ballots", "0"], "--ballots: '0' is not a positive whole number"),
    (["demo", "--ballots", "-3"], "--ballots"),
    (["demo", "--ballots", "ten"], "--ballots: 'ten' is not a positive whole number"),
    (["demo", "--ballots", "9" * 5000], "--ballots"),
    (["demo", "--clients", "0"], "--clients: '0' is not a positive whole number"),
    (
        ["demo", "--kills", "writer,king"],
        "--kills: 'king' is not one of writer, follower",
    ),
    (["demo", "--base-port", "80"], "--base-port: '80' is not a port between 1024 and 65500"),
    (["demo", "--base-port", "99999"], "--base-port: '99999' is not a port"),
    (["cluster", "--base-port", "x"], "--base-port: 'x' is not a port"),
]


@pytest.mark.parametrize(("arguments", "says"), USAGE, ids=lambda v: " ".join(v)[:40] if v else "-")
def test_wrong_usage_is_told_in_one_line(
    arguments: list[str], says: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as ended:
        main(arguments)
    assert ended.value.code == 2
    assert says in one_line(capsys.readouterr().err)


@pytest.mark.parametrize(
    ("arguments", "may_choose"),
    [
        (["cluster"], False),
        (["cluster", "--temporary"], True),
        (["demo"], True),
        (["cluster", "--base-port", "7400"], False),
        (["demo", "--base-port", "7400"], False),
        (["cluster", "--dir", "kept"], False),
        (["cluster", "--temporary", "--public-url", "https://{community}.example.org"], False),
    ],
    ids=str,
)
def test_a_cluster_chooses_other_ports_unless_people_rely_on_them(
    arguments: list[str], may_choose: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    started = []

    def start(**options: Any) -> None:
        started.append((options["base_port"], options["other_ports"]))
        raise ClusterError("this test starts nothing")

    monkeypatch.delenv("BALLOT_BASE_PORT", raising=False)
    for module in (clusters, demo):
        monkeypatch.setattr(module, "Cluster", start)
    assert main(arguments) == 1
    assert started == [(7400, may_choose)]


def test_a_wrong_port_in_the_environment_is_wrong_usage(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("BALLOT_BASE_PORT", "x")
    with pytest.raises(SystemExit) as ended:
        main(["demo"])
    out, error = capsys.readouterr()
    assert (ended.value.code, out) == (2, "")
    assert "--base-port: 'x' is not a port between 1024 and 65500" in one_line(error)


@pytest.mark.parametrize(
    ("files", "says"),
    [
        (None, ": not a directory; choose one that contains an election.json"),
        ({}, "/election.json: file not found"),
        (
            {"election.json": '{\n "format":'},
            "/election.json:2: is not valid JSON: Expecting value",
        ),
        ({"election.json": ELECTION + "}"}, "/election.json: Object missing required field"),
        ({"election.json": "[]"}, "/election.json: Expected `object`, got `array`"),
    ],
)
def test_what_is_no_election_is_told_with_file_and_line(
    tmp_path: Path,
    files: dict[str, str] | None,
    says: str,
    capsys: pytest.CaptureFixture[str],
) -> None:
    directory = tmp_path / "election"
    if files is not None:
        directory.mkdir()
        for name, text in files.items():
            (directory / name).write_text(text)
    assert main(["demo", "--election", str(directory)]) == 2
    assert f"{directory}{says}" in one_line(capsys.readouterr().err)


def test_more_ballots_than_there_are_is_wrong_input(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["demo", "--ballots", "999999"]) == 2
    assert "fewer than --ballots 999999" in one_line(capsys.readouterr().err)


def test_a_demo_on_a_map_says_which_extra_is_missing(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("ballot.cluster.sites.installed", lambda: False)
    assert main(["demo", "--play"]) == 1
    assert " 'litestar>=" in one_line(capsys.readouterr().err)


NODE = """
name: MI-A-1
listen: 127.0.0.1:22201
authkey_file: authkey
token_file: authkey
records_file: records.sqlite
"""


@pytest.mark.parametrize(
    ("change", "says"),
    [
        (("", ""), ""),
        (("MI-A-1", "mi-a-1"), ":2:7: node name 'mi-a-1': expected DATACENTRE-ZONE-NUMBER such as"),
        (("authkey_file:", "lgo: text\nauthkey_file:"), ":4:1: 'lgo' is not a key of `node.yaml`"),
        (("127.0.0.1:22201", "127.0.0.1"), ":3:9: '127.0.0.1' is not of the form host:port"),
        (("127.0.0.1", "0.0.0.0"), ":3:9: other nodes cannot connect to this host: add `address:`"),
        (("127.0.0.1", "10.0.0.1"), ":3:9: '10.0.0.1:22201' accepts unencrypted connections from"),
        (("authkey_file:", "address: 10.0.0.1\nauthkey_file:"), ":4:10: '10.0.0.1' is not of the"),
        (("records_file: records.sqlite", ""), ":2:1: choose one record store: `etcd`, or"),
        (("records_file: records.sqlite", "etcd: {endpoints: []}"), ":6:1: endpoints: list at"),
        (("records.sqlite", "x\nlog: loud"), ":7:6: Invalid enum value 'loud'"),
    ],
)
def test_the_file_of_a_node_is_checked(
    tmp_path: Path, change: tuple[str, str], says: str, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "authkey").write_text("secret")
    (tmp_path / "authkey").chmod(0o600)
    config = tmp_path / "node.yaml"
    config.write_text(NODE.replace(*change) if change[0] else NODE)
    code = main(["node", "--check", "--config", str(config)])
    out, error = capsys.readouterr()
    if says:
        assert (code, out) == (2, "")
        assert f"{config}{says}" in one_line(error)
    else:
        assert (code, out, error) == (0, f"{config}: ok\n", "")


# --- what cannot be done here: exit code 1 -----------------------------------------------------


@pytest.mark.long
def test_a_taken_port_is_named_and_nothing_is_left(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        if not 1024 <= port <= 65_500:
            pytest.skip(f"the system gave port {port}, which no cluster may begin at")
        done = ballot("demo", "--base-port", str(port), "--run-dir", str(tmp_path / "runs"))
    assert (done.returncode, done.stdout.count("\n") > 1) == (1, False)
    said = one_line(done.stderr)
    assert f"127.0.0.1:{port}" in said
    assert "choose other ports with --base-port" in said
    assert not (tmp_path / "runs").exists()


def test_a_cluster_keeps_its_elections_and_lists_no_votes_unless_asked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    started = []

    def start(**options: Any) -> None:
        started.append((options["kept_dir"], options["list_votes"]))
        raise ClusterError("this test starts nothing")

    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(clusters, "Cluster", start)
    assert main(["cluster"]) == main(["cluster", "--temporary", "--list-votes"]) == 1
    assert started == [(tmp_path / "ballot" / "cluster", False), (None, True)]


@pytest.mark.parametrize("option", ["--run-dir", "--data-dir"])
def test_a_folder_that_cannot_be_made_is_named(
    tmp_path: Path, option: str, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "file"
    file.write_text("")
    places = {"--run-dir": str(tmp_path / "runs"), "--base-port": str(ports_in_a_row(9))}
    places[option] = str(file)
    assert main(["demo", *(word for place in places.items() for word in place)]) == 1
    assert f"{file} must be a directory that you own" in one_line(capsys.readouterr().err)


# --- help --------------------------------------------------------------------------------------


def test_help_is_the_same_whether_a_command_is_loaded_or_not() -> None:
    assert _parser("").format_help() == _parser().format_help()


@pytest.mark.long
def test_a_command_loads_no_other_one() -> None:
    """`ballot count` must be quick, and must work where no cluster is installed."""
    code = "import sys, ballot.cli.command_line as c; c._parser('count'); print(*sys.modules)"
    command = [sys.executable, "-c", code]
    loaded = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    assert "ballot.cli.count" in loaded.split()
    assert not {"otp", "asyncio", "rich", "yaml", "ballot.cli.console"} & set(loaded.split())


@pytest.mark.parametrize("command", [[], ["count"], ["demo"], ["cluster"], ["node"]])
def test_every_command_has_help(command: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main([*command, "--help"])
    assert ended.value.code == 0
    assert "usage: ballot" in capsys.readouterr().out


@pytest.mark.long
def test_output_that_nobody_takes_is_one_line_and_a_failure() -> None:
    argv = ["node", "--config", "x"]
    patch = "from ballot.cli import main, node; node._node = lambda _: print('x') or 0"
    code = f"{patch}; exit(main({argv}))"
    with open("/dev/full", "w") as full:
        done = subprocess.run(
            [sys.executable, "-c", code],
            cwd=ROOT,
            stdout=full,
            stderr=subprocess.PIPE,
            text=True,
            timeout=SECONDS_MAX,
            check=False,
        )
    assert done.returncode == 1
    assert "No space left on device" in one_line(done.stderr)


def test_a_site_on_a_used_port_says_so_in_one_line(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    pytest.importorskip("uvicorn")
    (tmp_path / "authkey").write_text("secret")
    (tmp_path / "authkey").chmod(0o600)
    file = tmp_path / "node.yaml"
    file.write_text(f"{NODE}socket_dir: sockets\n")
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        assert main(["web", "--config", str(file), "--port", str(port)]) == 1
    out, error = capfd.readouterr()
    assert out == ""
    says = f"ballot: cannot listen on 127.0.0.1:{port}: Address already in use; choose another port"
    assert one_line(error).startswith(says)


def test_a_node_cannot_stand_in_for_another_community() -> None:
    """Otherwise `ballot officer --community` would appoint an officer of the wrong one."""
    config = ROOT / "deploy" / "node.yaml"
    assert node_file(config, None, "MI") == node_file(config, None)
    with raises(ConsoleError, "MI", "TX", "--community"):
        node_file(config, None, "TX")
