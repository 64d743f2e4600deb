"""Writes a table as a workbook, which opens with a double click in each spreadsheet program.

Excel splits the lines of a CSV file at the character that its country uses. With a first line that
names the character, it reads accents wrongly.
"""

from __future__ import annotations

import io
from collections.abc import Iterable, Sequence
from string import ascii_uppercase
from typing import Final
from xml.sax.saxutils import escape
from zipfile import ZIP_DEFLATED, ZipFile

CELL_CHARS_MAX: Final = 32_767
"""Excel takes a file with a longer text for a damaged one."""
MEDIA_TYPE: Final = "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet"

_FORMATS = "http://schemas.openxmlformats.org"
_MAIN = f"{_FORMATS}/spreadsheetml/2006/main"
_LINKS = f"{_FORMATS}/officeDocument/2006/relationships"
_LINK = f'<Relationships xmlns="{_FORMATS}/package/2006/relationships"><Relationship Id="r1" Type='
_TYPE = "application/vnd.openxmlformats-officedocument.spreadsheetml"
_PARTS: Final = {
    "[Content_Types].xml": f'<Types xmlns="{_FORMATS}/package/2006/content-types">'
    '<Default Extension="rels"'
    ' ContentType="application/vnd.openxmlformats-package.relationships+xml"/>'
    f'<Override PartName="/xl/workbook.xml" ContentType="{_TYPE}.sheet.main+xml"/>'
    f'<Override PartName="/xl/worksheets/sheet1.xml" ContentType="{_TYPE}.worksheet+xml"/></Types>',
    "_rels/.rels": f'{_LINK}"{_LINKS}/officeDocument" Target="xl/workbook.xml"/></Relationships>',
    "xl/workbook.xml": f'<workbook xmlns="{_MAIN}" xmlns:r="{_LINKS}"><sheets>'
    '<sheet name="Members" sheetId="1" r:id="r1"/></sheets></workbook>',
    "xl/_rels/workbook.xml.rels": f'{_LINK}"{_LINKS}/worksheet" Target="worksheets/sheet1.xml"/>'
    "</Relationships>",
}
_HEAD = '<?xml version="1.0" encoding="UTF-8" standalone="yes"?>\n'


def workbook(rows: Iterable[Sequence[str]], widths: Sequence[int]) -> bytes:
    """Returns a workbook with one sheet, whose cells are all texts. So none is a formula.

    `widths` has the number of characters for which each column has room: at most 26 columns. No
    text may have characters that XML does not know.
    """
    columns = "".join(
        f'<col min="{n}" max="{n}" width="{width}" customWidth="1"/>'
        for n, width in enumerate(widths, start=1)
    )
    lines = "".join(_row(number, row) for number, row in enumerate(rows, start=1))
    sheet = (
        f'<worksheet xmlns="{_MAIN}"><cols>{columns}</cols>'
        f"<sheetData>{lines}</sheetData></worksheet>"
    )
    content = io.BytesIO()
    with ZipFile(content, "w", ZIP_DEFLATED) as archive:
        for name, text in {**_PARTS, "xl/worksheets/sheet1.xml": sheet}.items():
            archive.writestr(name, f"{_HEAD}{text}")
    return content.getvalue()


def _row(number: int, texts: Sequence[str]) -> str:
    cells = "".join(
        f'<c r="{column}{number}" t="inlineStr"><is><t xml:space="preserve">'
        f"{escape(text[:CELL_CHARS_MAX])}</t></is></c>"
        for column, text in zip(ascii_uppercase, texts, strict=False)
    )
    return f'<row r="{number}">{cells}</row>'
