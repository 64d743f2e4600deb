"""Reads and writes the file of `otp durable --backup`. Later versions must read this format.

It is a zip archive with `backup.json`, and an ordinary export `PATH.jsonl` for each child.
"""

from __future__ import annotations

import zlib
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial, reduce
from io import SEEK_END, BufferedReader, BufferedWriter
from itertools import count
from operator import or_
from typing import Any, BinaryIO, cast
from zipfile import ZIP_DEFLATED, ZIP_STORED, BadZipFile, ZipFile

import msgspec

from otp.core.errors import OtpError
from otp.core.tree import FRONT
from otp.durable.backup import live
from otp.durable.backup.earlier import contents_of, data_ids, keep_earlier
from otp.durable.backup.export import replacing
from otp.durable.backup.gaps import MISSING_DATA, Gap, absent, comment_for, gaps_in, incomplete_name
from otp.durable.backup.importing import Source, restore_together
from otp.durable.backup.lines import Counts, lines_of
from otp.durable.fit_record import Baseline
from otp.durable.requests import GetImport

FORMAT = 1
MANIFEST = "backup.json"
MANIFEST_BYTES_MAX = 1 << 20
UNPACKED_BYTES_MAX = 32 << 30
"""The size of all files in a backup. Shards keep their rows in memory, so real ones are smaller."""
_BUFFER_BYTES = 1 << 20
_END_RECORD_START = b"PK\x05\x06"
_END_RECORD_BYTES = 22
"""The last record of a zip file. Its last two bytes are the length of the comment that follows."""
_DAMAGE = (BadZipFile, zlib.error, EOFError, ValueError, RuntimeError, OSError)
_ANOTHER = "copy the whole file again, or use another backup"


class _Format(msgspec.Struct):
    """The part of the manifest that every format has."""

    otp_durable_backup: int


class _Manifest(_Format):
    time: datetime
    children: list[str]
    classes: dict[str, Baseline] = {}
    """The recorded fields by child, so that a renamed one is recognised after a restore."""


class Summary(msgspec.Struct):
    """The moment of a backup, its contents by child, and how long it has paused calls."""

    time: datetime
    children: dict[str, Counts]
    pause: float = 0.0
    left_out: dict[str, Counts] = {}
    """The children that a restore has skipped, since the node no longer has them."""
    lacks_data: bool = False
    kept: str | None = None
    """The new name of the earlier file: see `earlier`."""


class Saved(Summary):
    """The summary of a new backup, with the reasons to doubt that it is whole."""

    lacks_children: list[str] = []
    """The durable children of the declared tree or of the replaced file that it does not have."""
    unchecked: list[str] = []
    """The children that could not tell whether their data is missing."""
    missing_data: list[str] = []
    other_data: list[str] = []
    """The children that had another data folder when the replaced file was made."""
    file: str = ""
    """The name of the new file. It is another one than requested if there are `problems`."""
    problems: list[str] = []
    """Why the backup is incomplete."""


class _TreeChanged(Exception):
    """A durable child has appeared while the others were saved."""


def back_up(
    call: live.Call,
    children: Sequence[str],
    path: str,
    expected: Callable[[], Collection[str]] = tuple,
) -> Saved:
    """Saves the running `children`. Only a whole backup gets the name `path`. Raises OtpError.

    `expected` returns the durable children that the node has now, whether they run or not.
    """

    def absent_children() -> dict[str, Gap]:
        return {child: absent(child) for child in expected() if child not in children}

    def require_same_tree() -> None:
        """While a reload moves a child, that child is neither declared nor running."""
        for child in absent_children():
            text = f"{child} was added or moved during the backup; repeat this command"
            gaps[child] = Gap("absent", text)
        if gaps:
            raise _TreeChanged

    try:
        gaps = absent_children() | gaps_in(call, children)
        if not gaps:
            with suppress(_TreeChanged):
                return _write(call, children, path, {}, require_same_tree)

        rest = [one for one in children if one not in gaps or gaps[one].kind == "unchecked"]
        if not rest:
            raise OtpError("; ".join(gap.text for gap in gaps.values()))
        return _write(call, rest, incomplete_name(path), gaps, lambda: None)
    except OtpError as error:
        raise OtpError(f"no backup was made: {error}") from None


