"""Comments and Markdown fences around a table are no ballots, and hide none."""

from __future__ import annotations

import pytest

from tests.ballot.files.tables.answers import outcomes

BALLOTS = "Ida,Jon\nIda,Kim\nJon,Ida\n"


def assert_three_ballots(file, text):
    file.write_text(text)
    (result,), _ = outcomes(file, "irv", ["ranks"])
    assert (result.winners, result.ballots) == (("Ida",), 3)
    assert {*result.rounds[0].tally} <= {"Ida", "Jon", "Kim"}


@pytest.mark.parametrize(
    "around",
    [
        "# Captain\n{}",
        "#Captain\n#\n# May, hall\n\n{}# end\n",
        "```csv\n{}```\n",
        "# A\n~~~\n{}~~~",
    ],
)
@pytest.mark.parametrize(
    "table",
    [
        f"Favourite,Backup\n{BALLOTS}",
        f"Favourite,Backup\n{BALLOTS}".replace(",", ";"),
        "#,Ida,Jon\n1,1,2\n2,1,2\n3,2,1\n",
        "Vote\nIda\nIda\nJon\n",
    ],
)
def test_comments_add_no_ballots(tmp_path, around, table):
    assert_three_ballots(tmp_path / "votes.csv", around.format(table))


@pytest.mark.parametrize(
    "text",
    [
        "# of ballot,Ida,Jon\n1,1,2\n2,1,2\n3,2,1\n",
        "# of votes,Ida,Jon\n2,1,2\n1,2,1\n",
        "# Your ranking\nIda\nIda,Kim\nJon,Ida\n",
        "# Captain\nIda\nJon\nIda\n",
        "Paper,Ida,Jon\n#1,1,2\n#2,1,2\n#3,2,1\n",
        "Paper,Ida,Jon\n#a,1,2\n#b,1,2\n#c,2,1\n",
        "Paper,Ida,Jon\na,1,2\nb,1,2\n#N/A,2,1\n",
    ],
)
def test_headings_and_ballots_can_begin_with_a_number_sign(tmp_path, text):
    assert_three_ballots(tmp_path / "votes.csv", text)


@pytest.mark.long
def test_headings_below_a_plain_title_are_no_ballot(tmp_path):
    assert_three_ballots(tmp_path / "votes.csv", f"Club election\nFavourite,Backup\n{BALLOTS}")
