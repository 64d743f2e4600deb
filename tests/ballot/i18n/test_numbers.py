"""Numbers and rounds in words: no rounding changes what they say."""

from __future__ import annotations

from decimal import Decimal

import pytest

from ballot.election.counting.result import Votes
from ballot.election.counting.tally import CountInputs, count
from ballot.i18n.language import language, speaking
from ballot.i18n.numbers import count as counted
from ballot.i18n.numbers import listing
from ballot.report.sentences import round_sentences
from tests.ballot.samples import definition, ranked


@pytest.mark.parametrize(
    ("votes", "text"),
    [
        (1, "1 vote"),
        (Decimal("1.0000"), "1 vote"),
        (Decimal("0.9997"), "0.9997 votes"),
        (Decimal("0.0001"), "0.0001 votes"),
        (Decimal("1412.4557"), "1,412.5 votes"),
        (Decimal("2951.0300"), "2,951.03 votes"),
    ],
)
def test_less_than_a_vote_is_no_vote(votes: Votes, text: str) -> None:
    assert counted(votes, "vote") == text


def test_each_round_says_what_happens() -> None:
    """Scotland fills the last seats in a round of its own."""
    what = definition("stv-scottish-wigm", "a b c", seats=2)
    result = count(what, {ranked("b"): 5, ranked("c"): 4, ranked("a"): 3}, CountInputs(lot="x"))
    assert (
        "The number of candidates left equals the number of seats"
        in round_sentences(what, result)[1]
    )
    assert round_sentences(what, count(what, {}, CountInputs(lot="x"))) == (
        "No candidate has any votes.",
    )


@pytest.mark.parametrize("code", ["en", "de"])
def test_a_name_with_a_comma_reads_as_one(code):
    with speaking(language(code)):
        assert listing(["Müller, François", "Ann Lee"]) == "Müller, François; Ann Lee"
        assert ";" not in listing(["“Yes, but”", "Bo (1,412)"])
