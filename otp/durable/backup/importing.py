"""Fills the empty shards of a running child from a file of `otp durable --export`.

First all shards leave service, then all get their rows, then each returns to service. Each shard
saves how far it is, with the hash of the file. So after any interruption, a shard either refuses
its calls or has all its rows, and the same import can run again.

An import can be held before its last step. Children that call each other are all filled in this
way, before the first one makes its open calls. A restore does that in one command.
"""

from __future__ import annotations

import gzip
import zlib
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from hashlib import sha256
from typing import Any, BinaryIO

from otp.client.calls.keys import CountShards
from otp.core.errors import OtpError, Undecodable
from otp.durable.backup.lines import COPY_AGAIN, LINE_BYTES_MAX, Counts, rows_in
from otp.durable.fit_record import Baseline
from otp.durable.missing.messages import AcceptData, CreateData, GetDataStatus, is_no_data, no_data
from otp.durable.requests import (
    BeginImport,
    EndImport,
    GetImport,
    ImportRows,
    ImportState,
)
from otp.durable.rows import UserRow, encode
from otp.durable.state.receipts import shards_of_row

BATCH_BYTES = 64 << 10
"""The rows for one shard are sent when they have this size."""
_GZIP_START = b"\x1f\x8b"
_START_EMPTY = "start the child with a new, empty `dir`"

Ask = Callable[[Any], Any]
"""Returns the reply of the front to a request. Raises OtpError."""


class Source:
    """A file for one child, which is read twice. `digest` is the hash of the last pass.

    A gzip file has the hash of its unpacked lines.
    """

    def __init__(self, file: BinaryIO, child: str, ask: Ask) -> None:
        self._file = file
        self.child = child
        self.ask = ask
        self.baseline: Baseline | None = None
        self.digest = ""
        self._is_packed = False

    def check(self) -> Counts:
        """Reads the whole file. Raises OtpError."""
        return Counts.of(Counter(map(type, self.rows())))

    def rows_again(self) -> Iterator[UserRow]:
        checked = self.digest
        yield from self.rows()
        if self.digest != checked:
            raise _Refused(f"{self._file.name} changed during the import; {_START_EMPTY}")

    def rows(self) -> Iterator[UserRow]:
        try:
            yield from rows_in(self._lines(), self.child)
        except ValueError as error:
            raise OtpError(f"{self._file.name}, {error}") from None
        except (EOFError, zlib.error, gzip.BadGzipFile) as error:
            if not self._is_packed:
                raise  # the archive around this file is damaged
            problem = "is truncated" if isinstance(error, EOFError) else f"is damaged ({error})"
            raise OtpError(f"{self._file.name}, the gzip file {problem}; {COPY_AGAIN}") from None

    def _lines(self) -> Iterator[bytes]:
        self._file.seek(0)
        self._is_packed = self._file.read(len(_GZIP_START)) == _GZIP_START
        self._file.seek(0)
        source = gzip.GzipFile(fileobj=self._file, mode="rb") if self._is_packed else self._file
        hash = sha256()
        for line in iter(partial(source.readline, LINE_BYTES_MAX + 1), b""):
            hash.update(line)
            yield line
        self.digest = hash.hexdigest()


def import_file(file: BinaryIO, child: str, ask: Ask, *, hold: bool = False) -> Counts:
    """Checks the whole file, and then imports it into the child at a path below the root.

    With `hold`, the shards stay out of service. Raises OtpError and OSError.
    """
    if not file.seekable():
        raise OtpError(
            f"{file.name} is a pipe, but an import has to read its input twice; save it as a file"
        )
    source = Source(file, child, ask)
    counts = source.check()
    with _asking_to_repeat("import"):
        states = _begin([source], source.digest)
        _load(source, source.digest, states)
        for (_, shard), state in states.items():
            if not (hold or state.is_finished):
                ask(EndImport(shard, source.digest))
    return counts


def restore_together(sources: Sequence[Source]) -> dict[str, Counts]:
    """Imports a file into each child. Each step ends for all before the next one begins."""
    counts = {source.child: source.check() for source in sources}
    # One hash for all, so that no child of another backup passes for one that is filled already.
    digest = sha256("".join(source.digest for source in sources).encode()).hexdigest()
    with _asking_to_repeat("restore"):
        states = _begin(sources, digest)
        for source in sources:
            _load(source, digest, states)
        for is_restoring in (True, False):
            for source, shard in states:
                source.ask(EndImport(shard, digest, is_restoring=is_restoring))
    return counts


