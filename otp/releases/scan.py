"""Finds and reads the source files of a project."""

from __future__ import annotations

import contextlib
import errno
import os
import re
import stat
import sys
import time
from collections.abc import Collection, Iterable, Mapping
from importlib.machinery import EXTENSION_SUFFIXES

from otp.core.protocol.release import CodeError, is_within
from otp.core.system import safe_paths
from otp.releases.store import digest

SOURCES_MAX = 20_000
"""Python files in one release."""
SOURCE_BYTES_MAX = 128 * 1024 * 1024
"""The size of all Python files in one release."""
ENTRIES_MAX = 100_000
"""Files and folders of any kind that are examined for one release."""
SKIP_MARK = ".otp-skip"
"""A folder with a file of this name is not part of a release."""

_MARKS = (SKIP_MARK, "pyvenv.cfg", "conda-meta", "CACHEDIR.TAG", "deploy/otp-only")
"""The last one marks a clone of otp. Pulling it must not look like a change of the project."""
_SKIPPED = ("__pycache__", "node_modules")
_METADATA = (".dist-info", ".egg-info")
_COMMANDS = ("[console_scripts]", "[gui_scripts]")
_OTP = os.path.dirname(os.path.dirname(os.path.realpath(__file__)))
_UNREACHABLE = (errno.ENOENT, errno.ENOTDIR, errno.EACCES, errno.EPERM, errno.ELOOP)
"""An import would fail there too. Any other error could leave a gap in the release."""
_SECOND_NS = 10**9
_TICK_NS = 20 * 10**6  # twice the longest tick of the clock for file times


class Scan:
    """Collects a project's source files. Its methods raise CodeError at a limit, and OSError."""

    def __init__(self, roots: Iterable[str] = ()) -> None:
        self._began = time.time_ns()
        self._entries = 0
        self._bytes = 0
        self._folders: set[str] = set()
        self._files: dict[str, tuple[int, ...]] = {}
        self.is_settled = True
        """False if a file is so new that its next change might get the same time."""
        self.roots: list[str] = []
        self.sources: dict[str, bytes] = {}
        self.skipped: set[str] = set()
        for root in roots:
            self.add(root)

    @property
    def stamp(self) -> str:
        return digest(repr(sorted(self._files.items())).encode())

    @property
    def files(self) -> set[str]:
        """The sources that were found, whether or not they have been read."""
        return set(self._files)

    def add(self, root: str) -> None:
        """Lists a module, or all that an import can reach in a folder."""
        if root in self._folders or root in self._files:
            return
        self.roots.append(root)
        if not os.path.isdir(root):
            self._add_file(root)
            return
        waiting: list[tuple[str, tuple[str, ...]]] = [(root, (os.path.realpath(root),))]
        while waiting:
            folder, way = waiting.pop()
            if folder in self._folders or way[-1] == _OTP:
                continue
            self._folders.add(folder)
            for entry in self._list(folder):
                if entry.name.endswith(".py"):
                    self._add_file(entry.path)
                elif _is_folder(entry) and _may_have_sources(
                    entry.path, is_link=entry.is_symlink(), at_top=folder == root
                ):
                    real = os.path.join(way[-1], entry.name)
                    real = os.path.realpath(real) if entry.is_symlink() else real
                    if real not in way:  # otherwise a link leads in a circle
                        waiting.append((entry.path, (*way, real)))

    def add_imported(
        self, folders: Iterable[str], mapped: Mapping[str, str], names: Collection[str]
    ) -> None:
        """Reads all listed files, and adds the modules that they or `names` lead to.

        `folders` are not saved whole, since the path may have a home folder, or `/`.
        """
        locations = [(name.partition(".")[0], location) for name, location in mapped.items()]
        for folder in folders:
            modules = {entry.name.removesuffix(".py") for entry in self._list(folder, counts=False)}
            locations += [(one, os.path.join(folder, one)) for one in modules if one.isidentifier()]
        offered = {
            root: name
            for name, location in sorted(locations)
            for root in _roots_at(name, location)
            if root not in self._folders and root not in self._files
        }
        while True:
            text = b"\n".join(self._read_new())
            used = [
                root
                for root, name in offered.items()
                if name in names or mentions(text, name, in_strings=is_regular(root))
            ]
            if not used:
                return
            for root in used:
                del offered[root]
                self.add(root)

    def _list(self, folder: str, *, counts: bool = True) -> list[os.DirEntry[str]]:
        found = []
        try:
            with os.scandir(folder) as entries:
                for entry in entries:
                    found.append(entry)
                    if len(found) > ENTRIES_MAX:
                        break
        except OSError as error:
            if error.errno not in _UNREACHABLE:
                raise
        if counts:
            self._entries += len(found)
            if self._entries > ENTRIES_MAX:
                raise self._too_large(f"{ENTRIES_MAX:,} files", folder)
        for entry in found:
            module, dot, suffix = entry.name.partition(".")
            if dot + suffix in EXTENSION_SUFFIXES:  # Python prefers it to the source
                self.skipped.add(os.path.join(folder, f"{module}.py"))
        return [entry for entry in found if entry.name.isprintable()]

    def _add_file(self, path: str) -> None:
        if os.path.basename(path).count(".") != 1 or path in self._files:
            return
        try:
            status = os.stat(path)
        except OSError as error:
            if error.errno not in _UNREACHABLE:
                raise
            return
        if not stat.S_ISREG(status.st_mode):
            return
        changed = status.st_ctime_ns
        self._files[path] = (status.st_ino, status.st_size, status.st_mtime_ns, changed)
        if self._began - changed < (_TICK_NS if changed % _SECOND_NS else 2 * _SECOND_NS):
            self.is_settled = False
        self._bytes += status.st_size
        if len(self._files) > SOURCES_MAX:
            raise self._too_large(f"{SOURCES_MAX:,} Python files", path)
        if self._bytes > SOURCE_BYTES_MAX:
            raise self._too_large(f"{SOURCE_BYTES_MAX >> 20} MiB of Python files", path)

    def _read_new(self) -> list[bytes]:
        new = {}
        for path in self._files.keys() - self.sources.keys() - self.skipped:
            try:
                new[path] = read_file(path)
            except OSError as error:
                if error.errno not in _UNREACHABLE:
                    raise
                self.skipped.add(path)
        self.sources.update(new)
        return list(new.values())

    def _too_large(self, limit: str, path: str) -> CodeError:
        return CodeError(
            f"{self.roots[-1]} has more than {limit} (the count stopped at {path}); give the "
            f"project its own folder, or create a file {SKIP_MARK} in large folders without code"
        )


