"""The projections of one election: the built-in ones, and those of installed plug-ins."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from importlib.metadata import entry_points
from typing import Any, Final

import msgspec
from pyee import EventEmitter

from ballot.election.history import HISTORY, History
from ballot.election.messages import EVENT_KINDS, ElectionInvalidated, EpochStarted, LogEvent
from ballot.election.opening import ENVELOPES, Envelopes
from ballot.election.projections import (
    ABOUT_BALLOTS,
    SUMMARY,
    Figures,
    Projection,
    Sealed,
    Summary,
)

ENTRY_POINTS: Final = "ballot.projections"
NEW_EVENTS: Final = "events"
"""Projections get many events at once, since each call of pyee takes 2 us."""

BUILT_IN: Final = {
    SUMMARY: Summary,
    "definition": Sealed,
    HISTORY: History,
    ENVELOPES: Envelopes,
}

Handlers = Mapping[str, Callable[[Any], None] | None]
Plugins = Mapping[str, Callable[[], Projection]]


def _fails_with(error: Exception) -> Callable[[], Projection]:
    def raise_again() -> Projection:
        raise error

    return raise_again


@cache
def installed() -> Plugins:
    """Returns the installed projections by name. One that cannot be imported stops at its start."""
    found: dict[str, Callable[[], Projection]] = {}
    for point in entry_points(group=ENTRY_POINTS):
        try:
            found[point.name] = point.load()
        except Exception as error:  # a plug-in can raise anything
            found[point.name] = _fails_with(error)
    return {**found, **BUILT_IN}


class Projections:
    """Gives each event to all projections. One that raises an exception stops, the others continue.

    `stopped` says why, by name.
    """

    def __init__(self, plugins: Plugins) -> None:
        self.stopped: dict[str, str] = {}
        self._create = plugins
        self._projections: dict[str, Projection] = {}
        self._handlers: dict[str, Handlers] = {}
        self._emitter = EventEmitter()
        self._others: list[LogEvent] = []
        """All events but those about ballots, if there are plug-ins."""
        for name in plugins:
            self._start(name)
            self._emitter.on(NEW_EVENTS, partial(self._run, name))

    def _start(self, name: str) -> None:
        self.stopped.pop(name, None)
        try:
            projection = self._projections[name] = self._create[name]()
        except Exception as error:
            self._stop(name, error, "on startup")
            return
        kinds = (*EVENT_KINDS, EpochStarted.kind)
        self._handlers[name] = {kind: getattr(projection, kind, None) for kind in kinds}

    def apply(self, events: Sequence[LogEvent]) -> None:
        """Handles the next events. After a void vote, plug-ins start again without its ballots."""
        done = 0
        for number, event in enumerate(events):
            if isinstance(event, ElectionInvalidated):
                self._handle(events[done:number])
                done = number
                for name in self.plugins:
                    self._start(name)
                    self._run(name, self._others)
        self._handle(events[done:])

    def _handle(self, events: Sequence[LogEvent]) -> None:
        self._emitter.emit(NEW_EVENTS, events)
        if self.plugins:
            self._others += [each for each in events if not isinstance(each, ABOUT_BALLOTS)]

    def _run(self, name: str, events: Sequence[LogEvent]) -> None:
        if name in self.stopped:
            return
        handlers = self._handlers[name]
        for event in events:
            if (handle := handlers[event.kind]) is not None:
                try:
                    handle(event)
                except Exception as error:
                    where = "" if isinstance(event, EpochStarted) else f"at version {event.version}"
                    self._stop(name, error, where)
                    return

    def _stop(self, name: str, error: Exception, where: str) -> None:
        self.stopped[name] = f"{name} stopped {where}: {type(error).__name__}: {error}"

    @property
    def names(self) -> list[str]:
        """The names of all projections, also of stopped ones."""
        return sorted({*self._projections, *self.stopped})

    @property
    def plugins(self) -> list[str]:
        """The names of those that are not built in."""
        return [name for name in self.names if name not in BUILT_IN]

    def is_public(self, name: str) -> bool:
        """Returns whether readers may see this projection while the election is open."""
        return name in self._projections and self._projections[name].public

    def stats(self) -> Figures:
        """Returns the value of the built-in projection."""
        summary = self._projections[SUMMARY]
        assert isinstance(summary, Summary)
        return summary.value()

    def value(self, name: str) -> Any:
        """Returns a copy of the current value, as plain data. Empty if the projection stopped."""
        if name not in self.stopped:
            try:
                return msgspec.to_builtins(self._projections[name].value())
            except Exception as error:
                self._stop(name, error, "while being read")
        return None
