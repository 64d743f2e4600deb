"""Runs a command of the user when a supervisor gives up on a child: `node: on_give_up`."""

from __future__ import annotations

import os
import signal
import sys
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress

import msgspec

from otp.core.imports.importer import without_python_path
from otp.core.loop.reactor import Reactor, Timer
from otp.core.messages import AUTO_SHUTDOWN
from otp.core.reports import BACKOFF, EssentialEnded, GaveUp, Report, RestartDelayed
from otp.core.system import executables
from otp.core.system.linux import spawn

WAITING_MAX = 20
"""Alarms that wait while the command runs. Further ones would say the same."""
SECONDS_MAX = 60.0
"""How long the command may run for one alarm."""
LAST_SECONDS_MAX = 10.0
"""How long the node waits for it before it exits: the last alarm is often about the whole tree."""


class Event(msgspec.Struct, frozen=True):
    """The path and the reason that the command gets, in OTP_PATH and OTP_REASON."""

    path: str
    reason: str


def alarm_of(report: Report) -> Event | None:
    """Returns the alarm for a report, if it is one: something stays down, at least for a while."""
    match report:
        case GaveUp(path, _, reason) if reason != AUTO_SHUTDOWN:
            return Event(path, str(reason.text or reason))
        case RestartDelayed(path, _, _, text) if text != BACKOFF:
            return Event(path, text)
        case EssentialEnded(path, _, reason, exit_code) if exit_code:
            return Event(path, reason)
    return None


def _as_variable(reason: str) -> str:
    """Replaces what no variable can hold. A reason may quote any error of a child."""
    data = reason.replace("\0", "?").encode(sys.getfilesystemencoding(), "backslashreplace")
    return os.fsdecode(data)


class Alarm:
    """Runs the command once for each alarm, one after the other."""

    def __init__(
        self,
        command: Sequence[str],
        node: str,
        reactor: Reactor,
        report_problem: Callable[[str], None],
    ) -> None:
        self._command = command
        self._node = node
        self._reactor = reactor
        self._report_problem = report_problem
        self._waiting = deque[Event]()
        self._pid = 0
        self._limit: Timer | None = None

    def report(self, report: Report) -> None:
        """Runs the command if this report calls for an alarm."""
        event = alarm_of(report) if self._command else None
        if event is not None and event not in self._waiting and len(self._waiting) < WAITING_MAX:
            self._waiting.append(event)
            self._next()

    def _next(self) -> None:
        while self._waiting and not self._pid:
            self._run(self._waiting.popleft())

    def _run(self, event: Event) -> None:
        reason = _as_variable(event.reason)
        variables = {"OTP_NODE": self._node, "OTP_PATH": event.path, "OTP_REASON": reason}
        environment = without_python_path(os.environ) | variables
        stdin = (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0)
        try:
            self._pid = spawn(self._command, environment, [stdin], own_group=True)
        except OSError as error:
            name = self._command[0]
            _, cause = executables.why_failed(error, name, environment.get("PATH", os.defpath))
            self._report_problem(f"cannot run {name} (on_give_up): {cause}")
            return
        self._limit = self._reactor.after(SECONDS_MAX, self._kill)

    def _kill(self) -> None:
        self._report_problem(f"{self._command[0]} was killed after {SECONDS_MAX:g} s (on_give_up)")
        with suppress(ProcessLookupError):
            os.killpg(self._pid, signal.SIGKILL)

    def exited(self, pid: int, status: int) -> None:
        """Handles the exit of any child of the node."""
        if pid != self._pid:
            return
        self._pid = 0
        if self._limit is not None:
            self._limit.cancel()
        if code := os.waitstatus_to_exitcode(status):
            self._report_problem(f"{self._command[0]} exited with {code} (on_give_up)")
        self._next()

    def finish(self) -> None:
        """Waits for the alarms that are left, for at most `LAST_SECONDS_MAX`."""
        end = time.monotonic() + LAST_SECONDS_MAX
        while self._pid and time.monotonic() < end:
            pid, status = os.waitpid(self._pid, os.WNOHANG)
            if pid:
                self.exited(pid, status)
            else:
                time.sleep(0.02)
        if self._pid:
            print(f"{self._command[0]} was killed because the node is exiting", file=sys.stderr)
            with suppress(ProcessLookupError):
                os.killpg(self._pid, signal.SIGKILL)
