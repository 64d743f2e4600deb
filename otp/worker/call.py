"""Serialises the function, the arguments and the result of a task."""

from __future__ import annotations

import functools
import pickle
from collections.abc import Callable
from types import FunctionType
from typing import Any, ClassVar

from otp.core import pickling, raised, script
from otp.core.errors import NoProcess, ServerDown, TaskFailed
from otp.core.imports.importer import is_importable
from otp.core.messages import NOPROC, TRUSTED_MESSAGES, Message, Reason, Request
from otp.core.pickled import Pickled, Reduced
from otp.core.script import Need, Snapshot
from otp.core.text import format_value
from otp.worker import number_settings

TASK_SECONDS_MAX = 365 * 24 * 3600.0
"""The longest time that a task may run. Later results are ignored."""
DIGEST_BYTES_MIN = 16 * 1024
"""A pickled function of this size, for example because of its global variables, is sent once."""
CALLS_WITH_FUNCTION = 8
"""So many calls bring the function, without its large variables. Most processes know it then."""
FUNCTION_BYTES_MAX = 64 * 1024
"""A call does not bring a larger function, unless its process has asked for it."""
UNKNOWN_FUNCTION = b"unknown function"
NAME_CHARS_MAX = 100
"""Longer names of functions are cut."""
NAMES_MAX = 1024
"""The names of a script's functions whose pickles are kept."""
bind_settings = number_settings.bind
"""Pickles look for it here: see `number_settings.attached`."""


class RunTask(Request[bytes], frozen=True, tag="otp.Run"):
    """Requests the last result of a process again. `arguments` has no effect."""

    arguments: Any = None
    is_last: ClassVar[bool] = True


class RunCall(Request[bytes], frozen=True, tag="otp.RunCall"):
    """Runs a function. The reply is for `unpack_result`.

    `function` and `arguments` (positional, keywords) are pickled; see `pickling.refer`. A request
    with the number of the last one gets the same result again, without a second run. 0 is no
    number. `program` is the id of the program that calls.

    A large function is sent once to each process, with its `digest`. Later requests have only the
    digest. The reply to an unknown one is UNKNOWN_FUNCTION: repeat the request with the function.

    With `is_last`, the process exits after `ReleaseTask`, or with the exception of the function.
    """

    function: Any
    arguments: Any
    number: int = 0
    digest: bytes = b""
    program: str = ""
    is_last: bool = False


TRUSTED_MESSAGES.update((RunTask, RunCall))


class PackedFunction:
    """A function that is pickled once for many calls. Raises the errors of pickling it.

    It brings the global variables of a script that the function uses, as they are now. `needs` has
    others, which the arguments of a call use. The default `snapshot` is the latest one, and the
    default `settings` are those of this thread.
    """

    def __init__(
        self,
        function: Callable[..., Any],
        needs: frozenset[Need] = frozenset(),
        snapshot: Snapshot | None = None,
        settings: number_settings.Settings | None = None,
    ) -> None:
        self.__name__ = task_name(function)
        self._function, self._needs = function, needs
        self._snapshot = snapshot = snapshot or script.snapshot
        self._others: dict[frozenset[Need], PackedFunction] = {}
        self._calls = 0
        self._settings = _settings_for(snapshot) if settings is None else settings
        if self._settings:
            function = number_settings.attached(function, self._settings)

        data = _dump_name(function, needs, snapshot)
        if data is None and not needs:
            data = pickling.dumps_by_name(function)
        dump_all: Callable[[], bytes | Pickled] | None = None
        if data is None:
            self._program, data, dump_all = _dump_from_script(function, needs, snapshot)
        else:
            self._program = script.current()
        self._data, self._dump_all = data, dump_all
        self._digest = b""
        if len(data) >= DIGEST_BYTES_MIN or dump_all is not None:
            import hashlib  # no other part of a worker needs it

            self._digest = hashlib.blake2b(data, digest_size=16).digest()

    def for_map(self) -> PackedFunction:
        """Returns a copy whose `with_variables` reads the variables anew, for each `map`."""
        new = object.__new__(PackedFunction)
        vars(new).update(vars(self), _others={})
        return new

    def with_variables(self, needs: frozenset[Need]) -> PackedFunction:
        """Returns this function for arguments that use these variables of the script."""
        if needs <= self._needs:
            return self
        if needs not in self._others:
            self._others[needs] = PackedFunction(
                self._function, needs, self._snapshot, self._settings
            )
        return self._others[needs]

    def request(
        self, arguments: Any, number: int = 0, *, is_known: bool, is_last: bool = False
    ) -> RunCall:
        """Returns a request. `is_known`: its process probably has this function already."""
        data: bytes | Pickled = self._data
        if is_known:
            self._calls += 1
            is_small = len(self._data) <= FUNCTION_BYTES_MAX
            if self._digest and not (is_small and self._calls <= CALLS_WITH_FUNCTION):
                data = b""
        elif self._dump_all is not None:
            data = self._dump_all()
        return RunCall(data, arguments, number, self._digest, self._program.id, is_last)


