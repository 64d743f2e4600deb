"""The desk: who takes a paper ballot, and what officers see before a spreadsheet is entered."""

from __future__ import annotations

import re
from html import unescape
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from ballot.election.messages import WithdrawCandidate
from ballot.office.database import Member, Proxy
from ballot.office.draft.form import QuestionForm
from ballot.report.opening_status import KEY_IS_LOST
from ballot.web.base import jobs
from ballot.web.office import vote_problems
from ballot.web.office.paper_ballots_page import advice
from tests.ballot.samples import AT
from tests.ballot.web.board_site import CHAIR, KEY, PATH, board_site, words

DESK = f"{PATH}/slips"
QUESTIONS = (
    QuestionForm(title="Chair", method="irv", candidates="Jon\nKim\nLea"),
    QuestionForm(title="Boat", method="motion"),
)
TABLES = {
    "table1": ("chair.csv", b"No.,Jon,Kim,Lea\n1,1,2,3\n2,2,3,1\n3,2,,\n"),
    "table2": ("boat.csv", b"Yes,No\nx,\nx,x\n"),
}


@pytest.fixture(autouse=True)
def jobs_in_this_process(monkeypatch):
    async def run(job, *arguments):
        return job(*arguments)

    monkeypatch.setattr(jobs, "run", run)


@pytest.fixture
def board(tmp_path):
    """An open vote with a single officer."""
    with board_site(tmp_path, ["Ann"], QUESTIONS) as found:
        found.press("Ann", action="open")
        yield found


def hidden(page):
    found = re.findall(r'type="hidden" name="([^"]+)" value="([^"]*)"', page)
    return {name: unescape(value) for name, value in found}


def hand_out(board, button="member"):
    value = re.search(f'name="{button}" value="([^"]+)"', board.send("Ann", DESK).text)[1]
    return board.press("Ann", DESK, **{button: value}).text


def upload(board, tables=TABLES):
    for _ in range(3):
        page = hand_out(board)
    form = {**hidden(page), "action": "count", "box": "3", "total2.no": "1"}
    return board.send("Ann", DESK, "POST", data=form, files=tables).text


def test_an_upload_is_entered_only_after_its_preview(board):
    page = upload(board)
    text = words(page)
    assert "Row 3: 1. Lea, 2. Jon, 3. Kim" in text
    assert "Ballots with a mistake Row 4: 2. Jon Columns that are not counted: No." in text
    assert "Yes 1, No 1, Abstain 0 Invalid ballots: 1" in text
    assert not board.state(CHAIR).paper_ballots.counted_at
    assert board.press("Ann", DESK, **hidden(page), action="count").status_code == 303
    assert board.state(CHAIR).paper_ballots.counted_at


@pytest.mark.long
def test_going_back_keeps_the_numbers_and_damaged_ballots_are_refused(board):
    fields = hidden(upload(board))
    assert 'ballot-box">' in board.send("Ann", DESK).text
    page = board.press("Ann", DESK, **fields, action="correct").text
    assert 'ballot-box" open>' in page and 'required value="3"' in page
    for damaged in ("[", '[[2,["v",[["zoe"]]]]]', '[[3,["v",[["no"]]]],[-1,["v",[["yes"]]]]]'):
        answer = board.press("Ann", DESK, **fields | {"read2": damaged}, action="count")
        assert 'role="alert"' in answer.text
    assert not board.state(CHAIR).paper_ballots.counted_at


@pytest.mark.long
def test_a_spreadsheet_that_was_read_before_a_withdrawal_must_be_uploaded_again(board):
    fields = hidden(upload(board))
    board.command("Ann", CHAIR, WithdrawCandidate, candidate="lea")
    page = board.press("Ann", DESK, **fields, action="correct").text
    assert "Choose a spreadsheet with the ballots for “Chair”" in page
    assert 'name="read1"' not in page and 'name="read2"' in page


@pytest.mark.long
def test_the_second_officer_sees_the_same_summary(tmp_path):
    with board_site(tmp_path, questions=QUESTIONS) as board:
        board.both(action="open")
        page = upload(board)
        board.press("Ann", DESK, **hidden(page), action="count")
        ((text, _),) = board.requests("Bob")
    for part in ("Jon 1, Kim 0, Lea 1", "Invalid ballots: 1", "a rank or a name: 1"):
        assert part in text and part in words(page)
    assert "too many marks" not in text  # it is among the invalid ballots


@pytest.mark.long
def test_answers_can_be_in_the_language_of_the_vote(board):
    vote = board.office.vote(KEY)
    board.store.save(replace(vote, paper=replace(vote.paper, language="de")))
    page = upload(board, TABLES | {"table2": ("boat.csv", b"Antwort\nJa\nEnthaltung\n")})
    assert "Totals: Yes 1, No 1, Abstain 1" in words(page)


@pytest.mark.long
def test_the_minutes_name_the_proxy_who_took_a_ballot(board):
    *others, xia = board.store.members(KEY)
    proxy = Proxy(xia.number, xia.name, xia.email)
    board.store.save_members(KEY, [replace(each, proxy=proxy) for each in others])
    assert "to Xia Stone now. It is the proxy vote for Zoe Quill. This" in words(hand_out(board))
    assert "Give a ballot to Yan Rook now." in words(hand_out(board, "in_person"))
    totals = {"total1.blank": "2", "total2.yes": "2"}
    board.press("Ann", DESK, action="count", box="2", given="2 2", **totals)
    for writer in board.writers.values():
        writer.commands.run_turn(AT)
    minutes = words(board.send("Ann", f"{PATH}/minutes").text)
    assert "Xia Stone for Zoe Quill (on paper)" in minutes and "Yan Rook" not in minutes


@pytest.mark.long
def test_no_paper_is_handed_out_once_the_key_is_lost(board, monkeypatch):
    async def is_lost(office, known):
        return True

    value = re.search('name="member" value="([^"]+)"', board.send("Ann", DESK).text)[1]
    monkeypatch.setattr(vote_problems, "_has_lost_key", is_lost)
    for page in (board.send("Ann", DESK), board.press("Ann", DESK, member=value)):
        assert KEY_IS_LOST in page.text and 'name="member"' not in page.text
    assert not board.state(CHAIR).paper_ballots.given


@pytest.mark.parametrize(
    ("codes", "sentence"),
    [
        ("ppp", "The next 2 members should vote on paper."),
        ("pppp", "The next member should vote on paper."),
        ("pppppoooo", "The next member should vote online."),
    ],
)
def test_the_desk_says_how_the_next_members_should_vote(codes, sentence):
    members = [Member(number=n, name="Jo", code=code) for n, code in enumerate(codes)]
    view = SimpleNamespace(is_on_paper=lambda c: c == "p", has_ballot=lambda c: c == "o")
    assert advice(SimpleNamespace(secrecy="secret"), view, members).endswith(sentence)
