"""The officers' page and the minutes are about all questions of a vote."""

from __future__ import annotations

import asyncio
import re
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from ballot.election.history import Change
from ballot.election.messages import CloseElection, ConfirmAction, RemoveVoters
from ballot.report.history import TOGETHER_MS
from ballot.web.base.cluster_reader import ClusterReader
from ballot.web.public.election_pages import NO_HISTORY
from ballot.web.public.histories import vote_history
from tests.ballot.samples import definition
from tests.ballot.web.board_site import CHAIR, KEY, PATH, TREASURER, board_site, words


@pytest.fixture
def board(tmp_path):
    with board_site(tmp_path) as found:
        found.both(action="open")
        yield found


def only(board, key, kind, **fields):
    """Two officers do something in one question."""
    board.command("Ann", key, kind, command_id=b"1" * 16, **fields)
    board.command("Bob", key, ConfirmAction, command_id=b"1" * 16)


def test_history_and_minutes_have_what_happened_in_question_2(board):
    board.both(action="withdraw", candidate=f"{TREASURER} lea")
    codes = board.store.vote(KEY).hashes([board.store.members(KEY)[0].code])
    only(board, TREASURER, RemoveVoters, credentials=codes, ballots=(b"",))
    board.both(action="close")
    for path in (PATH, f"{PATH}/minutes"):
        lines = re.findall(r"</span> <span>(.*?)</span></li>", board.send("Ann", path).text)
        assert "Treasurer: Lea has withdrawn, by Ann and Bob." in lines
        assert [each for each in lines if "Voting closed" in each] == [
            "Voting closed, by Ann and Bob."
        ]
    minutes = words(board.send("Ann", f"{PATH}/minutes").text)
    assert "Chair: 3 members could vote. Treasurer: 2 members could vote." in minutes


def test_without_the_history_of_a_question_the_page_says_so_and_there_are_no_minutes(
    board, monkeypatch
):
    board.both(action="close")
    assert NO_HISTORY not in board.send("Ann").text
    read = ClusterReader.history

    async def history(reader, key):
        return [] if key == TREASURER else await read(reader, key)

    monkeypatch.setattr(ClusterReader, "history", history)
    page, minutes = board.send("Ann"), board.send("Ann", f"{PATH}/minutes")
    assert (page.status_code, minutes.status_code) == (200, 503)
    assert NO_HISTORY in page.text and NO_HISTORY in minutes.text


def test_the_list_of_votes_has_the_status_of_the_question_that_is_behind(board):
    before = words(board.send("Ann", "/office").text)
    only(board, CHAIR, CloseElection)
    assert words(board.send("Ann", "/office").text) == before


def test_the_page_names_a_community_whose_copy_of_question_2_does_not_answer(board, monkeypatch):
    async def copy(reader, key, node):
        return key != TREASURER

    assert "All communities have a copy" in board.send("Ann").text
    monkeypatch.setattr(ClusterReader, "copy", copy)
    assert ": no answer</h2>" in board.send("Ann").text


@pytest.mark.parametrize(
    ("times", "titles"),
    [
        (([5], [0], [9]), [""]),
        (([0, 2], [3, 4], [1, 5]), ["", ""]),
        (([0, 9], [9], [9]), ["Boat (1): ", ""]),
        (([0], [0], [TOGETHER_MS + 1]), ["Boat (1) and Boat (2): ", "Roof: "]),
    ],
)
def test_equal_lines_stand_once_if_they_have_about_the_same_time(times, titles):
    names = dict(zip("abc", ("Boat", "Boat", "Roof"), strict=True))

    async def history(key):
        return [Change(1, "", at, "ballot_validated") for at in times["abc".index(key)]]

    sealed = {key: replace(definition(), title=title) for key, title in names.items()}
    lines = asyncio.run(vote_history(SimpleNamespace(history=history), sealed))
    assert [line.text for line in lines] == [
        f"{each}A ballot was declared valid." for each in titles
    ]
