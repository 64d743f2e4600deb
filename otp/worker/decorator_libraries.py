"""Recognises the decorators of tenacity, backoff and wrapt, without importing them (pure).

Their wrappers pass the arguments through objects, which `wrapper_analysis` cannot follow. A version
with other internals is not recognised, and counts as an unknown decorator.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from types import FunctionType
from typing import Any

RETRY_PARAMETER = "fn"
"""tenacity cannot forward a keyword of this name, since `Retrying.__call__` takes it."""
_BACKOFF_HOOKS = ("on_success", "on_backoff", "on_giveup")
_TENACITY_HOOKS = "stop wait retry before after before_sleep retry_error_callback"
_COMBINED_HOOKS = ("stops", "retries", "wait_funcs", "strategies")
_MISSING = object()


def only_retries(layer: Any) -> bool:
    """Whether this is a retry wrapper without user callbacks, which may use or change arguments."""
    if type(layer) is not FunctionType:
        return False
    cells = closure_of(layer)
    match layer.__globals__.get("__name__"):  # `functools.wraps` has replaced `__module__`
        case "backoff._sync" | "backoff._async":
            return _belongs_to("backoff", [cells.get(name, _MISSING) for name in _BACKOFF_HOOKS])
        case "tenacity" | "tenacity.asyncio":
            policy = cells.get("self")
            hooks = [getattr(policy, name, _MISSING) for name in _TENACITY_HOOKS.split()]
            return _belongs_to("tenacity", [policy, *hooks])
    return False


def _belongs_to(package: str, hook: Any) -> bool:
    if hook is None:
        return True
    if isinstance(hook, list | tuple):
        return all(_belongs_to(package, part) for part in hook)
    if isinstance(hook, partial):
        return _belongs_to(package, hook.func)
    module = (
        hook.__globals__.get("__name__") if type(hook) is FunctionType else type(hook).__module__
    )
    if str(module).partition(".")[0] != package:
        return False
    parts = [getattr(hook, name, None) for name in _COMBINED_HOOKS]
    if type(hook) is FunctionType:  # backoff wraps the callbacks of an `async def`
        parts += filter(callable, closure_of(hook).values())
    return _belongs_to(package, parts)


def wrapt_function(layer: Any) -> FunctionType | None:
    """Returns the user's `wrapper(wrapped, instance, args, kwargs)` of a wrapt decorator."""
    if type(layer).__name__ not in ("FunctionWrapper", "BoundFunctionWrapper"):
        return None
    function = getattr(layer, "_self_wrapper", None)
    if type(function) is FunctionType and function.__code__.co_argcount == 4:
        return function
    return None


def closure_of(function: FunctionType) -> dict[str, Any]:
    """Returns the variables that a function has captured."""
    found = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # an empty cell
            found[name] = cell.cell_contents
    return found
