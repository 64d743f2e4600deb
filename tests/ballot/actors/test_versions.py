"""Two versions of `ballot` in one cluster, while its nodes are updated one after the other.

No version writes an event before all nodes can read it: tests/ballot/office/test_sealing.py.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast

import msgspec
import pytest

from ballot.actors.election_copy import ElectionCopy, ElectionHost
from ballot.authorization import Officers
from ballot.election.messages import EpochStarted, SendMails
from ballot.requests import GetProjection
from otp.copies.log_copy import CopyStopped
from otp.replication.events import RecordRead, Save, Serving, TakeOverNow
from otp.replication.messages import Record, batch, entry_after
from tests.ballot.actors.memory_writer import Caller, MemoryWriter, opened
from tests.ballot.actors.test_officers import act, office, sealed
from tests.ballot.samples import AT, KEY
from tests.simulation.memory import MemoryStore

if TYPE_CHECKING:
    from otp.copies.store import Store

NODE, NEWER = "CA-A-1", "MI-A-1"
RECORD = Record(2, NEWER, (NEWER, NODE, "NY-A-1", "TX-A-1", "MI-B-1"), "active", None, 1, "x")


class Process:
    """The process around a copy: it remembers what the copy logs and forwards."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.forwarded: list[Any] = []

    def log(self, text: str) -> None:
        self.lines.append(text)

    def pass_on(self, sender: Any, node: str) -> None:
        self.forwarded.append((sender, node))

    def clock_ms(self) -> int:
        return 0

    def __getattr__(self, name: str) -> Any:
        return lambda *_: None


def test_a_copy_keeps_the_log_of_a_newer_version_but_does_not_write_it() -> None:
    log = opened().entries
    unknown = msgspec.msgpack.encode({"type": "BallotWithdrawn"})
    log.append(entry_after(log[-1].id, 1, batch([unknown])))
    store, process = MemoryStore(1), Process()
    store.apply(
        Save(expect=0, entries=tuple(log), promised=2, voter=True, incarnation=1, commit=len(log))
    )
    copy = ElectionCopy(
        key=KEY,
        node=NODE,
        store=cast("Store", store),
        host=cast(ElectionHost, process),
        owner="me",
        officers=Officers("secret"),
    )
    reader = Caller()
    copy.handle(GetProjection(KEY, "summary", 0), reader)
    for now in (0.0, 10.0, 20.0):
        copy.take(RecordRead(msgspec.structs.replace(RECORD, incarnations={NODE: 1})))
        copy.step(now)
    (line,) = process.lines
    assert f"entry {len(log)} contains an event that this version does not recognise" in line
    assert process.forwarded == [(reader, NEWER)]  # a newer version answers
    assert not copy.busy

    copy._perform(TakeOverNow(RECORD), 20.0)
    with pytest.raises(CopyStopped, match="same version"):
        copy._perform(Serving(3), 20.0)
    assert store.state().last == log[-1].id


def test_a_writer_that_starts_again_still_knows_its_mails() -> None:
    writer = sealed("Ann")
    act(writer, "Ann", SendMails, mail="invitation", members=3, text="{link}")
    again = MemoryWriter(tuple(writer.entries))
    again.extend(again.commands.barrier(EpochStarted(2, "MI-A-1", AT)))
    again.commands.serve(AT)
    again.commit()
    assert office(again, "Ann").mailings == office(writer, "Ann").mailings != ()
