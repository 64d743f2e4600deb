"""Imports the code of a tree in the order of a node, in a short-lived process.

The side effects of `preload` are meant for the node: it could not bind a port or take a lock that
the checking program still holds. The process is a new interpreter, since a fork would have all that
the program has imported in another order. Only names go there, and only `Facts` come back.
"""

from __future__ import annotations

import atexit
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from multiprocessing.connection import Connection, Pipe

from otp.core import importer
from otp.core.errors import StartError
from otp.core.system import linux
from otp.core.system.frozen import python_command
from otp.core.text import shown
from otp.spec.facts import Facts, ModuleFacts, Question

IMPORT_SECONDS_MAX = 120.0
"""Timeout for all imports together. A node has as long to start."""
EXIT_SECONDS_MAX = 2.0
"""Timeout for the exit functions of the modules, and then for killing what they have started."""

Answers = tuple[list[Facts], dict[str, str]]
"""The facts for each question, and the error of each `preload` module that has raised one."""


class NoAnswer(Exception):
    """The process did not start, crashed or hung. The text names the import."""


def ask(questions: Sequence[Question], environ: Mapping[str, str] | None = None) -> Answers:
    """Imports these names in order. Leaves no process behind. Raises NoAnswer."""
    if os.name != "posix":
        raise NoAnswer("this system cannot import `preload` for a check: check the tree on Linux")
    ours, theirs = Pipe()
    with ours:
        try:
            with theirs:
                process = subprocess.Popen(
                    python_command(__name__, str(theirs.fileno())),
                    pass_fds=[theirs.fileno()],
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.DEVNULL,  # it would spoil the output of --json
                    env=importer.with_python_path(environ),
                    start_new_session=True,
                )
        except (OSError, StartError) as error:
            raise NoAnswer(f"cannot start a process to import `preload`: {error}") from error
        try:
            return _exchange(ours, questions)
        finally:
            ours.close()
            _wait_or_kill(process)


def _exchange(connection: Connection, questions: Sequence[Question]) -> Answers:
    deadline = time.monotonic() + IMPORT_SECONDS_MAX
    step: str | Answers = "otp"
    try:
        connection.send((sys.path, questions))
        while isinstance(step, str):
            if not connection.poll(max(0, deadline - time.monotonic())):
                text = f"importing {shown(step)} did not finish within {IMPORT_SECONDS_MAX:g} s"
                raise NoAnswer(f"{text}: move slow or blocking code into a function")
            step = connection.recv()
    except (EOFError, OSError):
        text = f"Python crashed or exited while importing {shown(step)}"
        raise NoAnswer(f"{text}: import it with `python -X faulthandler` to see where") from None
    return step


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


def _serve(connection: Connection) -> None:
    # A helper that kept the connection open would hide a crash of this process.
    os.set_inheritable(connection.fileno(), False)
    os.register_at_fork(after_in_child=connection.close)
    if sys.platform == "linux":
        with suppress(OSError):  # a sandbox may refuse it
            linux.become_subreaper()
    importer.restore_python_path()
    importer.imports_children = True
    sys.path[:], questions = connection.recv()
    has_answered = threading.Event()
    threading.Thread(target=_watch, args=(connection, has_answered), daemon=True).start()
    answers = _answer(connection, questions)
    has_answered.set()
    connection.send(answers)
    atexit._run_exitfuncs()  # a module may have to remove its lock file


def _answer(connection: Connection, questions: Sequence[Question]) -> Answers:
    answers = []
    failures = {}
    for kind, name in questions:
        connection.send(name.partition(":")[0])
        facts = kind(name)
        if kind is ModuleFacts and not facts.problem:
            try:
                importer.import_module(name)
            except LookupError as error:
                failures[name] = str(error)
        answers.append(facts)
    for facts in answers:
        facts.detach()
    return answers, failures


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
        os.killpg(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    try:
        _serve(Connection(int(sys.argv[1])))
    finally:
        _end()
