"""Options and clear headings beat columns that only look like marks."""

from __future__ import annotations

import pytest

from ballot.files.dataset import counted
from ballot.files.load import load_election
from tests.ballot.files.tables.answers import outcomes

FORM = "Budget,New roof,Captain\nYes,No,Ida\nYes,Yes,Jon\nYes,No,Ida\nNo,No,Ida\n"
RANKS = "Urn,Desk,Choice 1,Choice 2\n1,1,Ida,Jon\n1,1,Ida,Kim\n1,1,Jon,Ida\n1,1,Ida,\n"
TALLY = ",Votes,Incumbent,Elected\nIda,34,,x\nJon,21,x,\nKim,9,x,\n"


@pytest.mark.parametrize(
    ("text", "method", "read", "winner", "asks"),
    [
        (FORM, "plurality", [], "Ida", True),
        (FORM, "plurality", ["question=Captain"], "Ida", False),
        (FORM, "approval", ["question=capt"], "Ida", False),
        (FORM, "plurality", ["columns=3"], "Ida", False),
        (FORM, "plurality", ["question=roof"], "No", False),
        (RANKS, "irv", [], "Ida", False),
        (RANKS, "schulze", ["columns=3-4"], "Ida", False),
        (RANKS, "plurality", [], "Ida", False),
        ("Nominee" + TALLY, "plurality", [], "Ida", False),
        ("Name" + TALLY, "approval", [], "Ida", False),
        ("Urn,Desk,Order\n1,1,Ida>Jon\n1,1,Ida>Jon\n1,1,Jon>Ida\n", "irv", [], "Ida", True),
        ("Vote method,Ida,Jon\nPost,x,\nPost,x,\nDesk,,x\n", "plurality", [], "Ida", False),
        ("Town,Ida,Jon\nRye,x,\nRye,x,\nEly,,x\nRye,x,\n", "plurality", [], "Ida", False),
    ],
)
def test_marks_do_not_hide_the_votes(tmp_path, text, method, read, winner, asks):
    file = tmp_path / "votes.csv"
    file.write_text(text)
    results, has_asked = outcomes(file, method, read, confirm_defaults=True)
    assert has_asked == asks
    assert [winner] in [[*result.winners] for result in results]


@pytest.mark.parametrize("heading", ["Committee", "Board member", "Candidate"])
def test_programs_get_the_grid_with_a_note_where_people_are_asked(tmp_path, heading):
    file = tmp_path / "votes.csv"
    file.write_text(f"{heading},Ida,Jon\nRye,x,\nRye,x,\nEly,,x\nRye,x,\n")
    data = load_election(file, method="plurality")
    assert [*counted(data).winners] == ["Ida"]
    assert any(heading in note and "Assumed" in note for note in data.notes)
    _, has_asked = outcomes(file, "plurality", confirm_defaults=True)
    assert has_asked
