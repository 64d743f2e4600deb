"""Every kind of PATH with every command that takes one."""

from __future__ import annotations

import argparse
from collections.abc import Callable
from pathlib import Path

import pytest

import otp
from otp.bench.plan import make_plan
from otp.cli import main
from otp.cli.command import UsageError
from otp.cli.on_demand.arguments import find_server
from otp.cli.run_options import only_paths
from otp.client.control.history import PathFilter
from otp.core.tree import WireChild, WireSupervisor
from otp.spec import encode
from otp.spec.paths import DECLARED, SCALE, Entry, entries_of, select
from otp.testing import Start, eventually
from tests.otp.programs import Command, Idle, is_one_line, run_otp

SLEEP = ["sleep", "300"]
CHILDREN = [
    otp.ChildSpec("server", Idle, name="db", env={"WHO": "server"}),
    otp.ChildSpec("other", command=SLEEP),
    otp.ChildSpec("pool", Idle, pool=otp.PoolOptions(size=2)),
]
TREE = otp.Supervisor("shop", children=[otp.Supervisor("app", children=CHILDREN)])
KINDS = [
    "shop/app/{id}",
    "app/{id}",
    "/app/{id}/",
    "{name}",
    "*/{id}",
    "shop/a?p/{id}",
    "[a]pp/{id}",
]
WITH_NODE = {
    "ps": ((), "shop/app/server"),
    "status": ((), "shop/app/server"),
    "events": ((), "app/server"),
    "logs": ((), "app/server"),
    "call": (("otp.sys.GetState",), "{"),
    "stack": ((), "shop/app/server, pid PID"),
    "kill": (("--signal", "CONT"), "PID"),
    "signal": (("CONT",), "shop/app/server: PID"),
    "exec": (("--", "printenv", "WHO"), "server"),
    "jobs": ((), "no failed run to dismiss"),
    "durable": ((), "is not a durable child"),
    "scale": (("2",), "shop/app/pool"),
    "restart": ((), "shop/app/server"),
    "wait": ((), "shop/app/server"),
    "cancel": ((), "no update is running"),
    "stop": ((), "shop/app/server: stopped"),
    "start": ((), "shop/app/server: started"),
}
"""The arguments after PATH and the expected output, in an order in which the commands can run."""
WITH_FILE: dict[str, Callable[[str], list[str]]] = {
    "run": lambda path: [f"shop/{one}" for one in only_paths(TREE, [path])],
    "bench": lambda path: [*make_plan(encode.tree(TREE), [path]).targets],
}


def takes_path(command: str) -> bool:
    parser = argparse.ArgumentParser()
    for add in main.load(command).arguments:
        add(parser)
    return any(one.metavar == "PATH" or one.dest in ("path", "paths") for one in parser._actions)


def test_every_command_with_a_path_is_listed() -> None:
    assert {*filter(takes_path, main.COMMANDS)} == {*WITH_NODE, *WITH_FILE, "on-demand"}


@pytest.mark.parametrize("kind", KINDS)
def test_the_server_of_a_relay(kind: str) -> None:
    server = Entry("shop/app/server", "app/server", ("db",))
    autostart = {server: False, Entry("shop/app/other", "app/other", ()): False}
    path = kind.format(id="server", name="db")

    if {*path} & {*"*?["}:
        with pytest.raises(UsageError, match="is a pattern"):
            find_server(path, autostart)
    else:
        assert find_server(path, autostart) == server


@pytest.mark.long
@pytest.mark.parametrize("kind", [*KINDS, "{pid}"])
@pytest.mark.sampled(3)
def test_commands_for_a_node(kind: str, home: Path, otp_start: Start, otp_main: Command) -> None:
    node = otp_start(TREE, logs=otp.LogOptions())
    eventually(lambda: otp_main("logs", "app/server").stdout)
    for command, (rest, expected) in WITH_NODE.items():
        # Replicas cannot have a registered name.
        id, name = ("pool", "app/pool") if command == "scale" else ("server", "db")
        [row] = (row for row in node.processes() if row.path == f"shop/app/{id}")
        if kind == "{pid}" and command == "start":  # a stopped child has no pid
            continue
        path = kind.format(id=id, name=name, pid=row.process)
        option = ["--dismiss"] if command == "jobs" else []
        done = (run_otp if command == "exec" else otp_main)(
            command, "--run-dir", node.run_dir, *option, path, *rest
        )
        assert done.returncode == (1 if command == "durable" else 0), done
        assert expected.replace("PID", str(row.pid)) in done.stdout + done.stderr, done
        assert "app/other" not in done.stdout


@pytest.mark.long
def test_a_command_for_one_child_refuses_several(
    home: Path, otp_start: Start, otp_main: Command
) -> None:
    node = otp_start(TREE)
    for command in ("call", "durable", "kill", "scale"):
        is_one_line(otp_main(command, "app/*", *WITH_NODE[command][0]), 1, "matches 3 children")
    is_one_line(
        run_otp("exec", "--run-dir", node.run_dir, "app/*", "--", "true"), 2, "matches 3 children"
    )


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("command", WITH_FILE)
def test_commands_for_a_file(command: str, kind: str) -> None:
    assert WITH_FILE[command](kind.format(id="server", name="db")) == ["shop/app/server"]


@pytest.mark.parametrize("root", ["/", "shop"])
def test_the_root_selects_the_whole_file(root: str) -> None:
    for selected in WITH_FILE.values():
        assert selected(root) == selected("app")


def test_replicas_only_start_together() -> None:
    assert only_paths(TREE, ["app/pool/*"]) == ("app/pool",)
    with pytest.raises(UsageError, match="use --only app/pool"):
        only_paths(TREE, ["app/pool/1"])


@pytest.mark.parametrize("path", ["pool", "root/pool", "root", "/", "pool/*", "p*"])
def test_a_filter_accepts_later_children(path: str) -> None:
    is_wanted = PathFilter([path], ["root/pool/a"], list, "nothing from")
    assert is_wanted("root/pool/b")
    assert not is_wanted("otp/pool/b")


@pytest.mark.parametrize("path", ["poo", "", "a", "x*"])
def test_a_filter_refuses_an_unknown_path(path: str) -> None:
    with pytest.raises(otp.OtpError, match="nothing from"):
        PathFilter([path], ["root/pool/a"], list, "nothing from")


def test_an_ambiguous_path_keeps_its_released_meaning() -> None:
    inner = WireSupervisor("r", (WireChild("a", name="a"),))
    entries = entries_of(WireSupervisor("r", (inner, WireChild("a"))))
    assert [one.path for one in select("a", entries, DECLARED)] == ["r/a"]
    assert [one.path for one in select("r/a", entries, DECLARED)] == ["r/r/a"]
    assert [one.path for one in select("r/a", entries, SCALE)] == ["r/a"]
