"""The connection to the node process: for requests to the node and its supervisors, and reports."""

from __future__ import annotations

import threading
import time
from collections import deque
from contextlib import suppress
from contextvars import ContextVar
from typing import Any

import msgspec

from otp.client.client import Channel, envelope
from otp.client.nodes import previous_release
from otp.client.nodes.run_dir import socket_in
from otp.core import codec
from otp.core.codec import decode_envelope, in_one_piece
from otp.core.errors import Disconnected, OtpError
from otp.core.network.transport import peer_pid
from otp.core.node_files import run_marker
from otp.core.protocol import versions
from otp.core.protocol.frames import CALL, ERROR, INFO, REPLY, Envelope
from otp.core.reports import AnyReport
from otp.core.requests import (
    KillProcess,
    StopChild,
    StopNode,
    SupervisorQuery,
    SupervisorRequest,
)

CONTROL_SECONDS_MAX = 30.0
"""How long a node may be silent, unless a request has its own timeout."""
QUERY_SECONDS_MAX = 30.0
"""The longest wait for a supervisor to answer a query."""
TURN_SECONDS = 1.0
"""A request that waits for a child lets other threads use the connection after this time."""
PING_SECONDS = 0.05
"""Interval in which it then looks for its reply, and checks that the node still answers."""
REPORTS_MAX = 10_000
"""Reports kept while a request waits for its reply. After that, the oldest are dropped."""

decode_report = msgspec.msgpack.Decoder(AnyReport).decode

cancelled: ContextVar[threading.Event | None] = ContextVar("cancelled", default=None)
"""Once this event is set, the request of the current thread stops waiting for a child."""

# Even a query to a supervisor can be queued behind the start or stop of a child.
_WAITS_FOR_CHILD = SupervisorRequest | StopChild | StopNode
_PING = KillProcess("zygote", 0)  # sends no signal, and costs the same in a tree of any size


class NoReplyInTime(OtpError):
    """The node has not replied within the timeout. It may still carry out the request."""


