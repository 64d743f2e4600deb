"""Runs a task with the caller's `decimal` context and `numpy.seterr`, which change its results."""

from __future__ import annotations

import operator
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from types import CoroutineType
from typing import Any

from otp.core import previous_release, script
from otp.core.pickled import Reduced
from otp.worker import process_end

_DECIMAL_FIELDS = ("prec", "rounding", "Emin", "Emax", "capitals", "clamp")
_DECIMAL_DEFAULTS = (28, "ROUND_HALF_EVEN", -999_999, 999_999, 1, 0)
_DECIMAL_TRAPS = {"DivisionByZero", "InvalidOperation", "Overflow"}
_NUMPY_DEFAULTS = {"divide": "warn", "over": "warn", "under": "ignore", "invalid": "warn"}
_decimal_fields = operator.attrgetter(*_DECIMAL_FIELDS)

Settings = dict[str, dict[str, Any]]
"""By the name of the module."""

_initialized: set[str] = set()
"""The modules whose settings an initializer has changed. Those come before the caller's."""


@contextmanager
def initializing() -> Iterator[None]:
    """Notes which settings change in the block."""
    before = current()
    yield
    _initialized.update(name for name, now in current().items() if now != before.get(name))


def current() -> Settings:
    """Returns the settings of this thread that are not the defaults."""
    settings: Settings = {}
    if getcontext := _loaded("decimal", "getcontext"):
        context = getcontext()
        fields = _decimal_fields(context)
        traps = {signal.__name__ for signal, is_on in context.traps.items() if is_on}
        if fields != _DECIMAL_DEFAULTS or traps != _DECIMAL_TRAPS:
            settings["decimal"] = dict(
                zip(_DECIMAL_FIELDS, fields, strict=True), traps=sorted(traps)
            )

    if (geterr := _loaded("numpy", "geterr")) and (errors := geterr()) != _NUMPY_DEFAULTS:
        # The other modes need a handler, which stays in the program.
        settings["numpy"] = {
            name: how for name, how in errors.items() if how not in ("call", "log")
        }
    return settings


def _loaded(module: str, name: str) -> Any:
    """Returns a function of a module, if that has been imported."""
    return getattr(sys.modules.get(module), name, None)


def attached(function: Callable[..., Any], settings: Settings) -> Any:
    """Returns what to pickle, so that the receiver runs a function with these settings."""
    module = Reduced(script.imported, ("otp.worker.call",))
    bind = Reduced(getattr, (module, "bind_settings", previous_release.BIND_SETTINGS))
    return Reduced(operator.call, (bind, function, repr(settings), function))


def bind(function: Callable[..., Any], settings: str, _: object) -> Callable[..., Any]:
    """Returns the function of `attached`. It takes the same arguments as `getattr`."""
    import ast

    return partial(_call, function, ast.literal_eval(settings))


def _call(function: Callable[..., Any], settings: Settings, /, *args: Any, **kwargs: Any) -> Any:
    with ExitStack() as stack:
        if "decimal" in settings and "decimal" not in _initialized:
            decimal: Any = script.imported("decimal")
            traps = [getattr(decimal, name) for name in settings["decimal"]["traps"]]
            context = decimal.Context(**settings["decimal"] | {"traps": traps})
            stack.enter_context(decimal.localcontext(context))
        if "numpy" in settings and "numpy" not in _initialized:
            stack.enter_context(script.imported("numpy").errstate(**settings["numpy"]))

        value = function(*args, **kwargs)
        return process_end.run_coroutine(value) if type(value) is CoroutineType else value
