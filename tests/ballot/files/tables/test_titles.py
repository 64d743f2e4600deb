"""A table gets the same count or question with a title as without it."""

from __future__ import annotations

import csv
import re
from pathlib import Path

import pytest

from ballot.files.dataset import counted
from ballot.files.load import load_election
from ballot.files.reading import FileError
from ballot.files.tables.questions import AmbiguousTable, told
from tests.ballot.files.tables.random_tables import random_table

DATA = Path(__file__).parents[3] / "data"
TITLES = (
    "Spring election\n",
    "Board vote 2026\n\n",
    "Who should lead the club?\n",
    "Spring election{empty_cells}\n",
    "Chess club\nElection of 3 May\n",
    "Chess club, spring election\n",
)
WITHOUT_CLEAR_HEADINGS = {
    "ids_numbers_names.csv",
    "nameq.txt",
    "names_without_heading.csv",
    "no_header.csv",
    "remark_without_heading.csv",
}
"""Any line above these can be their headings, or one more ballot."""


@pytest.fixture
def load(tmp_path):
    def loaded(text, method="irv", *read, **options):
        (tmp_path / "votes.csv").write_text(text, encoding="utf-8")
        return load_election(tmp_path / "votes.csv", method=method, told=told(read), **options)

    return loaded


def outcome(load, text, method):
    """Returns the count, or the question without its line numbers."""
    try:
        data = load(text, method)
    except AmbiguousTable as question:
        return re.sub(r"\d+", "N", question.doubt.question)
    except FileError:
        return "refused"
    result = counted(data)
    return result.winners, result.ballots, data.definition.contest.candidates


def assert_titles_change_nothing(load, text, method, titles=TITLES):
    expected = outcome(load, text, method)
    first_line = text.partition("\n")[0]
    separator = max(",;\t", key=first_line.count)
    for title in titles:
        titled = title.format(empty_cells=separator * first_line.count(separator)) + text
        assert outcome(load, titled, method) == expected, titled


@pytest.mark.parametrize("seeds", [range(4), pytest.param(range(4, 200), marks=pytest.mark.long)])
def test_titles_change_no_random_table(load, seeds):
    for table in map(random_table, seeds):
        # Nothing but rankings below a line of names: with a title, that line can be a ballot.
        first_line = table.text.partition("\n")[0]
        if table.form != "names" or first_line.count(",") >= len(table.names):
            assert_titles_change_nothing(load, table.text, table.method)


@pytest.mark.long
@pytest.mark.parametrize("folder", ["ballot-shapes", "ballot-tables"])
def test_titles_change_no_sample_table(load, folder):
    lines = (DATA / folder / "EXPECTED.tsv").read_text(encoding="utf-8").splitlines()
    for row in csv.DictReader(lines, delimiter="\t"):
        file = DATA / folder / row["file"]
        if file.suffix != ".xlsx" and file.name not in WITHOUT_CLEAR_HEADINGS:
            titles = TITLES[:-1] if file.name == "s13_doodle.csv" else TITLES  # it has its own
            text = file.read_text(encoding="utf-8-sig")
            assert_titles_change_nothing(load, text, row["method"], titles)


@pytest.mark.parametrize("method", ["irv", pytest.param("plurality", marks=pytest.mark.long)])
@pytest.mark.parametrize(
    "table",
    [
        'SubmissionId,"Chair - 1","Chair - 2"/"811","Ann","Ben"/"815","Ben",""/"819","Ann",""',
        "Chair 1,Chair 2/Ann,Ben/Ben,Ann/Ann,Ben",
        "Chair 1,Chair 2/Ann,Ben/Ben/Ann",
        "President,Treasurer/Ann,Cy/Ben,Di/Ann,Di/Ann,Cy",
        ",Ann,Ben/1,Ann,Ben/2,Ben,Ann/3,Ann,Ben",
        "Your vote/Ann/Ben/Ann",
        "Ann,5/Ben,3",
        "Red;26/Green;29/Blue;31",
        "Ann;5/Ben;3/Total;8",
        "5,Ann,Ben/3,Ben,Ann",
        "Pia,Ann/Quin,Ben/Ron,Ann/Sue,Ann",
    ],
)
def test_a_title_does_not_turn_lines_into_lists(load, table, method):
    assert_titles_change_nothing(load, table.replace("/", "\n"), method, TITLES[:2])


