"""Handles the debugging requests of `otp.sys` inside a server."""

from __future__ import annotations

import contextlib
import sys
import time
from collections.abc import Callable
from typing import Any

import msgspec

from otp.core.codec import KINDS, decode_frame, encode
from otp.core.large import LargeBody
from otp.core.protocol.frames import (
    CALL,
    DOWN,
    ERROR,
    EXIT,
    PICKLE,
    REPLY,
    STALLED,
    Envelope,
    Failure,
)
from otp.core.system import linux
from otp.worker.gen_server import GenServer
from otp.worker.process import Process
from otp.worker.rights import refusal
from otp.worker.sys import (
    TRACED_MAX,
    GetState,
    ReplaceState,
    Resume,
    Snapshot,
    Statistics,
    Suspend,
    SystemRequest,
    Trace,
    Traced,
)

STATE_BYTES_MAX = 1024 * 1024
"""Size of a state in a reply to `GetState`. A larger one is shown as the start of its repr."""
LINE_CHARS_MAX = 300
"""Length of a message in a trace."""
_KINDS = {**KINDS, DOWN: "down", EXIT: "exit"}
_decode: Callable[[bytes], Any] = msgspec.msgpack.Decoder(SystemRequest).decode
_decode_any = msgspec.msgpack.Decoder().decode


class SystemRequestHandler:
    """Answers the requests of `otp.sys` for one server, and traces its messages."""

    def __init__(self, process: Process, server: GenServer, since: float, started: float) -> None:
        self._process, self._server = process, server
        self._since, self._started = since, started  # wall clock, monotonic clock
        self._messages_to_trace = 0
        self._trace_to = ""
        self._handlers: dict[type, Callable[[Any], Any]] = {
            GetState: lambda _: state_for_display(self._server),
            ReplaceState: lambda request: self._server.replace_state(request.state),
            Suspend: lambda _: process.mailbox.suspend(),
            Resume: lambda _: process.mailbox.resume(),
            Statistics: lambda _: self._statistics(),
            Trace: self._start_trace,
        }

    def handle(self, envelope: Envelope) -> None:
        """Answers a request. An exception in a hook of the server goes to the caller."""
        if envelope.kind == STALLED:
            self._answer_mailroom(envelope)
        if envelope.kind != CALL:
            return
        try:
            request = _decode(envelope.body)
            # The state of a built-in server contains pickles and paths that it acts on.
            rights = self._server._otp_rights if isinstance(request, ReplaceState) else None
            if problem := refusal(rights, request, envelope):
                raise PermissionError(problem)
            kind, body = REPLY, encode(self._handlers[type(request)](request))
        except Exception as error:  # `inspect_state` and `replace_state` may raise anything
            text = f"{type(self._server).__name__}: {type(error).__name__}: {error}"
            kind, body = ERROR, encode(Failure("undecodable", text))
        trace, self._process.trace = self._process.trace, None  # this reply is not traced
        self._process.post(kind, envelope.frm, envelope.ref, body)
        self._process.trace = trace

    def _answer_mailroom(self, query: Envelope) -> None:
        """Says whether the server is stuck. Neither statistics nor traces show this exchange."""
        process = self._process
        process.mailbox.handled -= 1
        is_stalled = self._server._otp_is_stalled()
        answer = Envelope(STALLED, "", process.pid, query.ref, int(is_stalled))
        process.outgoing.send(encode(answer), "")

    def _statistics(self) -> Snapshot:
        process, mailbox = self._process, self._process.mailbox
        up_seconds = time.monotonic() - self._started
        waiting, waiting_bytes = mailbox.waiting()
        return Snapshot(
            path=process.path,
            since=self._since,
            up_seconds=up_seconds,
            busy_seconds=max(0.0, up_seconds - process.idle_seconds),
            cpu_seconds=time.process_time(),
            messages_in=mailbox.handled,
            messages_out=process.sent,
            waiting=waiting,
            waiting_bytes=waiting_bytes,
            timers=len(process.timers),
            memory=linux.private_bytes(),
            suspended=mailbox.suspended,
            traced=self._messages_to_trace > 0,
        )

    # ------------------------------------------------------------ trace

    def _start_trace(self, request: Trace) -> None:
        self._messages_to_trace = min(max(request.messages, 0), TRACED_MAX)
        self._trace_to = request.to
        self._process.trace = self._trace_sent if self._messages_to_trace else None

    def trace_received(self, envelope: Envelope, message: Any) -> None:
        """Traces a message before its handler runs."""
        self._show("in", _KINDS.get(envelope.kind, "?"), envelope.frm, message)

    def trace_timer(self, message: Any) -> None:
        """Traces a timer's message before its handler runs."""
        self._show("in", "timer", self._process.pid, message)

    def _trace_sent(self, frame: bytes) -> None:
        envelope = decode_frame(frame)
        kind = _KINDS.get(envelope.kind, "?")
        opaque = envelope.codec == PICKLE or isinstance(envelope.body, LargeBody)
        opaque = opaque or not envelope.body
        body = f"{len(envelope.body)} bytes" if opaque else _decode_any(envelope.body)
        self._show("out", kind, envelope.to, body)

    def _show(self, way: str, kind: str, process: str, message: Any) -> None:
        text = repr(message)[:LINE_CHARS_MAX]
        path, trace, self._process.trace = self._process.path, self._process.trace, None
        try:
            if self._trace_to:
                self._process.send(self._trace_to, Traced(path, way, kind, process, text))
            else:
                arrow = "<-" if way == "in" else "->"
                print(f"{path}: {arrow} {kind} {process} {text}", file=sys.stderr, flush=True)
        finally:
            self._messages_to_trace -= 1
            self._process.trace = trace if self._messages_to_trace > 0 else None


def state_for_display(server: GenServer) -> Any:
    """Returns the server's state in plain types, or as a repr if it has other types or is large."""
    state = server.inspect_state()
    with contextlib.suppress(TypeError, ValueError, OverflowError, RecursionError):
        plain = msgspec.to_builtins(state, enc_hook=repr, str_keys=True)
        if len(encode(plain)) <= STATE_BYTES_MAX:
            return plain
    return repr(state)[:STATE_BYTES_MAX]
