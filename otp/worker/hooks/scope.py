"""Runs the hooks around one call, cast or stream in the actor."""

from __future__ import annotations

import traceback
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from contextvars import Context, Token, copy_context
from typing import Any

from otp.core.errors import HookFailed
from otp.worker import process_end
from otp.worker.hooks.call_hooks import CallHook, active_hooks, failure_of

_UNSET = object()


class ScopeFailed(Exception):
    """A hook of this call has failed. A bare HookFailed comes from a call that the method made."""

    def __init__(self, error: HookFailed) -> None:
        super().__init__(str(error))
        self.error = error


class HookScope:
    """A context manager that enters all hooks. Raises ScopeFailed.

    Blocking methods share one context, where a variable that a hook forgets to reset would reach
    the next caller. So hooks run in a copy, and the method only borrows their values. The method
    itself cannot run in the copy, since its own changes must last.

    `rolls_back`: an exception undoes the method's work, as in a durable actor.
    """

    def __init__(self, method: str, arguments: dict[str, Any], *, rolls_back: bool = False) -> None:
        self._method = method
        self._headers = getattr(arguments, "headers", None) or {}
        self._rolls_back = rolls_back
        self._entered: list[tuple[CallHook, AbstractContextManager[Any]]] = []

    def call(self, work: Callable[[], Any]) -> Any:
        """Runs a blocking method."""
        with self:
            return work()

    def stream(self, work: Callable[[], Any]) -> Iterator[Any]:
        """Yields the items of a blocking method."""
        with self:
            yield from work()

    def __enter__(self) -> None:
        self._context = copy_context()
        self._context.run(self._enter_hooks)
        self._borrowed = _adopt(self._context)

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if process_end.is_forked_again:  # only the worker may end a span or commit a transaction
            return
        self._context.run(_adopt, copy_context())  # hooks see what the method has set
        for token in self._borrowed:
            token.var.reset(token)
        self._context.run(self._exit_hooks, error)

    def _enter_hooks(self) -> None:
        for hook in tuple(active_hooks):
            try:
                manager = hook.run(self._method, self._headers)
                if not (hasattr(manager, "__enter__") and hasattr(manager, "__exit__")):
                    raise TypeError(f"it returned {manager!r}; return a context manager")
                manager.__enter__()
            except BaseException as error:
                self._exit_hooks(error)
                if not isinstance(error, Exception):
                    raise
                failure = failure_of(hook, "run", self._method, error)
                raise ScopeFailed(failure.with_traceback(error.__traceback__)) from error
            self._entered.append((hook, manager))

    def _exit_hooks(self, first: BaseException | None) -> None:
        """The first exception wins. With an ExitStack, a hook could hide a crash or `otp.Stop`."""
        failure = None
        for hook, manager in reversed(self._entered):
            try:
                if first is None:
                    manager.__exit__(None, None, None)
                else:
                    manager.__exit__(type(first), first, first.__traceback__)
            except BaseException as error:
                if error is first:
                    continue
                if not isinstance(error, Exception):
                    raise
                if first is not None:
                    error.add_note(f"In the hook {type(hook).__name__}.run of {self._method}")
                    traceback.print_exception(error)
                    continue
                first = error
                processed = not self._rolls_back
                failure = failure_of(hook, "run", self._method, error, processed=processed)
                failure.__traceback__ = error.__traceback__
        if failure is not None:
            raise ScopeFailed(failure) from first


def _adopt(other: Context) -> list[Token[Any]]:
    """Sets the variables that have a different value in another context."""
    return [var.set(value) for var, value in other.items() if var.get(_UNSET) is not value]
