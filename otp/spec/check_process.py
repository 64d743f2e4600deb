"""Runs a check that imports the user's code in a short-lived process, and leaves nothing behind.

The process is a new interpreter, since a fork would have all that the program has imported. It may
be that of another virtual environment. Results must contain no object of the user's code.
"""

from __future__ import annotations

import _thread
import atexit
import math
import os
import pickle
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from importlib import machinery
from multiprocessing.connection import Connection, Pipe
from typing import Any, NamedTuple, cast

from otp.core.errors import StartError
from otp.core.imports import importer
from otp.core.system import interpreter_check, linux
from otp.core.system.descriptors import is_readable, open_standard_streams
from otp.core.text import format_value

EXIT_SECONDS_MAX = 2.0
"""Timeout for the exit functions of the modules, and then for killing what they have started."""


class NoAnswer(Exception):
    """The process did not start, crashed or hung. The text names the import."""


class WrongPython(NoAnswer):
    """The interpreter cannot run workers for the node."""


class Setting(NamedTuple):
    """The interpreter and environment of a check's process. They default to this program's."""

    path: tuple[str, ...]
    environ: Mapping[str, str] | None = None
    cwd: str | None = None
    python: str = ""
    """It must find an otp of its own. Its libraries come after `path`."""
    python_version: str = ""
    """The version of the node's Python, such as "3.11"."""


def run[T](
    job: Callable[[], T], setting: Setting, seconds: float, *, seconds_max: float = math.inf
) -> T:
    """Returns the result of `job`, which must be picklable. Raises NoAnswer.

    The job can raise `seconds` with `extend_limit`, but never gets more than `seconds_max`.
    """
    if os.name != "posix":
        raise NoAnswer("this system cannot import the code as a node does: check the tree on Linux")
    open_standard_streams()
    ours, theirs = Pipe()
    with ours:
        with theirs:
            process = _start(setting, theirs.fileno())
        try:
            return _exchange(ours, job, setting, seconds, seconds_max)
        finally:
            ours.close()
            _wait_or_kill(process)


def _start(setting: Setting, fd: int) -> subprocess.Popen[bytes]:
    try:
        command = interpreter_check.command(setting.python, __name__, setting.python_version)
        environ = setting.environ if setting.python else importer.with_python_path(setting.environ)
        return subprocess.Popen(
            [*command, str(fd)],
            pass_fds=[fd],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,  # it would spoil the output of --json
            env=environ,
            cwd=setting.cwd,
            start_new_session=True,
        )
    except (OSError, StartError) as error:
        raise NoAnswer(f"cannot start a process to import the code: {error}") from error


def _exchange[T](
    connection: Connection,
    job: Callable[[], T],
    setting: Setting,
    seconds: float,
    seconds_max: float,
) -> T:
    began = time.monotonic()
    seconds = min(seconds, seconds_max)
    module = "otp"
    has_started = False
    try:
        while is_readable(connection.fileno(), began + seconds - time.monotonic()):
            frame = connection.recv_bytes()
            if frame.startswith(interpreter_check.REFUSAL):
                raise WrongPython(os.fsdecode(frame.removeprefix(interpreter_check.REFUSAL)))
            match pickle.loads(frame):
                case "ready", _:  # until now, a large job could block us beyond the deadline
                    has_started = True
                    connection.send((setting.path, bool(setting.python), job))
                case "importing", name:
                    module = name
                case "limit", wanted:
                    seconds = min(max(seconds, wanted), seconds_max)
                case "failed", text:
                    raise NoAnswer(
                        f"checking {format_value(module)} failed: {' '.join(text.split())}"
                    )
                case _, result:
                    return cast(T, result)
    except EOFError, OSError:
        if setting.python and not has_started:
            text = f"{setting.python} is not a working Python"
            raise WrongPython(f"{text}: create its virtual environment again") from None
        if setting.python and module == "otp":  # builds between two releases share a version
            text = f"{setting.python} could not run the check, probably with another build of otp"
            raise WrongPython(f"{text}: use the `otp` command of that environment") from None
        text = f"Python crashed or exited while importing {format_value(module)}"
        raise NoAnswer(f"{text}: import it with `python -X faulthandler` to see where") from None
    text = f"importing {format_value(module)} did not finish within {seconds:g} s"
    longer = "give the worker a longer `start_timeout`"
    if seconds == seconds_max:
        longer = "raise the timeout"
    raise NoAnswer(f"{text}: move slow or blocking code into a function, or {longer}")


