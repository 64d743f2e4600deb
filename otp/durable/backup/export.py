"""Reads the rows of a durable child from the folders of its stopped nodes, and changes no file."""

from __future__ import annotations

import fcntl
import os
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, NamedTuple

import msgspec

from otp.copies.copy_requests import COPY_FILE
from otp.copies.store import StoreBusy, StoreError
from otp.copies.store_files import DAMAGED_SUFFIX
from otp.copies.store_readers import StoppedStore
from otp.core.errors import OtpError
from otp.core.system import files
from otp.core.system.file_systems import needing
from otp.durable.backup.lines import rows_in
from otp.durable.folder import FORMAT, LAYOUT_FILE, LOCK_FILE, SINGLE_MESSAGES, Layout, log_key
from otp.durable.rows import Remembered, UserRow
from otp.durable.state.table import Table
from otp.replication.messages import EntryId, events_of, majority

_EXPORT_MESSAGES = msgspec.structs.replace(SINGLE_MESSAGES, damaged="this copy cannot be exported")

Warn = Callable[[str], object]


class _NoLog(OtpError):
    """No log of a shard is complete."""


class Export(NamedTuple):
    """The exported rows, and the path of the child that last opened their folders."""

    child: str
    rows: Iterator[UserRow]


def open_folders(folders: Sequence[str], warn: Warn, stack: ExitStack) -> Export:
    """Locks and checks folders, and returns their rows. The locks end with `stack`.

    It holds one shard in memory at a time. Raises OtpError and OSError, also while it iterates.
    """
    paths = list({os.path.realpath(folder): Path(folder) for folder in folders}.values())
    layouts = [_layout(path) for path in paths]
    layout = layouts[0]
    for path, other in zip(paths, layouts, strict=True):
        if path != paths[0] and (other.group != layout.group or layout.copies == 1):
            text = f"{paths[0]} and {path} belong to different durable children"
            raise OtpError(f"{text}; export one child at a time")
        _lock(path, stack)
    for number in range(layout.shards):
        if not _logs(paths, number) + _logs(paths, number, DAMAGED_SUFFIX):
            text = f"no folder has a log of shard {number}"
            raise OtpError(f"{text}; add the folder of a node that has shard-{number}")
    shards = (_shard_table(paths, n, layout, warn) for n in range(layout.shards))
    rows = (row for rows in map(Table.user_rows, shards) for row in rows)
    since = time.time() - max(one.remember or float("inf") for one in layouts)
    return Export(layout.child, (row for row in rows if not _has_expired(row, since)))


def _has_expired(row: UserRow, since: float) -> bool:
    """The id of a deferred call, which has no digest, stays: its sender may have been stopped."""
    return isinstance(row, Remembered) and bool(row.digest) and row.at < since


def _layout(folder: Path) -> Layout:
    try:
        text = (folder / LAYOUT_FILE).read_bytes()
        if (format := msgspec.json.decode(text, type=dict).get("format")) != FORMAT:
            problem = f"{folder} has format {format}, but this version of otp reads {FORMAT}"
            raise OtpError(f"{problem}; use the version that wrote it, or a later one")
        return msgspec.json.decode(text, type=Layout)
    except FileNotFoundError, NotADirectoryError:
        raise OtpError(
            f"{folder} has no {LAYOUT_FILE}; specify the `dir` of a durable child"
        ) from None
    except (msgspec.DecodeError, RecursionError) as error:
        raise OtpError(
            f"{folder / LAYOUT_FILE} is damaged ({error}); leave out this folder"
        ) from None


def _lock(folder: Path, stack: ExitStack) -> None:
    try:
        # Without the file, no process has the folder.
        with suppress(FileNotFoundError), needing("file locks", folder / LOCK_FILE):
            lock = stack.enter_context((folder / LOCK_FILE).open("rb"))
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        raise OtpError(
            f"{folder} is in use; stop its node or its child first, or use --backup"
        ) from None


def _shard_table(folders: list[Path], number: int, layout: Layout, warn: Warn) -> Table:
    """Uses the logs that nodes have moved aside only if no other one is complete."""
    logs = _logs(folders, number)
    quarantined = _logs(folders, number, DAMAGED_SUFFIX)
    try:
        return _best_table(logs, number, layout, warn)
    except _NoLog:
        if not quarantined:
            raise
    warn(f"shard {number} has only logs that were moved aside, so its last changes may be missing")
    return _best_table(quarantined, number, layout, warn)


