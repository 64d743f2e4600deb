"""Tells the user when workers that run the script read a variable that the program has changed.

A fork has the options that `main()` stores in global variables. These workers have the defaults.
"""

from __future__ import annotations

import marshal
from collections.abc import Callable
from types import CodeType, FunctionType
from typing import Any

from otp.tasks.variable_digests import Digests, attributes, digest, own_modules
from otp.tasks.variable_uses import Uses, codes_in

FUNCTIONS_MAX = 16
"""A worker checks its first functions only: a program may make a new one for each call."""
NAMES_MAX = 5
"""The notice names so many variables."""
_READ_ALL = {"vars", "__dict__", "asdict", "model_dump"}
"""Code with one of these may read attributes without naming them."""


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
                from otp.tasks.lost_setup import write_to_stderr  # only now: it imports ast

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
            theirs = self._unchecked.pop((module, name))
            ours = digest(modules[module][name])[0] if name in modules[module] else {}
            paths = {path for path, _ in theirs.items() ^ ours.items()}
            found += [(module, name, path) for path in ([()] if () in paths else paths)]
        if not found:
            return []

        uses = Uses(modules, is_exact=True)
        uses.follow([self._initializer, function])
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
    listed = ", ".join(names[:NAMES_MAX]) + (", ..." if len(names) > NAMES_MAX else "")
    return (
        f"{who}: workers do not have your program's value of {listed}, since they run only the "
        "script's top level. Pass fork=True, or set the value in an initializer. "
        "OTP_SCRIPT_NOTICES=0 hides this notice.\n"
    )
