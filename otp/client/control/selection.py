"""What PATH means in all commands.

It is the path that `otp tree` shows (`root/pool/w1`), the path below the root (`pool/w1`), a
registered name, or a pid of otp (`<...>`). With `*`, `?` or `[`, it means all children whose paths
fit, as for files in a shell: `pool/*`.
"""

from __future__ import annotations

from collections.abc import Sequence
from fnmatch import fnmatchcase

import msgspec

from otp.core.errors import OtpError
from otp.core.requests import ProcessInfo
from otp.core.text import did_you_mean


class Selection(msgspec.Struct, frozen=True):
    """The process or supervisor that PATH selects.

    `supervisor` is the address of its supervisor, None for the root and for the node's own
    processes. `id` is its id there. `by_pattern`: nobody has typed its name.
    """

    row: ProcessInfo
    supervisor: str | None
    id: str
    by_pattern: bool = False

    @property
    def address(self) -> str:
        """The path below the root; "/" for the root itself."""
        return self.row.path.partition("/")[2] or "/"


def find(rows: Sequence[ProcessInfo], path: str) -> Selection:
    """The target of PATH. Raises OtpError, which suggests a similar path."""
    wanted = path.strip("/") or "/"
    root = root_of(rows)
    for row in (root, *rows):  # first the root, because the node may have the same name
        below = row.path.partition("/")[2] if row.path.startswith(f"{root.path}/") else ""
        names = {row.path, row.process, row.name, below} - {""}
        if wanted not in names and not (wanted == "/" and row is root):
            continue
        if not below:
            return Selection(row, None, row.path)
        supervisors = [other.path for other in rows if other.type == "supervisor"]
        parent = [path for path in supervisors if row.path.startswith(f"{path}/")][-1]
        return Selection(row, parent.partition("/")[2] or "/", row.path[len(parent) + 1 :])
    known = [name for row in rows for name in (row.path, row.path.partition("/")[2]) if name]
    ends = [name for name in known[::-1] if name.endswith(f"/{wanted}")]  # the shortest comes first
    guess = f"; did you mean {ends[0]!r}?" if ends else did_you_mean(path, known)
    raise OtpError(f"no process {path!r}{guess} (`otp ps` lists all processes)")


def root_of(rows: Sequence[ProcessInfo]) -> ProcessInfo:
    """The root supervisor; the node's own processes come before it."""
    return [row for row in rows if "/" not in row.path][-1]


def children_of(rows: Sequence[ProcessInfo], supervisor: Selection) -> list[Selection]:
    """The children of a supervisor, in start order."""
    below = [find(rows, row.path) for row in rows if row.path.startswith(f"{supervisor.row.path}/")]
    return [child for child in below if child.supervisor == supervisor.address]


def find_all(rows: Sequence[ProcessInfo], paths: Sequence[str]) -> list[Selection]:
    """The targets of several PATHs, each once, in this order. Raises OtpError."""
    found: dict[str, Selection] = {}
    for path in paths:
        if not (is_pattern := bool({*path} & {*"*?["})):
            targets = [find(rows, path)]
        elif not (targets := [find(rows, row.path) for row in rows if _fits(rows, row, path)]):
            raise OtpError(f"no process matches {path!r} (`otp ps` lists all processes)")
        for target in targets:
            if not is_pattern or target.row.path not in found:
                found[target.row.path] = msgspec.structs.replace(target, by_pattern=is_pattern)
    return [*found.values()]


def _fits(rows: Sequence[ProcessInfo], row: ProcessInfo, pattern: str) -> bool:
    """Whether a child fits, part by part. The processes of the node itself never do."""
    parts, wanted = row.path.split("/"), pattern.strip("/").split("/")
    if len(parts) < 2 or parts[0] != root_of(rows).path:
        return False
    return any(
        len(given) == len(wanted) and all(map(fnmatchcase, given, wanted))
        for given in (parts, parts[1:])
    )
