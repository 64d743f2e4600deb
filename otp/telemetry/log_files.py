"""Log files, with log rotation: write, read the last lines, follow.

The output of `pool/w1` is written to `pool@w1.log`. At `max_bytes` the file is rotated: it becomes
`pool@w1.log.1`, the one before it `.2`, and so on. At most `files` of them are kept. Each line is a
JSON object (`log_format.LogLine`), or with the format "text" its time, stream and text. With the
format "raw" a file has only what the program has written.

A child may have a file of its own, anywhere (`logs: {file: ..}`). Then the log folder has a link to
it, a small file with its path, by which `otp logs` finds the lines. A raw file always has a link,
since its lines do not say whose they are.
"""

from __future__ import annotations

import contextlib
import errno
import math
import os
import re
import stat
import struct
import time
from collections import OrderedDict
from collections.abc import Callable, Generator, Iterable, Iterator
from itertools import takewhile
from typing import BinaryIO, NamedTuple, cast, get_args

import msgspec

from otp.core import phrases
from otp.core.node_files.log_names import (
    HEADER,
    LINE_BYTES_MAX,
    LINK,
    SUFFIX,
    LogLink,
    file_name,
    files_of_nodes,
    link_name,
    path_in,
    read_link,
    remove_log,
    rotated_files,
    rotated_names,
)
from otp.core.system import safe_paths
from otp.core.system.safe_paths import ROOT, UnsafePath, open_regular
from otp.core.tree import LOG_FILES, LogFile, LogFormat
from otp.telemetry.log_format import LogLine, decode, may_be_log_line, raw_line, time_in

OPEN_MAX = 256
"""Files that are open at a time. Beyond it, the one with the oldest write is closed."""
PATHS_MAX = 1_000
"""Paths with log files, since a pool of jobs has an endless number of paths. Beyond it, the files
with the oldest write are removed."""
CHECK_SECONDS = 1.0
"""How often a writer checks whether its file was moved or removed by another program."""


ACL = "system.posix_acl_access"
"""The attribute of a file with its list of further users."""


def _open_for_append(folder: int, path: str, mode: int, reader: int = ROOT) -> int:
    """Opens or creates the log file `path` in its open folder. Raises OSError.

    Another user may have put a link there, to some other file. A new file has this `mode`, whatever
    the umask of the node is. The user `reader` can read it, too.
    """
    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK
    name = os.path.basename(path)
    try:
        try:
            fd = os.open(name, flags | os.O_EXCL, mode, dir_fd=folder)
            os.fchmod(fd, mode)
            if reader != ROOT:
                _allow_reader(fd, reader)
        except FileExistsError:
            fd = os.open(name, flags, mode, dir_fd=folder)
    except OSError as error:
        error.filename = path
        raise
    status = os.fstat(fd)
    if stat.S_ISREG(status.st_mode) and status.st_uid == os.geteuid() and status.st_nlink == 1:
        return fd
    os.close(fd)
    raise OSError(errno.EPERM, "it is a link or belongs to another user", path)


def _allow_reader(fd: int, user: int) -> None:
    """Lets one more user read a file that only its owner can read: see acl(5).

    The group of that user would not do. Other users can be in it.
    """
    owner, other, group, mask, rest, nobody = 0x01, 0x02, 0x04, 0x10, 0x20, 0xFFFFFFFF
    entries = (owner, 6, nobody), (other, 4, user), (group, 0, nobody), (mask, 4, nobody)
    acl = struct.pack("<I", 2) + b"".join(
        struct.pack("<HHI", *entry) for entry in (*entries, (rest, 0, nobody))
    )
    with contextlib.suppress(OSError):  # not every file system has such lists
        os.setxattr(fd, ACL, acl)


