"""Runs the Python programs of one package as forks of the zygote, which has their modules already.

Imports are most of the time that such a program needs to start. `ballot cluster` starts up to 36
of them, so it names its package in `VARIABLE`. A fork takes the place of `execve` at the last
moment: the node sees an ordinary program, with the same session, signals, limits and exit codes.

The program is executed anew whenever a fork could differ: above all, after a file of any loaded
module has changed, or a package was installed. As in a worker, the exit functions that modules
have registered in the zygote do not run, and all forks have the same seed for the hashes of texts.
"""

from __future__ import annotations

import atexit
import gc
import os
import signal
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from importlib.machinery import ModuleSpec
from typing import Any, NoReturn

from otp.core.system.linux import (
    rename_module,
    set_process_name,
    started_at,
    stop_interval_timers,
    thread_count,
)

VARIABLE = "OTP_FORKED_PACKAGE"
"""In the environment of a node: it forks for `python -P -m PACKAGE`. Children do not inherit it."""
MODULES = ("pkgutil", "runpy", "otp.client.start", "otp.node.node", "otp.spec.loader")
"""A zygote imports these too, for programs that become nodes."""
_INSTALLED = (".dist-info", ".egg-info", ".pth")
_STANDARD_STREAMS = 3

_Version = tuple[int, int, int]


class Snapshot:
    """Records which code the zygote has loaded. The imports run in its `with` block."""

    def __init__(self, package: str) -> None:
        self.package = package
        self.path = [*sys.path]
        """That of a new interpreter."""
        self._installed = _installed(self.path)
        self._found = {sys.executable}
        self._files: dict[str, _Version] = {}
        self._packages: set[str] = set()
        self._is_known = False

    def __enter__(self) -> None:
        sys.meta_path.insert(0, self)

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> ModuleSpec | None:
        """Notes the file of a module, also if its import will fail: somebody may mend it."""
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
            if (spec := finder.find_spec(name, path, target)) is not None:
                if spec.has_location and spec.origin:
                    self._found.add(spec.origin)
                return spec
        return None

    def __exit__(self, *_: object) -> None:
        sys.meta_path.remove(self)
        self._packages = _packages()
        modules = [*sys.modules.values()]
        names = (getattr(module, "__dict__", {}).get("__file__") for module in modules)
        files = self._found | {name for name in names if isinstance(name, str)}
        self._files = {file: _version(file) for file in files}
        began = started_at(os.getpid())
        # A file that has changed since then may have been loaded before.
        self._is_known = all(changed / 1e9 < began for _, _, changed in self._files.values())

    def is_current(self) -> bool:
        """Returns whether a new interpreter would load the same code."""
        if not self._is_known or _installed(self.path) != self._installed:
            return False
        return all(_version(file) == was for file, was in self._files.items())

    def has_all_packages(self) -> bool:
        """Returns whether this process has loaded no further library, which may not bear a fork."""
        return _packages() <= self._packages


def _version(file: str) -> _Version:
    try:
        status = os.stat(file)
    except OSError:  # deleted, or in an archive
        return 0, 0, time.time_ns()
    return status.st_ino, status.st_size, status.st_mtime_ns


def _installed(path: Sequence[str]) -> set[str]:
    """Returns the names that installers leave. A new one can bring a plug-in."""
    names: set[str] = set()
    for folder in path:
        with suppress(OSError):
            names.update(name for name in os.listdir(folder) if name.endswith(_INSTALLED))
    return names


def _packages() -> set[str]:
    return {name.partition(".")[0] for name in sys.modules} - sys.stdlib_module_names


offered: Snapshot | None = None
"""In a zygote that forks programs."""
_inherited: Snapshot | None = None
"""In a program that is such a fork."""


def can_fork(command: Sequence[str]) -> bool:
    """Returns whether this child of a zygote can run the command without `execve`."""
    if offered is None or [*command[:4]] != [sys.executable, "-P", "-m", offered.package]:
        return False
    return offered.is_current()


def run_program(command: Sequence[str], environment: Mapping[str, str]) -> NoReturn:
    """Runs a command for which `can_fork` is true, and ends the process."""
    global offered, _inherited
    assert offered is not None
    sys.path[:] = offered.path
    rename_module("otp.zygote.zygote", offered.package)
    offered, _inherited = None, offered
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # as at each start of Python
        signal.signal(number, signal.SIG_IGN)
    _run_module(command, environment)


def execute(command: Sequence[str], environment: Mapping[str, str]) -> NoReturn:
    """Replaces this program by `python -P -m MODULE`. A fork keeps its modules, if that is safe."""
    global _inherited
    stop_interval_timers()
    snapshot, _inherited = _inherited, None
    if snapshot is not None and snapshot.has_all_packages() and _has_nothing_to_drop():
        rename_module(f"-m\0{snapshot.package}", f"-m\0{command[3]}")
        set_process_name(os.path.basename(command[0]))
        _run_module(command, environment)
    os.execve(command[0], [*command], environment)


def _has_nothing_to_drop() -> bool:
    """Returns whether there is no thread and no open file that `execve` would end."""
    gc.collect()
    for fd in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):  # that of the listed folder, which is closed now
            if fd >= _STANDARD_STREAMS and not os.get_inheritable(fd):
                return False
    return thread_count() == 1


def _run_module(command: Sequence[str], environment: Mapping[str, str]) -> NoReturn:
    """Does what the interpreter does. The callers never go on: their descriptors are closed."""
    import runpy  # no other process needs it

    code = 1
    try:
        for name in os.environ.keys() - environment.keys():
            del os.environ[name]
        os.environ.update(environment)
        sys.argv = [*command[3:]]
        runpy.run_module(command[3], run_name="__main__", alter_sys=True)
        code = 0
    except SystemExit as exit_:
        if exit_.code is None or isinstance(exit_.code, int):
            code = (exit_.code or 0) & 0xFF
        else:
            print(exit_.code, file=sys.stderr)
    except BaseException:
        sys.excepthook(*sys.exc_info())
    finally:
        _exit(code)


def _exit(code: int) -> NoReturn:
    try:
        if (threading := sys.modules.get("threading")) is not None:
            threading._shutdown()
        atexit._run_exitfuncs()
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(code)
