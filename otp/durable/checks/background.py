"""Checks the rows of a shard in a forked process.

The check runs the user's `upgrade` for keys that no call has asked for. In the shard itself, one
that hangs or crashes would take all other keys down, again after each restart.
"""

from __future__ import annotations

import gc
import marshal
import os
import signal
import sys
import traceback
import warnings
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, suppress
from typing import Any, BinaryIO

import msgspec

from otp.core.system import linux
from otp.core.system.linux import create_memory_file
from otp.core.text import shell_word
from otp.durable.checks.checking import ClassCheck
from otp.durable.checks.inherited import Inherited
from otp.durable.fit_record import Baseline, Scan
from otp.durable.rows import Row, decode_row, encode
from otp.durable.runner import NoLimits, Runner
from otp.durable.state.table import Table

PAGE_ROWS = 16
PAGE_SECONDS_MIN = 10.0
PAGE_SECONDS_MAX = 86_400.0
"""A page of rows gets `call_timeout` for each, within these limits."""


def scan_rows(cls: Any, child: str, baseline: Baseline | None, rows: Iterable[Row]) -> Scan:
    """Runs the check of a deploy, in which the baseline stands for the class that is replaced."""
    compare = Runner(cls, child, NoLimits()).compare
    known = baseline or Baseline()
    check = ClassCheck(cls, child, lambda data, is_call: known.explains(*compare(data, is_call)))
    for row in rows:
        check.add(child, row)
    return check.scan()


class BackgroundCheck:
    """Checks a table as it is now. `folder` is the `dir` of the child at the path `child`."""

    def __init__(self, cls: Any, child: str, folder: str, table: Table) -> None:
        self._files = ExitStack()
        self._pid = 0
        self._scan: Scan | None = None
        if not (table.keys or table.laters):
            self._scan = scan_rows(cls, child, None, ())
            return
        try:
            self._fork(cls, child, folder, table)
        except OSError as error:
            self._scan = Scan(None, f"the check could not start: {error.strerror}")

    def _fork(self, cls: Any, child: str, folder: str, table: Table) -> None:
        self._output = self._files.enter_context(_memory_file())
        parent = os.getpid()
        # Reading the table itself would change its reference counts. That copies all its pages,
        # which count towards `memory_max`.
        with _memory_file() as file, warnings.catch_warnings():
            _write_rows(table, file)
            warnings.simplefilter("ignore", DeprecationWarning)  # a deadlock ends at the timer
            self._pid = os.fork()
            if self._pid:
                return
            try:
                if linux.die_with_parent(parent):
                    scan = _scan_in_fork(cls, child, folder, table.notes.fit.baseline, file)
                    self._output.write(encode(scan))
                    self._output.flush()
            except BaseException:  # the user's code can raise anything
                traceback.print_exc()
            finally:
                os._exit(0)

    def poll(self) -> Scan | None:
        """Returns the result, or None while the check runs."""
        if not self._pid:
            return self._scan
        status = 0
        with suppress(ChildProcessError):  # the user's code ignores SIGCHLD
            ended, status = os.waitpid(self._pid, os.WNOHANG)
            if not ended:
                return None
        self._pid = 0
        self._output.seek(0)
        try:
            self._scan = msgspec.msgpack.decode(self._output.read(), type=Scan)
        except msgspec.DecodeError:
            has_hung = os.WIFSIGNALED(status) and os.WTERMSIG(status) == signal.SIGALRM
            text = f"the check {'hung' if has_hung else 'crashed'} while it loaded the data"
            self._scan = Scan(None, f"{text}; look at `upgrade` and the validators")
        return self._scan

    def close(self) -> None:
        """Ends the process, if it still runs."""
        if self.poll() is None:
            with suppress(ChildProcessError, ProcessLookupError):
                os.kill(self._pid, signal.SIGKILL)
                os.waitpid(self._pid, 0)
        self._files.close()


def _memory_file() -> BinaryIO:
    return open(create_memory_file("otp-check"), "w+b")


def _write_rows(table: Table, file: BinaryIO) -> None:
    rows = table.snapshot()
    for start in range(0, len(rows), PAGE_ROWS):
        marshal.dump([data for _, data in rows[start : start + PAGE_ROWS]], file)
    marshal.dump([], file)
    file.flush()


def _read_rows(file: BinaryIO, page_seconds: float) -> Iterator[Row]:
    file.seek(0)
    while page := marshal.load(file):
        signal.setitimer(signal.ITIMER_REAL, page_seconds)
        yield from map(decode_row, page)


def _scan_in_fork(
    cls: Any, child: str, folder: str, baseline: Baseline | None, file: BinaryIO
) -> Scan:
    gc.freeze()
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    inherited = Inherited(folder)
    seconds = min(max(PAGE_SECONDS_MIN, PAGE_ROWS * cls.call_timeout), PAGE_SECONDS_MAX)
    scan = scan_rows(cls, child, baseline, inherited.watching(_read_rows(file, seconds)))
    if not (scan.error and inherited.has_used_connection):
        return scan
    # The error proves nothing. If a state is really unreadable, its first call causes a warning.
    text = "was not fully checked, since it loads its data through a connection of the shard"
    advice = f"use `otp durable {shell_word(child)} --check {cls.__module__}:{cls.__name__}`"
    print(f"{child}: warning: {cls.__name__} {text}; {advice}", file=sys.stderr, flush=True)
    return msgspec.structs.replace(scan, error="")