@pytest.mark.parametrize(
    ("text", "method", "winner", "ballots"),
    [
        ("Spring election/Ann,Ben/Ben,Ann/Ann/Ann,Ben", "irv", "Ann", 4),
        ("Spring election/Zoe,Yan/Ann,Ben/Ben,Ann/Ann,Ben/Ann,Ben/Ann,Ben", "irv", "Ann", 6),
        ("Spring election,/Ann,5/Ben,3", "plurality", "Ann", 8),
        ("Club election/Ann,4/Ben,14/Cy,23/Dee,12", "plurality", "Cy", 53),
        ("Club election/Ann;4/Ben;14/Cy;23/Dee;12/Total;53", "plurality", "Cy", 53),
        ("Club election/Ann,Cy,Ben/Ann,Ben,Cy/Ben,,/Ann,Cy,/Ann,Ben,/Ann,,", "irv", "Ann", 6),
        ("Cup/Team 1,Team 2/Team 3,Team 4/Team 4,Team 3/Team 3,Team 4/Team 3", "irv", "Team 3", 5),
        ("Chair/Ward, Ann/Bird, Ben/Bird, Ben", "plurality", "Bird, Ben", 3),
        ("Date/Sunday, 9/Monday, 10/Monday, 10", "plurality", "Monday, 10", 3),
        ("Fee/€1,500/€2,000/€2,000", "plurality", "€2,000", 3),
        ("Film/Who framed the rabbit?/Up/Up", "plurality", "Up", 3),
        ("Vote/Candidate 1/Candidate 2/Candidate 2", "plurality", "Candidate 2", 3),
        ("Name, Choice 1, Choice 2/Ward,Ann,Ben/Pia,Ben,Ann/Ron,Ann,Ben", "irv", "Ann", 3),
        (
            "Lunch/Rank 1;Rank 2;Rank 3/No;Yes;Abstain/Yes;No;Abstain/Yes;No;Abstain",
            "irv",
            "Yes",
            3,
        ),
        ("Chair/v0,Mon 10:00/v1,Mon 10:00/v2,Fri 9:00/v3,Tue 11:00", "plurality", "Mon 10:00", 4),
        ("Board/Ann,Ben/Cat,Dan/Cat,Eve/Cat,Dan/Fay,Dan/Cat,Eve", "approval", "Cat", 6),
        ("Board/Zoe,Yan/Ann,Ben/Ben,Ann/Ann,Ben", "irv", "Ann", 4),
        ("Board/Ben,Ward/Ann,Cy/Cy,Ben/Ann,Ben", "approval", "Ben", 4),
        ("Board/Cy;House/Cy;Ann/Ann;Cy/Ben;Cy", "approval", "Cy", 4),
        ("Board/Name,Approve/Pia,Approve/Ron,Reject/Sue,Reject", "plurality", "Reject", 3),
        ("Name,Approve/Pia,Approve/Ron,Reject/Sue,Reject", "plurality", "Reject", 3),
        ("Fee/Member,Against/Al,Approve/Bo,Against/Cy,Approve", "plurality", "Approve", 3),
        ("Fee/Owner,Reject/Al,Approve/Bo,Reject/Cy,Approve", "plurality", "Approve", 3),
        ("Fee/Full name,Oppose/Al,Approve/Bo,Oppose/Cy,Approve", "plurality", "Approve", 3),
        ("Board/Delegate,Ben/Pia,Ben/Ron,Ann/Sue,Ann", "plurality", "Ann", 3),
        ("Who pays/Owner/Tenant/Owner", "plurality", "Owner", 3),
        ("Fee/Zoe,Reject/Al,Approve/Bo,Reject/Cy,Approve/Di,Approve", "plurality", "Approve", 5),
        ("Zoe,Reject/Al,Reject/Bo,Approve/Cy,Approve/Di,Approve", "plurality", "Approve", 5),
        ("Ann/yes/no/Ann/yes", "plurality", "Ann", 3),
        ("Name,Fee/Al,Approve/Bo,Approve/Cy,/Name,Fee/Di,Approve/Ed,", "plurality", "Fee", 5),
        ("Name,Ann/Al,Approve/Bo,Ann/Cy,Approve/Di,yes", "plurality", "Ann", 4),
        ("Name,Ann/Al,Approve/Bo,Ann/Cy,Approve/Di,no", "plurality", "Ann", 4),
        ("Name,Ann/Al,Approve/Bo,Approve/Cy,/Winner,Ann", "approval", "Ann", 3),
        ("Board/Name,Ann/Al,Ann/Bo,Ben/Cy,Ann/Di,Si", "plurality", "Ann", 4),
        ("Reject/Approve/Reject/Approve/Approve", "plurality", "Approve", 5),
        ("Zoe,Ann/Al,Ben/Bo,Ann/Cy,X/Di,Ben/Ed,Ben", "plurality", "Ben", 6),
        ("Board/Zoe,Ann/Al,Ben/Bo,Ann/Cy,X/Di,Ben/Ed,Ben", "plurality", "Ben", 6),
        ("Fee/Zoe,Abstain/Al,Approve/Bo,Abstain/Cy,Approve/Di,Approve", "plurality", "Approve", 5),
        ("Fee/Zoe,Oppose/Al,Approve/Bo,Oppose/Cy,Approve/Di,Approve", "plurality", "Approve", 5),
    ],
)
def test_a_heading_is_not_taken_for_a_title(load, text, method, winner, ballots):
    result = counted(load(text.replace("/", "\n"), method, confirm_defaults=True))

    assert (result.winners, result.ballots) == ((winner,), ballots)


