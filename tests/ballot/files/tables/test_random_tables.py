"""Random tables with a known winner: `ballot count` names this one, or asks about the table.

The seeds are fixed, so each run reads the same tables.
"""

from __future__ import annotations

from collections import Counter

import pytest

from ballot.files.reading import FileError
from tests.ballot.files.tables.answers import outcomes
from tests.ballot.files.tables.random_tables import random_table
from tests.ballot.files.tables.tricky_tables import tricky_table

VERY_LONG = [pytest.mark.long, pytest.mark.very_long]


def is_right(result, table):
    is_tied = table.by_lot and any(tie.by == "lot" for tie in result.ties)
    return is_tied or {*result.winners} == {*table.winners}


@pytest.mark.parametrize("make", [random_table, tricky_table])
@pytest.mark.parametrize(
    "seeds",
    [
        [*range(40), 637, 1762],
        pytest.param(range(40, 150), marks=pytest.mark.long),
        pytest.param(range(150, 3_000), marks=VERY_LONG),
    ],
)
def test_no_random_table_names_a_wrong_winner(tmp_path, make, seeds):
    file = tmp_path / "votes.csv"
    plain = Counter[bool]()
    for seed in seeds:
        table = make(seed)
        if table.form.startswith("unknowable"):
            continue
        file.write_text(table.text, encoding="utf-8", newline="")
        about = f"seed {seed}, {table.method}:\n{table.text}"
        try:
            results, has_asked = outcomes(file, table.method, seats=table.seats)
            if has_asked and table.form == "words":  # no question can offer each order of words
                results, _ = outcomes(file, table.method, table.read)
        except FileError:
            assert table.may_be_refused, about
            continue
        except Exception as error:
            error.add_note(about)
            raise
        if not (has_asked and table.may_be_refused):
            assert any(is_right(result, table) for result in results), about
        assert has_asked or table.form != "places", about
        plain[has_asked] += table.is_plain
    assert plain[True] <= 0.05 * plain.total()