def _logs(folders: list[Path], number: int, suffix: str = "") -> list[Path]:
    logs = (folder / f"shard-{number}{suffix}" for folder in folders)
    return [log for log in logs if (log / COPY_FILE).exists()]


def _best_table(logs: list[Path], number: int, layout: Layout, warn: Warn) -> Table:
    """Folds the log that a new writer would choose. Any majority has all answered changes in it."""
    problems: list[str] = []
    with ExitStack() as stack:
        stores = []
        for log in logs:
            try:
                store = StoppedStore(
                    log, key=log_key(number, layout.shards), error_messages=_EXPORT_MESSAGES
                )
                stores.append(stack.enter_context(closing(store)))
            except StoreBusy as error:
                raise OtpError(str(error)) from None
            except StoreError as error:
                problems.append(str(error))
        stores.sort(key=_rank)
        while stores:
            try:
                best = stores.pop()
                table = _table_of(best)
            except StoreError as error:
                problems.append(str(error))
                continue
            for other in stores:
                _refuse_fork(number, best, other)
            for problem in problems:
                warn(problem)
            if (usable := len(stores) + 1) < majority(layout.copies):
                text = (
                    f"shard {number} has only {usable} of its {layout.copies} copies "
                    "in these folders"
                )
                warn(f"{text}, so its last changes may be missing; add other folders if you can")
            if not table.notes.is_finished:
                raise OtpError(f"shard {number} is in the middle of an import; finish that first")
            return table
    remedy = "add the folder of another node, or use a backup"
    raise _NoLog(f"shard {number} has no complete log: {remedy} ({'. '.join(problems)})")


def _refuse_fork(number: int, best: StoppedStore, other: StoppedStore) -> None:
    """The best log has all that any copy has committed, unless an old folder has voted."""
    commit = other.state().commit
    ids = {_id_at(best, commit), _id_at(other, commit)} - {None}
    if commit > best.state().last.position or len(ids) > 1:
        raise OtpError(
            f"the logs of shard {number} have forked: {other.path} has confirmed changes that "
            f"{best.path} lacks, probably because an old folder was restored. Export each folder "
            "alone, compare the files, and import the one that you want"
        )


def _id_at(store: StoppedStore, position: int) -> EntryId | None:
    if position == (first := store.state().first).position:
        return first
    entry = store.if_intact(position)
    return None if entry is None else entry.id


def _rank(store: StoppedStore) -> tuple[bool, int, int]:
    """Copies that are being filled are tried first, so that none counts for the majority."""
    state = store.state()
    return not state.voter, state.last.epoch, state.last.position


def _table_of(store: StoppedStore) -> Table:
    """Folds all entries: the saved commit position may lag behind. Raises StoreError."""
    state = store.state()
    table = Table(state.first.position, remember=0.0)
    for entry in store.scan() if state.voter else ():
        try:
            table.fold(events_of(entry))
        except msgspec.DecodeError as error:
            problem = f"entry {entry.position} has an unknown row ({error})"
            raise StoreError(store.path, problem, "use a later version of otp") from None
    if not state.voter or not table.is_complete_after(state.first.position):
        raise StoreError(store.path, "it is not fully synchronised", _EXPORT_MESSAGES.damaged)
    return table


def write_file(path: str, child: str, lines: Iterable[bytes]) -> None:
    """Saves the export of a child, if an import can read it. Raises OtpError and OSError."""

    def read_back(file: BinaryIO) -> None:
        try:
            deque(rows_in(file, child), maxlen=0)
        except ValueError as error:
            raise OtpError(
                f"{path} was not written, since an import would refuse it ({error}); check that "
                "disk, or export without --output and correct that line"
            ) from None

    with replacing(path, read_back) as file:
        file.writelines(lines)


@contextmanager
def replacing(path: str, read_back: Callable[[BinaryIO], object]) -> Iterator[BinaryIO]:
    """Replaces a file as a whole, on the disk, unless `read_back` raises for the new one.

    Only its owner can read it. Raises OSError.
    """
    target = Path(os.path.realpath(path))
    if target.exists() and not target.is_file():
        raise OtpError(f"{path} is not a regular file; specify one")
    with ExitStack() as stack:
        try:
            file = stack.enter_context(files.replacing(target, exclusive=True, check=read_back))
        except OSError as error:
            raise OtpError(f"cannot write {path}: {error.strerror}") from None
        yield file
