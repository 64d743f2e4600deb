"""Finds running nodes whose run directory was deleted, as by a cleaner of /tmp."""

from __future__ import annotations

import os
import time
from collections.abc import Collection, Iterable
from contextlib import suppress

from otp.core.errors import OtpError

EXIT_SECONDS = 0.5
"""How long a node without sockets gets to exit, since it may be in the last step of a stop."""


def require_none_lost(homes: Iterable[str], name: str | None) -> None:
    """Raises OtpError if a node in these folders is running, but has lost its control socket."""
    real_homes = {*map(os.path.realpath, homes)}
    with suppress(OSError):  # /proc is not mounted
        for pid in filter(str.isdecimal, os.listdir("/proc")):
            run_dir = _lost_run_dir(pid, real_homes)
            found = os.path.basename(run_dir).rsplit(".", 2)[0]
            if not run_dir or name not in (None, found):
                continue
            time.sleep(EXIT_SECONDS)
            if _lost_run_dir(pid, real_homes):
                raise OtpError(
                    f"node {found} is running, but cannot be reached: its files in {run_dir} were "
                    f"deleted; stop it gracefully with `kill {pid}`, start it again, and exclude "
                    f"{os.path.dirname(run_dir)} from cleanups"
                )


def _lost_run_dir(pid: str, homes: Collection[str]) -> str:
    """Returns the deleted run directory of the node with this pid, or "".

    A node keeps that directory open from the moment it listens (`run_marker.lock`), so /proc still
    shows its path.
    """
    process = f"/proc/{pid}"  # each `otp run` reads all of these, and pathlib is slow
    with suppress(OSError):
        if os.stat(process).st_uid != os.geteuid():
            return ""
        with open(f"{process}/cmdline", "rb", buffering=0) as file:
            if b"otp.node" not in file.read():
                return ""
        for number in os.listdir(f"{process}/fd"):
            descriptor = f"{process}/fd/{number}"
            with suppress(FileNotFoundError):  # it was closed meanwhile
                path = os.readlink(descriptor).removesuffix(" (deleted)")
                if os.path.dirname(path) in homes and os.path.isdir(descriptor):
                    # Not by its path, which may belong to a container with its own /tmp.
                    return "" if os.path.exists(f"{descriptor}/control.sock") else path
    return ""
