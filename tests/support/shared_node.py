"""One node for all tests of a process: each test hangs its own children below the root.

A node costs a test about a third of a second of CPU time, and children on a node that runs cost a
tenth of that.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import otp
from otp.client.nodes.run_dir import RUNS_DIR
from otp.client.start import launch
from otp.testing import BreakableNode
from otp.zygote import faults

RESTARTS_MAX = 1_000_000
"""The root never gives up, since it counts the restarts of all tests."""
PRELOAD = (
    "otp.tasks.runner",
    "tests.otp.programs",
    "tests.otp.counters",
    "tests.otp.actor.actors",
    "otp.actor.blocking_loop",
    "tests.system.workers",
    "tests.system.odd_workers",
    "tests.system.messages.task_workers",
    "tests.system.processes.care_workers",
)
"""Small modules with the classes of workers. A worker of another module imports it."""

Grow = Callable[[otp.Supervisor], BreakableNode]


def _own_parts(node: otp.Node) -> set[int]:
    """The pids of the node, its zygote, its mailroom and its logger."""
    return {row.pid for row in node.processes() if row.path.partition("/")[0] != "root"}


class SharedNode:
    """Starts the node at its first use, and again after a test has stopped it.

    `options` are those of `otp.start`. `runs` is the folder in which the `otp` command finds it.
    """

    def __init__(self, **options: Any) -> None:
        self._options = {"preload": PRELOAD, **options}
        self._folder = tempfile.TemporaryDirectory(prefix="otp")
        self.runs = os.path.join(self._folder.name, "runs")
        self._node: BreakableNode | None = None
        self._parts: set[int] = set()

    def grow(self, tree: otp.Supervisor) -> BreakableNode:
        """Starts the children of `tree`. Their paths are the same as on a node of their own.

        Use `otp_start` for a tree with options of the node, with another strategy at the root, or
        with a root that gives up.
        """
        if tree.strategy != "one_for_one" or tree.id != "root" or tree.node is not None:
            raise ValueError(f"this tree needs a node of its own: use otp_start; {tree}")
        if self._node is None or self._node.lifeline.exit_reason():
            self.stop()
            root = otp.Supervisor("root", max_restarts=RESTARTS_MAX)
            environ = {**os.environ, faults.VARIABLE: "1", RUNS_DIR: self.runs}
            self._node = launch(BreakableNode, root, log="text", environ=environ, **self._options)
            self._parts = _own_parts(self._node)
        for child in tree.children:
            self._node.start_child("/", child)
        return self._node

    def clear(self) -> None:
        """Removes all children in reverse order, also those that the test has added.

        If the test has killed a part of the node, such as its mailroom, the node is stopped: the
        next test must not meet a restart that is under way.
        """
        if self._node is None or self._node.lifeline.exit_reason():
            return
        self._node.heal()
        if _own_parts(self._node) != self._parts:
            self.stop()
            return
        for child in reversed(self._node.which_children()):
            with suppress(otp.SupervisorError):  # a temporary child has exited meanwhile
                self._node.terminate_child("/", child.id)
                self._node.delete_child("/", child.id)

    def stop(self) -> None:
        """Stops the node, so that this process has no children. The next test starts a new one."""
        if self._node is not None:
            self._node.close()
            self._node = None

    def close(self) -> None:
        """Stops the node for good."""
        self.stop()
        self._folder.cleanup()
