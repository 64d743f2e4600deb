"""After the close, the officers' page begins with the results and with what they have to do."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from ballot.election.counting.tally import CountInputs, count
from ballot.web.base.jobs import CountError
from ballot.web.results.counts import Counts
from tests.ballot.election.counting.test_motion import CARRIED, TIED, WHY, tied
from tests.ballot.web.board_site import CHAIR, QUESTIONS, TREASURER, board_site, words
from tests.ballot.web.office.test_second_officer import AT, COMBINED, enter_box, vote_for


@pytest.fixture
def votes():
    return {CHAIR: {"jon": 2, "kim": 1}, TREASURER: {"lea": 1, "max": 1}}


@pytest.fixture
def board(tmp_path, votes):
    """A closed vote with paper ballots. The count of a question without `votes` fails."""

    async def result(counts, known):
        if known.key not in votes:
            raise CountError("The count failed.")
        ballots = {vote_for(id): n for id, n in votes[known.key].items()}
        counted = count(known.present, ballots, CountInputs(lot="seed"))
        return SimpleNamespace(result=counted, eligible=3)

    questions = tuple(replace(each, tie="1") for each in QUESTIONS)
    with board_site(tmp_path, questions=questions) as board, pytest.MonkeyPatch.context() as patch:
        patch.setattr(Counts, "result", result)
        board.both(action="open")
        enter_box(board)
        ((_, fields),) = board.requests("Bob")
        board.press("Bob", action="confirm", **fields)
        for writer in board.writers.values():
            writer.commands.run_turn(AT)
        yield board


def assert_order(answer, *texts):
    page = words(answer.text)
    assert sorted(texts, key=page.index) == [*texts]


def test_results_and_ties_come_before_the_box_numbers(board):
    results = "Chair Jon has won the count", "2 of 3 votes", "Treasurer A tie: Lea and Max"
    assert_order(board.send("Ann"), *results, "How was it decided?", COMBINED, "officer to declare")


@pytest.mark.long
def test_both_officers_see_the_result_that_they_declare_final(board):
    board.press("Ann", action="certify")
    assert_order(board.send("Bob"), "Jon has won the count", "Agree")
    ((_, fields),) = board.requests("Bob")
    board.press("Bob", action="confirm", **fields)
    final = board.send("Ann")
    assert_order(final, "The result is final", "Jon wins", "remains vacant", "Save for the minutes")
    assert 'value="tie"' not in final.text


@pytest.mark.long
def test_a_failed_count_hides_no_other_result(board, votes):
    del votes[CHAIR]
    assert_order(board.send("Ann"), "Chair The count failed.", "Treasurer A tie")


@pytest.mark.long
@pytest.mark.parametrize("is_old", [False, True])
def test_only_an_older_motion_has_a_correction(board, monkeypatch, is_old):
    motion = tied(is_old=is_old)
    motion.break_tie(TIED, ["yes"])

    async def result(counts, known):
        return SimpleNamespace(result=motion.result(), eligible=5)

    for key in board.writers:
        board.state(key).definition = motion.sealed
    with monkeypatch.context() as patch:  # it must end before the patches of `board`
        patch.setattr(Counts, "result", result)
        page = words(board.send("Ann").text)
    assert CARRIED.partition(":")[2] in page
    for text in ("(corrected result)", WHY, "The signed result reads"):
        assert (text in page) == is_old


@pytest.mark.long
def test_a_tied_motion_suggests_a_casting_vote(board, monkeypatch):
    assert "casting vote" not in board.send("Ann").text.lower()
    motion = tied(is_old=False)

    async def result(counts, known):
        return SimpleNamespace(result=motion.result(), eligible=5)

    for key in board.writers:
        board.state(key).definition = motion.sealed
    with monkeypatch.context() as patch:
        patch.setattr(Counts, "result", result)
        page = board.send("Ann").text
    assert "casting vote" in page and 'placeholder="Casting vote' in page
    for text in ("can win", "run-off", "drawing lots", "Lots drawn", "seat"):
        assert text not in words(page)


@pytest.mark.long
def test_officers_see_a_restore_before_they_declare_the_result_final(board, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(Counts, "warning", lambda counts, known: "Ballots may be missing")
        assert_order(board.send("Ann"), "Ballots may be missing", "the result final")