def _write(
    call: live.Call,
    children: Sequence[str],
    path: str,
    gaps: dict[str, Gap],
    last_check: Callable[[], None],
) -> Saved:
    """Replaces the file once a restore can read the new one. Raises OtpError."""
    attempts = count()

    def attempt() -> Saved:
        file.seek(0)
        file.truncate()
        with ZipFile(file, "w", ZIP_DEFLATED, compresslevel=1) as archive:
            archive.comment = comment_for(gaps)
            summary = _fill(archive, call, children, failures=next(attempts))
            ids = data_ids(call, children)
            for child, id in ids.items():
                archive.getinfo(f"{child}.jsonl").comment = id
        last_check()

        earlier = contents_of(path)
        other_data = earlier.with_other_data(ids)
        return Saved(
            summary.time,
            summary.children,
            summary.pause,
            lacks_data=_lacks_data(archive),
            lacks_children=sorted({*gaps, *earlier.children} - {*children}),
            unchecked=[child for child, gap in gaps.items() if gap.kind == "unchecked"],
            missing_data=[child for child, gap in gaps.items() if gap.kind == "missing_data"],
            other_data=other_data,
            kept=keep_earlier(path, children, has_other_data=bool(other_data)),
            file=path,
            problems=[gap.text for gap in gaps.values()],
        )

    def read_back(written: BinaryIO) -> None:
        try:
            with ZipFile(written) as archive:
                for child in _manifest(archive, path).children:
                    _source(archive, call, child).check()
        except (OtpError, *_DAMAGE) as error:
            text = f"a restore would refuse the new file ({error})"
            raise OtpError(f"{text}; check the disk of {path}, or use --export") from None

    try:
        with replacing(path, read_back) as file:
            return live.with_attempts(attempt)
    except OSError as error:
        text = f"cannot write {path}: {error.strerror}"
        raise OtpError(f"{text}; check that disk, or choose another") from None


def _fill(archive: ZipFile, call: live.Call, children: Sequence[str], *, failures: int) -> Summary:
    snapshots, pause = live.common_moment(call, live.answering_shards(call, children), failures)
    summary = Summary(datetime.now(UTC), {}, pause)
    manifest = _Manifest(FORMAT, summary.time, [*children], _classes(call, snapshots))
    archive.writestr(MANIFEST, msgspec.json.encode(manifest, order="deterministic"))
    for child in children:
        own = [(shard, id) for shard, id in snapshots.items() if shard.child == child]
        rows = (row for shard, id in own for row in live.rows_in_snapshot(call, shard, id))
        counted = Counter[type]()
        member = archive.open(f"{child}.jsonl", "w", force_zip64=True)
        with BufferedWriter(cast("Any", member), _BUFFER_BYTES) as buffered:
            buffered.writelines(lines_of(child, rows, counted))
        summary.children[child] = Counts.of(counted)
    if problem := _size_problem(archive):  # nobody should learn that only in a restore
        raise live.Hopeless(f"it {problem}; use --export instead")
    return summary


def _classes(call: live.Call, shards: Collection[live.ShardId]) -> dict[str, Baseline]:
    """Leaves out a child unless all its shards have a record."""
    found: dict[str, list[Any]] = {}
    for shard in shards:
        state = call(shard.front, GetImport(shard.number))
        found.setdefault(shard.child, []).append(state.baseline)
    return {child: reduce(or_, records) for child, records in found.items() if all(records)}


def _size_problem(archive: ZipFile) -> str:
    """`zipfile` never unpacks more than the sizes that the archive declares."""
    size = sum(member.file_size for member in archive.infolist())
    if size <= UNPACKED_BYTES_MAX:
        return ""
    return f"unpacks to {size:,} bytes, but the limit is {UNPACKED_BYTES_MAX >> 30} GiB"


