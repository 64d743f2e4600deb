"""Tells the work of the kernel's OOM killer from other SIGKILLs, by a counter of the cgroup."""

from __future__ import annotations

import os
from contextlib import suppress

EXPIRY_SECONDS = 5.0
"""The interval of `OomKills.expire`. A large process needs seconds to release its memory."""
COUNTERS_BYTES_MAX = 4096


class OomKills:
    """The OOM kills in this process's cgroup that no exit has accounted for yet.

    The kernel counts a kill before it sends the signal, but does not name the victim. So each kill
    explains at most one exit, and expires: the victim may have been a child's subprocess.
    """

    def __init__(self, membership: str = "/proc/self/cgroup", root: str = "/sys/fs/cgroup") -> None:
        candidates = _counter_files(membership, root)
        self.file = next((file for file in candidates if _count(file) is not None), "")
        self._accounted = _count(self.file) or 0
        self._at_last_expiry = self._accounted

    def claim(self) -> bool:
        """Accounts for one kill. Returns False if there is none, or the counter cannot be read."""
        if (_count(self.file) or 0) <= self._accounted:
            return False
        self._accounted += 1
        return True

    def expire(self) -> None:
        """Forgets the kills that happened before the previous call."""
        self._accounted = max(self._accounted, self._at_last_expiry)
        self._at_last_expiry = _count(self.file) or 0


def _counter_files(membership: str, root: str) -> list[str]:
    """Returns the possible places of the counter, for cgroup v2 and v1."""
    files = []
    with suppress(OSError, ValueError), open(membership) as lines:
        for line in lines:
            _, controllers, path = line.rstrip("\n").split(":", 2)
            if not controllers:
                files.append(f"{root}{path}/memory.events")
            elif "memory" in controllers.split(","):
                files.append(f"{root}/memory{path}/memory.oom_control")
                # A container sees the host's path, but has its own group mounted at the top.
                files.append(f"{root}/memory/memory.oom_control")
    return files


def _count(file: str) -> int | None:
    # The restart of each killed process waits for this, so it does without a file object.
    try:
        fd = os.open(file, os.O_RDONLY)
        try:
            words = os.read(fd, COUNTERS_BYTES_MAX).split()
        finally:
            os.close(fd)
        return int(words[words.index(b"oom_kill") + 1])
    except OSError, LookupError, ValueError:
        return None