class ControlConnection:
    """A connection to the node's control socket. Threads share it, with one request at a time.

    Open a new one after an exception has interrupted a request (`was_interrupted`).
    """

    def __init__(self, channel: Channel, run_dir: str = "") -> None:
        self._channel, self.run_dir = channel, run_dir
        self._is_usable = True
        self._reports: deque[bytes] = deque(maxlen=REPORTS_MAX)
        self._lock = threading.Lock()
        self._is_closed = False
        self.cancellation: threading.Event | None = None
        """Ends any wait for a reply once it is set. Only for a connection that is not shared."""
        self._replies: dict[int, Envelope | None] = {}  # by ref, for each request that waits

    @classmethod
    def of(cls, run_dir: str, *, any_version: bool = False) -> ControlConnection:
        """Connects to the node with this run directory. Raises NotRunning and WrongVersion.

        `any_version` is for finding and stopping a node. Any request may be `Undecodable` then.
        """
        control = cls(Channel.connect(socket_in(run_dir, "control.sock")), run_dir)
        try:
            if not any_version:
                versions.require_near(control.node_version(), versions.OTP_VERSION)
        except BaseException:
            control.close()
            raise
        return control

    def node_version(self) -> str:
        """Returns the node's version of otp. Without a readable marker, it counts as our own."""
        mark = run_marker.read(self.run_dir) if self.run_dir else None
        if mark is None:
            return versions.OTP_VERSION
        return mark.otp_version or previous_release.ask_version(self.ask)

    def node_pid(self) -> int:
        """Returns the node's pid as this process sees it, which a container may change."""
        return peer_pid(self._channel.frames.sock)

    def another(self) -> ControlConnection:
        """Connects again to the node of a connection from `of`. Raises NotRunning."""
        return self.of(self.run_dir)

    def ask(self, request: Any, *, to: str = "node", timeout: float | None = None) -> Any:
        """Sends a request and waits for the reply. Raises the node's error, or Disconnected.

        Without a `timeout`, a request that may have to wait for a child does so while the node
        answers. Only the node knows the limits of all children involved, and it enforces them.
        A query to a supervisor waits at most `QUERY_SECONDS_MAX`.
        """
        what = type(request).__name__
        is_patient = not timeout and isinstance(request, _WAITS_FOR_CHILD)
        seconds = TURN_SECONDS if is_patient else timeout or CONTROL_SECONDS_MAX
        is_query = is_patient and isinstance(request, SupervisorQuery)
        if is_query:
            seconds = PING_SECONDS  # or the turns of several threads would add up beyond the limit
        ref = next(self._channel.refs)
        frame = in_one_piece(envelope(CALL, to, "", ref, request))
        try:
            self._replies[ref] = None
            with self._lock:
                sent_at = time.monotonic()
                self._is_usable = False
                self._channel.send(frame)
                self._receive(ref, sent_at + seconds)
                self._is_usable = True
            while is_patient and self._replies[ref] is None:
                if is_query and time.monotonic() - sent_at > QUERY_SECONDS_MAX:
                    raise NoReplyInTime(
                        f"{what}: the supervisor {to} has not replied in time; "
                        "`otp ps` shows which child is still starting or stopping"
                    )
                if (cancelled.get() or threading.Event()).wait(PING_SECONDS):
                    raise OtpError(f"{what}: the caller has stopped waiting")
                if not self._ping():
                    break
        except EOFError as error:
            if self._replies[ref] is None:  # a node that stops replies first
                raise Disconnected(what=what, to=to) from error
        finally:
            answer = self._replies.pop(ref, None)
        if answer is None:
            raise NoReplyInTime(
                f"{what}: no reply from the node in time; is it suspended (SIGSTOP)?"
            )
        return codec.load_answer(request, to, answer)

    def ask_first(self, request: Any) -> Any:
        """Sends the first request, as `ask` does. Closes the connection if it fails."""
        try:
            return self.ask(request)
        except BaseException:
            self.close()
            raise

    def _ping(self) -> bool:
        """Returns whether the node answers in time. Raises EOFError."""
        with self._lock:
            if self._is_closed or not self._is_usable:
                raise EOFError
            ref = next(self._channel.refs)
            self._is_usable = False
            with suppress(EOFError):  # the last replies can still be read
                self._channel.send(in_one_piece(envelope(CALL, "node", "", ref, _PING)))
            has_answered = self._receive(ref, time.monotonic() + CONTROL_SECONDS_MAX)
            self._is_usable = True
            return has_answered

    def _receive(self, ref: int, deadline: float) -> bool:
        """Keeps replies and reports until this reply has arrived. False at the deadline."""
        while (received := self._next_frame(deadline)) is not None:
            answer = decode_envelope(received)
            if answer.kind == INFO:
                self._reports.append(answer.body)
            elif answer.kind in (REPLY, ERROR):
                if answer.ref in self._replies:
                    self._replies[answer.ref] = answer
                if answer.ref == ref:
                    return True
        return False

    def _next_frame(self, deadline: float) -> bytes | None:
        if self.cancellation is None:
            return self._channel.receive(deadline)
        while not self.cancellation.is_set():
            frame = self._channel.receive(min(deadline, time.monotonic() + PING_SECONDS))
            if frame is not None or time.monotonic() >= deadline:
                return frame
        raise OtpError("the caller has stopped waiting")

    @property
    def is_lost(self) -> bool:
        """Whether the connection is closed at either end, and no request is using it."""
        return not self._replies and (self._is_closed or self._channel.has_hung_up)

    @property
    def was_interrupted(self) -> bool:
        """Whether an exception has interrupted a request, and none is running now."""
        return not self._is_usable and not self._lock.locked()

    def fileno(self) -> int:
        return self._channel.frames.fileno()

    @property
    def readable(self) -> bool:
        """Whether `report` would return immediately, or the node has closed the connection."""
        return bool(self._reports) or self._channel.readable

    def report(self, deadline: float | None = None) -> Any:
        """Returns the next report after `Subscribe`, or None at the deadline. Raises EOFError."""
        while not self._reports:
            frame = self._channel.receive(deadline)
            if frame is None:
                return None
            answer = decode_envelope(frame)
            if answer.kind == INFO:
                self._reports.append(answer.body)
        return decode_report(self._reports.popleft())

    def close(self) -> None:
        """Closes the connection."""
        self._is_closed = True
        self._channel.close()
