"""Finds out from the parts of a backup how far each election has come."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress

import msgspec

from ballot.actors.ledger import UnknownEvent, decode_all
from ballot.election import messages as m
from ballot.election.projections import Summary
from ballot.election.state import Status
from ballot.server.backup_file import Entries, OfficeRows, Part
from otp.replication.messages import Entry

decode_entry = msgspec.msgpack.Decoder(Entry).decode


class Progress:
    """How far an election has come in its log."""

    def __init__(self) -> None:
        self._summary, self._has_keys = Summary(), False

    def add(self, entry: Entry) -> None:
        for _, event in decode_all(entry):
            self._has_keys |= isinstance(event, m.KeyMade)
            if handle := getattr(self._summary, event.kind, None):
                handle(event)

    @property
    def status(self) -> Status:
        return self._summary.value().status

    @property
    def is_unopened(self) -> bool:
        return self._has_keys and self.status in ("sealed", "open", "opening")


class SecretVotes:
    """Notes which secret votes of a backup still need their key, and which have a lock."""

    def __init__(self) -> None:
        self._logs = defaultdict[str, Progress](Progress)
        self._locked = set[object]()

    def watch(self, parts: Iterator[Part]) -> Iterator[Part]:
        """Yields the parts unchanged."""
        for part in parts:
            match part:
                case Entries(key, entries):
                    for entry in entries:
                        with suppress(UnknownEvent):  # a newer version's log is saved, too
                            self._logs[key].add(decode_entry(entry))
                case OfficeRows("locks", rows):
                    self._locked.update(election for election, *_ in rows)
            yield part

    def without_lock(self) -> list[str]:
        """Returns the elections that nobody could count after a restore."""
        unopened = {key for key, log in self._logs.items() if log.is_unopened}
        return sorted(unopened - self._locked)
