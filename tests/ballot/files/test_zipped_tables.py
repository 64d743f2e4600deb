"""A zip file with one table is read like that table."""

from zipfile import ZIP_BZIP2, ZIP_DEFLATED, ZipFile

import pytest

from ballot.election import messages as m
from ballot.files import reading
from ballot.files.lists.people import read_people
from ballot.files.load import load_election
from ballot.files.reading import RATIO_FREE_BYTES, FileError
from ballot.office.paper_table import read_table
from ballot.web.office.chosen_file import answer
from tests.ballot.election.test_paper_totals import BOARD
from tests.ballot.files.sheets.test_workbooks import PEOPLE, VOTES, write_ods, write_xlsx
from tests.support.errors import raises

TABLE = "1st choice,2nd choice\nZoë,Ben\nZoë,Ben\nBen,Zoë\n"


def zipped(folder, files, compression=ZIP_DEFLATED):
    file = folder / "votes.zip"
    with ZipFile(file, "w", compression) as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return file


@pytest.mark.parametrize(
    "files",
    [
        {"Board.csv": TABLE},
        {"./BOARD.CSV": TABLE.encode("cp1252")},
        {"board.tsv": TABLE.replace(",", "\t").encode("utf-16")},
        {"old.csv/": "", "a/b.csv": TABLE, "__MACOSX/a/b.csv": "\0", "a/._b.csv": "\0"},
        {"b.csv": TABLE, "readme.txt": "Hello", "~$b.xlsx": "\0", ".trash/b.csv": TABLE},
    ],
)
def test_the_only_table_is_counted(tmp_path, files):
    (tmp_path / "votes.csv").write_text(TABLE, encoding="utf-8")
    plain = load_election(tmp_path / "votes.csv")

    data = load_election(zipped(tmp_path, files))

    assert data.definition == plain.definition
    assert data.choices == plain.choices


def test_the_count_page_and_paper_ballots_accept_a_zip_file(tmp_path):
    table = b"Ballot,Choice\n1,Ann\n2,Ben\n3,Ann\n"
    content = zipped(tmp_path, {"box.csv": table}).read_bytes()

    paper = read_table("box", content, BOARD, m.UNCHANGED)

    assert paper == read_table("box", table, BOARD, m.UNCHANGED)
    assert "3 ballots" in answer("box", content, "", None, [])


@pytest.mark.long
@pytest.mark.parametrize(("write", "name"), [(write_xlsx, "a.xlsx"), (write_ods, "a.ods")])
def test_the_only_table_is_a_workbook(tmp_path, write, name):
    book = tmp_path / name
    write(book, Paper=VOTES)
    assert load_election(zipped(tmp_path, {name: book.read_bytes()})).count == 95

    write(book, Members=PEOPLE)
    people = read_people(zipped(tmp_path, {name: book.read_bytes()}))
    assert people.people == read_people(book).people
    assert people.hidden == frozenset()


@pytest.mark.parametrize(
    ("files", "says"),
    [
        ({}, "no tables"),
        ({"a.pdf": "%PDF"}, "no tables"),
        ({"a.csv": TABLE, "b/a.xlsx": ""}, "2 tables"),
    ],
)
def test_no_table_or_several(tmp_path, files, says):
    file = zipped(tmp_path, files)
    with raises(FileError, says, "unpack it", file=file):
        load_election(file)


def test_a_password_or_another_compression(tmp_path):
    file = zipped(tmp_path, {"a.csv": TABLE}, ZIP_BZIP2)
    with raises(FileError, "unusual compression", "unpack it", file=file):
        load_election(file)

    content = bytearray(zipped(tmp_path, {"a.csv": TABLE}).read_bytes())
    content[content.index(b"PK\x01\x02") + 8] |= 1  # the flag for encryption
    file.write_bytes(content)
    with raises(FileError, "password", "unpack it", file=file):
        load_election(file)


def test_a_damaged_table_is_not_counted(tmp_path):
    file = zipped(tmp_path, {"a.csv": TABLE}, compression=0)
    file.write_bytes(file.read_bytes().replace(b"Ben", b"Bob", 1))
    with raises(FileError, "cannot be read", file=file):
        load_election(file)


def test_a_table_that_unpacks_to_too_much(tmp_path, monkeypatch):
    monkeypatch.setattr(reading, "RATIO_FREE_BYTES", 1 << 18)
    file = zipped(tmp_path, {"a.csv": "Ann,Ben\n" * (1 << 16)})
    with raises(FileError, "MiB of text", file=file):
        load_election(file)


@pytest.mark.long
def test_the_limit_of_a_workbook_depends_on_the_size_of_the_outer_file(tmp_path):
    book = zipped(tmp_path, {"xl/workbook.xml": b" " * (RATIO_FREE_BYTES + 1)}).read_bytes()
    file = zipped(tmp_path, {"a.xlsx": book})
    with raises(FileError, "too large", file=file):
        load_election(file)
