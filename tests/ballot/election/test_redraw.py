"""Whether a recount has other winners only because its lots fell differently."""

from __future__ import annotations

from functools import partial

import pytest

from ballot.election.counting.tally import CountInputs, count
from ballot.election.messages import CandidateChanges
from ballot.election.redraw import find_redraw, has_lots
from tests.ballot.samples import definition, ranked

TIED = {"a": 3, "b": 3, "c": 1}


def counter(ballots, lot, *withdrawn):
    """Returns a count by IRV, which takes a hook for its draws."""
    inputs = CountInputs(lot=lot, changes=CandidateChanges(withdrawn))
    choices = {ranked(text): number for text, number in ballots.items()}
    counted = partial(count, definition(), choices, inputs)
    return lambda hook=None: counted(on_draw=hook)


@pytest.mark.parametrize(("ballots", "draws"), [(TIED, True), (TIED | {"a": 4}, False)])
def test_only_a_tie_draws_lots(ballots, draws):
    assert has_lots(counter(ballots, "1")()) == draws


def test_a_lot_that_falls_differently_is_named_as_the_only_cause():
    original = counter(TIED, "1")
    winners = original().winners
    recounts = (counter(TIED, str(lot), "c") for lot in range(20))
    again = next(each for each in recounts if each().winners != winners)

    redraw = find_redraw(original, again, again(), {"a", "b"})

    assert (redraw.winners, redraw.is_only_cause) == (winners, True)
    assert [tie.candidates for tie in redraw.ties] == [("a", "b")]


def test_a_tie_that_only_the_recount_has_keeps_its_lot():
    ballots = {"a": 4, "b": 1, "c b": 3}
    again = counter(ballots, "1", "c")
    assert has_lots(again())
    assert find_redraw(counter(ballots, "1"), again, again(), {"a", "b"}) is None
