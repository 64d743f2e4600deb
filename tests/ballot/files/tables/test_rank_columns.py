"""A ranking has only the columns that its headings name, and one candidate in each cell."""

from __future__ import annotations

import pytest

from ballot.files.dataset import counted
from ballot.files.load import load_election
from ballot.files.tables.questions import told

RANKINGS = ["Ida,Jon,Kim"] * 3 + ["Ida,Kim,Jon", "Jon,Kim,Ida", "Kim,Ida,Jon"]
PAIRS = ["Ida Ek,Jon Li"] * 4 + ["Jon Li,Kim Wu"] * 2 + ["Kim Wu,Ida Ek"]


def read(tmp_path, lines, *options, method="irv"):
    file = tmp_path / "votes.csv"
    file.write_text("\n".join(lines) + "\n")
    return load_election(file, method=method, told=told(options))


def names(data):
    return {candidate.name for candidate in data.definition.contest.candidates}


def test_the_other_column_is_listed_and_can_be_chosen(tmp_path):
    lines = ["Treasurer,Rank 1,Rank 2,Rank 3", *(f"Jon,{one}" for one in RANKINGS)]
    assert "ignored: 'Treasurer'" in read(tmp_path, lines).read
    assert read(tmp_path, lines, "question=Treasurer").reading.columns == (0,)
    assert read(tmp_path, lines, "columns=1-4").reading.columns == (0, 1, 2, 3)


@pytest.mark.parametrize("sign", ["\n", "\r\n", " \n\n", "; "])
def test_known_names_in_one_rank_are_an_overvote(tmp_path, sign):
    data = read(tmp_path, ["Rank 1,Rank 2", f'"Ida Ek{sign}Kim Wu",Jon Li', *PAIRS])
    usual = read(tmp_path, ["Rank 1,Rank 2", "Ida Ek|Kim Wu,Jon Li", *PAIRS])
    assert names(data) == {"Ida Ek", "Jon Li", "Kim Wu"}
    assert dict(data.choices.items()) == dict(usual.choices.items())
    assert any("split=no" in note for note in data.notes) == (";" in sign)


@pytest.mark.parametrize(
    "lines",
    [
        ["Rank 1,Rank 2", *["Pool; Gym,Gym"] * 5, *["Pool,Gym", "Gym,Pool"] * 2],
        ["Count,Rank 1,Rank 2", "5,Pool; Gym,Gym", "2,Pool,Gym", "2,Gym,Pool"],
    ],
)
def test_a_common_option_with_a_semicolon_is_a_candidate(tmp_path, lines):
    data = read(tmp_path, lines)
    assert [*counted(data).winners] == ["Pool; Gym"]
    assert any("Pool|Gym" in note for note in data.notes)


def test_two_names_for_one_seat_are_an_overvote(tmp_path):
    lines = ["Chair", "Ida", "Ida", '"Ida\nJon"', "Jon", "Ida"]
    assert names(read(tmp_path, lines, method="plurality")) == {"Ida", "Jon"}


@pytest.mark.parametrize(
    ("cell", "options"),
    [("Lou Orr\nGreens", ()), ("Ida Ek & Kim Wu", ()), ("Ida Ek; Kim Wu", ("split=no",))],
)
def test_a_name_can_have_several_parts(tmp_path, cell, options):
    data = read(tmp_path, ["Rank 1,Rank 2", f'"{cell}",Jon Li', *PAIRS], *options)
    assert cell in names(data)
    assert any("Ida Ek|Kim Wu" in note for note in data.notes) == ("&" in cell)
