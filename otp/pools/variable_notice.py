"""Tells the user when workers that run the script read a variable that the program has changed.

A fork has the options that `main()` stores in global variables. These workers have the defaults.
`VariableGuard` fails such a call. If the program has asked for these workers, `VariableCheck` only
prints a notice.
"""

import builtins
import marshal
from contextlib import suppress
from functools import cache, partial
from types import CodeType, FunctionType, MethodType
lazy from collections.abc import Callable
lazy from typing import Any

from otp.pools.script_file import write_to_stderr
from otp.pools.variable_digests import Digests, attributes, digest, own_modules
from otp.pools.variable_uses import Uses, codes_in

FUNCTIONS_MAX = 16
"""A worker checks its first functions only: a program may make a new one for each call."""
VERDICTS_MAX = 1024
"""A guard remembers its verdict on so many functions."""
NAMES_MAX = 5
"""The notice names so many variables."""
_READ_ALL = {"vars", "__dict__", "asdict", "model_dump"}
"""Code with one of these may read attributes without naming them."""
_CALLABLES = (FunctionType, MethodType, partial)
_CACHED = type(cache(abs))

type _Part = tuple[str, str, tuple[str, ...]]
"""A module, a variable, and a path inside its value."""


class VariableCheck:
    """Compares each variable once, before the first function that uses it runs in this worker.

    `may_print` is true for only one worker of the pool.
    """

    def __init__(
        self,
        who: str,
        code: bytes,
        digests: bytes,
        may_print: Callable[[], bool],
        initializer: object,
    ) -> None:
        self._who = who
        self._code = code
        self._may_print = may_print
        self._unchecked: dict[tuple[str, str], Digests] = marshal.loads(digests)
        self._initializer = initializer
        self._count = 0

    def check(self, function: object) -> None:
        """Prints the notice if this function needs it. Never raises."""
        self._count += 1
        if self._count > FUNCTIONS_MAX or not self._unchecked:
            return
        try:
            names = self.differing(function)
            if names and self._may_print():
                write_to_stderr(notice(self._who, names))
        except Exception:  # a notice must not fail a call, whatever its values or stderr are
            return

    def differing(self, function: object) -> list[str]:
        """Returns the variables and attributes that the function reads, and the program has set."""
        modules = own_modules()
        uses = Uses(modules, is_exact=False)
        uses.follow([self._initializer, function])
        found = []
        for module, name in uses.variables & self._unchecked.keys():
            paths = _differing_parts(self._unchecked.pop((module, name)), modules[module], name)
            found += [(module, name, path) for path in paths]
        return self._read_among(found, modules, [function])

    def _read_among(
        self, found: list[_Part], modules: dict[str, dict[str, Any]], functions: list[object]
    ) -> list[str]:
        """Returns the names of those differing parts that can change these functions' results."""
        if not found:
            return []

        uses = Uses(modules, is_exact=True)
        uses.follow([self._initializer, *functions])
        return sorted(
            {
                _shown(module, name, path)
                for module, name, path in found
                if (module, name) in uses.variables
                and _is_only_read(uses, name, path)
                and (path or self._may_be_set(modules, module, name))
            }
        )

    def _may_be_set(self, modules: dict[str, dict[str, Any]], module: str, name: str) -> bool:
        """Whether more than the top level may set a variable, unlike `PID = os.getpid()`."""
        import dis

        if name not in modules[module] or issubclass(
            type(modules[module][name]), list | set | dict
        ):
            return True
        top_level = marshal.loads(self._code)
        codes = codes_in(top_level)
        for other in modules.keys() - {"__main__"}:
            codes += _codes_of(modules[other])

        set_any = {"globals", "exec"} | (
            {"locals"} if module == "__main__" else {"setattr", "__dict__"}
        )
        stores = 0
        for code in codes:
            if not set_any.isdisjoint(code.co_names):
                return True
            for step in dis.get_instructions(code) if name in code.co_names else ():
                if (
                    step.opname in ("STORE_NAME", "STORE_GLOBAL", "STORE_ATTR")
                    and step.argval == name
                ):
                    if code is not top_level or step.opname == "STORE_ATTR":
                        return True
                    stores += 1
        return stores > 1


