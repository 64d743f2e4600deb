"""Tries a log in a forked process. LMDB trusts its file, so a damaged page can kill its reader."""

from __future__ import annotations

import faulthandler
import os
import resource
import signal
import time
import warnings
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from otp.copies.copy_requests import COPY_FILE
from otp.copies.log_user import Wording
from otp.copies.store import LOCK_NAME, Store, StoreCorrupt

PROBE_CPU_SECONDS_MAX = 300
"""Damaged pages can form a cycle. Reading the largest possible log takes less than this."""
CRASH_LOOP_SECONDS = 2.0
PROBE_PAUSE_SECONDS = 0.002
_CRASHES = (signal.SIGBUS, signal.SIGSEGV, signal.SIGABRT, signal.SIGFPE, signal.SIGXCPU)

Pause = Callable[[float], object]
"""Waits, and answers heartbeats meanwhile."""


def refuse_if_fatal(folder: Path, key: str, wording: Wording, pause: Pause) -> None:
    """Raises `StoreCorrupt` if using the log would crash this process."""
    if (folder / COPY_FILE).exists() and (crash := _probe(folder, key, pause)):
        problem = f"it is damaged, so that reading it causes {crash.name}"
        raise StoreCorrupt(str(folder), problem, wording.damaged)


def is_opened_again_soon(folder: Path) -> bool:
    """Notes the time, and returns whether the last process may have crashed on this log.

    The access time of the lock file serves as the note, since it needs no space.
    """
    with suppress(OSError):
        before = (lock := folder / LOCK_NAME).stat()
        os.utime(lock, (time.time(), before.st_mtime))
        return abs(time.time() - before.st_atime) < CRASH_LOOP_SECONDS
    return False


def _probe(folder: Path, key: str, pause: Pause) -> signal.Signals | None:
    """Returns the signal that the file causes. Ordinary errors are left to the real attempt."""
    with suppress(OSError), warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # the child takes no lock of a thread
        if not (pid := os.fork()):
            try:
                _touch_all_pages(folder, key)
            finally:
                os._exit(0)
        while not (ended := os.waitpid(pid, os.WNOHANG))[0]:
            pause(PROBE_PAUSE_SECONDS)
        if os.WIFSIGNALED(ended[1]) and os.WTERMSIG(ended[1]) in _CRASHES:
            return signal.Signals(os.WTERMSIG(ended[1]))
    return None


def _touch_all_pages(folder: Path, key: str) -> None:
    faulthandler.disable()
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    if resource.getrlimit(resource.RLIMIT_CPU)[0] != resource.RLIM_INFINITY:
        signal.signal(signal.SIGXCPU, signal.SIG_IGN)  # the user's limit says nothing about damage
    else:
        resource.setrlimit(resource.RLIMIT_CPU, (PROBE_CPU_SECONDS_MAX, resource.RLIM_INFINITY))
    Store(folder, key=key).touch_all_pages()
