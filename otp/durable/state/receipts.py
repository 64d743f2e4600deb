"""Deduplicates deferred calls, with a compact, permanent record of those that have run. Pure.

No receiver can know that a call will never come again: its sender may be stopped for a year, or
restored from a backup. So it forgets none. To make that cheap, a sender numbers its calls to one
shard 0, 1, 2 and so on, in a *stream* with a random name. The receiver first saves each id as a
row of its own, and later merges those rows into one compressed bitmap per stream, the *receipt*.

A stream ends with the sender's process. A wiped or restored sender therefore never reuses an id.
A bitmap, unlike a high-water mark, is not held back by a call that is delayed or stuck.

Ids are strings, and receipts are `Remembered` rows.

Ids are merged 256 at a time, or after `remember`. A million calls take less than 1 KB, plus a few
bytes for each one that has failed or is still pending. Each new stream adds about 70 bytes.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from itertools import islice
from math import gcd
from typing import NamedTuple, TypeGuard

from otp.core.protocol.frames import Failure
from otp.durable.rows import NEVER, Answer, Remembered, UserRow, shard_of

RECEIPT_KEY = "otp.receipt"
_RECEIPT_DIGEST = b"receipt"
STREAM_CALLS_MAX = 1 << 20
"""Limits the size of a bitmap. A further call begins a new stream."""
UNMERGED_MAX = 256
"""The rows of one stream are merged when there are this many."""
RECOUNT_CALLS = 1024
"""After this many calls in a stream, the sender asks again how many shards its receiver has."""
NAME_BYTES = 12
"""The random part of a stream's name, which is 16 characters in Base64."""
RAISED_EARLIER = Answer(
    failure=Failure("refused", "it raised an exception more than `remember` ago, and saved nothing")
)

_STREAM = r"#[\w-]{16}([0-9a-f]{2})([0-9a-f]{2})"
_match_stream = re.compile(_STREAM).fullmatch
_match_id = re.compile(rf"({_STREAM})([0-9a-f]{{5}})([0-9a-f]{{6}})").fullmatch
_BITMAP_BYTES_MAX = 1 << 18
"""Two bits for each number that an id can have."""
_LENGTH_BYTES = 3


class CallId(NamedTuple):
    """The parts of a numbered id. `retries` counts the uses of `otp durable --retry`."""

    stream: str
    number: int
    retries: int = 0

    def __str__(self) -> str:
        return f"{self.stream}{self.number:05x}{self.retries:06x}"

    @property
    def returned_bit(self) -> int:
        """Is set once the call has returned, in any retry."""
        return 2 * self.number

    @property
    def raised_bit(self) -> int:
        """Is set if the call raised an exception before anybody retried it."""
        return 2 * self.number + 1


@lru_cache(maxsize=1)  # the steps of one call parse the same id
def parse_id(id: str) -> CallId | None:
    """Returns None for a random id: that of a timer, or in a row that an earlier version saved."""
    found = _match_id(id)
    return None if found is None else CallId(found[1], int(found[4], 16), int(found[5], 16))


def call_of(row: object) -> CallId | None:
    """Returns the id if this is the receiver's row of a numbered call."""
    return parse_id(row.id) if isinstance(row, Remembered) and not row.digest else None


# ---------------------------------------------------------------- the sender


class CallNumbers:
    """Gives ids to the calls of one sending process. `new_name` returns 16 random characters.

    `shards` has the number of shards of each receiving child, and `to_count` the children that
    should be asked for theirs. A wrong number only leaves gaps, which compress less well.
    """

    def __init__(self, new_name: Callable[[], str]) -> None:
        self.shards: dict[str, int] = {}
        self.to_count: set[str] = set()
        self._new_name = new_name
        self._next: dict[tuple[str, int, int], CallId] = {}

    def next_id(self, child: str, key: str) -> str:
        """Returns the id for a new call to a key."""
        shards = self.shards.get(child, 1)
        shard = shard_of(key, shards)
        id = self._next.get((child, shard, shards))
        if id is None or id.number >= STREAM_CALLS_MAX:
            id = CallId(f"#{self._new_name()}{shard:02x}{shards:02x}", 0)
        if id.number % RECOUNT_CALLS == 0:
            self.to_count.add(child)
        self._next[child, shard, shards] = CallId(id.stream, id.number + 1)
        return str(id)


# ---------------------------------------------------------------- receipts


def is_receipt(row: object) -> TypeGuard[Remembered]:
    """Whether a row is the bitmap of a stream. Its `id` is then the name of that stream."""
    return isinstance(row, Remembered) and row.digest == _RECEIPT_DIGEST


def new_receipt(stream: str, bitmap: bytes | bytearray = b"") -> Remembered:
    """The length comes first, so that the usual new call is recognised without decompressing."""
    body = len(bitmap).to_bytes(_LENGTH_BYTES) + zlib.compress(bitmap)
    return Remembered(RECEIPT_KEY, stream, NEVER, _RECEIPT_DIGEST, Answer(body))


