"""Crosses under "North 1" and "North 2" are votes for two options, unless they are rankings."""

from __future__ import annotations

import json
import re
import shlex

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


@pytest.mark.parametrize("ids", ["Ballot", "Batch ID", "CvrNumber"])
@pytest.mark.parametrize("method", ["plurality", "approval", "star", "irv"])
def test_single_crosses_are_never_merged(count, ids, method):
    ballots = {**SINGLE, (N2,): 30, (): 2}
    assert count(table(ballots, ids), "--method", method) == ({N2}, [])


@pytest.mark.parametrize("ids", ["Ballot", "Batch ID"])
@pytest.mark.parametrize("word", ["", "choice "])
def test_overvotes_do_not_make_a_ranking(count, ids, word):
    ballots = {(N1,): 40, (S1,): 38, (S2,): 12, (N1, S2): 8}
    winners, _ = count(table(ballots, ids, word), "--method", "plurality")
    assert winners == {f"North {word}1"}


def test_two_crosses_for_two_seats(count):
    ballots = {(N2, S2): 9, (N1, N2): 4, (N1, S2): 3}
    assert count(table(ballots), "--method", "plurality", "--seats", "2") == ({N2, S2}, [])


@pytest.mark.parametrize("ids", ["Ballot", "Batch ID", "CvrNumber"])
def test_clear_rankings_get_no_note(count, ids):
    assert count(table(PAIRS, ids), "--method", "plurality") == ({"North"}, [])


@pytest.mark.parametrize("method", ["irv", "plurality"])
def test_headings_that_say_rank_outweigh_the_lines(count, method):
    firsts = table({(N1,): 5, (S1,): 3}, "CvrNumber", "Rank ")
    seconds = table({(N1,): 5, (S1,): 3, (N2,): 9}, "CvrNumber", "Rank ")

    assert count(firsts, "--method", method, "--read", "shape=grid")[0] == {"North"}

    winners, [note] = count(seconds, "--method", method)
    assert winners == {"North"}
    assert "elects 'North Rank 2'" in note


def test_a_shape_that_the_lines_overrule_gets_a_note(count):
    content = table({**PAIRS, (S2,): 2})

    winners, [note] = count(content, "--method", "plurality", "--read", "shape=grid")

    assert winners == {"North"}
    assert "--read columns=" in note
    assert count(content, "--method", "plurality", "--read", "columns=2-5") == ({S2}, [])


@pytest.mark.parametrize(
    ("content", "options", "winners", "others"),
    [
        (table({(N1,): 5, (S1,): 3}), "plurality", {N1}, {"North"}),
        (table({(N1,): 5, (S1,): 3}, "CvrNumber"), "plurality", {"North"}, {N1}),
        (table({(N1,): 5, (S1,): 6, (N1, S2): 2}), "plurality", {"North"}, {S1}),
        (table({(N1,): 5, (S1,): 6, (N1, S2): 2}), "irv", {"North"}, {S1}),
        (table(PAIRS, "Ballot"), "plurality --seats 2", {N1, S2}, {"North", "South"}),
        (table(PAIRS), "plurality --seats 2", {"North", "South"}, {N1, S2}),
        (table({**PAIRS, (N1,): 1}), "approval", {N1}, {"North"}),
    ],
    ids=["firsts", "machine", "overvotes", "irv", "pairs", "batch", "approval"],
)
def test_a_note_leads_to_both_readings(count, content, options, winners, others):
    given = ["--method", *options.split()]
    found, [note] = count(content, *given)
    assert found == winners
    assert {*re.findall("'(.*?)'", note)} == others

    taken, other = map(shlex.split, re.findall(r"\((--.*?)\)", note))
    assert count(content, *given, *taken) == (winners, [])
    assert count(content, *given, *other)[0] == others
    assert not any("numbered" in each for each in count(content, *given, *other)[1])


@pytest.mark.parametrize(("seats", "ballots"), [(1, SINGLE), (2, PAIRS)])
def test_a_site_reads_the_options_of_its_ballot_paper(seats, ballots):
    candidates = tuple(m.Candidate(name, name) for name in OPTIONS)
    contest = m.Contest("ward", "plurality", candidates, m.Rules(), seats=seats)
    definition = m.Definition(title="Ward", contest=contest)

    found = read_table("paper.csv", table(ballots).encode(), definition, m.CandidateChanges())

    counts = {frozenset(choice.marks[0]): n for n, choice in found.ballots}
    assert counts == {frozenset(crosses): n for crosses, n in ballots.items()}
