"""The page of the members after sealing warns about what a change does."""

from __future__ import annotations

import pytest

from ballot.report.action_words import REVEALS_BALLOT
from tests.ballot.web.board_site import PATH, board_site, words

MEMBERS = f"{PATH}/members"


@pytest.fixture
def board(tmp_path):
    with board_site(tmp_path) as found:
        yield found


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


def test_the_page_and_its_button_warn_that_an_invalid_ballot_is_revealed(board):
    board.both(action="open")
    board.both(action="close")
    page = board.send("Ann", MEMBERS).text
    assert REVEALS_BALLOT in words(page) and f'data-sure="{REVEALS_BALLOT}' in page
