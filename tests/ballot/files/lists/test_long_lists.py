"""A list that is too long is refused before the rest of it is read."""

from __future__ import annotations

import gzip

import pytest

from ballot.files.lists.people import read_people
from ballot.files.reading import BLOCK_BYTES
from ballot.files.sheets import sheet
from ballot.files.sheets.sheet import TooManyRows
from ballot.files.sheets.workbook import read_workbook
from ballot.files.sheets.xlsx import workbook

MOST = 50


@pytest.mark.parametrize(
    ("line", "pack"),
    [(b"Ann Lee\n", bytes), (b'"Ann\nLee";"a@x.org"\n', bytes), (b"Ann,a@x.org\n", gzip.compress)],
)
def test_a_text_is_split_only_up_to_the_limit(tmp_path, monkeypatch, line, pack):
    file, blocks, texts = tmp_path / "list.csv", set(), sheet.texts
    file.write_bytes(pack(b"name\n" + line * (3 * BLOCK_BYTES // len(line))))
    monkeypatch.setattr(sheet, "texts", lambda block: blocks.add(block) or texts(block))
    with pytest.raises(TooManyRows):
        read_people(file, rows_max=MOST)
    assert len(blocks) == 1


def test_addresses_on_one_line_count_too(tmp_path):
    (file := tmp_path / "list.csv").write_text(" ".join(f"m{n}@x.org" for n in range(3 * MOST)))
    with pytest.raises(TooManyRows):
        read_people(file, rows_max=MOST)


def test_empty_rows_do_not_count(tmp_path):
    rows = "".join(f"Member {n},\n,\n\n" for n in range(MOST - 1))
    (file := tmp_path / "list.csv").write_text(f"name,note; optional\n{rows}")
    assert len(read_people(file, rows_max=MOST).people) == MOST - 1


@pytest.mark.long
def test_a_workbook_is_cut_in_its_own_process(tmp_path):
    rows = [["name"], *([f"Member {n}"] for n in range(3 * MOST))]
    (file := tmp_path / "list.xlsx").write_bytes(workbook(rows, [20]))
    ((_, lines, _),) = read_workbook(file, rows_max=MOST)
    assert len(lines) == MOST + 1
    with pytest.raises(TooManyRows):
        read_people(file, rows_max=MOST)
