"""Asks a node for an upgrade, and waits for the outcome. See `otp.upgrade`."""

from __future__ import annotations

import time
from contextlib import closing, suppress

from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.nodes.control_connection import ControlConnection, NoReplyInTime
from otp.client.starting.upgradable import RESTART, USE_UPGRADE, obstacle
from otp.core.errors import Disconnected, NotRunning, OtpError
from otp.core.requests import (
    AwaitUpgrade,
    Declared,
    GetConditions,
    Upgrade,
    UpgradeRefusal,
    UpgradeResult,
)

SETTLE_SECONDS_MAX = 2.0
"""How long a refusal may take to pass, such as that of a child between two runs of `recycle`."""
SETTLE_INTERVAL = 0.05
VERSIONS_MAX = 3
"""One upgrade involves so many versions of a node: the old, the new, and the old again."""


def ask_for(control: ControlConnection, request: Upgrade) -> UpgradeRefusal | None:
    """Sends the request, and repeats it briefly while the node's refusal may pass."""
    deadline = time.monotonic() + SETTLE_SECONDS_MAX
    while True:
        refusal: UpgradeRefusal | None = control.ask(request)
        if refusal is None or not refusal.may_pass or time.monotonic() > deadline:
            return refusal
        time.sleep(SETTLE_INTERVAL)


def outcome_of(run_dir: str, seconds: float) -> UpgradeResult:
    """Waits so long for each version that the node runs. Raises OtpError."""
    for _ in range(VERSIONS_MAX):
        try:
            # Between two versions, the node's marker names none.
            with closing(ControlConnection.of(run_dir, any_version=True)) as control:
                result: UpgradeResult = control.ask(AwaitUpgrade(), timeout=seconds)
        except Disconnected:  # each `execve` closes the connection, but the socket keeps listening
            continue
        except NotRunning:
            break
        except NoReplyInTime:
            text = f"the upgrade is still under way after {seconds:g} s; see `otp status`"
            raise OtpError(text) from None
        return result
    raise OtpError("the node has exited, and its programs with it; see `otp logs`, and start it")


def is_upgrading(run_dir: str) -> bool:
    """Returns whether an upgrade is under way. False if the node is gone, or does not answer."""
    for _ in range(VERSIONS_MAX):
        try:
            with closing(ControlConnection.of(run_dir)) as control:
                found = control.ask(GetConditions(), timeout=ANSWER_SECONDS_MAX).found
        except Disconnected:
            continue
        except OtpError:
            break
        return any(condition.kind == "upgrading" for condition in found)
    return False


def has_survived(run_dir: str) -> bool:
    """Returns whether a node that has closed a connection still runs, as after an `execve`."""
    if is_upgrading(run_dir):
        return True
    with suppress(OtpError), closing(ControlConnection.of(run_dir)) as control:
        control.ask(GetConditions(), timeout=ANSWER_SECONDS_MAX)
        return True
    return False


def way_to_version(control: ControlConnection | None, declared: Declared, version: str) -> str:
    """Says how a node gets another version of otp.

    An upgrade refuses undeployed code, and a deploy refuses another version. If the node has both,
    neither command can go first.
    """
    if obstacle(declared, version):
        return RESTART
    if control is not None:
        refusal = control.ask(Upgrade(), timeout=ANSWER_SECONDS_MAX)
        if refusal is not None and refusal.needs_deploy:
            return RESTART
    return USE_UPGRADE
