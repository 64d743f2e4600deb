"""Gives a feature of the node an event loop whose callbacks are all contained."""

from __future__ import annotations

from typing import Any, cast

from otp.core.loop.containment import Contained, Recover, skip
from otp.core.loop.reactor import Callback, HasFileno, Reactor, Timer


class _Callbacks:
    def __init__(self, reactor: Reactor, recover: Recover) -> None:
        self._reactor = reactor
        self._recover = recover

    def __getattr__(self, name: str) -> Any:
        return getattr(self._reactor, name)

    def after(self, seconds: float, callback: Callback) -> Timer:
        return self._reactor.after(seconds, Contained(callback, self._recover))

    def at_end_of_round(self, callback: Callback) -> None:
        self._reactor.at_end_of_round(Contained(callback, self._recover))

    def read(self, source: HasFileno, callback: Callback) -> None:
        self._reactor.read(source, self._contained(source, callback))

    def write(self, source: HasFileno, callback: Callback | None) -> None:
        if callback is not None:
            callback = self._contained(source, callback)
        self._reactor.write(source, callback)

    def when_writable(self, source: HasFileno, callback: Callback | None) -> None:
        if callback is not None:
            callback = self._contained(source, callback)
        self._reactor.when_writable(source, callback)

    def _contained(self, source: HasFileno, callback: Callback) -> Callback:
        def recover(problem: str) -> None:
            self._reactor.forget(source)  # it may still be ready, and the loop would spin
            self._recover(problem)

        return Contained(callback, recover)


def contained_callbacks(reactor: Reactor, recover: Recover = skip) -> Reactor:
    """Returns the event loop for a feature: each callback that it registers is `Contained`.

    A source whose callback has failed is no longer watched. A timer that renews itself must do so
    first, or in `recover`.
    """
    return cast(Reactor, _Callbacks(reactor, recover))