@contextlib.contextmanager
def made_folder(path: str, mode: int, user: int = ROOT, *, reader: int = ROOT) -> Iterator[int]:
    """Opens a folder for log files with this `mode` until the end of the block. Raises OSError.

    It may belong to the `user` of the child, whoever has made the links that lead there. If the
    files have a `reader`, all users can open files in a new folder, but not list them.

    It is made if it is missing, and readers of the files can open it. Its parent must exist, or
    else a run directory that was removed would come back.
    """
    try:
        fd = safe_paths.open_folder(path, user)
    except FileNotFoundError:
        above, name = os.path.split(path)
        try:
            with safe_paths.folder(above, user) as parent, contextlib.suppress(FileExistsError):
                os.mkdir(name, 0o700, dir_fd=parent)
                _allow_readers(parent, name, mode | (0 if reader == ROOT else 0o011))
        except OSError as error:
            error.filename = path
            raise
        fd = safe_paths.open_folder(path, user)
    try:
        yield fd
    finally:
        os.close(fd)


def _allow_readers(parent: int, name: str, mode: int) -> None:
    """Lets the readers of files with this `mode` open a new folder."""
    fd = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
    try:
        readers = mode & 0o044
        if not os.listdir(fd):  # else another user has put one of its other folders there
            os.fchmod(fd, 0o700 | readers | readers >> 2 | mode & 0o011)
    finally:
        os.close(fd)


class _Place(NamedTuple):
    """The log file of a path, "" for none, and when it is rotated.

    `own` means that its spec names it: it may be shared, so each line has its path.
    """

    file: str
    max_bytes: int
    files: int
    own: bool
    format: LogFormat
    mode: int
    user: int
    has_mode: bool = False
    """Whether the spec of the child names the mode."""

    @property
    def reader(self) -> int:
        """Without a `mode`, the child's user may read its file. ROOT: no other than the node."""
        is_own = self.has_mode or self.mode & 0o077 or self.user == os.geteuid()
        return ROOT if is_own else self.user

    @property
    def linked(self) -> bool:
        """Whether readers need a link to find the file, or to know whose lines it has."""
        return self.own or self.format == "raw"


class _OpenFile:
    """A log file that is open for appending."""

    def __init__(self, place: _Place, folder: int, reader: int) -> None:
        self.path, self.max_bytes, self.files = place.file, place.max_bytes, place.files
        self.raw, self.user = place.format == "raw", place.user
        self.fd = _open_for_append(folder, self.path, place.mode, reader)
        self.size = os.fstat(self.fd).st_size
        self.header_bytes = -1  # the size of a new file without lines
        self.last_line_incomplete = False
        self.checked_at = 0.0

    def is_in_place(self) -> bool:
        """Returns whether the file still has its name."""
        try:
            return os.path.samestat(os.stat(self.path), os.fstat(self.fd))
        except OSError:
            return False

    def write(self, data: bytes) -> None:
        """Writes complete lines. If the disk gets full, the file keeps those that fit."""
        data, written = b"\n" + data if self.last_line_incomplete else data, 0
        try:
            while written < len(data):
                written += os.write(self.fd, data[written:])
        finally:
            rest = written - data.rfind(b"\n", 0, written) - 1
            if rest and self._cut(rest):
                written, rest = written - rest, 0
            if written:
                self.last_line_incomplete = rest > 0
            self.size += written

    def _cut(self, count: int) -> bool:
        """Removes so many bytes that were written last. False if that is not possible."""
        try:
            end = os.lseek(self.fd, 0, os.SEEK_CUR)
            if os.fstat(self.fd).st_size != end:
                return False  # another program has written to it
            os.ftruncate(self.fd, end - count)
        except OSError:
            return False
        return True


