"""Measures the memory of a forked worker, without the pages that it shares with its fork server.

The proportional set size (PSS) does not do that: it charges each fork for a part of a shared model,
and that part grows when other forks exit. Private pages alone would miss what a worker shares with
its own subprocesses. Only root can see which processes share a page, so that amount is estimated.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Sequence
from functools import cached_property
from typing import NamedTuple

from otp.core.system import linux

_REGION = re.compile(
    rb"^[0-9a-f]+-[0-9a-f]+ \S+ \S+ (\S+ \d+).*?\nPss: +(\d+).*?\nPrivate_Clean: +(\d+)"
    rb".*?\nPrivate_Dirty: +(\d+).*?\nAnonymous: +(\d+).*?\nSwapPss: +(\d+)",
    re.MULTILINE | re.DOTALL,
)
_NO_FILE = b"00:00 0"
MEASURE_SHARE = 0.02
"""The share of its time in which a process measures itself although it seems within its limit."""


class _Usage(NamedTuple):
    """The memory of one process, in bytes. `private` and `shared` count anonymous pages."""

    private: int
    shared: int
    swapped: int
    files: dict[bytes, int]
    """The PSS of each mapped file or block of shared memory, by device and inode."""


def _usage(pid: int) -> _Usage | None:
    try:
        with open(f"/proc/{pid}/smaps", "rb") as smaps:
            regions = _REGION.findall(smaps.read())
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return None
    if not regions:
        return None
    private = 0
    shared = 0
    swapped = 0
    files: dict[bytes, int] = {}
    for file, *sizes in regions:
        proportional, clean, dirty, anonymous, swap = (1024 * int(size) for size in sizes)
        own = min(anonymous, clean + dirty)
        private += own
        shared += anonymous - own
        swapped += swap
        if file != _NO_FILE:
            files[file] = files.get(file, 0) + proportional - own
    return _Usage(private, shared, swapped, files)


class ServerMemory:
    """The memory of a fork server or zygote. It is read once, when a measurement needs it."""

    def __init__(self, pid: int) -> None:
        self._pid = pid

    @cached_property
    def _server(self) -> _Usage | None:
        return _usage(self._pid)

    def added_by(self, pids: Sequence[int]) -> int:
        """Returns the bytes that a fork (the first pid) and its descendants use in addition.

        Raises OSError.
        """
        stack = linux.stack_address(pids[0])
        total = 0
        forks = []
        for pid in pids:
            if linux.stack_address(pid) == stack and (usage := _usage(pid)) is not None:
                forks.append(usage)
                total += usage.private
            else:  # it has executed a program, or we may not inspect it
                total += linux.memory_bytes([pid], exact_above=0)
        server = self._server
        if server is None:  # until it has restarted, only private pages are certain
            return total
        for fork in forks:
            total += sum(size for file, size in fork.files.items() if file not in server.files)
            total += max(0, fork.swapped - server.swapped)
        if len(forks) > 1:
            # What exceeds all the shared pages of the server is shared within this family.
            total += max(0, max(fork.shared for fork in forks) - server.shared)
        return total


class OwnMemory:
    """Checks a fork of the zygote against a limit from within, fast enough for every call.

    Between exact measurements, it estimates the growth. The resident size alone would miss writes
    to shared pages, so each page fault counts too. One fault can bring in a huge page, so
    measurements also expire.
    """

    def __init__(self) -> None:
        self._added = 0
        self._resident = 0
        self._faults = 0
        self._expires = 0.0

    def exceeds(self, limit: int) -> bool:
        """Whether this process uses more than `limit` bytes in addition to its parent."""
        pid = os.getpid()
        resident = linux.resident_bytes(pid)
        if resident <= limit:
            return False
        faults = linux.faulted_bytes()
        growth = max(0, resident - self._resident) + faults - self._faults
        began = time.monotonic()
        if self._added + growth <= limit and began < self._expires:
            return False
        try:
            self._added = ServerMemory(os.getppid()).added_by([pid])
        except OSError:  # it has probably leaked descriptors as well
            return True
        self._resident = resident
        self._faults = faults
        self._expires = began + (time.monotonic() - began) / MEASURE_SHARE
        return self._added > limit
