"""The officers' page and the minutes are about all questions of a vote."""

from __future__ import annotations

import asyncio
import re
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from ballot.client import new_id
from ballot.election.history import Change
from ballot.election.messages import Ballot, CastBallot, CloseElection, ConfirmAction, RemoveVoters
from ballot.office.database import Proxy
from ballot.report.history import TOGETHER_MS
from ballot.web.base.cluster_reader import ClusterReader
from ballot.web.public.election_pages import NO_HISTORY
from ballot.web.public.histories import vote_history
from tests.ballot.samples import chosen, definition
from tests.ballot.web.board_site import CHAIR, KEY, PATH, QUESTIONS, TREASURER, board_site, words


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


def test_the_minutes_name_proxies_who_have_voted_and_others_only_on_request(board):
    zoe, yan, xia = board.store.members(KEY)
    proxy = Proxy(zoe.number, zoe.name)
    board.store.save_members(KEY, [replace(yan, proxy=proxy), replace(xia, proxy=proxy)])
    ballot = Ballot(yan.code, chosen("v", ""))
    board.writers[CHAIR].done(CastBallot(command_id=new_id(), key=CHAIR, actor="v", ballot=ballot))
    board.both(action="close")
    minutes = words(board.send("Ann", f"{PATH}/minutes").text)
    assert "Zoe Quill for Yan Rook" in minutes
    assert "Xia" not in minutes and "Who took part" not in minutes
    answer = board.send("Ann", f"{PATH}/minutes?names=1")
    assert answer.headers["content-disposition"].endswith('-with-names.html"')
    with_names = words(answer.text)
    assert "Who took part Yan Rook" in with_names and "Xia" not in with_names


@pytest.mark.long
def test_the_minutes_have_the_text_below_a_question(tmp_path):
    questions = (QUESTIONS[0], replace(QUESTIONS[1], about="For <two> years.\nUnpaid."))
    with board_site(tmp_path, questions=questions) as board:
        board.both(action="open")
        board.both(action="close")
        assert "For &lt;two&gt; years.<br>Unpaid." in board.send("Ann", f"{PATH}/minutes").text


@pytest.mark.long
def test_a_new_owner_reads_the_language_of_the_vote_or_a_chosen_one(board):
    def new_link(**form):
        page = board.send("Ann", f"{PATH}/members").text
        (mark,) = re.findall(r'name="member1" value="(\w+)"', page)
        board.both(f"{PATH}/members", action="new-link", member1=mark, **form)
        board.send("Ann", f"{PATH}/members")
        return board.store.members(KEY)[0].language

    assert new_link(name="Omar", language="ar") == "ar"
    assert new_link() == "ar"
    assert new_link(name="Buyer") == ""
    refused = board.press("Ann", f"{PATH}/members", action="new-link", language="xx")
    assert refused.status_code == 400


@pytest.mark.long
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


@pytest.mark.long
def test_the_list_of_votes_has_the_status_of_the_question_that_is_behind(board):
    before = words(board.send("Ann", "/office").text)
    only(board, CHAIR, CloseElection)
    assert words(board.send("Ann", "/office").text) == before


@pytest.mark.long
def test_the_page_names_a_community_whose_copy_of_question_2_does_not_answer(board, monkeypatch):
    async def copy(reader, key, node):
        return key != TREASURER

    assert "All communities have a copy" in board.send("Ann").text
    monkeypatch.setattr(ClusterReader, "copy", copy)
    assert "<h2>No response from " in board.send("Ann").text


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
