"""Routes messages to the children with `per_key`, and carries out the effects of their tables."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from otp.core.messages import missing_key
from otp.core.protocol.frames import (
    CALL,
    CAST,
    INFO,
    SYSTEM,
    AwaitKeys,
    Dropped,
    Envelope,
    Failure,
    KeyChanged,
    OpenKeys,
)
from otp.mailroom.endpoint import Endpoint, Outbox
from otp.mailroom.key_table import Deliver, Effect, KeyTable, Refuse
from otp.mailroom.stats.meters import CallMeters


class KeyRoutes:
    """The key tables of a node. `endpoints`, `deliver` and `fail` are those of its router."""

    def __init__(
        self,
        node: str,
        outbox: Outbox,
        meters: CallMeters,
        endpoints: Mapping[str, Endpoint],
        deliver: Callable[[Envelope, bytes, Endpoint], None],
        fail: Callable[[Envelope, Failure], None],
    ) -> None:
        self._node = node
        self._outbox = outbox
        self._meters = meters
        self._endpoints = endpoints
        self._deliver = deliver
        self._fail = fail
        self.tables: dict[str, KeyTable] = {}
        """By the path of the child, with and without "@NODE"."""
        self._by_pid: dict[str, tuple[KeyTable, str]] = {}
        self._dropped: dict[tuple[str, str], Dropped] = {}  # by path and kind of failure
        self._awaited: set[tuple[KeyTable, str]] = set()

    def open(self, options: OpenKeys) -> None:
        """Adds a child, or changes its options."""
        table = self.tables.setdefault(options.address, KeyTable(options, self._takes_messages))
        self.tables[f"{options.address}@{self._node}"] = table
        table.change(options)

    def close(self, address: str) -> None:
        """Removes a child whose supervisor has exited."""
        table = self.tables.pop(address)
        del self.tables[f"{address}@{self._node}"]
        self._perform(table, table.close(self._outbox.now()))

    def route(self, table: KeyTable, via: str, envelope: Envelope, frame: bytes) -> None:
        """Delivers or holds a message for the key in the address `via`."""
        parts = via.split(":", 2)
        if envelope.kind not in (CALL, CAST, INFO):
            return
        if envelope.codec == SYSTEM and envelope.kind == CAST:
            self._perform(table, table.cancel(parts[-1], envelope, frame))
        elif len(parts) < 3:
            self._refuse(
                table, envelope, Failure("undecodable", missing_key(table.options.address))
            )
        elif process := table.use(parts[2], self._outbox.now()):
            self._deliver(envelope, frame, self._endpoints[process])
        else:
            if envelope.kind == CALL:
                self._meters.queued(envelope, table.options.series)
            self._perform(table, table.hold(parts[2], envelope, frame, self._outbox.now()))

    def changed(self, event: KeyChanged) -> None:
        """Takes the node's report about the process of a key."""
        self._by_pid.pop(event.process, None)
        if (table := self.tables.get(event.address)) is None:
            return
        if event.state == "serving":
            self._by_pid[event.process] = table, event.key
        self._perform(table, table.changed(event, self._outbox.now()))
        if event.state in ("serving", "exited") and (table, event.key) in self._awaited:
            self._awaited.remove((table, event.key))
            self._report_if_served()

    def await_keys(self) -> None:
        """Tells the node when the keys that have held messages now have started, or failed to."""
        tables = self.tables.values()
        self._awaited = {(table, key) for table in tables for key in table.waiting_keys()}
        self._report_if_served()

    def _report_if_served(self) -> None:
        if not self._awaited:
            self._outbox.report(AwaitKeys())

    def answered(self, process: str, answer: Envelope) -> None:
        """Takes an IDLE frame from a worker."""
        if process in self._by_pid:
            table, key = self._by_pid[process]
            effects = table.answered(key, answer.ref, answer.ttl / 1000, self._outbox.now())
            self._perform(table, effects)

    def sweep(self, now: float) -> None:
        """Looks for idle keys, and reports the casts that were dropped since the last sweep."""
        for table in set(self.tables.values()):
            self._perform(table, table.sweep(now))
        for report in self._dropped.values():
            self._outbox.report(report)
        self._dropped.clear()

    def _takes_messages(self, process: str) -> bool:
        endpoint = self._endpoints.get(process)
        return endpoint is not None and endpoint.open and endpoint.capacity != 0

    def _perform(self, table: KeyTable, effects: list[Effect]) -> None:
        for effect in effects:
            match effect:
                case Deliver(envelope, frame, process):
                    self._deliver(envelope, frame, self._endpoints[process])
                case Refuse(envelope, failure):
                    self._refuse(table, envelope, failure)
                case _:
                    self._outbox.report(effect)

    def _refuse(self, table: KeyTable, envelope: Envelope, failure: Failure) -> None:
        self._fail(envelope, failure)
        if envelope.kind == CALL:
            return
        address = table.options.address
        earlier = self._dropped.get((address, failure.kind))
        count = 1 if earlier is None else earlier.count + 1
        self._dropped[address, failure.kind] = Dropped(address, count, failure.text)
