"""The file format of `ballot backup`: separately encrypted parts, which need little memory.

| bytes | content |
|---|---|
| `MAGIC` | the format, as a line of text |
| 16 | the salt of the passphrase (scrypt) |
| 16 | the tag of an empty message: it tells a wrong passphrase from a damaged file |
| 4 | CRC-32 of salt and tag |
| 4, then so many | a `Part` as msgpack, in AES-256-GCM; again and again until `End` |

The nonce of a part is its number. So nobody can change, drop, repeat or move one unnoticed.
"""

from __future__ import annotations

import os
import re
import unicodedata
import zlib
from collections.abc import Iterable, Iterator
from itertools import count
from typing import BinaryIO, Final, Literal, TypeAlias

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from ballot.cluster.node import ClusterError
from ballot.office import backup as of_vote
from ballot.office.backup import NONCE_BYTES, SALT_BYTES, key_of_passphrase
from otp.copies.copy_requests import Changes

FORMAT: Final = 1
BEGINNING: Final = b"ballot server backup "
MAGIC: Final = BEGINNING + b"%d\n" % FORMAT
TAG_BYTES, NUMBER_BYTES = 16, 4
PART_BYTES_MAX: Final = 64 << 20
"""Parts have about 1 MiB, unless a single entry or row is larger."""

CUT: Final = "is incomplete: the end of the file is missing; copy it again, or use another backup"
DAMAGED: Final = "is damaged; copy it again as a binary file, or use another backup"

Role = Literal["token", "authkey", "signing key", "mail"]


class BackupHead(msgspec.Struct, frozen=True, tag="head"):
    """The header of a backup.

    All that was confirmed before `at` (ms since 1970) is in the backup.

    `node` is the text of `node.yaml`, and `files` has the content of the other small files.
    """

    at: int
    node: str
    files: dict[Role, bytes]


class Entries(msgspec.Struct, frozen=True, tag="entries"):
    """The next entries of a log, as its copy stores them."""

    key: str
    entries: list[bytes]


class RecordStore(msgspec.Struct, frozen=True, tag="records"):
    """The part of a backup with all records. They follow the last `Entries`."""

    content: Changes


class OfficeTables(msgspec.Struct, frozen=True, tag="tables"):
    """The format of the officers' file, and the statements that create its tables and indexes."""

    format: int
    statements: list[str]


class OfficeRows(msgspec.Struct, frozen=True, tag="rows"):
    """The next rows of a table of the officers' file."""

    table: str
    rows: list[list[object]]


class End(msgspec.Struct, frozen=True, tag="end"):
    """Marks the end of a complete backup."""


Part: TypeAlias = BackupHead | Entries | RecordStore | OfficeTables | OfficeRows | End

_decode = msgspec.msgpack.Decoder(Part).decode


class BadBackup(ClusterError):
    """A file cannot be restored. The message begins with its name."""

    def __init__(self, file: BinaryIO, problem: str) -> None:
        super().__init__(f"{file.name} {problem}")


def write_parts(file: BinaryIO, passphrase: str, parts: Iterable[Part]) -> None:
    """Writes a whole backup; `parts` are without the `End`. Raises OSError and ClusterError."""
    salt = os.urandom(SALT_BYTES)
    cipher = _cipher(passphrase, salt)
    lock = salt + cipher.encrypt(_nonce(0), b"", MAGIC)
    file.write(MAGIC + lock + _number(zlib.crc32(lock)))
    numbers = count(1)

    def write(part: Part) -> None:
        locked = cipher.encrypt(_nonce(next(numbers)), msgspec.msgpack.encode(part), MAGIC)
        if len(locked) > PART_BYTES_MAX:
            raise ClusterError(
                f"no backup was made: one item is larger than {PART_BYTES_MAX >> 20} MiB"
            )
        file.write(_number(len(locked)))
        file.write(locked)

    for part in parts:
        write(part)
    write(End())


def read_lock(file: BinaryIO) -> bytes:
    """Reads the beginning of a backup, which needs no passphrase. Raises BadBackup."""
    line = file.readline(len(MAGIC) + 8)
    if line == of_vote.MAGIC:
        raise BadBackup(
            file,
            "is a backup of a single vote, which officers can upload at /office/restore on a "
            "cluster's site; to restore a server, use a file written by `ballot backup`",
        )
    if line != MAGIC:
        raise BadBackup(file, _other_beginning(line))
    lock = _exactly(file, SALT_BYTES + TAG_BYTES)
    if _exactly(file, NUMBER_BYTES) != _number(zlib.crc32(lock)):
        raise BadBackup(file, DAMAGED)
    return lock


def _other_beginning(line: bytes) -> str:
    if later := re.fullmatch(BEGINNING + rb"([0-9]+)\n", line):
        formats = f"has format {int(later[1])}, but this version of ballot reads format {FORMAT}"
        return f"{formats}; install a newer version"
    if MAGIC.startswith(line):
        return CUT if line else "is empty; copy it again, or use another backup"
    if BEGINNING[:12] in line.replace(b"\0", b""):  # an editor or a transfer took it for text
        return DAMAGED
    return "is not a server backup; use a file written by `ballot backup`"


def read_parts(file: BinaryIO, lock: bytes, passphrase: str) -> Iterator[Part]:
    """Yields the parts before the `End`, after `read_lock`. Raises BadBackup, also at the end."""
    cipher = _cipher(passphrase, lock[:SALT_BYTES])
    try:
        cipher.decrypt(_nonce(0), lock[SALT_BYTES:], MAGIC)
    except InvalidTag:
        raise BadBackup(file, "was encrypted with a different passphrase; try again") from None
    for number in count(1):
        size = int.from_bytes(_exactly(file, NUMBER_BYTES), "big")
        if size > PART_BYTES_MAX:
            raise BadBackup(file, DAMAGED)
        try:
            part = _decode(cipher.decrypt(_nonce(number), _exactly(file, size), MAGIC))
        except InvalidTag, msgspec.DecodeError:
            raise BadBackup(file, DAMAGED) from None
        if isinstance(part, BackupHead) != (number == 1):
            raise BadBackup(file, DAMAGED)
        if isinstance(part, End):
            return
        yield part


def _cipher(passphrase: str, salt: bytes) -> AESGCM:
    """Keyboards differ in how they encode a letter with an accent."""
    return AESGCM(key_of_passphrase(unicodedata.normalize("NFC", passphrase), salt))


def _nonce(number: int) -> bytes:
    return number.to_bytes(NONCE_BYTES, "big")


def _number(number: int) -> bytes:
    return number.to_bytes(NUMBER_BYTES, "big")


def _exactly(file: BinaryIO, size: int) -> bytes:
    if len(content := file.read(size)) < size:
        raise BadBackup(file, CUT)
    return content
