"""The handles of `self.otp.later`, which record a deferred call for the shard to save."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from copy import deepcopy
from datetime import timedelta
from typing import Any, NamedTuple

from otp.core import codec
from otp.core.errors import Undecodable
from otp.core.imports.importer import is_actor, is_durable
from otp.core.messages import Address, Request, wire_address
from otp.core.msgpack_check import SCALARS
from otp.core.protocol.frames import MSGPACK
from otp.core.protocol.jobs import ATTEMPT_SECONDS
from otp.worker.gen_server import GenServer
from otp.worker.handles import SavedInvocation, address_of
from otp.worker.methods import Method, methods_of


class Planned(NamedTuple):
    """An encoded call that is due at a time. `once`: its receiver is durable."""

    to: str
    body: bytes
    at: float
    timeout: float
    once: bool
    is_undelayed: bool
    retry: bool = False
    name: str = ""
    attempts: int = 0
    then: str = ""


RecordedCall = tuple[Address, str, dict[str, Any], float]
"""A call for unit tests: its address, method, arguments and `after`."""


class _LaterHandle:
    def __init__(
        self, cls: type, to: Address, after: float, note: Callable[[RecordedCall, Planned], None]
    ) -> None:
        self._cls, self._to, self._after, self._note = cls, to, after, note

    def _plan(self, name: str, arguments: dict[str, Any], body: bytes, timeout: float) -> None:
        to, at = wire_address(self._to), time.time() + self._after
        once = is_durable(self._cls)
        if not once:
            timeout = timeout or getattr(self._cls, "call_timeout", None) or math.inf
        planned = Planned(to, body, at, max(timeout, ATTEMPT_SECONDS), once, not self._after)
        # A copy, since the method may go on to change a list that it has passed.
        is_flat = all(type(value) in SCALARS for value in arguments.values())
        copied = dict(arguments) if is_flat else deepcopy(arguments)
        self._note((self._to, name, copied, self._after), planned)


class LaterServer(_LaterHandle):
    """The handle that `self.otp.later` returns for a `GenServer`."""

    def call(self, request: Request[Any]) -> None:
        """Sends a request to `handle_call` after the commit, until it is answered."""
        encoding, body = codec.dump(request) if isinstance(request, Request) else (None, b"")
        if encoding != MSGPACK:
            raise TypeError(
                f"later: {codec.describe(request)} cannot be saved unchanged; use an otp.Request "
                "whose fields have exactly their annotated types, and only plain values under `Any`"
            )
        self._plan("call", {"request": request}, body, 0.0)


class _LaterActor(_LaterHandle):
    """The handle for an actor. It has the actor's public methods, which return None."""

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        methods = methods_of(self._cls)
        if (method := methods.get(name)) is None:
            text = f"{self._cls.__name__} has no public method {name!r}"
            raise AttributeError(f"{text}; its methods are {', '.join(methods) or 'none'}")
        if method.streams:
            raise TypeError(
                f"later: {method.title} is a generator, and nothing would read its items"
            )
        return _LaterMethod(self, name, method)


class _LaterMethod:
    """A method of that handle. Type checkers offer `cast` and `wait` for `otp.method`."""

    def __init__(self, handle: _LaterHandle, name: str, method: Method) -> None:
        self._handle = handle
        self._name = name
        self._method = method

    def __call__(self, /, *args: Any, **kwargs: Any) -> None:
        method = self._method
        arguments = method.bind_deferred(args, kwargs)
        try:
            body = SavedInvocation(method, "", arguments).dump("")[1]
        except Undecodable as error:
            raise TypeError(f"later: {method.title}: {error.problem}") from None
        self._handle._plan(self._name, arguments, body, method.timeout or 0.0)

    cast = wait = __call__


def later_handle(
    cls: type,
    to: Address,
    key: str | None,
    after: float | timedelta,
    note: Callable[[RecordedCall, Planned], None],
) -> Any:
    """Returns a handle that passes its calls to `note`. Raises TypeError and ValueError."""
    is_server = isinstance(cls, type) and issubclass(cls, GenServer)
    if not (is_server or is_actor(cls)):
        text = "is not an otp.Durable, otp.Actor or otp.GenServer; write later(Class, address)"
        raise TypeError(f"later: {cls!r} {text}")
    if isinstance(after, timedelta):
        after = after.total_seconds()
    if not (isinstance(after, int | float) and abs(after) < float("inf")):
        raise ValueError(f"later: `after` is {after!r}; use a number of seconds, or a timedelta")
    to = address_of("later", cls, to, key)
    if wire_address(to).startswith("<"):
        raise ValueError(
            f"later: the pid {to} is only valid until its process exits; use a path or a name"
        )
    return (LaterServer if is_server else _LaterActor)(cls, to, max(after, 0), note)