def _wait_or_kill(process: subprocess.Popen[bytes]) -> None:
    """The process cleans up by itself, unless it has crashed or is stuck in C code."""
    try:
        with suppress(subprocess.TimeoutExpired):
            process.wait(2 * EXIT_SECONDS_MAX)
    finally:
        if process.returncode is None and sys.platform == "linux":
            linux.kill_trees(lambda: [process.pid], EXIT_SECONDS_MAX)
        with suppress(OSError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


# ---------------------------------------------------------------- in the short-lived process

_program: Connection | None = None


def announce(name: str) -> None:
    """Tells the program which "module:name" is to blame if this process crashes or hangs now."""
    if _program is not None:
        _program.send(("importing", name.partition(":")[0]))


def extend_limit(seconds: float) -> None:
    """Asks the program to wait this long for the whole job."""
    if _program is not None:
        _program.send(("limit", seconds))


class _FreshLoader(machinery.SourceFileLoader):
    """Ignores the project's `.pyc` files, which miss an edit of the same size within a second."""

    def path_stats(self, path: str) -> Mapping[str, Any]:
        if "-packages/" in path or path.startswith(_INSTALLED):
            return super().path_stats(path)
        raise OSError("bytecode is not used")


_INSTALLED = (f"{os.path.dirname(os.__file__)}/", f"{os.path.dirname(os.path.dirname(__file__))}/")


def ignore_bytecode() -> None:
    """Makes imports see the sources that a release would save."""
    hook = machinery.FileFinder.path_hook(
        (machinery.ExtensionFileLoader, machinery.EXTENSION_SUFFIXES),
        (_FreshLoader, machinery.SOURCE_SUFFIXES),
        (machinery.SourcelessFileLoader, machinery.BYTECODE_SUFFIXES),
    )
    sys.path_hooks.insert(-1, hook)  # just before Python's own hook for folders
    sys.path_importer_cache.clear()


def _serve(connection: Connection) -> None:
    global _program  # noqa: PLW0603 - it is a fact about this process
    _program = connection
    # A helper that kept the connection open would hide a crash of this process.
    os.set_inheritable(connection.fileno(), False)
    os.register_at_fork(after_in_child=connection.close)
    if sys.platform == "linux":
        with suppress(OSError):  # a sandbox may refuse it
            linux.become_subreaper()
    importer.restore_python_path()
    importer.imports_children = True
    connection.send(("ready", None))
    path, keeps_own, job = connection.recv()
    sys.path[:] = [*path, *sys.path] if keeps_own else path
    has_answered = threading.Event()
    # gevent's patches break the import locks if `threading` lists a second thread.
    _thread.start_new_thread(_watch, (connection, has_answered))
    try:
        answer = ("done", job())
    except BaseException as error:  # user code may raise anything
        answer = ("failed", f"{type(error).__name__}: {error}")
    has_answered.set()
    connection.send(answer)
    atexit._run_exitfuncs()  # a module may have to remove its lock file


def _watch(connection: Connection, has_answered: threading.Event) -> None:
    """Ends this process when the program hangs up or is killed."""
    connection.poll(None)
    if has_answered.is_set():
        time.sleep(EXIT_SECONDS_MAX)  # the main thread runs the exit functions
    _end()


def _end() -> None:
    """Ends this process, with the threads and processes that modules have started."""
    try:
        if sys.platform == "linux":
            linux.kill_all_below(EXIT_SECONDS_MAX)
    finally:
        os.killpg(os.getpgrp(), signal.SIGKILL)


def main(fd: int) -> None:
    """Runs one job, and ends this process."""
    try:
        _serve(Connection(fd))
    finally:
        _end()
