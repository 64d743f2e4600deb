"""Text files of people: the same lines, whatever program has saved them."""

import gzip
import json
import os
import threading
from unittest.mock import Mock

import chardet
import pytest

from ballot.election.messages import Choice
from ballot.files import reading
from ballot.files.load import load_election
from ballot.files.reading import FileError, Problems, read_blocks, read_text, texts
from tests.support.errors import raises

TEXT = "Zoë,Søren\n\nSøren\n"
LINES = [(1, "Zoë,Søren"), (2, ""), (3, "Søren")]
UNKNOWN = 'is not all in UTF-8, UTF-16 or Windows-1252; save the file as "CSV UTF-8"'


def numbered(file, notes=None):
    blocks = read_blocks(file, "a line", notes)
    return [line for first, block in blocks for line in enumerate(texts(block), start=first)]


def lines(file, data, notes=None):
    file.write_bytes(data)
    return numbered(file, notes)


@pytest.mark.parametrize("block_bytes", [4, 5, 1 << 18])
@pytest.mark.parametrize(
    "data",
    [
        TEXT.encode(),
        TEXT.encode("utf-8-sig"),
        TEXT.encode("utf-16"),
        b"\xfe\xff" + TEXT.encode("utf-16-be"),
        TEXT.encode("cp1252"),
        TEXT.replace("\n", "\r\n").encode(),
        TEXT.replace("\n", "\r\n").encode("utf-16"),
        TEXT.replace("\n", "\r").encode(),
        TEXT.replace("\n", "\r").encode("cp1252"),
        TEXT.replace("\n", "\r\r\n").encode(),
        TEXT.replace("\n", "\r\n", 1).encode(),
        TEXT.rstrip().encode(),
        gzip.compress(TEXT.encode(), mtime=0),
    ],
    ids=ascii,
)
def test_encodings_and_line_ends(tmp_path, monkeypatch, data, block_bytes):
    monkeypatch.setattr(reading, "BLOCK_BYTES", block_bytes)
    assert lines(tmp_path / "votes.csv", data) == LINES
    assert read_text(tmp_path / "votes.csv", "a line").rstrip() == TEXT.rstrip()


@pytest.mark.parametrize("encoding", ["utf-8", "cp1252"])
@pytest.mark.parametrize(
    "text",
    [
        "SÃO,JOÃO",
        "“IRMÃ”,MAÇÃ\xa0VERDE,JOÃO",
        "René",
        "Émile",
        "Agnès Mérimée",
        "OTTO,Zoë",
        "Šárka",
    ],
)
def test_names_that_resemble_another_encoding(tmp_path, text, encoding):
    (tmp_path / "votes.csv").write_bytes(text.encode(encoding))
    assert read_text(tmp_path / "votes.csv", "a line") == text


@pytest.mark.parametrize("text", ["ZoÃ«", "# coding: cp1252\nZoë", "\x01\x02é", "王伟", "\ufffd"])
def test_valid_utf_8_is_always_read_as_utf_8(tmp_path, text):
    (tmp_path / "votes.csv").write_bytes(text.encode())
    assert read_text(tmp_path / "votes.csv", "a line") == text


@pytest.mark.parametrize("encoding", ["utf-8", "cp1252"])
@pytest.mark.parametrize("length", [29, 30, 31])
def test_a_late_accent_at_the_end_of_a_block(tmp_path, monkeypatch, encoding, length):
    monkeypatch.setattr(reading, "BLOCK_BYTES", 16)
    text = "a" * length + "né\nAnn\n"
    (tmp_path / "votes.csv").write_bytes(text.encode(encoding))
    assert read_text(tmp_path / "votes.csv", "a line") == text


@pytest.mark.parametrize(("first", "second"), [("utf-8", "cp1252"), ("cp1252", "utf-8")])
def test_a_second_encoding_far_below_the_first(tmp_path, monkeypatch, first, second):
    monkeypatch.setattr(reading, "BLOCK_BYTES", 16)
    file = tmp_path / "votes.csv"
    with raises(FileError, "not all in", file=file, line=22):
        lines(file, "Zoë\n".encode(first) + b"Ann\n" * 20 + "Zoë\n".encode(second))


def test_the_encoding_is_detected_once_for_each_content(tmp_path, monkeypatch):
    detect = Mock(wraps=chardet.detect)
    monkeypatch.setattr(chardet, "detect", detect)
    file = tmp_path / "votes.csv"

    assert lines(file, b"Ann") == [(1, "Ann")]
    assert lines(file, "Åsa".encode()) == numbered(file)
    assert lines(file, "Åsa!".encode("cp1252")) == [(1, "Åsa!")]

    assert detect.call_count == 2


def test_a_note_says_that_the_encoding_is_a_guess(tmp_path):
    notes = []
    lines(tmp_path / "a.csv", TEXT.encode(), notes)
    assert notes == []
    lines(tmp_path / "a.csv", TEXT.encode("cp1252"), notes)
    assert notes == [
        "a.csv is not in UTF-8, so it was read as Windows-1252. If names look wrong, save the file "
        'as "UTF-8".'
    ]


