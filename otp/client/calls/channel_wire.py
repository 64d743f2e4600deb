"""Sends the overlapping calls of `ref_all` over a client's connection: see `otp.worker.overlap`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Protocol

from otp.core import codec
from otp.core.errors import CallTimeout, Disconnected
from otp.core.messages import Address, wire_address
from otp.core.protocol.frames import CALL, CAST, ERROR, REPLY, Envelope
from otp.worker.mailbox import PendingCall, disconnected


class Channel(Protocol):
    """See `otp.client.client.Channel`."""

    pid: str
    is_intact: bool

    @property
    def refs(self) -> Iterator[int]: ...
    @property
    def readable(self) -> bool: ...
    def frame_of(self, kind: int, to: Address, ref: int, message: Any, ttl: int) -> bytes: ...
    def post(
        self, kind: int, to: str, message: Any, timeout: float, take: Callable[[Envelope], None]
    ) -> None: ...
    def take_notice(self, received: Envelope) -> None: ...
    def send(self, frame: bytes, deadline: float | None = None) -> bool: ...
    def receive(self, deadline: float | None) -> bytes | None: ...


class ChannelWire:
    """The `Wire` of a client. Unless `is_usable` at the end, the channel must be closed."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._calls: dict[int, PendingCall] = {}
        self.refs = channel.refs
        self.is_usable = True

    def cast(self, to: Address, message: Any) -> None:
        if not self._post(wire_address(to), message):
            raise Disconnected(what=f"cast {codec.describe(message)}", to=wire_address(to))

    def _post(self, to: str, message: Any) -> bool:
        channel = self._channel
        if not self.is_usable:
            return False
        try:
            channel.post(CAST, to, message, 0.0, self._take_answer)
        except EOFError:
            if channel.is_intact:  # from pickling the message
                raise
            return False
        finally:
            self.is_usable = channel.is_intact
        return True

    def _take_answer(self, answer: Envelope) -> None:
        if answer.kind in (REPLY, ERROR) and answer.ref in self._calls:
            self._calls.pop(answer.ref).answered(answer)
        else:
            self._channel.take_notice(answer)

    def send_call(self, call: PendingCall) -> None:
        ttl = codec.ttl_ms(call.seconds)
        frame = self._channel.frame_of(CALL, call.to, call.ref, call.request, ttl)
        if not self._send(frame, call.deadline):
            raise disconnected(call.request, call.to)
        self._calls[call.ref] = call

    def end_call(self, call: PendingCall) -> None:
        self._calls.pop(call.ref, None)
        is_open = not call.settled or isinstance(call.error, CallTimeout)
        if is_open and isinstance(call.request, codec.Prepared):
            self._send(codec.cancellation(call.to, self._channel.pid, call.ref))

    def wait_in_handler(self, deadline: float) -> None:
        channel = self._channel
        try:
            while self.is_usable and (frame := channel.receive(deadline)) is not None:
                self._take_answer(codec.decode_frame(frame))
                if not channel.readable:
                    break
        except EOFError:
            self.is_usable = False
        while self._calls and not self.is_usable:
            call = self._calls.popitem()[1]
            call.failed(disconnected(call.request, call.to))

    def _send(self, frame: bytes, deadline: float | None = None) -> bool:
        if self.is_usable:
            self.is_usable = False  # Ctrl-C, or the deadline, may leave half a frame
            try:
                self.is_usable = self._channel.send(frame, deadline)
            except EOFError:
                return False
        return self.is_usable
