"""One class answers for all questions of a vote."""

from msgspec.structs import replace

from ballot.election.messages import Paper
from ballot.election.vote import Vote
from tests.ballot.samples import definition

CHAIR = replace(
    definition("plurality", roll="codes"), title="Chair", opens=1, closes=2, time_zone="Asia/Tokyo"
)


def test_a_vote_has_the_title_of_its_paper_or_of_its_only_question():
    paper = Paper("lake/board", ("lake/board-1", "lake/board-2"), 3, b"", "Board")
    board = Vote(replace(CHAIR, title=title, paper=paper) for title in ("Chair", "Treasurer"))
    assert (board.title, board.paper) == ("Board", paper)
    assert (board.opens, board.closes, board.time_zone) == (1, 2, "Asia/Tokyo")
    assert Vote([replace(CHAIR, paper=replace(paper, title=""))]).title == "Chair"
    assert (Vote([CHAIR]).title, Vote([CHAIR]).paper) == ("Chair", None)


def test_a_vote_without_questions_has_nothing():
    draft = Vote([])
    assert (draft.title, draft.time_zone, draft.opens, draft.closes) == ("", "", 0, 0)
    assert not (draft.has_codes or draft.is_secret or draft.by_share)


def test_a_vote_promises_only_what_each_question_keeps():
    secret = replace(CHAIR, secrecy="secret")
    assert Vote([secret, secret]).is_secret and not Vote([secret, CHAIR]).is_secret
    assert Vote([CHAIR]).has_codes and not Vote([CHAIR, replace(CHAIR, roll="open")]).has_codes
    assert Vote([CHAIR, replace(CHAIR, roll="shares")]).by_share and not Vote([CHAIR]).by_share


def test_a_vote_is_as_far_as_its_slowest_question():
    assert Vote.status(["certified", "opening", "closed"]) == "opening"
    assert Vote.status(["voided", "open"]) == "open"
