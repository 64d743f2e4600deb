"""Decides how a process is replaced: in which order, and with what drain time and trial period.

This module is pure. `replace.py` carries out its decisions.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

import msgspec
from msgspec.structs import replace

from otp.core.tree import UpdateConfig, WireChild, WireSupervisor
from otp.spec.diff import is_awaited, is_job
from otp.supervisor import events as e

if TYPE_CHECKING:  # commands use this module, also on systems that cannot run a node
    from otp.supervisor.running import RunningSupervisor

Mode = Literal["restart", "trial", "swap", "deploy"]
"""How much care a replacement takes.

restart: `otp restart`. It barely drains, and a ready process counts as a success.
trial:   `--rolling` and `otp reload`. A program must also stay up for its `stable_for`.
swap:    `--new-code`, and `--rolling` for keys. A worker also finishes its calls and streams.
deploy:  `otp deploy` and `otp rollback`. A worker also hands over its state.
"""

STABLE_SECONDS = 1.0
"""The default of `stable_for`."""
ROLLBACK_TRIAL_SECONDS_MAX = 5.0
"""The longest trial of a previous version. It has run before, and somebody waits for the error."""
WAIT_SECONDS_MAX = 600.0
"""The time for draining with `shutdown: infinity`, and for a start without a `ready` probe."""
BRIEF_SECONDS = 0.25
"""The time for draining in a plain restart, which is often meant to get rid of a stuck worker.
Also the time with `shutdown: brutal_kill`, and for reading the last messages after a late drain."""


class ChildState(msgspec.Struct, frozen=True, kw_only=True):
    """The facts about a child that decide how it is replaced."""

    spec: e.ChildTree
    parent: WireSupervisor
    is_active: bool = True
    """Whether the child is running, or is waiting for a restart."""
    is_serving: bool = True
    is_recurring: bool = False
    """Whether the child is known to exit when its work is done, and to be started again."""
    has_hooks: bool = False
    """Whether the child's class can hand over its state."""


class ReplacePolicy(msgspec.Struct, frozen=True, kw_only=True):
    """The rules for one replacement. See `ReplaceChild` for the first three."""

    start_first: bool
    stable_for: float
    may_finish: bool
    hands_over: bool


def replace_policy(
    mode: Mode, child: ChildState, new: e.ChildTree, options: UpdateConfig
) -> ReplacePolicy:
    """Returns the rules for giving a child a process with the spec `new`, which has `options`."""
    start_first = _starts_first(mode, child, new, options)
    stable_for = 0.0
    # A supervisor has no trial. A plain restart has one only while the old process still serves.
    if isinstance(new, WireChild) and (start_first or mode != "restart"):
        stable_for = options.stable_for or 0.0
    may_finish = child.is_recurring and not start_first
    # An early exit is the normal end of a job, but a failure if a server ran before.
    may_be_job = not child.is_active or (is_job(new) and not start_first)
    # A restart or reload accepts that exit, unless the child is `permanent` and so must stay up.
    if may_be_job and new.restart != "permanent" and not is_seamless(mode):
        may_finish = True
    return ReplacePolicy(
        start_first=start_first,
        stable_for=stable_for,
        may_finish=may_finish,
        hands_over=mode == "deploy",
    )


def _starts_first(mode: Mode, child: ChildState, new: e.ChildTree, options: UpdateConfig) -> bool:
    # Only single processes can overlap, and that only helps if the old one serves.
    if not (child.is_serving and isinstance(child.spec, WireChild) and isinstance(new, WireChild)):
        return False
    if child.spec.stop_command or new.stop_command:  # it could stop the other process
        return False
    if is_seamless(mode):
        # A dynamic child, a key or a shard cannot have two processes at once.
        if child.parent.strategy == "simple_one_for_one" or child.parent.durable:
            return False
        if child.spec.kind != "program":
            # A worker does not inherit the order, and can hand over its state only as it stops.
            is_requested = new.update is not None and new.update.order == "start_first"
            return is_requested and not child.has_hooks
    # Another address may have the same port, or the old process may have bound it itself.
    return options.order == "start_first" and new.socket == child.spec.socket


def is_seamless(mode: Mode) -> bool:
    """Whether the replacement must not fail any call or stream."""
    return mode in ("swap", "deploy")


def drain_seconds(mode: Mode, spec: WireChild) -> float:
    """Returns how long the old process, which has this spec, may take to finish its work."""
    return grace_seconds(spec) if is_seamless(mode) else BRIEF_SECONDS


def grace_seconds(spec: WireChild) -> float:
    """Returns the `shutdown` of a spec as a finite time."""
    if spec.shutdown == "infinity":
        return WAIT_SECONDS_MAX
    if isinstance(spec.shutdown, str):
        return BRIEF_SECONDS
    return float(spec.shutdown)


def options_of(spec: e.ChildTree, supervisor: RunningSupervisor | None) -> UpdateConfig:
    """Returns the `update` of a child. Its supervisors, then the defaults, give what is missing."""
    configs = [spec.update]
    is_singleton = spec.singleton
    while supervisor is not None:
        is_singleton = is_singleton or supervisor.spec.singleton
        configs.append(supervisor.spec.update)
        supervisor = supervisor.parent
    has_socket = isinstance(spec, WireChild) and bool(spec.socket)
    own = UpdateConfig(
        order="start_first" if has_socket else "stop_first", stable_for=STABLE_SECONDS, pause=0.0
    )
    for config in reversed(configs):  # the nearest setting wins
        for name in ("order", "stable_for", "pause"):  # for `group`, see `otp.spec.groups`
            if (value := getattr(config, name, None)) is not None:
                own = replace(own, **{name: value})
    if not isinstance(spec, WireChild):
        return replace(own, order="stop_first")
    # A worker has run its `__init__`, a job ends soon, and neither can run twice.
    if spec.kind != "program" or runs_to_completion(spec):
        return replace(own, order="stop_first", stable_for=0.0)
    return replace(own, order="stop_first") if is_singleton else own


def runs_to_completion(spec: WireChild) -> bool:
    """Whether this is certainly a job. With `autostart`, `restart: never` may be a server too."""
    return is_awaited(spec) or (is_job(spec) and not spec.autostart)
