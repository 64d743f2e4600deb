"""Election directories: read right, or refused in one line that says where and what."""

from __future__ import annotations

import gzip
import json
from collections import Counter
from pathlib import Path
from typing import Any

import msgspec
import pytest

from ballot.election.counting.result import Result
from ballot.election.counting.tally import CountInputs, count
from ballot.election.messages import CastBallot, Choice, Officer, Paper, Rules
from ballot.election.rules import ballots_counted, evolve
from ballot.election.state import Election
from ballot.files import reading
from ballot.files.dataset import Dataset, ballots, exported
from ballot.files.expected import ExpectedResult, ExpectedRound, compare
from ballot.files.export import folder as module
from ballot.files.export.folder import SAMPLE, load, save
from ballot.files.reading import FileError
from tests.ballot.samples import chosen, command, decided, definition, opened, ranked, spoilt
from tests.support.errors import raises

LINES = ['{"n":2,"r":[["a"],["b"]],"p":"P-1"}', '{"n":1,"r":[]}', '{"n":1,"x":"blank"}']
RESULT = {"winners": ["a"], "rounds": [{"round": 1, "tally": {"a": 2, "b": 0}, "exhausted": 2}]}


def write(directory: Path, **changes: Any) -> Path:
    """A small election directory; `lines`, `result` and fields of election.json can be given."""
    lines = changes.pop("lines", LINES)
    result = changes.pop("result", None)
    contest = {
        "id": "q",
        "method": "irv",
        "seats": 1,
        "max_ranks": 2,
        "rules": {"overvote": "skip"},
        "candidates": [{"id": "a", "name": "A"}, {"id": "b", "name": "B"}],
        **changes.pop("contest", {}),
    }
    told = {"file": "ballots.jsonl", "kind": "ranked", "count": 4, **changes.pop("ballots", {})}
    election = {"format": "ballot-election/1", "id": "e1", "title": "T", **changes}
    text = json.dumps({**election, "contest": contest, "ballots": told}, indent=1)
    (directory / "election.json").write_text(text)
    (directory / "ballots.jsonl").write_text("\n".join(lines) + "\n")
    if result is not None:
        (directory / "result.json").write_text(json.dumps(result))
    return directory


def complaint(directory: Path) -> str:
    """The one line in which the directory is refused, from the file's name on."""
    with pytest.raises(FileError) as caught:
        load(directory)
    text = str(caught.value)
    assert "\n" not in text
    assert text.startswith(f"{caught.value.file}:")
    return text.removeprefix(f"{directory}/")


# --- right -------------------------------------------------------------------------------------


def test_a_directory_is_read(tmp_path: Path) -> None:
    read = load(write(tmp_path, result=RESULT))
    assert (read.id, read.count, read.notes) == ("e1", 4, ())
    assert read.definition.title == "T"
    assert [candidate.id for candidate in read.definition.contest.candidates] == ["a", "b"]
    assert read.expected == ExpectedResult(("a",), (ExpectedRound(1, {"a": 2, "b": 0}, 2),))
    assert [(group.choice, group.precinct, group.n) for group in read.groups] == [
        (ranked("a b"), "P-1", 2),
        (ranked(""), None, 1),
        (spoilt("blank"), None, 1),
    ]


def test_a_result_is_optional_and_text_may_be_packed(tmp_path: Path) -> None:
    write(tmp_path, ballots={"file": "ballots.jsonl.gz"})
    (tmp_path / "ballots.jsonl.gz").write_bytes(gzip.compress("\n\n".join(LINES).encode()))
    read = load(str(tmp_path))
    assert (read.count, read.expected) == (4, None)


def test_unknown_rules_are_not_applied_in_silence(tmp_path: Path) -> None:
    read = load(write(tmp_path, contest={"rules": {"overvote": "skip", "audit": "risk-limiting"}}))
    assert read.notes == (f"{tmp_path}/election.json: unknown rule 'audit' is ignored",)


