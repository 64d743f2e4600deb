"""Generates the log of a shard as it is after long use, shortly before it is trimmed.

Such a log has all keys, as the last sweep wrote them, and then an entry for each change. Real calls
would take too long, so a shard's own table makes the entries, and decides when a trim is due.
"""

from __future__ import annotations

import random
import time
import uuid
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

from benchmarks.durable.group import SHARDS
from benchmarks.sizes.account import NOTE
from benchmarks.sizes.kills import SHARD
from otp.copies.store import Store
from otp.durable.folder import log_key
from otp.durable.rows import Answer, Mark, Session, State, encode, shard_of
from otp.durable.state.table import EARLY_SWEEP_BYTES, SWEEP_BYTES, Table
from otp.replication.events import Save
from otp.replication.messages import batch, entry_after, events_of

CHANGES_LEFT: Final = 50
"""A log is so many changes short of its trim, which leaves room for the measurement's own."""
FRONT_ID: Final = "f" * 32


def new_keys(count: int) -> list[str]:
    """Returns UUIDs, which are the same in each run."""
    chance = random.Random(0)
    return [str(uuid.UUID(int=chance.getrandbits(128))) for _ in range(count)]


def keys_of_shard(keys: Sequence[str]) -> list[str]:
    """Returns those keys of a child that belong to SHARD."""
    return [key for key in keys if shard_of(key, SHARDS) == SHARD]


def state(balance: int) -> bytes:
    """Returns the saved fields of an account."""
    return encode({"balance": balance, "note": NOTE})


def log_folder(folder: Path) -> Path:
    """Returns the folder of SHARD within that of its child."""
    return folder / f"shard-{SHARD}"


def open_log(folder: Path) -> closing[Store]:
    """Opens the log of SHARD in the folder of a stopped child."""
    return closing(Store(log_folder(folder), key=log_key(SHARD, SHARDS), sync=True))


def generate(folders: Sequence[Path], keys: Sequence[str], *, trims_early: bool) -> int:
    """Fills all copies of SHARD, whose child has run once. Returns the number of single changes.

    `trims_early` chooses the rule of a single copy.
    """
    with ExitStack() as stack:
        stores = [stack.enter_context(open_log(folder)) for folder in folders]
        # Nodes stop one after the other, so the last ones may have had another writer.
        logs = [list(store.scan()) for store in stores]
        entries = max(logs, key=lambda log: (log[-1].epoch, len(log)))
        table = Table(0, remember=0, trims_early=trims_early)
        for entry in entries:
            table.fold(events_of(entry))
        swept, changes = _swept(table, keys), _changes(table, keys)
        for rows in swept + changes:
            entries.append(entry_after(entries[-1].id, entries[-1].epoch, batch(rows)))
        for store in stores:
            old = store.state()
            save = Save(
                expect=old.promised,
                cut=1,
                entries=tuple(entries),
                promised=max(old.promised, entries[-1].epoch),
                voter=old.voter,
                incarnation=old.incarnation,
                commit=entries[-1].position,
            )
            store.apply(save)
    return len(changes)


def _swept(table: Table, keys: Sequence[str]) -> list[list[bytes]]:
    """The entries of the last sweep. Each also has a change."""
    entries = []
    for key in keys:
        table.write(State(key, state(1)))
        if table.new_bytes >= (EARLY_SWEEP_BYTES if table.trims_early else SWEEP_BYTES):
            _change(table, keys[0])
            entries.append(table.next_entry())
    table.write(Mark(0))
    return [*entries, table.next_entry()]


def _changes(table: Table, keys: Sequence[str]) -> list[list[bytes]]:
    """The entries since then. An early sweep rests without changes, so they include most of it."""
    chance, entries = random.Random(0), []
    while not (table.needs_urgent_sweep or table.needless_upto(table.position)):
        _change(table, chance.choice(keys))
        table.sweep()
        entries.append(table.next_entry())
    return entries[:-CHANGES_LEFT]


def _change(table: Table, key: str) -> None:
    call = table.position
    table.write(State(key, state(2)))
    table.write(Session(FRONT_ID, time.time(), call, {call: Answer(encode(2))}))
