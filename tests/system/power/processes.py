"""Ends all processes of a machine at once, as a power cut does."""

from __future__ import annotations

import signal
from contextlib import suppress

import psutil

from otp.testing import eventually
from tests.support.orphans import marked, running

KILL_SECONDS_MAX = 60


def kill_marked(mark: str) -> None:
    """Kills the marked processes. They are frozen first, so that none reacts to another's end."""
    while found := marked(mark):
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for process in found:
                with suppress(psutil.NoSuchProcess):
                    process.send_signal(number)
        eventually(lambda: not running(each.pid for each in found), within=KILL_SECONDS_MAX)