def restore(
    call: live.Call, children: Sequence[str], path: str, without: Collection[str] = ()
) -> Summary:
    """Checks the whole backup, and then fills empty children. Raises OtpError and OSError.

    It skips a child that the node lacks, if that has no keys or calls, or is listed in `without`.
    """
    with open(path, "rb") as file, _reporting_damage(path), ZipFile(file) as archive:
        _check_comment(file, archive.comment)
        manifest = _manifest(archive, path)
        sources = []
        left_out = {}
        for child in manifest.children:
            source = _source(archive, call, child)
            if child in children:
                source.baseline = manifest.classes.get(child)
                sources.append(source)
            else:
                left_out[child] = source.check()
        _require_consent(left_out, without)
        if not sources:
            text = f"this node has none of the children in the backup ({', '.join(left_out)})"
            raise OtpError(f"{text}; choose another node or another backup")
        counts = restore_together(sources)
        return Summary(manifest.time, counts, left_out=left_out, lacks_data=_lacks_data(archive))


def _lacks_data(archive: ZipFile) -> bool:
    return archive.comment.startswith(MISSING_DATA.encode())


def _check_comment(file: BinaryIO, comment: bytes) -> None:
    """`zipfile` accepts a file that is cut off in its comment, where we warn of missing data."""
    file.seek(-len(comment) - _END_RECORD_BYTES, SEEK_END)
    record = file.read(_END_RECORD_BYTES)
    is_padded = not record.startswith(_END_RECORD_START)
    if not is_padded and int.from_bytes(record[-2:], "little") > len(comment):
        raise ValueError("its end is missing")


def _require_consent(left_out: dict[str, Counts], without: Collection[str]) -> None:
    """A child cannot be added to a finished restore, so a warning would come too late."""
    for child in without:
        if child not in left_out:
            raise OtpError(
                f"cannot leave out {child}; --without takes the children that the backup has, but "
                f"this node lacks: {', '.join(left_out) or 'none'}"
            )
    for child, counts in left_out.items():
        if (counts.states or counts.calls_for_later) and child not in without:
            raise OtpError(
                f"the backup has data of {child}, which is no durable child of this node "
                f"({counts}); add it to the tree, with an empty `dir`, or leave out its data with "
                f"--without {child}"
            )


def _source(archive: ZipFile, call: live.Call, child: str) -> Source:
    member = BufferedReader(cast("Any", archive.open(f"{child}.jsonl")), _BUFFER_BYTES)
    return Source(member, child, partial(call, f"{child}/{FRONT}"))


@contextmanager
def _reporting_damage(path: str) -> Iterator[None]:
    try:
        yield
    except OtpError:
        raise
    except _DAMAGE as error:
        text = f"{path} is truncated, damaged or not a backup ({error})"
        raise OtpError(f"{text}; {_ANOTHER}. The file of --export needs --import") from None


def _manifest(archive: ZipFile, path: str) -> _Manifest:
    if problem := _size_problem(archive):
        raise OtpError(f"{path} {problem}; if you trust it, unzip it and use --import")
    # The other methods unpack a whole block at once, however large that is.
    if any(one.compress_type not in (ZIP_STORED, ZIP_DEFLATED) for one in archive.infolist()):
        raise ValueError("it is not compressed with deflate")
    names = archive.namelist()
    if MANIFEST not in names:
        raise ValueError(f"it has no {MANIFEST}")
    with archive.open(MANIFEST) as file:
        text = file.read(MANIFEST_BYTES_MAX)
    if (number := msgspec.json.decode(text, type=_Format).otp_durable_backup) != FORMAT:
        problem = f"{path} has format {number}, but this version of otp reads {FORMAT}"
        raise OtpError(f"{problem}; use the version that wrote it, or a later one")
    manifest = msgspec.json.decode(text, type=_Manifest)
    if not 0 < len(set(manifest.children)) == len(manifest.children):
        raise ValueError(f"{MANIFEST} must list each child once")
    for child in manifest.children:
        if f"{child}.jsonl" not in names:
            raise ValueError(f"it has no {child}.jsonl")
    return manifest
