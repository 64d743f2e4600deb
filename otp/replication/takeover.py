"""Failover, second step: how a new writer gets an epoch of its own and the complete log.

A follower that replaces a lost writer does it, and so does a writer that changes its followers: it
already has the complete log, so it needs no promises. `otp.replication` explains the steps and
why no committed entry is lost.
"""

from __future__ import annotations

from typing import Literal

import msgspec

from otp.replication import events as r
from otp.replication.local_copy import InvariantViolated, LocalCopy
from otp.replication.messages import (
    START,
    Entry,
    EntryId,
    Fetch,
    FetchChunk,
    HeartbeatOk,
    NoCopy,
    Prepare,
    Promise,
    Record,
    Trimmed,
    WriterHeartbeat,
    majority,
)
from otp.replication.transfer import FetchTimer

Phase = Literal["claim", "seal", "fetch", "adopt", "activate", "serve"]
"""The current phase of a take-over. In each phase, the writer waits for something else:

| phase | waits for |
|---|---|
| claim | the compare-and-swap of the record that makes the next epoch its own |
| seal | promises of a majority to refuse older epochs |
| fetch | the entries of the best log that its own copy lacks |
| adopt | a majority to acknowledge the barrier (see `writer.py`) |
| activate | the compare-and-swap that marks the record as active |
| serve | commands: the take-over is complete |
"""

FETCH_TRIES_MAX = 5
"""Requests to one copy without a reply before its promise is discarded and another one is used."""

PREPARE_SECONDS_MAX = 0.5
"""A `Prepare` is repeated after the time that the claim took, which is at least one round trip, but
no later than this."""


class Deposed(Exception):
    """This process must not write any more: the record or a copy has a newer epoch."""


def next_epoch(record: Record, *, writer: str, owner: str) -> Record:
    """Returns the record with which a writer takes the next epoch with the same members (R2).

    An active record stays active, since its members hold the log. A pending one stays pending. If
    it was to change the members, the former ones are the members again: only they surely hold the
    log. After a recovery the new members stay, since the log must not have a single copy (R16).
    """
    members = record.members
    if record.authoritative and not record.recovered:
        members = record.authoritative

    return msgspec.structs.replace(
        record,
        epoch=record.epoch + 1,
        writer=writer,
        members=(writer, *(node for node in members if node != writer)),
        owner=owner,
        asleep=None,
    )


def change_members(
    record: Record, members: tuple[str, ...], *, ring_version: int, owner: str
) -> Record:
    """Returns the record with which the writer takes an epoch with other followers (R9)."""
    return msgspec.structs.replace(
        record,
        epoch=record.epoch + 1,
        members=members,
        status="pending",
        prev=record.members,
        ring_version=ring_version,
        owner=owner,
        asleep=None,
    )


def woken(record: Record) -> Record:
    """Returns the record with which a log wakes: its copies find that it has no writer (R18)."""
    return msgspec.structs.replace(record, asleep=None)