def _settings_for(snapshot: Snapshot) -> number_settings.Settings:
    """Workers that run the script, or are forks of it, keep their own, as in the standard pools."""
    return {} if snapshot.runs else number_settings.current()


def _dump_name(function: Any, needs: frozenset[Need], snapshot: Snapshot) -> bytes | None:
    """A short cut to the usual pickle of a function that its workers find by its name.

    It asks each time whether the name still means this function, and keeps no function alive.
    """
    if type(function) not in _NAMED:
        return None
    name = getattr(function, "__qualname__", "")
    if not name or not hasattr(function, "__module__"):  # a cache around an object has neither
        return None
    if function.__module__ != script.MAIN:
        return pickle.dumps(function, 5) if not needs and is_importable(function) else None

    program = script.current()
    if program.id != snapshot.runs or program.variables.get(name) is not function:
        return None
    if not name.isidentifier() or (needs and any(owner is not program for owner, _ in needs)):
        return None
    return _dump_reference(program.id, name)


_NAMED = (FunctionType, type, type(functools.cache(len)))


@functools.lru_cache(NAMES_MAX)
def _dump_reference(program: str, name: str) -> bytes:
    found = pickle.dumps(Reduced(script.find, (program, name)), 5)
    return pickle.dumps(Reduced(script.load, (program, 0, (), found, [])), 5)


def _dump_from_script(
    function: Callable[..., Any], needs: frozenset[Need], snapshot: Snapshot
) -> tuple[script.Program, bytes, Callable[[], bytes | Pickled] | None]:
    """Pickles a function as `dump_function` does, but without variables that the workers have."""
    from otp.core.variables.script_variables import Script, dump_function

    if snapshot.runs:
        pickled = Script(function, needs)
        if all(program.id == snapshot.runs for program, _ in pickled.needs):
            return pickled.program, pickle.dumps(pickled.referring(), 5), None
    return dump_function(function, needs, snapshot)


def pack_call(
    function: Callable[..., Any],
    arguments: tuple[Any, ...],
    keywords: dict[str, Any],
    snapshot: Snapshot,
) -> tuple[PackedFunction, bytes | Pickled]:
    """Pickles a call, with the global variables of the script that it uses."""
    return script.discovering(_pack_call, function, arguments, keywords, snapshot)


def _pack_call(
    function: Callable[..., Any],
    arguments: tuple[Any, ...],
    keywords: dict[str, Any],
    snapshot: Snapshot,
) -> tuple[PackedFunction, bytes | Pickled]:
    data, needs = pickling.refer((arguments, keywords))
    settings = _settings_for(snapshot)
    if snapshot.runs or settings or getattr(function, "__module__", None) != script.MAIN:
        return PackedFunction(function, needs, snapshot, settings), data
    from otp.core.variables.script_variables import unchanged

    return unchanged(function, needs, snapshot, PackedFunction), data


class ReleaseTask(Message, frozen=True, tag="otp.Release"):
    """Lets a task exit after its result has arrived."""


def unpack_result(data: bytes | Pickled) -> tuple[Any, Exception | None, Reason]:
    """Returns what a task has sent: the value, or the exception of its function and the reason."""
    value, packed, reason = pickling.loads(data)
    if packed is None:
        return value, None, reason
    return value, raised.unpack(packed, trusted=True, where="In the process of the task"), reason


def call_name(function: Callable[..., Any], *arguments: Any) -> str:
    """Returns the function's name with the arguments of one call, for errors: "square(7)"."""
    return f"{task_name(function)}({', '.join(map(format_value, arguments))})"


def task_name(function: Callable[..., Any]) -> str:
    """Returns the function's name, for errors and paths: only its letters, digits and `_`."""
    while isinstance(function, functools.partial):
        function = function.func
    name = getattr(function, "__name__", type(function).__name__)
    return "".join([c for c in name if c.isalnum() or c == "_"])[:NAME_CHARS_MAX] or "task"


def task_error(name: str, error: Exception) -> Exception:
    """Returns the error that `result` raises when the call to the task's process has failed."""
    if isinstance(error, ServerDown):
        return TaskFailed(task=name, reason=error.reason)
    if isinstance(error, NoProcess):
        text = "its process exited early, or a restart of the mailroom lost the result"
        return TaskFailed(task=name, reason=Reason(NOPROC.kind, text))
    return error
