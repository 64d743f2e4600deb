"""Lets a worker import the submodules that a script's code uses.

After `import http.client`, the script's variable is the package `http`. Importing that in a worker
does not give it the attribute `client`. An import can have effects, so a submodule outside the
standard library is imported only when code asks for that attribute.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from types import ModuleType
from typing import Any

from otp.core import script


def mentioned(values: Iterable[Any], names: Collection[str]) -> list[str]:
    """Returns the imported submodules of the packages among `values` that code may reach.

    `names` are those that the code uses, with a dot before each attribute.
    """
    attributes = [name[1:] for name in names if str(name).startswith(".")]
    packages = [value for value in values if issubclass(type(value), ModuleType)]
    found: set[str] = set()
    while packages:
        variables = _variables(packages.pop())
        for attribute in attributes:
            value = variables.get(attribute)
            name = f"{variables.get('__name__')}.{attribute}"
            is_submodule = (
                issubclass(type(value), ModuleType) and _variables(value).get("__name__") == name
            )
            if is_submodule and name not in found:
                found.add(name)
                packages.append(value)
    return sorted(found)


def _variables(module: Any) -> dict[str, Any]:
    variables: dict[str, Any] = object.__getattribute__(module, "__dict__")  # a lazy one stays lazy
    return variables


def reduce_import(name: str) -> tuple[Any, ...]:
    """Returns how to pickle the import of a submodule."""
    return _offer, (name,)


def _offer(name: str) -> None:
    """Lets each imported package on the way to a submodule import the next part on demand."""
    parts = name.split(".")
    if parts[0] in sys.stdlib_module_names:
        with suppress(ImportError):  # it must not fail a call that never uses it
            script.imported(name)
        return

    for count in range(1, len(parts)):
        package = sys.modules.get(".".join(parts[:count]))
        if package is not None and parts[count] not in _variables(package):
            variables = _variables(package)
            if not isinstance(variables.get("__getattr__"), _OnDemand):
                variables["__getattr__"] = _OnDemand(package.__name__, variables.get("__getattr__"))
            variables["__getattr__"].wanted.add(name)


class _OnDemand:
    """The `__getattr__` of a package. If the package has its own, that comes first."""

    def __init__(self, package: str, own: Callable[[str], Any] | None) -> None:
        self._package = package
        self._own = own
        self.wanted: set[str] = set()

    def __call__(self, attribute: str) -> Any:
        name = f"{self._package}.{attribute}"
        wanted = self.wanted.copy()
        try:
            if self._own is None:
                raise AttributeError(f"module {self._package!r} has no attribute {attribute!r}")
            value = self._own(attribute)
        except AttributeError:
            if not any(f"{one}.".startswith(f"{name}.") for one in wanted):
                raise
            value = script.imported(name)

        for one in wanted:  # the import may have brought their packages too
            _offer(one)
        return value
