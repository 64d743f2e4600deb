"""Reads users' text files within size limits, in any common encoding, compressed or not.

UTF-8 with or without a mark, UTF-16, else Windows-1252 or Mac Roman; lines end as on Linux,
Windows or old Macs. This module converts them all to UTF-8 and "\\n".
"""

from __future__ import annotations

import codecs
import functools
import gzip
import re
import unicodedata
import zlib
from collections import Counter
from collections.abc import Iterator, Mapping
from io import SEEK_END, BytesIO
from pathlib import Path
from typing import IO, NoReturn

LINE_BYTES_MAX = 1 << 20
"""Protects the memory from a file without line breaks."""

FILE_BYTES_MAX = 256 << 20
"""Limit of an unpacked file: several times more than a million ballots need."""

RATIO_MAX = 100
"""An archive that unpacks to more than this many times its size is a bomb. Real ones reach 15,
since equal ballots are added up."""

RATIO_FREE_BYTES = 8 << 20
"""Smaller files may have any ratio."""

BLOCK_BYTES = 1 << 18

PROBLEMS_SHOWN = 10
"""Errors of a file that are shown in full."""

PROBLEMS_MAX = 1_000
"""Reading stops after this many errors."""

GZIP = b"\x1f\x8b"

WORKBOOKS = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")
"""How the files of spreadsheet programs begin: xlsx and ods, and xls."""

NO_TEXTS = {
    WORKBOOKS[0]: "a workbook or another ZIP archive",
    WORKBOOKS[1]: "an old Excel or Word file",
    b"%PDF": "a PDF",
    b"{\\rtf": "a formatted document (RTF)",
    b"\x89PNG": "a picture",
    b"\xff\xd8\xff": "a picture",
    b"SQLite": "a database",
}
"""What files are that begin with these bytes."""

GUESSES = {"cp1252": "Windows-1252", "mac_roman": "Mac Roman"}
"""Encodings that files do not mark."""

_NOT_MAC_ROMAN = re.compile(rb"[\n\xc0-\xcf\xd6-\xff]")
"""A line end of another system, or a letter that is rare in Mac Roman."""

_NOT_WINDOWS_1252 = re.compile(
    rb"\xc3[\x80-\xbf]"  # a letter such as \u00e9 in UTF-8
    rb"|[\x81\x8d\x8f\x90\x9d]"  # no character
    rb"|[A-Za-z][\x82\x84\x94][a-z]"  # a quotation mark within a word: a letter of DOS
    rb"|(?:([\x80-\x9f\xa1-\xaa\xac-\xba\xbc-\xff])(?!\1)){4}"  # a word of another alphabet
)

HINT = re.compile(r"sep=.|```\w*")
"""A first line that is no content: for spreadsheets, or from a chat."""


class FileError(ValueError):
    """An error in a file of an election; the message names the file and, if known, the line."""

    def __init__(self, file: Path | str, line: int | None, problem: str) -> None:
        self.file, self.line, self.problem = Path(file), line, problem
        super().__init__(f"{_where(file, line)}: {problem}")