@pytest.mark.parametrize(("name", "value"), [("min_turnout", 0.1), ("bloc", False)])
def test_an_older_file_with_its_own_use_of_a_newer_rule_still_opens(tmp_path, name, value):
    contest = {"rules": {"overvote": "skip", name: value}}
    read = load(write(tmp_path, contest=contest))
    assert read.notes == (f"{tmp_path}/election.json: unknown rule {name!r} is ignored",)
    assert name in complaint(write(tmp_path, contest=contest, format="ballot-election/5"))


def test_overvotes_without_a_rule_are_told(tmp_path: Path) -> None:
    lines = ['{"n":4,"r":[["a","b"],["a"]]}']
    assert load(write(tmp_path, lines=lines)).notes == ()
    (note,) = load(write(tmp_path, lines=lines, contest={"rules": {}})).notes
    assert note.startswith("4 ballots give the same rank to several candidates")


def test_rules_without_a_value_and_numbers_as_text(tmp_path: Path) -> None:
    rules = {"overvote": None, "tie": None, "quorum": 47.6, "majority": 3, "ties_allowed": True}
    read = load(write(tmp_path, contest={"method": "schulze", "rules": rules}))
    assert read.definition.contest.rules == Rules(quorum="47.6", majority="3", ties_allowed=True)


@pytest.mark.parametrize(("given", "limit"), [({}, 1), ({"max_choices": None}, 2)])
def test_no_limit_of_choices_is_not_a_missing_one(
    tmp_path: Path, given: dict[str, Any], limit: int
) -> None:
    """The format says that null is no limit. Without the field, the method has one."""
    contest = {"method": "plurality", "rules": {}, **given}
    lines = ['{"n":4,"v":["a","b"]}']
    read = load(write(tmp_path, lines=lines, contest=contest, ballots={"kind": "choice"}))
    assert read.definition.contest.choices_limit == limit
    overvoted = count(read.definition, read.choices).overvoted
    assert overvoted == (4 if limit == 1 else 0)


def test_ballots_come_one_by_one_shuffled_by_the_seed() -> None:
    read = load(SAMPLE)
    first = list(ballots(read, seed=1))
    assert first == list(ballots(read, seed=1))
    assert first != list(ballots(read, seed=2))
    assert len(first) == len({ballot.credential for ballot in first}) == read.count >= 5_000
    expected = Counter[tuple[Choice, str | None]]()
    for group in read.groups:
        expected[group.choice, group.precinct] += group.n
    assert Counter((ballot.choice, ballot.precinct) for ballot in first) == expected
    # In the file the 212 most frequent ballots come in a row; shuffled, no long run is left.
    most = first.index(max(first, key=lambda ballot: expected[ballot.choice, ballot.precinct]))
    assert sum(ballot.choice == first[most].choice for ballot in first[:500]) < 100


@pytest.mark.long
def test_the_sample_is_cast_and_counted_as_its_result_says() -> None:
    read = load(SAMPLE)
    state: Election = opened(read.definition)
    for ballot in ballots(read):
        outcome = decided(state, command(CastBallot, ballot=ballot))
        assert isinstance(outcome, list), outcome
        evolve(state, outcome[0])
    assert read.expected is not None
    found = count(read.definition, ballots_counted(state))
    assert compare(found, read.expected) == []
    assert len(found.rounds) >= 4
    assert 0 not in (found.blank, found.overvoted, found.informal)


# --- wrong -------------------------------------------------------------------------------------


