"""The table of the rules that each method reads, checked against the counts themselves."""

import random

import msgspec
import pytest
from msgspec.structs import replace

from ballot.election import messages as m
from ballot.election.counting.tally import count
from ballot.election.method_rules import (
    READ_BY,
    completed,
    ignored_problem,
    is_read,
    unread_problem,
)
from ballot.election.validation import KIND_OF_METHOD
from ballot.office.draft.election_file import read_election_file

IDS = ("yes", "no", "abstain")
DEMANDS = {
    "max_choices": 2,
    "max_ranks": 1,
    "max_skipped_ranks": 0,
    "eliminate": "batch",
    "stop": "two-remain",
    "tie": "most-recent-difference-then-lot",
    "arithmetic": "fixed-4-truncate",
    "one_elected_per_stage": True,
    "ties_allowed": True,
    "default_option": "no",
    "quorum": 100,
    "majority": "9:1",
    "threshold": "9/10",
    "max_score": 9,
    "finalist_ties": "match-ups",
    "first_preference_required": True,
    "majorities": ("9/10 of votes",),
    "quorums": ("100 members",),
}


def contest(method, **given):
    limits = {name: given.pop(name) for name in ("max_choices", "max_ranks") if name in given}
    candidates = tuple(m.Candidate(id, id) for id in IDS)
    return m.Contest("question", method, candidates, m.Rules(**given), **limits)


def random_ballots(kind, draw):
    def marks():
        ids = draw.sample(IDS, draw.randint(1, 3))
        if kind in "av":
            return (tuple(ids[:1] if kind == "v" else ids),)
        first = draw.randint(0, 2)  # no first rank, or a shared one
        return (tuple(ids[:first]), *((id,) for id in ids[first:]))

    return {m.Choice(kind, marks()): draw.randint(1, 2) for _ in range(5)}


def test_the_table_has_every_rule():
    assert {*READ_BY} == {*m.Rules.__struct_fields__, "max_choices", "max_ranks"}


@pytest.mark.parametrize("method", KIND_OF_METHOD)
def test_a_rule_that_the_table_calls_unread_changes_no_count_and_is_refused(method):
    def outcome(contest, ballots):
        result = count(m.Definition("Chair", contest), ballots)
        return replace(result, definition="", rules=m.Rules())

    draw = random.Random(1)
    boxes = [random_ballots(KIND_OF_METHOD[method], draw) for _ in range(4)]
    for rule, value in DEMANDS.items():
        strict = contest(method, **{rule: value})
        if is_read(strict, rule):
            assert unread_problem(strict) is None
            continue
        assert "has no effect" in unread_problem(strict)
        for ballots in boxes:
            assert outcome(strict, ballots) == outcome(contest(method), ballots), rule


def test_a_quorum_in_an_election_leads_to_min_turnout():
    assert "min_turnout" in unread_problem(contest("irv", quorum="50%"))
    assert "default_option" in unread_problem(contest("schulze", quorum=5))
    assert unread_problem(contest("schulze", quorum=5, default_option="no")) is None


@pytest.mark.parametrize("method", KIND_OF_METHOD)
def test_a_program_gets_the_rules_of_an_election_file(method, tmp_path):
    file = tmp_path / "vote.yaml"
    candidates = ", ".join(f"{id}: {id}" for id in IDS)
    file.write_text(f"key: a/b\ntitle: T\nmethod: {method}\ncandidates: {{{candidates}}}\n")

    from_program = completed(contest(method))

    assert from_program == read_election_file(file).contest()
    assert unread_problem(from_program) is None


def test_a_rule_that_a_program_sets_is_kept_even_if_it_looks_like_the_default():
    rules = completed(contest("stv-scottish-wigm", tie="lot", overvote="skip")).rules
    assert (rules.tie, rules.overvote, rules.max_skipped_ranks) == ("lot", "skip", 0)


def test_the_default_of_tie_is_stored_as_lot():
    assert msgspec.msgpack.encode(m.Rules()) == msgspec.msgpack.encode(m.Rules(tie="lot"))


@pytest.mark.parametrize(
    ("method", "rules"),
    [
        ("motion", {"quorum": "25%"}),
        ("motion", {"quorums": ("1/2 of all members",)}),
        ("motion", {"majorities": ("1/2 of all members",)}),
        ("irv", {"min_turnout": "10% of all members"}),
    ],
)
def test_a_part_of_all_members_needs_their_list(method, rules):
    definition = m.Definition("Chair", contest(method, **rules))
    assert "needs a list of voters" in ignored_problem(definition)
    assert ignored_problem(replace(definition, roll="listed")) is None
