"""Each event, action and status has its words: a new one fails here, and not on a page."""

from __future__ import annotations

import asyncio
import re
from importlib.resources import files
from types import SimpleNamespace
from typing import get_args
from unittest.mock import AsyncMock

import pytest
from litestar.exceptions import ClientException

from ballot.election.action_rules import ACTION_RULES, RULE_OF_KIND
from ballot.election.history import Change, History
from ballot.election.messages import EVENT_KINDS, Action, CloseElection, ElectionCommand
from ballot.election.projections import Summary
from ballot.election.state import Status
from ballot.office.actions import ORDER
from ballot.report.action_words import ACTION_WORDS
from ballot.report.history import sentence
from ballot.report.stages import stage_of
from ballot.web.office.buttons import COMMAND_OF_BUTTON, FORM_OF_BUTTON, action_form
from ballot.web.office.vote_page import STEP_OF

NOT_IN_HISTORY = {
    *("ballot_casted", "ballot_replaced", "envelope_casted"),  # they would show who votes when
    *("key_asked", "key_made", "key_confirmed", "envelopes_opened"),  # sites do this by themselves
    "command_permitted",  # the command itself follows
}


def test_each_event_changes_the_figures_and_the_history():
    assert {kind for kind in EVENT_KINDS if not hasattr(Summary, kind)} == set()
    assert {kind for kind in EVENT_KINDS if not hasattr(History, kind)} == NOT_IN_HISTORY


def test_each_action_has_its_rules_its_sentences_and_an_event_of_its_own():
    assert {*get_args(Action)} == {*ACTION_RULES} == {*ACTION_WORDS}
    assert len(RULE_OF_KIND) == len(ACTION_RULES) and {*RULE_OF_KIND} <= {*EVENT_KINDS}


@pytest.mark.parametrize("kind", ACTION_WORDS, ids=lambda kind: kind.__name__)
def test_the_history_fills_each_placeholder_of_an_action(kind):
    event = ACTION_RULES[kind].event.kind
    for each in (event, "action_requested", "action_declined"):
        change = Change(1, "", 0, each, by=("Ann",), officers=("Ann",), asks_for=event)
        text = sentence(change, "")
        assert "Ann" in text and "{" not in text and "another kind" not in text


def test_each_button_of_the_table_is_on_the_page_and_has_one_meaning():
    page = files("ballot.web.office").joinpath("templates/office_vote.html").read_text()
    values = [words.button.value for words in ACTION_WORDS.values() if words.button]
    assert sorted(values) == sorted({*re.findall(r'command\("([^"]+)"', page)})
    assert FORM_OF_BUTTON.keys().isdisjoint(values)


class Adjourn(ElectionCommand, frozen=True, kw_only=True, tag="adjourn"):
    place: str
    days: int
    is_public: bool = False


def test_the_form_of_a_new_action_follows_from_the_fields_of_its_command(monkeypatch):
    monkeypatch.setitem(COMMAND_OF_BUTTON, "adjourn", Adjourn)
    monkeypatch.setitem(ACTION_RULES, Adjourn, ACTION_RULES[CloseElection])
    actions = AsyncMock()
    actions.read_state.return_value = SimpleNamespace(request_ids=(), waits=lambda kind: False)

    def press(**typed: str) -> dict[str, object]:
        sent = {"action": "adjourn", "id": "ab", "seen": "3", "reason": "rain", **typed}
        form = action_form({name: [text] for name, text in sent.items()})
        asyncio.run(form.send(actions, None, ()))
        assert actions.act.await_args.args == (Adjourn, "ab", "3")
        return actions.act.await_args.kwargs

    fields = {"reason": "rain", "only": None, "place": "Town hall", "days": 7}
    assert press(place=" Town hall ", days="7", is_public="on") == {**fields, "is_public": True}
    assert press(place="Town hall", days="7", actor="Bo", color="red") == fields
    with pytest.raises(ClientException):
        press(place="Town hall")
    assert actions.act.await_count == 2


@pytest.mark.parametrize("status", get_args(Status))
def test_each_status_has_its_stage_and_its_step(status):
    assert stage_of(status).status
    assert status in ORDER and status in STEP_OF
