"""A ballot with several votes counts once in the percentages."""

from __future__ import annotations

from ballot.election import messages as m
from ballot.election.counting.tally import count
from ballot.office.draft.form import DraftForm, QuestionForm, definitions
from ballot.report.bars import bars
from ballot.report.minutes import question
from ballot.report.names import candidate_names
from ballot.report.result_text import result_text


def test_minutes_bars_and_text_agree_in_an_election_for_two_seats():
    form = QuestionForm(title="Board", method="plurality", seats="2", candidates="Ida\nJon\nKim")
    (definition,) = definitions(DraftForm(title="Board", questions=(form,)), "ca/board").values()
    marks = {("ida", "jon"): 3, ("ida", "kim"): 1, ("kim",): 1, (): 1}
    result = count(definition, {m.Choice("v", (ids,)): n for ids, n in marks.items()})
    expected = ["80.0%", "60.0%", "40.0%"]
    (table,) = question(definition, result, "certified").tables
    assert table.heads[-1] == "Of ballots with a vote"
    assert [row.cells[-1].text for row in table.rows] == expected
    chart = bars(definition, result, candidate_names(definition.contest))
    assert [bar.share for bar in chart.rows] == expected
    text = "\n".join(result_text(definition, result, width=80))
    assert all(each in text for each in expected)
