"""The hook for OpenTelemetry, which is an optional package."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from otp.worker.hooks.call_hooks import CallHook


class OpenTelemetry(CallHook):
    """A hook that runs each method in a span below its caller's span, with the caller's baggage.

    Uses the global propagators, and the global tracer provider unless you pass one.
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
        self._kind = trace.SpanKind.SERVER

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
        try:
            with self._tracer.start_as_current_span(method, kind=self._kind):
                yield
        finally:
            self._context.detach(token)
