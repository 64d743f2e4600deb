"""Checks a log in a forked process before it is used, and rewrites it if its pages are damaged.

LMDB trusts its file, so a damaged page can crash or hang its user. Reading the log is no test of
that: a wrong free list, for example, shows only in some later commit.
"""

from __future__ import annotations

import faulthandler
import os
import resource
import signal
import sys
import time
import warnings
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

from otp.copies.copy_requests import COPY_FILE
from otp.copies.log_user import ErrorMessages
from otp.copies.store import LOCK_NAME, Store, StoreCorrupt, StoreError
from otp.copies.store_files import has_damaged_pages, read_ahead

PROBE_CPU_SECONDS_MIN = 3.0
PROBE_BYTES_PER_SECOND = 1 << 20
"""Damaged pages can form a cycle. Checking and rewriting a log is many times faster than this."""
CRASH_LOOP_SECONDS = 2.0
PROBE_PAUSE_SECONDS = 0.002

_UNCHANGED = 0
_REWRITTEN = 10
_INCOMPLETE = 11
_CRASHES = (signal.SIGBUS, signal.SIGSEGV, signal.SIGABRT, signal.SIGFPE)
_FATAL = {
    _INCOMPLETE: "some entries cannot be read",
    -signal.SIGPROF: "reading it never ends",
    **{-crash: f"reading it causes {crash.name}" for crash in _CRASHES},
}
"""The exit codes of a probe whose log is beyond repair."""

Pause = Callable[[float], object]
"""Waits, and answers heartbeats meanwhile."""


def refuse_if_fatal(folder: Path, key: str, error_messages: ErrorMessages, pause: Pause) -> None:
    """Raises `StoreCorrupt` if the log has damaged pages, unless rewriting it repairs them."""
    if not (folder / COPY_FILE).exists():
        return
    code = _probe(folder, key, pause)
    if code in _FATAL:
        raise StoreCorrupt(
            str(folder), f"it is damaged, so that {_FATAL[code]}", error_messages.damaged
        )
    if code == _REWRITTEN:
        text = "it had damaged pages, and was rewritten with all its entries; check the disk"
        print(f"copy {folder}: {text}", file=sys.stderr)


def is_opened_again_soon(folder: Path) -> bool:
    """Notes the time, and returns whether the last process may have crashed on this log.

    The access time of the lock file serves as the note, since it needs no space.
    """
    with suppress(OSError):
        before = (lock := folder / LOCK_NAME).stat()
        os.utime(lock, (time.time(), before.st_mtime))
        return abs(time.time() - before.st_atime) < CRASH_LOOP_SECONDS
    return False


def _probe(folder: Path, key: str, pause: Pause) -> int:
    """Returns the exit code of the probe. Ordinary errors are left to the real attempt."""
    code = _UNCHANGED
    with suppress(OSError), warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # the child takes no lock of a thread
        if not (pid := os.fork()):
            try:
                read_ahead(str(folder / COPY_FILE))
                _expect_crash(folder)
                if has_damaged_pages(str(folder)) or not _accepts_changes(folder, key):
                    code = _salvage(folder, key)
            finally:
                os._exit(code)
        while not (ended := os.waitpid(pid, os.WNOHANG))[0]:
            pause(PROBE_PAUSE_SECONDS)
        code = os.waitstatus_to_exitcode(ended[1])
    return code


def _expect_crash(folder: Path) -> None:
    faulthandler.disable()
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    seconds = (folder / COPY_FILE).stat().st_size / PROBE_BYTES_PER_SECOND
    signal.signal(signal.SIGPROF, signal.SIG_DFL)
    signal.setitimer(signal.ITIMER_PROF, PROBE_CPU_SECONDS_MIN + seconds)


def _accepts_changes(folder: Path, key: str) -> bool:
    with closing(Store(folder, key=key)) as store:
        return store.rehearse_change()


def _salvage(folder: Path, key: str) -> int:
    store = None
    try:
        store = Store(folder, key=key, sync=True)
        store.salvage()
    except StoreCorrupt:
        # If the log does not even open, the real attempt says why.
        return _UNCHANGED if store is None else _INCOMPLETE
    except StoreError, OSError:  # such as a full disk, or a copy that is in use
        return _UNCHANGED
    except Exception:  # damaged sizes can cause any error, even MemoryError
        return _INCOMPLETE
    return _REWRITTEN
