"""Random tables with a known winner: `ballot count` names this one, or asks about the table."""

from __future__ import annotations

from collections import Counter

import pytest

from ballot.election.counting.tally import count
from ballot.files.load import load_election
from ballot.files.tables.questions import AmbiguousTable
from tests.ballot.files.tables.random_tables import random_table


@pytest.mark.parametrize("seeds", [range(300), pytest.param(range(2_000), marks=pytest.mark.long)])
def test_no_random_table_names_a_wrong_winner(tmp_path, seeds):
    file = tmp_path / "votes.csv"
    found = Counter[str]()
    for seed in seeds:
        table = random_table(seed)
        file.write_text(table.text)
        found["plain"] += table.is_plain
        try:
            data = load_election(file, method=table.method)
        except AmbiguousTable:
            found["asked about a plain one"] += table.is_plain
            continue
        winners = count(data.definition, data.choices).winners
        assert table.by_lot or winners == table.winners, f"seed {seed}:\n{table.text}"
        found["right"] += 1
    assert found["right"] > 0.9 * len(seeds)
    assert found["asked about a plain one"] < 0.05 * found["plain"]