def test_not_a_directory(tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.touch()
    for path in (file, tmp_path / "nothing"):
        with raises(FileError, "not a directory", "election.json", file=path, line=None):
            load(path)


def test_missing_files(tmp_path: Path) -> None:
    assert complaint(tmp_path).startswith("election.json: file not found; expected candidates")
    write(tmp_path)
    (tmp_path / "ballots.jsonl").unlink()
    with raises(FileError, "not found", "election.json", file=tmp_path / "ballots.jsonl"):
        load(tmp_path)


def test_broken_json_is_named_by_its_line(tmp_path: Path) -> None:
    write(tmp_path, result=RESULT)
    (tmp_path / "result.json").write_text('{\n"winners":\n}')
    with raises(FileError, "JSON", file=tmp_path / "result.json", line=3):
        load(tmp_path)
    (tmp_path / "election.json").write_text('{\n"format": "x",\n')
    with raises(FileError, "JSON", file=tmp_path / "election.json", line=3):
        load(tmp_path)
    (tmp_path / "election.json").write_bytes(b"\xff\xfe\xfd")
    with raises(FileError, "UTF-16", file=tmp_path / "election.json", line=1):
        load(tmp_path)
    (tmp_path / "election.json").write_text("[" * 100_000)
    assert complaint(tmp_path) == "election.json: Expected `object`, got `array`"


@pytest.mark.parametrize(
    ("changes", "says"),
    [
        ({"format": "x/2"}, "election.json: format is 'x/2', not 'ballot-election/1'"),
        (
            {"contest": {"method": "borda"}},
            "election.json: contest.method 'borda' is not supported; the supported methods are "
            "plurality, approval, irv, stv-scottish-wigm, stv-minneapolis, stv-portland, stv-meek, "
            "schulze, star, motion",
        ),
        (
            {"contest": {"method": "approval"}},
            "election.json: ballots.kind is 'ranked', but approval requires 'approval'",
        ),
        ({"title": 5}, "election.json: Expected `str`, got `int` - at `$.title`"),
        ({"title": ""}, "election.json: contest: the title is empty"),
        (
            {"contest": {"candidates": []}},
            "election.json: contest: there are 0 candidates, expected 1 to 1000",
        ),
        (
            {"contest": {"rules": {"overvote": "guess"}}},
            "election.json: contest.rules: Invalid enum value 'guess' - at `$.overvote`",
        ),
        (
            {"contest": {"rules": {"overvote": "not-counted"}}},
            "election.json: contest: overvote rule 'not-counted' cannot be used with irv; use skip "
            "or exhaust",
        ),
        (
            {"ballots": {"file": "../elsewhere.jsonl"}},
            "election.json: ballots.file is '../elsewhere.jsonl';"
            " it must name a file in this directory",
        ),
        (
            {"ballots": {"count": 5}},
            "ballots.jsonl: has 4 ballots, but the count in election.json is 5",
        ),
    ],
)
def test_faults_of_the_definition(tmp_path: Path, changes: dict[str, Any], says: str) -> None:
    assert complaint(write(tmp_path, **changes)) == says


@pytest.mark.parametrize(
    ("line", "says"),
    [
        ('{"n":1,"r":[["z"]]}', "unknown candidate 'z' at rank 1"),
        ('{"n":1,"r":[["a"],["b"],["a"]]}', "3 ranks, at most 2 allowed"),
        ('{"n":1,"a":["a"]}', "the ballot is of kind approval, the contest takes ranked ballots"),
        ('{"n":1,"r":[["a"]', "not a ballot: Input data was truncated"),
        ('{"n":1,"r":"a"}', "not a ballot: Expected `array | null`, got `str` - at `$.r`"),
        ('{"r":[["a"]]}', "not a ballot: Object missing required field `n`"),
        ('{"n":0,"r":[["a"]]}', "n is 0; it must be at least 1"),
        ('{"n":1}', "a ballot must have exactly one of r, a, v, s and x"),
        ('{"n":1,"r":[],"x":"blank"}', "a ballot must have exactly one of r, a, v, s and x"),
        ('{"n":1,"x":"lost"}', "a ballot of kind x needs one mark, one of blank, overvote"),
        ('{"n":1,"r":[],"p":""}', "the precinct p is empty"),
        ('{"n":1,"r":[["\udc81"]]}', "is not all in UTF-8, UTF-16 or Windows-1252"),
    ],
)
def test_faults_of_a_ballot_are_named_by_their_line(tmp_path: Path, line: str, says: str) -> None:
    write(tmp_path)
    text = "\n".join([LINES[0], line, LINES[1]])
    (tmp_path / "ballots.jsonl").write_bytes(text.encode(errors="surrogateescape"))
    assert complaint(tmp_path).startswith(f"ballots.jsonl:2: {says}")


def test_a_line_without_an_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reading, "LINE_BYTES_MAX", 40)
    monkeypatch.setattr(reading, "BLOCK_BYTES", 30)
    text = complaint(write(tmp_path, lines=["x" * 70]))
    assert text.startswith("ballots.jsonl:1: line is longer than 40 bytes; expected a ballot in")


