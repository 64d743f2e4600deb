"""Each event, action and status has its words: a new one fails here, and not on a page."""

from __future__ import annotations

from typing import get_args

import pytest

from ballot.election.history import KIND_OF_ACTION, History
from ballot.election.messages import EVENT_KINDS, Action, ChangeOfficers
from ballot.election.projections import Summary
from ballot.election.state import Status
from ballot.office.actions import ORDER
from ballot.report.history import _REQUESTS
from ballot.report.stages import stage_of
from ballot.web.office.vote_page import STEP_OF

NOT_IN_HISTORY = {
    *("ballot_casted", "ballot_replaced", "envelope_casted"),  # they would show who votes when
    *("key_asked", "key_made", "key_confirmed", "envelopes_opened"),  # sites do this by themselves
}


def test_each_event_changes_the_figures_and_the_history():
    assert {kind for kind in EVENT_KINDS if not hasattr(Summary, kind)} == set()
    assert {kind for kind in EVENT_KINDS if not hasattr(History, kind)} == NOT_IN_HISTORY


def test_each_action_has_the_words_of_its_request():
    assert {*get_args(Action)} - {*KIND_OF_ACTION} == {ChangeOfficers}
    assert {*KIND_OF_ACTION.values()} <= {*_REQUESTS}


@pytest.mark.parametrize("status", get_args(Status))
def test_each_status_has_its_stage_and_its_step(status):
    assert stage_of(status).status
    assert status in ORDER and status in STEP_OF
