"""What is accepted as a definition and as a ballot: tables."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from ballot.election.counting.tally import METHODS
from ballot.election.messages import Candidate, Choice, Contest, Definition, Rules
from ballot.election.validation import (
    CANDIDATES_MAX,
    KIND_NAMES,
    KIND_OF_METHOD,
    NAME_CHARS_MAX,
    choice_problem,
    definition_problem,
    motion_answers,
    new_rules,
)
from tests.ballot.samples import chosen, contest, definition, ranked, spoilt

LONG = "x" * (NAME_CHARS_MAX + 1)


def test_every_method_says_which_ballots_it_counts() -> None:
    assert KIND_OF_METHOD.keys() == METHODS.keys()
    assert set(KIND_OF_METHOD.values()) <= KIND_NAMES.keys()


@pytest.mark.parametrize("method", METHODS)
def test_a_plain_definition_of_each_method_is_accepted(method: str) -> None:
    assert definition_problem(definition(method)) is None


@pytest.mark.parametrize(
    ("changes", "says"),
    [
        ({"method": "borda"}, "method 'borda' is not supported; choose from plurality, approval"),
        ({"id": ""}, "contest id is empty"),
        ({"candidates": ()}, "0 candidates"),
        ({"candidates": (Candidate("a", "A"), Candidate("a", "B"))}, "'a' is used twice"),
        ({"candidates": (Candidate("*", "Star"),)}, "'*' is used twice, or reserved"),
        ({"candidates": (Candidate("", "Nobody"),)}, "candidate id is empty"),
        ({"candidates": (Candidate("a", ""),)}, "the name of the candidate 'a' is empty"),
        ({"candidates": (Candidate("a", LONG),)}, f"has {NAME_CHARS_MAX + 1} characters"),
        ({"seats": 0}, f"seats is 0, expected 1 to {CANDIDATES_MAX}"),
        ({"seats": 1001}, "seats is 1001, expected 1 to"),
        ({"seats": 2}, "irv fills one seat, not 2"),
        ({"max_ranks": 0}, "max_ranks is 0"),
        ({"max_choices": CANDIDATES_MAX + 1}, "max_choices is 1001"),
        ({"rules": Rules(overvote="not-counted")}, "cannot be used with irv; use skip or exhaust"),
        ({"rules": Rules(overvote="skip", max_skipped_ranks=-1)}, "max_skipped_ranks is -1"),
        ({"method": "approval", "rules": Rules(overvote="skip")}, "cannot be used with approval"),
        ({"method": "motion", "seats": 2, "rules": Rules()}, "motion fills one seat, not 2"),
        ({"method": "star", "rules": Rules(max_score=101)}, "max_score is 101, expected 1 to 100"),
        (
            {"method": "stv-portland", "rules": Rules(stop="two-remain")},
            "'two-remain' cannot be used",
        ),
        ({"method": "schulze", "rules": Rules(default_option="z")}, "'z' is not a candidate"),
        ({"method": "schulze", "rules": Rules(quorum="many")}, "'many' is not a quorum such as 45"),
        ({"method": "schulze", "rules": Rules(majority="most")}, "'most' is not a ratio such as"),
        ({"rules": Rules(threshold="most")}, "'most' is not a share such as"),
        (
            {"method": "motion", "rules": Rules()},
            "candidates of a motion are yes, no and, optionally",
        ),
    ],
)
def test_a_faulty_definition_is_named(changes: dict[str, Any], says: str) -> None:
    faulty = Definition("T", msgspec.structs.replace(contest(), **changes))
    assert says in (definition_problem(faulty) or "accepted")


def test_a_name_can_be_as_long_as_the_limit() -> None:
    assert definition_problem(Definition(LONG[:NAME_CHARS_MAX], contest())) is None


def test_a_definition_needs_a_title() -> None:
    assert definition_problem(Definition("", contest())) == "the title is empty"


def test_the_answers_to_a_motion_are_found_by_id_or_name() -> None:
    answers = (Candidate("1", "Yes"), Candidate("NO", "Against"))
    motion = msgspec.structs.replace(contest("motion"), candidates=answers)
    assert motion_answers(motion) == {"yes": "1", "no": "NO"}


@pytest.mark.parametrize(
    ("given", "is_needed"),
    [({"majorities": ["2/3 of votes"]}, True), ({"quorums": ["20 members"]}, True), ({}, False)],
)
def test_only_a_motion_with_lists_of_rules_gets_the_rule_casting_vote(
    given: dict[str, Any], is_needed: bool
) -> None:
    assert ("casting_vote" in new_rules("motion", {"tie": "officers", **given})) == is_needed


RANKED = contest("irv", max_ranks=3)
APPROVAL = contest("approval", max_choices=2)
SINGLE = contest("plurality", max_choices=1)


@pytest.mark.parametrize(
    ("where", "choice"),
    [
        (RANKED, ranked("")),
        (RANKED, ranked("a b c")),
        (RANKED, ranked("- - a")),
        (RANKED, ranked("a a ab")),
        (RANKED, ranked("** b")),
        (contest("irv"), ranked("a b c - - -")),
        (contest("schulze"), ranked("ab c")),
        (contest("motion"), Choice("v", (("yes",),))),
        (contest("star"), Choice("s", (("a",), (), ("b", "c")))),
        (APPROVAL, chosen("a", "")),
        (APPROVAL, chosen("a", "ab")),
        (contest("approval"), chosen("a", "abc")),
        (SINGLE, chosen("v", "a")),
        *((where, spoilt(word)) for where in (RANKED, SINGLE) for word in ("blank", "informal")),
    ],
)
def test_acceptable_ballots(where: Contest, choice: Choice) -> None:
    assert choice_problem(where, choice) is None


@pytest.mark.parametrize(
    ("where", "choice", "reason", "says"),
    [
        (RANKED, ranked("a b z"), "unknown_candidate", "unknown candidate 'z' at rank 3"),
        (RANKED, ranked("*"), "unknown_candidate", "unknown candidate '*' at rank 1"),
        (RANKED, ranked("a b c a"), "bad_ballot", "4 ranks, at most 3 allowed"),
        (RANKED, ranked("abcab"), "bad_ballot", "rank 1 has 5 marks for 3 candidates"),
        (RANKED, chosen("a", "a"), "bad_ballot", "kind approval, the contest takes ranked"),
        (APPROVAL, chosen("a", "abc"), "bad_ballot", "3 choices, at most 2 allowed"),
        (APPROVAL, chosen("a", "aa"), "bad_ballot", "chosen twice"),
        (APPROVAL, Choice("a", ()), "bad_ballot", "0 lists of candidates, expected one"),
        (SINGLE, chosen("v", "z"), "unknown_candidate", "unknown candidate 'z'"),
        (SINGLE, chosen("v", "ab"), "bad_ballot", "2 choices, at most 1 allowed"),
        (contest("plurality"), chosen("v", "ab"), "bad_ballot", "2 choices, at most 1 allowed"),
        (contest("plurality", seats=2), chosen("v", "abc"), "bad_ballot", "at most 2 allowed"),
        (
            contest("star"),
            Choice("s", (("a",), ("a",))),
            "bad_ballot",
            "a candidate has two scores",
        ),
        (contest("star"), Choice("s", ((),) * 6), "bad_ballot", "6 different scores, at most 5"),
        (contest("star"), Choice("s", (("z",),)), "unknown_candidate", "unknown candidate 'z'"),
        (SINGLE, ranked("a"), "bad_ballot", "kind ranked, the contest takes choice"),
        (SINGLE, spoilt("lost"), "bad_ballot", "one of blank, overvote, informal"),
        (SINGLE, Choice("x", ()), "bad_ballot", "one of blank, overvote, informal"),
    ],
)
def test_a_faulty_ballot_is_named(where: Contest, choice: Choice, reason: str, says: str) -> None:
    fault = choice_problem(where, choice)
    assert fault is not None
    assert fault[0] == reason
    assert says in fault[1]
