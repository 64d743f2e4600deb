"""Formats log lines as JSON, as text for a file, or for a terminal."""

from __future__ import annotations

import json
import re
import time
from datetime import datetime
from functools import lru_cache
from typing import Literal, cast

import msgspec

from otp.core.reports import Report, report_text

LINES_LOST = "otp: the last log lines are lost: the disk is too slow"

Stream = Literal["stdout", "stderr", "report"]
"""The source of a line. A "report" is a line of the node about a child."""
PATH_CHARS_MAX = 30
"""Longer paths are not aligned, so that lines stay readable."""

_COLOURS = ("36", "33", "32", "35", "34", "96", "93", "92", "95", "94")
_ESCAPE = re.compile(r"(\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)?|.)?)")
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f-\x9f]")
_DIRECTION = re.compile(r"[\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]")
_COLOUR = re.compile(r"\x1b\[[0-9;:]*m")
_RESET = "\x1b[0m"
_encode = msgspec.json.encode


class LogLine(msgspec.Struct, frozen=True):
    """One line of a log file. `at` is the time when it was read, in seconds since 1970."""

    at: float
    node: str
    path: str
    stream: Stream
    line: str


class _JsonLine(LogLine, frozen=True):
    """A line as JSON. A program's own JSON object is not quoted."""

    line: msgspec.Raw  # type: ignore[assignment]


class _AnyObject(msgspec.Struct, frozen=True):
    """Checks that a line is a JSON object, without keeping its fields."""


_decode_json = msgspec.json.Decoder(_JsonLine).decode
_decode_json_lines = msgspec.json.Decoder(_JsonLine).decode_lines
_decode_plain_lines = msgspec.json.Decoder(LogLine).decode_lines
_decode_object = msgspec.json.Decoder(_AnyObject).decode
_decode_objects = msgspec.json.Decoder(_AnyObject).decode_lines
_decode_string = msgspec.json.Decoder(str).decode
_ESCAPED = {
    character.encode(): _encode(character)[1:-1]
    for character in ("\\", '"', *map(chr, range(32)))  # first the character of the escapes
    if character != "\n"
}
"""Characters that a JSON string cannot contain, except for the end of a line."""
_CLOCK = r"[0-9-]{10}T[0-9:]{8}\.[0-9]{1,6}(?:Z|[+-][0-9:]{4,8})"
_TEXT = re.compile(rf"({_CLOCK}) (?:(\S+) )??(stdout|stderr|report) (.*)", re.DOTALL)
_TEXT_LINES = re.compile(f"^{_TEXT.pattern}\n", re.MULTILINE)


def decode(data: bytes, path: str = "") -> LogLine:
    """Decodes a line of a log file, of either format. `path` is that of the file.

    Raises ValueError.
    """
    if data.startswith(b"{"):
        return _with_text(_decode_json(data))
    match = _TEXT.fullmatch(data.decode(errors="replace"))
    if match is None:
        raise ValueError("not a log line")
    return LogLine(_seconds(match[1]), "", match[2] or path, cast(Stream, match[3]), match[4])


def may_be_log_line(data: bytes) -> bool:
    """Returns False for most lines that `decode` rejects, and is much faster at that."""
    return data.startswith(b"{") or data[10:11] == b"T"


def decode_block(data: bytes, path: str) -> list[LogLine]:
    """Decodes many complete lines of one format at once, which is several times faster.

    Raises ValueError if they need `decode`, since one is damaged or has the other format.
    """
    if not data.startswith(b"{"):
        parts = _TEXT_LINES.findall(data.decode(errors="replace"))
        if len(parts) != data.count(b"\n"):
            raise ValueError("not only log lines")
        return [
            LogLine(_seconds(clock), "", own or path, stream, text)
            for clock, own, stream, text in parts
        ]

    try:
        return _decode_plain_lines(data)
    except msgspec.ValidationError:  # a program has written JSON objects
        return [*map(_with_text, _decode_json_lines(data))]