class LogFiles:
    """Writes and rotates log files. All methods may raise OSError.

    Without a `folder`, only children with a file of their own have one.
    """

    def __init__(
        self,
        folder: str,
        *,
        max_bytes: int,
        files: int,
        format: LogFormat = "json",
        mode: int = 0o600,
    ) -> None:
        self._folder, self._max_bytes, self._files = folder, max_bytes, files
        self._format, self._mode = format, mode
        self._open: OrderedDict[str, _OpenFile] = OrderedDict()
        self._places: dict[str, _Place] = {}
        self._readers: dict[str, dict[str, int]] = {}  # of each file, by the paths of its children
        self._names: dict[str, None] | None = None

    # ------------------------------------------------------------ which file

    def planned(self, path: str, spec: LogFile | None, user: int) -> _Place:
        """Returns what `place` will set. It needs no disk, so any thread may call it."""
        spec = spec or LogFile()
        files = self._files if spec.files < 0 else spec.files
        if spec.file and spec.files < 0:
            files = files or LOG_FILES  # the node keeps no files, but this child names one
        file = (spec.file or self._usual_file(path)) if files else ""
        max_bytes = spec.max_bytes or self._max_bytes
        format = spec.format or self._format
        mode = self._mode if spec.mode < 0 else spec.mode
        return _Place(file, max_bytes, files, bool(spec.file), format, mode, user, spec.mode >= 0)

    def folder_of(self, path: str) -> str:
        """Returns the folder that the lines of a path go to. It needs no disk either."""
        place = self._places.get(path)
        return os.path.dirname(place.file) if place and place.own else self._folder

    def place(self, path: str, spec: LogFile | None, user: int = ROOT) -> LogFormat | None:
        """Sets the log file of a child that starts. Returns its format, or None without a file.

        The settings stay until `forget`. `user` is the id of the child's user. Its folders may have
        the file, whoever has made the links that lead there.
        """
        place = self.planned(path, spec, user)
        file = place.file
        self._set_place(path, place)
        if self._folder and file and not place.own:
            self._separate_formats(path, place)
        if file and place.linked:
            self._link(path, place)
        elif self._folder:
            with contextlib.suppress(OSError):  # there is no link, or no folder
                safe_paths.remove_file(os.path.join(self._folder, link_name(path)))
        return place.format if file else None

    def _set_place(self, path: str, place: _Place | None) -> None:
        """Notes the log file of a child, and who may read it. None: it has none any more."""
        if (old := self._places.pop(path, None)) is not None:
            readers = self._readers[old.file]
            del readers[path]
            if not readers:
                del self._readers[old.file]
        if place is not None:
            self._places[path] = place
            readers = self._readers.setdefault(place.file, {})
            if place.own and {*readers.values()} - {place.reader}:
                self._hide(place)
            readers[path] = place.reader

    def _hide(self, place: _Place) -> None:
        """Takes a file back from its reader: another user writes to it from now on."""
        self._close(place.file)
        if not os.path.exists(place.file):
            return
        above = os.path.dirname(place.file)
        with contextlib.suppress(OSError), safe_paths.folder(above, place.user) as folder:
            fd = _open_for_append(folder, place.file, place.mode)
            try:
                os.removexattr(fd, ACL)  # fails if it has no reader
                os.fchmod(fd, place.mode)
            finally:
                os.close(fd)

    def _separate_formats(self, path: str, place: _Place) -> None:
        """Rotates a file of the log folder if a raw one follows another format, or precedes it."""
        link = read_link(self._folder, link_name(path))
        was_raw = link is not None and link.file == place.file and link.format == "raw"
        if was_raw != (place.format == "raw") and os.path.exists(place.file):
            self._close(place.file)
            with contextlib.suppress(OSError):  # the next write reports it
                _rename_rotated(place.file, place.files, place.user)

    def forget(self, path: str) -> None:
        """Forgets the settings of a child that has exited."""
        self._set_place(path, None)

    def place_of(self, path: str) -> _Place:
        """Returns the log file of a path.

        After a restart of the logger, a link leads to the file of a child that has exited before.
        """
        place = self._places.get(path)
        if place is None:
            link = read_link(self._folder, link_name(path)) if self._folder else None
            usual = self._usual_file(path)
            file = link.file if link else usual
            format = self._format
            if link and link.format in get_args(LogFormat):
                format = cast(LogFormat, link.format)
            own, user = file != usual, link.user if link else ROOT
            place = _Place(file, self._max_bytes, self._files, own, format, self._mode, user)
        return place

    def _usual_file(self, path: str) -> str:
        return os.path.join(self._folder, file_name(path)) if self._folder else ""

    # ------------------------------------------------------------ write

    def append(self, path: str, data: bytes, now: float) -> None:
        """Writes complete lines of a path, if it has a file. `now` is in monotonic seconds.

        Only a file with a single line can become larger than `max_bytes`.
        """
        place = self.place_of(path)
        if not place.file:
            return
        file, start = self._file(path, place, now), 0
        while (room := file.max_bytes - file.size) < len(data) - start:
            end = data.rfind(b"\n", start, start + max(0, room)) + 1
            if not end and file.size == file.header_bytes:
                end = data.find(b"\n", start) + 1
            if end:
                self._write(path, file, data[start:end])
                start = end
            if start == len(data):
                return
            in_place = file.is_in_place()
            self._close(place.file)
            if in_place:
                _rename_rotated(file.path, file.files, file.user)
            file = self._open_file(path, place, now)
        self._write(path, file, data[start:])

    def _write(self, path: str, file: _OpenFile, lines: bytes) -> None:
        if not file.size and not file.raw and lines.find(b"\n") >= LINE_BYTES_MAX:
            # Names the path where `log_names.path_in` looks for it. Readers of lines skip this one.
            file.write(msgspec.json.encode({"path": path}) + b"\n")
        if lines:
            file.write(lines)

    def close(self, path: str) -> None:
        """Closes the file of a path, until the next write."""
        self._close(self.place_of(path).file)

    def _close(self, name: str) -> None:
        file = self._open.pop(name, None)
        if file is not None:
            os.close(file.fd)

    def _file(self, path: str, place: _Place, now: float) -> _OpenFile:
        file = self._open.get(place.file)
        if file is not None and now - file.checked_at > CHECK_SECONDS:
            file.checked_at = now
            if place.linked:
                self._link(path, place)  # again, if somebody has deleted the log folder
            if not file.is_in_place():
                self._close(place.file)
                file = None
        if file is None:
            return self._open_file(path, place, now)
        self._open.move_to_end(place.file)
        return file

    def _open_file(self, path: str, place: _Place, now: float) -> _OpenFile:
        mode = place.mode if place.own else self._mode
        readers = {*self._readers.get(place.file, {}).values()}
        reader = place.reader if readers == {place.reader} else ROOT  # else others write to it, too
        own_reader = reader if place.own else ROOT
        above = os.path.dirname(place.file)
        with made_folder(above, mode, place.user, reader=own_reader) as folder:
            if place.linked:
                self._link(path, place)
            else:
                self._limit_paths(file_name(path))
            file = self._open[place.file] = _OpenFile(place, folder, reader)
        file.checked_at = now
        if not file.size:
            if place.format == "text" and not place.own:
                file.write(f"{HEADER}{path}\n".encode())
            file.header_bytes = file.size
        if len(self._open) > OPEN_MAX:
            self._close(next(iter(self._open)))
        return file

    def _link(self, path: str, place: _Place) -> None:
        """Notes in the log folder where the lines of a path are, for `otp logs`."""
        if not self._folder:
            return
        name = link_name(path)
        # An error is ignored: the lines matter more.
        with contextlib.suppress(OSError), made_folder(self._folder, self._mode) as folder:
            self._limit_paths(name)
            old = read_link(self._folder, name)
            new = path, place.file, place.format, place.user
            if old and (old.path, old.file, old.format, old.user) == new:
                return
            start = os.path.getsize(place.file) if os.path.exists(place.file) else 0
            file = place.file if place.own else file_name(path)
            fd = _open_for_append(folder, os.path.join(self._folder, name), self._mode & 0o755)
            with open(fd, "wb") as stream:
                stream.truncate(0)
                link = LogLink(path, file, place.format, start, place.user)
                stream.write(msgspec.json.encode(link))

    def _limit_paths(self, name: str) -> None:
        """Notes a write to a log file, and removes the oldest files if there are too many paths."""
        if self._names is None:
            self._names = dict.fromkeys(files_of_nodes(self._folder))
        self._names.pop(name, None)
        self._names[name] = None
        while len(self._names) > PATHS_MAX:
            oldest = next(iter(self._names))
            del self._names[oldest]
            remove_log(self._folder, oldest)


