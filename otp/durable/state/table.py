"""Keeps the latest version of each row of a shard, and decides when its log can be trimmed.

A pure state machine. Each copy folds the committed entries into a table. The writer changes the
table first, and then takes the changed rows as the next entry.

There is no snapshot. To trim the log, the writer notes its last position, and writes all older rows
again, a few in each entry: the sweep. Then it writes a `Mark`. When the mark is committed, the
entries up to the noted position can go.

Callers wait while a single copy reads its log, and many small entries are slow to read. So such a
log is also swept early, by its number of entries. An early sweep only adds a few rows to the
entries of changes: steps of its own would each cost a sync, and delay several calls in a hundred.
"""

from __future__ import annotations

import heapq
from collections import OrderedDict, deque
from collections.abc import Container, Iterable, Iterator
from contextlib import contextmanager
from itertools import takewhile
from typing import Any

from otp.durable.rows import (
    Answer,
    Answered,
    Later,
    Mark,
    Remembered,
    Row,
    Session,
    ShardNotes,
    State,
    UserRow,
    decode_row,
    encode,
)
from otp.durable.state import receipts
from otp.durable.state.indexes import CallIndex, DueCalls, SortedKeys

LOG_BYTES_MIN, LOG_FACTOR = 4 << 20, 3
"""A log is trimmed from this size on, if it is so many times as large as its rows."""
EARLY_ENTRIES_MIN = 1000
"""An early sweep begins no sooner than so many entries after the last mark."""
EARLY_BYTES_PER_ENTRY = 2 << 10
"""An early sweep also waits for one entry per so many bytes of rows, which limits its cost."""
EARLY_SWEEP_BYTES = 8 << 10
"""An early sweep adds so much to each entry, in place of `SWEEP_BYTES`."""
ENTRY_BYTES = 200
"""The size of an entry without its rows: hashes, and its place in the store."""
SWEEP_BYTES = 64 << 10
"""A sweep writes so much in each entry. It writes more to keep up with large changes."""
SESSION_SECONDS = 24 * 3600.0
"""A session ends so long after its last change. No front repeats a call for that long."""
LATER_ID_SECONDS_MIN = 600.0
"""The row of a deferred call expires no sooner, also from the start of the shard: a sender without
numbered ids may have been stopped with it, and repeats its open calls now."""
EXPIRED_MAX = 1024
"""Request ids and sessions that one step forgets. That is more than a step can add."""
MERGED_STREAMS_MAX = 8
"""The streams that one step merges early."""
_EXPIRED_AT = -1.0
"""The time in a row that withdraws an id. The log has no other way to delete one."""

Name = tuple[type, str, str]
"""Identifies a row: its class, its key, and its id."""


def _schedule(heap: list[tuple[float, str, str]], call: Later) -> None:
    if not call.has_failed:
        heapq.heappush(heap, (call.due, call.key, call.id))


