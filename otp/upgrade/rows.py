"""Shows the programs that are set aside in `otp ps`. They run, although no supervisor has them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from otp.core.requests import ProcessInfo
from otp.supervisor.spawner import ChildProcess


def with_kept(rows: Sequence[ProcessInfo], kept: Iterable[ChildProcess]) -> list[ProcessInfo]:
    """Returns the rows with each living program as running, below rows for its supervisors."""
    found = list(rows)
    for process in kept:
        if process.wait_status is not None:
            # Its supervisor may still have it, and has not heard of the exit.
            found = [row for row in found if row.pid != process.os_pid]
            continue

        parts = process.path.split("/")
        for depth in range(1, len(parts)):
            path = "/".join(parts[:depth])
            _put(found, ProcessInfo(path, "supervisor", "running", 0, "", 0, process.started_at))

        pid = process.os_pid
        row = ProcessInfo(process.path, "program", "running", pid, "", 0, process.started_at)
        _put(found, replace(row, process=process.pid, restart=process.spec.restart))
    return found


def _put(rows: list[ProcessInfo], new: ProcessInfo) -> None:
    """Replaces the row of this child, or adds it behind its siblings."""
    new = replace(new, status="running")
    parent = new.path.rpartition("/")[0]
    place = len(rows)
    for index, row in enumerate(rows):
        if row.type in ("node", "zygote"):  # the root may have the name of its node
            continue
        if row.path == new.path:
            if row.status != "running":
                rows[index] = new
            return
        if parent and f"{row.path}/".startswith(f"{parent}/"):
            place = index + 1
    rows.insert(place, new)
