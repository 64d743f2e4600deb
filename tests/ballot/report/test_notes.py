"""Notes of results, which communities sign in English, in the language of the reader."""

from __future__ import annotations

import pytest
from msgspec import structs

from ballot.election.counting.tally import CountInputs, count
from ballot.election.messages import (
    UNCHANGED,
    Candidate,
    CandidateChanges,
    Choice,
    NewName,
    Report,
    Rules,
)
from ballot.election.opening import notes as opening_notes
from ballot.election.state import Opening, StepState
from ballot.i18n.language import languages, speaking
from ballot.report.notes import note_text
from tests.ballot.samples import chosen, definition, ranked

CHANGES = CandidateChanges(withdrawn=("b",), names=(NewName("a", "Anna"),))
OVER = Rules(default_option="c", quorum=6)
MAJORITIES = Rules(majorities=("more than 1/2 of all votes",), quorums=("20 members",))
ALONE = Opening(("CA", "MI", "NY", "TX"), StepState(reports={"MI": Report(5)}), skipped=("CA",))
YES, NO = chosen("v", ["yes"]), chosen("v", ["no"])


def notes(method, ballots, rules=None, changes=UNCHANGED, **given):
    what = definition(method, rules=rules or Rules())
    result = count(what, ballots, CountInputs(changes=changes, **given))
    return result.notes


@pytest.mark.parametrize(
    "found",
    [
        notes("motion", {YES: 4}, Rules(quorum=5)),
        notes("motion", {YES: 4, NO: 1}, Rules(quorum=5)),
        notes("motion", {YES: 4, NO: 1}, Rules(quorum="25%", threshold="2/3")),
        notes("motion", {YES: 4, NO: 1}, MAJORITIES, eligible=30),
        notes("motion", {YES: 9, NO: 11}, MAJORITIES, eligible=30),
        notes("plurality", {chosen("v", "a"): 2, chosen("v", "b"): 2}),
        notes("plurality", {chosen("v", "a"): 2, chosen("v", "b"): 2}, lot="a word"),
        notes("plurality", {chosen("v", "a"): 2}, changes=CHANGES, slips=1),
        notes("plurality", {chosen("v", "a"): 2}, slips=2),
        notes("schulze", {ranked("a c b"): 5, ranked("c a b"): 2}, OVER),
        opening_notes(ALONE, 7),
        opening_notes(ALONE, 6),
    ],
    ids=lambda found: found[-1][:40],
)
def test_each_note_has_a_translation(found):
    assert found
    with speaking(languages()["pl"]):
        assert [note for note in found if note_text(note) == note] == []
    assert [note_text(note) for note in found] == [*found]


def test_a_name_that_looks_like_a_number_stays_as_it_is():
    what = definition("schulze", rules=OVER)
    names = dict(zip("abc", ("2,500", "007", "1,000"), strict=True))
    people = tuple(Candidate(id, name) for id, name in names.items())
    what = structs.replace(what, contest=structs.replace(what.contest, candidates=people))
    found = count(what, {Choice("r", (("a",), ("c",), ("b",))): 5}).notes
    with speaking(languages()["de"]):
        shown = " ".join(map(note_text, found))
    assert "007" in shown and "2,500" in shown and "2.500" not in shown


def test_a_note_of_a_later_version_stays_english():
    with speaking(languages()["de"]):
        assert note_text("The moon was full.") == "The moon was full."
