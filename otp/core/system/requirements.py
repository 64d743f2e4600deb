"""Checks that the machine can run a node, before anything starts.

All other code must work outside Linux too, so no module reads a name that only Linux has while it
is imported. Those that the pytest plugin imports do not even rely on POSIX.
"""

from __future__ import annotations

import os
import select
import sys
from collections.abc import Callable

from otp.core.errors import NotRunning, StartError
from otp.core.system import linux

LINUX_PLATFORMS = ("linux", "android")
"""The values of `sys.platform` on a Linux kernel."""

_SYSTEM_CALLS: dict[str, Callable[[], object]] = {
    "pidfd_open": lambda: os.close(linux.open_pidfd(os.getpid())),
    "memfd_create": lambda: os.close(linux.create_memory_file("otp-probe")),
    # gevent removes `epoll` from the caller. Only the node needs it, which is a new interpreter.
    "epoll_create1": lambda: select.epoll().close() if hasattr(select, "epoll") else None,
    "prctl(PR_SET_CHILD_SUBREAPER)": linux.try_subreaper,
}
"""A harmless use of each call without which no node runs. Calls that only some features need do
not belong here. The version of the kernel would not tell: a sandbox can refuse any call."""
_PROC_FILES = ("/proc/self/stat", "/proc/self/fd", "/proc/self/task")


def platform_problem() -> str:
    """Returns why this operating system has no nodes. Empty on Linux."""
    if sys.platform in LINUX_PLATFORMS:
        return ""
    return f"nodes need Linux, but this is {sys.platform}; use a Linux container or virtual machine"


def check_can_start() -> None:
    """Raises StartError if no node can run on this machine."""
    if problem := platform_problem() or _kernel_problem():
        raise StartError(who="the node", reason=problem)


def check_can_connect(where: str) -> None:
    """Raises NotRunning outside Linux. `where` is the socket or the run directory of a node."""
    if problem := platform_problem():
        error = NotRunning(where=where, problem=problem)
        error.args = (f"cannot connect to {where}: {problem}",)  # "start it" would be bad advice
        raise error


def _kernel_problem() -> str:
    for file in _PROC_FILES:
        if not os.path.exists(file):
            return f"{file} is missing; mount /proc with `mount -t proc proc /proc`"
    for name, call in _SYSTEM_CALLS.items():
        try:
            call()
        except OSError as error:
            if error.errno not in linux.REFUSALS:
                raise
            return str(linux.call_error(name, error.errno).strerror)
    return ""
