"""The interface through which an update hands a worker's messages and state to a new process."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Protocol

import msgspec

from otp.supervisor.spawner import ChildProcess


class Replacement(msgspec.Struct, eq=False):
    """Tracks the handover from an old process to its successor, for the update and the node."""

    old: ChildProcess
    is_successor: Callable[[ChildProcess], bool]
    changed: Callable[[], None]
    """Is called when one of these processes has been spawned, is ready, has drained or exited."""
    is_seamless: bool = True
    """The successor also inherits the place in groups, and the messages for the old pid."""
    new: ChildProcess | None = None
    """The latest successor, until it exits."""
    has_exited: bool = False
    """Refers to the old process, as do the next two."""
    goal: int = 0
    """The stage of draining that the update waits for, or 0."""
    stage: int = 0
    parts: list[bytes] = []
    """The pickled state. The node never looks into it."""
    has_state: bool = False
    """All parts have arrived."""
    state_problem: str = ""
    taken_by: ChildProcess | None = None


class Switchover(Protocol):
    """Moves messages, names and state to a successor: see `otp.node.replacements`."""

    def begin(self, replacement: Replacement) -> None:
        """Keeps the record up to date from now on."""

    def hold(self, replacement: Replacement) -> None:
        """Makes new messages for the old process wait."""

    def holding_group(
        self, pid: str, address: str, name: str, display_path: str
    ) -> AbstractContextManager[None]:
        """Makes new messages for a pool, or for the keys of a child, wait during the block."""

    def drain(self, replacement: Replacement, goal: int) -> None:
        """Sets `stage` as soon as the old process has reached this one."""

    def take_lanes(self, replacement: Replacement) -> None:
        """Makes the old process give up its lanes during the next drain, for the successor."""

    def release(self, replacement: Replacement) -> None:
        """Gives the names and the held messages to the successor, or back to the old process."""

    def end(self, replacement: Replacement) -> None:
        """Releases the messages if they are still held, and forgets the replacement."""
