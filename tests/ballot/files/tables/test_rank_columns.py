"""A ranking has only the columns that its headings name, and one candidate in each cell."""

from __future__ import annotations

import pytest

from ballot.files.dataset import counted
from ballot.files.load import load_election
from ballot.files.tables.questions import told
from ballot.files.tables.table import likeliest_reading

RANKINGS = ["Ida,Jon,Kim"] * 3 + ["Ida,Kim,Jon", "Jon,Kim,Ida", "Kim,Ida,Jon"]
PAIRS = ["Ida Ek,Jon Li"] * 4 + ["Jon Li,Kim Wu"] * 2 + ["Kim Wu,Ida Ek"]


def read(tmp_path, lines, *options, method="irv"):
    file = tmp_path / "votes.csv"
    file.write_text("\n".join(lines) + "\n")
    return load_election(file, method=method, told=told(options), confirm_defaults=True)


def names(data):
    return {candidate.name for candidate in data.definition.contest.candidates}


@pytest.mark.parametrize("options", [(), ("shape=ranking",)])
@pytest.mark.parametrize(
    ("headings", "line", "columns"),
    [
        ("Sponsor,1st choice,2nd choice,3rd choice", "Jon,{0},{1},{2}", (1, 2, 3)),
        ("Sponsor,Rank 1,Rank 2", "{2},{0},{1}", (1, 2)),
        ("Sponsor,Rank 1,Rank 2", "{2},{0},", (1,)),
        (",Rank 1,Rank 2", "{2},{0},{1}", (1, 2)),
        ("Rank 1,Sponsor,Rank 2", "{0},{2},{1}", (0, 2)),
        ("Rank 2,Rank 1,Treasurer", "{1},{0},Jon", (1, 0)),
        ("Rank 2,Rank 1,Last choice", "{1},{0},{2}", (1, 0, 2)),
        ("3rd choice,2nd choice,Favourite", "{2},{1},{0}", (2, 1, 0)),
        ("Rank 1,Rank 2,Or else", "{0},{1},{2}", (0, 1, 2)),
        ("Chair,Backup choice 1,Backup choice 2", "{0},{1},{2}", (0, 1, 2)),
        ("Rank 1,Rank 2,Final choice", "{0},{1},{0}", (0, 1)),
        ("Sponsor,Rank 1,Rank 2,Counted for", "Jon,{0},{1},{0}", (1, 2)),
        ("Rank 1,Rank 2,Last choice", "{0},{1},{2}", (0, 1, 2)),
        ("Favourite,Backup choice 1,Backup choice 2", "{0},{1},{2}", (0, 1, 2)),
        ("Rank 1,Rank 2,Rnak 3", "{0},{1},{2}", (0, 1, 2)),
        ("Note,Note,Note,Top choice,2nd choice,3rd choice", ",,,{0},{1},{2}", (3, 4, 5)),
        ("Sponsor,Top choice,2nd choice,3rd choice", "Jon,{0},{1},{2}", (1, 2, 3)),
    ],
)
def test_headings_say_which_columns_are_ranks(tmp_path, headings, line, columns, options):
    lines = [line.format(*ranking.split(",")) for ranking in RANKINGS]
    data = read(tmp_path, [headings, *lines], *options)
    assert data.reading.columns == columns
    assert [*counted(data).winners] == ["Ida"]


def test_the_other_column_is_listed_and_can_be_chosen(tmp_path):
    lines = ["Treasurer,Rank 1,Rank 2,Rank 3", *(f"Jon,{one}" for one in RANKINGS)]
    assert "ignored: 'Treasurer'" in read(tmp_path, lines).read
    assert read(tmp_path, lines, "question=Treasurer").reading.columns == (0,)
    assert read(tmp_path, lines, "columns=1-4").reading.columns == (0, 1, 2, 3)


def test_a_note_names_a_last_rank_with_an_unknown_heading_if_it_decides(tmp_path):
    lines = ["Ida,Kim,"] * 5 + ["Jon,Kim,"] * 4 + ["Kim,Lou,Jon"] * 2
    data = read(tmp_path, ["Rank 1,Rank 2,Or else", *lines])
    assert [*counted(data).winners] == ["Jon"]
    assert any("ignore=Or else" in note for note in data.notes)


def test_a_note_names_an_ignored_column_that_would_decide_as_a_last_rank(tmp_path):
    lines = ["Ida,Kim,"] * 5 + ["Jon,Kim,"] * 3 + ["Jon,Kim,Jon"] + ["Kim,Lou,Jon"] * 2
    data = read(tmp_path, ["Rank 1,Rank 2,Or else", *lines])
    assert [*counted(data).winners] == ["Ida"]
    assert any("columns=1,2,3" in note for note in data.notes)

    on_paper = likeliest_reading(data.path, [data.reading.sheet], "irv", told(()))
    assert on_paper.columns == (0, 1, 2)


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


@pytest.mark.parametrize(
    ("headings", "has_note"), [("Chair - 2,Chair - 1", True), ("Chair - 1,Chair - 2", False)]
)
def test_numbered_columns_out_of_order_get_a_note(tmp_path, headings, has_note):
    lines = [headings, *["Jon,Ida"] * 5, *["Kim,Jon"] * 2, "Jon,Kim"]

    notes = read(tmp_path, lines).notes

    assert any("columns=2,1" in note for note in notes) == has_note
