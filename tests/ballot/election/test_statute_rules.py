"""Meek, Bloc STAR and `min_turnout`: which definitions the log accepts."""

from __future__ import annotations

import pytest

from ballot.election import messages as m
from ballot.election.combinations import rule_against
from ballot.election.state import Election
from ballot.election.validation import MEEK, has_statute_rules, new_rules
from tests.ballot.samples import command, definition, refuse, sealed


@pytest.mark.parametrize(
    ("method", "seats", "given", "is_new"),
    [
        (MEEK, 1, {}, True),
        ("star", 2, {}, True),
        ("irv", 1, {"min_turnout": "20 members"}, True),
        ("star", 1, {}, False),
        ("stv-scottish-wigm", 2, {"quorum": 20}, False),
    ],
)
def test_new_rules_can_be_sealed(method, seats, given, is_new):
    what = definition(method, seats=seats, rules=m.Rules(**new_rules(method, given, seats)))
    assert sealed(what).status == "sealed"
    assert has_statute_rules(what.contest) == is_new


@pytest.mark.parametrize(
    ("method", "seats", "rules", "named"),
    [
        (MEEK, 2, {}, "transfer"),
        (MEEK, 2, {"transfer": "weighted-inclusive-gregory"}, "transfer"),
        (MEEK, 2, {"transfer": "meek", "eliminate": "batch"}, "eliminate"),
        (MEEK, 2, {"transfer": "meek", "arithmetic": "fixed-5-truncate"}, "arithmetic"),
        (MEEK, 2, {"transfer": "meek", "tie": "officers"}, "officers"),
        ("stv-portland", 2, {"transfer": "meek"}, "transfer"),
        ("star", 2, {}, "bloc"),
        ("star", 1, {"bloc": True}, "bloc"),
        ("approval", 2, {"bloc": False}, "bloc"),
        ("motion", 1, {"min_turnout": "20 members"}, "quorums"),
        ("irv", 1, {"min_turnout": ""}, "min_turnout"),
        ("irv", 1, {"min_turnout": "110% of all members"}, "min_turnout"),
    ],
)
def test_a_missing_or_unsuitable_rule_is_refused_by_name(method, seats, rules, named):
    what = definition(method, seats=seats, rules=m.Rules(**rules))
    refused = refuse(Election(), command(m.CreateElection, definition=what))
    assert refused.reason == "bad_definition"
    assert named in refused.text


def test_meek_is_refused_by_share():
    assert rule_against(definition(MEEK, roll="shares"))
