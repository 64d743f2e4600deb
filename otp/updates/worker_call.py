"""Lets an update call a worker, as a client of the mailroom that never blocks the node."""

from __future__ import annotations

import os
import socket
from typing import Any

import msgspec

from otp.core import codec
from otp.core.errors import OtpError
from otp.core.loop.reactor import Reactor
from otp.core.network.transport import FrameSocket
from otp.core.protocol.frames import CALL, ERROR, HELLO, REPLY, Envelope
from otp.supervisor.calls import Respond


def call_worker(
    reactor: Reactor, run_dir: str, to: str, request: Any, seconds: float, then: Respond
) -> None:
    """Passes the reply or an exception to `then`, exactly once. The request must be small."""

    def finish(result: Any) -> None:
        timer.cancel()
        reactor.forget(frames)
        frames.close()
        then(result)

    def receive() -> None:
        try:
            for envelope in map(codec.decode_frame, frames.receive()):
                if envelope.kind == HELLO:
                    body = codec.dump(request)[1]
                    call = Envelope(CALL, to, envelope.to, 1, codec.ttl_ms(seconds), body=body)
                    frames.send_now(codec.encode_frame(call))
                elif envelope.kind in (REPLY, ERROR):
                    result = _result(request, envelope)
                    break
            else:
                return
        except (EOFError, OSError, ValueError, RecursionError) as error:
            result = error
        finish(result)

    try:
        frames = _connect(os.path.join(run_dir, "mailroom.sock"))
    except OSError as error:
        then(error)
        return
    timer = reactor.after(seconds, lambda: finish(codec.timed_out(request, to, seconds)))
    reactor.read(frames, receive)


def _connect(path: str) -> FrameSocket:
    frames = FrameSocket(socket.socket(socket.AF_UNIX))
    try:
        frames.sock.connect(path)
    except OSError:
        frames.close()
        raise
    return frames


def _result(request: Any, answer: Envelope) -> Any:
    """Unlike `codec.load_answer`, this never unpickles: the node runs no code of the app."""
    if answer.kind == ERROR:
        failure = codec.decode_failure(answer.body)
        return OtpError(failure.text or failure.kind)
    kind: type = type(request)
    return msgspec.msgpack.decode(answer.body, type=codec.reply_type(kind))
