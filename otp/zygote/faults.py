"""Lets tests hang and crash a worker, by `hang` and `crash` of the pytest plugin.

Each fault has a signal. Workers handle these signals only if the pytest plugin started their node.
"""

from __future__ import annotations

import os
import signal
import time
from typing import Any, NoReturn

from otp.core.errors import InjectedCrash
from otp.core.system.linux import set_process_name

VARIABLE = "OTP_FAULTS"
"""The environment variable of a node whose workers handle the signals."""
ENABLED = bool(os.environ.get(VARIABLE))  # read once, in the zygote
_FIRST_SIGNAL: int = getattr(signal, "SIGRTMIN", 0)  # pytest also loads the plugin outside Linux
HANG = _FIRST_SIGNAL + 10
CRASH = _FIRST_SIGNAL + 11
HUNG_NAME = "otp-hung"
"""The name of a hung worker in /proc/PID/comm."""


def install() -> int:
    """Installs the signal handlers in a worker.

    Returns a descriptor that is readable after a signal. Otherwise a signal that arrives just
    before the worker waits for messages would be handled only at the next message.
    """
    del os.environ[VARIABLE]
    signal.signal(HANG, _hang)
    signal.signal(CRASH, _crash)
    wakeup_fd, written_fd = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.set_wakeup_fd(written_fd, warn_on_full_buffer=False)
    return wakeup_fd


def _hang(*_: Any) -> NoReturn:
    """Blocks the main thread for ever. Other threads continue."""
    set_process_name(HUNG_NAME)
    while True:
        time.sleep(3600)  # not `signal.pause`, which `otp stack` does not interrupt


def _crash(*_: Any) -> NoReturn:
    raise InjectedCrash("crash requested by a test")


def is_hung(pid: int) -> bool:
    """Whether `HANG` has taken effect in this process. Raises FileNotFoundError if it exited."""
    with open(f"/proc/{pid}/comm") as file:
        return file.read().strip() == HUNG_NAME
