from __future__ import annotations

from typing import Any, cast

import pytest
from msgspec.structs import replace

from otp.cli.command import signal_number
from otp.client.control import lifecycle
from otp.client.control.lifecycle import unstable
from otp.client.nodes.control_connection import ControlConnection
from otp.core.requests import Declared, GetDeclared, ProcessInfo, Subscribe
from otp.core.tree import WireSupervisor


def row(path: str, state: str = "running", started: float = 0.0) -> ProcessInfo:
    return ProcessInfo(path, "worker", state, 1, "", 0, started)


def supervisor(path: str, state: str = "running") -> ProcessInfo:
    return ProcessInfo(path, "supervisor", state, 0, "", 0, 0.0)


@pytest.mark.parametrize(
    ("rows", "path", "left"),
    [
        ([row("root/a")], "", {}),
        ([row("root/a", started=99.75)], "", {"root/a": 0.75}),
        ([row("root/a", "starting", 50.0)], "", {"root/a": 1.0}),
        ([row("root/a", "restarting")], "", {"root/a": 1.0}),
        ([row("root/a", "undefined")], "", {}),
        ([row("root/a", started=100.0)], "root/b", {}),
        (
            [row("root/b/c", started=100.0), row("root/bc", started=100.0)],
            "root/b",
            {"root/b/c": 1.0},
        ),
        ([supervisor("root")], "", {}),
        ([supervisor("root", "stopping")], "", {"root": 1.0}),
        ([supervisor("root", "stopping"), row("root/a")], "root/a", {"root": 1.0}),
        ([supervisor("root/b", "stopping"), row("root/a")], "root/a", {}),
    ],
)
def test_unstable_processes(rows: list[ProcessInfo], path: str, left: dict[str, float]) -> None:
    assert unstable(rows, path, 100.0) == left


@pytest.mark.parametrize(
    ("fields", "is_awaited"),
    [
        ({"autostart": False}, False),
        ({}, False),  # left out by --only
        ({"paused": True, "last_exit": "shutdown"}, False),
        ({"kept": True, "last_exit": "shutdown"}, False),
        ({"status": "standby"}, False),
        ({"last_exit": "shutdown"}, True),  # it has given up
        ({"last_exit": "crash: no port"}, True),
        ({"waits": True}, True),
        ({"paused": True, "state": "stopping"}, True),
    ],
)
def test_nobody_waits_for_a_supervisor_that_is_off_on_purpose(
    fields: dict[str, object], is_awaited: bool
) -> None:
    jobs = replace(supervisor("root/jobs", "undefined"), **fields)
    assert bool(unstable([jobs], "", 100.0)) == is_awaited


class ExitingNode:
    """A node whose root has given up. It exits after the third request for its processes."""

    def __init__(self) -> None:
        node = ProcessInfo("local", "node", "running", 7, "", 0, 0.0)
        self.rows = [[node], [node, ProcessInfo("root", "supervisor", "running", 0, "", 0, 0.0)]]

    def ask(self, request: Any) -> Any:
        if isinstance(request, GetDeclared):
            return Declared(WireSupervisor("root"))
        if isinstance(request, Subscribe):
            return None
        if not self.rows:
            raise EOFError
        return self.rows.pop()

    def report(self, until: float) -> None:
        """Returns at once."""


def test_a_node_without_its_root_is_not_stable() -> None:
    with pytest.raises(EOFError):
        lifecycle._wait_until_stable(cast(ControlConnection, ExitingNode()), "", 60.0, {})


@pytest.mark.parametrize("text", ["15", "TERM", "term", "SIGTERM", "sigterm"])
def test_a_signal_has_a_number_and_two_names(text):
    assert signal_number(text) == 15
