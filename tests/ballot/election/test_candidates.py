"""A candidate withdraws after the sealing, or gets the right name."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import UNSET
from msgspec.structs import replace

from ballot.election.candidates import changes_problem, present, sentences, with_names, without
from ballot.election.codes import code_hash, new_code
from ballot.election.counting.tally import METHODS, CountInputs, count
from ballot.election.history import History
from ballot.election.messages import (
    AddVoters,
    Ballot,
    Candidate,
    CandidateChanges,
    CastBallot,
    Choice,
    CloseElection,
    ConfirmAction,
    CorrectName,
    CreateElection,
    Definition,
    Event,
    NewName,
    Officer,
    OpenElection,
    Paper,
    Rules,
    WithdrawCandidate,
    credential_hash,
    definition_hash,
    roll_hash,
)
from ballot.election.projections import Summary
from ballot.election.rules import ballots_counted
from ballot.election.state import Election
from ballot.election.validation import KIND_OF_METHOD
from ballot.report.history import sentence
from tests.ballot.samples import AT, KEY, accept, command, contest, definition, ranked, refuse
from tests.ballot.secret import Vote

CODES = [new_code(bytes([number]) * 10) for number in range(1, 5)]
WITHOUT_C = CandidateChanges(withdrawn=("c",))


class Meeting:
    """An election with codes, and what its officers and voters do. `events` is its log."""

    def __init__(self, *officers: str, method: str = "irv", **changed: Any) -> None:
        self.state, self.events, self.at = Election(), list[Event](), AT
        hashes = [code_hash(code) or b"" for code in CODES]
        what = replace(
            definition(method, roll="codes", **changed),
            paper=Paper("lake/board", (KEY,), len(hashes), roll_hash(hashes)),
            officers=tuple(Officer(name, credential_hash(name)) for name in officers),
        )
        self.first = officers[0]
        self.does(CreateElection, definition=what)
        self.does(AddVoters, credentials=tuple(hashes))

    def command(self, kind: Any, **fields: Any) -> Any:
        return command(kind, **{"actor": self.first, "seen": self.state.changed, **fields})

    def does(self, kind: Any, **fields: Any) -> Event:
        return self.carries_out(self.command(kind, **fields))

    def carries_out(self, each: Any) -> Event:
        (event,) = accept(self.state, each, at=self.at)
        self.events.append(event)
        return event

    def refused(self, kind: Any, because: str, **fields: Any) -> str:
        """Checks that a command is refused for this reason, and returns the text."""
        refusal = refuse(self.state, self.command(kind, **fields), at=self.at)
        assert refusal.reason == because, refusal
        return refusal.text

    def votes(self, code: str, text: str) -> Any:
        old = self.state.present.get((code_hash(code) or b"").hex(), b"")
        more = {"replaces": old} if old else {}
        return self.command(CastBallot, actor="voter", ballot=Ballot(code, ranked(text)), **more)

    def project(self, projection: Any) -> Any:
        for event in self.events:
            if method := getattr(projection, event.kind, None):
                method(event)
        return projection.value()


def ballot(method: str, preference: str) -> Choice:
    """The ballot of somebody who likes candidates in this order, and only these."""
    kind = KIND_OF_METHOD[method]
    if kind == "r":
        return Choice("r", tuple((each,) for each in preference))
    if kind == "s":
        scores = {each: 5 - "dacb".index(each) for each in preference}  # own ones, with gaps
        cells = [
            tuple(c for c in sorted(scores) if scores[c] == score) for score in range(5, 0, -1)
        ]
        while cells and not cells[-1]:
            cells.pop()
        return Choice("s", tuple(cells))
    return Choice(kind, (tuple(sorted(preference)),))


PREFERENCES = st.lists(
    st.permutations("abcd").flatmap(
        lambda order: st.integers(0, 4).map(lambda n: "".join(order[:n]))
    ),
    max_size=30,
)


@pytest.mark.parametrize("method", sorted({*METHODS} - {"motion"}))
@given(preferences=PREFERENCES)
def test_a_count_is_as_if_the_candidate_had_never_stood(
    method: str, preferences: list[str]
) -> None:
    more = {"max_choices": 4} if KIND_OF_METHOD[method] == "v" else {}
    all_four = definition(method, "a b c d", **more)
    three = definition(method, "a b d", **more)

    def ballots(of: list[str]) -> dict[Choice, int]:
        found: dict[Choice, int] = {}
        for each in of:
            choice = ballot(method, each)
            found[choice] = found.get(choice, 0) + 1
        return found

    changed = count(all_four, ballots(preferences), CountInputs(lot="x", changes=WITHOUT_C))
    wanted = count(
        three, ballots([each.replace("c", "") for each in preferences]), CountInputs(lot="x")
    )
    assert changed.definition == definition_hash(all_four).hex()
    assert changed.notes[-1] == "c has withdrawn, and gets no votes."
    same = {"definition": "", "notes": (), "changes": UNSET}
    assert replace(changed, **same) == replace(wanted, **same)


def test_a_mark_that_no_scanner_could_read_is_none_without_its_neighbour() -> None:
    ballots = {Choice("r", (("c", "*"), ("a",))): 1, ranked("b"): 1, ranked("a"): 1}
    assert count(definition(), ballots, CountInputs(changes=WITHOUT_C)).winners == ("a",)


def test_who_chooses_a_withdrawn_candidate_hears_of_it_also_with_an_earlier_ballot() -> None:
    meeting = Meeting("Ann")
    meeting.does(OpenElection)
    accept(meeting.state, meeting.votes(CODES[0], "c a"))
    meeting.does(WithdrawCandidate, candidate="c")
    refused = refuse(meeting.state, meeting.votes(CODES[1], "c a"))
    assert refused.reason == "unknown_candidate" and "has withdrawn" in refused.text
    accept(meeting.state, meeting.votes(CODES[1], "b"), meeting.votes(CODES[2], "a"))
    sealed, changes = meeting.state.definition, meeting.state.candidates
    assert sealed is not None
    counted = count(sealed, ballots_counted(meeting.state), CountInputs(changes=changes))
    assert counted.winners == ("a",) and counted.ballots == 3


def test_two_officers_agree_and_the_history_has_the_names_of_that_time() -> None:
    meeting = Meeting("Ann", "Ben")
    asked = meeting.does(CorrectName, candidate="c", name="Cora", lasting=True)
    other = meeting.does(WithdrawCandidate, candidate="b", lasting=True)
    assert meeting.state.candidates == CandidateChanges()
    meeting.does(ConfirmAction, command_id=asked.command_id, actor="Ben")
    assert list(meeting.state.requests) == [other.command_id]
    last = meeting.does(WithdrawCandidate, candidate="c", reason="ill")
    meeting.does(ConfirmAction, command_id=last.command_id, actor="Ben")
    assert meeting.project(Summary()).candidates == meeting.state.candidates
    assert [sentence(each, "") for each in meeting.project(History())][2:] == [
        "Ann asked to correct the name of c to Cora.",
        "Ann asked to withdraw the candidate b.",
        "The name c was corrected to Cora, by Ann and Ben.",
        "Ann asked to withdraw the candidate Cora: ill",
        "Cora has withdrawn, by Ann and Ben: ill",
    ]
    assert meeting.state.definition is not None
    now = present(meeting.state.definition, meeting.state.candidates)
    assert [each.name for each in now.contest.candidates] == ["a", "b"]
    assert sentences(meeting.state.definition, meeting.state.candidates) == (
        "c is now called Cora.",
        "Cora has withdrawn, and gets no votes.",
    )


@pytest.mark.parametrize(
    ("view", "names"), [(present, ["Ada", "b"]), (with_names, ["Ada", "b", "c"])]
)
def test_a_definition_gets_the_corrected_names(view: Any, names: list[str]) -> None:
    changed = view(definition(), CandidateChanges(("c",), (NewName("a", "Ada"),)))
    assert [each.name for each in changed.contest.candidates] == names


def test_a_change_ends_only_requests_for_the_same_candidate() -> None:
    meeting = Meeting("Ann", "Ben")
    ids = [
        meeting.does(kind, candidate=id, lasting=True, **more).command_id
        for kind, id, more in (
            (WithdrawCandidate, "a", {}),
            (CorrectName, "a", {"name": "Ada"}),
            (WithdrawCandidate, "b", {}),
        )
    ]
    meeting.does(ConfirmAction, command_id=ids[0], actor="Ben")
    assert list(meeting.state.requests) == ids[2:]


@pytest.mark.parametrize(
    ("kind", "fields", "reason", "text"),
    [
        (WithdrawCandidate, {"candidate": "x"}, "unknown_candidate", "no such candidate"),
        (WithdrawCandidate, {"candidate": "nobody"}, "unknown_candidate", "always be available"),
        (CorrectName, {"candidate": "a", "name": ""}, "bad_command", "name"),
        (CorrectName, {"candidate": "a", "name": "a"}, "bad_command", "already has"),
        (CorrectName, {"candidate": "a", "name": " B"}, "bad_command", "another candidate"),
    ],
)
def test_what_cannot_change(kind: Any, fields: dict[str, str], reason: str, text: str) -> None:
    people = (*contest().candidates, Candidate("nobody", "Nobody", none_of_the_above=True))
    meeting = Meeting("Ann", method="plurality")
    sealed = meeting.state.definition
    assert sealed is not None
    meeting.state.definition = replace(sealed, contest=replace(sealed.contest, candidates=people))
    assert text in meeting.refused(kind, reason, **fields)


def test_the_last_candidate_stays() -> None:
    meeting = Meeting("Ann", rules=Rules(default_option="c"), method="schulze")
    meeting.does(WithdrawCandidate, candidate="a")
    assert "withdrawn" in meeting.refused(WithdrawCandidate, "bad_state", candidate="a")
    assert "withdrawn" in meeting.refused(CorrectName, "bad_state", candidate="a", name="Ada")
    assert "nobody" in meeting.refused(WithdrawCandidate, "bad_state", candidate="b")


def test_three_corrections_cannot_swap_two_candidates() -> None:
    meeting = Meeting("Ann")
    meeting.does(CorrectName, candidate="a", name="x")
    assert "name of another" in meeting.refused(CorrectName, "bad_command", candidate="b", name="A")
    meeting.does(CorrectName, candidate="a", name="a")  # the first correction was the mistake
    assert meeting.state.definition is not None
    assert sentences(meeting.state.definition, meeting.state.candidates) == ()


def test_nothing_changes_after_the_close() -> None:
    meeting = Meeting("Ann")
    for kind in (OpenElection, CloseElection):
        meeting.does(kind)
    assert "is closed" in meeting.refused(WithdrawCandidate, "bad_state", candidate="a")
    assert "is closed" in meeting.refused(CorrectName, "bad_state", candidate="a", name="Ada")
    motion = Meeting("Ann", method="motion")
    assert "motion" in motion.refused(WithdrawCandidate, "bad_state", candidate="abstain")


def test_nobody_withdraws_from_a_secret_vote_that_has_begun() -> None:
    """Who votes again after that would show an earlier choice."""
    vote = Vote()
    assert vote.officer(WithdrawCandidate, candidate="a").kind == "candidate_withdrawn"
    vote.open()
    assert vote.officer(WithdrawCandidate, candidate="b") == "bad_state"
    assert vote.officer(CorrectName, candidate="b", name="Ben").kind == "name_corrected"


@pytest.mark.parametrize(
    ("changes", "fault"),
    [
        (CandidateChanges(("c",), (NewName("c", "Cora"), NewName("a", "Ada"))), None),
        (CandidateChanges(("x",)), "x: there is no such candidate"),
        (CandidateChanges(("a", "b", "c")), "c: nobody would be left"),
        (CandidateChanges((), (NewName("a", "b"),)), "a: this is or was the name of another"),
    ],
)
def test_changes_in_a_file_follow_the_same_rules(
    changes: CandidateChanges, fault: str | None
) -> None:
    what: Definition = definition()
    found = changes_problem(what, changes)
    assert found is None if fault is None else fault in (found or "")


@pytest.mark.parametrize("word", ["blank", "overvote", "informal"])
def test_a_ballot_without_a_vote_stays_when_a_candidate_of_its_name_withdraws(word: str) -> None:
    choice = Choice("x", ((word,),))
    assert without(choice, {word}) == choice
