"""Carries out the requests for a shard as a whole, on its table. Pure."""

from __future__ import annotations

from bisect import bisect_right
from typing import Any

import msgspec
from msgspec.structs import replace

from otp.client.calls.keys import KeyPage, ListKeys, ListStates, StatePage
from otp.durable import requests as q
from otp.durable.fit_record import FitRecord
from otp.durable.rows import Answered, Later, Remembered
from otp.durable.state import failed_calls, outcomes, receipts
from otp.durable.state.erase import erase
from otp.durable.state.snapshots import PAGE_BYTES, Snapshots
from otp.durable.state.table import Table
from otp.telemetry.durable_health import UNFINISHED_IMPORT

PAGE_KEYS = 1000
"""The keys in one reply."""
LISTED_MAX = 100
"""The overdue or failed calls in one reply."""
ARGUMENTS_CHARS_MAX = 1000
"""So much of a listed call's arguments is shown."""

decode_operation = msgspec.msgpack.Decoder(q.Operation).decode
_decode_call = msgspec.msgpack.Decoder(dict[str, Any]).decode
_NEEDS_ALL_ROWS = (ListKeys, ListStates, q.TakeSnapshot, q.EraseKeys, q.SettleFailed, q.ListTimers)


def carry_out(operation: q.TableOperation, table: Table, snapshots: Snapshots, now: float) -> Any:
    """Returns the reply to an operation, which may change the table. Raises ValueError."""
    if isinstance(operation, _NEEDS_ALL_ROWS) and not table.notes.is_finished:
        raise ValueError(UNFINISHED_IMPORT)
    match operation:
        case ListKeys(_, after):
            keys = table.sorted_keys.after(after, PAGE_KEYS)
            return KeyPage(keys, len(keys) < PAGE_KEYS)
        case ListStates(_, after, count):
            return _states(table, after, count)
        case q.ListOverdue() | q.ListFailed() | q.DropCall() | q.SettleFailed():
            return _on_calls(operation, table, now)
        case q.ListTimers(_, key):
            return pending_timers(table, key)
        case q.TakeSnapshot(_, pause, extra_seconds):
            return snapshots.take(now, pause=pause, extra_seconds=extra_seconds), snapshots.node
        case q.ReadSnapshot(_, id, start, only_calls):
            return snapshots.page(id, start, only_calls=only_calls)
        case q.EraseKeys(_, keys, dry_run):
            return erase(table, keys, dry_run=dry_run), table.notes.erased
        case q.AcceptClass(_, cls, overrides):
            fit = table.notes.fit.accepting(cls, overrides=overrides)
            return table.write(replace(table.notes, fit=fit))
        case _:
            _import(operation, table, now)
            return _import_state(table)


def _states(table: Table, after: str, count: int) -> StatePage:
    count = max(0, min(count, PAGE_KEYS))
    keys = table.sorted_keys.after(after, count)
    states: list[bytes] = []
    size = 0
    for key in keys:
        states.append(table.state(key) or b"")
        if (size := size + len(states[-1])) >= PAGE_BYTES:
            break
    return StatePage(keys[: len(states)], len(states) == len(keys) < count, states)


# ---------------------------------------------------------------- deferred calls


def _on_calls(
    operation: q.ListOverdue | q.ListFailed | q.DropCall | q.SettleFailed, table: Table, now: float
) -> Any:
    match operation:
        case q.ListOverdue():
            count = table.due_calls.count_overdue(now)
            return count, [described(table, *call) for call in table.due_calls.overdue(LISTED_MAX)]
        case q.ListFailed(_, after):
            ids = table.calls.failed
            start = bisect_right(ids, after, key=lambda one: one[:2]) if after else 0
            page = [described(table, one.key, one.id) for one in ids[start : start + LISTED_MAX]]
            return failed_calls.count_discarded(table), page
        case q.DropCall(_, id):
            if (key := table.due_calls.key_of(id) or table.key_of_call(id)) is None:
                return None
            dropped = described(table, key, id)
            outcomes.cancel(table, key, id, now)
            return dropped
        case q.SettleFailed(_, names, retry):
            found = (table.later(*name) for name in dict.fromkeys(names))
            calls = [call for call in found if call is not None and call.has_failed]
            size = 0
            for count, call in enumerate(calls, 1):
                if not retry:
                    table.write(Answered(call.key, call.id))
                    continue
                failed_calls.retry(table, call, now)
                if (size := size + len(call.body)) >= PAGE_BYTES:
                    return count
            return len(calls)


def described(table: Table, key: str, id: str, error: str = "") -> q.OverdueCall:
    """Returns a call of the table as people see it. `error` is that of its last attempt."""
    call = table.later(key, id)
    assert call is not None, "the table removes answered calls from its indexes"
    method, arguments = _method_and_arguments(call)
    due = call.failed_at if call.has_failed else call.at
    return q.OverdueCall(id, key, call.to, method, due, call.error or error, arguments)


def pending_timers(table: Table, key: str) -> list[q.PendingTimer]:
    """Returns the timers of a key that have neither run nor failed, the earliest first."""
    timers = []
    for id in table.calls.timers(key):
        if (call := table.later(key, id)) is not None and not call.has_failed:
            method, arguments = _method_and_arguments(call)
            timers.append(q.PendingTimer(id, call.name, method, call.at, arguments))
    return sorted(timers, key=lambda timer: timer.due)


def _method_and_arguments(call: Later) -> tuple[str, str]:
    try:
        fields = _decode_call(call.body)
    except ValueError, RecursionError:  # a request that is encoded as an array
        return "", ""
    method = str(fields.pop("type", ""))
    own = {name: value for name, value in fields.items() if not name.startswith("otp.")}
    try:
        text = msgspec.json.encode(own, enc_hook=lambda _: "...").decode()
    except TypeError, RecursionError:  # JSON has no such keys
        text = ""
    return method, text[:ARGUMENTS_CHARS_MAX]


# ---------------------------------------------------------------- imports


def _import_state(table: Table) -> q.ImportState:
    notes = table.notes
    is_empty = not (table.keys or table.laters)
    baseline = notes.fit.baseline_for_backup
    return q.ImportState(notes.file, notes.is_finished, is_empty, notes.is_restoring, baseline)


def _import(step: q.ImportStep, table: Table, now: float) -> None:
    state = _import_state(table)
    notes = table.notes
    match step:
        case q.BeginImport(_, file) if state.is_finished and state.is_empty:
            notes = replace(notes, fit=FitRecord(baseline=step.baseline))
            table.write(replace(notes, file=file, is_finished=False, is_restoring=False))
            table.forget_numbered_calls()
        case q.ImportRows(_, file, rows) if state.is_loading(file):
            for row in rows:
                if receipts.is_receipt(row):
                    table.write(receipts.union(row, table.receipt(row.id)))
                    continue
                # The sender of a deferred call may repeat it now, however old the file is.
                is_of_later = isinstance(row, Remembered) and not row.digest
                table.write(replace(row, at=now) if is_of_later else row)
        case q.EndImport(_, file, undo=True) if state.is_loading(file) and state.is_empty:
            table.write(replace(notes, file="", is_finished=True))
        case q.EndImport(_, file, False, is_restoring) if state.file == file:
            table.write(replace(notes, is_finished=True, is_restoring=is_restoring, opened=now))
