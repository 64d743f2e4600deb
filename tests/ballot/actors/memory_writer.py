"""A log in memory with a writer's commands on it; the tests say what is recorded when."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, cast

import msgspec

from ballot.actors.commands import Commands
from ballot.actors.ledger import Ledger
from ballot.authorization import Officers
from ballot.election.messages import (
    CloseElection,
    Command,
    CreateElection,
    EpochStarted,
    LogEvent,
    OpenElection,
    Recorded,
)
from ballot.requests import CommandBatch, GetOutcome, GetVoter, Projected
from otp.replication import events as r
from otp.replication import messages
from otp.replication.events import Propose
from otp.replication.local_copy import CopyState
from otp.replication.messages import START, Entry, entry_after
from tests.ballot.samples import AT, KEY, definition

if TYPE_CHECKING:
    from otp.copies.store import Store

CREATE = CreateElection(command_id=bytes(15) + b"c", key=KEY, actor="x", definition=definition())
OPEN = OpenElection(command_id=bytes(15) + b"o", key=KEY, actor="x")
CLOSE = CloseElection(command_id=bytes(15) + b"x", key=KEY, actor="x")


TOKEN = "secret"


def request(*commands: Command, token: str = TOKEN) -> CommandBatch:
    """Returns commands as one request."""
    encoded = tuple(msgspec.Raw(msgspec.msgpack.encode(each)) for each in commands)
    return CommandBatch(KEY, encoded, token)


class Caller:
    """Whoever sent a command or a read; keeps what came back."""

    def __init__(self) -> None:
        self.answers: list[Any] = []

    def reply(self, value: Any) -> None:
        if isinstance(value, Projected):  # its value is encoded, and the caller gets it decoded
            value = msgspec.msgpack.decode(msgspec.msgpack.encode(value), type=Projected)
        self.answers += value if isinstance(value, list) else [value]

    @property
    def answer(self) -> Any:
        assert len(self.answers) == 1, self.answers
        return self.answers[0]


class MemoryWriter:
    """Commands on a log in memory; batches get into it and are committed when the test says so."""

    def __init__(self, entries: tuple[Entry, ...] = (), key: str = KEY, token: str = TOKEN) -> None:
        self.entries = list(entries)
        self.ledger = Ledger()
        self.committed = 0
        self.capacity = 256
        self.reads: list[int] = []
        self.counting: list[Any] = []  # callers who want a result
        self.commands = Commands(
            key,
            cast("Store", self),
            self.ledger,
            officers=Officers(token),
            count=self.counting.append,
        )

    def state(self) -> CopyState:
        last = self.entries[-1].id if self.entries else START
        return CopyState(last, 1, True, 1, self.committed)

    def read(self, position: int) -> Entry:
        assert position > 0
        return self.entries[position - 1]

    def scan(self, start: int = 1) -> Iterator[Entry]:
        return iter(self.entries[start - 1 :])

    def extend(self, batch: messages.Batch) -> None:
        last = self.entries[-1].id if self.entries else START
        self.entries.append(entry_after(last, 1, batch))

    def serve(self, members: tuple[str, ...] = (), at: int = AT) -> None:
        node = members[0] if members else "MI-A-1"
        self.extend(self.commands.barrier(EpochStarted(1, node, at, members)))
        self.commands.serve(at)
        while self.commands.replaying:
            self.commands.serve(at)
        self.commit()

    def take(self, what: Command, token: str = TOKEN) -> Caller:
        caller = Caller()
        self.commands.handle(request(what, token=token), caller, AT)
        return caller

    def ask(self, *, count: bool = False) -> Caller:
        caller = Caller()
        self.commands.handle(GetOutcome(KEY, count), caller, AT)
        return caller

    def propose(self) -> None:
        for each in self.commands.inputs(self.capacity):
            if isinstance(each, Propose):
                self.extend(each.batch)
            else:
                assert isinstance(each, r.ConfirmRead)
                self.reads.append(each.read)

    def confirm(self) -> None:
        """Two followers confirm that there is no newer writer."""
        reads, self.reads = self.reads, []
        for read in reads:
            self.commands.read_confirmed(read)

    def commit(self, upto: int | None = None) -> None:
        self.committed = len(self.entries) if upto is None else upto
        self.commands.committed(self.committed)

    def finish(self) -> None:
        """Answers everybody who waits."""
        self.propose()
        self.confirm()
        self.commit()

    def done(self, what: Command, token: str = TOKEN) -> Any:
        """Carry a command out to the end."""
        caller = self.take(what, token)
        self.finish()
        return caller.answer

    def voter(self, code: str) -> Any:
        """What the writer tells the voter with this code."""
        caller = Caller()
        self.commands.handle(GetVoter(KEY, code), caller, AT)
        self.finish()
        return caller.answer


def opened() -> MemoryWriter:
    writer = MemoryWriter()
    writer.serve()
    assert writer.done(CREATE) == Recorded(2, 0, 1)
    assert writer.done(OPEN) == Recorded(3, 0, 2)
    return writer


def events(writer: MemoryWriter) -> list[LogEvent]:
    """All events of a log, in order."""
    decode = msgspec.msgpack.Decoder(LogEvent).decode
    return [decode(raw) for entry in writer.entries for raw in messages.events_of(entry)]
