"""The names under which results show candidates."""

from __future__ import annotations

import pytest

from ballot.election.messages import Candidate
from ballot.election.short_names import SHORT_CHARS_MAX, Name, short_names

LONGEST = "x" * SHORT_CHARS_MAX


@pytest.mark.parametrize(
    ("people", "names"),
    [
        ([("Ann (Greens)", None)], [Name("Ann", "Ann", "Greens")]),
        ([(LONGEST, None)], [Name(LONGEST, LONGEST)]),
        ([(LONGEST + "y", None)], [Name(LONGEST + "y", LONGEST[:-1] + "…")]),
        ([("Ann", "D"), ("Ann", "R")], [Name("Ann", "Ann (D)", "D"), Name("Ann", "Ann (R)", "R")]),
        (
            [("Ann", "D"), ("Ann", "D")],
            [Name("Ann (no. 1)", "Ann (no. 1)", "D"), Name("Ann (no. 2)", "Ann (no. 2)", "D")],
        ),
    ],
    ids=["party in brackets", "longest", "too long", "two parties", "one party"],
)
def test_short_names_are_short_and_differ(people, names):
    candidates = [Candidate(f"c{n}", name, party) for n, (name, party) in enumerate(people)]
    assert [*short_names(candidates).values()] == names
