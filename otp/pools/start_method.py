"""Chooses the context of `multiprocessing` for a pool. Asking here never fixes its start method."""

import multiprocessing
import sys
lazy from multiprocessing.context import BaseContext

from otp.core.errors import StartError
from otp.pools import orphans, script_file


def choose(who: str, context: BaseContext | None, fork: bool | None) -> BaseContext:
    """Returns the program's context, unless `fork` says otherwise. Raises StartError."""
    if context is not None and not hasattr(context, "get_start_method"):
        raise TypeError(f"{who}: {context!r} is no context; use multiprocessing.get_context()")
    if sys.platform == "win32" and _has_gevent():
        reason = "on Windows, it would hang under gevent's patches; run this program without them"
        raise StartError(who=who, reason=reason)
    if context is not None and fork in (None, method_of(context) == "fork"):
        if method_of(context) == "fork":
            _check_can_fork(who)
        return context
    if fork:
        _check_can_fork(who)
        return multiprocessing.get_context("fork")

    method = chosen_method()
    if fork is False or _has_gevent():
        return multiprocessing.get_context("spawn" if method in (None, "fork") else method)
    if method is None and orphans.IS_LINUX and script_file.lacks_guard():
        method = "fork"  # any other worker would run the whole script again
    return multiprocessing.get_context(method or _default_method())


def forks(context: BaseContext) -> bool:
    return method_of(context) == "fork"


def chosen_method() -> str | None:
    """Returns the method that the program has set, if any. A worker has that of its pool."""
    method = multiprocessing.get_start_method(allow_none=True)
    if method in (None, "fork") or multiprocessing.parent_process() is not None:
        return method
    if method != _default_method():
        return method

    # The first `Lock` or `Queue` also fixes the default method, and leaves no other trace.
    from otp.pools.variable_digests import own_modules

    for variables in own_modules().values():
        try:
            with open(variables.get("__file__") or "", "rb") as file:
                if b"set_start_method" in file.read():
                    return method
        except OSError:
            continue
    return None


def _default_method() -> str:
    """Python imports `tempfile` and writes a file to decide this, so a forking pool never asks."""
    return multiprocessing.get_all_start_methods()[0]


def method_of(context: BaseContext) -> str:
    """The module `multiprocessing` itself also serves as a context."""
    return context.get_start_method(allow_none=True) or _default_method()


def _has_gevent() -> bool:
    patched = getattr(sys.modules.get("gevent.monkey"), "saved", ())
    return "select" in patched or "threading" in patched


def _check_can_fork(who: str) -> None:
    try:
        multiprocessing.get_context("fork")
    except ValueError:
        reason = 'this system cannot fork; pass fork=False, whose workers start with "spawn"'
        raise StartError(who=who, reason=reason) from None
    if _has_gevent():  # each fork would run the program's greenlets
        reason = "a program with gevent's patches cannot be forked; pass fork=False"
        raise StartError(who=who, reason=reason)
