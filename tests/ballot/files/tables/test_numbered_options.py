"""Crosses under "North 1" and "North 2" are votes for two options, unless they are rankings."""

from __future__ import annotations

import json

import pytest

from ballot.cli.command_line import main
from ballot.election import messages as m
from ballot.office.paper_table import read_table

N1, N2, S1, S2 = OPTIONS = ("North 1", "North 2", "South 1", "South 2")
SINGLE = {(N1,): 3, (N2,): 16, (S1,): 11, (S2,): 10}
PAIRS = {(N1, S2): 9, (S1, N2): 4, (S1,): 1}


def table(ballots, ids="Batch ID", word=""):
    lines = [",".join([ids, *(name.replace(" ", f" {word}") for name in OPTIONS)])]
    for crosses, times in ballots.items():
        for _ in range(times):
            first = "1" if ids == "Batch ID" else f"{100 + len(lines)}"
            lines.append(",".join([first, *(f"{int(name in crosses)}" for name in OPTIONS)]))
    return "\n".join(lines) + "\n"


@pytest.fixture
def count(tmp_path, capsys):
    def run(content, *options):
        (tmp_path / "paper.csv").write_text(content)
        assert main(["count", f"{tmp_path}/paper.csv", "--json", *options]) == 0
        printed = capsys.readouterr()
        assert not printed.err
        result = json.loads(printed.out)
        return {*result["winners"]}, [note for note in result["notes"] if "--read" in note]

    return run


def test_two_crosses_for_two_seats(count):
    ballots = {(N2, S2): 9, (N1, N2): 4, (N1, S2): 3}
    assert count(table(ballots), "--method", "plurality", "--seats", "2") == ({N2, S2}, [])


@pytest.mark.parametrize("ids", ["Ballot", "Batch ID", "CvrNumber"])
def test_clear_rankings_get_no_note(count, ids):
    assert count(table(PAIRS, ids), "--method", "plurality") == ({"North"}, [])


@pytest.mark.parametrize(("seats", "ballots"), [(1, SINGLE), (2, PAIRS)])
def test_a_site_reads_the_options_of_its_ballot_paper(seats, ballots):
    candidates = tuple(m.Candidate(name, name) for name in OPTIONS)
    contest = m.Contest("ward", "plurality", candidates, m.Rules(), seats=seats)
    definition = m.Definition(title="Ward", contest=contest)

    found = read_table("paper.csv", table(ballots).encode(), definition, m.CandidateChanges())

    counts = {frozenset(choice.marks[0]): n for n, choice in found.ballots}
    assert counts == {frozenset(crosses): n for crosses, n in ballots.items()}