class _Refused(Exception):
    """The import has failed in a way that a retry cannot fix."""


@contextmanager
def _asking_to_repeat(noun: str) -> Iterator[None]:
    try:
        yield
    except _Refused as error:
        raise OtpError(str(error)) from None
    except OtpError as error:
        raise OtpError(f"the {noun} is not finished ({error}); repeat this command") from error


_States = dict[tuple[Source, int], ImportState]
_NO_FOLDER = ImportState("", is_finished=True, is_empty=True)


def _state_of(source: Source, shard: int) -> ImportState:
    try:
        state: ImportState = source.ask(GetImport(shard))
    except Undecodable as error:
        if is_no_data(error):
            return _NO_FOLDER
        raise
    return state


def _accept(source: Source) -> None:
    """Ends the wait for missing data."""
    try:
        problem = source.ask(AcceptData())
    except OtpError as error:
        problem = error.problem if isinstance(error, Undecodable) else str(error)
    if problem:
        raise OtpError(problem)


def _refuse_overlay(source: Source) -> None:
    """An import accepts its folder, but whoever restores data hardly means to lose it."""
    if source.ask(GetDataStatus()).hold == "overlay":
        raise _Refused(no_data(source.child, "overlay"))


def _begin(sources: Sequence[Source], digest: str) -> _States:
    """Takes the shards out of service, except those that have finished. Returns all of them."""
    for source in sources:
        _refuse_overlay(source)

    states: _States = {
        (source, shard): _state_of(source, shard)
        for source in sources
        for shard in range(source.ask(CountShards()))
    }
    wanted = [at for at, state in states.items() if state.file != digest or not state.is_finished]
    if not (wanted or any(state.is_restoring for state in states.values())):
        text = "this file has already been imported in full, so nothing was changed"
        raise _Refused(f"{text}; to return to its data, {_START_EMPTY}")

    def obstacle(source: Source, shard: int) -> str:
        problem = _obstacle(states[source, shard], digest)
        return f"{source.child}: {problem}" if problem and len(sources) > 1 else problem

    problem = next(filter(None, (obstacle(*at) for at in wanted)), "")
    for source, shard in wanted:
        if not problem:
            if states[source, shard] is _NO_FOLDER:
                source.ask(CreateData())
            states[source, shard] = source.ask(BeginImport(shard, digest, source.baseline))
            problem = obstacle(source, shard)
    if not problem:
        # Not at the end: an import that is interrupted after its last step cannot be repeated.
        for source in sources:
            _accept(source)
        return states
    # No shard has got a row, since that follows only when all have begun.
    for source, shard in wanted:
        if states[source, shard].is_loading(digest):
            source.ask(EndImport(shard, digest, undo=True))
    raise _Refused(problem)


def _obstacle(state: ImportState, digest: str) -> str:
    if state.is_loading(digest):
        return ""
    if not state.is_finished:
        return f"the import of another file is not finished; repeat that one, or {_START_EMPTY}"
    return (
        "" if state.is_empty else f"the child is not empty, so nothing was imported; {_START_EMPTY}"
    )


def _load(source: Source, digest: str, states: _States) -> None:
    ask = source.ask
    shards = sum(one is source for one, _ in states)
    loading = [shard for shard in range(shards) if states[source, shard].is_loading(digest)]
    batches: dict[int, list[UserRow]] = {shard: [] for shard in loading}
    sizes = Counter[int]()

    def send(shard: int) -> None:
        if not ask(ImportRows(shard, digest, batches[shard])).is_loading(digest):
            raise OtpError("another command is already importing")
        batches[shard], sizes[shard] = [], 0

    for row in source.rows_again():
        for shard in batches.keys() & shards_of_row(row, shards):
            batches[shard].append(row)
            sizes[shard] += len(encode(row))
            if sizes[shard] >= BATCH_BYTES:
                send(shard)
    for shard in loading:
        send(shard)
