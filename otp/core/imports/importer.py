"""Imports the classes and functions that a tree names as "module:Class".

If a module raises an error while it is imported, the message has the text and the line of that
error, and does not claim that the module is missing.
"""

from __future__ import annotations

import importlib
import importlib.util
import os
import sys
import traceback
from collections.abc import Callable, Mapping
from typing import Any

from otp.core.imports import python_path
from otp.core.text import did_you_mean, format_value, is_dotted, is_import_path

OR_OTHER_PYTHON = ", or name another `python` under `node:`"
TEXT_CHARS_MAX = 300  # of the text of another error in a message


USER_PYTHONPATH = "OTP_USER_PYTHONPATH"
"""The environment variable in which a node keeps the PYTHONPATH that its user has set."""


imports_children = False
"""True in the zygote, and in a worker while it imports modules. A module that starts a node on
import would do so again in each worker of that node, without end. So no node may start while this
is set."""


def with_python_path(environ: Mapping[str, str] | None = None) -> dict[str, str]:
    """Returns the environment for a node, with a PYTHONPATH that finds otp and its libraries.

    The zygote restores the PYTHONPATH for its children.
    """
    environ = os.environ if environ is None else environ
    given = environ.get("PYTHONPATH", "")
    entries = python_path.for_node([*filter(None, given.split(os.pathsep))])
    return {**environ, "PYTHONPATH": os.pathsep.join(entries), USER_PYTHONPATH: given}


def without_python_path(environ: Mapping[str, str]) -> dict[str, str]:
    """Reverses `with_python_path`, for an interpreter that must find its own packages."""
    restored = dict(environ)
    if (given := restored.pop(USER_PYTHONPATH, None)) is not None:
        restored.pop("PYTHONPATH", None)
    return restored | ({"PYTHONPATH": given} if given else {})


def restore_python_path() -> dict[str, str]:
    """Restores the user's PYTHONPATH in a process of the node, for its children and for trees.

    The node's own PYTHONPATH finds this package. Returns the variables that another process of the
    node needs.
    """
    if USER_PYTHONPATH not in os.environ:
        return {}
    own = {name: os.environ.pop(name) for name in (USER_PYTHONPATH, "PYTHONPATH")}
    if own[USER_PYTHONPATH]:
        os.environ["PYTHONPATH"] = own[USER_PYTHONPATH]
    return own


_MOVED = {
    "otp.worker.pool_runner": "otp.tasks.runner",
    "otp.worker.task_runner": "otp.tasks.runner",
}
"""Modules that the saved trees of earlier versions name, and where their classes are."""


def parse(start: str) -> tuple[str, str]:
    """Splits "module:attribute". Raises LookupError for other text."""
    if not is_import_path(start):
        raise LookupError(
            f"{format_value(start)} is not of the form 'module:Class'{_as_colon(start)}"
        )
    module_name, attribute = start.split(":")
    return _MOVED.get(module_name, module_name), attribute


def look_up(start: str) -> Any:
    """Imports "module:attribute". Raises LookupError, which says what is missing or failed."""
    module_name, attribute = parse(start)
    value = import_module(module_name)
    for name in attribute.split("."):
        if not hasattr(value, name):
            guess = did_you_mean(name, (n for n in vars(value) if not n.startswith("_")))
            raise LookupError(
                f"module {format_value(module_name)} has no {format_value(attribute)}{guess}"
            )
        value = getattr(value, name)
    return value


def find(start: str) -> Callable[..., Any]:
    """Imports the class or function "module:attribute". Raises LookupError."""
    target = look_up(start)
    if not callable(target):
        raise LookupError(
            f"{format_value(start)} is a {type(target).__name__}, not a class or function"
        )
    return target  # type: ignore[no-any-return]


def missing_module(name: str) -> str | None:
    """Returns why a module cannot be found, or None. Imports its parent packages only."""
    if not is_dotted(name):
        return f"{format_value(name)} is not the name of a module"
    try:
        spec = importlib.util.find_spec(name)
    except (Exception, SystemExit) as error:
        return import_failure(name, error)
    return None if spec else _no_module(name)


def is_actor(start: object) -> bool:
    """Returns whether this is a subclass of `otp.Actor` or `otp.Durable`, without an import."""
    return isinstance(start, type) and hasattr(start, "_otp_methods")


def is_durable(start: object) -> bool:
    """Returns whether this is a subclass of `otp.Durable`."""
    return isinstance(start, type) and hasattr(start, "_otp_durable_problems")


HAND_OVER_HOOKS = frozenset({"on_hand_over", "on_take_over"})


def hands_over(start: object) -> bool:
    """Returns whether a class has both hooks for a hand-over. One alone is an ordinary method."""
    has_both = all(callable(getattr(start, hook, None)) for hook in HAND_OVER_HOOKS)
    return has_both and not is_durable(start)


def _as_colon(start: str) -> str:
    module, _, attribute = start.rpartition(".")
    likely = ":" not in start and is_dotted(start) and module
    return f"; did you mean '{module}:{attribute}'?" if likely else ""


def import_module(name: str) -> Any:
    """Imports a module. Raises LookupError, which says what is missing or failed."""
    try:
        return importlib.import_module(name)
    except (Exception, SystemExit) as error:
        raise LookupError(import_failure(name, error)) from error


_PACKAGE = os.path.dirname(os.path.dirname(os.path.dirname(__file__)))
_IMPORTERS = (__file__, f"{_PACKAGE}/releases/", f"{_PACKAGE}/zygote/")
"""The code that imports modules for the app, and is never the place of their errors."""


def import_failure(name: str, error: BaseException) -> str:
    """Describes the error of an import, with its file and line."""
    absent = error.name if isinstance(error, ModuleNotFoundError) else None
    if absent and f"{name}.".startswith(f"{absent}."):
        return _no_module(absent)
    frames = traceback.extract_tb(error.__traceback__)
    own = [
        f for f in frames if "importlib" not in f.filename and not f.filename.startswith(_IMPORTERS)
    ]
    place = f" ({own[-1].filename}, line {own[-1].lineno})" if own else ""
    text = " ".join(str(error).split())[:TEXT_CHARS_MAX]
    advice = ""
    if absent and "." not in absent:
        advice = f"; install it for {sys.executable}{OR_OTHER_PYTHON}"
    return f"importing {format_value(name)} failed: {type(error).__name__}: {text}{place}{advice}"


def _no_module(name: str) -> str:
    advice = f"install it for {sys.executable}, or run from the folder that contains it"
    return f"there is no module {format_value(name)}; {advice}"


_REMEDY = (
    "; the sender has this module, but the receiver cannot find it: add its folder to PYTHONPATH, "
    "or to sys.path before the node or executor starts"
)


def add_remedy(error: ModuleNotFoundError) -> None:
    """Completes the error of a pickle that refers to a module which this process cannot find."""
    frames = traceback.walk_tb(error.__traceback__)
    is_from_module = any(frame.f_code.co_name == "<module>" for frame, _ in frames)
    if not is_from_module and _REMEDY not in str(error):
        error.msg = f"{error}{_REMEDY}"
        error.args = (error.msg,)


def is_importable(cls: Any) -> bool:
    """Whether other processes can import this class or function by its name."""
    if cls.__module__ == "__main__" or "<locals>" in cls.__qualname__:
        return False
    value: Any = sys.modules.get(cls.__module__)
    for part in cls.__qualname__.split("."):
        value = getattr(value, part, None)
    return value is cls