def test_a_title_can_have_several_cells_if_the_table_has_more(load):
    table = "Ann,Ben,Cy,Total\nx,,,1\nx,x,,2\nx,,x,2\n"

    assert_titles_change_nothing(load, table, "approval", ["Election,Spring 2026\n"])


def test_unknown_headings_that_decide_get_a_note(load):
    text = "Wahl\nErste,Zweite\nAnn,Ben\nBen,Ann\nAnn,Ben\n"

    assert "the headings (--read heading=2)" in load(text).notes[0]
    assert load(text, "irv", "heading=2", "shape=ranking").count == 3
    assert not load(text, "irv", "heading=1").notes


def test_a_table_that_needs_its_title_gets_a_note(load):
    text = "Board\nAnn,Ben\nCat,Dan\nCat,Eve\nCat,Dan\nFay,Dan\nCat,Eve\n"

    note = load(text, "approval").notes[0]

    assert "Line 2 was read as a ballot. If it has the headings, use --read heading=2." in note
    assert not load(text, "approval", "heading=1").notes


def test_a_title_is_listed_and_can_name_the_question(load):
    data = load(
        "Spring election\nId,Chair 1,Chair 2\n7,Ann,Ben\n9,Ann,\n", "irv", "question=Spring"
    )

    assert "no ballots: line 1" in data.read


def test_a_title_keeps_its_number_as_a_column_of_a_turned_table(load):
    text = "Board\nCandidate,Pia,Quin,Ron\nAnn,1,1,2\nBen,2,2,1\n"

    assert counted(load(text, "irv", "shape=turned", "columns=3,4")).winners == ("Ann",)


def test_a_line_of_candidates_below_a_title_gets_a_note_if_it_decides(load):
    lines = ["Spring election", "Ann,Ben,Cleo", "Ann", "Ann", "Ben,Ann", "Ben", "Ben", "Cleo,Ann"]
    data = load("\n".join(lines))
    assert any("heading=2" in note for note in data.notes)
