"""A time limit that no code of the process can switch off by accident.

There is only one SIGALRM timer in a process, which `signal.alarm` and `signal.setitimer` change. So
this is a timer of its own, with a signal that has no handler: the kernel kills the process.
"""

from __future__ import annotations

import ctypes
import signal
from typing import Any

from otp.core.system.linux import call_error

SIGNAL = int(getattr(signal, "SIGRTMAX", 0))  # missing outside Linux
"""The signal that kills a process after its time limit."""
_CLOCK_MONOTONIC = 1
_SIGEV_SIGNAL = 0


class _SigEvent(ctypes.Structure):
    """`struct sigevent` has 64 bytes; the rest is for other ways to notify."""

    _fields_ = (
        ("value", ctypes.c_void_p),
        ("signo", ctypes.c_int),
        ("notify", ctypes.c_int),
        ("rest", ctypes.c_char * (56 - ctypes.sizeof(ctypes.c_void_p))),
    )


class _Times(ctypes.Structure):
    """`struct itimerspec`: seconds and nanoseconds, of the interval and of the first time."""

    _fields_ = tuple((name, ctypes.c_long) for name in ("every", "every_ns", "first", "first_ns"))


def _libc() -> Any:
    libc = ctypes.CDLL(None, use_errno=True)
    return libc if hasattr(libc, "timer_create") else ctypes.CDLL("librt.so.1", use_errno=True)


class CallTimer:
    """Kills this process with `SIGNAL` at the end of a time limit. Create it after the fork."""

    def __init__(self) -> None:
        self._libc, self._timer = _libc(), ctypes.c_void_p()
        event = _SigEvent(None, SIGNAL, _SIGEV_SIGNAL)
        created = self._libc.timer_create(
            _CLOCK_MONOTONIC, ctypes.byref(event), ctypes.byref(self._timer)
        )
        self._check("timer_create", created)

    def start(self, seconds: float) -> None:
        """Starts the time limit."""
        whole = int(seconds)
        self._set(whole, int((seconds - whole) * 1e9))

    def stop(self) -> None:
        """Ends the time limit."""
        self._set(0, 0)

    def _set(self, seconds: int, nanoseconds: int) -> None:
        times = _Times(0, 0, seconds, nanoseconds)
        result = self._libc.timer_settime(self._timer, 0, ctypes.byref(times), None)
        self._check("timer_settime", result)

    @staticmethod
    def _check(call: str, result: int) -> None:
        if result != 0:
            error = call_error(call, ctypes.get_errno())
            raise OSError(error.errno, f"no timer for call_timeout: {error.strerror}")
