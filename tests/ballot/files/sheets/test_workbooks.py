"""Workbooks of Excel (xlsx) and LibreOffice (ods), written here as small as they can be."""

from __future__ import annotations

import os
from zipfile import ZipFile

import pytest

from ballot.election.counting.tally import count
from ballot.files.lists.people import read_people
from ballot.files.load import load_election
from ballot.files.reading import FileError
from ballot.files.tables.questions import AmbiguousTable, told
from tests.support.errors import raises

VOTES = [["Votes", "Ann", "Ben"], [45, 1, 2], [20, 2, 1], [30, 2, 1]]
NOTES = [["To do"], ["count"], ["publish"]]
MAIN = "http://schemas.openxmlformats.org/spreadsheetml/2006/main"
RELATIONS = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"
PACKAGE = "http://schemas.openxmlformats.org/package/2006"
OASIS = "urn:oasis:names:tc:opendocument:xmlns"


def xlsx_cell(cell):
    if isinstance(cell, int):
        return f"<c><v>{cell}</v></c>"
    return f'<c t="inlineStr"><is><t>{cell}</t></is></c>'


def xlsx_row(row):
    return row if isinstance(row, str) else f"<row>{''.join(map(xlsx_cell, row))}</row>"


def write_xlsx(file, **sheets):
    """Writes sheets of rows. A text is XML that stands in place of a row. `Hidden` is hidden."""
    names = "".join(
        f'<sheet name="{name}" sheetId="{i}" r:id="r{i}"'
        f' state="{"hidden" if name == "Hidden" else "visible"}"/>'
        for i, name in enumerate(sheets, 1)
    )
    links = "".join(
        f'<Relationship Id="r{i}" Type="{RELATIONS}/worksheet" Target="worksheets/{i}.xml"/>'
        for i in range(1, len(sheets) + 1)
    )
    parts = {
        "[Content_Types].xml": f'<Types xmlns="{PACKAGE}/content-types">'
        '<Default Extension="xml" ContentType="application/xml"/></Types>',
        "_rels/.rels": f'<Relationships xmlns="{PACKAGE}/relationships"><Relationship Id="r0"'
        f' Type="{RELATIONS}/officeDocument" Target="xl/workbook.xml"/></Relationships>',
        "xl/workbook.xml": f'<workbook xmlns="{MAIN}" xmlns:r="{RELATIONS}">'
        f"<sheets>{names}</sheets></workbook>",
        "xl/_rels/workbook.xml.rels": f'<Relationships xmlns="{PACKAGE}/relationships">'
        f"{links}</Relationships>",
    }
    for i, rows in enumerate(sheets.values(), start=1):
        data = "".join(map(xlsx_row, rows))
        parts[f"xl/worksheets/{i}.xml"] = (
            f'<worksheet xmlns="{MAIN}"><sheetData>{data}</sheetData></worksheet>'
        )
    with ZipFile(file, "w") as archive:
        for name, text in parts.items():
            archive.writestr(name, text)


def ods_cell(cell):
    if isinstance(cell, int):
        return f'<table:table-cell office:value-type="float" office:value="{cell}"/>'
    return (
        f'<table:table-cell office:value-type="string"><text:p>{cell}</text:p></table:table-cell>'
    )


def ods_row(row):
    if isinstance(row, str):
        return row
    return f"<table:table-row>{''.join(map(ods_cell, row))}</table:table-row>"


def write_ods(file, **sheets):
    """Writes sheets like `write_xlsx`."""
    tables = "".join(
        f'<table:table table:name="{name}">' + "".join(map(ods_row, rows)) + "</table:table>"
        for name, rows in sheets.items()
    )
    with ZipFile(file, "w") as archive:
        archive.writestr("mimetype", "application/vnd.oasis.opendocument.spreadsheet")
        archive.writestr("META-INF/manifest.xml", f'<m:manifest xmlns:m="{OASIS}:manifest:1.0"/>')
        archive.writestr(
            "content.xml",
            f'<office:document-content xmlns:office="{OASIS}:office:1.0"'
            f' xmlns:table="{OASIS}:table:1.0" xmlns:text="{OASIS}:text:1.0"><office:body>'
            f"<office:spreadsheet>{tables}</office:spreadsheet></office:body>"
            "</office:document-content>",
        )


