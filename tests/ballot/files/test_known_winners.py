"""`ballot count` finds the winners of the tables in `tests/data`, and of other people's files."""

from __future__ import annotations

import csv
import json
import re
import shlex
import unicodedata
from pathlib import Path

import pytest

from ballot.cli import main

ROOT = Path(__file__).resolve().parents[3]
DATA = ROOT / "tests" / "data"
REAL_FILES = ROOT.parent / "shared" / "data" / "ballot-files"
ANSWERS = {
    "equal_ranks_drop_a_candidate.csv": "these candidates are equal",
    "how_many_years.csv": "is ignored",
    "nameq.txt": "the votes are in column 1",
    "newspaper_times.csv": "is a candidate",
    "no_header.csv": "is a ballot",
    "one_cell_first_ballot_lost.csv": "is a ballot",
    "option_table.csv": "is a candidate",
}
"""The tables about which the command asks a question, and the true answer to it."""


def cases_in(folder):
    with (folder / "EXPECTED.tsv").open(encoding="utf-8", newline="") as table:
        rows = csv.DictReader(table, delimiter="\t", quoting=csv.QUOTE_NONE)
        return [pytest.param(folder, row, id=row["file"]) for row in rows]


def real_cases():
    if REAL_FILES.is_dir():
        return cases_in(REAL_FILES)
    skip = pytest.mark.skip(reason="needs the real ballot files in ../shared/data")
    return [pytest.param(None, None, marks=skip, id="absent")]


def plain(names):
    """Returns the names in order, without differences in case, spaces or quotation marks."""
    texts = (unicodedata.normalize("NFC", name).replace('"', "") for name in names)
    return sorted(" ".join(text.casefold().split()) for text in texts)


def check(row, capsys):
    file = row["file"]
    words = ["count", file, "--method", row["method"], "--seats", row["seats"], "--json"]
    code = main([*words, *shlex.split(row["options"])])
    output, message = capsys.readouterr()

    if file in ANSWERS:
        offered = dict(re.findall(r"^ *(.+):\s+ballot (count .+)$", message, re.M))
        assert code != 0
        (command,) = (offered[text] for text in offered if ANSWERS[file] in text)
        code = main(shlex.split(command))
        output, message = capsys.readouterr()

    if row["winners"] == "REFUSE":
        hints = row["kind"].partition("must name:")[2].split("/")
        said = " ".join(message.replace(file, "").casefold().split())
        assert code != 0, output
        assert any(hint.strip().casefold() in said for hint in hints), message
        return

    assert code == 0, message
    result = json.loads(output)
    assert plain(result["winners"]) == plain(row["winners"].split("|"))
    if row.get("marked"):
        assert result["ballots"] - result["blank"] == int(row["marked"])


@pytest.mark.parametrize(
    ("folder", "row"), [*cases_in(DATA / "ballot-tables"), *cases_in(DATA / "ballot-shapes")]
)
def test_an_invented_table_has_its_known_result(folder, row, monkeypatch, capsys):
    monkeypatch.chdir(folder)
    check(row, capsys)


def test_each_table_has_a_line_with_its_result():
    for listing in DATA.glob("*/EXPECTED.tsv"):
        files = {path.name for path in listing.parent.glob("[!.]*")} - {listing.name}
        assert files == {case.id for case in cases_in(listing.parent)}


@pytest.mark.long
@pytest.mark.parametrize(("folder", "row"), real_cases())
def test_a_real_file_has_its_known_result(folder, row, monkeypatch, capsys):
    monkeypatch.chdir(folder)
    check(row, capsys)