class VariableGuard(VariableCheck):
    """Fails each call that reads a variable which this worker has not got from the program.

    Create it before the initializer runs: what the worker sets itself is not held against it.
    """

    def __init__(self, who: str, code: bytes, digests: bytes, initializer: object) -> None:
        super().__init__(who, code, digests, bool, initializer)
        self._suspects: dict[tuple[str, str], tuple[Digests, Digests]] = {}
        """The program's and the first own digests of each variable that differs."""
        self._verdicts: dict[object, list[str]] = {}
        with suppress(RuntimeError):  # a thread is changing a value; `refuse` compares the rest
            self._compare(own_modules())

    def _compare(self, modules: dict[str, dict[str, Any]]) -> None:
        """Compares the variables of the modules that this worker has imported by now."""
        for module, name in [key for key in self._unchecked if key[0] in modules]:
            theirs = self._unchecked.pop((module, name))
            ours = _digests_of(modules[module], name)
            is_builtin = not ours and hasattr(builtins, name)  # `for id in ids` below the guard
            if ours != theirs and not is_builtin:
                self._suspects[module, name] = theirs, ours

    def refuse(self, function: object, arguments: Any) -> None:
        """Raises RuntimeError if the function, or one in its arguments, reads such a variable."""
        if not self._suspects and not self._unchecked:
            return
        try:
            functions = [function, *[one for one in arguments if type(one) in _CALLABLES]]
            key = tuple(map(_identity, functions))
            names = self._verdicts.get(key)
            if names is None:
                if len(self._verdicts) >= VERDICTS_MAX:
                    self._verdicts.clear()
                names = self._verdicts[key] = self._suspects_read_by(functions)
        except Exception:  # a guess must not fail a call by accident, whatever its values are
            return
        if names:
            raise RuntimeError(refusal(self._who, names))

    def _suspects_read_by(self, functions: list[object]) -> list[str]:
        modules = own_modules()
        self._compare(modules)
        uses = Uses(modules, is_exact=False)
        uses.follow([self._initializer, *functions])

        found: list[_Part] = []
        for module, name in uses.variables & self._suspects.keys():
            theirs, first = self._suspects[module, name]
            own_changes = _differing_parts(first, modules[module], name)
            for path in _differing_parts(theirs, modules[module], name):
                if not any(path[: len(changed)] == changed for changed in own_changes):
                    found.append((module, name, path))
        return self._read_among(found, modules, functions)


def _identity(function: Any) -> object:
    """Returns the same key for the copies of a function that arrive with each call."""
    kind = type(function)
    if kind is partial:
        inner = [function.func, *function.args, *function.keywords.values()]
        return tuple(_identity(one) for one in inner if callable(one))
    if kind is MethodType:
        return _identity(function.__func__), id(type(function.__self__))
    if kind is FunctionType:  # all functions of one decorator have the same code
        return function.__code__, function.__module__, function.__qualname__
    return id(function if issubclass(kind, type) or kind is _CACHED else kind)


def _digests_of(variables: dict[str, Any], name: str) -> Digests:
    return digest(variables[name])[0] if name in variables else {}


def _differing_parts(other: Digests, variables: dict[str, Any], name: str) -> set[tuple[str, ...]]:
    """Returns the paths at which a variable differs from these digests."""
    paths = {path for path, _ in other.items() ^ _digests_of(variables, name).items()}
    return {()} if () in paths else paths


def _codes_of(variables: dict[str, Any]) -> list[CodeType]:
    """Returns the code of a module's functions and methods."""
    values = [*variables.values()]
    for cls in [value for value in values if issubclass(type(value), type)]:
        values += attributes(cls).values()
    own = [one for one in values if type(one) is FunctionType and one.__globals__ is variables]
    return [code for function in own for code in codes_in(function.__code__)]


def _is_only_read(uses: Uses, name: str, path: tuple[str, ...]) -> bool:
    """Whether the functions read this part of a variable, and leave it as it is."""
    reads_all = not _READ_ALL.isdisjoint(uses.whole)
    if name in uses.changed:
        return False
    owner = name
    for part in path:
        word = part[1:]
        if part[0] == ".":
            is_read = reads_all or word in uses.attributes or word in uses.texts
            if not is_read or word in uses.changed:
                return False
            owner = word
        elif owner not in uses.whole and word not in uses.texts:
            return False
    return True


def _shown(module: str, name: str, path: tuple[str, ...]) -> str:
    """Returns a dotted name up to its first subscript, since even a key may be a secret."""
    return f"{module}.{name}{''.join(path)}".partition("[")[0].removeprefix("__main__.")


def notice(who: str, names: list[str]) -> str:
    """Returns the line for stderr."""
    return f"{_problem(who, names)} OTP_SCRIPT_NOTICES=0 hides this notice.\n"


def refusal(who: str, names: list[str]) -> str:
    """Returns the text of the error."""
    return f"{_problem(who, names)} If the workers' value is right, pass fork=False."


def _problem(who: str, names: list[str]) -> str:
    listed = ", ".join(names[:NAMES_MAX]) + (", ..." if len(names) > NAMES_MAX else "")
    return (
        f"{who}: workers do not have your program's value of {listed}, since they run only the "
        "script's top level. Pass fork=True, or set the value in an initializer."
    )