def test_a_file_that_is_too_long(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "JSON_BYTES_MAX", 40)
    assert complaint(write(tmp_path)) == "election.json: is larger than 40 bytes"


@pytest.mark.parametrize("damage", [lambda d: d[:-12], lambda d: d[:20] + b"zz" + d[22:], bytes])
def test_a_damaged_archive(tmp_path: Path, damage: Any) -> None:
    write(tmp_path, ballots={"file": "ballots.jsonl.gz"})
    packed = gzip.compress(("\n".join(LINES * 50)).encode())
    damaged = damage(packed) if damage is not bytes else b"no archive"
    (tmp_path / "ballots.jsonl.gz").write_bytes(damaged)
    assert complaint(tmp_path).startswith("ballots.jsonl.gz:")
    assert "cannot be read" in complaint(tmp_path)


def test_a_file_that_may_not_be_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def denied(self: Path, mode: str) -> Any:
        raise PermissionError(13, "Permission denied")

    write(tmp_path)
    monkeypatch.setattr(Path, "open", denied)
    assert complaint(tmp_path) == "election.json: cannot be read: Permission denied"


# --- save --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("method", "ballots"),
    [
        ("irv", {ranked("a b"): 3, ranked("b - a"): 3, spoilt("blank"): 1}),
        ("plurality", {chosen("v", "a"): 2, chosen("v", "b"): 2, spoilt("overvote"): 1}),
        ("approval", {chosen("a", "ab"): 2, chosen("a", ""): 1}),
        ("star", {Choice("s", (("a",), (), ("b",))): 2, Choice("s", (("b",), ("a",))): 2}),
    ],
)
def test_whoever_counts_the_saved_ballots_gets_the_same_result(
    tmp_path: Path, method: str, ballots: dict[Choice, int]
) -> None:
    what = definition(method, seats=1, roll="listed")
    data = Dataset(
        tmp_path / "new",
        "lake-1",
        what,
        ballots,
        sum(ballots.values()),
        CountInputs(eligible=9, lot="4-1-6"),
    )
    save(data)
    read = load(data.path)
    assert (read.definition, read.inputs.eligible, read.inputs.lot) == (what, 9, "4-1-6")
    result = count(what, ballots, CountInputs(lot="4-1-6"))
    assert count(read.definition, read.choices, read.inputs) == result
    assert result.ties
    with pytest.raises(FileExistsError):
        save(data)


def test_a_saved_election_of_officers_has_the_same_definition(tmp_path: Path) -> None:
    """Its hash is a part of the result, which communities sign."""
    paper = Paper("lake/board", ("lake/board-1",), 2, b"0" * 16, "Board")
    what = msgspec.structs.replace(
        definition("motion", roll="codes"),
        about="Why?",
        closes=1_700_000_000_000,
        time_zone="Europe/Berlin",
        paper=paper,
        officers=(Officer("Ann", b"1" * 16), Officer("Ben", b"2" * 16)),
    )
    data = exported(tmp_path / "new", "lake/board-1", what, (), CountInputs(eligible=2, lot=""))
    save(data)
    assert load(data.path).definition == what