def _rename_rotated(file: str, count: int, user: int) -> None:
    """Gives a file and its rotated files their next numbers. With a new file, `count` are left."""
    path, name = os.path.split(file)
    with safe_paths.folder(path, user) as folder:
        files = rotated_names(safe_paths.names_in(folder), name)
        too_many = max(0, len(files) - count + 1)
        for old in files[:too_many]:
            os.unlink(old, dir_fd=folder)
        kept = files[too_many:]
        for number, old in zip(range(len(kept), 0, -1), kept, strict=True):
            os.rename(old, f"{name}.{number}", src_dir_fd=folder, dst_dir_fd=folder)


# ---------------------------------------------------------------- reading

READ_BYTES = 1024 * 1024
"""Size of one read when new lines are followed."""
BLOCK_BYTES = 64 * 1024
"""Size of one read from the end of a file. This part is searched for the last error of a child."""
UNTIMED_MAX = 1_000
"""Lines in a row without a time that are shown of a raw file, if only new lines are wanted. It may
have any size, and nobody knows when they were written."""
_ENDS = re.compile(f"{phrases.EXITED}|{phrases.DID_NOT_START}").match
"""How the reports begin that a child has ended (`reports.report_text`)."""


class Source(NamedTuple):
    """A log file. With a `path`, only the lines of this path count, since children may share it.

    In a `raw` file, all lines of programs count. `start` is its size when it became the log file.
    `user` is that of the child, whose folders count for root.
    """

    folder: str
    name: str
    path: str = ""
    raw: bool = False
    start: int = 0
    user: int = ROOT

    @property
    def file(self) -> str:
        return os.path.join(self.folder, self.name)

    def open(self, file: str) -> BinaryIO:
        """Opens the log file, or a rotated one, to read. Raises OSError."""
        return open(open_regular(file, also=self.user), "rb")

    def is_same(self, other: Source) -> bool:
        """Returns whether both are the same, also if the link was deleted and made again."""
        return self._replace(start=0) == other._replace(start=0)

    def decode(self, lines: list[bytes], path: str, at: float) -> list[LogLine]:
        """Decodes the lines that count. `at` is the time of raw ones, `path` that of the file."""
        if self.raw:
            return [raw_line(line, at, self.path) for line in lines if not node_line(line, path)]
        decoded = _decode_lines(lines, path)
        return [line for line in decoded if line.path == self.path] if self.path else decoded


