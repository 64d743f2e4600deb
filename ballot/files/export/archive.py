"""Reads export.zip, which sites serve: the folder of an election, and the signed counts.

vote.zip holds such an export for each question of a vote.
"""

import errno
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from zipfile import BadZipFile, ZipFile

import msgspec
from msgspec.structs import replace

from ballot.files.dataset import Dataset
from ballot.files.export.folder import MEMBERS, load
from ballot.files.reading import BLOCK_BYTES, ZIPS, FileError, first_bytes, unpacked_bytes_max
from ballot.i18n.numbers import listing

BALLOTS = "ballots.jsonl"
FILES = (BALLOTS, "counts.json", "election.json")
FILES_MAX = len(FILES) + 1
VOTERS = "voters.jsonl"
"""Only secret votes have this file."""

VOTE = "vote.json"
"""Marks a vote.zip. It has only the format: the signed definitions say which questions belong."""
VOTE_FORMAT = "ballot-vote-export/1"
EXPORTS = tuple(f"{number}.zip" for number in range(1, 101))
"""The names of the exports in a vote.zip. Officers can create half as many questions."""

_FIRST_NAME = slice(30, 100)
"""The bytes of a zip file that begin with the name of its first file."""


def has_election(file: Path) -> bool:
    """Returns whether a zip file has an election, and is no workbook. Raises FileError."""
    if file.is_file():  # a pipe can be read only once
        try:
            with ZipFile(file) as zip:
                return any(Path(name).name in ("election.json", VOTE) for name in zip.namelist())
        except BadZipFile, NotImplementedError, ValueError:
            pass  # a download that was cut off still has its beginning
    return _begins_with(first_bytes(file), (*FILES, VOTE))


def _begins_with(start: bytes, names: Iterable[str]) -> bool:
    """Returns whether the first file in a zip file has one of these names."""
    return start[_FIRST_NAME].startswith(tuple(name.encode() for name in names))


def load_archive(file: Path, *, method: str | None = None, seats: int | None = None) -> Dataset:
    """Reads an export as `load` reads its folder. It checks no signature. Raises FileError."""
    with unpacked(file, advice="; unpack it, and count its folder") as folder:
        data = load(folder, method=method, seats=seats, by_precinct=False)
    notes = tuple(note.replace(str(folder), str(file)) for note in data.notes)
    return replace(data, path=file, notes=notes)


@contextmanager
def unpacked(file: Path, advice: str = "", *, or_vote: bool = False) -> Iterator[Path]:
    """Yields a temporary folder with the files of an export. Raises FileError.

    `advice` ends the error about a zip file that has other files. `or_vote` accepts a vote.zip too.
    """
    with TemporaryDirectory(prefix="ballot-") as folder:
        _unpack(file, Path(folder), advice, or_vote)
        try:
            yield Path(folder)
        except FileError as error:  # people know the name of their file, not of the folder
            problem = error.problem.replace(folder, str(file))
            raise FileError(file / error.file.relative_to(folder), error.line, problem) from None


def exports_in(folder: Path) -> list[Path]:
    """Returns the exports of an unpacked vote.zip, or none for an export. Raises FileError."""
    if not (folder / VOTE).exists():
        return []
    try:
        format = msgspec.json.decode((folder / VOTE).read_bytes(), type=dict).get("format")
    except ValueError, RecursionError:
        format = None
    if format != VOTE_FORMAT:
        problem = f"its format is not {VOTE_FORMAT}; upgrade Ballot, or download the file again"
        raise FileError(folder / VOTE, None, problem)
    return [folder / name for name in EXPORTS if (folder / name).exists()]


def _unpack(file: Path, folder: Path, advice: str, or_vote: bool) -> None:
    """Writes the files of an export to a folder. Raises FileError."""
    if not file.exists():
        raise FileError(file, None, "file not found; expected the export.zip of an election")
    if file.is_dir():
        raise FileError(file, None, "is a folder; use the zip file, without unpacking it")
    if not file.is_file():
        raise FileError(file, None, "is a pipe or a device; save the download as a file")
    try:
        size_max = unpacked_bytes_max(file.stat().st_size)
        with ZipFile(file) as zip:
            names = zip.namelist()
            if VOTE in names or (names and {*names} <= {*EXPORTS}):
                if extra := {*names} - {VOTE, *EXPORTS}:
                    problem = f"has an extra file, {min(extra)!r}; download it again"
                    raise FileError(file, None, problem)
                if VOTE not in names or not names[1:]:
                    lacking = EXPORTS[0] if VOTE in names else VOTE
                    raise FileError(file, None, f"lacks {lacking}; download it again")
                if not or_vote:
                    raise FileError(file, None, "is a whole vote; unpack it, and choose a question")
            elif {*names} - {VOTERS, MEMBERS} != {*FILES} or len(names) > FILES_MAX:
                problem = f"is not an export: an export must contain {listing(FILES)}"
                raise FileError(file, None, problem + advice)
            _check_complete(file, names)
            for name in names:
                if (folder / name).exists():  # another program might show the unchecked one
                    raise FileError(file, None, f"contains {name} twice; download it again")
                with zip.open(name) as packed, (folder / name).open("wb") as new:
                    while block := packed.read(BLOCK_BYTES):
                        size_max -= new.write(block)
                        if size_max < 0:
                            raise FileError(file / name, None, "is too large when unpacked")
    except FileError:
        raise
    except Exception as error:  # zipfile passes on whatever a decoder or a wrong offset raises
        if isinstance(error, OSError) and error.errno not in (None, errno.EINVAL):
            raise  # such as a full disk, which another download would not fix
        problem = f"is damaged or is not a zip file: {error}; download it again"
        raise FileError(file, None, problem) from None


def _check_complete(file: Path, names: list[str]) -> None:
    """Raises FileError if `names` are those of another zip file inside this one.

    zipfile searches backwards for the list of names. If a vote.zip has lost its end, it finds the
    list of the last complete question, which would pass for an export.
    """
    with file.open("rb") as stream:
        start = stream.read(_FIRST_NAME.stop)
    if start.startswith(ZIPS[0]) and not _begins_with(start, names):
        raise FileError(file, None, "is incomplete; download it again")
