"""The page of the members after sealing warns about what a change does."""

from __future__ import annotations

import re

import pytest

from ballot.client import new_id
from ballot.election.messages import Ballot, CastBallot
from ballot.report.action_words import REVEALS_BALLOT
from tests.ballot.web.board_site import KEY, PATH, Client, board_site, words
from tests.ballot.web.office.test_second_officer import vote_for

MEMBERS = f"{PATH}/members"


@pytest.fixture
def board(tmp_path):
    with board_site(tmp_path) as found:
        yield found


@pytest.mark.long
def test_both_officers_learn_that_a_new_member_may_be_on_the_list_already(board):
    added = board.press("Ann", MEMBERS, action="add", text="name,email\nZoe Quill,z@work.example")
    page = added.headers["location"]
    assert "more than once: Zoe Quill" in words(board.send("Ann", page).text)
    ((request, fields),) = board.requests("Bob")
    assert "more than once: Zoe Quill" in request
    board.press("Bob", action="confirm", **fields)
    assert "more than once: Zoe Quill" in words(board.send("Ann", page).text)
    other = board.press("Ann", MEMBERS, action="add", text="name,email\nUma,uma@work.example")
    assert other.headers["location"] == MEMBERS


@pytest.mark.long
def test_the_page_and_its_button_warn_that_an_invalid_ballot_is_revealed(board):
    board.both(action="open")
    board.both(action="close")
    page = board.send("Ann", MEMBERS).text
    assert REVEALS_BALLOT in words(page) and f'data-sure="{REVEALS_BALLOT}' in page


@pytest.mark.long
def test_the_form_is_kept_if_the_writers_stop_answering_during_the_change(board, monkeypatch):
    command = Client.command

    async def fail(client, sent, *, timeout):
        board.writers[sent.key].silent = True
        return await command(client, sent, timeout=timeout)

    monkeypatch.setattr(Client, "command", fail)
    page = board.press("Ann", MEMBERS, action="add", text="name\nUma Vale")
    assert page.status_code == 503 and "Uma Vale" in words(page.text)


def selected(board, number):
    field = f"member{number}"
    return {field: re.search(f'name="{field}" value="([^"]*)"', board.send("Ann", MEMBERS).text)[1]}


@pytest.mark.long
def test_an_addition_that_still_waits_is_withdrawn_instead_of_removed(board):
    added = board.press("Ann", MEMBERS, action="add", text="name,email\nZoe Quill,z@work.example")
    assert "withdraw or decline" in board.send("Ann", added.headers["location"]).text
    refused = board.press("Ann", MEMBERS, action="remove", **selected(board, 4))
    assert "Zoe Quill has not been added yet. You can withdraw" in refused.text
    ((_, fields),) = board.requests("Ann")
    board.press("Ann", action="decline", **fields)
    refused = board.press("Ann", MEMBERS, action="remove", **selected(board, 4))
    assert "Zoe Quill was not added." in refused.text


@pytest.mark.long
def test_officers_see_which_ballots_were_declared_invalid(board):
    board.both(action="open")
    for member in board.store.members(KEY)[:2]:
        for (key, writer), id in zip(board.writers.items(), ("jon", "lea"), strict=True):
            ballot = Ballot(member.code, vote_for(id))
            writer.done(CastBallot(command_id=new_id(), key=key, actor="v", ballot=ballot))
    board.both(action="close")
    board.both(MEMBERS, action="invalid", **selected(board, 1))
    board.both(MEMBERS, action="valid", **selected(board, 2))
    assert "(33.3%). 1 ballot was declared invalid" in words(board.send("Ann").text)
    board.both(action="certify")
    page = words(board.send("Ann", MEMBERS).text)
    assert "Zoe Quill Ballot declared invalid" in page and "Yan Rook Has voted" in page