def is_regular(root: str) -> bool:
    """Whether it is a module or a regular package. Any other folder may hold mere data."""
    return root.endswith(".py") or os.path.exists(f"{root}/__init__.py")


def _is_excluded(folder: str) -> bool:
    name = os.path.basename(folder)
    return name in _SKIPPED or any(os.path.exists(f"{folder}/{mark}") for mark in _MARKS)


def _is_folder(entry: os.DirEntry[str]) -> bool:
    return os.path.isdir(entry) if entry.is_symlink() else entry.is_dir()


def _may_have_sources(folder: str, *, is_link: bool, at_top: bool) -> bool:
    parent, name = os.path.split(folder)
    if "." in name:
        return False
    # Links at the top of a project mostly lead to uploads, logs or other releases.
    is_doubtful = is_link and at_top and not is_regular(parent)
    if (is_doubtful or not name.isidentifier()) and not is_regular(folder):
        return False
    return not _is_excluded(folder)


def reaches(root: str, file: str) -> bool:
    """Whether a scan of the folder `root` would list this file."""
    folder = os.path.dirname(file)
    if not is_within(folder, root):
        return False
    while folder != root:
        parent = os.path.dirname(folder)
        if not _may_have_sources(folder, is_link=os.path.islink(folder), at_top=parent == root):
            return False
        folder = parent
    return True


def plugins_in(folders: Iterable[str]) -> set[str]:
    """Returns the top-level modules that the entry points of the packages in these folders name.

    An app loads them without naming them. Commands are left out, since no worker imports those.
    """
    packages = []
    for folder in folders:
        with contextlib.suppress(OSError):
            names = os.listdir(folder)
            packages += [f"{folder}/{name}" for name in names if name.endswith(_METADATA)]
    modules = set()
    for package in packages:
        try:
            lines = read_file(f"{package}/entry_points.txt").decode(errors="replace").splitlines()
        except OSError:
            continue
        group = ""
        for line in map(str.strip, lines):
            if line.startswith("["):
                group = line
            elif group not in _COMMANDS and (entry := re.match(r"[^#;=][^=]*=\s*(\w+)", line)):
                modules.add(entry[1])
    return modules


def read_file(path: str) -> bytes:
    """Reads a regular file, and never waits for a pipe in its place. Raises OSError."""
    fd = safe_paths.regular(os.open(path, os.O_RDONLY | os.O_NONBLOCK), path)
    with open(fd, "rb", buffering=0) as file:
        return file.read()


def _roots_at(name: str, location: str) -> list[str]:
    """Returns the file and the folder that an import of this name could use."""
    roots = [f"{location}.py"] if os.path.isfile(f"{location}.py") else []
    is_standard = name in sys.stdlib_module_names and not is_regular(location)  # such as /sys
    if os.path.isdir(location) and not is_standard and not _is_excluded(location):
        roots.append(location)
    return [] if name == "otp" else roots


def mentions(text: bytes, name: str, *, in_strings: bool) -> bool:
    """Whether source code seems to import a top-level module.

    With `in_strings`, a string that starts with the name counts too, as in `INSTALLED_APPS`.
    """
    for found in re.finditer(re.escape(name.encode()) + rb"\b", text):
        start, end = found.span()
        before = text[max(start - 200, 0) : start].rpartition(b"\n")[2]
        if re.search(rb"(^|[;:])\s*(from\s+|import\s+([\w. ]+,\s*)*)$", before):
            return True
        if in_strings and before.endswith((b'"', b"'")) and text[end : end + 1] in b"\"'.:":
            return True
    return False
