"""The interface through which an update hands a worker's messages and state to a new process."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Protocol

import msgspec

from otp.core.system.linux import is_confined
from otp.core.tree import WireChild
from otp.supervisor.spawner import ChildProcess

NO_HOOKS = "the new class does not define both on_hand_over and on_take_over"
OTHER_USER = "the new process runs as another user"


def may_read_state(old: WireChild, new: WireChild) -> bool:
    """False if unpickling the state would run the code of one user as another."""
    return _other_user(old) in (None, _other_user(new))


def _other_user(spec: WireChild) -> int | None:
    limits = spec.limits
    return limits.user.uid if limits and limits.user and is_confined(spec) else None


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
    arriving: list[bytes] = []
    """The parts of a state that is not complete yet."""
    has_state: bool = False
    """`parts` is a whole state."""
    state_problem: str = ""
    """Why there is no state or, with `has_state`, why it lacks the latest changes."""
    is_state_asked: bool = False
    """The old process was asked for its state before its stop, and then waits for that stop."""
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

    def ask_for_state(self, replacement: Replacement) -> None:
        """Sets `has_state` or `state_problem`. Unless it is stopped, `release` lets it go on."""

    def release(self, replacement: Replacement) -> None:
        """Gives the names and the held messages to the successor, or back to the old process."""

    def end(self, replacement: Replacement) -> None:
        """Releases the messages if they are still held, and forgets the replacement."""
