"""The reader's side of a stream: asks an actor for one item after the other."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Generator
from contextlib import suppress
from typing import Any, cast

from otp.core import codec
from otp.core.errors import NoProcess, OtpError, ServerDown, StreamClosed
from otp.core.frames import MSGPACK
from otp.core.messages import CLOSE, NEXT, NOPROC, Address, Reason
from otp.worker.methods import END, Stream

_ONE_WAY = "cannot send a value into an actor's stream; pass it to another method instead"


class StreamStep(codec.Prepared):
    """Asks for the next item of a stream (NEXT), or closes it (CLOSE). `load` decodes an item."""

    def __init__(
        self, kind: str, stream: Stream, name: str, load: Callable[[int, bytes], Any]
    ) -> None:
        self._body = codec.encode({"type": kind, "stream": stream.stream})
        self._name, self._load = name, load

    @property
    def name(self) -> str:
        return self._name

    def dump(self, node: str) -> tuple[int, bytes]:
        return MSGPACK, self._body

    def load(self, codec: int, body: bytes) -> Any:
        return self._load(codec, body)


class StreamReader:
    """Reads the items of an open stream, and closes it unless it has read them all.

    `call` and `cast_now` are those of a `HandleOwner`.
    """

    def __init__(
        self,
        call: Callable[..., Any],
        cast_now: Callable[[Address, Any], None],
        stream: Stream,
        name: str,
        load: Callable[[int, bytes], Any],
    ) -> None:
        self._call, self._cast_now, self._pid = call, cast_now, stream.pid
        self._next, self._close = (StreamStep(kind, stream, name, load) for kind in (NEXT, CLOSE))

    def items(self, timeout: float) -> Generator[Any, None, None]:
        """Yields the items for a caller that blocks."""
        item = None
        try:
            while (item := self.ask(timeout)) is not END:
                yield item
        except NoProcess:
            raise self.cut() from None
        finally:
            self.leave(item)

    def ask(self, timeout: float) -> Any:
        """Returns the next item or END; for asyncio, a coroutine with that result."""
        return self._call(self._pid, self._next, timeout=timeout)

    def cut(self) -> ServerDown:
        """Returns the error for a stream whose process has exited between two items."""
        reason = Reason(NOPROC.kind, "it exited in the middle of the stream")
        return ServerDown(what=f"call {self._next.name}", to=self._pid, reason=reason)

    def leave(self, last: Any) -> None:
        """Closes the stream, unless the last item was END."""
        if last is not END:
            with suppress(OtpError):  # the actor closes it after `stream_timeout` then
                self._cast_now(self._pid, self._close)


class _Failed:
    """Lets a stream fail again at each later read. A generator would then look complete."""

    _error: Exception | None = None
    _to: str

    def _remember(self, error: BaseException) -> None:
        is_own = isinstance(error, Exception)
        self._error = cast(Exception, error) if is_own else StreamClosed(to=self._to, seconds=None)


class BlockingItems(_Failed, Generator[Any, None, None]):
    """The stream that a handle returns if it blocks."""

    def __init__(self, items: Generator[Any, None, None], to: str) -> None:
        self._items, self._to = items, to

    def send(self, value: object, /) -> Any:
        if value is not None:
            raise TypeError(_ONE_WAY)
        if self._error is not None:
            raise self._error
        try:
            return next(self._items)
        except StopIteration:
            raise
        except BaseException as error:
            self._remember(error)
            raise

    def throw(self, *error: Any) -> Any:
        return self._items.throw(*error)


class AwaitedItems(_Failed, AsyncGenerator[Any, None]):
    """The stream that a handle for asyncio returns."""

    def __init__(self, items: AsyncGenerator[Any, None], to: str) -> None:
        self._items, self._to = items, to

    async def asend(self, value: object, /) -> Any:
        if value is not None:
            raise TypeError(_ONE_WAY)
        if self._error is not None:
            raise self._error
        try:
            return await anext(self._items)
        except StopAsyncIteration:
            raise
        except BaseException as error:
            self._remember(error)
            raise

    async def athrow(self, *error: Any) -> Any:
        return await self._items.athrow(*error)

    async def aclose(self) -> None:
        await self._items.aclose()
