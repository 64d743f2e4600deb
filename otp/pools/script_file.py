"""Finds the program's script, for workers that run its top level again.

A process pool loads this module at its start, so it imports little.
"""

import os
import sys
from types import CodeType, FunctionType
lazy from collections.abc import Callable
lazy from typing import Any

from otp.core.errors import StartError

MAIN = "__main__"
WORKER_MAIN = "__mp_main__"
"""The script's name in a worker, so that its guard is false."""
UNREADABLE = (OSError, ImportError, SyntaxError, ValueError)
"""The errors of `compiled`."""
_GUARD_TEXTS = (MAIN, WORKER_MAIN, "MainProcess")

is_forked_worker = False
"""True in a worker that is a fork of its program. An executor that it creates forks too."""


def location() -> tuple[str, str]:
    """Returns the file of `__main__`, and its name as a module. Either may be empty."""
    main = sys.modules[MAIN]
    # Python deletes `__file__` after the last line, when other threads may still run.
    file = getattr(main, "__file__", None) or getattr(getattr(main, "__loader__", None), "path", "")
    return str(file), getattr(getattr(main, "__spec__", None), "name", "")


def has_file() -> bool:
    """False in a notebook, a prompt, `python -c` and a server that embeds Python."""
    file, module = location()
    if module or getattr(sys, "frozen", False):
        return True
    is_file = bool(file) and not file.startswith("<")
    return is_file and os.path.splitext(os.path.basename(file))[0] != "ipython"


def has_script() -> bool:
    """Whether there is a script to run.

    Like "spawn", this leaves out the `__main__.py` of a package, which seldom has a guard, and the
    launcher of IPython.
    """
    module = location()[1]
    if module:
        return module.rpartition(".")[2] != MAIN
    return has_file() and not getattr(sys, "frozen", False)


def reaches_workers() -> bool:
    """Whether a spawned worker has the functions of `__main__`. A frozen program starts itself."""
    return has_script() or bool(getattr(sys, "frozen", False))


def variables() -> dict[str, Any]:
    """Returns the global variables of the script's functions.

    In a worker of `multiprocessing`, the module `__main__` has only a copy of them.
    """
    found = vars(sys.modules[MAIN])
    if found.get("__name__") != WORKER_MAIN:
        return found
    candidates = list(found.values())
    for cls in [value for value in candidates if issubclass(type(value), type)]:
        candidates += vars(cls).values()
    for value in candidates:
        if type(value) is FunctionType and value.__globals__.get("__name__") == WORKER_MAIN:
            return value.__globals__
    return found


def compiled() -> CodeType:
    """Returns the code of the script, as its file has it now."""
    path, module = location()
    if module:
        get_code: Callable[[str], CodeType] = sys.modules[MAIN].__loader__.get_code  # type: ignore[union-attr]
        return get_code(module)
    with open(path, "rb") as file:
        if path.endswith(".py"):
            return compile(file.read(), path, "exec", dont_inherit=True)
        import pkgutil

        code = pkgutil.read_code(file)
        file.seek(0)
        return code or compile(file.read(), path, "exec", dont_inherit=True)


def lacks_guard() -> bool:
    """Whether there is a script, and a worker would run all of it."""
    try:
        return has_script() and not has_guard(_running_code() or compiled())
    except UNREADABLE:
        return False


def _running_code() -> CodeType | None:
    """Returns the script's top level if this thread is in it, which saves compiling the file."""
    frame: Any = sys._getframe()
    while frame.f_back is not None:
        frame = frame.f_back
    is_script = frame.f_globals is vars(sys.modules[MAIN]) and frame.f_code.co_name == "<module>"
    return frame.f_code if is_script else None


def has_guard(code: CodeType) -> bool:
    """Whether code may have a guard. If that is in the wrong place, the workers find out."""
    todo: list[Any] = [code]
    while todo:
        constant = todo.pop()
        if isinstance(constant, str) and constant in _GUARD_TEXTS:
            return True
        if isinstance(constant, CodeType):
            if "parent_process" in constant.co_names:
                return True
            todo += constant.co_consts
        elif isinstance(constant, tuple | frozenset):
            todo += constant
    return False


def guard_error(who: str, problem: str) -> StartError:
    text = (
        f"the workers run the script again, but {problem}; "
        "move the code that starts the work below `if __name__ == '__main__':`, "
        "or use a plain otp.Executor or fork=True, which do not run the script"
    )
    return StartError(who=who, reason=text)


def write_to_stderr(line: str) -> None:
    """Writes a notice about the script in one piece."""
    stream = sys.__stderr__
    if stream is None or stream is not sys.stderr:
        sys.stderr.write(line)
        return

    # On a full disk, text that stays in Python's buffer would change the exit code to 120.
    stream.flush()
    os.write(stream.fileno(), line.encode(stream.encoding, "backslashreplace"))