@pytest.mark.parametrize(
    ("data", "says"),
    [
        (
            b"PK\x03\x04...",
            ": seems to be a workbook or another ZIP archive, not a text file; expected",
        ),
        (b"%PDF-1.7", ": seems to be a PDF, not a text file; expected a line"),
        (b"Ann\nBen\0\n", f":2: {UNKNOWN}"),
        ("Zoë\r\nSøren\r\n".encode() + b"Zo\xeb\r\n", f":1: {UNKNOWN}"),
        (b"O\x92Neil\r" + "O\u2019Neil\r".encode(), f":2: {UNKNOWN}"),
        (b"ANT\xd4NIO\n" + "ANTÔNIO\n".encode(), f":2: {UNKNOWN}"),
        (b"Ann\nM\x81ller\n", f":2: {UNKNOWN}"),
        (TEXT.encode("utf-16-le"), f":1: {UNKNOWN}"),
        (b"\xff\xfeA", f":1: {UNKNOWN}"),
    ],
    ids=ascii,
)
def test_what_is_no_text(tmp_path, data, says):
    with pytest.raises(FileError) as caught:
        lines(tmp_path / "votes", data)
    assert str(caught.value).startswith(f"{tmp_path}/votes{says}")


def test_large_files_are_refused_before_they_are_read(tmp_path, monkeypatch):
    monkeypatch.setattr(reading, "FILE_BYTES_MAX", 1 << 20)
    monkeypatch.setattr(reading, "RATIO_FREE_BYTES", 1 << 19)
    file = tmp_path / "votes.csv"
    with file.open("wb") as stream:
        stream.truncate((1 << 20) + 1)
    with raises(FileError, "1 MiB", file=file, line=None):
        next(read_blocks(file, "a ballot"))
    with raises(FileError, "0 MiB", file=file, line=None):
        lines(file, gzip.compress(b"\n" * (1 << 20)))


def test_a_pipe(tmp_path):
    os.mkfifo(pipe := tmp_path / "pipe")
    writer = threading.Thread(target=pipe.write_bytes, args=[TEXT.encode("cp1252")])
    writer.start()
    assert numbered(pipe) == LINES
    writer.join()


def test_all_errors_of_a_file_come_at_once(tmp_path):
    problems = Problems(tmp_path)
    problems.check()
    problems.add(7, "no ballot")
    with pytest.raises(FileError) as one:
        problems.check()
    assert str(one.value) == str(FileError(tmp_path, 7, "no ballot"))
    problems.add(2, "no vote")
    with pytest.raises(FileError) as two:
        problems.check()
    assert str(two.value) == f"{tmp_path}:2: no vote\n{tmp_path}:7: no ballot"
    for line in range(10, 20):
        problems.add(line, "no")
    with pytest.raises(FileError) as many:
        problems.check()
    assert str(many.value).endswith(f"{tmp_path}:17: no\nand 2 more")
    assert str(many.value).count("\n") == 10
    with pytest.raises(FileError, match="and at least 990 more"):
        for line in range(reading.PROBLEMS_MAX):
            problems.add(line, "no")


def test_directories_in_any_encoding(tmp_path):
    contest = {"id": "q", "method": "irv", "candidates": [{"id": "ö", "name": "Zoë"}]}
    told = {"file": "b.jsonl", "kind": "ranked", "count": 3}
    fields = {"format": "ballot-election/1", "id": "e", "title": "T", "contest": contest}
    text = json.dumps({**fields, "ballots": told}, ensure_ascii=False, indent=1)
    (tmp_path / "election.json").write_bytes(text.replace("\n", "\r\n").encode("utf-16"))
    line = '{"n": 3, "r": [["ö"]]}\r\n'
    (tmp_path / "b.jsonl").write_bytes(line.encode("cp1252"))
    data = load_election(tmp_path)
    assert data.definition.contest.candidates[0].name == "Zoë"
    assert data.choices == {Choice("r", (("ö",),)): 3}
    assert data.notes[0].startswith("b.jsonl is not in UTF-8, so it was read as Windows-1252")
    (tmp_path / "b.jsonl").write_text('{"n": 3, "r": [["a"]]}\n{"n": 3, "r": []}\n{"n": 0}\n')
    with pytest.raises(FileError) as caught:
        load_election(tmp_path)
    first, second = str(caught.value).split("\n")
    assert "b.jsonl:1: unknown candidate 'a' at rank 1" in first
    assert "b.jsonl:3: a ballot must have exactly one of r, a, v, s and x" in second


@pytest.mark.parametrize("name", ["Miloš", "£50", "€50"])
def test_one_name_in_two_encodings_is_refused(tmp_path, name):
    lines = f"{name}\n" * 2
    (tmp_path / "votes.csv").write_bytes(lines.encode() + lines.encode("cp1252"))
    with pytest.raises(FileError, match="is not all in UTF-8"):
        read_text(tmp_path / "votes.csv", "a line")
