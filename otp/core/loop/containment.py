"""Lets a node survive a bug in one of its features.

An unexpected exception ends the node, and with it all children. That is too high a price for a bug
in a feature such as metrics. So the node calls a feature inside a boundary, `contained` or
`converted`, which records the exception and lets the node go on.

A boundary surrounds one call into a feature. The event loop has none, since a single callback may
serve a probe, a supervisor and the mailroom, and nobody could tell whose state is damaged.

Features call back into the supervisors, the spawner and the mailroom, whose state must stay intact.
Those entries are marked `critical`: their exceptions pass all boundaries, and end the node.
docs/otp/how-it-works.md has the rules.
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from functools import wraps
from typing import Any, cast

import msgspec

Recover = Callable[[str], object]
"""Limits the damage of an exception. It gets the problem, in words for the user."""

OUT_OF_RESOURCES = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
"""Errors that can pass without a change by the user."""
_SYSTEM_ERRORS = {
    *OUT_OF_RESOURCES,
    errno.EAGAIN,
    errno.ENOSPC,
    errno.EDQUOT,
    errno.EROFS,
    errno.EIO,
    errno.ESTALE,
}

listener: Callable[[Exception], str] | None = None
"""Records an exception, and returns the problem. Only a running node sets it. Without it, nothing
is contained, so no unit test and no simulator can overlook an exception."""
count = 0
"""How many exceptions have been passed to `listener`."""


def is_system_error(error: BaseException) -> bool:
    """Whether the machine lacks something or has a bad disk, so that no code is to blame."""
    return getattr(error, "errno", None) in _SYSTEM_ERRORS


class Fatal(BaseException):
    """A `critical` function was interrupted, so its state cannot be trusted."""


class Mistake(Exception):
    """Stands for an exception that has been recorded: see `converted`."""


def critical[F: Callable[..., Any]](function: F) -> F:
    """Makes each exception of a function end the node, whoever has called it."""

    @wraps(function)
    def call(*args: Any, **options: Any) -> Any:
        try:
            return function(*args, **options)
        except Exception as error:
            if listener is None:
                raise
            raise Fatal from error

    return cast(F, call)


def _record(error: Exception) -> str:
    global count  # noqa: PLW0603
    assert listener is not None
    count += 1
    return listener(error)


def skip(problem: str) -> None:
    """The default `Recover`, which does nothing. It suits features that only keep records."""


class contained:
    """Records an exception of the block, calls `recover`, and goes on after the block."""

    def __init__(self, recover: Recover = skip) -> None:
        self._recover = recover

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> bool:
        if not (kind and listener and isinstance(error, Exception)):
            return False
        problem = _record(error)
        with contained():  # it may need the code that has just failed
            self._recover(problem)
        return True


class converted:
    """Turns an unexpected exception of the block into one that the caller already handles.

    Exceptions of the `expected` classes pass unchanged. Any other is recorded, and the first of
    those classes is raised in its place. So the caller cleans up as after an ordinary failure.
    """

    def __init__(self, *expected: type[Exception]) -> None:
        self._expected = expected

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if listener and isinstance(error, Exception) and not isinstance(error, self._expected):
            raise self._expected[0](_record(error))


class Contained(msgspec.Struct, frozen=True):
    """A function behind a boundary, which returns None after an exception.

    Two wrappers of the same function and `recover` are equal. So `Reactor.at_end_of_round` still
    recognises a callback that is added twice, and calls it once.
    """

    function: Callable[..., Any]
    recover: Recover = skip

    def __call__(self, *args: Any, **options: Any) -> Any:
        try:  # unlike `with`, this costs nothing
            return self.function(*args, **options)
        except Exception:
            with contained(self.recover):
                raise


class _Calls:
    def __init__(self, feature: object, recover: Recover) -> None:
        self._feature = feature
        self._recover = recover

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._feature, name)
        if callable(value):  # it is kept, since each restart passes several of them
            value = Contained(value, self._recover)
            setattr(self, name, value)
        return value


def contained_calls[T](feature: T, recover: Recover = skip) -> T:
    """Returns a view of an object, in which each method is `Contained`. Assign nothing to it."""
    return cast(T, _Calls(feature, recover))
