"""Which processes has this test session started, and which of them are still there?

A child inherits the environment, so a mark in it finds whatever descends from the session, also
what left its process group or lost its parent. Children that cleared their environment are found
by ancestry, as long as they are not double-forked.
"""

from __future__ import annotations

import os
import sys
import uuid
from collections.abc import Iterable
from contextlib import suppress

import psutil

from otp.core.system.linux import subtree

MARK = "OTP_TEST_SESSION"
# How long processes that are about to end may take; a node stops its tree in less.
GONE_SECONDS_MAX = 10.0


def stop_site_node() -> None:
    """Stops the node that all sites in this process share. Tests of `otp` must not import it."""
    if site_node := sys.modules.get("ballot.web.base.site_node"):
        site_node.NODE.stop()


def is_helper_of_python(process: psutil.Process) -> bool:
    """Whether `multiprocessing` has started it for this process. It ends when that does."""
    with suppress(psutil.NoSuchProcess):
        is_helper = "from multiprocessing." in " ".join(process.cmdline())
        return is_helper and process.ppid() == os.getpid()
    return False


def mark_session() -> str:
    """Mark this process's environment, and so all children from now on; the mark is the result.

    A session inside a session keeps the outer mark too: both find what the inner one leaves.
    """
    mark = uuid.uuid4().hex
    os.environ[MARK] = f"{os.environ.get(MARK, '')}/{mark}"
    return mark


def marked(mark: str) -> list[psutil.Process]:
    """The processes that carry this mark and run: what was started under it, wherever it is."""
    return running(pid for pid in psutil.pids() if _has(pid, mark))


def running(pids: Iterable[int]) -> list[psutil.Process]:
    """The processes with these pids, except those that have exited."""
    found = []
    for pid in pids:
        with suppress(psutil.NoSuchProcess):
            found.append(psutil.Process(pid))
    return [process for process in found if _is_running(process)]


def survivors(mark: str, seconds: float | None = None) -> list[psutil.Process]:
    """The marked processes and descendants of ours that still run after at most `seconds`."""
    timeout = GONE_SECONDS_MAX if seconds is None else seconds
    _, alive = psutil.wait_procs(_running(mark), timeout=timeout)
    return [process for process in alive if _is_running(process)]


def describe(process: psutil.Process) -> str:
    """Pid, parent, age and command line, or what can still be had of them."""
    try:
        with process.oneshot():
            words = " ".join(process.cmdline()) or process.name()
            return f"pid {process.pid}, parent {process.ppid()}, {process.status()}: {words}"
    except psutil.Error as error:
        return f"pid {process.pid}: {error}"


def _running(mark: str) -> list[psutil.Process]:
    return list({*running(subtree(os.getpid())), *marked(mark)} - {psutil.Process()})


def _has(pid: int, mark: str) -> bool:
    try:  # not by psutil, which would parse the environment of each process of the machine
        with open(f"/proc/{pid}/environ", "rb", buffering=0) as file:
            _, _, rest = (b"\0" + file.read()).partition(f"\0{MARK}=".encode())
    except OSError:  # gone meanwhile, a zombie, or somebody else's
        return False
    return mark.encode() in rest.partition(b"\0")[0]


def _is_running(process: psutil.Process) -> bool:
    try:
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    except psutil.Error:
        return False
