"""Notes when programs exit during an upgrade, since their supervisors hear of that only later.

Restart limits need the true times, or all exits of a slow upgrade would count as simultaneous.
"""

from __future__ import annotations

import os
from contextlib import suppress

from otp.core.loop.reactor import Descriptor, Reactor
from otp.core.system.linux import open_pidfd
from otp.supervisor.spawner import ChildProcess


class ExitTimes:
    """`times` has the first sign of each exit, on the monotonic clock, which outlasts `execve`."""

    def __init__(self, reactor: Reactor) -> None:
        self.times: dict[ChildProcess, float] = {}
        self._reactor = reactor
        self._pidfds: dict[ChildProcess, Descriptor] = {}

    def note(self, process: ChildProcess) -> None:
        """The process has exited, at the latest now."""
        self.times.setdefault(process, self._reactor.now())
        self._close(process)

    def watch(self, process: ChildProcess) -> None:
        """Notes the exit without the zygote, which reports none during its imports."""
        with suppress(OSError):  # the exit then counts as of the zygote's report
            self._pidfds[process] = Descriptor(open_pidfd(process.os_pid))
            self._reactor.read(self._pidfds[process], lambda: self.note(process))

    def stop_watching(self) -> None:
        """Frees the descriptors, which the start of the tree may need."""
        for process in list(self._pidfds):
            self._close(process)

    def _close(self, process: ChildProcess) -> None:
        if (pidfd := self._pidfds.pop(process, None)) is not None:
            self._reactor.forget(pidfd)
            os.close(pidfd.fileno())
