"""Notes of results, which communities sign in English, in the language of the reader."""

from __future__ import annotations

import pickle

import msgspec
import pytest
from msgspec import structs

from ballot.election.counting.result import Result, with_notes, with_phrases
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
from ballot.report.notes import note_texts
from tests.ballot.samples import chosen, definition, ranked

CHANGES = CandidateChanges(withdrawn=("b",), names=(NewName("a", "Anna"),))
OVER = Rules(default_option="c", quorum=6)
MAJORITIES = Rules(majorities=("more than 1/2 of all votes",), quorums=("20 members",))
ALONE = Opening(("CA", "MI", "NY", "TX"), StepState(reports={"MI": Report(5)}), skipped=("CA",))
YES, NO = chosen("v", ["yes"]), chosen("v", ["no"])


def counted(method, ballots, rules=None, changes=UNCHANGED, **given):
    what = definition(method, rules=rules or Rules())
    return count(what, ballots, CountInputs(changes=changes, **given))


@pytest.mark.parametrize(
    "result",
    [
        counted("motion", {YES: 4}, Rules(quorum=5)),
        counted("motion", {YES: 4, NO: 1}, Rules(quorum=5)),
        counted("motion", {YES: 4, NO: 1}, Rules(quorum="25%", threshold="2/3")),
        counted("motion", {YES: 4, NO: 1}, MAJORITIES, eligible=30),
        counted("motion", {YES: 9, NO: 11}, MAJORITIES, eligible=30),
        counted("plurality", {chosen("v", "a"): 2, chosen("v", "b"): 2}),
        counted("plurality", {chosen("v", "a"): 2, chosen("v", "b"): 2}, lot="a word"),
        counted("plurality", {chosen("v", "a"): 2}, changes=CHANGES, slips=1),
        counted("plurality", {chosen("v", "a"): 2}, slips=2),
        counted("schulze", {ranked("a c b"): 5, ranked("c a b"): 2}, OVER),
        with_notes(counted("plurality", {}), *opening_notes(ALONE, 7)),
        with_notes(counted("plurality", {}), *opening_notes(ALONE, 6)),
    ],
    ids=lambda result: result.notes[-1][:40],
)
def test_each_note_has_a_translation(result):
    assert result.notes
    with speaking(languages()["pl"]):
        assert {*note_texts(result)} & {*result.notes} == set()
        assert note_texts(pickle.loads(pickle.dumps(result))) == note_texts(result)
    assert note_texts(result) == [*result.notes]


def test_a_name_that_looks_like_a_number_stays_as_it_is():
    what = definition("schulze", rules=OVER)
    names = dict(zip("abc", ("2,500", "007", "1,000"), strict=True))
    people = tuple(Candidate(id, name) for id, name in names.items())
    what = structs.replace(what, contest=structs.replace(what.contest, candidates=people))
    found = count(what, {Choice("r", (("a",), ("c",), ("b",))): 5})
    with speaking(languages()["de"]):
        shown = " ".join(note_texts(found))
    assert "007" in shown and "2,500" in shown and "2.500" not in shown


def test_signed_bytes_have_only_the_english_text():
    result = counted("motion", {YES: 1200}, Rules(quorum=2000), slips=1)
    english = (
        "The quorum of 2,000 ballots was not reached: there are 1,200.",
        "1 ballot was on paper.",
    )
    plain = structs.replace(result, notes=english)
    for encode in (msgspec.json.encode, msgspec.msgpack.encode):
        assert encode(result) == encode(plain)


def test_a_decoded_result_is_english_until_it_gets_its_own_phrases():
    result, other = (counted("plurality", {chosen("v", "a"): 3}, slips=n) for n in (2, 3))
    decoded = msgspec.json.decode(msgspec.json.encode(result), type=Result)
    with speaking(languages()["de"]):
        assert note_texts(decoded) == ["2 ballots were on paper."]
        assert note_texts(with_phrases(decoded, other.notes)) == note_texts(decoded)
        assert note_texts(with_phrases(decoded, result.notes)) == note_texts(result)
