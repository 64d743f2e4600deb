"""Quorums and majorities as people write them."""

from __future__ import annotations

import pytest

from ballot.election.messages import Rules
from ballot.election.quorum import words_problem
from ballot.office.draft.election_file import BadFile, PaperFile, PaperQuestion


@pytest.mark.parametrize(
    "rules",
    [
        *({"threshold": text} for text in ("2/3", "2/3 of the votes", "66.7% majority")),
        *({"quorum": text} for text in (45, "45 votes", "25% of all members", "sqrt(voters)")),
        {"majority": "3:1"},
    ],
)
def test_words_that_say_what_is_counted(rules):
    assert words_problem(Rules(**rules)) is None


@pytest.mark.parametrize(
    ("rules", "text"),
    [
        (
            {"threshold": "2/3 of all owners"},
            "'2/3 of all owners' would only mean 2/3 of the votes",
        ),
        ({"threshold": "3/4 of members present"}, "write '3/4' if that is what you intend"),
        ({"quorum": "25% of the votes"}, "would only mean 25% of all who may vote"),
        ({"majority": "2:1 of all members"}, "would only mean 2:1 of the votes"),
    ],
)
def test_new_elections_refuse_words_that_nobody_reads(rules, text):
    """With "2/3 of all owners", 7 of 100 owners would carry a motion."""
    assert text in (words_problem(Rules(**rules)) or "")
    answers = {"yes": "Yes", "no": "No"}
    question = PaperQuestion(
        title="Roof?", method="motion", candidates=answers, rules=Rules(**rules)
    )
    file = PaperFile(key="lake/roof", title="Roof", people="m.csv", questions=(question,))
    with pytest.raises(BadFile, match="would only mean"):
        file.definitions()
