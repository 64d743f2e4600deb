"""Starts modules of this package as new processes, also in a program that is frozen by PyInstaller.

There, `sys.executable` is not Python but the program itself. So it is started again with the name
of the module, and `freeze_support` runs the module instead of the program.

In a server that embeds Python, such as uWSGI, it may be that server. Python is then started from
the same environment.
"""

from __future__ import annotations

import os
import sys

from otp.core.errors import StartError

MARK = "--otp-module"
"""The first argument of a frozen program that runs a module."""
_is_supported = False


def freeze_support() -> None:
    """Lets a program frozen with PyInstaller or cx_Freeze start nodes and pools.

    Call it first thing under `if __name__ == "__main__":`, like `multiprocessing.freeze_support`.
    It does nothing in programs that are not frozen.
    """
    global _is_supported  # noqa: PLW0603 - it is a fact about this process
    _is_supported = True
    if getattr(sys, "frozen", False) and sys.argv[1:2] == [MARK]:
        import runpy  # only a frozen program needs it

        _, _, module, *arguments = sys.argv
        sys.argv = [module, *arguments]
        runpy.run_module(module, run_name="__main__", alter_sys=True)
        sys.exit()
    if getattr(sys, "frozen", False):
        import multiprocessing.spawn  # the workers of a pool are its processes

        # A freezer replaces the first. Unless it does, only the second works for every method.
        multiprocessing.freeze_support()
        multiprocessing.spawn.freeze_support()


def python_command(module: str, *arguments: str) -> list[str]:
    """Returns the command that runs a module in a new process. Raises StartError.

    -P: a file in the current directory must not replace a module of the standard library.
    """
    if not getattr(sys, "frozen", False):
        return [interpreter(), "-P", "-m", module, *arguments]
    if not _is_supported:
        text = "a frozen program must call otp.freeze_support() first, or it would start itself"
        raise StartError(who=sys.executable, reason=text)
    return [sys.executable, MARK, module, *arguments]


def interpreter() -> str:
    """Returns `sys.executable`, unless that is a host and its environment has a Python."""
    if _is_host(os.path.basename(sys.executable or "")):
        name = f"python{sys.version_info.major}.{sys.version_info.minor}"
        for prefix in (sys.exec_prefix, sys.base_exec_prefix):
            path = os.path.join(prefix, "bin", name)
            if os.access(path, os.X_OK):
                return path
    return sys.executable


def _is_host(name: str) -> bool:
    """Whether this program embeds Python. An unusual name alone may be a wrapper that works."""
    if name.startswith("uwsgi"):  # Debian has "uwsgi_python311"
        return True
    is_embedded = not sys.orig_argv or "uwsgi" in sys.modules or "mod_wsgi" in sys.modules
    return is_embedded and "python" not in name
