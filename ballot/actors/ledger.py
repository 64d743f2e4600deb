"""The state of an election, folded from its log.

Each copy has a ledger. A follower folds committed entries only, so nothing has to be undone when it
becomes the writer. A writer also applies events that are not committed yet: the next command
depends on them.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from ballot.actors.plugins import Projections, installed
from ballot.election.messages import EpochStarted, Event, LogEvent, Refused
from ballot.election.rules import evolve
from ballot.election.state import BEFORE_RESULT, Election
from ballot.requests import GetPresent, GetProjection, Projected
from otp.replication.messages import Entry, events_of

_decode = msgspec.msgpack.Decoder(LogEvent).decode

NEW_EVENTS_MAX = 256
"""Events after which the projections get them, even if nobody reads: a few milliseconds of work."""
LEAF_BITS = 32
"""A place is one number: the position of an entry, shifted, and the number of the event in it."""


class UnknownEvent(Exception):
    """A newer version of `ballot` has written an event that this one does not know."""


def decode_all(entry: Entry) -> Iterator[tuple[int, LogEvent]]:
    """Yields the events of an entry with their numbers in it. Raises `UnknownEvent`."""
    for leaf, raw in enumerate(events_of(entry)):
        try:
            event = _decode(raw)
        except msgspec.ValidationError as error:
            raise UnknownEvent(
                f"entry {entry.position} contains an event that this version does not recognise "
                f"({error}); install the same version as the other nodes"
            ) from None
        yield leaf, event


class CommandIndex:
    """Finds the event of a command in the log, by actor and command id.

    It holds a million commands in 150 MB: see `find`.
    """

    def __init__(self) -> None:
        self._places: dict[bytes, int] = {}  # command id -> place of the first event with it
        self._others: dict[tuple[str, bytes], int] = {}  # the same id, used by another actor

    def __contains__(self, command_id: bytes) -> bool:
        """Returns whether any actor has used this command id."""
        return command_id in self._places

    def find(self, actor: str, command_id: bytes) -> Iterator[tuple[int, int]]:
        """Yields (position, leaf) of the events that may be those of the command.

        The caller must compare the actor, which the index does not store.
        """
        for place in (self._places.get(command_id), self._others.get((actor, command_id))):
            if place is not None:
                yield place >> LEAF_BITS, place & ((1 << LEAF_BITS) - 1)

    def add(self, actor: str, command_id: bytes, position: int, leaf: int) -> None:
        """Adds the event of a new command."""
        place = position << LEAF_BITS | leaf
        if self._places.setdefault(command_id, place) != place:
            self._others[actor, command_id] = place


class Ledger:
    """The election, its projections, and where each of its commands is in the log."""

    def __init__(self) -> None:
        self.election = Election()
        self.index = CommandIndex()
        self._projections = Projections(installed())
        self.position = 0
        """All entries up to here are folded."""
        self.created_at = self.changed_at = 0
        """The times of the first and the last command, in ms since 1970."""
        self._new: list[LogEvent] = []  # not in the projections yet

    def fold(self, entry: Entry) -> None:
        """Adds the next entry of the log. Raises `UnknownEvent`, and then adds nothing."""
        for leaf, event in [*decode_all(entry)]:
            if not isinstance(event, EpochStarted):
                self.apply(event, entry.position, leaf)
            elif event.recovered and self.election.status not in ("absent", "certified"):
                self._new.append(event)  # ballots may be missing, which the history says
        self.position = entry.position

    def apply(self, event: Event, position: int, leaf: int) -> None:
        """Adds one event, which is or will be at this place of the log."""
        evolve(self.election, event)
        self.created_at, self.changed_at = self.created_at or event.at, event.at
        self.index.add(event.actor, event.command_id, position, leaf)
        self._new.append(event)
        if len(self._new) >= NEW_EVENTS_MAX:
            self._update_projections()

    @property
    def projections(self) -> Projections:
        """The projections with all events. They get them only now, so that no ballot waits."""
        self._update_projections()
        return self._projections

    def _update_projections(self) -> None:
        new, self._new = self._new, []
        self._projections.apply(new)

    def project(self, request: GetProjection | GetPresent, position: int) -> Projected | Refused:
        """Returns the value of a projection. The ledger has all entries up to `position`."""
        if isinstance(request, GetPresent):
            return Projected(position, self.election.present.get(request.voter.hex(), b""))
        name, projections = request.name, self.projections
        if not name:
            return Projected(position, list(projections.plugins))
        if name not in projections.names:
            known = ", ".join(projections.names)
            text = f"there is no projection {name[:80]!r}; installed: {known}"
            return Refused("unknown_projection", text)
        if self.election.status in BEFORE_RESULT and not projections.is_public(name):
            text = f"the projection {name} only becomes public after the election has closed"
            return Refused("bad_state", text)
        # Encoded here, since a tuple under `Any` could not travel to another node.
        value = msgspec.Raw(msgspec.msgpack.encode(projections.value(name)))
        if request.bytes_max and len(value) > request.bytes_max:
            text = f"the value of {name} is larger than {request.bytes_max:,} bytes"
            return Refused("too_large", text)
        return Projected(position, value, projections.stopped.get(name, ""))
