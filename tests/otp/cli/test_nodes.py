"""Every command that asks a node, with no node, with several, and with one that stands still."""

from __future__ import annotations

import json
import os
import signal
import sys
from importlib import import_module

import pytest

from otp.cli import main
from otp.testing import Start
from tests.otp import programs
from tests.otp.programs import Command, is_one_line
from tests.support.shared_node import Grow

ASKING = {
    "tree": [],
    "ps": [],
    "status": [],
    "signal": ["w", "HUP"],
    "top": ["--once"],
    "stop": [],
    "start": ["counter"],
    "restart": ["counter"],
    "wait": [],
    "cancel": [],
    "events": [],
    "logs": [],
    "call": ["counter", "X"],
    "durable": [],
    "stack": ["counter"],
    "kill": ["counter"],
    "shell": ["-c", "ps()"],
    "diff": ["supervisors.yaml"],
    "reload": ["supervisors.yaml"],
    "scale": ["pool", "2"],
    "deploy": [],
    "rollback": [],
    "test-alert": [],
    "upgrade": [],
    "jobs": [],
}
OTHERS = {"run", "exec", "check", "schema", "import", "install-service", "certs", "completion"}
OTHERS |= {"bench"}  # it starts a node of its own
OTHERS |= {"on-demand"}  # it runs only as a child of its node
FROZEN = sorted(ASKING.keys() - {"call", "logs", "shell"})
"""Those that need the node itself; a call goes to its mailroom, logs are files."""


def test_all_commands_are_tried_here_or_ask_no_node() -> None:
    assert main.COMMANDS.keys() - OTHERS == set(ASKING)


@pytest.mark.parametrize("command", ASKING)
def test_no_node(command: str, home: None, otp_main: Command) -> None:
    done = otp_main(command, *ASKING[command])
    is_one_line(done, 1, f"otp {command}: no node is running; start one with `otp run FILE`")


@pytest.mark.long
def test_several_nodes(
    home: None, otp_main: Command, otp_start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("a", "b"):
        otp_start(programs.tree(), name=name, log="none")
    for command, arguments in ASKING.items():
        done = otp_main(command, *arguments)
        is_one_line(done, 1, f"otp {command}: 2 nodes are running in this folder", "--name: a, b")
    for command in ("ps", "tree", "events"):
        assert otp_main(command, "--name", "b").returncode == 0
    is_one_line(otp_main("ps", "--name", "c"), 1, "no node 'c' is running; running: a, b")
    monkeypatch.setenv("OTP_NODE", "a")
    for arguments, name in (((), "a"), (("--name", "b"), "b")):
        assert json.loads(otp_main("ps", "--json", *arguments).stdout)[0]["path"] == name


@pytest.mark.long
def test_a_node_that_stands_still(
    otp_main: Command, on_shared_node: Grow, monkeypatch: pytest.MonkeyPatch
) -> None:
    main.parser()  # imports every command
    import_module("otp.cli.top.screen")
    for name, module in list(sys.modules.items()):
        if name.startswith(("otp.cli.", "otp.client.control.")):
            monkeypatch.setattr(module, "ANSWER_SECONDS_MAX", 0.05, raising=False)
    node = on_shared_node(programs.tree())
    os.kill(node.pid, signal.SIGSTOP)
    try:
        for command in FROZEN:
            done = otp_main(command, *ASKING[command])
            is_one_line(done, 1, "no reply from the node in time; is it suspended")
    finally:
        os.kill(node.pid, signal.SIGCONT)
