"""Sends a lazy import of Python 3.15 as its statement, so that it stays lazy in the worker."""

from __future__ import annotations

import gc
import sys
import types
from collections.abc import Collection, Iterable
from typing import Any

from otp.core.pickled import Reduced

LAZY_IMPORT: Any = getattr(types, "LazyImportType", None)
"""The class of a variable's value until its first use."""


def _full_name(lazy: Any) -> str:
    """Python tells only through `repr` what it is going to import."""
    return repr(lazy).split("'")[1]


def _is_attribute(lazy: Any) -> bool:
    """Whether it stands for `c` in `a.b.c`, as after `from` or `as`. If not, it stands for `a`."""
    return LAZY_IMPORT in map(type, gc.get_referents(lazy))


def reduce_lazy(lazy: Any) -> tuple[Any, ...]:
    """Returns how to pickle a lazy import."""
    full_name = _full_name(lazy)
    if _is_attribute(lazy):
        module, _, name = full_name.rpartition(".")
        statement = f"lazy from {module} import {name}"
    else:
        name = full_name.partition(".")[0]
        statement = f"lazy import {full_name}"
    # The receiver runs the statement in `variables`, and then takes the name from there. The call
    # of `exec` stands in the place of the default only so that it comes first.
    variables: dict[str, Any] = {}
    return dict.get, (variables, name, Reduced(exec, (statement, variables)))


def lazy_submodules(values: Iterable[Any], names: Collection[str]) -> list[str]:
    """Returns the submodules that code with these names may reach, and a worker should declare.

    A variable has only the last of `lazy import xml.dom` and `lazy import xml.sax`. Python notes
    the other one in a table of its process, or has imported it by now.
    """
    packages = {}
    for value in values:
        if type(value) is LAZY_IMPORT:
            name = _full_name(value)
            packages[name if _is_attribute(value) else name.partition(".")[0]] = True
        elif type(value) is types.ModuleType:
            packages.setdefault(vars(value).get("__name__", ""), False)

    waiting = [*sys.lazy_modules]
    return sorted(
        {
            module
            for package, is_lazy in packages.items()
            for module in ([*waiting, *sys.modules] if is_lazy else waiting)
            if module.startswith(f"{package}.")
            and "." + module.removeprefix(f"{package}.").partition(".")[0] in names
        }
    )
