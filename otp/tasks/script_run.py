"""`otp.Executor(run_script=True)`: workers run the top level, as with "spawn".

The script runs under the name `__mp_main__`, so its guard is false. It runs in the worker's module
for this program (see `otp.core.script`), where references to its functions and classes lead.

The program compiles it when the workers start, so a worker that is replaced gets the same code,
even if the file has been edited since.
"""

from __future__ import annotations

import importlib.util
import marshal
import os
import sys
import traceback
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from otp.core import pickling, script
from otp.core.errors import StartError
from otp.core.imports import importer
from otp.core.node_files import run_marker
from otp.core.pickled import Pickled
from otp.core.script import MAIN
from otp.pools import script_file, variable_digests
from otp.pools.script_file import WORKER_MAIN

_SETUP_NAMES = ("initializer", "arguments", "finalizer")
"""The arguments of a worker that may refer to the script."""

is_running = False
"""True in a worker while the top level runs."""


class Unguarded(BaseException):
    """Ends a top level that calls an executor in a worker. No `except Exception` may go on."""


class ScriptRun(NamedTuple):
    """A script as its workers get it. `module` is its name after `python -m`, or empty."""

    program: str
    file: str
    module: str
    code: bytes
    setup: bytes | Pickled
    who: str
    """The executor's class, for errors."""
    digests: bytes = b""
    """Those of the program's variables, marshalled. Empty if no notice is wanted."""

    def run(self) -> dict[str, Any]:
        """Runs the top level in this worker. Returns the arguments that had to wait for it."""
        global is_running  # noqa: PLW0603 - it is a fact about this process
        program = script.get(self.program)
        program.has_run_here = True
        script.enter(self.program)
        sys.modules[WORKER_MAIN] = sys.modules[MAIN]

        first_argument = sys.argv[:1]
        sys.argv[:1] = [self.file]
        is_running = importer.imports_children = True
        try:
            program.variables.update(self._special_variables())
            exec(marshal.loads(self.code), program.variables)
        except SystemExit as stop:
            raise RuntimeError(f"the top level of {self.file} called exit({stop.code!r})") from stop
        finally:
            is_running = importer.imports_children = False
            sys.argv[:1] = first_argument

        setup: dict[str, Any] = pickling.loads(self.setup)
        return setup | {"check": self._variable_check(setup.get("initializer"))}

    def _variable_check(self, initializer: object) -> Callable[[object], None] | None:
        """Returns the check for this worker's functions. A replacement does not repeat it."""
        run_dir, replica = os.environ.get("OTP_NODE_DIR"), os.environ.get("OTP_REPLICA", "0")
        if not self.digests or not run_dir or not run_marker.is_first(run_dir, f"check-{replica}"):
            return None
        from otp.pools.variable_notice import VariableCheck

        may_print = partial(run_marker.is_first, run_dir, "notice")
        return VariableCheck(self.who, self.code, self.digests, may_print, initializer).check

    def _special_variables(self) -> dict[str, Any]:
        """Returns what `runpy` sets before it runs a script or a module."""
        variables = {"__name__": WORKER_MAIN, "__file__": self.file}
        spec = importlib.util.find_spec(self.module) if self.module else None
        if spec is None:
            return variables | {"__package__": "", "__cached__": None}
        return variables | {
            "__spec__": spec,
            "__loader__": spec.loader,
            "__package__": spec.parent,
            "__cached__": spec.cached,
        }

    def missing_guard(self, stop: Unguarded) -> StartError:
        """Returns the error for a top level that has called an executor."""
        problem = f"its top level{self.place_of(stop)} calls an executor in each worker"
        return script_file.guard_error(self.who, problem)

    def place_of(self, error: BaseException) -> str:
        """Returns the line of the top level that has raised this, in parentheses, or nothing."""
        for frame, line in traceback.walk_tb(error.__traceback__):
            if frame.f_globals is script.namespace(self.program):
                return f" (line {line} of {self.file})"
        return ""


# ---------------------------------------------------------------- in the program


def with_script(arguments: dict[str, Any], who: str) -> dict[str, Any]:
    """Returns the arguments for workers that run the script first. Raises StartError."""
    file, module = script_file.location()
    try:
        code = script_file.compiled()
    except script_file.UNREADABLE as error:
        text = f"the workers run the script again, but {file} cannot be loaded any more: {error}"
        raise StartError(who=who, reason=text) from error
    if not script_file.has_guard(code):
        raise script_file.guard_error(who, f"{file} has no guard")

    # The workers must not unpickle these before the script has run.
    late = {name: value for name, value in arguments.items() if name in _SETUP_NAMES}
    try:
        setup = pickling.refer(late)[0]
    except Exception as error:  # pickling runs user code
        text = f"the initializer, its arguments or the finalizer cannot be pickled: {error}"
        raise StartError(who=who, reason=text) from error

    sys.modules[WORKER_MAIN] = sys.modules[MAIN]  # the classes of results have this module
    if not module:
        file = os.path.normpath(file)  # as "spawn" does after `python ./job.py`
    digests = variable_digests.for_workers()
    run = ScriptRun(script.current().id, file, module, marshal.dumps(code), setup, who, digests)
    others = {name: value for name, value in arguments.items() if name not in late}
    return others | {"script_run": run}