def _with_text(found: _JsonLine) -> LogLine:
    raw = bytes(found.line)
    text = _decode_string(raw) if raw.startswith(b'"') else raw.decode()
    return LogLine(found.at, found.node, found.path, found.stream, text)


@lru_cache(maxsize=1)  # the lines of one read have the same time
def _seconds(clock: str) -> float:
    return datetime.fromisoformat(clock).timestamp()


def raw_line(data: bytes, at: float, path: str) -> LogLine:
    """Returns a line of a raw file, which has no time, path and stream of its own."""
    text = data.removesuffix(b"\r").decode(errors="backslashreplace")
    return LogLine(at, "", path, "stdout", text)


SEARCHED_BYTES = 300
"""The time of an access log follows the address and the name of the user."""
ISO_BYTES = 64
"""Other programs begin with the time, or have a level or a key before it. Later it is text."""

_MONTHS = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_ACCESS_TIME = re.compile(r"\[(\d\d/[A-Z][a-z][a-z]/\d{4}:\d\d:\d\d:\d\d [+-]\d{4})\]")
_ISO_TIME = re.compile(
    r"(?<!\d)(\d{4})([-/])(\d\d)\2(\d\d)[T ](\d\d:\d\d:\d\d)(?:[.,](\d{1,6})\d*)?"
    r"(?: ?(Z|[+-]\d\d:?\d\d))?"
)


def time_in(line: bytes) -> float | None:
    """Returns the time of a line in seconds since 1970, or None.

    It finds the time of access logs, `[20/Dec/2026:12:44:21 +0000]`, and `2026-12-20 12:44:21`
    with its variants. Without a time zone, it is local time.
    """
    text = line[:SEARCHED_BYTES].decode("latin-1")
    try:
        if match := _ACCESS_TIME.search(text):
            return _access_seconds(match[1])
        if (match := _ISO_TIME.search(text)) and match.start() < ISO_BYTES:
            year, _, month, day, clock, fraction, zone = match.groups("")
            at = f"{year}-{month}-{day}T{clock}.{fraction:0<6}{zone}"
            return datetime.fromisoformat(at).timestamp()
    except ValueError, OverflowError:
        pass  # such as month 13
    return None


@lru_cache(maxsize=16)  # a busy server writes many lines in a second
def _access_seconds(text: str) -> float:
    """Converts `20/Dec/2026:12:44:21 +0000`. Its month is in English, unlike that of `%b`."""
    month = _MONTHS.index(text[3:6]) + 1
    iso = f"{text[7:11]}-{month:02}-{text[:2]}T{text[12:20]}{text[21:]}"
    return datetime.fromisoformat(iso).timestamp()


def valid_utf8(lines: bytes) -> bytes:
    """Returns lines in which bytes that are not valid UTF-8 are written as `\\xff`."""
    try:
        lines.decode()
    except UnicodeDecodeError:
        return lines.decode(errors="backslashreplace").encode()
    return lines


def json_prefix(at: float, node: str, path: str, stream: Stream) -> bytes:
    """Returns the JSON object of a `LogLine` up to its text. Lines of one read share it."""
    return _encode(LogLine(round(at, 6), node, path, stream, ""))[: -len('""}')]


def as_json(prefix: bytes, lines: bytes) -> bytes:
    """Returns a JSON object for each line. Each line ends with a newline, and is valid UTF-8.

    A line that is a JSON object itself is contained as it is, not as a string. The work is done for
    all lines at once, since a call for each line would take most of the logger's time.
    """
    if lines.startswith(b"{") or b"\n{" in lines:
        return _objects_as_json(prefix, lines)
    for character, escaped in _ESCAPED.items():
        if character in lines:
            lines = lines.replace(character, escaped)
    return _surround(prefix + b'"', lines, b'"}')


def _objects_as_json(prefix: bytes, lines: bytes) -> bytes:
    """As `as_json`, for lines of which at least one begins like a JSON object."""
    count = lines.count(b"\n")
    if lines.startswith(b"{") + lines.count(b"\n{") == count:
        try:
            if len(_decode_objects(lines)) == count:
                return _surround(prefix, lines, b"}")
        except ValueError, RecursionError:
            pass  # at least one line is something else
    return b"".join([json_line(prefix, line) for line in lines.decode()[:-1].split("\n")])


