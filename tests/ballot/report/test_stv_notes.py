"""What is said beside an STV count: the rounds that its table leaves out, and its variant."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from ballot.election.counting.tally import CountInputs, count
from ballot.report.result_text import result_text
from tests.ballot.samples import definition, ranked


@pytest.mark.parametrize(("rounds", "note"), [(6, "Round 2 is not"), (7, "Rounds 2 to 3 are not")])
def test_the_rounds_that_do_not_fit_are_named(rounds, note):
    given = definition("stv-scottish-wigm")
    result = count(given, {ranked("a"): 3, ranked("b"): 2}, CountInputs(lot="x"))
    many = tuple(replace(result.rounds[0], round=n + 1) for n in range(rounds))
    assert note in " ".join(result_text(given, replace(result, rounds=many), width=40))


def test_the_link_to_the_blt_file_names_the_variant():
    jobs = pytest.importorskip("ballot.web.results.count_job")
    (link,) = jobs.blt_links("ca/board", definition("stv-scottish-wigm"))
    assert link.detail.endswith("Counted using the stv-scottish-wigm method.")
