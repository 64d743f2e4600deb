"""The figures in the diagram of transfers are short, and never reach a quota by rounding."""

from __future__ import annotations

import re
from decimal import Decimal

import pytest

from ballot.i18n.rounding import Share, in_tenths
from ballot.report.names import candidate_names
from ballot.report.sankey import sankey
from tests.ballot.report.results import counted


@pytest.mark.parametrize(
    ("votes", "shown"), [("37.00648", "37"), ("36.78", "36.8"), ("36.9997", "36.9")]
)
def test_votes_have_one_decimal_and_shares_keep_theirs(votes, shown):
    assert in_tenths(Decimal(votes)) == Decimal(shown)
    assert in_tenths(Share(votes)) == Decimal(votes)


def test_the_diagram_has_no_figure_with_more_than_one_decimal():
    ballots = {"a b": 33, "a c": 1, "b": 30, "c": 20, "d c": 14}  # a has a surplus of one vote
    definition, result = counted("a b c d", ballots, "stv-scottish-wigm", seats=2)
    text = re.sub(r"<[^>]*>", " ", sankey(result, candidate_names(definition.contest)))
    assert {*re.findall(r"(?:&lt;)?\d+\.\d+", text)} == {"30.9", "0.9", "&lt;0.1"}
