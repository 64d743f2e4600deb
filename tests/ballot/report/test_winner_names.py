"""The first sentence of a result names the winner, also after ties and among namesakes."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from ballot.cli.command_line import main
from ballot.election.counting.tally import count
from ballot.election.messages import Candidate, Choice, Contest, Definition, Rules
from ballot.report.names import SHORT_CHARS_MAX, candidate_names
from ballot.report.result_text import result_text
from ballot.report.sentences import headline, rule_sentences, tie_sentences
from tests.ballot.samples import chosen, definition, ranked

LONG = "Friends of the old harbour and its lighthouse, "


def text_of(method: str, ballots: dict[Choice, int], *names: str | Candidate, **given: Any) -> str:
    """The result of candidates "a", "b" and so on as text, with spaces for line breaks."""
    people = tuple(
        name if isinstance(name, Candidate) else Candidate(id, name)
        for id, name in zip("abcdef", names, strict=False)
    )
    contest = Contest("q", method, people, **{"rules": Rules(), **given})
    definition = Definition("Chair", contest)
    return " ".join(
        "\n".join(result_text(definition, count(definition, ballots), width=80)).split()
    )


def scores(**ids: int) -> Choice:
    cells = [tuple(c for c in ids if ids[c] == score) for score in range(5, 0, -1)]
    while not cells[-1]:
        cells.pop()
    return Choice("s", tuple(cells))


@pytest.mark.parametrize(
    ("method", "ballots", "says"),
    [
        (
            "star",
            {scores(a=5, b=4): 3, scores(a=2, b=3, c=5): 4},
            "Ben won the runoff, 4 to 3 against Ann. Chair:",
        ),
        (
            "star",
            {scores(a=5, b=1): 1, scores(a=2, b=3): 1},
            "Ann won the runoff after a tie, 1 to 1 against Ben; total scores broke the tie "
            "between Ann and Ben. Chair:",
        ),
        (
            "approval",
            {chosen("a", "ab"): 4, chosen("a", "b"): 1},
            "Ben won with the approval of 5 of 5 voters (100%). Ann received 1 fewer. Chair:",
        ),
        (
            "plurality",
            {chosen("v", "b"): 5, chosen("v", "a"): 2},
            "Ben won with 5 of 7 votes (71.4%). Ann received 3 fewer. Chair:",
        ),
        (
            "schulze",
            {ranked("b a"): 5, ranked("a c"): 2},
            "Ben won against every other candidate, for example 5 to 2 against Ann. Chair:",
        ),
        (
            "stv-scottish-wigm",
            {ranked("a"): 4, ranked("b"): 6, ranked("c"): 5},
            "Ben won in round 4 with 6 of 6 votes (100%). Chair:",
        ),
    ],
)
def test_the_first_sentence_says_who_won(
    method: str, ballots: dict[Choice, int], says: str
) -> None:
    assert text_of(method, ballots, "Ann", "Ben", "Carla").startswith(says)


def test_the_heading_of_a_page_names_a_whole_committee() -> None:
    people = tuple(Candidate(id, id.upper()) for id in "abcdefgh")
    definition = Definition("T", Contest("q", "approval", people, Rules(), seats=7))
    result = count(definition, {chosen("a", "abcdefg"): 5})
    assert headline(definition, result.winners, "certified") == "A, B, C, D, E, F and G win"


@pytest.mark.parametrize("method", ["plurality", "approval", "irv", "schulze", "star"])
def test_after_a_lot_the_winner_is_named(method: str) -> None:
    kind = {"plurality": "v", "approval": "a", "star": "s"}.get(method, "r")
    ballots = {Choice(kind, ((id,),)): 1 for id in "ab"}  # type: ignore[arg-type]
    assert text_of(method, ballots, "Ann", "Ben").startswith(("Ann won ", "Ben won "))


@pytest.mark.parametrize(
    ("people", "winner"),
    [
        (("John Smith", "John Smith"), "John Smith (no. 2)"),
        (("John Smith", "JOHN  SMITH"), "JOHN SMITH (no. 2)"),
        (("John Smith (Greens)", "John Smith (Labour)"), "John Smith (Labour)"),
        (
            (Candidate("a", "John Smith", "Greens"), Candidate("b", "John Smith", "Labour")),
            "John Smith (Labour)",
        ),
        (
            (Candidate("a", "John Smith", "Labour"), Candidate("b", "John Smith", "Labour")),
            "John Smith (no. 2)",
        ),
        ((Candidate("a", "John Smith", "Labour"), "John Smith"), "John Smith (no. 2)"),
    ],
)
def test_namesakes_are_told_apart(people: tuple[str | Candidate, ...], winner: str) -> None:
    text = text_of("plurality", {chosen("v", "b"): 5, chosen("v", "a"): 2}, *people)
    assert text.startswith(f"{winner} won with 5 of 7 votes")
    assert f"{winner} 5 71.4%" in text


def test_the_number_is_that_of_the_ballot_paper() -> None:
    """Candidate 1 of the BLT file has withdrawn; ids have the numbers of the file."""
    people = tuple(Candidate(f"John Smith ({n})", "John Smith") for n in (2, 3))
    names = candidate_names(Contest("q", "irv", people, Rules()))
    assert [name.short for name in names.values()] == ["John Smith (no. 2)", "John Smith (no. 3)"]
    assert [name.full for name in names.values()] == ["John Smith (no. 2)", "John Smith (no. 3)"]


def test_long_names_differ_where_they_are_cut() -> None:
    people = (Candidate("a", f"{LONG}north"), Candidate("b", f"{LONG}south"))
    names = candidate_names(Contest("q", "irv", people, Rules()))
    assert names["b"].full == f"{LONG}south"
    assert names["b"].short == f"{LONG[: SHORT_CHARS_MAX - 1].rstrip()}… (no. 2)"
    text = text_of("plurality", {chosen("v", "b"): 5, chosen("v", "a"): 2}, *people)
    assert "Friends of the … (no. 1) 2" in text and "Friends of the … (no. 2) 5" in text


# --- rules and ties ----------------------------------------------------------------------------


def rules_of(method: str, rules: Rules) -> str:
    people = (Candidate("a", "Ann"), Candidate("b", "Ben"))
    return " ".join(rule_sentences(Definition("T", Contest("q", method, people, rules))))


def test_the_rules_describe_themselves() -> None:
    scottish = Rules("exhaust", 0, tie="most-recent-difference-then-lot")
    assert "A ballot stops counting at its first skipped rank." in rules_of(
        "stv-scottish-wigm", scottish
    )
    assert "the most recent round in which the votes differed" in rules_of(
        "stv-scottish-wigm", scottish
    )
    assert "In the city's own count, candidates" in rules_of("stv-minneapolis", Rules())
    assert "lose the most comparisons" in rules_of("star", Rules(finalist_ties="match-ups"))
    assert "lose the most comparisons" not in rules_of("star", Rules())
    assert "Ties are decided by drawing lots." not in rules_of("star", Rules())
    assert "A ballot stops counting after more than 1 skipped rank in a row." in rules_of(
        "irv", Rules("skip", 1)
    )
    limits = {"irv": {"max_ranks": 3}, "approval": {"max_choices": 1}, "plurality": {}}
    told = [" ".join(rule_sentences(definition(each, **limits[each]))) for each in limits]
    assert "Each voter can rank at most 3 candidates." in told[0]
    assert "Each voter can choose at most 1 candidate." in told[1]
    assert "Each voter" not in told[2]
    two_seats = " ".join(rule_sentences(definition("plurality", seats=2)))
    assert "with the most votes win. Each voter can choose at most 2 candidates." in two_seats


def test_a_tie_for_the_runoff_is_told_with_its_scores() -> None:
    people = tuple(Candidate(id, id.upper()) for id in "abcd")
    contest = Contest("q", "star", people, Rules(finalist_ties="match-ups"))
    definition = Definition("T", contest)
    ballots = {
        scores(a=2, b=1, c=4, d=2): 1,
        scores(a=1, b=4, c=1, d=0): 2,
        scores(a=4, b=4, c=3, d=5): 2,
    }
    assert tie_sentences(definition, count(definition, ballots)) == (
        "Round 1: A, C and D had a total score of 12 each. The tie was broken by head-to-head "
        "comparisons between them. Eliminated: C and D.",
    )


def test_json_has_the_names_of_all_ids(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "club.blt"
    file.write_text('2 1\n3 1 0\n2 2 0\n0\n"John Smith"\n"John Smith"\n"Club"\n')
    assert main(["count", str(file), "--json"]) == 0
    found = json.loads(capsys.readouterr().out)
    assert found["winners"] == ["John Smith (1)"]
    assert found["names"] == {"John Smith (1)": "John Smith", "John Smith (2)": "John Smith"}


@pytest.mark.parametrize(
    ("votes", "sentences"),
    [
        ((9, 8, 2), "Ann received the most votes (9). The last seat was won with 8."),
        ((9, 9, 2), "Ann and Bo received the most votes (9 each)."),
        ((9, 9, 9), "received the most votes (9 each). "),
    ],
)
def test_nobody_has_the_most_votes_alone_if_others_have_as_many(votes, sentences):
    ballots = {chosen("v", id): n for id, n in zip("abc", votes, strict=True)}
    text = text_of("plurality", ballots, "Ann", "Bo", "Cy", seats=2)
    assert sentences in text
    assert ("The last seat" in text) == (votes[0] > votes[1])
    assert ("the same number as" in text) == (votes[1] == votes[2])
