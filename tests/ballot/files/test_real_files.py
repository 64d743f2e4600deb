"""Real files of forms, cities and other programs, where they lie beside the repository."""

from __future__ import annotations

import csv
import runpy
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from ballot.cli import main

ROOT = Path(__file__).resolve().parents[3]
FILES = ROOT.parent / "shared" / "data" / "ballot-files"
TABLES = FILES.parent / "ballot-tables"

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not FILES.is_dir(), reason="needs the real ballot files in ../shared/data"),
]


@pytest.fixture
def check(monkeypatch, capsys):
    """Counts each file of a folder. Returns their number, and what is wrong with the winners.

    The checker beside the files would start an interpreter for each file. It gets `main` instead.
    """

    def run(command, *, cwd, **_):
        monkeypatch.chdir(cwd)
        try:
            code = main(command[1:])
        except SystemExit as exit:
            code = exit.code
        out, err = capsys.readouterr()
        return subprocess.CompletedProcess(command, code, out.encode(), err.encode())

    problem = runpy.run_path(str(FILES / "check_files.py"))["problem"]
    problem.__globals__["subprocess"] = SimpleNamespace(**{**vars(subprocess), "run": run})

    def check(folder):
        with (folder / "EXPECTED.tsv").open(encoding="utf-8", newline="") as table:
            rows = [*csv.DictReader(table, delimiter="\t", quoting=csv.QUOTE_NONE)]
        found = ((row["file"], problem("ballot", folder, row, questions=False)) for row in rows)
        return len(rows), [f"{file}: {wrong}" for file, wrong in found if wrong]

    return check


def test_each_real_file_has_its_right_winners(check):
    files, wrong = check(FILES)
    assert files > 0 and wrong == []


def test_no_table_of_a_club_has_a_wrong_winner(check):
    files, wrong = check(TABLES)
    assert files - len(wrong) >= 48, wrong
    assert [line for line in wrong if ": refused: " not in line] == []