def _source(folder: str, name: str) -> Source:
    """Returns where the lines are that a file in the log folder has, or links to."""
    link = read_link(folder, name) if name.endswith(LINK) else None
    if link is None:
        return Source(folder, name)
    folder, name = os.path.split(link.file)
    return Source(folder, name, link.path, link.format == "raw", link.start, link.user)


def _merged(sources: Iterable[Source]) -> list[Source]:
    """Merges raw files that several children share, since nobody knows who wrote which line.

    The lines have the path that is above all of these children.
    """
    merged: dict[tuple[object, ...], Source] = {}
    for source in sources:
        key = source[:2] if source.raw else source
        other = merged.get(key, source)
        is_shared = other.path != source.path
        path = os.path.commonpath([source.path, other.path]) if is_shared else source.path
        merged[key] = source._replace(path=path)
    return list(merged.values())


def sources_of(folder: str, names: Iterable[str]) -> list[Source]:
    """Returns where the lines of these files and links are, with a shared raw file only once."""
    return _merged(_source(folder, name) for name in names)


def _names_in(folder: str) -> list[str]:
    """Returns the names of log files and links, without a file that such a link leads to."""
    names = sorted(os.listdir(folder))
    links = [name for name in names if name.endswith(LINK)]
    linked = {_source(folder, name).file for name in links}
    files = [name for name in names if name.endswith(SUFFIX)]
    return [name for name in files if os.path.join(folder, name) not in linked] + links


def find_logs(folder: str) -> dict[str, str]:
    """Returns each path that has log lines or a raw file, with the name of its file or link."""
    files = {}
    for name in _names_in(folder):
        if (path := _last_path(_source(folder, name))) is not None:
            files[path] = name
    return files


