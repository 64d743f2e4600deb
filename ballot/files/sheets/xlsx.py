"""Writes a table as a workbook, which opens with a double click in each spreadsheet program.

Excel splits the lines of a CSV file at the character that its country uses. With a first line that
names the character, it reads accents wrongly.
"""

import io
from collections.abc import Iterable, Sequence
from typing import Final

lazy from xlsxwriter import Workbook  # slow to load, and only one download needs it

MEDIA_TYPE: Final = "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet"


def workbook(rows: Iterable[Sequence[str]], widths: Sequence[int]) -> bytes:
    """Returns a workbook with one sheet, whose cells are all texts. So none is a formula.

    `widths` has the number of characters for which each column has room. A text is cut at Excel's
    limit of 32,767 characters.
    """
    content = io.BytesIO()
    # Without `in_memory`, the voting codes would pass through temporary files.
    with Workbook(content, {"in_memory": True}) as book:
        sheet = book.add_worksheet("Members")
        for column, width in enumerate(widths):
            sheet.set_column(column, column, width)
        for line, row in enumerate(rows):
            for column, text in enumerate(row):
                sheet.write_string(line, column, text)
    return content.getvalue()