@pytest.mark.long
@pytest.mark.parametrize(("write", "name"), [(write_xlsx, "votes.xlsx"), (write_ods, "votes.ods")])
def test_the_sheet_with_ballots_is_counted(tmp_path, write, name):
    write(tmp_path / name, Notes=NOTES, Paper=VOTES)
    data = load_election(tmp_path / name)
    assert (data.count, count(data.definition, data.choices).winners) == (95, ("Ben",))
    assert data.read == (
        "95 ballots in 3 lines on the sheet 'Paper'; 'Votes' says how many ballots each line "
        "stands for; 1 is the best rank"
    )


@pytest.mark.long
def test_of_two_sheets_with_ballots_a_person_chooses_one(tmp_path):
    file = tmp_path / "votes.xlsx"
    write_xlsx(file, Paper=VOTES, Online=[["Ann", "Ben"], [1, 2], [1, 2]])
    with raises(AmbiguousTable, "sheet=Paper", "sheet=Online", file=file):
        load_election(file)
    assert load_election(file, told=told(["sheet=online"])).count == 2


@pytest.mark.long
def test_a_damaged_workbook_is_one_clear_error(tmp_path):
    file = tmp_path / "votes.xlsx"
    write_xlsx(file, Paper=VOTES)
    file.write_bytes(file.read_bytes()[:500])
    with pytest.raises(FileError, match=r"votes\.xlsx: cannot be read as a workbook"):
        load_election(file)


# --- a cell far below ----------------------------------------------------------------------------

PEOPLE = [["name", "email"], ["Zoe", "zoe@lake.example"]]


def xlsx_space(cell):
    """A row of xlsx with one space."""
    line = cell.lstrip("ABCDEFGHIJKLMNOPQRSTUVWXYZ")
    text = '<is><t xml:space="preserve"> </t></is>'
    return f'<row r="{line}"><c r="{cell}" t="inlineStr">{text}</c></row>'


def ods_spaces(rows, columns):
    """Rows of ods with equal cells, which have a space."""
    cell = (
        f'<table:table-cell table:number-columns-repeated="{columns}" office:value-type="string">'
    )
    row = f'<table:table-row table:number-rows-repeated="{rows}">'
    return f"{row}{cell}<text:p> </text:p></table:table-cell></table:table-row>"


@pytest.mark.parametrize("read", [read_people, load_election])
@pytest.mark.parametrize(
    ("write", "name", "row"),
    [
        pytest.param(write_xlsx, "list.xlsx", xlsx_space("CV990000"), marks=pytest.mark.long),
        (write_xlsx, "list.xlsx", xlsx_space("XFD1048576")),
        (write_ods, "list.ods", ods_spaces(1_000_000, 16_000)),
    ],
    ids=["xlsx", "last cell", "ods"],
)
def test_a_small_workbook_cannot_take_all_memory(tmp_path, read, write, name, row):
    write(tmp_path / name, List=[*PEOPLE, row])
    with pytest.raises(FileError, match=r"a cell far away from the others; copy the table"):
        read(tmp_path / name)


@pytest.mark.long
@pytest.mark.parametrize("line", [50_000, 1_048_576], ids=["near", "last line"])
def test_a_stray_space_below_a_list_does_no_harm(tmp_path, line):
    write_xlsx(tmp_path / "list.xlsx", List=[*PEOPLE, xlsx_space(f"B{line}")])
    write_ods(tmp_path / "list.ods", List=[*PEOPLE, ods_spaces(line - 2, 2)])
    for name in ("list.xlsx", "list.ods"):
        (zoe,) = read_people(tmp_path / name).people
        assert zoe.cells == {"name": "Zoe", "email": "zoe@lake.example"}


@pytest.mark.long
def test_a_table_may_begin_anywhere(tmp_path):
    rows = "".join(
        f'<row r="{line}"><c r="C{line}" t="inlineStr"><is><t>{text}</t></is></c></row>'
        for line, text in ((5, "name"), (6, "Zoe"))
    )
    write_xlsx(tmp_path / "list.xlsx", List=[rows])
    (zoe,) = read_people(tmp_path / "list.xlsx").people
    assert (zoe.line, zoe.cells["name"]) == (6, "Zoe")