def _last_path(source: Source) -> str | None:
    """Returns the path of the last line of a log, or that of its raw file."""
    # The newest file nearly always tells. Finding the rotated ones takes a listing of the folder,
    # which logs cannot share: it would lack the files that are rotated meanwhile.
    with contextlib.suppress(OSError):  # `_read_backwards` decides which errors count
        if line := next(_read_files_backwards(source, [source.file], UNTIMED_MAX), None):
            return line.path
        if source.raw and os.path.exists(source.file):
            return source.path

    if line := next(_read_backwards(source), None):
        return line.path
    return source.path if source.raw and os.path.exists(source.file) else None


def latest_logs(folder: str, path: str, count: int) -> list[str]:
    """Returns the files of a path and of all below it, as in `otp ps`; those with the last writes.

    It looks at names only, since a supervisor may have many children with large files.
    """
    own = file_name(path), link_name(path)
    below = f"{own[0].removesuffix(SUFFIX)}@"
    found = []
    for name in _names_in(folder):
        if name in own or name.startswith(below):
            with contextlib.suppress(OSError):  # it is being rotated, or its own folder is gone
                found.append((os.stat(_source(folder, name).file).st_mtime, name))
    return [name for _, name in sorted(found, reverse=True)[:count]]


def is_raw(folder: str, name: str) -> bool:
    """Returns whether a log file lacks streams and exact times. `name` is from `latest_logs`."""
    return _source(folder, name).raw


def path_of(source: Source, file: str) -> str:
    """Returns the path of a log file: from its first line, or from its name if that was removed."""
    with source.open(file) as stream:
        path = path_in(stream.readline(LINE_BYTES_MAX))
    name = os.path.basename(file)
    return path or name.partition(SUFFIX)[0].replace("@", "/")


def last_lines(
    folder: str,
    names: list[str],
    count: int,
    since: float = 0.0,
    stream: str | None = None,
    until: float = math.inf,
) -> list[LogLine]:
    """Returns the last lines of several log files, sorted by time; from `since` to `until`.

    With a `stream`, only its lines count.
    """
    lines: list[LogLine] = []
    for source in sources_of(folder, names):
        untimed_max = UNTIMED_MAX if since else count
        newest = takewhile(lambda line: line.at >= since, _read_backwards(source, untimed_max))
        wanted = (line for line in newest if stream in (None, line.stream) and line.at <= until)
        lines += reversed([line for _, line in zip(range(count), wanted, strict=False)])
    lines.sort(key=lambda line: line.at)  # stable, so lines with the same time keep their order
    return lines[-count:] if count else []


def last_error(folder: str, path: str) -> str:
    """Returns the last line that a child wrote to stderr before its last exit, or to stdout.

    It reads only the end of the newest file, since a dashboard asks again and again.
    """
    source = _source(folder, link_name(path))
    if not source.path:
        source = Source(folder, file_name(path))
    try:
        with source.open(source.file) as stream:
            stream.seek(max(0, os.fstat(stream.fileno()).st_size - BLOCK_BYTES))
            lines = source.decode(stream.read(BLOCK_BYTES).split(b"\n"), path, 0.0)
    except OSError:
        return ""
    lines = [line for line in lines if line.path == path]
    # The run that ended last counts, or without an exit all lines.
    exits = [n for n, line in enumerate(lines) if line.stream == "report" and _ENDS(line.line)]
    start, end = [-1, *exits][-2:] if exits else (-1, len(lines))
    for wanted in ("stderr", "stdout"):
        for line in reversed(lines[start + 1 : end]):
            if line.stream == wanted and line.line.strip():
                return line.line
    return ""


def _read_backwards(source: Source, untimed_max: int = UNTIMED_MAX) -> Iterator[LogLine]:
    """Yields the lines of a log file and its rotated files, the newest first.

    It stops after `untimed_max` lines in a row that contain no time, if the file is raw.
    """
    try:
        files = rotated_files(source.folder, source.name)
    except OSError:
        if source.path:
            return  # somebody has deleted or replaced the folder of a child's own file
        raise
    yield from _read_files_backwards(source, files, untimed_max)


