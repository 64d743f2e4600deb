"""`otp.method`, `otp.Ref` and `otp.AsyncRef`: the types of handles, without a plugin.

Python cannot derive "this class, with each method awaited". But a descriptor can have one type on
an instance, and another one on the class. So for checkers, a blocking handle is an instance of the
actor, and an awaited handle is its class. `otp.method` declares the signature for each.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Generator, Iterator
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    Concatenate,
    ParamSpec,
    Protocol,
    TypeAlias,
    TypeVar,
    overload,
)

from otp.core.hints.reading import signature_of
from otp.worker.decorators import layers_of
from otp.worker.methods import PREFETCH, TIMEOUT, is_stream

A = TypeVar("A")
P = ParamSpec("P")
R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)
Own_co = TypeVar("Own_co", covariant=True)
Waited_co = TypeVar("Waited_co", covariant=True)

Ref: TypeAlias = Annotated[A, "a handle whose methods block"]
"""`otp.Ref[Model]` is the type of a handle whose methods block."""
AsyncRef: TypeAlias = type[A]
"""`otp.AsyncRef[Model]` is the type of a handle whose methods are awaited::

    calculator: otp.AsyncRef[Calculator] = node.ref(Calculator, "calculator")
    assert await calculator.add(2, 3) == 5

`ref` of an asyncio node returns one, as does `self.otp.aio_ref` in an actor. Type checkers need
`@otp.method` on the methods that you call through it.
"""

_Coroutine: TypeAlias = Coroutine[Any, Any, R]
_Items: TypeAlias = Generator[R]
_AsyncItems: TypeAlias = AsyncGenerator[R]


class _Unknown:
    """A placeholder type whose overloads catch Any, which would match those of coroutines."""


class BlockingStream(Protocol[P, Own_co, Waited_co]):
    """A generator of an actor itself, or of a handle that blocks."""

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> Own_co: ...
    def wait(self, /, *args: P.args, **kwargs: P.kwargs) -> Waited_co: ...


class Blocking(BlockingStream[P, Own_co, Waited_co], Protocol):
    """Any other method of an actor itself, or of a handle that blocks."""

    def cast(self, /, *args: P.args, **kwargs: P.kwargs) -> None: ...


class Awaited(Protocol[P, R_co]):
    """A method of a handle for asyncio, unless it is a generator."""

    async def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R_co: ...
    async def cast(self, /, *args: P.args, **kwargs: P.kwargs) -> None: ...


class MarkedMethod[**P, R_co]:
    """A marked method, with its parameters and its own result.

    `__get__` tells the kinds of methods apart. With overloads of the decorator, mypy would take a
    type variable for a coroutine. From 2.5 on, it checks no call of a method that returns Any.
    """

    if TYPE_CHECKING:
        # On the class: a handle for asyncio.
        @overload
        def __get__(self: MarkedMethod[P, _Unknown], on: None, cls: Any, /) -> Awaited[P, Any]: ...
        @overload
        def __get__(
            self: MarkedMethod[P, _Coroutine[R]], on: None, cls: Any, /
        ) -> Awaited[P, R]: ...
        @overload
        def __get__(
            self: MarkedMethod[P, AsyncIterator[R]], on: None, cls: Any, /
        ) -> Callable[P, _AsyncItems[R]]: ...
        @overload
        def __get__(
            self: MarkedMethod[P, Iterator[R]], on: None, cls: Any, /
        ) -> Callable[P, _AsyncItems[R]]: ...
        @overload
        def __get__(self, on: None, cls: Any, /) -> Awaited[P, R_co]: ...

        # On an instance: the actor itself, or a handle that blocks.
        @overload
        def __get__(
            self: MarkedMethod[P, _Unknown], on: object, cls: Any, /
        ) -> Blocking[P, Any, Any]: ...
        @overload
        def __get__(
            self: MarkedMethod[P, _Coroutine[R]], on: object, cls: Any, /
        ) -> Blocking[P, _Coroutine[R], R]: ...
        @overload
        def __get__(
            self: MarkedMethod[P, AsyncIterator[R]], on: object, cls: Any, /
        ) -> BlockingStream[P, _AsyncItems[R], _Items[R]]: ...
        @overload
        def __get__(
            self: MarkedMethod[P, Iterator[R]], on: object, cls: Any, /
        ) -> BlockingStream[P, _Items[R], _Items[R]]: ...
        @overload
        def __get__(self, on: object, cls: Any, /) -> Blocking[P, R_co, R_co]: ...
        def __get__(self, on: object, cls: Any, /) -> Any: ...


class _WithKeywords(Protocol[P, R_co]):
    """A method with `**kwargs`. mypy accepts it only if `self` keeps its name."""

    def __call__(_, self: Any, *args: P.args, **kwargs: P.kwargs) -> R_co: ...


class _Decorator(Protocol):
    """The type of `otp.method`, with or without options."""

    @overload
    def __call__(self, function: Callable[Concatenate[Any, P], R], /) -> MarkedMethod[P, R]: ...
    @overload
    def __call__(self, function: _WithKeywords[P, R], /) -> MarkedMethod[P, R]: ...
    @overload
    def __call__(self, *, timeout: float | None = None, prefetch: int = 0) -> _Decorator: ...


def _method(function: Any = None, /, *, timeout: float | None = None, prefetch: int = 0) -> Any:
    """Marks a method of an actor, with or without options::

        class Report(otp.Actor):
            @otp.method(timeout=60)
            def total(self, amounts: list[int]) -> int:
                return sum(amounts)

        node.start_child("/", otp.ChildSpec("report", Report))
        assert node.ref(Report, "report").total([1, 2]) == 3

    `timeout` is the default of its callers, in seconds. Without that, only type checkers need the
    mark: for asyncio callers, `.cast` and `.wait`. The method stays an ordinary function.

    `prefetch` lets a generator run up to that many items ahead of its reader.

    Prefetched items keep their order and the values that they had at `yield`, and an exception
    arrives after the items before it. A batch leaves at about 256 KiB or after about 2 ms, even if
    the generator blocks, unless C code holds the GIL. A generator that needs longer for each item
    sends it at once. It runs only one item ahead if it blocks instead of awaiting, or if the actor
    restricts `refuses`.

    Other calls run between batches. A generator that waits for its next item counts towards
    `concurrency`, even if nobody is reading. After `break`, an async generator is cancelled at its
    current `await`, even inside a `finally` that it has already reached. Timeouts still apply to
    each item. The reader finishes its batch before it notices that the stream was closed or the
    actor has exited.

    Raises ValueError for an invalid `timeout` or `prefetch`, and TypeError for `prefetch` on a
    method that is not a generator.
    """
    if timeout is not None and not (isinstance(timeout, int | float) and timeout > 0):
        raise ValueError(
            f"otp.method: timeout is {timeout!r}; it must be a positive number of seconds"
        )
    if type(prefetch) is not int or prefetch < 0:
        raise ValueError(
            f"otp.method: prefetch is {prefetch!r}; it must be a number of items, such as 100"
        )
    if function is None:
        return lambda function: _method(function, timeout=timeout, prefetch=prefetch)
    if not hasattr(function, "__get__"):
        raise TypeError(f"otp.method: {function!r} is not a method; write @otp.method(timeout=60)")
    if prefetch:
        inner = list(layers_of(function))[-1]
        if not is_stream(inner, signature_of(inner)):
            raise TypeError(
                f"otp.method: {getattr(inner, '__qualname__', inner)} has prefetch, but is not a "
                "generator; yield its items, or remove prefetch"
            )
        setattr(function, PREFETCH, prefetch)
    setattr(function, TIMEOUT, timeout)
    return function


_method.__name__ = _method.__qualname__ = "method"
method: _Decorator = _method
"""Marks a method of an actor: `@otp.method`, or `@otp.method(timeout=60)`.

`timeout` is the default of its callers, in seconds. `prefetch` lets a generator run up to that many
items ahead of its reader. An invalid value raises ValueError. Without options, only type checkers
need the mark: for asyncio callers, `.cast` and `.wait`.
"""
