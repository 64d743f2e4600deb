"""Keeps a process from mixing two versions of otp, after an installation over the one that it runs.

A file that has not been written since the start belongs to the running version, and is imported.
Any other file is imported only if all loaded modules still have the same code on disk: the process
then equals one that has just started. So a `touch` or a reinstallation of the same code is
harmless, and an unchanged installation costs two calls of `stat` for each module.

`import otp` loads only this module, so it imports nothing of otp, and nothing that is slow.
"""

import os
import sys
import time
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader, SourcelessFileLoader
lazy from collections.abc import Callable, Sequence
lazy from types import CodeType, ModuleType
lazy from typing import Any

CLOCK_LAG_NS = 20_000_000
"""The kernel stamps files with a clock that is up to one tick behind."""
CLOCK_LEAD_NS = 60_000_000_000
"""The clock of a file server may be this far ahead."""

# `otp/__init__.py` supplies the late imports that `core` needs from the layers above it.
handle_loader: Callable[..., Any]
"""Makes a handle from the arguments of `pickling.reduce_handle`."""
tagged_loader: Callable[[], ModuleType]
"""Imports `values.tagged`."""

_FILE_LOADERS = (SourceFileLoader, SourcelessFileLoader)
_OWN_CODE = sys._getframe().f_code


class InstallationChanged(ImportError):
    """A module of otp cannot be imported, since the files no longer fit the running process."""


class _Finder:
    """Finds the modules of otp as Python would, and refuses those of another version.

    `root` is the package's folder, or the archive that contains it.
    """

    def __init__(self, root: str, version: str, *, is_archive: bool) -> None:
        self._root = root
        self._version = version
        self._is_archive = is_archive
        self._started_ns = time.time_ns() - CLOCK_LAG_NS
        self._root_status = os.stat(root)
        self._is_own_process = _is_own_process(root)
        self.loaded: dict[str, tuple[Any, CodeType]] = {}
        """The loader and the code of each module, by name."""
        self._compared: dict[str, tuple[tuple[int, ...], bool]] = {}

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if not name.startswith("otp."):
            return None
        if self._is_archive:  # Python has cached its index, so even the same code is out of reach
            if self._is_written(self._root) or self._is_replaced():
                raise self._refusal(name)
            return None

        spec = PathFinder.find_spec(name, path, target)
        file = spec.origin if spec is not None else None
        is_suspect = file is None or self._is_written(file) or self._is_replaced()
        if is_suspect and not self._matches_disk():
            raise self._refusal(name)

        if spec is not None and isinstance(spec.loader, _FILE_LOADERS):
            self._keep_code(spec.loader)
        return spec

    def _keep_code(self, loader: Any) -> None:
        """Keeps the code that this loader reads, which is cheaper than a digest of its file."""

        def get_code(name: str) -> CodeType:
            vars(loader).pop("get_code", None)
            code: CodeType = loader.get_code(name)
            self.loaded[name] = loader, code
            return code

        loader.get_code = get_code

    def _is_written(self, file: str) -> bool:
        """Returns whether a file was written or deleted since the start."""
        try:
            status = os.stat(file)
        except PermissionError:  # the process has changed its user, and the import will say so
            return False
        except OSError:
            return True
        # An archive from a machine with a wrong clock gives its files a time in the future.
        now = time.time_ns() + CLOCK_LEAD_NS
        return any(self._started_ns <= at <= now for at in (status.st_ctime_ns, status.st_mtime_ns))

    def _is_replaced(self) -> bool:
        """Returns whether a rename or a link has put other files here, which may well be old."""
        try:
            return not os.path.samestat(os.stat(self._root), self._root_status)
        except PermissionError:
            return False
        except OSError:
            return True

    def _matches_disk(self) -> bool:
        is_replaced = self._is_replaced()
        for name, (loader, code) in self.loaded.copy().items():  # other threads may import
            is_suspect = is_replaced or self._is_written(loader.path)
            if is_suspect and not self._has_code(name, loader, code):
                return False
        return True

    def _has_code(self, name: str, loader: Any, code: CodeType) -> bool:
        """Returns whether a module's file has this code. It is read once for each change."""
        try:
            status = os.stat(loader.path)
            stamp = status.st_ino, status.st_size, status.st_ctime_ns, status.st_mtime_ns
            if name not in self._compared or self._compared[name][0] != stamp:
                self._compared[name] = stamp, loader.get_code(name) == code
        except FileNotFoundError, NotADirectoryError, SyntaxError, ImportError, EOFError:
            return False
        return self._compared[name][1]

    def _refusal(self, name: str) -> InstallationChanged:
        step = "restart this program"
        if self._is_own_process:
            step = "run `otp upgrade`, or restart the node or the program that has started it"
        return InstallationChanged(
            f"cannot import {name}: this process runs otp {self._version}, but the files in "
            f"{self._root} have changed since it started; {step}",
            name=name,
        )


def _is_own_process(root: str) -> bool:
    """Returns whether Python was started for a command or a node, and not for a user's program."""
    # `sys.argv[0]` is "-m" while Python imports the package of such a module.
    started = sys.orig_argv[-len(sys.argv)] if 0 < len(sys.argv) <= len(sys.orig_argv) else ""
    if sys.argv[:1] == ["-m"]:
        return started.removeprefix("-m").partition(".")[0] == "otp"
    return os.path.basename(started) == "otp" or started.startswith(root + os.sep)


def install(package: ModuleSpec | None, code: CodeType, version: str) -> None:
    """Checks all further imports of otp. `package` and `code` are those of its `__init__`.

    A frozen program has its own importer, and no files that an installation could replace.
    """
    loader: Any = package.loader if package is not None else None
    if PathFinder not in sys.meta_path or getattr(sys, "frozen", False):
        return
    if isinstance(loader, _FILE_LOADERS):
        finder = _Finder(os.path.dirname(loader.path), version, is_archive=False)
        finder.loaded["otp"] = loader, code
        if __spec__ is not None and isinstance(__spec__.loader, _FILE_LOADERS):
            finder.loaded[__name__] = __spec__.loader, _OWN_CODE
    elif archive := getattr(loader, "archive", ""):
        finder = _Finder(os.path.abspath(archive), version, is_archive=True)
    else:
        return

    # A program may import otp afresh, after it has removed the modules from `sys.modules`.
    for earlier in [one for one in sys.meta_path if type(one).__module__ == __name__]:
        sys.meta_path.remove(earlier)
    sys.meta_path.insert(sys.meta_path.index(PathFinder), finder)