def _read_files_backwards(source: Source, files: list[str], untimed_max: int) -> Iterator[LogLine]:
    for file in reversed(files):
        try:
            with source.open(file) as stream:
                if source.raw:
                    if (yield from _read_raw_backwards(stream, source.path, untimed_max)):
                        continue
                    return
                path = path_of(source, file)
                for lines in _blocks_backwards(stream):
                    # Decodes the last line alone, since `find_logs` needs no other.
                    yield from source.decode(lines[-1:], path, 0.0)
                    yield from reversed(source.decode(lines[:-1], path, 0.0))
        except FileNotFoundError, UnsafePath:
            continue  # rotated in this moment, or replaced by another user


def _read_raw_backwards(
    stream: BinaryIO, path: str, untimed_max: int
) -> Generator[LogLine, None, bool]:
    """Yields the lines of a raw file, the last one first. Returns whether these are all.

    Each has the time that it contains, or else that of the line after it. The last line has the
    time of the last write.
    """
    at, untimed = os.fstat(stream.fileno()).st_mtime, 0
    for lines in _blocks_backwards(stream):
        for line in reversed(lines):
            earlier = node_line(line, path)
            found = earlier.at if earlier else time_in(line)
            untimed = untimed + 1 if found is None else 0
            if untimed > untimed_max:
                return False
            at = min(at, found or at)  # lines of a file keep their order
            yield earlier or raw_line(line, at, path)
    return True


def _blocks_backwards(stream: BinaryIO) -> Iterator[list[bytes]]:
    """Yields the lines of a file in blocks, the last one first. Most readers need only this one."""
    total = end = stream.seek(0, os.SEEK_END)
    size, rest = BLOCK_BYTES, b""
    while end:
        start = max(0, end - size)
        stream.seek(start)
        lines = (stream.read(end - start) + rest).split(b"\n")
        if end == total and not lines[-1]:
            lines.pop()  # the file ends with a newline
        rest = lines.pop(0) if start else b""  # it begins in the block before
        yield lines
        end, size = start, BLOCK_BYTES if lines else 2 * size


def node_line(line: bytes, path: str) -> LogLine | None:
    """Returns a line that the node has written to a raw file while it had another format."""
    if not may_be_log_line(line):
        return None
    found = _decode_lines([line], path)
    return found[0] if found and found[0].path == path else None


def _decode_lines(lines: list[bytes], path: str) -> list[LogLine]:
    """Decodes lines, and skips incomplete ones, which a full disk may cause."""
    decoded = []
    for line in lines:
        try:
            decoded.append(decode(line, path))
        except ValueError:
            continue
    return decoded


class _Tail:
    """Reads the new lines of one log file, also after a rotation."""

    def __init__(self, source: Source, start: int | None) -> None:
        """Starts at this position of the file, or at its end."""
        self.source = source
        self._fd = open_regular(source.file, also=source.user)
        self._incomplete_line = b""
        self._path = ""
        os.lseek(self._fd, start or 0, os.SEEK_END if start is None else os.SEEK_SET)

    def read(self) -> list[LogLine]:
        """Returns the lines since the last call."""
        lines = []
        for fd in self._open_newer_files():
            lines += self._read_file()  # to its end: it was rotated, so no lines follow
            os.close(self._fd)
            self._fd, self._incomplete_line = fd, b""
        return lines + self._read_file()

    def is_removed(self) -> bool:
        """Returns whether the open file was deleted, not only rotated."""
        return os.fstat(self._fd).st_nlink == 0

    def close(self) -> None:
        os.close(self._fd)

    def _open_newer_files(self) -> list[int]:
        """Opens the files after the current one, or all files if the current one was removed.

        Opens none if the files are being rotated, or if the node has exited. The next call sees it.
        """
        current, fds = os.fstat(self._fd).st_ino, list[int]()
        first = None
        try:
            files = rotated_files(self.source.folder, self.source.name)
            if os.stat(files[-1]).st_ino == current:
                return []
            for file in files:
                fds.append(open_regular(file, also=self.source.user))
            inodes = [os.fstat(fd).st_ino for fd in fds]
            unchanged = files == rotated_files(self.source.folder, self.source.name)
            if unchanged and inodes == [os.stat(file).st_ino for file in files]:
                first = inodes.index(current) + 1 if current in inodes else 0
        except OSError:
            pass
        for fd in fds[:first]:
            os.close(fd)
        return [] if first is None else fds[first:]

    def _read_file(self) -> list[LogLine]:
        decoded: list[LogLine] = []
        size, position = os.fstat(self._fd).st_size, os.lseek(self._fd, 0, os.SEEK_CUR)
        if size < position:
            last = position - len(self._incomplete_line)
            # On a full disk, only an incomplete line is removed. Otherwise, the file was truncated,
            # as by logrotate.
            os.lseek(self._fd, last if 0 < last <= size else 0, os.SEEK_SET)
            self._incomplete_line = b""
        while data := os.read(self._fd, READ_BYTES):
            lines = (self._incomplete_line + data).split(b"\n")
            self._incomplete_line = lines.pop()
            self._path = self._path or self.source.path or path_of(self.source, self.source.file)
            decoded += self.source.decode(lines, self._path, os.fstat(self._fd).st_mtime)
        return decoded


