"""The hook for OpenTelemetry, which is an optional package."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from otp.core.errors import (
    CallTimeout,
    Disconnected,
    NodeDown,
    NoProcess,
    Overloaded,
    ServerDown,
    Stop,
    StreamClosed,
    Undecodable,
)
from otp.core.messages import NORMAL, stop_reason
from otp.worker.hooks.call_hooks import CallHook

_UNANSWERED = (
    CallTimeout,
    Disconnected,
    NodeDown,
    NoProcess,
    Overloaded,
    ServerDown,
    StreamClosed,
    Undecodable,
)


class OpenTelemetry(CallHook):
    """A hook that runs each method in a span below its caller's span, with the caller's baggage.

    Uses the global propagators, and the global tracer provider unless you pass one.

    If a call gets no answer, as with `CallTimeout`, `ServerDown` or `NoProcess`, the caller records
    a `CLIENT` span with that error. Its text names the address, including any key. The same goes
    for streams, and for each attempt of a deferred call. A normal `otp.Stop` is no error.
    """

    def __init__(self, tracer_provider: Any = None) -> None:
        try:
            from opentelemetry import context, propagate, trace
        except ImportError as error:
            text = f"otp.OpenTelemetry: {error}; run `pip install opentelemetry-sdk`"
            raise ImportError(text, name=error.name) from None
        self._context = context
        self._propagate = propagate
        self._provider = tracer_provider
        self._tracer = trace.get_tracer("otp", tracer_provider=tracer_provider)
        self._trace = trace

    def __eq__(self, other: Any) -> bool:
        """Lets `add_hook` skip a second instance, which would record every span twice."""
        return type(other) is type(self) and other._provider is self._provider

    def __hash__(self) -> int:
        return id(self._provider)

    def send(self, method: str, headers: dict[str, str]) -> None:
        """Adds the current span and baggage."""
        self._propagate.inject(headers)

    @contextmanager
    def run(self, method: str, headers: dict[str, str]) -> Iterator[None]:
        """Continues the caller's trace, or starts a new one."""
        # By default, a propagator may build on whatever context the actor has attached.
        token = self._context.attach(self._propagate.extract(headers, self._context.Context()))
        normal_stop = None
        try:
            with self._tracer.start_as_current_span(method, kind=self._trace.SpanKind.SERVER):
                try:
                    yield
                except Stop as stop:
                    if stop_reason(str(stop.reason)).kind not in ("normal", "shutdown"):
                        raise
                    normal_stop = stop  # the span would count it as an error
        finally:
            self._context.detach(token)
        if normal_stop is not None:
            raise normal_stop

    def _otp_failed(
        self, method: str, headers: dict[str, str], error: Exception, seconds: float
    ) -> None:
        """Records a failure in the caller, if the actor's own span cannot show it.

        The span is made afterwards, so that successful calls need no second one.
        """
        is_stop = isinstance(error, ServerDown) and getattr(error, "reason", None) == NORMAL
        if is_stop or not isinstance(error, _UNANSWERED):
            return
        span = self._tracer.start_span(
            method,
            self._propagate.extract(headers, self._context.get_current()),
            kind=self._trace.SpanKind.CLIENT,
            attributes={"error.type": type(error).__name__},
            start_time=time.time_ns() - int(seconds * 1e9),
        )
        span.record_exception(error)
        span.set_status(self._trace.StatusCode.ERROR, f"{type(error).__name__}: {error}")
        span.end()