class Table:
    """The rows of a log that begins after position `first`. Request ids last `remember` seconds.

    `started` is the time at which the shard has started. `trims_early` allows early sweeps.
    """

    def __init__(
        self, first: int, remember: float, started: float = 0.0, *, trims_early: bool = False
    ) -> None:
        self.trims_early = trims_early
        self.sent_jobs: set[str] = set()
        """The ids of the jobs that this process has sent, and that have no answer yet."""
        self.withdrawn: deque[tuple[int, str, str]] = deque()
        """The position at which one of those has left the table, its key and its id."""
        self._is_loading = False
        self._remember, self._started = remember, started
        self.begin_after(first)

    def begin_after(self, first: int) -> None:
        """Forgets all rows: the log has no entries up to this position."""
        self.position = first
        """The last entry whose rows are in the table."""
        self.keys = self.laters = 0
        self.row_bytes = 0
        """The size of all current rows."""
        self.log_bytes = 0
        """The size of the log, without the entries that a mark has made unnecessary."""
        self.new_bytes = 0
        """The size of the changes since the last entry."""
        self.sorted_keys, self.due_calls = SortedKeys(), DueCalls()
        self.calls = CallIndex()
        self.unmerged = receipts.UnmergedCalls()
        self.notes = ShardNotes("", is_finished=True)
        self._rows: OrderedDict[Name, tuple[int, bytes]] = OrderedDict()  # by position
        self._new: dict[Name, bytes] = {}
        self._ends: list[tuple[float, int, Name]] = []  # a heap: when rows expire
        self._merged_ends = 0  # its items whose rows have gone into a receipt
        self._count = 0  # decides between equal times in a heap
        self._due: list[tuple[float, str, str]] = []  # a heap, which keeps removed calls
        self._swept_due: list[tuple[float, str, str]] = []  # replaces it after the sweep
        self._sweep_upto = 0  # 0 without a sweep
        self._is_sweep_urgent = False
        self.damaged_before = 0
        """Some entry before this position cannot be read from the log."""
        self._mark, self._mark_position = Mark(0), 0

    # ------------------------------------------------------------ reading

    def state(self, key: str) -> bytes | None:
        """Returns the encoded fields of a key, or None if it has none."""
        row: State | None = self._get((State, key, ""))
        return None if row is None else row.fields

    def session(self, front: str) -> Session:
        """Returns the session of a front, which is empty at first."""
        row: Session | None = self._get((Session, "", front))
        return row or Session(front, 0.0, 0, {})

    def remembered(self, key: str, id: str, now: float) -> Remembered | None:
        """Returns the first call to a key with this request id, unless it has expired."""
        row: Remembered | None = self._get((Remembered, key, id))
        return None if row is None or self.has_expired(row, now) else row

    def receipt(self, stream: str) -> Remembered | None:
        """Returns the merged calls of a stream."""
        row = self._get((Remembered, receipts.RECEIPT_KEY, stream))
        return row if receipts.is_receipt(row) else None

    def numbered_answer(self, id: str) -> Answer | None:
        """Returns the outcome of a deferred call that has run, but has no row under this id."""
        if (call := receipts.parse_id(id)) is None:
            return None
        if call in self.unmerged:
            return Answer()
        if (receipt := self.receipt(call.stream)) is None:
            return None
        if receipts.has_bit(receipt, call.returned_bit):
            return Answer()
        if not call.retries and receipts.has_bit(receipt, call.raised_bit):
            return receipts.RAISED_EARLIER
        return None

    def later(self, key: str, id: str) -> Later | None:
        """Returns a deferred call, unless it is answered."""
        row: Later | None = self._get((Later, key, id))
        return row

    def has_call(self, key: str, id: str) -> bool:
        """Returns whether `later` would find a call, without decoding it."""
        return (Later, key, id) in self._rows

    def key_of_call(self, id: str) -> str | None:
        """Returns the key that makes a call. It searches all rows."""
        names = dict.keys(self._rows)
        return next((key for kind, key, one in names if one == id and kind is Later), None)

    def all_calls(self) -> Iterator[Later]:
        """Yields all deferred calls. It searches all rows."""
        return (self._get(name) for name in dict.keys(self._rows) if name[0] is Later)

    def position_of(self, later: Later) -> int:
        """Returns the position of the last entry that has a call."""
        return self._rows[Later, later.key, later.id][0]

    def user_rows(self) -> Iterator[UserRow]:
        """Yields the states, sorted by their keys, then all other rows that belong to keys."""
        for key in self.sorted_keys.after("", self.keys):
            yield self._get((State, key, ""))
        yield from (self._get(name) for name in self._rows if name[0] in (Remembered, Later))

    def rows_of(self, keys: Container[str]) -> list[Row]:
        """Returns all rows of these keys. Sessions have the empty key."""
        rows = (self._get(name) for name in dict.keys(self._rows) if name[1] in keys)
        return [row for row in rows if not receipts.is_receipt(row)]

    def snapshot(self) -> list[tuple[int, bytes]]:
        """Returns all encoded rows with their positions. It copies only pointers."""
        return list(dict.values(self._rows))  # the ordered iterator would look up every name

    def _get(self, name: Name) -> Any:
        found = self._rows.get(name)
        return None if found is None else decode_row(found[1])

    # ------------------------------------------------------------ changing

    @contextmanager
    def loading(self) -> Iterator[None]:
        """Updates `sorted_keys` only after the block: one sort is faster than many insertions."""
        self._is_loading = True
        try:
            yield
        finally:
            self._is_loading = False
            names = dict.keys(self._rows)
            self.sorted_keys = SortedKeys(key for kind, key, _ in names if kind is State)

    def fold(self, rows: Iterable[bytes]) -> None:
        """Adds the next entry of the log. Raises msgspec.DecodeError for an unknown row."""
        self._sweep_upto = 0  # another writer sweeps in its own way
        for data in rows:
            self.log_bytes += len(data)
            self._apply(row := decode_row(data), data)
            if isinstance(row, Later):  # between two marks, the log has each open one
                _schedule(self._swept_due, row)
            elif type(row) is Mark:
                self._due, self._swept_due = self._swept_due, []
                self._forget_upto(row.upto)
        self.log_bytes += ENTRY_BYTES
        self.position += 1

    def write(self, row: Row) -> None:
        """Changes a row. It becomes part of the next entry."""
        data = encode(row)
        self._add(self._apply(row, data), data)

    @property
    def has_changes(self) -> bool:
        """Whether `next_entry` has any rows."""
        return bool(self._new)

    def next_entry(self) -> list[bytes]:
        """Returns all changed rows, which the caller must append to the log as one entry."""
        rows, self._new, self.new_bytes = list(self._new.values()), {}, 0
        self.log_bytes += ENTRY_BYTES
        self.position += 1
        return rows

    def _add(self, name: Name, data: bytes) -> None:
        more = len(data) - len(self._new.get(name, b""))
        self._new[name] = data
        self.new_bytes += more
        self.log_bytes += more

    def _apply(self, row: Row, data: bytes) -> Name:
        name: Name
        match row:
            case State():  # a pattern with fields takes several times as long
                key, fields = row.key, row.fields
                name = (State, key, "")
                if change := bool(fields) - self._remove(name):
                    self.keys += change
                    if not self._is_loading:
                        if fields:
                            self.sorted_keys.add(key)
                        else:
                            self.sorted_keys.remove(key)
                if fields:
                    self._put(name, data)
            case Session() | Remembered():
                if isinstance(row, Session):
                    name = (Session, "", row.front)
                else:
                    name = (Remembered, row.key, row.id)
                    self._index_id(row)
                if not self._remove(name):
                    self._expire_at(self._end_of(row), name)
                self._put(name, data)
            case Later(key, id):
                name = (Later, key, id)
                if name in self._rows and self._rows[name][1] != data:
                    self._remove_later(name)  # a job has changed, or an edited file repeats an id
                if not self._remove(name):
                    self._add_later(row)
                self._put(name, data)
            case Answered(key, id):
                name = (Later, key, id)
                self._remove_later(name)
                if id in self.sent_jobs:
                    self.withdrawn.append((self.position + 1, key, id))
            case ShardNotes():
                name, self.notes = (ShardNotes, "", ""), row
                self._remove(name)
                self._put(name, data)
            case Mark():
                name = (Mark, "", "")
                self._mark, self._mark_position = row, self.position + 1
                self.log_bytes = self.row_bytes
        return name

    def _put(self, name: Name, data: bytes) -> None:
        self._rows[name] = (self.position + 1, data)
        self.row_bytes += len(data)

    def _remove(self, name: Name) -> bool:
        found = self._rows.pop(name, None)
        if found is not None:
            self.row_bytes -= len(found[1])
        return found is not None

    # ------------------------------------------------------------ request ids and sessions

    def expire(self, now: float) -> bool:
        """Forgets some request ids and sessions whose time is over. Returns whether none is left.

        Only the writer does this. Its next sweep leaves them out, which tells the followers.
        """
        if not self._has_end_before(now):
            return True
        bits: dict[str, list[int]] = {}
        for _ in range(EXPIRED_MAX):
            if not self._has_end_before(now):
                break
            name = heapq.heappop(self._ends)[2]
            if (row := self._get(name)) is None:  # it was merged
                continue
            if (end := self._end_of(row)) > now:  # it was changed meanwhile
                self._expire_at(end, name)
                continue
            self._forget(name)
            if (call := receipts.call_of(row)) is None:
                continue
            if row.answer.failure is None:
                bits.setdefault(call.stream, []).append(call.returned_bit)
            elif not call.retries:
                bits.setdefault(call.stream, []).append(call.raised_bit)
        for stream, expired in bits.items():
            self._merge(stream, expired)
        return not self._has_end_before(now)

    def _has_end_before(self, now: float) -> bool:
        return bool(self._ends) and self._ends[0][0] <= now and not self._keeps_ids

    def _forget(self, name: Name) -> None:
        self._remove(name)
        self.unmerged.discard(name[1], name[2])

    def _forget_upto(self, position: int) -> None:
        """Drops the ids and sessions that a sweep has left out.

        A follower must never use its own clock for this: if that were ahead for a moment, a
        repeated call would run twice after it takes over.
        """
        older = takewhile(lambda item: item[1][0] <= position, self._rows.items())
        if expired := [name for name, _ in older if name[0] in (Session, Remembered)]:
            for name in expired:
                self._forget(name)
            self._prune_ends()

    def _prune_ends(self) -> None:
        self._ends = [end for end in self._ends if end[2] in self._rows]
        heapq.heapify(self._ends)
        self._merged_ends = 0

    @property
    def _keeps_ids(self) -> bool:
        return self.notes.is_restoring or not self.notes.is_finished

    def has_expired(self, row: Remembered, now: float) -> bool:
        """Whether a request id no longer counts. A numbered call counts until it is merged."""
        if row.at == _EXPIRED_AT:
            return True
        return now >= self._end_of(row) and not self._keeps_ids and not receipts.call_of(row)

    def _end_of(self, row: Session | Remembered) -> float:
        if isinstance(row, Session):
            return row.at + SESSION_SECONDS
        if row.digest:
            return row.at + self._remember
        since = max(row.at, self._started, self.notes.opened)
        return max(row.at + self._remember, since + LATER_ID_SECONDS_MIN)

    def _expire_at(self, end: float, name: Name) -> None:
        self._count += 1
        heapq.heappush(self._ends, (end, self._count, name))

    # ------------------------------------------------------------ receipts

    def merge_full_streams(self) -> None:
        """Replaces the rows of numbered calls with bits, before they expire."""
        for stream in sorted(self.unmerged.full)[:MERGED_STREAMS_MAX]:
            self._merge(stream, self.unmerged.bits(stream, EXPIRED_MAX))

    def forget_numbered_calls(self) -> None:
        """Prepares an import: the calls that are open in its file must run, whatever ran here."""
        for row in [self._get(name) for name in self._rows if name[0] is Remembered]:
            if receipts.is_receipt(row):
                self.write(receipts.new_receipt(row.id))
            elif receipts.call_of(row):
                self.write(Remembered(row.key, row.id, _EXPIRED_AT, b"expired", Answer()))

    def _merge(self, stream: str, bits: list[int]) -> None:
        self.write(receipts.with_bits(stream, self.receipt(stream), bits))
        name = (Remembered, receipts.RECEIPT_KEY, stream)
        self._new[name] = self._new.pop(name)  # followers must get it after the rows it replaces

    def _index_id(self, row: Remembered) -> None:
        if not row.digest:
            self.unmerged.add(row)
        elif row.at == _EXPIRED_AT:
            self.unmerged.discard(row.key, row.id)
        elif receipts.is_receipt(row):
            for key, id in self.unmerged.pop_replaced_by(row, self.receipt(row.id)):
                self._merged_ends += self._remove((Remembered, key, id))
            if 2 * self._merged_ends > len(self._ends):
                self._prune_ends()

    # ------------------------------------------------------------ deferred calls

    @property
    def next_due(self) -> float:
        """The time of the call that `pop_due` returns; infinite if there is none."""
        return self._due[0][0] if self._due else float("inf")

    def pop_due(self, now: float) -> tuple[str, str]:
        """Returns the key and the id of the earliest call.

        It may be answered already, and it may come again after a sweep.
        """
        _, key, id = heapq.heappop(self._due)
        if (row := self.later(key, id)) is not None:
            self.due_calls.add(key, id, min(row.at, now), is_job=row.is_job)
        return key, id

    def _add_later(self, row: Later) -> None:
        self.laters += 1
        self.calls.add(row)
        _schedule(self._due, row)
        if self._sweep_upto:
            _schedule(self._swept_due, row)

    def _remove_later(self, name: Name) -> None:
        if (row := self._get(name)) is None:
            return
        self.laters -= self._remove(name)
        self.due_calls.remove(row.id)
        if (successor := self.calls.remove(row)) is not None:
            _schedule(self._due, self._get((Later, row.key, successor)))

    # ------------------------------------------------------------ trimming

    @property
    def needs_sweep(self) -> bool:
        """Whether a sweep is due or under way."""
        return bool(self._sweep_upto) or self._has_many_entries or self.needs_urgent_sweep

    @property
    def _has_many_entries(self) -> bool:
        limit = max(EARLY_ENTRIES_MIN, self.row_bytes // EARLY_BYTES_PER_ENTRY)
        return self.trims_early and self.position - self._mark_position >= limit

    @property
    def needs_urgent_sweep(self) -> bool:
        """Whether `sweep` has something to do even without a change."""
        is_long = self.log_bytes >= max(LOG_BYTES_MIN, LOG_FACTOR * self.row_bytes)
        must_go = self._mark.upto < max(self.notes.erased, self.damaged_before) <= self.position
        return is_long or must_go or (bool(self._sweep_upto) and self._is_sweep_urgent)

    def replace_entry(self, position: int) -> None:
        """Makes a damaged entry unnecessary, by writing all rows again from memory."""
        if position >= self.damaged_before:
            self.damaged_before = self.position + 1  # a log keeps the id of its last dropped entry
            self.write(self.notes)

    def sweep(self) -> None:
        """Writes some of the oldest rows again if the log is too long, and at last a mark."""
        self._is_sweep_urgent = self.needs_urgent_sweep
        if self._is_sweep_urgent:
            step_bytes = SWEEP_BYTES
        elif self.has_changes and self.needs_sweep:
            step_bytes = EARLY_SWEEP_BYTES
        else:
            return
        if not self._sweep_upto:
            self._sweep_upto, self._swept_due = self.position, []
            for name in self._new:
                self._sweep_later(name)
        limit = self.new_bytes + max(step_bytes, self.new_bytes)
        while self._rows:
            name, (position, data) = next(iter(self._rows.items()))
            if position > self._sweep_upto:
                break
            if self.new_bytes >= limit:
                return
            self._rows[name] = (self.position + 1, data)
            self._rows.move_to_end(name)
            self._add(name, data)
            self._sweep_later(name)
        self.write(Mark(self._sweep_upto))
        self._sweep_upto = 0
        self._due, self._swept_due = self._swept_due, []

    def _sweep_later(self, name: Name) -> None:
        """Notes a call for the new heap. So the timers of deleted keys leave the memory."""
        if name[0] is Later and (row := self._get(name)) is not None:
            _schedule(self._swept_due, row)

    def is_complete_after(self, first: int) -> bool:
        """Returns whether the entries after a position have all rows of those before."""
        return self._mark.upto >= first

    def needless_upto(self, commit: int) -> int:
        """Returns the position up to which the log can go, if it is committed up to `commit`."""
        return self._mark.upto if self._mark_position <= commit else 0
