"""What people ask of a shard as a whole: its keys, its overdue calls, and an import. Pure.

The front queues such a request like a call with an empty key. So it finds the writer, is repeated
after a crash, and is answered only after a commit or a confirmed read.
"""

from __future__ import annotations

from typing import Any

import msgspec

from otp.client.keys import KeyPage, ListKeys
from otp.core.messages import Request
from otp.durable.rows import Answered, Import, Later, Remembered, State
from otp.durable.table import Table
from otp.telemetry.durable_health import UNFINISHED_IMPORT

PAGE_KEYS = 1000
"""The keys in one reply."""
LISTED_MAX = 100
"""The overdue calls that one shard lists."""


class OverdueCall(msgspec.Struct, frozen=True):
    """A call for later without an answer. `to` is empty for a timer, `error` if none is known."""

    id: str
    key: str
    to: str
    method: str
    due: float
    error: str


class ListOverdue(Request[tuple[int, list[OverdueCall]]], frozen=True, tag="otp.ListOverdue"):
    """Returns the number of overdue calls of a shard, and the first of them."""

    shard: int


class DropCall(Request[OverdueCall | None], frozen=True, tag="otp.DropCall"):
    """Removes a call for later that is due, and returns it. None: the shard has no such call."""

    shard: int
    id: str


class ImportState(msgspec.Struct, frozen=True):
    """The reply to each step of an import: the last `Import` of a shard, and its contents."""

    file: str
    is_finished: bool
    is_empty: bool

    def is_loading(self, file: str) -> bool:
        """Returns whether the shard takes the rows of this file."""
        return self.file == file and not self.is_finished


class GetImport(Request[ImportState], frozen=True, tag="otp.GetImport"):
    """Changes nothing."""

    shard: int


class BeginImport(Request[ImportState], frozen=True, tag="otp.BeginImport"):
    """Takes an empty shard out of service, unless another import has done so."""

    shard: int
    file: str


class ImportRows(Request[ImportState], frozen=True, tag="otp.ImportRows"):
    """Saves rows, if the shard is loading this file."""

    shard: int
    file: str
    rows: list[State | Remembered | Later]


class EndImport(Request[ImportState], frozen=True, tag="otp.EndImport"):
    """Puts a shard into service again. With `undo`, only an empty one, which forgets the file."""

    shard: int
    file: str
    undo: bool = False


_ImportStep = GetImport | BeginImport | ImportRows | EndImport
Operation = ListKeys | ListOverdue | DropCall | _ImportStep

decode_operation = msgspec.msgpack.Decoder(Operation).decode


class _Method(msgspec.Struct):
    type: Any = ""


_decode_method = msgspec.msgpack.Decoder(_Method).decode


def is_change(operation: Operation) -> bool:
    """Returns whether an operation may change rows, so that its answer must be saved."""
    return not isinstance(operation, ListKeys | ListOverdue | GetImport)


def carry_out(operation: Operation, table: Table, now: float) -> Any:
    """Returns the reply to an operation, which may change the table. Raises ValueError."""
    match operation:
        case ListKeys() if not table.last_import.is_finished:
            raise ValueError(UNFINISHED_IMPORT)
        case ListKeys(_, after):
            keys = table.sorted_keys.after(after, PAGE_KEYS)
            return KeyPage(keys, len(keys) < PAGE_KEYS)
        case ListOverdue():
            count = table.due_calls.count_overdue(now)
            return count, [_overdue(table, *call) for call in table.due_calls.overdue(LISTED_MAX)]
        case DropCall(_, id):
            if (key := table.due_calls.key_of(id)) is None:
                return None
            call = _overdue(table, key, id, "")
            table.write(Answered(key, id))
            return call
        case _:
            _import(operation, table, now)
            return _import_state(table)


def _overdue(table: Table, key: str, id: str, error: str) -> OverdueCall:
    later = table.later(key, id)
    assert later is not None, "the table removes answered calls from its index"
    try:
        method = str(_decode_method(later.body).type)
    except (ValueError, RecursionError):  # a request that is encoded as an array
        method = ""
    return OverdueCall(id, key, later.to, method, later.at, error)


def _import_state(table: Table) -> ImportState:
    last = table.last_import
    return ImportState(last.file, last.is_finished, not (table.keys or table.laters))


def _import(step: _ImportStep, table: Table, now: float) -> None:
    state = _import_state(table)
    match step:
        case BeginImport(_, file) if state.is_finished and state.is_empty:
            table.write(Import(file, is_finished=False))
        case ImportRows(_, file, rows) if state.is_loading(file):
            for row in rows:
                # The sender of a call for later may repeat it now, however old the file is.
                is_of_later = isinstance(row, Remembered) and not row.digest
                table.write(msgspec.structs.replace(row, at=now) if is_of_later else row)
        case EndImport(_, file, undo) if state.is_loading(file) and (state.is_empty or not undo):
            table.write(Import("" if undo else file, is_finished=True))
