"""The headline and the table of an approval count have the same percentage."""

from __future__ import annotations

from ballot.election import messages as m
from ballot.election.counting.tally import count
from ballot.report.result_text import result_text


def test_blank_ballots_are_part_of_both_bases():
    candidates = m.Candidate("ida", "Ida"), m.Candidate("jon", "Jon")
    definition = m.Definition("Captain", m.Contest("question", "approval", candidates, m.Rules()))
    result = count(definition, {m.Choice("a", (("ida",),)): 2, m.Choice("a", ((),)): 1})
    assert "\n".join(result_text(definition, result, width=80)).count("66.7%") == 2
