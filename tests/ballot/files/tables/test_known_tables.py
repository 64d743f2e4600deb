"""Tables that are easy to misread get their winners, or a question with an answer that gives them.

Each line of `known_tables.jsonl` has a table, in which " / " ends a line and "3*" repeats one. Its
winners are model-labelled. They are null if the table must not be counted without a question.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from ballot.files.load import load_election
from ballot.files.reading import FileError
from ballot.files.tables.questions import told
from tests.ballot.files.tables.answers import expanded, outcomes

LINES = Path(__file__).with_name("known_tables.jsonl").read_text(encoding="utf-8").splitlines()


@pytest.mark.parametrize(
    "line",
    [
        pytest.param(line, id=f"line {n}", marks=[pytest.mark.long] if n % 5 else [])
        for n, line in enumerate(LINES, start=1)
    ],
)
def test_a_table_has_its_winners_or_a_question(tmp_path, line):
    case = json.loads(line)
    method, seats, read = case["method"], case.get("seats"), case.get("read", ())
    file = tmp_path / "votes.csv"
    file.write_text(expanded(case["table"]), encoding="utf-8")

    if case["winners"] is None:
        with pytest.raises(FileError):
            load_election(file, method=method, seats=seats, told=told(read))
    else:
        results, _ = outcomes(file, method, read, seats=seats)
        assert case["winners"] in [sorted(result.winners) for result in results]
