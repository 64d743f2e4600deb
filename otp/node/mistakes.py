"""Shows the exceptions that the node has survived, in its log and in its status."""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable
from contextlib import suppress
from traceback import walk_tb

from otp.core.loop.containment import is_system_error
from otp.core.protocol.frames import NodeConfig
from otp.core.requests import Condition
from otp.core.text import one_line

WARNING_SECONDS = 300.0
"""How long the status warns of an exception, beyond the time that `alerts` need to notice it."""
QUIET_INTERVALS = 3
QUIET_SECONDS_MIN = 2.0
"""A repeating system error is over after `QUIET_INTERVALS` of its own, but no sooner than this."""
LOGGED_MAX = 100
"""How many different tracebacks a node logs."""
FILE_VARIABLE = "OTP_MISTAKES_FILE"
"""For otp's own tests, which fail if a node has appended a traceback to this file."""


def traceback_of(error: BaseException) -> str:
    """Returns the places of an exception. Their source lines may be on a disk that hangs."""
    return "Traceback (most recent call last):\n" + "".join(
        f'  File "{frame.f_code.co_filename}", line {line}, in {frame.f_code.co_name}\n'
        for frame, line in walk_tb(error.__traceback__)
    )


def summary_of(error: BaseException) -> str:
    return one_line(f"{type(error).__name__}: {error}")


class Mistakes:
    """Records what `otp.core.loop.containment` has caught. `log` gets each traceback once."""

    def __init__(self, config: NodeConfig, log: Callable[[str], None]) -> None:
        self._log = log
        self._logged: set[object] = set()
        self._seconds = WARNING_SECONDS
        if config.alerts is not None:
            self._seconds += config.alerts.every + config.alerts.grace
        self._warning: list[Condition] = []
        self._until = 0.0
        self._last_system_error = -math.inf
        self._note: list[Condition] = []
        self._note_until = 0.0

    def record(self, error: Exception) -> str:
        """Returns the problem, for the answer to a request or the reason of an exit."""
        summary = summary_of(error)
        places = traceback_of(error)
        if is_system_error(error):
            problem = text = f"a system call failed in the node ({error}); check limits and disks"
            self._note_if_repeated(error)
        else:
            problem = f"the node has hit a bug in otp ({summary}); please report it"
            text = f"{problem}\n{places}{summary}"
            self._warn(f"{problem}, with the traceback from `otp events`. The node runs on")
            with suppress(KeyError, OSError), open(os.environ[FILE_VARIABLE], "a") as file:
                print(text, file=file)

        key = type(error), places
        if key not in self._logged and len(self._logged) < LOGGED_MAX:
            self._logged.add(key)  # first, since logging may be what fails
            self._log(text)
        return problem

    def _warn(self, text: str) -> None:
        since = self._warning[0].since if time.monotonic() < self._until else time.time()
        self._warning = [Condition("internal_error", text, since=since)]
        self._until = time.monotonic() + self._seconds

    def _note_if_repeated(self, error: Exception) -> None:
        """Nobody reports that the call works again, so the note ends when the errors do."""
        now = time.monotonic()
        interval = now - self._last_system_error
        self._last_system_error = now
        if interval > WARNING_SECONDS:
            return

        text = f"system calls keep failing in the node ({error}), so it may skip checks and jobs"
        self._note = [Condition("system_error", f"{text}; check limits and disks")]
        quiet = min(max(QUIET_INTERVALS * interval, QUIET_SECONDS_MIN), WARNING_SECONDS)
        # One round of checks may have several errors, whose short intervals say nothing.
        self._note_until = max(self._note_until, now + quiet)

    def conditions(self) -> list[Condition]:
        now = time.monotonic()
        warning = self._warning if now < self._until else []
        note = self._note if now < self._note_until else []
        return warning + note
