"""Every command of `otp` wraps its errors on a terminal, and only there."""

from __future__ import annotations

import argparse
import subprocess
from pathlib import Path

import pytest

from otp.cli.main import parser
from tests.otp import programs
from tests.support.shared_node import Grow
from tests.support.terminal import on_terminal, too_wide

COLUMNS = 60
NODE = "--name a-node-that-nobody-has-started-on-this-machine"
FILE = "a-folder-that-does-not-exist/supervisors.yaml"
FAILING = {
    "run": FILE,
    "check": FILE,
    "status": NODE,
    "tree": NODE,
    "logs": NODE,
    "deploy": NODE,
    "rollback": NODE,
    "reload": FILE,
    "restart": f"web {NODE}",
    "start": f"web {NODE}",
    "stop": f"web {NODE}",
    "import": FILE,
    "install-service": f"--print {FILE}",
    "upgrade": NODE,
    "test-alert": NODE,
    "schema": "--an-option-that-it-does-not-have",
    "completion": "powershell",
    "ps": NODE,
    "jobs": NODE,
    "top": NODE,
    "events": NODE,
    "diff": FILE,
    "stack": f"web {NODE}",
    "scale": f"web 2 {NODE}",
    "wait": NODE,
    "cancel": NODE,
    "call": f"web ping {NODE}",
    "shell": NODE,
    "exec": f"{NODE} web true",
    "on-demand": "web",
    "durable": NODE,
    "kill": f"web {NODE}",
    "signal": "HUP web",
    "bench": FILE,
    "certs": "--an-option-that-it-does-not-have",
}
"""The arguments of a call that fails with a long message, for each command."""
FOR_TERMINALS = ("otp.core.system.terminal", "otp.cli.tables", "otp.cli.failure")


def commands() -> list[str]:
    actions = parser("")._actions
    return [*next(one for one in actions if isinstance(one, argparse._SubParsersAction)).choices]


def test_every_command_has_a_failing_call() -> None:
    assert {*FAILING} == {*commands()}


@pytest.mark.long
@pytest.mark.parametrize("command", commands())
@pytest.mark.sampled(3)
def test_a_failure_fits_the_terminal(command: str, tmp_path: Path) -> None:
    words = programs.otp_command(command, *FAILING[command].split())

    code, lines = on_terminal(words, COLUMNS, env=programs.environ(), cwd=tmp_path)

    assert code in (1, 2, 3)
    assert len(" ".join(lines)) > COLUMNS  # or this call would show nothing
    assert not too_wide(lines, COLUMNS)
    assert not any(line.count("`") % 2 for line in lines)


@pytest.mark.long
def test_each_stream_decides_for_itself(tmp_path: Path) -> None:
    # The error about a missing node would list those of other tests, which come and go.
    words = programs.otp_command("import", FILE)
    file = tmp_path / "errors"
    options = {"env": programs.environ(), "cwd": tmp_path}

    with file.open("w") as errors:
        on_terminal(words, COLUMNS, stderr=errors, **options)
    _, lines = on_terminal(words, COLUMNS, stdout=subprocess.DEVNULL, **options)

    assert len(lines) > 1
    assert file.read_text() == " ".join(map(str.strip, lines)) + "\n"


@pytest.mark.long
@pytest.mark.parametrize("command", ["ps", "tree", "top --once"])
def test_the_table_of_a_real_node_fits(on_shared_node: Grow, command: str) -> None:
    on_shared_node(programs.tree())

    code, lines = on_terminal(programs.otp_command(*command.split()), 50, env=programs.environ())

    assert code == 0
    assert max(map(len, lines)) <= 50


@pytest.mark.long
@pytest.mark.parametrize(
    "call", ["ps", "tree", "status", "jobs", "durable", "top", "restart nobody", "ps --wrong"]
)
def test_a_piped_command_imports_nothing_for_terminals(on_shared_node: Grow, call: str) -> None:
    on_shared_node(programs.tree())

    done = subprocess.run(
        programs.otp_command(*call.split()),
        env=programs.environ(PYTHONPROFILEIMPORTTIME="1"),
        capture_output=True,
        text=True,
        timeout=programs.SECONDS_MAX,
        check=False,
    )

    imported = {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()}
    assert "otp.cli.command" in imported
    assert imported.isdisjoint(FOR_TERMINALS)
