"""Starts and stops the child behind a relay, with ordinary requests to its node.

A child can have several relays: replicas, one for each of its ports, or the old and the new process
during a deploy. Each holds a shared lock on a file while it needs the child, and a stop takes the
exclusive lock. The kernel releases the lock of a relay that is killed.
"""

from __future__ import annotations

import fcntl
import os
import zlib
from collections.abc import Sequence
from contextlib import closing, suppress
from typing import Any

from otp.cli.command import OK, complain
from otp.client.control.failed_wakes import IN_TRANSITION, failure_of, ready_pids
from otp.client.nodes.control_connection import ControlConnection
from otp.core.errors import Disconnected, OtpError, SupervisorError
from otp.core.node_files import run_marker
from otp.core.protocol.paths import is_within
from otp.core.requests import (
    GetConditions,
    ListUpdates,
    NodeInfo,
    ProcessInfo,
    RestartChild,
    StopChild,
    UpdateInfo,
)
from otp.core.status.states import LOOP_CRASHES, state_name
from otp.core.text import shell_word


class StartFailed(OtpError):
    """The child was started, but did not become ready."""


class Server:
    """The child with this full path. All methods block, and raise OtpError or OSError."""

    def __init__(self, run_dir: str, path: str) -> None:
        self.path = path
        self.is_on_trial = False
        """True from a start until the relay has connected to the child."""
        self._run_dir = run_dir
        above, _, self._id = path.partition("/")[2].rpartition("/")
        self._supervisor = above or "/"

        # A path can be too long for the name of a file.
        file = run_marker.relay_lock(run_dir, zlib.crc32(path.encode()))
        self._lock = os.open(file, os.O_RDONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600)

    def wake(self) -> frozenset[int]:
        """Starts the child if it is stopped. Returns its pids, or none if it is not ready yet."""
        try:
            return self._wake()
        except OtpError:
            if self._is_upgrading():
                return frozenset()  # the client can wait for the next version of the node
            raise

    def _is_upgrading(self) -> bool:
        with suppress(OtpError):
            try:
                conditions = self._ask(GetConditions())
            except Disconnected:  # the old version has just left, and the next one will answer
                conditions = self._ask(GetConditions())
            return any(one.kind == "upgrading" for one in conditions.found)
        return False

    def _wake(self) -> frozenset[int]:
        if not self._try_lock(fcntl.LOCK_SH):
            return frozenset()

        rows = self._rows()
        if not rows:
            raise OtpError("it was removed, or its supervisor is not running; see `otp ps`")
        if rows[0].kept:
            raise OtpError(f"it is kept stopped until `otp start {shell_word(self.path)}`")
        if state_name(rows[0]) == "standby":
            raise OtpError("it is a singleton that this node does not hold; see `otp ps`")

        if self.is_on_trial:
            self._check_trial(rows)
        if _is_asleep(rows[0]):
            log(f"starting {self.path} for a client")
            self._start()
            self.is_on_trial = True
            rows = self._rows()
        return ready_pids(rows)

    def sleep(self) -> bool:
        """Stops the child. Returns False if another relay or an update still needs it."""
        self._release()
        if not self._try_lock(fcntl.LOCK_EX):
            return False

        try:
            rows = self._rows()
            if not rows or _is_asleep(rows[0]):
                return True
            if is_updating(self._ask(ListUpdates())):
                return False  # a stop would cancel the child's update
            log(f"stopping {self.path}, which is idle")
            self._ask(StopChild(self._id, failure=failure_of(rows)), self._supervisor)
            return True
        finally:
            fcntl.flock(self._lock, fcntl.LOCK_UN)

    def release_if_stopped(self) -> bool:
        """Gives up the claim on a child that needs no idle stop. Returns whether it has."""
        rows = self._rows()
        if rows and not (rows[0].kept or _is_asleep(rows[0])):
            return False
        self._release()
        return True

    def _release(self) -> None:
        self.is_on_trial = False  # the next client deserves a new attempt
        fcntl.flock(self._lock, fcntl.LOCK_UN)

    def _start(self) -> None:
        advice = f"see `otp logs {shell_word(self.path)}`"
        try:
            started = self._ask(RestartChild(self._id), self._supervisor)
        except SupervisorError as error:
            if error.reason in ("running", "restarting"):  # somebody else was faster
                return
            raise StartFailed(f"it has failed ({error.detail or error}); {advice}") from error
        if started.state == "undefined":
            raise StartFailed(f"it has exited instead of serving; {advice}")

    def _check_trial(self, rows: Sequence[ProcessInfo]) -> None:
        """Finds the failures that come after the reply to a start, as they do without `ready`."""
        advice = f"see `otp logs {shell_word(self.path)}`"
        if state_name(rows[0]) in ("failed", "finished"):
            self.is_on_trial = False
            raise StartFailed(f"it has exited ({rows[0].last_exit}); {advice}")

        if ready_pids(rows):
            return
        for row in rows:
            if state_name(row) == "restarting" and (row.crashes or 0) >= LOOP_CRASHES:
                raise StartFailed(f"{row.path} keeps exiting ({row.last_exit}); {advice}")

    def _try_lock(self, kind: int) -> bool:
        try:
            fcntl.flock(self._lock, kind | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    def _rows(self) -> list[ProcessInfo]:
        return [row for row in self._ask(NodeInfo()) if is_within(row.path, self.path)]

    def _ask(self, request: object, to: str = "node") -> Any:
        with closing(ControlConnection.of(self._run_dir)) as control:
            return control.ask(request, to=to)


def log(text: str) -> None:
    """Writes a line to the relay's log."""
    with suppress(OSError):  # a broken log must not end the connections
        complain(OK, text)


def _is_asleep(row: ProcessInfo) -> bool:
    """Whether a child has no process, and gets none without a request."""
    return row.state == "undefined" and state_name(row) not in IN_TRANSITION


def is_updating(updates: Sequence[UpdateInfo]) -> bool:
    """Returns whether a deploy, reload or restart is under way."""
    return any(update.state in ("waiting", "running") for update in updates)
