"""Finds the paths that a tree uses, and the volumes that they are on."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from otp.core.system.typed_paths import absolute
from otp.spec import environment, socket_address

PATH_FIELDS = frozenset(
    {"ca", "cert", "cwd", "dir", "file", "key", "python", "release", "stdin", "textfile"}
)
"""The fields that hold a path, besides those whose names end with `_dir` or `_file`."""
_APPLICATION_FIELDS = ("start", "call")
"""These hold the application's own objects, in which a `key` may be a secret."""
MOUNT_TABLES = ("/etc/fstab", "/proc/self/mounts")
_KERNEL_FOLDERS = ("/dev/", "/proc/", "/sys/")


def used_paths(spec: object) -> Iterator[str]:
    """Yields the absolute paths in the fields of a tree, or of another configuration struct."""
    if isinstance(spec, list | tuple):
        for item in spec:
            yield from used_paths(item)
    if not isinstance(spec, msgspec.Struct):
        return
    for name, value in msgspec.structs.asdict(spec).items():
        if name in _APPLICATION_FIELDS or not value:
            continue
        if name == "env_file":
            yield from (source.path for source in environment.sources(value))
        elif name in ("command", "stop_command", "check", "exec", "on_give_up"):
            if os.sep in value[0]:
                yield absolute(os.path.join(getattr(spec, "cwd", None) or "", value[0]))
        elif not isinstance(value, str | os.PathLike):
            yield from used_paths(value)
        elif name == "socket":
            if socket_address.is_path(str(value)):
                yield absolute(str(value))
        elif name in PATH_FIELDS or name.endswith(("_dir", "_file")):
            yield absolute(str(value))


def required_paths(paths: Iterable[str], optional: Collection[str] = ()) -> list[str]:
    """Returns the values of `RequiresMountsFor=` that cover these absolute paths.

    systemd waits for all parents of a path, but does not follow symlinks. A path on one of the
    `optional` volumes is cut off above that volume.
    """
    found = set()
    for given in paths:
        if given.startswith(_KERNEL_FOLDERS):
            continue
        for path in (os.path.normpath(given), os.path.realpath(given)):
            # The setting has no escapes for characters such as a line break.
            parts = (Path(path), *Path(path).parents)
            required = (part for part in parts if not any(map(part.is_relative_to, optional)))
            found.add(next(part for part in required if str(part).isprintable()))
    parents = {parent for path in found for parent in path.parents}
    return sorted(map(str, found - parents))


def mount_points(paths: Iterable[str], *, noauto: bool = False) -> list[str]:
    """Returns the mount points above these paths, except for / and file systems in RAM.

    With `noauto`, they include those that are only mounted when a unit or a user asks for them.
    """
    folders = {str(folder) for path in map(Path, paths) for folder in (path, *path.parents)}
    found: set[str] = set()
    for table in MOUNT_TABLES:
        with suppress(OSError):
            found.update(_volumes_in(os.fsdecode(Path(table).read_bytes()), noauto=noauto))
    return sorted(found & folders - {"/"})


def mount_unit(mount_point: str) -> str:
    """Returns the name of a volume's unit, as `systemd-escape --path --suffix=mount` does."""
    path = os.fsencode(mount_point.strip("/"))
    name = re.sub(rb"^\.|[^\w:./]", lambda byte: b"\\x%02x" % byte[0][0], path)
    return f"{name.decode().replace('/', '-')}.mount"


def _volumes_in(table: str, *, noauto: bool) -> Iterator[str]:
    for line in table.splitlines():
        match line.split():
            case [source, target, kind, *rest] if not source.startswith("#"):
                options = rest[0].split(",") if rest else []
                if kind not in ("tmpfs", "ramfs") and (noauto or "noauto" not in options):
                    path = re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), target)
                    yield os.path.normpath(path)