def _length(receipt: Remembered) -> int:
    return int.from_bytes(receipt.answer.body[:_LENGTH_BYTES])


@lru_cache(maxsize=16)
def _bitmap(body: bytes) -> bytes:
    return zlib.decompressobj().decompress(body[_LENGTH_BYTES:], _BITMAP_BYTES_MAX)


def check_receipt(receipt: Remembered) -> None:
    """Raises ValueError for a receipt that was damaged in a file."""
    try:
        is_whole = len(_bitmap(receipt.answer.body)) == _length(receipt)
    except zlib.error:
        is_whole = False
    if not (is_whole and receipt.key == RECEIPT_KEY and _match_stream(receipt.id)):
        raise ValueError(f"the {RECEIPT_KEY} line is damaged; use the line of the original file")


def has_bit(receipt: Remembered, bit: int) -> bool:
    byte, shift = divmod(bit, 8)
    return byte < _length(receipt) and bool(_bitmap(receipt.answer.body)[byte] >> shift & 1)


def with_bits(stream: str, receipt: Remembered | None, bits: list[int]) -> Remembered:
    """Returns the receipt of a stream with more bits set."""
    before = b"" if receipt is None else _bitmap(receipt.answer.body)
    bitmap = bytearray(before.ljust(max(bits) // 8 + 1, b"\0"))
    for bit in bits:
        bitmap[bit // 8] |= 1 << bit % 8
    return new_receipt(stream, bitmap)


def union(receipt: Remembered, other: Remembered | None) -> Remembered:
    """Combines two receipts of one stream."""
    if other is None:
        return receipt
    length = max(_length(receipt), _length(other))
    return new_receipt(receipt.id, (_as_int(receipt) | _as_int(other)).to_bytes(length, "little"))


def _as_int(receipt: Remembered) -> int:
    return int.from_bytes(_bitmap(receipt.answer.body), "little")


def _added_bits(receipt: Remembered, before: Remembered) -> Iterator[int]:
    added = (_as_int(receipt) & ~_as_int(before)).to_bytes(_length(receipt), "little")
    for byte in re.finditer(rb"[^\0]", added):
        yield from (8 * byte.start() + shift for shift in range(8) if byte[0][0] >> shift & 1)


def with_receipts_combined(rows: Iterable[UserRow]) -> Iterator[UserRow]:
    """Yields the rows of all shards of a child, with one receipt per stream at the end."""
    receipts: dict[str, Remembered] = {}
    for row in rows:
        if not is_receipt(row):
            yield row
        elif _length(row):
            receipts[row.id] = union(row, receipts.get(row.id))
    yield from (receipts[stream] for stream in sorted(receipts))


def shards_of_row(row: UserRow, shards: int) -> Iterable[int]:
    """Returns where an imported row belongs. A receipt goes wherever its calls can now arrive."""
    if is_receipt(row) and (stream := _match_stream(row.id)):
        step = gcd(int(stream[2], 16), shards)
        return range(int(stream[1], 16) % step, shards, step)
    return [shard_of(row.key, shards)]


# ---------------------------------------------------------------- the receiver


class UnmergedCalls:
    """Indexes the numbered calls that have returned, and still have a row of their own.

    `full` has the streams that are worth merging.
    """

    def __init__(self) -> None:
        self.full: set[str] = set()
        self._rows: dict[str, dict[int, tuple[str, str]]] = {}  # key and id, by stream and bit

    def bits(self, stream: str, limit: int) -> list[int]:
        return [*islice(self._rows[stream], limit)]

    def __contains__(self, call: CallId) -> bool:
        return call.returned_bit in self._rows.get(call.stream, ())

    def add(self, row: Remembered) -> None:
        """Takes the row of any deferred call."""
        if row.answer.failure is None and (call := parse_id(row.id)) is not None:
            rows = self._rows.setdefault(call.stream, {})
            rows[call.returned_bit] = (row.key, row.id)
            if len(rows) >= UNMERGED_MAX:
                self.full.add(call.stream)

    def discard(self, key: str, id: str) -> None:
        call = parse_id(id)
        if call is not None and self._rows.get(call.stream, {}).get(call.returned_bit) == (key, id):
            self._pop(call.stream, call.returned_bit)

    def pop_replaced_by(
        self, receipt: Remembered, before: Remembered | None
    ) -> list[tuple[str, str]]:
        """Returns the key and id of each row that a new receipt makes unnecessary."""
        if (rows := self._rows.get(receipt.id)) is None:
            return []
        if before is None or len(rows) <= 2 * UNMERGED_MAX:
            bits = [bit for bit in rows if has_bit(receipt, bit)]
        else:  # the backlog of an upgrade is too long to be searched each time
            bits = [bit for bit in _added_bits(receipt, before) if bit in rows]
        return [self._pop(receipt.id, bit) for bit in bits]

    def _pop(self, stream: str, bit: int) -> tuple[str, str]:
        rows = self._rows[stream]
        name = rows.pop(bit)
        if len(rows) < UNMERGED_MAX:
            self.full.discard(stream)
        if not rows:
            del self._rows[stream]
        return name
