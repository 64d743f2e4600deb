"""Records everything that was committed or answered, and checks the guarantees of the protocol.

P1  An answered command is never lost.
P2  Two copies never commit different entries at one position.
P3  A command has one effect and one answer.
P4  Followers show committed entries only. Refusals and fresh reads are never stale.
P5  Without a majority of its copies, the election stops.
P6  With a majority left, it serves again when the faults end.
P7  Its copies then become equal, even if no further request arrives.
"""

from __future__ import annotations

import msgspec

from ballot.actors.plugins import Projections, installed
from ballot.election.messages import Command, Event, Recorded, Refused, payload_hash
from ballot.election.projections import Figures
from ballot.election.rules import decide, evolve
from ballot.election.state import Election
from ballot.requests import GetProjection, Projected
from otp.replication.local_copy import LogReader
from otp.replication.messages import Entry
from tests.ballot.log_events import decode_events
from tests.simulation.linearizability import Operation, check_versions


class Violation(AssertionError):
    """The protocol broke a guarantee."""


class LogHistory:
    """The committed log, whatever its entries mean."""

    def __init__(self) -> None:
        self.hashes: list[bytes] = []  # of the entries
        self.epoch = 0  # of the last entry

    def __len__(self) -> int:
        return len(self.hashes)

    def commit(self, log: LogReader, upto: int, who: str) -> None:
        """P2: checks and records what a writer commits."""
        known = min(upto, len(self))
        if known and log.read(known).hash != self.hashes[known - 1]:
            raise Violation(f"{who} commits another history up to position {known}")
        for position in range(len(self) + 1, upto + 1):
            entry = log.read(position)
            self.epoch = entry.epoch
            self.hashes.append(entry.hash)
            self._committed(entry)

    def _committed(self, entry: Entry) -> None:
        """Checks and records the content of the next entry."""
        raise NotImplementedError

    def serving(self, log: LogReader, epoch: int, who: str) -> None:
        """P1: a writer that starts to serve has all committed entries.

        One that was replaced before may serve, too. But it can neither commit nor reply.
        """
        if epoch < self.epoch:
            return
        have = log.state().last.position
        if have < len(self):
            raise Violation(f"{who} serves {have} entries, {len(self)} were committed")
        if len(self) and log.read(len(self)).hash != self.hashes[-1]:
            raise Violation(f"{who} serves another history")

    def shown(self, log: LogReader, upto: int, who: str) -> None:
        """P4: a follower shows committed entries only."""
        if upto > len(self):
            raise Violation(f"{who} shows {upto} entries, {len(self)} were committed")
        if upto and log.read(upto).hash != self.hashes[upto - 1]:
            raise Violation(f"{who} shows another history up to {upto}")


class History(LogHistory):
    """The committed log of an election, and all answers, as seen from outside."""

    def __init__(self) -> None:
        super().__init__()
        self.events: list[Event] = []
        self.places: dict[bytes, tuple[int, int]] = {}  # by command id
        self.election = Election()
        self.projections = Projections(installed())
        self.figures = [Figures()]  # after each event
        self.versions = [0]  # after each entry
        self.operations: dict[object, Operation] = {}

    def _committed(self, entry: Entry) -> None:
        for leaf, event in decode_events(entry):
            self._add(event, entry.position, leaf)
        self.versions.append(len(self.events))

    def _add(self, event: Event, position: int, leaf: int) -> None:
        if event.command_id in self.places:
            at = self.places[event.command_id]
            raise Violation(f"{event} at {at} applied again at {position, leaf}")
        self.places[event.command_id] = (position, leaf)
        self.events.append(event)
        evolve(self.election, event)
        self.projections.apply([event])
        self.figures.append(self.projections.stats())

    # --- answers -------------------------------------------------------------------------------

    def called(self, id: object, moment: int, *, reads: bool) -> None:
        """Records the first attempt of a command, or an attempt of a read."""
        self.operations.setdefault(id, Operation(id, reads, moment, None, 0))

    def recorded(self, command: Command, answer: Recorded, moment: int) -> None:
        """P1, P3: an answer names the committed event, and is the same for each retry."""
        if self.places.get(command.command_id) != (answer.position, answer.leaf):
            raise Violation(f"{answer} was sent for {command}, but it is not committed there")
        operation = self.operations[command.command_id]
        if operation.returned is None:
            known = operation._replace(returned=moment, version=answer.version)
            self.operations[command.command_id] = known
        elif operation.version != answer.version:
            raise Violation(f"{command} got two answers")

    def refused(self, command: Command, refused: Refused, since: int) -> None:
        """P4: a refusal is true at some version of the election since its request."""
        digest = payload_hash(command)
        assert isinstance(digest, bytes)
        if any(event.command_id == command.command_id for event in self.events[:since]):
            raise Violation(f"{command} was recorded, then refused: {refused}")
        if decide(self.election, command, 0, digest) == refused:
            return
        election = Election()
        for event in self.events:
            if election.version >= since and decide(election, command, 0, digest) == refused:
                return
            evolve(election, event)
        raise Violation(f"{refused} was not true after version {since}")

    def read(self, id: object, figures: Figures, since: int, moment: int) -> None:
        """P4: a fresh read returns everything that was committed before its request."""
        if figures not in self.figures[since:]:
            raise Violation(f"stale read: {figures}, but {self.figures[since]} was committed")
        known = self.operations[id]._replace(returned=moment, version=figures.version)
        self.operations[id] = known

    def projected(self, answer: Projected, request: GetProjection) -> None:
        """P4: a follower may be late, but it never shows less than its reader has seen."""
        if not request.seen <= answer.position <= len(self):
            raise Violation(f"{answer}, but the reader has seen {request.seen}")
        figures = self.figures[self.versions[answer.position]]
        # In a simulation, the value is still encoded. A real client gets it decoded.
        if msgspec.msgpack.decode(msgspec.msgpack.encode(answer.value), type=Figures) != figures:
            raise Violation(f"{answer}, but the figures were {figures}")

    def check_order(self) -> None:
        """P4: commands and reads have an order that agrees with their times."""
        if faults := check_versions(
            [*self.operations.values()], [event.command_id for event in self.events]
        ):
            raise Violation("; ".join(faults))
