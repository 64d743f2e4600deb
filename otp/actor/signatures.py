"""`otp.method`, `otp.Ref` and `otp.AsyncRef`: the types of handles, without a plugin.

Python cannot derive "this class, with each method awaited". But a descriptor can have one type on
an instance, and another one on the class. So for checkers, a blocking handle is an instance of the
actor, and an awaited handle is its class. `otp.method` declares the signature for each.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Generator, Iterator
from typing import (
    Annotated,
    Any,
    Concatenate,
    ParamSpec,
    Protocol,
    TypeAlias,
    TypeVar,
    overload,
)

from otp.worker.methods import TIMEOUT

A = TypeVar("A")
P = ParamSpec("P")
R = TypeVar("R")
Own_co = TypeVar("Own_co", covariant=True)
Waited_co = TypeVar("Waited_co", covariant=True)
Awaited_co = TypeVar("Awaited_co", covariant=True)

Ref: TypeAlias = Annotated[A, "a handle whose methods block"]
"""`otp.Ref[Model]` is the type of a handle whose methods block."""
AsyncRef: TypeAlias = type[A]
"""`otp.AsyncRef[Model]` is the type of a handle whose methods are awaited."""

_Coroutine: TypeAlias = Coroutine[Any, Any, R]
_Items: TypeAlias = Generator[R, None, None]
_AsyncItems: TypeAlias = AsyncGenerator[R, None]


class Blocking(Protocol[P, Own_co, Waited_co]):
    """A method of an actor itself, or of a handle that blocks."""

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Own_co: ...
    def wait(self, *args: P.args, **kwargs: P.kwargs) -> Waited_co: ...
    def cast(self, *args: P.args, **kwargs: P.kwargs) -> None: ...


class Awaited(Protocol[P, Awaited_co]):
    """A method of a handle for asyncio."""

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Awaited_co: ...
    async def cast(self, *args: P.args, **kwargs: P.kwargs) -> None: ...


class Declared(Protocol[P, Own_co, Waited_co, Awaited_co]):
    """A marked method, with the results of a plain call, of `wait`, and of an awaited handle."""

    @overload
    def __get__(self, instance: None, owner: Any, /) -> Awaited[P, Awaited_co]: ...
    @overload
    def __get__(self, instance: object, owner: Any, /) -> Blocking[P, Own_co, Waited_co]: ...


class _Decorator(Protocol):
    @overload
    def __call__(
        self, function: Callable[Concatenate[Any, P], _Coroutine[R]], /
    ) -> Declared[P, _Coroutine[R], R, _Coroutine[R]]: ...
    @overload
    def __call__(  # type: ignore[overload-overlap]
        self, function: Callable[Concatenate[Any, P], AsyncIterator[R]], /
    ) -> Declared[P, _AsyncItems[R], _Items[R], _AsyncItems[R]]: ...
    @overload
    def __call__(  # type: ignore[overload-overlap]
        self, function: Callable[Concatenate[Any, P], Iterator[R]], /
    ) -> Declared[P, _Items[R], _Items[R], _AsyncItems[R]]: ...
    @overload
    def __call__(
        self, function: Callable[Concatenate[Any, P], R], /
    ) -> Declared[P, R, R, _Coroutine[R]]: ...
    @overload
    def __call__(self, *, timeout: float | None = None) -> _Decorator: ...


def _method(function: Any = None, /, *, timeout: float | None = None) -> Any:
    """Marks a method of an actor: `@otp.method`, or `@otp.method(timeout=60)`.

    `timeout` is the default of its callers, in seconds. Without that, only type checkers need the
    mark: for asyncio callers, `.cast` and `.wait`. The method stays an ordinary function.
    """
    if timeout is not None and not (isinstance(timeout, int | float) and timeout > 0):
        raise ValueError(f"otp.method: timeout is {timeout!r}; it must be seconds, more than 0")
    if function is None:
        return lambda function: _method(function, timeout=timeout)
    if not hasattr(function, "__get__"):
        raise TypeError(f"otp.method: {function!r} is no method; write @otp.method(timeout=60)")
    setattr(function, TIMEOUT, timeout)
    return function


_method.__name__ = _method.__qualname__ = "method"
method: _Decorator = _method