class TakeOver:
    """One take-over, from the claim of an epoch until the writer serves.

    It tries to replace `current` by `wanted`, unless they are equal. With `has_log`, its own copy
    has all entries that were ever committed. The writer owns this object and passes it the messages
    that concern it. Effects go into the writer's list `effects`. Raises `Deposed` when another
    process is the writer.
    """

    def __init__(
        self,
        *,
        key: str,
        node: str,
        copy: LocalCopy,
        effects: list[r.Effect],
        current: Record,
        wanted: Record,
        has_log: bool = False,
    ) -> None:
        self.phase: Phase = "claim"
        self.epoch = 0  # 0 until the record store has granted one
        self.record = wanted  # the record that this process wrote, or tries to write
        self.promises: dict[str, Promise] = {}

        self._key = key
        self._node = node
        self._owner = wanted.owner
        self._copy = copy
        self._effects = effects
        self._current = current
        self._has_log = has_log

        # Claim and activate.
        self._record_asked_at = self._swapped_at = float("-inf")
        self._began_at: float | None = None
        self._claim_seconds = 0.0

        # Seal and fetch.
        self._lost: set[str] = set()  # nodes that reported that they have no log
        self._lost_quorum = False
        self._sent_at = 0.0  # the last Prepare or Fetch
        self._source = ""  # the node with the best log
        self._fetch_after = START
        self.fetch_timer = FetchTimer()

    @property
    def first_start(self) -> bool:
        """True if the record was never active, so that nothing was ever committed."""
        return self.record.authoritative is None

    def tick(self, now: float) -> None:
        """Begins, and repeats requests that had no reply for too long."""
        if self._began_at is None:
            self._began_at = now

        if self.phase in ("claim", "activate"):
            if self.record == self._current:  # the writer before has handed over this epoch
                self._claim(self.record, now)
            elif self._swapped_at < 0:
                self._swap_record(now)
            elif now - self._record_asked_at >= r.RECORD_SECONDS:
                self._record_asked_at = now
                self._effects.append(r.GetRecord())
        elif now - self._sent_at < r.RESEND_SECONDS:
            return
        elif self.phase == "seal":
            if now - self._sent_at >= min(self._claim_seconds, PREPARE_SECONDS_MAX):
                self._send_prepare(now)
        elif self.phase == "fetch":
            timer = self.fetch_timer
            if timer.tries < FETCH_TRIES_MAX or timer.is_expected(now):
                self._ping_source(now)
                if timer.try_again(now):
                    self._send_fetch(now)
            else:
                self._discard_promise(self._source, now)

    # --- the configuration record: claim and activate ------------------------------------------

    def record_read(self, record: Record | None, now: float) -> None:
        """Handles the current record. It may be the answer to any earlier request."""
        if self.phase not in ("claim", "activate") or record is None:
            return
        if record.epoch < self._current.epoch:
            return  # a late answer
        if self._copy.incarnation < record.incarnations.get(self._node, 0):
            raise Deposed(f"the record of {self._key} has a newer copy of {self._node}")

        if self.phase == "claim":
            self._claim(record, now)
        else:
            self._check_activation(record, now)

    def _claim(self, record: Record, now: float) -> None:
        """R2: takes the next epoch. `owner` shows whether this process or another one got it."""
        if (record.owner, record.epoch) == (self._owner, self.record.epoch):
            self.record = record
            self.epoch = record.epoch
            if self._began_at is not None:
                self._claim_seconds = now - self._began_at
            self._start_recovery(now)
        elif record.epoch > self._current.epoch:
            raise Deposed(f"epoch {record.epoch} of {self._key} has {record.writer} as its writer")
        elif record.status == "active" and self._current.status != "active":
            raise Deposed(f"epoch {record.epoch} of {self._key} was activated meanwhile")
        elif record.asleep != self._current.asleep:
            raise Deposed(f"{self._key} has fallen asleep or woken meanwhile")
        else:
            self._swap_again(record, now)

    def overheard(self, message: Prepare) -> None:
        """Gives up a claim that another copy has won, which would have to ask again otherwise."""
        is_same_claim = message.key == self._key and message.epoch == self.record.epoch
        if self.phase == "claim" and is_same_claim:
            raise Deposed(f"epoch {message.epoch} of {self._key} has {message.node} as its writer")

    def activate(self, now: float) -> None:
        """Completes the take-over. The caller makes sure that a majority holds the barrier (R7).

        Nothing may be committed before the record is active: a later take-over of a pending record
        would not look for it in the copies of the new members.
        """
        if self.record.status == "active":
            self._serve()
            return

        self.phase = "activate"
        self._current = self.record
        self.record = msgspec.structs.replace(self.record, status="active", prev=None)
        self._swap_record(now)

    def _check_activation(self, record: Record, now: float) -> None:
        if record.epoch > self.epoch or record.owner != self._owner:
            raise Deposed(f"epoch {self.epoch} of {self._key} lost to epoch {record.epoch}")
        if record.status == "active":
            self._serve()
        else:
            self._swap_again(record, now)

    def _serve(self) -> None:
        self.phase = "serve"
        self._effects.append(r.Serving(self.epoch))

    def _swap_record(self, now: float) -> None:
        self._record_asked_at = self._swapped_at = now
        self._effects.append(r.SwapRecord(self._current, self.record))

    def _swap_again(self, record: Record, now: float) -> None:
        """Repeats a compare-and-swap that failed, because a copy has registered, or was lost."""
        if record.incarnations != self._current.incarnations:
            self._current = record
            self.record = msgspec.structs.replace(self.record, incarnations=record.incarnations)
        elif now - self._swapped_at < r.RECORD_SECONDS:
            return
        self._swap_record(now)

    # --- seal: the promises (R4) ---------------------------------------------------------------

    @property
    def _old_members(self) -> tuple[str, ...]:
        """The nodes that hold the log of earlier epochs."""
        return self.record.prev or self.record.members

    @property
    def _promises_needed(self) -> int:
        """Any majority includes a copy that acknowledged the last committed entry."""
        return majority(len(self._old_members))

    def _start_recovery(self, now: float) -> None:
        """Begins to collect promises for the claimed epoch, unless it needs no other log."""
        copy = self._copy
        if copy.promised > self.epoch:
            raise InvariantViolated(
                f"own copy promised epoch {copy.promised}, record has {self.epoch}"
            )
        copy.promised = self.epoch

        if self._has_log or self.first_start:
            if self.first_start and copy.last.position:
                copy.cut(1)  # left by an earlier start that was never activated
            self.phase = "adopt"
            return

        self.phase = "seal"
        self.promises[self._node] = copy.promise(self._key, self._node)
        self._send_prepare(now)
        self._choose_log(now)

    def _send_prepare(self, now: float) -> None:
        self._sent_at = now
        missing = tuple(
            node for node in self._old_members if node not in self.promises and node != self._node
        )
        self._effects += self._copy.send(missing, Prepare(self._key, self.epoch, self._node))

    def promised(self, message: Promise, now: float) -> None:
        """Handles a copy's promise to refuse older epochs."""
        if self.phase == "seal" and message.node in self._old_members:
            self._lost.discard(message.node)
            self.promises[message.node] = message
            self._choose_log(now)

    def no_copy(self, message: NoCopy, now: float) -> None:
        """Handles the report of a node that it has no log."""
        if self.phase not in ("seal", "fetch") or message.node not in self._old_members:
            return

        self._lost.add(message.node)
        self._discard_promise(message.node, now)

        lost_quorum = len(self._old_members) - len(self._lost) < self._promises_needed
        if lost_quorum and not self._lost_quorum:
            self._effects.append(r.LostQuorum(tuple(sorted(self._lost))))
        self._lost_quorum = lost_quorum

    def _discard_promise(self, node: str, now: float) -> None:
        """R4: the promise of a copy that lost its log, or cannot be reached, does not count."""
        promise = self.promises.pop(node, None)
        if promise is not None and self.phase == "fetch" and node == self._source:
            # The fetch began with a bare majority, so at least one more promise is needed now.
            self.phase = "seal"
            self._send_prepare(now)

    def _choose_log(self, now: float) -> None:
        """Continues with the best log, as soon as a majority has promised."""
        if len(self.promises) < self._promises_needed:
            return

        best = self._best_log()
        if best == self._node:
            self.phase = "adopt"
            return

        self.phase = "fetch"
        self._source = best
        shared = min(self._copy.last.position, self.promises[best].last.position)
        self.fetch_timer = FetchTimer()
        self._ping_source(now)  # first, so that the reply need not wait behind the part
        self._fetch_from(self._copy.entry_id(shared) or START, now)

    def _best_log(self) -> str:
        """R4: the node whose last entry has the newest epoch; among equals the longest log.

        This is Raft's comparison of logs (section 5.4.1). Its own node wins a tie.
        """
        nodes = sorted(self.promises, key=lambda node: (node != self._node, node))
        last = {node: self.promises[node].last for node in nodes}
        return max(nodes, key=lambda node: (last[node].epoch, last[node].position))

    # --- fetch: the best log -------------------------------------------------------------------

    def _fetch_from(self, after: EntryId, now: float, before: tuple[Entry, ...] = ()) -> None:
        self._fetch_after = after
        self.fetch_timer.start(now, before)
        self._send_fetch(now)

    def _send_fetch(self, now: float) -> None:
        self._sent_at = now
        incarnation = self.promises[self._source].incarnation
        fetch = Fetch(self._key, self.epoch, self._node, incarnation, self._fetch_after)
        self._effects += self._copy.send((self._source,), fetch)

    def _ping_source(self, now: float) -> None:
        self._sent_at = now
        ping = WriterHeartbeat(self._key, self.epoch, self._node, read=0, commit=0)
        self._effects += self._copy.send((self._source,), ping)

    def heartbeat_ok(self, message: HeartbeatOk) -> None:
        """Handles a sign of life."""
        if self.phase == "fetch" and message.node == self._source:
            self.fetch_timer.heard()

    def fetched(self, message: FetchChunk, now: float) -> None:
        """Handles a part of the best log."""
        if self.phase != "fetch" or message.node != self._source:
            return
        if message.incarnation != self.promises[self._source].incarnation:
            self._discard_promise(self._source, now)
        elif message.prev != self._fetch_after:
            return  # a late answer
        elif message.known:
            self._merge(message, now)
        else:
            self._fetch_from_commit(now)

    def trimmed(self, message: Trimmed, now: float) -> None:
        """R17: the best log begins after the entries that were asked for."""
        asked = self.phase == "fetch" and message.node == self._source
        if asked and message.first.position > self._fetch_after.position:
            self._copy.continue_after(message.first)
            self._fetch_from(message.first, now)

    def _fetch_from_commit(self, now: float) -> None:
        """Fetches again from the committed part of the own log, which the best log contains.

        The end of the own log is not in the best log.
        """
        committed = self._copy.entry_id(self._copy.commit) or START
        if self._fetch_after.position <= committed.position:
            raise InvariantViolated(
                f"committed position {self._fetch_after.position} is not in the log of "
                f"{self._source}"
            )
        self._fetch_from(committed, now)

    def _merge(self, message: FetchChunk, now: float) -> None:
        self._copy.merge(message.entries)
        reached = message.entries[-1].id if message.entries else message.prev
        if not message.end:
            self._fetch_from(reached, now, message.entries)
            return

        # Own entries beyond the end of the best log were never committed.
        if self._copy.last.position > reached.position:
            self._copy.cut(reached.position + 1)
        self.phase = "adopt"
