"""Runs a line of bash until it ends or stdin is closed, and then stops all of its processes.

The runner holds the other end of stdin, so the step also ends if the runner gets SIGKILL.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from multiprocessing.connection import wait

import psutil

from otp.core.system.linux import become_subreaper

POLL_SECONDS = 0.02
GRACE_SECONDS = 20
STOPPED = 128 + signal.SIGTERM


def reap() -> dict[int, int]:
    """Returns the exit codes of the children that have exited, as a shell reports them."""
    codes = {}
    with suppress(ChildProcessError):
        while True:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if pid == 0:
                break
            code = os.waitstatus_to_exitcode(status)
            codes[pid] = code if code >= 0 else 128 - code
    return codes


def stop_descendants() -> None:
    """Sends SIGTERM once, so that a step can remove its folders and guests. SIGKILL follows."""
    deadline = time.monotonic() + GRACE_SECONDS
    asked = set()
    while processes := psutil.Process().children(recursive=True):
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                if time.monotonic() > deadline:
                    process.kill()
                elif process not in asked:
                    process.terminate()
        asked.update(processes)
        wait([], POLL_SECONDS)
        reap()


def main(command: str) -> int:
    # Orphans become our children, so we also find those that have started their own session.
    become_subreaper()

    # A background job of a script ignores these signals, but tests send them.
    for number in (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP):
        signal.signal(number, signal.SIG_DFL)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(STOPPED))

    try:
        step = subprocess.Popen(["bash", "-c", command], stdin=subprocess.DEVNULL, process_group=0)
        while not wait([sys.stdin], POLL_SECONDS):
            step.returncode = reap().get(step.pid)
            if step.returncode is not None:
                return step.returncode
        return STOPPED
    finally:
        stop_descendants()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
