"""The workbooks that we write."""

from io import BytesIO
from zipfile import ZipFile

import pytest
from python_calamine import CalamineWorkbook

from ballot.files.sheets.xlsx import workbook


def cells_of(content):
    book = CalamineWorkbook.from_filelike(BytesIO(content))
    return book.get_sheet_by_name("Members", load_merged_cells=False).to_python()


@pytest.mark.parametrize(
    "text", ["=1+1", "{=A1}", "007", "https://x.example/#a", " Zoë <&> ", "<r>a&b</r>", "_x0041_"]
)
def test_a_cell_is_neither_a_formula_nor_a_number_nor_a_link(text):
    content = workbook([["name", text]], [20, 20])

    assert cells_of(content) == [["name", text]]
    with ZipFile(BytesIO(content)) as archive:
        sheet = archive.read("xl/worksheets/sheet1.xml")
    assert b"<f" not in sheet
    assert b"hyperlink" not in sheet


def test_a_text_is_cut_at_the_limit_of_excel():
    assert cells_of(workbook([["a" * 40_000]], [20])) == [["a" * 32_767]]
