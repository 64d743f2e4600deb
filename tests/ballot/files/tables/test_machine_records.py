"""Cast vote records are read by their headings, or refused by name."""

from __future__ import annotations

from collections import Counter

import pytest

from ballot.files.dataset import counted
from ballot.files.load import load_election
from ballot.files.reading import FileError
from ballot.files.tables.questions import AmbiguousTable, told

IDA, JON, KIM = NAMES = ("Ida Ek", "Jon Li", "Kim Wu")
BOXES = [(name, rank) for rank in (1, 2, 3) for name in NAMES]
BALLOTS = [
    *[((IDA,), (JON,), (KIM,))] * 4,
    *[((JON,), (IDA,))] * 4,
    *[((KIM,), (JON,))] * 3,
    ((IDA,), (), (KIM,)),
    ((IDA,), (JON, KIM)),
    (),
]


def marks(ballot, cell="{}"):
    ranks = dict(enumerate(ballot, 1))
    return ",".join(cell.format(int(name in ranks.get(rank, ()))) for name, rank in BOXES)


def headings(pattern):
    return ",".join(pattern.format(*box) for box in BOXES)


def dominion(cell="{}"):
    contests = ["Clerk (Vote For=1)"] * 2 + ["Board (Vote For=2)"] * 3
    return [
        "Town election,5.10",
        f",,,{headings('Mayor (Number of ranks=3)')},{','.join(contests)}",
        f",,,{headings('{}({})')},Lou,Max,Ned,Ola,Pia",
        "CvrNumber,TabulatorNum,BatchId" + "," * 10 + "RED,BLUE,,,",
        *(f"{n},7,1,{marks(one, cell)},0,1,1,0,1" for n, one in enumerate(BALLOTS, 1)),
    ]


def read(tmp_path, lines, *options, **more):
    file = tmp_path / "cvr.csv"
    file.write_text("\n".join(lines) + "\n")
    return load_election(file, told=told(options), **more)


def rankings(data):
    return {choice.marks: n for choice, n in data.choices.items()}


@pytest.mark.parametrize(
    "pattern",
    [
        "{}({})",
        "{} [{}]",
        "{}_{}",
        "{}\uff08{}\uff09",
        "{} (Rank {})",
        "Choice {1}: {0}",
        "Mayor - {} - Rank {}",
        "Choice_4_1:Mayor:{1}:Number of Winners 1:{0}:NON",
    ],
)
def test_a_column_for_each_candidate_and_rank(tmp_path, pattern):
    lines = [f"{n},1,{marks(ballot)}" for n, ballot in enumerate(BALLOTS, 1)]
    data = read(tmp_path, [f"RecordId,BatchId,{headings(pattern)}", *lines])
    assert rankings(data) == Counter(BALLOTS)
    assert [*counted(data).winners] == [JON]
    assert "ignored: 'RecordId', 'BatchId'" in data.read


@pytest.mark.parametrize("cell", ["{}", '="{}"'])
def test_four_lines_of_headings(tmp_path, cell):
    assert rankings(read(tmp_path, dominion(cell), "question=Mayor")) == Counter(BALLOTS)


@pytest.mark.parametrize(
    ("contest", "winners"), [("Mayor", {IDA}), ("Clerk", {"Max"}), ("Board", {"Ned", "Pia"})]
)
def test_plurality_counts_crosses_or_first_choices(tmp_path, contest, winners):
    data = read(tmp_path, dominion(), f"question={contest}", method="plurality", seats=len(winners))
    assert {*counted(data).winners} == winners


@pytest.mark.parametrize("name", [JON, f"{JON}(2)"])
def test_a_candidate_withdraws_by_name_or_column(tmp_path, name):
    data = read(tmp_path, dominion(), "question=Mayor", f"withdrawn={name}")
    assert [*counted(data).winners] == [IDA]


def test_contest_and_method_are_not_guessed(tmp_path):
    with pytest.raises(AmbiguousTable, match=r"Mayor.*Clerk.*Board"):
        read(tmp_path, dominion())
    with pytest.raises(AmbiguousTable, match="--method plurality"):
        read(tmp_path, dominion(), "question=Clerk")
    with pytest.raises(AmbiguousTable, match="--method irv"):
        read(tmp_path, dominion(), "question=Mayor", method="approval")
    with pytest.raises(FileError, match="--seats 2"):
        read(tmp_path, dominion(), "question=Board")


def test_a_line_with_sums_among_the_ballots_is_an_error(tmp_path):
    lines = dominion()
    lines.insert(6, "Redacted,,," + ",".join(["12"] * 14))
    with pytest.raises(FileError, match="neither 0 nor 1"):
        read(tmp_path, lines, "question=Mayor")


def test_numbered_options_stay_candidates(tmp_path):
    options = "Mon (1),Mon (2),Tue (1),Tue (2)"
    poll = read(tmp_path, [options, "1,0,0,1", "1,0,0,0", "0,1,1,0"], method="approval")
    ranked = read(tmp_path, [options, "1,,,", "1,,,", "1,,,", "1,2,3,4", "2,1,4,3"], "shape=grid")
    assert [*counted(poll).winners] == [*counted(ranked).winners] == ["Mon (1)"]


@pytest.mark.parametrize(
    ("word", "line", "options"),
    [("", "1,0,0,1", ()), ("choice ", "1,0,1,1", ()), ("choice ", "1,0,0,1", ("shape=grid",))],
)
def test_an_approval_poll_with_numbered_options_is_no_record(tmp_path, word, line, options):
    names = [f"{name} {word}{n}" for name in ("Yoga", "Art") for n in (1, 2)]
    lines = [",".join(names), *[line] * 8, "0,1,1,0", "1,0,0,0", "1,0,0,0"]
    assert [*counted(read(tmp_path, lines, *options, method="approval")).winners] == names[:1]


@pytest.mark.parametrize("scanner", ["ScanComputerName", "PrecinctStyleName"])
@pytest.mark.parametrize(
    ("contest", "seats", "tally"),
    [("Clerk", 1, {"Lou": 1, "Max": 2}), ("Board", 2, {IDA: 3, JON: 0, KIM: 2})],
)
def test_clear_ballot_contests_with_crosses(tmp_path, scanner, contest, seats, tally):
    boxes = ["Clerk:Vote For 1:Lou", "Clerk:Vote For 1:Max"]
    boxes += [f"Board:Vote For 2:{name}" for name in NAMES]
    titles = ",".join(f"Choice_{n}_1:{box}:NON" for n, box in enumerate(boxes, 1))
    votes = ["0,1,1,0,1", "0,1,1,0,0", "1,0,1,0,1", "1,1,1,1,1", "0,0,,,"]
    lines = [f"RowNumber,BoxID,{scanner},{titles}"]
    lines += [f"{n},1,North,{vote}" for n, vote in enumerate(votes, 1)]

    data = read(tmp_path, lines, f"question={contest}", method="plurality", seats=seats)
    assert data.count == len(votes)
    assert counted(data).tally == tally


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ('{"Version": "5", "Sessions": [{"TabulatorId": 1}]}', "Dominion"),
        ('<?xml version="1.0"?>\n<Cvr xmlns="CVRDesign.xsd"></Cvr>', "Hart"),
        ('<?xml version="1.0"?>\n<CastVoteRecordReport/>', "NIST"),
        ('{"CVR": [{"@type": "CVR.CVR"}]}', "NIST"),
    ],
)
def test_other_records_are_refused_by_name(tmp_path, text, name):
    with pytest.raises(FileError, match=f"cast vote record in {name}"):
        read(tmp_path, [text])
