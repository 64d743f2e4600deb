"""Finds out, before a deploy changes anything, whether it would lose the state of a worker.

This covers what the new tree and the new classes show. Whether the old process can produce its
state shows only in its turn: see `replace.py`.
"""

from __future__ import annotations

import pickle
import socket
from contextlib import closing
from functools import partial

from otp.core import phrases
from otp.core.loop.containment import contained
from otp.core.messages import Reason
from otp.core.protocol.frames import NO_HOOKS_CODE
from otp.core.protocol.paths import is_in_any
from otp.core.tree import WireChild
from otp.releases.table import Release
from otp.spec.diff import Remove, Replace
from otp.supervisor.calls import Respond
from otp.supervisor.replacement import NO_HOOKS, OTHER_USER, may_read_state
from otp.supervisor.spawner import ChildProcess
from otp.updates.code_change import UNCHANGED, CodeChange
from otp.updates.deploy_plan import DeployPlan, address_of, leaves
from otp.updates.members import Member, members
from otp.updates.replace import would_lose_state
from otp.updates.rollout import Rollout
from otp.updates.steps import Steps
from otp.updates.update import Update

RESTARTS_WHOLE = "its changed fields make it restart as a whole"


def require_hand_overs(
    update: Update, code: CodeChange, rollout: Rollout, changes: DeployPlan
) -> Steps[None]:
    """Aborts the deploy if a worker that has the hooks could not pass its state on."""
    for member in with_state(update):
        if cause := _cause_in_tree(member, changes):
            raise would_lose_state(member.display_path, cause, outcome=UNCHANGED)

    checked: set[bytes] = set()  # a pool's workers and a child's keys have one payload
    for member in filter(_has_state, code.stale(rollout)):
        assert member.process is not None
        switch = rollout.switch_at(member.address)
        spec = switch.new if switch else member.spec
        if not may_read_state(member.process.spec, spec):
            raise would_lose_state(member.display_path, OTHER_USER, outcome=UNCHANGED)
        if spec.payload in checked:
            continue
        checked.add(spec.payload)

        code.summary.report(step="checking")
        with closing(_HookCheck(update)) as check:
            start = partial(check.start, spec, member.address, rollout.new)
            lacks_hooks = yield from code.await_result(start)
        if lacks_hooks:
            raise would_lose_state(member.display_path, NO_HOOKS, outcome=UNCHANGED)


def with_state(update: Update, address: str = "") -> list[Member]:
    """Returns the running workers at or below an address whose class has the hooks."""
    found = filter(_has_state, members(update.supervisors.root))
    return [member for member in found if is_in_any(member.address, [address])]


def _has_state(member: Member) -> bool:
    return member.process is not None and member.process.has_hooks and not member.runs_once


def _cause_in_tree(member: Member, changes: DeployPlan) -> str:
    """Returns how the new tree keeps this worker from having a successor, or ""."""
    added = {spec.payload for change in changes.added for spec in leaves(change.spec)}
    for change in (*changes.rebuilt, *changes.later):
        if not is_in_any(member.address, [address_of(change)]):
            continue
        if isinstance(change, Replace):
            return RESTARTS_WHOLE
        # A plain removal is meant to end the state. A move is not.
        if isinstance(change, Remove) and member.spec.payload in added:
            return "the new tree has it under another path"
    return ""


class _HookCheck:
    """Looks at a new class in a process of its release, since the node runs no code of the app."""

    def __init__(self, update: Update) -> None:
        self._spawner = update.spawner
        self._launcher = update.supervisors.launcher
        self._process: ChildProcess | None = None
        self._mailbox: socket.socket | None = None

    def start(self, like: WireChild, address: str, release: Release, then: Respond) -> None:
        """`then` gets True if the class of the spec `like` lacks the hooks."""
        call = "otp.worker.hand_over:stop_without_hooks", {"payload": like.payload}, None
        spec = WireChild(
            id="check",
            kind="function",
            payload=pickle.dumps(call),
            modules=like.modules,
            env=like.env,
            env_file=like.env_file,
            cwd=like.cwd,
            fork=like.fork,
            limits=like.limits,
        )
        self._then = then
        self._process, self._mailbox = self._launcher.spawn_unsupervised(
            spec, f"{address}/{spec.id}", release, self
        )

    def close(self) -> None:
        """Kills the process if it still runs, as after a cancellation."""
        if self._process is not None:
            self._spawner.kill(self._process)

    def process_started(self, process: ChildProcess) -> None: ...
    def process_ignored(self, process: ChildProcess) -> None: ...

    def process_exited(self, process: ChildProcess, reason: Reason) -> None:
        self._launcher.unsupervised_exited(process, reason)
        self._process = None
        if self._mailbox is not None:
            self._mailbox.close()
        # After a crash of the check, the real start reports the error, and loses no state.
        with contained(self._then):
            self._then(reason.text == f"{phrases.EXIT_CODE} {NO_HOOKS_CODE}")
