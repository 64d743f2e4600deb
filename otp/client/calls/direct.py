"""The connections behind a client's handles with `direct=True`: see `otp.worker.direct`."""

from __future__ import annotations

import contextlib
import select
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from typing import Any, Protocol

from otp.core import codec
from otp.core.codec import decode_envelope, decode_frame, encode
from otp.core.messages import Message
from otp.core.network.transport import FrameSocket
from otp.core.protocol.direct_calls import Lease
from otp.core.protocol.frames import CALL, DIRECT, REPLY, Envelope
from otp.core.protocol.short_path import SHORT_BYTES_MAX
from otp.worker.direct import DirectLane, NotBegun, greeting, notice


class Channel(Protocol):
    """The part of a client's connection that is used here."""

    frames: FrameSocket
    pid: str
    node: str
    mark: object
    _arrived: list[bytes]
    _poll: select.poll

    @property
    def refs(self) -> Iterator[int]: ...
    def send(self, frame: bytes) -> bool: ...
    def receive(self, deadline: float | None) -> bytes | None: ...
    def close(self) -> None: ...


class ThreadSender:
    """The `Sender` for one thread. `local` has the thread's connection to the mailroom."""

    def __init__(
        self,
        local: threading.local,
        call: Callable[..., Any],
        open_lane: Callable[[str, float], Channel],
    ) -> None:
        self._local = local
        self.call = call
        self._open_lane = open_lane
        self.node = ""

    def mark(self) -> object:
        channel: Channel | None = getattr(self._local, "channel", None)
        return channel and channel.mark

    def notify(self, message: Message) -> None:
        channel: Channel | None = getattr(self._local, "channel", None)
        if channel is not None:
            with contextlib.suppress(EOFError):
                channel.frames.send_now(notice(message, channel.pid))

    def open(self, lease: Lease, timeout: float) -> DirectLane:
        channel = self._open_lane(lease.pid, timeout)
        lane = _ThreadLane(channel)
        self.node = channel.node
        channel.send(encode(greeting(lease)))
        return lane


class _ThreadLane:
    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._send = channel.frames.sock.send
        self._poll = channel._poll.poll
        self._open_ref = 0
        self._is_cut = False  # a part of the call may be missing, so no frame can follow it
        weakref.finalize(self, channel.close).atexit = False  # when its thread ends

    def start(self, encoding: int, body: bytes, ttl: int, until: float) -> Envelope | None:
        channel = self._channel
        self._open_ref = ref = next(channel.refs)
        frame = encode((CALL, "", "", ref, ttl, 0, encoding, "", body))
        frame = len(frame).to_bytes(4) + frame
        self._is_cut = len(frame) > SHORT_BYTES_MAX
        try:
            # An actor ignores a part of a frame. A frame that has arrived unasked is its goodbye.
            if channel._arrived or self._send(frame) < len(frame):
                self._is_cut = True
                raise NotBegun
        except OSError as error:
            if error.errno is None:  # a signal handler has raised it
                raise
            raise NotBegun if isinstance(error, ConnectionError) else EOFError from None
        self._is_cut = False
        # The usual answer is short, and comes alone and soon. `wait` takes four more functions.
        milliseconds = (until - time.monotonic()) * 1000
        if milliseconds > 0 and self._poll(milliseconds):
            try:
                frames = channel.frames.receive()
            except EOFError as error:
                raise _explained(error) from None
            if len(frames) == 1 and type(frames[0]) is bytes:
                answer = decode_envelope(frames[0])
                if answer.kind == REPLY and answer.ref == ref:
                    self._open_ref = 0
                    return answer
            channel._arrived = frames[::-1]
        return self.wait(until)

    def wait(self, until: float) -> Envelope | None:
        try:
            frame = self._channel.receive(until)
        except EOFError as error:
            raise _explained(error) from None
        if frame is None:
            return None
        answer = decode_frame(frame)
        if answer.kind == DIRECT:
            raise NotBegun
        if answer.ref != self._open_ref:
            return self.wait(until)
        self._open_ref = 0
        return answer

    def close(self) -> None:
        if self._open_ref and not self._is_cut:
            with contextlib.suppress(EOFError):
                self._channel.frames.send_now(codec.cancellation("", "", self._open_ref))
        self._channel.close()


def _explained(error: EOFError) -> BaseException:
    """Returns what a failed read means for the open call."""
    cause = error.__cause__
    if isinstance(cause, OSError) and cause.errno is None:  # a signal handler has raised it
        return cause
    # The kernel resets a connection that is closed with unread data.
    return NotBegun() if isinstance(cause, ConnectionResetError) else error
