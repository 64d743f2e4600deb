"""The reader's side of a stream: asks an actor for one item, or one batch, after the other.

A read asks for a batch by negating the number of its stream. A further field would hide the read
from the mailroom, which recognizes it by its first bytes.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import AsyncGenerator, Callable, Generator
from contextlib import suppress
from typing import Any, cast

import msgspec

from otp.core import codec, pickled, pickling
from otp.core.errors import NoProcess, OtpError, ServerDown, StreamClosed
from otp.core.messages import CLOSE, NEXT, NOPROC, Address, Reason
from otp.core.protocol.frames import MSGPACK, PICKLE, TRUSTED
from otp.worker.methods import END, Stream

_ONE_WAY = "cannot send a value into an actor's stream; pass it to another method instead"

Encoded = tuple[int, bytes]
"""An item as (codec, body)."""
SEPARATE: Encoded = (-1, b"")
"""Ends a batch whose next item needs a read of its own."""
_decode_batch = msgspec.msgpack.Decoder(list[Encoded]).decode


def dump_batch(items: list[Encoded], asked_as: int) -> Encoded:
    """Encodes items as one reply, which needs as much trust as they do."""
    if all(encoding not in (PICKLE, TRUSTED) for encoding, _ in items):
        return MSGPACK, codec.encode(items)
    if asked_as != MSGPACK:
        return TRUSTED, codec.encode(items)
    # The mailroom removes the pickle for a reader that accepts none.
    plain = []
    for encoding, body in items:
        if encoding == PICKLE and (part := pickled.plain_part(body, pickled.WHOLE)) is not None:
            plain.append((MSGPACK, part))
        else:
            plain.append((encoding, body))
    return codec.dump_pickled(items, codec.encode(plain), pickled.WHOLE)


def load_batch(encoding: int, body: bytes) -> list[Encoded]:
    """Returns the items of a reply. Raises ValueError for a pickle that no mailroom has checked."""
    if encoding == PICKLE:
        return cast("list[Encoded]", pickling.loads(body))
    items = _decode_batch(codec.contents(body))
    if encoding != TRUSTED and any(item[0] != MSGPACK and item != SEPARATE for item in items):
        raise ValueError(codec.NO_PICKLE)
    return items


def step_body(kind: str, stream: int) -> bytes:
    """Encodes NEXT or CLOSE."""
    return codec.encode({"type": kind, "stream": stream})


class StreamStep(codec.Prepared):
    """Asks for the next item of a stream (NEXT), or closes it (CLOSE). `load` decodes an item."""

    def __init__(
        self, kind: str, stream: Stream, name: str, load: Callable[[int, bytes], Any]
    ) -> None:
        self._body = step_body(kind, stream.stream)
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
        self._next_batch = StreamStep(NEXT, Stream(stream.pid, -stream.stream), name, load_batch)
        self._batch: deque[Encoded] = deque()
        self._renew_seconds = stream.renew_seconds
        self._renewed_at = 0.0

    def items(self, timeout: float) -> Generator[Any]:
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
        """Returns the next item or END."""
        if self._renew_seconds and not self._batch:
            self._store(self._call(self._pid, self._next_batch, timeout=timeout))
        if (item := self._take()) is not SEPARATE:
            return item
        return self._call(self._pid, self._next, timeout=timeout)

    async def ask_async(self, timeout: float) -> Any:
        """Like `ask`, for asyncio."""
        if self._renew_seconds and not self._batch:
            self._store(await self._call(self._pid, self._next_batch, timeout=timeout))
        if (item := self._take()) is not SEPARATE:
            return item
        return await self._call(self._pid, self._next, timeout=timeout)

    def _store(self, batch: list[Encoded]) -> None:
        self._batch.extend(batch)
        self._renewed_at = time.monotonic()

    def _take(self) -> Any:
        """Decodes the next item of the batch. Returns SEPARATE if the actor has that item."""
        if not self._batch or (item := self._batch.popleft()) == SEPARATE:
            return SEPARATE
        if (now := time.monotonic()) - self._renewed_at > self._renew_seconds:
            self._renewed_at = now
            with suppress(OtpError):  # the next read reports it
                self._cast_now(self._pid, self._next)
        return codec.load_reply(self._next, *item)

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


class BlockingItems(_Failed, Generator[Any]):
    """The stream that a handle returns if it blocks."""

    def __init__(self, items: Generator[Any], to: str) -> None:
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


class AwaitedItems(_Failed, AsyncGenerator[Any]):
    """The stream that a handle for asyncio returns."""

    def __init__(self, items: AsyncGenerator[Any], to: str) -> None:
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
