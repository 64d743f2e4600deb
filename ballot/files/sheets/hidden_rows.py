"""Finds the rows of a workbook that a filter hides. They stand in the XML of each sheet."""

import posixpath
from collections.abc import Iterator
from typing import Final
from xml.parsers.expat import ExpatError, ParserCreate
from zipfile import BadZipFile, ZipFile

PIECE_BYTES: Final = 1 << 16
"""How much XML is parsed at once. Whoever opens the archive limits the size of all of it."""

_XLSX, _RELATIONS, _ODS = "xl/workbook.xml", "xl/_rels/workbook.xml.rels", "content.xml"
_TRUE: Final = {"1", "true"}
_NOT_VISIBLE: Final = {"collapse", "filter"}


def hidden_rows(archive: ZipFile, sheet: str, last: int) -> list[int] | None:
    """Returns the hidden rows of a sheet, from row 1 to the `last` one.

    Returns None if the workbook does not say it: only xlsx and ods have XML.
    """
    parts = {name.replace("\\", "/").lower(): name for name in archive.namelist()}
    try:
        if _ODS in parts:
            return _in_ods(archive, parts[_ODS], sheet, last)
        names = _elements(archive, parts[_XLSX], "sheet")
        wanted = next(found["id"] for _, found in names if found["name"] == sheet)
        links = _elements(archive, parts[_RELATIONS], "Relationship")
        target = next(found["Target"] for _, found in links if found["Id"] == wanted)
        path = posixpath.normpath(posixpath.join("/xl", target)).strip("/")
        return _in_xlsx(archive, parts[path.lower()], last)
    except ExpatError, BadZipFile, LookupError, StopIteration, ValueError:
        return None


def _in_xlsx(archive: ZipFile, part: str, last: int) -> list[int]:
    hidden, row = list[int](), 0
    if b"hidden" not in archive.read(part):  # this takes a tenth of the time of parsing
        return hidden
    for _, found in _elements(archive, part, "row"):
        row = int(found.get("r", row + 1))
        if found.get("hidden") in _TRUE and row <= last:
            hidden.append(row)
    return hidden


def _in_ods(archive: ZipFile, part: str, sheet: str, last: int) -> list[int]:
    hidden, row, is_wanted = list[int](), 0, False
    if b"visibility" not in archive.read(part):
        return hidden
    for tag, found in _elements(archive, part, "table", "table-row"):
        if tag == "table":
            row, is_wanted = 0, found.get("name") == sheet
        elif is_wanted:
            first, row = row + 1, row + int(found.get("number-rows-repeated", 1))
            if found.get("visibility") in _NOT_VISIBLE:
                hidden += range(first, min(row, last) + 1)
    return hidden


def _elements(archive: ZipFile, part: str, *tags: str) -> Iterator[tuple[str, dict[str, str]]]:
    """Yields the tag and the attributes of elements, without their namespaces."""
    found = list[tuple[str, dict[str, str]]]()

    def start(name: str, attributes: dict[str, str]) -> None:
        if (tag := name.rpartition(" ")[2]) in tags:
            found.append((tag, {key.rpartition(" ")[2]: text for key, text in attributes.items()}))

    def refuse(*_: object) -> None:
        raise ValueError("a workbook must not contain XML entities")

    parser = ParserCreate(namespace_separator=" ")  # it never opens another file
    parser.StartElementHandler, parser.EntityDeclHandler = start, refuse
    with archive.open(part) as stream:
        while piece := stream.read(PIECE_BYTES):
            parser.Parse(piece)
            yield from found
            found.clear()
        parser.Parse(b"", True)
