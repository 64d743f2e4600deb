"""A large table has the same result as a small one that says how often each ballot is there."""

from __future__ import annotations

import random
from itertools import permutations

import pytest

from ballot.election.counting.tally import count
from ballot.files.load import load_election
from ballot.files.reading import FileError
from ballot.files.sheets import sheet

NAMES = ["Ann", "Ben", "Carla", "Dora"]
NUMBERS = {
    ballot: 10 + i * i % 40 for i, ballot in enumerate(",".join(p) for p in permutations(NAMES, 3))
}
HEAD = "1st choice,2nd choice,3rd choice"


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    """A table of 500 lines is a large one here."""
    monkeypatch.setattr(sheet, "SAMPLE_MAX", 100)
    monkeypatch.setattr(sheet, "DIFFERENT_MAX", 10)


def lines():
    ballots = [ballot for ballot, n in NUMBERS.items() for _ in range(n)]
    random.Random(1).shuffle(ballots)
    return ballots


def read(tmp_path, name, *rows, **options):
    file = tmp_path / name
    file.write_text("\n".join([*rows, ""]))
    return load_election(file, **options)


@pytest.mark.long
@pytest.mark.parametrize("method", ["irv", "stv-scottish-wigm", "schulze", "plurality"])
def test_equal_lines_and_counts_have_the_same_result(tmp_path, method):
    small = read(
        tmp_path, "a.csv", f"{HEAD},Count", *(f"{b},{n}" for b, n in NUMBERS.items()), method=method
    )
    large = read(tmp_path, "b.csv", HEAD, *lines(), method=method)
    with_ids = [f"{i},{ballot}" for i, ballot in enumerate(lines())]
    other = read(tmp_path, "c.csv", f"Ballot ID,{HEAD}", *with_ids, method=method)
    assert large.count == sum(NUMBERS.values()) > 4 * sheet.SAMPLE_MAX
    assert small.choices == large.choices == other.choices
    results = [count(data.definition, data.choices) for data in (small, large, other)]
    assert results[0].winners == results[1].winners == results[2].winners != ()
    rounds = [[(r.tally, r.exhausted, r.eliminated) for r in one.rounds] for one in results]
    assert rounds[0] == rounds[1] == rounds[2]


def test_sums_below_a_large_table_are_no_ballot(tmp_path):
    marks = ["1,0,1", "0,1,0", "1,1,0"] * 200
    data = read(tmp_path, "a.csv", "Ann,Ben,Carla", *marks, "400,400,200", method="approval")
    assert data.count == 600
    assert count(data.definition, data.choices).tally == {"Ann": 400, "Ben": 400, "Carla": 200}


def test_errors_in_a_large_table_name_their_lines(tmp_path):
    rows = [*lines(), "Ann,Ben,Carla"]
    rows[300] = rows[310] = "1,2,3"
    text = ["Ann,Ben,Carla,Dora", *rows]
    text[400] = "Ann,Zed"
    with pytest.raises(FileError, match=r"a\.csv:401: unknown candidate 'Zed'"):
        read(tmp_path, "a.csv", *text)
