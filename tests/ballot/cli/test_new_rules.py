"""New elections get the rules that their method prescribes; others keep the rules they have."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

from ballot.election.counting.result import Result
from ballot.election.counting.tally import CountInputs, count
from ballot.election.messages import Choice, Definition, Rules
from ballot.election.validation import KIND_NAMES, KIND_OF_METHOD
from ballot.files.dataset import Dataset
from ballot.files.export.ballot_lines import ballot_lines
from ballot.files.export.folder import load, save
from ballot.files.load import load_election
from ballot.office.draft.election_file import BadFile, ElectionFile, read_election_file
from tests.ballot.samples import contest, ranked

SCOTTISH = "stv-scottish-wigm"
SCOTTISH_RULES = Rules(
    overvote="exhaust",
    max_skipped_ranks=0,
    tie="most-recent-difference-then-lot",
    first_preference_required=True,
)
SAVED = {
    "duplicate": "skip",
    "eliminate": "single",
    "undeclared_write_ins_eliminated_first": False,
    "stop": "majority-of-continuing",
    "tie": "lot",
    "blank": "reported",
}
"""The rules in the file of an exported election that has only the defaults of `Rules`."""

Ballots = dict[Choice, int]
TIE: Ballots = {ranked("a"): 10, ranked("b"): 4, ranked("c"): 3, ranked("d c"): 1}
"""Two seats: in the second round, b and c have 4 votes."""
GAPS: Ballots = {ranked("a - c"): 4, ranked("b"): 6, ranked("c"): 5}
SCORES: Ballots = {
    Choice("s", ((), ("c",), (), ("a", "d"), ("b",))): 1,
    Choice("s", ((), ("b",), (), (), ("a", "c"))): 2,
    Choice("s", (("d",), ("a", "b"), ("c",))): 2,
}
"""a, c and d have equal scores: a is preferred to c, and c to d."""


def directory(folder: Path, method: str, ballots: Ballots, rules: Any, seats: int = 1) -> Path:
    """An election directory with these rules in its file."""
    people = [{"id": id, "name": id.upper()} for id in "abcde"]
    question = {"id": "q", "method": method, "candidates": people, "rules": rules, "seats": seats}
    count = sum(ballots.values())
    file = {"file": "x.jsonl", "kind": KIND_NAMES[KIND_OF_METHOD[method]], "count": count}
    head = {"format": "ballot-election/1", "id": "x", "title": "T"}
    folder.mkdir(exist_ok=True)
    text = json.dumps({**head, "contest": question, "ballots": file})
    (folder / "election.json").write_text(text)
    lines = ballot_lines(contest(method, "a b c d e"), ballots)
    (folder / "x.jsonl").write_bytes(msgspec.json.Encoder().encode_lines(lines))
    return folder


def counted(where: Path, **options: Any) -> Result:
    data = load_election(where, **options)
    return count(data.definition, data.choices, CountInputs(lot="seed"))


# --- new elections -----------------------------------------------------------------------------


def test_scottish_ties_are_decided_by_the_latest_difference(tmp_path: Path) -> None:
    file = tmp_path / "ward.blt"
    names = '"Ann"\n"Ben"\n"Carla"\n"Dora"\n"Ward"\n'
    file.write_text(f"4 2\n10 1 0\n4 2 0\n3 3 0\n1 4 3 0\n0\n{names}")
    (tie,) = counted(file).ties
    assert (tie.outcome, tie.chosen) == ("eliminated", ("Carla",))
    assert tie.by == "most-recent-difference"
    assert counted(directory(tmp_path, SCOTTISH, TIE, {}, seats=2)).ties[0].chosen == ("c",)


def test_equal_scottish_surpluses_move_by_the_latest_difference(tmp_path: Path) -> None:
    """Quota 8. The surplus of c brings b from 7 to 9 votes, as many as a."""
    votes = {"a": 9, "b": 7, "c b": 10, "d": 6, "e": 5}
    ballots = {ranked(text): n for text, n in votes.items()}
    (tie,) = counted(directory(tmp_path, SCOTTISH, ballots, {}, seats=4)).ties
    assert (tie.candidates, tie.outcome, tie.chosen) == (("a", "b"), "transferred", ("a",))
    assert tie.by == "most-recent-difference"


def test_a_scottish_paper_ends_at_an_empty_rank(tmp_path: Path) -> None:
    file = tmp_path / "votes.csv"
    file.write_text("Ann,Ben,Carla\n" + "1,,3\n" * 4 + ",1,\n" * 6 + ",,1\n" * 5)
    assert counted(file, method=SCOTTISH).winners == ("Ben",)
    assert counted(directory(tmp_path, SCOTTISH, GAPS, {})).winners == ("b",)


def test_star_follows_the_official_protocol(tmp_path: Path) -> None:
    file = tmp_path / "scores.csv"
    file.write_text("a,b,c,d\n2,1,4,2\n" + "1,4,1,0\n" * 2 + "4,4,3,5\n" * 2)
    assert counted(file, method="star").winners == ("b",)
    assert counted(directory(tmp_path, "star", SCORES, {"max_score": 5})).winners == ("b",)


@pytest.mark.parametrize(
    ("method", "given", "rules"),
    [
        (SCOTTISH, "{}", SCOTTISH_RULES),
        (
            SCOTTISH,
            "{tie: lot, max_skipped_ranks: 1}",
            Rules(overvote="exhaust", max_skipped_ranks=1, first_preference_required=True),
        ),
        ("star", "{max_score: 10}", Rules("not-counted", max_score=10, finalist_ties="match-ups")),
        ("irv", "{}", Rules("skip")),
        ("stv-minneapolis", "{}", Rules("skip", one_elected_per_stage=True)),
    ],
)
def test_the_file_of_ballot_create(tmp_path: Path, method: str, given: str, rules: Rules) -> None:
    file = tmp_path / "election.yaml"
    head = f"key: lake/1\ntitle: T\nmethod: {method}\ncandidates: {{a: A, b: B}}\n"
    file.write_text(f"{head}rules: {given}\n")
    texts = [file.read_text(), *([head] if given == "{}" else [])]
    for text in texts:
        file.write_text(text)
        found = read_election_file(file)
        assert isinstance(found, ElectionFile) and found.definition().contest.rules == rules


def test_wrong_rules_are_named(tmp_path: Path) -> None:
    file = tmp_path / "election.yaml"
    head = "key: lake/1\ntitle: T\ncandidates: {a: A, b: B}\n"
    for rest, says in [
        ("method: star\nrules: {tie: guess}", r"Invalid enum value 'guess' - at `\$.rules.tie`"),
        ("method: star\nrules: lot", r"Expected `object`, got `str` - at `\$.rules`"),
        ("method: [star]", r"Expected `str`, got `array` - at `\$.method`"),
    ]:
        file.write_text(head + rest)
        with pytest.raises(BadFile, match=says):
            read_election_file(file)


def test_another_method_brings_its_rules(tmp_path: Path) -> None:
    folder = directory(tmp_path, "irv", GAPS, {**SAVED, "max_skipped_ranks": 1})
    assert counted(folder).rules == Rules(max_skipped_ranks=1)
    found = counted(folder, method=SCOTTISH)
    assert (found.winners, found.rules) == (("b",), SCOTTISH_RULES)


# --- elections that exist ----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("method", "ballots", "seats"), [(SCOTTISH, TIE, 2), (SCOTTISH, GAPS, 1), ("star", SCORES, 1)]
)
def test_an_exported_election_keeps_its_rules(
    tmp_path: Path, method: str, ballots: Ballots, seats: int
) -> None:
    read = load(directory(tmp_path / "old", method, ballots, SAVED, seats))
    assert read.definition.contest.rules == Rules()
    result = count(read.definition, read.choices, CountInputs(lot="seed"))
    save(Dataset(tmp_path / "again", "x", read.definition, read.choices, read.count))
    again = load(tmp_path / "again")
    assert again.definition == read.definition
    assert count(again.definition, again.choices, CountInputs(lot="seed")) == result
    assert counted(tmp_path / "again", method=method) == result


def test_without_prescribed_rules_the_count_is_another_one(tmp_path: Path) -> None:
    assert counted(directory(tmp_path, SCOTTISH, TIE, SAVED, 2)).ties[0].by == "lot"
    assert counted(directory(tmp_path, SCOTTISH, GAPS, SAVED)).winners == ("c",)
    assert counted(directory(tmp_path, "star", SCORES, SAVED)).winners == ("d",)


@pytest.mark.parametrize("rules", [Rules(), SCOTTISH_RULES, Rules("skip", tie=SCOTTISH_RULES.tie)])
def test_saved_rules_are_read_as_they_were(tmp_path: Path, rules: Rules) -> None:
    where = contest(SCOTTISH, "a b c d", rules=rules, seats=2)
    definition = Definition("T", where)
    save(Dataset(tmp_path / "x", "x", definition, TIE, 18))
    assert load(tmp_path / "x").definition == definition


def test_a_scottish_paper_without_a_first_preference_is_not_valid(tmp_path: Path) -> None:
    (tmp_path / "votes.csv").write_text("Ann,Ben,Carla\n1,,2\n,2,3\n,1,\n,,\n1,2,\n")
    data = load_election(tmp_path / "votes.csv", method="stv-scottish-wigm")
    result = count(data.definition, data.choices)
    assert (result.votes, result.informal, result.blank) == (3, 1, 1)
    folder = directory(
        tmp_path, "irv", {ranked("a"): 3, ranked("- b"): 1}, {"max_skipped_ranks": 0}
    )
    found = counted(folder)
    assert (found.votes, found.informal, found.blank) == (3, 0, 1)