@pytest.mark.parametrize(
    ("method", "marked", "plain"),
    [
        ("approval", chosen("a", "ba"), chosen("a", "ab")),
        ("irv", ranked("a - -"), ranked("a")),
        ("star", Choice("s", (("b", "a"), (), ())), Choice("s", (("a", "b"),))),
    ],
)
def test_voters_cannot_mark_their_saved_ballots(
    tmp_path: Path, method: str, marked: Choice, plain: Choice
) -> None:
    choices = {marked: 1, plain: 2}
    save(Dataset(tmp_path / "new", "lake-1", definition(method), choices, 3))
    assert load(tmp_path / "new").choices == {plain: 3}


# --- compare -----------------------------------------------------------------------------------


def found(method: str = "irv", **ballots_of: int) -> Result:
    said = {ranked(text.replace("_", " ")): n for text, n in ballots_of.items()}
    return count(definition(method), said)


def expected(**changes: Any) -> ExpectedResult:
    rounds = (
        ExpectedRound(1, {"a": 4, "b": 3, "c": 2}, 0, ("c",)),
        ExpectedRound(2, {"a": 4, "b": 5}, 0, elected=("b",)),
    )
    return msgspec.structs.replace(ExpectedResult(("b",), rounds), **changes)


def changed_round(**changes: Any) -> tuple[ExpectedRound, ...]:
    first, second = expected().rounds or ()
    return msgspec.structs.replace(first, **changes), second


@pytest.mark.parametrize(
    ("against", "differences"),
    [
        (expected(), []),
        (expected(winners=("a",)), ["winners: b, expected a"]),
        (expected(winners=()), ["winners: b, expected none"]),
        (expected(rounds=expected().rounds[:1]), ["2 rounds, expected 1"]),  # type: ignore[index]
        (expected(rounds=changed_round(exhausted=None)), []),
        (expected(rounds=changed_round(exhausted=7)), ["round 1: exhausted 0, expected 7"]),
        (
            expected(rounds=changed_round(tally={"a": 4, "b": 3, "c": 1, "d": 1})),
            ["round 1: c has 2, expected 1", "round 1: d has 0, expected 1"],
        ),
        (
            expected(rounds=changed_round(eliminated=("b",))),
            ["round 1: eliminated c, expected b"],
        ),
        (
            expected(rounds=changed_round(elected=("a",))),
            ["round 1: elected none, expected a"],
        ),
    ],
)
def test_differences_are_told_one_by_one(against: ExpectedResult, differences: list[str]) -> None:
    assert compare(found(a=4, b=3, c_b=2), against) == differences


def test_only_candidates_are_compared_in_a_tally() -> None:
    ballots_of = {Choice("a", (("a",),)): 2, Choice("a", (("a", "b"),)): 1}
    result = count(definition("approval"), ballots_of)
    assert compare(result, ExpectedResult(("a",), tally={"a": 3, "b": 1, "blank": 9})) == []
    assert compare(result, ExpectedResult(("a",), tally={"a": 3, "b": 2})) == [
        "tally: b has 1, expected 2"
    ]


def test_a_difference_after_a_lot_says_so() -> None:
    tied = found(a=5, b=3, c=3)
    assert compare(tied, ExpectedResult(tied.winners)) == []
    assert compare(tied, ExpectedResult(("z",)))[1:] == [
        "note: 1 tie(s) were decided by rule or by lot"
    ]


def test_equal_votes_in_a_batch_have_no_order() -> None:
    batch = definition("irv", "a b c", rules=Rules(overvote="skip", eliminate="batch"))
    result = count(batch, {ranked("a"): 1, ranked("a b"): 1})
    assert result.rounds[0].elected == ("a",)
    rounds = (msgspec.structs.replace(result.rounds[0], elected=(), eliminated=("c", "b")),)
    other = (ExpectedRound(1, {"a": 2, "b": 0, "c": 0}, 0, ("b", "c")),)
    made = msgspec.structs.replace(result, rounds=rounds)
    assert compare(made, ExpectedResult(("a",), other)) == []