class Problems:
    """The errors of a file, so that people see all of them at once."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._found: list[tuple[int, str]] = []

    def add(self, line: int, problem: str) -> None:
        """Adds an error in a line. Raises FileError if there are too many."""
        self._found.append((line, problem))
        if len(self._found) >= PROBLEMS_MAX:
            self._fail(f"and at least {PROBLEMS_MAX - PROBLEMS_SHOWN:,} more")

    def check(self) -> None:
        """Raises one FileError with all errors, if there are any."""
        if self._found:
            self._fail(f"and {len(self._found) - PROBLEMS_SHOWN:,} more")

    def _fail(self, more: str) -> NoReturn:
        self._found.sort(key=lambda found: found[0])
        (line, first), *others = self._found[:PROBLEMS_SHOWN]
        lines = [first, *(f"{_where(self._file, number)}: {text}" for number, text in others)]
        if len(self._found) > PROBLEMS_SHOWN:
            lines.append(more)
        raise FileError(self._file, line, "\n".join(lines))


def read_blocks(
    file: Path, expected: str, notes: list[str] | None = None
) -> Iterator[tuple[int, bytes]]:
    """Yields blocks of whole lines in UTF-8, each with the number of its first line.

    `expected` describes the format of a line, for errors. `notes` gets a sentence for people if the
    encoding is a guess. Raises FileError.
    """
    number, rest = 1, b""
    for more in _decoded(file, expected, notes):
        block = rest + more
        end = block.rfind(b"\n") + 1
        whole, rest = block[:end], block[end:]
        if whole:
            yield number, whole
            number += whole.count(b"\n")
        if len(rest) > LINE_BYTES_MAX:
            problem = f"line is longer than {LINE_BYTES_MAX} bytes"
            raise FileError(file, number, f"{problem}; expected {expected}")
    if rest:
        yield number, rest


def read_text(file: Path, expected: str, notes: list[str] | None = None) -> str:
    """Returns the text of a small file, with lines of any length. See `read_blocks`."""
    return b"".join(_decoded(file, expected, notes)).decode()


def first_bytes(file: Path) -> bytes:
    """Returns the beginning of a file, unpacked. Raises FileError."""
    try:
        return next(_unpacked(file), b"")
    except (OSError, EOFError, zlib.error) as error:
        raise _unreadable(file, error) from None


def count_lines(file: Path, expected: str, notes: list[str] | None = None) -> Counter[str]:
    """Returns how often each line is there, in the order of the file. Accents are composed.

    Most files with a million ballots have few different ones, so this saves most of the work.
    """
    lines: Counter[str] = Counter()
    for _, block in read_blocks(file, expected, notes):
        lines.update(texts(block))
    if HINT.fullmatch(first := next(iter(lines), "")):
        del lines[first], lines["```"]
    return lines


def check_lines(file: Path, bad_lines: Mapping[str, str], expected: str) -> None:
    """Raises FileError with each line that has a problem. `bad_lines` has their texts."""
    if not bad_lines:
        return
    problems = Problems(file)
    for first, block in read_blocks(file, expected):
        for number, text in enumerate(texts(block), start=first):
            if text in bad_lines:
                problems.add(number, f"{bad_lines[text]}; expected {expected}")
    problems.check()


def texts(block: bytes) -> list[str]:
    """Returns the lines of a block, with composed accents and usual spaces."""
    text = block.decode().removesuffix("\n")
    if not text.isascii():
        text = unicodedata.normalize("NFC", text).replace("\xa0", " ")
    return text.split("\n")


def _where(file: Path | str, line: int | None) -> str:
    return f"{file}:{line}" if line is not None else f"{file}"


def _unreadable(file: Path, error: Exception) -> FileError:
    why = getattr(error, "strerror", None) or error  # without errno and file name
    return FileError(file, None, f"cannot be read: {why}")


def _decoded(file: Path, expected: str, notes: list[str] | None) -> Iterator[bytes]:
    """Yields the text in UTF-8, with line feeds. Raises FileError."""
    try:
        encoding = _encoding(file, expected)
        if (guess := GUESSES.get(encoding)) and notes is not None:
            notes.append(
                f"{file.name} is not in UTF-8, so it was read as {guess}. If names look wrong, "
                'save the file as "UTF-8".'
            )
        yield from _unix_lines(_recoded(_unpacked(file), encoding))
    except (OSError, EOFError, zlib.error) as error:
        raise _unreadable(file, error) from None
    except UnicodeDecodeError:
        problem = 'is not valid UTF-16 text; save the file as "UTF-8"'
        raise FileError(file, None, problem) from None


def _encoding(file: Path, expected: str) -> str:
    """Reads a file once, and returns its encoding. Raises FileError if it is no text."""
    head = next(_unpacked(file), b"")
    for magic, kind in NO_TEXTS.items():
        if head.startswith(magic):
            raise FileError(file, None, f"seems to be {kind}, not a text file; expected {expected}")
    if head.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return "utf-16"
    if head[1:2] == head[3:4] == b"\0":  # Latin letters without a mark
        return "utf-16-le"
    decoder = codecs.getincrementaldecoder("utf-8")()
    start, wrong = 0, None
    letters, windows, mac = False, True, True
    for block in _unpacked(file):
        if b"\0" in block:
            line = _line_at(file, start + block.index(b"\0"))
            raise FileError(
                file, line, f"contains NUL bytes, so it is not a text file; expected {expected}"
            )
        mac = mac and not _NOT_MAC_ROMAN.search(block)
        if wrong is None and (decoder.getstate()[0] or not block.isascii()):
            try:
                letters = not decoder.decode(block).isascii() or letters
            except UnicodeDecodeError as error:
                wrong = start + len(block) - len(error.object) + error.start
        windows = windows and (wrong is None or not _NOT_WINDOWS_1252.search(block))
        start += len(block)
    if wrong is None and decoder.getstate()[0]:
        wrong = start - 1  # the last letter is not whole
    if wrong is None:
        return "utf-8"
    if mac:
        return "mac_roman"
    if letters or not windows:
        problem = 'is not in UTF-8 or Windows-1252; save the file as "UTF-8" first'
        raise FileError(file, _line_at(file, wrong), problem)
    return "cp1252"


def _line_at(file: Path, position: int) -> int:
    """Returns the number of the line with this byte."""

    def before() -> Iterator[bytes]:
        left = position
        for block in _unpacked(file):
            yield block[:left]
            left -= len(block)
            if left <= 0:
                return

    return 1 + sum(block.count(b"\n") for block in _unix_lines(before()))


def _recoded(blocks: Iterator[bytes], encoding: str) -> Iterator[bytes]:
    """Turns blocks of bytes into UTF-8 without a mark. Raises UnicodeDecodeError."""
    if encoding == "utf-8":
        yield next(blocks, b"").removeprefix(codecs.BOM_UTF8)
        yield from blocks
        return
    decoder = codecs.getincrementaldecoder(encoding)()
    for block in blocks:
        yield decoder.decode(block).encode()
    decoder.decode(b"", final=True)


def _unix_lines(blocks: Iterator[bytes]) -> Iterator[bytes]:
    """Replaces the line ends of Windows and old Macs.

    A Windows program that converts line ends twice writes two returns before each line feed.
    """
    rest = b""
    for more in blocks:
        if not rest and b"\r" not in more:
            yield more
            continue
        block = rest + more
        end = len(block) - block.endswith(b"\r") - block.endswith(b"\r\r")
        block, rest = block[:end], block[end:]  # perhaps a line feed follows
        block = block.replace(b"\r\n", b"\n")
        if b"\r" in block:
            block = block.replace(b"\r\n", b"\n").replace(b"\r", b"\n")
        yield block
    yield b"\n" * len(rest)


def _unpacked(file: Path) -> Iterator[bytes]:
    """Yields the bytes of a file in blocks. Raises FileError if there are too many."""
    is_piped = file.is_fifo() or file.is_char_device() or file.is_socket()
    with BytesIO(_piped(file, file.stat().st_ino)) if is_piped else file.open("rb") as raw:
        size, size_max = raw.seek(0, SEEK_END), FILE_BYTES_MAX
        raw.seek(0)
        packed = file.suffix == ".gz" or raw.read(len(GZIP)) == GZIP
        raw.seek(0)
        stream: IO[bytes] = raw
        if packed:
            stream = gzip.GzipFile(fileobj=raw)  # type: ignore[assignment]
            size, size_max = 0, min(size_max, max(RATIO_FREE_BYTES, size * RATIO_MAX))
        while size <= size_max and (block := stream.read(BLOCK_BYTES)):
            size += len(block) if packed else 0
            yield block
        if size > size_max:
            problem = f"has more than {size_max >> 20} MiB of text"
            raise FileError(file, None, f"{problem}; list identical ballots once, with a count")


@functools.lru_cache(maxsize=4)
def _piped(file: Path, inode: int) -> bytes:
    """Returns the bytes of a pipe such as /dev/stdin, which can be read only once."""
    with file.open("rb") as stream:
        return stream.read(FILE_BYTES_MAX + 1)
