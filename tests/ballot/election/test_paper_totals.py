"""Totals of paper ballots: which ones the rules accept, and how they are read and exported."""

from __future__ import annotations

from itertools import product

import pytest
from msgspec.structs import replace

from ballot.cluster.versions import level_of
from ballot.election import messages as m
from ballot.election.paper_ballots import box_number, count_problem
from ballot.election.paper_totals import is_exact_without, totals_problem, with_totals_rule
from ballot.election.rules import ballots_counted, count_inputs
from ballot.files.dataset import counted, exported
from ballot.files.export.folder import load, save
from ballot.files.reading import FileError
from ballot.files.withdrawals import with_withdrawals
from ballot.office.paper_table import read_table
from tests.ballot.oracle.held_vote import HeldVote
from tests.ballot.oracle.manual import possible_totals
from tests.ballot.samples import KEY, command

IDS = ("ann", "ben", "cleo")
CANDIDATES = tuple(m.Candidate(id, id.title()) for id in IDS)
OLD = m.Definition("Board", m.Contest("q", "plurality", CANDIDATES, m.Rules(), seats=2))
BOARD = with_totals_rule(OLD)
TOTALS = m.Totals(3, (("ann", 3), ("ben", 2)))


def with_three_on_paper(**options):
    form = {"title": "Board", "method1": "plurality", "seats1": "2", "candidates1": "\n".join(IDS)}
    vote = HeldVote(form, dict.fromkeys("wxyz", 1), **options)
    vote.officer(m.OpenElection)
    vote.vote("w", {"cleo": 1})
    for member in "xyz":
        vote.give_paper(member)
    return vote


def refusal(vote, totals, box=3):
    entry = command(m.CountSlips, ballots=(), totals=totals, box=box, given=3)
    return count_problem(vote.state, entry)


def test_exactly_the_totals_of_some_valid_ballots_are_accepted():
    for limit, size in product((1, 2, 3), range(1, 6)):
        sealed = replace(BOARD, contest=replace(BOARD.contest, max_choices=limit))
        possible = possible_totals(IDS, limit, size)
        for votes in product(range(size + 2), repeat=len(IDS)):
            totals = m.Totals(size, tuple((id, n) for id, n in zip(IDS, votes, strict=True) if n))
            assert (totals_problem(sealed, totals) is None) == (votes in possible), totals


def test_too_few_votes_are_refused_with_both_numbers():
    problem = totals_problem(BOARD, m.Totals(3, (("ann", 2),)))
    assert problem == "there are fewer votes (2) than valid ballots (3)"


@pytest.mark.parametrize(
    ("totals", "gone", "is_exact"),
    [
        (TOTALS, ["ben"], True),  # Ann is on each ballot
        (m.Totals(3, (("ann", 2), ("ben", 1), ("cleo", 1))), ["ann"], False),
        (m.Totals(2, (("ann", 2),)), ["ann"], True),
    ],
)
def test_totals_can_hide_how_many_ballots_become_blank(totals, gone, is_exact):
    assert is_exact_without(totals, 2, gone) == is_exact


def test_the_rules_check_totals_against_the_box_and_the_candidates():
    vote = with_three_on_paper()
    assert refusal(vote, TOTALS) is None
    assert refusal(vote, TOTALS, box=2)
    assert refusal(vote, replace(TOTALS, ballots=4), box=4)
    for extra in (("ben", 2), ("cleo", -1), ("cleo", 2), ("zoe", 1)):
        assert refusal(vote, m.Totals(3, (*TOTALS.votes, extra)))
    assert refusal(with_three_on_paper(is_old=True), TOTALS)
    vote.officer(m.WithdrawCandidate, candidate="ben")
    assert refusal(vote, TOTALS)


def test_only_questions_that_can_use_the_rule_need_a_new_version():
    assert (level_of(OLD), level_of(BOARD)) == (0, 11)
    others = [replace(OLD.contest, seats=1), replace(OLD.contest, method="schulze")]
    for same in (replace(OLD, roll="shares"), *(replace(OLD, contest=each) for each in others)):
        assert with_totals_rule(same) == same


