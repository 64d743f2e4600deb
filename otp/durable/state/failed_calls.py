"""Keeps the deferred calls that have raised without `retry=True`. Pure.

A call gets a new id when it fails, and again when it is retried. Under the first id, followers
still list it as due, and its receiver answers every duplicate with the remembered exception.
"""

from __future__ import annotations

from contextlib import suppress
from hashlib import sha256

import msgspec
from msgspec.structs import replace

from otp.durable.rows import LATER_ID, NEVER, Answered, Later, encode, split_map
from otp.durable.state.indexes import ERROR_CHARS_MAX
from otp.durable.state.receipts import parse_id
from otp.durable.state.table import Table

FAILED_MAX = 10_000
FAILED_BYTES_MAX = 64 << 20
"""Beyond these limits, a shard discards its oldest failed calls. Refusing new calls instead would
stop programs that raise an exception to say no."""


def keep(table: Table, call: Later, error: str, now: float) -> None:
    """Replaces an open call with a failed one, in the same entry."""
    index = table.calls
    discarded = count_discarded(table)
    text = error[:ERROR_CHARS_MAX].encode(errors="replace").decode()
    table.write(Answered(call.key, call.id))
    table.write(
        replace(call, id=next_id(call), at=NEVER, is_undelayed=False, error=text, failed_at=now)
    )
    while len(index.failed) > FAILED_MAX or index.failed_bytes > FAILED_BYTES_MAX:
        table.write(Answered(index.failed[0].key, index.failed[0].id))
        discarded += 1
    if discarded != table.notes.discarded:
        table.write(replace(table.notes, discarded=discarded))


def count_discarded(table: Table) -> int:
    """Returns how many calls were discarded since the shard last had no failed call."""
    return table.notes.discarded if table.calls.failed else 0


def retry(table: Table, call: Later, now: float) -> None:
    """Replaces a failed call with one that is due at once."""
    id = next_id(call)
    body = call.body
    with suppress(ValueError, RecursionError):  # the request for a server may be an array
        if LATER_ID in (fields := split_map(body)):
            body = encode({**fields, LATER_ID: _retried(fields[LATER_ID]) or id})
    table.write(Answered(call.key, call.id))
    call = replace(call, error="", failed_at=0.0, failures=0)
    table.write(replace(call, id=id, at=now, body=body, is_undelayed=True))


def _retried(saved: msgspec.Raw) -> str:
    """A numbered call keeps its number, so a restored sender cannot make it succeed twice."""
    call = parse_id(str(msgspec.msgpack.decode(saved)))
    return "" if call is None else str(call._replace(retries=call.retries + 1))


def next_id(call: Later) -> str:
    """Returns the id of the row that replaces a call."""
    return sha256(call.id.encode()).hexdigest()[:32]
