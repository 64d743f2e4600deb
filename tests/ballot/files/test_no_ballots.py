"""Results and JSON files are refused, and tables that only look like them are not."""

import json

import pytest

from ballot.files.dataset import counted
from ballot.files.load import load_election
from ballot.files.no_ballots import is_json, is_result
from ballot.files.reading import FileError
from ballot.files.tables.questions import AmbiguousTable, told
from ballot.report.result_text import result_text
from ballot.report.tables import result_csv
from tests.support.errors import raises

BALLOTS = "#/Candidates: Ann;Ben;Carla\nAnn * 4\nBen * 3\nCarla > Ben * 2\n"
OVERTAKEN = "Candidate,Round 1,Round 2\nAnn,40,41\nBen,30,49\nCarla,20,\n"


@pytest.fixture
def load(tmp_path):
    def written(text, encoding="utf-8", **given):
        file = tmp_path / "votes.txt"
        file.write_text(text, encoding=encoding)
        return load_election(file, **given)

    return written


@pytest.mark.parametrize("method", ["irv", "schulze", "stv-scottish-wigm"])
def test_the_own_output_holds_no_ballots(load, method):
    data = load(BALLOTS, method=method)
    result = counted(data)
    printed = "\n".join(result_text(data.definition, result, width=40))
    for text in (printed, result_csv(data.definition, result)):
        with raises(FileError, "result of a count", line=None):
            load(text)


@pytest.mark.parametrize(
    "text",
    [
        OVERTAKEN,
        "Chair\n\nName;Round 1 Votes;%;Round 2 Votes;%\nA;40;44;41;46\nB;30;33;49;54\nC;20;22;0;0",
        "Name,Stage 1,Stage 2,Stage 3\nAnn,50,34,34\nBen,30,40.5,60\nCarla,20,25.5,-\n",
        "round      1      2\nAnn    4,000  4,100\nBen    3,000  4,900\nCarla  2,000\n",
        "Round,Ann,Ben,Carla\n1,4,3,2\n2,4,5,\n",
        "Round 1\nAnn: 4\nBen: 3\nCarla: 2\nCarla is out\n\nRound 2:\nAnn: 4\nBen: 5\n",
        "ROUND 1\nName  Votes\n----  -----\nAnn  4  in\n\nFINAL RESULT\nName  Votes\nAnn  5  won\n",
    ],
)
def test_the_rounds_of_other_programs_hold_no_ballots(load, text):
    with raises(FileError, "no ballots", line=None):
        load(text, method="irv")
    with pytest.raises(FileError):  # plurality can count one round, but only if it is told which
        load(text, method="plurality")


@pytest.mark.parametrize("method", ["irv", "plurality"])
def test_the_rounds_of_a_tally_are_not_added_up_unasked(load, method):
    text = "Round,Candidate,Votes\n1,Ann,4\n1,Ben,3\n1,Carla,2\n2,Ann,4\n2,Ben,5\n"
    with pytest.raises(AmbiguousTable):
        load(text, method=method)
    data = load(text, method="plurality", told=told(["question=2"]))
    assert (counted(data).winners, data.count) == (("Ben",), 9)


def test_one_round_can_be_counted_as_a_tally(load):
    data = load(OVERTAKEN, method="plurality", told=told(["count=Round 1"]))
    assert counted(data).winners == ("Ann",)
    leading = load(
        "Candidate,Round 1,Round 2\nAnn,40,50\nBen,30,40\nCarla,20,\n",
        method="plurality",
        told=told(["shape=tally"]),
    )
    assert counted(leading).winners == ("Ann",)


@pytest.mark.parametrize(
    "text",
    [
        "Voter,Round 1,Round 2\nv1,Ann,Ben\nv2,Ben,\nv3,Ann,Carla\n",
        "Voter,Round 1,Round 2\nv1,1,2\nv2,2,\nv3,1,\n",
        "Judge,Round 1,Round 2\nv1,5,4\nv2,3,4\nv3,4,\n",
        "Round,Ann,Ben,Carla\n1,1,2,3\n1,2,1,\n1,3,1,2\n",
        "Round 1\nRound 2\nRound 1\nRound 3\n",
        "Round 1\nAnn,4\nBen,3\n",
        "id,candidate,elected,round 1\na,Ann,1,4\nb,Ben,,3\n,blank,,0\n",
        "Count,Ann,Ben\n5,1,2\n3,2,1\n",
        "Round\n",
    ],
)
def test_the_word_round_proves_nothing(text):
    assert not is_result(text, takes_tally=False)


@pytest.mark.parametrize(
    "text",
    [
        '{"winners": ["Ann"], "rounds": []}\n',
        '\ufeff[\n  ["Ann", "Ben"],\n  ["Ben"]\n]\n',
        '{"Ann": 1, "Ben": 2}\n{"Ann": 2, "Ben": 1}\n',
        json.dumps([["Ann", "Ben"]] * 100_000),
        '["Ann", "Ben"]\n' * 30_000,
    ],
    ids=["object", "list", "lines", "one long line", "many lines"],
)
def test_json_holds_no_ballots(load, text):
    with raises(FileError, "JSON", "no ballots", line=None):
        load(text)


def test_json_in_utf_16(load):
    with pytest.raises(FileError, match="is a JSON file"):
        load('{\n"winners": ["Ann"]\n}', "utf-16")


@pytest.mark.parametrize(
    "text",
    [b"[Ann],[Ben]\n1,2\n", b'{"title": "Chess"}\n3: a>b\n', b"[1]\n[2]\n[1]\n", b""],
    ids=["names", "title", "numbers", "empty"],
)
def test_brackets_prove_nothing(text):
    assert not is_json(text)