class LogFollower:
    """Reads the new lines of all paths for which `wanted(path)` is true, including new paths."""

    def __init__(self, folder: str, wanted: Callable[[str], bool]) -> None:
        self._folder, self._wanted, self._started_at = folder, wanted, time.time()
        self._tails: dict[str, _Tail | None] = {}
        self._earlier = {_source(folder, name) for name in _names_in(folder)}
        for path, name in find_logs(folder).items():
            try:
                self._tails[name] = _Tail(_source(folder, name), None) if wanted(path) else None
            except FileNotFoundError, UnsafePath:
                continue  # rotated by another program; `read` finds the next file

    def read(self) -> list[LogLine]:
        """Returns the lines since the last call, sorted by time.

        Raises FileNotFoundError while there is no folder: the node has exited, or makes it again.
        """
        lines = self._read_tails()
        try:
            names = {*_names_in(self._folder)}
        except FileNotFoundError:
            if lines:
                return sorted(lines, key=lambda line: line.at)  # the next call raises the error
            raise
        for name in names - self._tails.keys():
            lines += self._start(name)
        for name, tail in self._tails.items():
            if (
                tail is not None
                and name.endswith(LINK)
                and not tail.source.is_same(_source(self._folder, name))
            ):
                names.discard(name)  # a reload has changed its file: the next call starts there
        for name in self._tails.keys() - names:
            tail = self._tails[name]
            if tail is None or tail.is_removed() or name.endswith(LINK):  # else it is being rotated
                del self._tails[name]
                if tail is not None:
                    tail.close()
        return sorted(lines, key=lambda line: line.at)

    def _read_tails(self) -> list[LogLine]:
        """Returns the new lines of all open files, those of a shared raw file only once."""
        lines: list[LogLine] = []
        tails = [tail for tail in self._tails.values() if tail]
        shared = {one.file: one.path for one in _merged(tail.source for tail in tails) if one.raw}
        for tail in tails:
            found = tail.read()
            if tail.source.raw:
                path = shared.pop(tail.source.file, "")
                found = [msgspec.structs.replace(line, path=path) for line in found if path]
            lines += found
        return lines

    def _start(self, name: str) -> list[LogLine]:
        """Starts to follow a new log file, and returns its lines.

        The file of a new link may have old lines. If the link is old, the file is new.
        """
        source = _source(self._folder, name)
        if source.raw and not self._wanted(source.path):
            self._tails[name] = None
            return []
        try:
            tail = _Tail(source, 0 if source in self._earlier else source.start)
        except OSError:
            return []  # it is being rotated, or a raw file is not there yet; the next call finds it
        lines = tail.read()
        if source.raw:  # followed also without lines, which are read once if children share it
            others = [other.source for other in self._tails.values() if other]
            self._tails[name] = tail
            return [] if any(one.raw and one.file == source.file for one in others) else lines
        if source.path:
            lines = [line for line in lines if line.at >= self._started_at]
        if lines and self._wanted(lines[0].path):
            self._tails[name] = tail
            return lines
        if lines:
            self._tails[name] = None
        tail.close()
        return []
