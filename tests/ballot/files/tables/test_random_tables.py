"""Random tables with a known winner: `ballot count` names this one, or asks about the table.

The seeds are fixed, so each run reads the same tables.
"""

from __future__ import annotations

from collections import Counter

import pytest

from tests.ballot.files.tables.answers import outcomes
from tests.ballot.files.tables.random_tables import SHAPES, random_table


def is_right(result, table):
    return result.ballots == table.ballots and (table.by_lot or result.winners == table.winners)


@pytest.mark.parametrize(
    "seeds",
    [range(80), pytest.param(range(80, 1_200), marks=[pytest.mark.long, pytest.mark.very_long])],
)
def test_no_random_table_names_a_wrong_winner(tmp_path, seeds):
    file = tmp_path / "votes.csv"
    shapes, plain = set(), Counter[bool]()
    for seed in seeds:
        table = random_table(seed)
        file.write_text(table.text, encoding="utf-8")
        about = f"seed {seed}, {table.method}:\n{table.text}"
        try:
            results, has_asked = outcomes(file, table.method)
            if has_asked and table.form == "words":  # no question can offer each order of words
                results, _ = outcomes(file, table.method, table.read)
        except Exception as error:
            error.add_note(about)
            raise
        assert any(is_right(result, table) for result in results), about
        assert has_asked or table.form not in ("words", "places"), about
        shapes.add(SHAPES[table.form])
        plain[has_asked] += table.is_plain
    assert len(shapes) == 8
    assert plain[True] < 0.025 * plain.total()