def test_the_rule_stays_out_of_the_rules_that_released_clients_decode_strictly():
    assert BOARD.paper_totals
    assert BOARD.contest == OLD.contest


def test_the_box_number_covers_the_totals():
    boxes = (None, TOTALS, replace(TOTALS, ballots=4), m.Totals(3, (("ann", 2), ("ben", 3))))
    assert len({box_number((), each) for each in boxes}) == len(boxes)


@pytest.mark.parametrize(
    ("table", "others"),
    [
        ("Candidate,Votes\nAnn,3\nBen,2\nBlank,2\nSpoilt,1\nTotal,8", {"blank": 2, "informal": 1}),
        ("Name;Stimmen\nUngültig;1\nAnn;3\nBen;2\nCleo;", {"informal": 1, "cleo": 0}),
        ("Board\nNo.,Name,Tally,Total\n1,Ann,III,3\n2,Ben,II,2", {}),
        ("Votes,Candidate\n3,Ann\n2,Ben", {}),
        ("Ann,3\nBen,2", {}),
        ("Ann,Ben,Blank\n3,2,1", {"blank": 1}),
    ],
)
def test_a_spreadsheet_of_totals_gives_no_ballots(table, others):
    read = read_table("box.csv", table.encode(), BOARD, m.UNCHANGED, "de")
    assert (read.ballots, read.totals) == ((), dict(TOTALS.votes) | others)


@pytest.mark.parametrize(
    "table", ["Ballot,Choice\n1,Ann\n2,Ben", "Ann,Ben,Cleo\n1,1,0", "Votes,Ann,Ben\n3,x,x"]
)
def test_a_spreadsheet_of_ballots_gives_no_totals(table):
    read = read_table("box.csv", table.encode(), BOARD, m.UNCHANGED)
    assert read.ballots and not read.totals


@pytest.mark.parametrize("rows", ["Zoe,3\nBen,2\nAnn,4", "Ben,2\nZoe,3", "Zoe,3\nYan,\nBen,2"])
def test_the_total_of_an_unknown_name_is_not_dropped(rows):
    with pytest.raises(ValueError, match=r"Zoe|expected a number"):
        read_table("box.csv", f"Candidate,Votes\n{rows}".encode(), BOARD, m.UNCHANGED)


@pytest.mark.parametrize(
    "table",
    [
        "Candidate,Votes\nZoe,\nAnn,3\nBen,2",
        "Candidate,Votes\nAnn,3\nZoe,\nBen,2",
        "Ann,3\nBen,2\nZoe",
        "Ann,Zoe,Ben\n3,,2",
    ],
)
def test_an_unknown_name_without_a_total_is_refused(table):
    with pytest.raises(ValueError, match=r"Not on the ballot paper.*Zoe"):
        read_table("box.csv", table.encode(), BOARD, m.UNCHANGED)


def test_an_export_has_only_real_ballots_and_gives_the_same_result(tmp_path):
    vote = with_three_on_paper()
    vote.enter_box(3, dict(TOTALS.votes), "")
    folder = tmp_path / "export"
    ballots = [(n, choice) for choice, n in ballots_counted(vote.state).items()]
    save(exported(folder, KEY, vote.sealed, ballots, count_inputs(vote.state, "lot")))
    assert (folder / "ballots.jsonl").read_text() == '{"n":1,"v":["cleo"]}\n'
    assert counted(load(folder)) == vote.result()
    without_ann = counted(with_withdrawals(load(folder), ["ann"]))
    assert (without_ann.tally, without_ann.blank) == ({"ben": 2, "cleo": 1}, 1)
    with pytest.raises(FileError, match="fewer seats"):
        load(folder, seats=1)
    file = folder / "election.json"
    assert "ballot-election/6" in file.read_text()
    file.write_text(file.read_text().replace('"ballots": 3', '"ballots": 2'))
    with pytest.raises(FileError, match="more votes"):
        load(folder)