def json_line(prefix: bytes, line: str) -> bytes:
    """Returns the JSON object of one line, with a newline."""
    if line.startswith("{"):
        try:
            _decode_object(line)
            return prefix + line.encode(errors="backslashreplace") + b"}\n"
        except ValueError, RecursionError:
            pass  # it is not JSON
    return prefix + _encode(line) + b"}\n"


def as_text(at: float, stream: Stream, lines: bytes, path: str = "") -> bytes:
    """Returns lines for a log file of the format "text", each with its time.

    Each line ends with a newline. In a file that several children may share, each has its `path`.
    """
    seconds = time.localtime(at)
    clock = f"{time.strftime('%Y-%m-%dT%H:%M:%S', seconds)}.{int(at % 1 * 1000):03}"
    beginning = f"{clock}{time.strftime('%z', seconds)} {f'{path} ' if path else ''}{stream} "
    return _surround(beginning.encode(), lines, b"")


def _surround(before: bytes, lines: bytes, after: bytes) -> bytes:
    """Returns lines with the same text before and after each of them."""
    # The last line gets a text before the next one, which does not exist.
    replaced = memoryview(lines.replace(b"\n", after + b"\n" + before))
    return b"".join([before, replaced[: len(replaced) - len(before)]])


def strip_control_sequences(text: str, *, colours: bool) -> str:
    """Removes control sequences from a program's output, except for colours if `colours` is set.

    Only the last state of a progress bar remains. Marks that change the direction of text are shown
    as `\\u202e`, since they could make a line look like another one.
    """
    if text.isprintable():
        return text
    parts = _ESCAPE.split(text.rstrip("\r").rpartition("\r")[2])
    parts[0::2] = [_escape_controls(part) for part in parts[0::2]]
    parts[1::2] = [part if colours and _COLOUR.fullmatch(part) else "" for part in parts[1::2]]
    return "".join(parts) + (_RESET if any(parts[1::2]) else "")


def _escape_controls(text: str) -> str:
    return _DIRECTION.sub(lambda mark: f"\\u{ord(mark[0]):04x}", _CONTROL.sub("?", text))


class Prefixes:
    """The prefix `path | ` of each line in a terminal, aligned, with a colour for each path."""

    def __init__(self, *, colours: bool) -> None:
        self.colours = colours
        self._width = 0
        self._colour: dict[str, str] = {}

    def add(self, path: str) -> None:
        """Adds a path, so that the prefixes of all paths are aligned."""
        if path not in self._colour:
            self._colour[path] = _COLOURS[len(self._colour) % len(_COLOURS)]
            self._width = max(self._width, min(len(path), PATH_CHARS_MAX))

    def of(self, path: str) -> str:
        """Returns the prefix of a path."""
        self.add(path)
        prefix = f"{path:<{self._width}} | "
        return f"\x1b[{self._colour[path]}m{prefix}{_RESET}" if self.colours else prefix

    def lines(self, path: str, lines: str) -> str:
        """Returns lines of a path with their prefix. Each line ends with a newline."""
        prefix = self.of(path)
        return "".join(
            [
                f"{prefix}{strip_control_sequences(line, colours=self.colours)}\n"
                for line in lines[:-1].split("\n")
            ]
        )


def short_path(path: str) -> str:
    """Returns a path without the id of the root supervisor: root/pool/w1 -> pool/w1.

    This is also the address of the process. Paths of the node's own processes (otp/mailroom) stay.
    """
    first, _, rest = path.partition("/")
    return rest if rest and first != "otp" else path


def format_report(report: Report, node: str, style: str) -> str:
    """Returns the log line of a report, as "text" or "json"."""
    if style == "json":
        return json.dumps({"node": node, **msgspec.to_builtins(report)})
    clock = time.strftime("%H:%M:%S", time.localtime(report.at))
    return f"{clock} [{node}] {report_text(report)}"
