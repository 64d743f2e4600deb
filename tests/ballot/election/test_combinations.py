"""The table of refused combinations, and that the rules follow it."""

from typing import get_args

import pytest
from msgspec.structs import replace

from ballot.election.combinations import REFUSED, Feature, conflict, rule_against
from ballot.election.messages import Rules
from tests.ballot.samples import definition


def test_each_feature_is_in_a_row_and_each_row_has_a_text():
    assert {feature for pair in REFUSED for feature in pair} == {*get_args(Feature)}
    assert all(each.rule or each.advice for each in REFUSED.values())


@pytest.mark.parametrize(("one", "other"), REFUSED)
def test_only_both_features_together_are_refused(one, other):
    assert conflict({one: True, other: True}) is REFUSED[one, other]
    assert conflict({one: True, other: False}) is None
    assert conflict({other: True}) is None


@pytest.mark.parametrize(
    ("feature", "what", "more"),
    [
        ("secrecy", replace(definition(), secrecy="secret"), ()),
        ("stv", definition("stv-portland"), ()),
        ("ties for officers", definition("plurality", rules=Rules(tie="officers")), ()),
        ("threshold or quorum", definition("motion", rules=Rules(threshold="2/3")), ()),
        ("threshold or quorum", definition("motion", rules=Rules(quorum=3)), ()),
        ("no officers", definition(), ("no officers",)),
        ("paper ballots", definition(), ("paper ballots",)),
    ],
)
def test_the_rules_find_each_feature_of_a_definition(feature, what, more):
    assert rule_against(replace(what, roll="codes"), *more) is None
    assert rule_against(replace(what, roll="shares"), *more) == REFUSED["shares", feature].rule
