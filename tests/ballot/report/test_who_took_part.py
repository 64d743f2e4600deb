"""The minutes explain why they list more members than the turnout counts."""

from __future__ import annotations

import pytest

from ballot.election.messages import BallotInvalidated, BallotValidated
from ballot.report.history import history_line
from ballot.report.minutes import minutes


@pytest.mark.long
@pytest.mark.parametrize("event", [BallotInvalidated, BallotValidated])
def test_an_invalid_ballot_is_explained_above_the_names(event):
    history = [history_line(event.kind, 0, "A change.", "")]
    names = minutes("A boat?", (), history, voters=["Ida", "Jon"]).partition("Who took part")[2]
    assert ("does not count towards the turnout" in names) == (event is BallotInvalidated)
