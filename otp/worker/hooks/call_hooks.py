"""Registers the call hooks of this process, and runs them in the caller."""

from __future__ import annotations

import inspect
import time
import traceback
from contextlib import AbstractContextManager, nullcontext
from contextvars import ContextVar
from typing import Any, Protocol

from otp.core.errors import HookFailed
from otp.core.raised import text_of
from otp.worker.hooks.headers import Headers, checked

PROBLEM_CHARS_MAX = 2_000
"""The longest text of a hook's exception that an error repeats."""


class CallHook(Protocol):
    """Carries context from a caller into an actor. Override either method, or both.

    `method` is a text such as "Room.say". If a hook raises an exception, the caller gets
    `HookFailed`.

    If `send` fails or the headers are invalid, nothing is sent. If `run` fails before the method,
    the method does not run, and a deferred call is retried. If it fails after the method has
    returned, the result is discarded, and `error.processed` is True. A durable actor discards its
    changes too, so `processed` is False, and a deferred call is retried. If the method has raised
    an exception, the hook's is only logged: a hook can neither suppress nor replace the method's.

    Headers count towards the size of the message, and may differ between retries of a `request_id`.
    An asyncio task inherits the context of the method that starts it.
    """

    def send(self, method: str, headers: dict[str, str]) -> None:
        """Runs in the caller, and may add strings to `headers`."""
        return

    def run(self, method: str, headers: dict[str, str]) -> AbstractContextManager[Any]:
        """Returns a context manager that surrounds a call, a cast or a whole stream in the actor.

        The context manager sees the method's exception, but cannot suppress or replace it.
        """
        return nullcontext()


active_hooks: list[CallHook] = []
"""Iterate over a copy, since another thread may change the list."""
_is_sending = ContextVar("is_sending", default=False)


def add_hook(hook: CallHook) -> None:
    """Applies a hook to the actor calls that this process makes or serves.

    Add it in each calling program, and in the node's `setup` function for the workers. The first
    hook is the outermost. Adding an equal hook again has no effect.
    """
    if problem := _problem_of(hook):
        raise TypeError(f"add_hook: {problem}")
    if hook not in active_hooks:
        active_hooks.append(hook)


def remove_hook(hook: CallHook) -> None:
    """Removes a hook from this process, if it was added. Running methods keep it."""
    if hook in active_hooks:
        active_hooks.remove(hook)


def _problem_of(hook: object) -> str:
    if isinstance(hook, type):
        return f"{hook.__name__} is a class; pass an instance, such as {hook.__name__}()"
    for name in ("send", "run"):
        title = f"{type(hook).__name__}.{name}"
        if not callable(function := getattr(hook, name, None)):
            return f"{hook!r} has no method `{name}`; subclass otp.CallHook"
        inner = inspect.unwrap(function)
        if inspect.iscoroutinefunction(inner) or inspect.isasyncgenfunction(inner):
            return f"{title} is an `async def`; use a `def`, which also works in async actors"
        if name == "send" and inspect.isgeneratorfunction(inner):
            return f"{title} is a generator; remove its `yield`"
        if inspect.isgeneratorfunction(function):
            return f"{title} is a generator; decorate it with contextlib.contextmanager"
    return ""


def headers_for(method: str) -> Headers:
    """Returns the headers of a new call. Raises HookFailed."""
    headers: Headers = {}
    if _is_sending.get():  # a hook that calls an actor would recurse without end
        return headers
    token = _is_sending.set(True)
    try:
        for hook in tuple(active_hooks):
            try:
                hook.send(method, headers)
                headers = checked(headers)
            except Exception as error:
                raise failure_of(hook, "send", method, error) from error
    finally:
        _is_sending.reset(token)
    return headers


def note_failure(method: str, headers: Headers | None, error: Exception, began: float) -> None:
    """Tells `otp.OpenTelemetry` that a call has failed. `began` is from `time.monotonic`."""
    if headers is None or _is_sending.get():
        return
    token = _is_sending.set(True)
    try:
        for hook in tuple(active_hooks):
            if (failed := getattr(hook, "_otp_failed", None)) is not None:
                failed(method, headers, error, time.monotonic() - began)
    except Exception:  # it must not replace the call's own error
        traceback.print_exc()
    finally:
        _is_sending.reset(token)


def failure_of(
    hook: CallHook, step: str, method: str, error: Exception, *, processed: bool = False
) -> HookFailed:
    """Returns the caller's error for an exception in a hook's `send` or `run`."""
    failure = HookFailed(
        what=f"call {method}",
        hook=f"{type(hook).__name__}.{step}",
        problem=f"{type(error).__name__}: {text_of(error)[:PROBLEM_CHARS_MAX]}",
        processed=processed,
    )
    failure.__cause__ = error
    return failure
