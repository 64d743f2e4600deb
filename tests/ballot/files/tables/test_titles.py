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
from tests.ballot.files.tables.answers import expanded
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


@pytest.mark.parametrize(
    "seeds",
    [range(4), pytest.param(range(4, 200), marks=[pytest.mark.long, pytest.mark.very_long])],
)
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


def test_a_title_can_have_several_cells_if_the_table_has_more(load):
    table = "Ann,Ben,Cy,Total\nx,,,1\nx,x,,2\nx,,x,2\n"

    assert_titles_change_nothing(load, table, "approval", ["Election,Spring 2026\n"])


def test_a_title_is_listed_and_can_name_the_question(load):
    data = load(
        "Spring election\nId,Chair 1,Chair 2\n7,Ann,Ben\n8,Ben,Ann\n9,Ann,\n",
        "irv",
        "question=Spring",
    )

    assert "no ballots: line 1" in data.read


def test_a_title_keeps_its_number_as_a_column_of_a_turned_table(load):
    text = "Board\nCandidate,Pia,Quin,Ron\nAnn,1,1,2\nBen,2,2,1\n"

    assert counted(load(text, "irv", "shape=turned", "columns=3,4")).winners == ("Ann",)


def test_a_question_that_may_be_a_title_is_not_offered_again(tmp_path):
    file = tmp_path / "votes.csv"
    file.write_text(expanded("Vote 2026 / Second round, by paper / Fay,Cy / 3*Fay / 4*x / 4*,x"))

    with pytest.raises(AmbiguousTable) as question:
        load_election(file, method="plurality", told=told(["question=Second round"]))

    answers = question.value.doubt.answers
    assert ("question=Second round",) not in [answer.read for answer in answers]
