"""Reads a workbook in a process of its own: `python -m ballot.files.sheets.workbook FILE ROWS`.

The library makes a table of all cells from the first one to the last one. So one space far below a
list of 1.5 KB takes gigabytes, in each format. The kernel limits the memory of this process, and
whoever needs the list goes on.
"""

import csv
import gc
import os
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from io import BytesIO
from pathlib import Path
from types import SimpleNamespace
from typing import Final, TypeAlias
from zipfile import BadZipFile, ZipFile, is_zipfile

import msgspec
lazy from python_calamine import CalamineError, CalamineSheet, CalamineWorkbook, SheetVisibleEnum

from ballot.files.reading import FileError, first_bytes, unpacked_blocks, unpacked_bytes_max
from ballot.files.sheets.hidden_rows import hidden_rows

MEMORY_BYTES: Final = 512 << 20
"""Enough for 10 million cells, such as a list with 10 columns and a space in the last line."""
MEMORY_RATIO: Final = 4
"""More memory for each byte of the unpacked file. Real tables need half of it."""
SECONDS_MAX: Final = 120
"""The largest tables need 10 s."""
PRIORITY: Final = 10

TOO_LARGE: Final = (
    "has too many cells, or a cell far away from the others; copy the table into a new workbook, "
    "or save it as CSV"
)
UNREADABLE: Final = "cannot be read as a workbook"
HIDDEN: Final = "hidden"

Tables: TypeAlias = list[tuple[str, list[str], list[int] | None]]
"""The name of each visible sheet, its rows as CSV, up to the last one with text, and the numbers of
the hidden ones. They are None if nobody has asked, or if the workbook does not say it."""

_decode = msgspec.msgpack.Decoder(Tables | str).decode
_one = threading.Lock()
"""A site reads one workbook at a time, so that several need no more memory."""


def read_workbook(file: Path, *, with_hidden: bool = False, rows_max: int = sys.maxsize) -> Tables:
    """Returns the sheets of a workbook. Raises FileError.

    To look for hidden rows takes time, so only who needs them asks for them. A sheet ends with the
    first filled row beyond `rows_max`.
    """
    asked = (str(rows_max), HIDDEN if with_hidden else "")
    command = (sys.executable, "-P", "-m", "ballot.files.sheets.workbook", str(file), *asked)
    with _one:
        try:
            done = subprocess.run(command, capture_output=True, check=False, timeout=SECONDS_MAX)
        except subprocess.TimeoutExpired:
            raise FileError(file, None, TOO_LARGE) from None
    if done.returncode < 0:  # the library aborts the process if there is not enough memory
        raise FileError(file, None, TOO_LARGE)
    if done.returncode > 0:
        why = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise FileError(file, None, f"{UNREADABLE}: {why}; save it as CSV")
    if isinstance(answer := _decode(done.stdout), str):
        raise FileError(file, None, answer)
    return answer


# ------------------------------------------------------------ in the process


def _tables(file: Path, rows_max: int, *, with_hidden: bool) -> Tables | str:
    """Returns the sheets of a workbook, or what is wrong with it."""
    try:
        source: str | BytesIO = str(file)
        size = packed = file.stat().st_size
        start = first_bytes(file)
        with file.open("rb") as stream:
            if stream.read(len(start)) != start:  # the workbook is inside a zip or gzip file
                source = BytesIO(b"".join(unpacked_blocks(file)))
                size = len(source.getvalue())
        if is_zipfile(source):
            with ZipFile(source) as archive:
                size = sum(part.file_size for part in archive.infolist())
        if size > unpacked_bytes_max(packed):
            return f"is too large ({size >> 20} MiB of tables); save it as CSV"
        _limit(MEMORY_BYTES + MEMORY_RATIO * size)
        if isinstance(source, BytesIO):
            source.seek(0)
        workbook = CalamineWorkbook.from_object(source)
        # Many templates keep the choices of their cells in a hidden sheet.
        tables: Tables = [
            (sheet.name, _rows(workbook.get_sheet_by_name(sheet.name), rows_max), None)
            for sheet in workbook.sheets_metadata
            if sheet.visible == SheetVisibleEnum.Visible
        ]
        if with_hidden and is_zipfile(source):
            with ZipFile(source) as archive:
                tables = [
                    (name, rows, hidden_rows(archive, name, len(rows))) for name, rows, _ in tables
                ]
        return tables
    except FileError as error:
        return error.problem
    except MemoryError:
        return TOO_LARGE
    except (CalamineError, BadZipFile, OSError) as error:
        return TOO_LARGE if "limit exceeded" in str(error) else f"{UNREADABLE}: {error}"


def _rows(sheet: CalamineSheet, rows_max: int) -> list[str]:
    if sheet.start is None:  # an empty sheet
        return []
    # `writerow` returns what `write` returns.
    as_line = csv.writer(SimpleNamespace(write=lambda line: line.removesuffix("\r\n"))).writerow
    left = [""] * sheet.start[1]  # `iter_rows` leaves out these columns
    empty = as_line(left + [""] * sheet.width)

    lines = []
    end = 0
    filled = 0
    for row in sheet.iter_rows():
        if row.count("") == len(row):
            lines.append(empty)  # a million empty rows need the memory of one
            continue
        cells = [*left, *map(_text, row)]
        lines.append(as_line(cells))
        if any(cells):
            end = len(lines)
            filled += 1
            if filled > rows_max:
                break
    return lines[:end]


def _text(cell: object) -> str:
    if isinstance(cell, float) and cell.is_integer():
        return str(int(cell))
    return str(cell).strip()


def _limit(memory: int) -> None:
    """Lets this process map at most `memory` more bytes, and turns off its core dumps."""
    if sys.platform not in ("linux", "android"):  # macOS refuses the limit, and Windows has none
        return
    import resource

    # The limit includes address space that is only reserved: 1 GiB in a free-threaded Python.
    with suppress(OSError):  # a sandbox may hide /proc
        memory += int(Path("/proc/self/statm").read_bytes().split()[0]) * resource.getpagesize()

    for kind, most in ((resource.RLIMIT_AS, memory), (resource.RLIMIT_CORE, 0)):
        soft, hard = resource.getrlimit(kind)
        known = [limit for limit in (soft, hard) if limit != resource.RLIM_INFINITY]
        resource.setrlimit(kind, (min([most, *known]), hard))


def main() -> None:
    """Writes the tables, or what is wrong, to standard output."""
    if hasattr(signal, "alarm"):  # Windows has neither call
        signal.alarm(SECONDS_MAX)  # also if nobody waits any more
        os.nice(PRIORITY)
    gc.freeze()  # or the garbage collector would search all modules at the exit
    tables = _tables(Path(sys.argv[1]), int(sys.argv[2]), with_hidden=HIDDEN in sys.argv[3:])
    sys.stdout.buffer.write(msgspec.msgpack.encode(tables))


if __name__ == "__main__":
    main()
