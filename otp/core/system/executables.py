"""Explains why a program cannot be executed.

execve(2) has few error numbers. "No such file or directory" can mean a missing interpreter, and
"Permission denied" a missing mode bit.
"""

from __future__ import annotations

import errno
import os

from otp.core.text import format_value

FIRST_LINE_BYTES = 256
"""How much of a script the kernel reads for the path of its interpreter."""


def find(name: str, search: str, folder: str = "") -> str:
    """Returns the file that execvp(3) would try to run, or an empty text.

    `search` is the PATH of the program, and `folder` its working directory.
    """
    if os.sep in name:
        file = os.path.join(folder, name)
        return file if os.path.exists(file) else ""
    places = [os.path.join(folder, one, name) for one in search.split(os.pathsep)]
    files = [file for file in places if os.path.isfile(file)]
    return next((file for file in files if os.access(file, os.X_OK)), files[0] if files else "")


def obstacle(name: str, search: str, folder: str = "") -> str:
    """Returns why a program could not be executed, without trying it. Empty if it probably can."""
    if problem := problem_with(name, search, folder):
        return f"cannot run {format_value(name)}: {problem}"
    if not find(name, search, folder):
        return f"there is no program {format_value(name)} on this machine"
    return ""


def why_failed(error: Exception, name: str, search: str) -> tuple[int, str]:
    """Returns the error number and the cause, after this process could not execute a program.

    A search reports "Permission denied" if any folder of `search` is closed, even if no folder has
    the program.
    """
    number = getattr(error, "errno", None) or 0
    if problem := problem_with(name, search, error=number):
        return number, problem
    if number not in (errno.EACCES, errno.ENOTDIR) or os.sep in name or find(name, search):
        return number, getattr(error, "strerror", None) or str(error)
    closed = next(filter(_is_closed, search.split(os.pathsep)), "")
    hint = f"; PATH also has {closed}, which this user cannot search" if closed else ""
    return errno.ENOENT, os.strerror(errno.ENOENT) + hint


def _is_closed(folder: str) -> bool:
    try:
        os.stat(os.path.join(folder, os.curdir))
    except OSError as error:
        return error.errno == errno.EACCES
    return False


def problem_with(name: str, search: str, folder: str = "", *, error: int = 0) -> str:
    """Returns why a program cannot run. Empty if nobody can tell, or if there is no such program.

    `error` is the number that execve(2) has returned, if it was called.
    """
    if not (file := find(name, search, folder)):
        words = name.split()
        if len(words) < 2 or not find(words[0], search, folder):
            return ""
        return f"write each argument as a separate item: [{', '.join(words)}]"
    if os.path.isdir(file):
        return "it is a folder"
    if not os.access(file, os.X_OK):
        return f"it is not executable: run `chmod +x {file}`"
    try:
        with open(file, "rb") as stream:
            start = stream.read(FIRST_LINE_BYTES)
    except OSError:
        return ""  # a program need not be readable
    if start.startswith(b"#!"):
        return _script_problem(file, start[2:].split(b"\n")[0].decode(errors="replace"))
    if not start.startswith(b"\x7fELF"):
        return "its first line must name its interpreter, such as #!/bin/sh" if error else ""
    if error == errno.ENOENT:
        return "it needs the C library of a different system, such as glibc"
    return "it was built for another type of CPU" if error == errno.ENOEXEC else ""


def _script_problem(file: str, line: str) -> str:
    if line.endswith("\r"):
        text = "it has Windows line endings, so its interpreter is not found"
        return f"{text}: run `sed -i 's/\\r$//' {file}`"
    interpreter = (line.split() or [""])[0]
    if interpreter and not os.path.exists(interpreter):
        return f"its first line names {interpreter}, which does not exist"
    return ""