@pytest.mark.long
def test_a_hidden_sheet_is_no_list(tmp_path):
    write_xlsx(tmp_path / "list.xlsx", List=PEOPLE, Hidden=[["name"], ["Member"], ["Guest"]])
    (zoe,) = read_people(tmp_path / "list.xlsx").people
    assert zoe.cells["name"] == "Zoe"


# --- rows that a filter hides --------------------------------------------------------------------


def write_hidden(folder, kind):
    """Writes a list in which a filter hides Bo in line 4, and Cy in line 5."""
    if kind == "xlsx":
        rows = [f'<row r="{n}" hidden="1">{xlsx_cell(x)}</row>' for n, x in ((4, "Bo"), (5, "Cy"))]
        last = f'<row r="6" hidden="0">{xlsx_cell("Una")}</row>'
        write_xlsx(folder / "list.xlsx", Hidden=[["x"]], List=[*PEOPLE, ["Yan"], *rows, last])
    else:
        rows = [
            f'<table:table-row table:visibility="{how}">{ods_cell(name)}</table:table-row>'
            for how, name in (("filter", "Bo"), ("collapse", "Cy"))
        ]
        far = (
            '<table:table-row table:visibility="filter" table:number-rows-repeated="1048000">'
            "<table:table-cell/></table:table-row>"
        )
        write_ods(folder / "list.ods", Notes=[], List=[*PEOPLE, ["Yan"], *rows, ["Una"], far])
    return folder / f"list.{kind}"


@pytest.mark.long
@pytest.mark.parametrize("kind", ["xlsx", "ods"])
def test_people_in_hidden_rows_are_known(tmp_path, kind):
    file = write_hidden(tmp_path, kind)
    people = read_people(file)
    assert [person.cells["name"] for person in people.people] == ["Zoe", "Yan", "Bo", "Cy", "Una"]
    assert [p.cells["name"] for p in people.people if p.line in people.hidden] == ["Bo", "Cy"]
    (note,) = people.about_hidden()
    assert "the hidden rows 4, 5 also count as members" in note


@pytest.mark.long
def test_hidden_ballots_count_as_before(tmp_path):
    rows = [f'<row hidden="1">{"".join(map(xlsx_cell, row))}</row>' for row in VOTES[1:]]
    write_xlsx(tmp_path / "votes.xlsx", Paper=[VOTES[0], *rows])
    assert load_election(tmp_path / "votes.xlsx").count == 95


@pytest.mark.long
@pytest.mark.parametrize(
    "start",
    [
        '<!DOCTYPE x [<!ENTITY a "aaaa"><!ENTITY b "&a;&a;">]>',
        '<!DOCTYPE x [<!ENTITY a SYSTEM "file:///etc/hostname">]>',
    ],
    ids=["inner", "outer"],
)
def test_xml_with_entities_is_not_followed(tmp_path, start):
    """The names can still be read, and whoever reads them learns that rows may be hidden."""
    file = write_hidden(tmp_path, "xlsx")
    with ZipFile(file) as archive:
        parts = {name: archive.read(name) for name in archive.namelist()}
    with ZipFile(file, "w") as archive:
        for name, content in parts.items():
            archive.writestr(name, start.encode() * name.endswith("2.xml") + content)
    people = read_people(file)
    assert len(people.people) == 5 and people.hidden is None
    assert "does not record which rows are hidden" in people.about_hidden()[0]


@pytest.mark.long
def test_no_sheet_is_skipped_silently(tmp_path):
    file = tmp_path / "votes.xlsx"
    write_xlsx(file, Remarks=[["see the paper"]], Styles=VOTES)
    assert any("but not 'Remarks'" in note for note in load_election(file).notes)
    write_xlsx(file, Votes=[["see the paper"]], Styles=VOTES)
    with pytest.raises(AmbiguousTable, match="sheet=Styles"):
        load_election(file)


@pytest.mark.long
def test_address_space_that_python_has_reserved_does_not_count(tmp_path, monkeypatch):
    """A free-threaded Python reserves 1 GiB at its start."""
    reserve = "import mmap\nreserved = mmap.mmap(-1, 1 << 30, mmap.MAP_PRIVATE, mmap.PROT_READ)\n"
    (tmp_path / "sitecustomize.py").write_text(reserve)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    write_xlsx(tmp_path / "votes.xlsx", Votes=[VOTES[0], *VOTES[1:] * 3_000])

    assert load_election(tmp_path / "votes.xlsx")
