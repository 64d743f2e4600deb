"""Requests that any server answers: GetState, Suspend, Statistics, Trace.

OTP's `sys` module: inspect a running server, suspend it, and trace its messages:

    node.get_state("counter")                      # {"count": 15}
    node.call("counter", otp.sys.Suspend())        # messages wait until Resume
    node.call("counter", otp.sys.Statistics())     # works while the server is suspended
    node.call("counter", otp.sys.Resume())

The server's loop answers these requests between two messages. A server that is busy in a handler
answers after it, so choose the timeout of the call accordingly.
"""

from __future__ import annotations

from typing import Any

import msgspec

from otp.core.messages import SYSTEM_REQUESTS, Message, Request

TRACED_MAX = 1_000
"""A trace stops after this many messages, even without a request to stop it."""


class Snapshot(msgspec.Struct, frozen=True):
    """Statistics of a server since it started.

    `since` is the time of the start. The server spent `busy_seconds` of `up_seconds` in handlers,
    and used `cpu_seconds` of processor time. `messages_in` were handled, `messages_out` sent, and
    `waiting` messages are in the mailbox. `memory` counts the bytes that no other process shares.
    """

    path: str
    since: float
    up_seconds: float
    busy_seconds: float
    cpu_seconds: float
    messages_in: int
    messages_out: int
    waiting: int
    waiting_bytes: int
    timers: int
    memory: int
    suspended: bool
    traced: bool


class GetState(Request[object], frozen=True, tag="otp.sys.GetState"):
    """Requests the result of the server's `inspect_state` in plain types (others as their repr)."""


class ReplaceState(Request[None], frozen=True, tag="otp.sys.ReplaceState"):
    """Passes `state` to the server's `replace_state`: by default, a dict of attributes."""

    state: Any


class Suspend(Request[None], frozen=True, tag="otp.sys.Suspend"):
    """Suspends the server: messages and timers wait until `Resume`."""


class Resume(Request[None], frozen=True, tag="otp.sys.Resume"):
    """Resumes a suspended server."""


class Statistics(Request[Snapshot], frozen=True, tag="otp.sys.Statistics"):
    """Requests a `Snapshot`."""


class Trace(Request[None], frozen=True, tag="otp.sys.Trace"):
    """Traces the next messages that the server receives and sends.

    Each is a line on the server's stderr, or a `Traced` message to the server `to`. The trace stops
    after `messages` messages (at most 1000), or immediately with `messages=0`.
    """

    messages: int = 100
    to: str = ""


class Traced(Message, frozen=True, tag="otp.sys.Traced"):
    """A message of a traced server: received (`way` "in") from `process`, or sent ("out") to it."""

    path: str
    way: str
    kind: str
    process: str
    text: str


SystemRequest = GetState | ReplaceState | Suspend | Resume | Statistics | Trace
SYSTEM_REQUESTS.update((GetState, ReplaceState, Suspend, Resume, Statistics, Trace))
