"""Exports of votes by Meek's method, by Bloc STAR, or with a minimum turnout."""

import json

import pytest
from msgspec import UNSET

from ballot.election.counting.tally import NO_INPUTS
from ballot.election.messages import Rules
from ballot.files.dataset import exported
from ballot.files.export.folder import encoded, load
from tests.ballot.samples import definition


def export(folder, method, seats, **rules):
    sealed = definition(method, seats=seats, rules=Rules(**rules))
    for name, content in encoded(exported(folder, "club/board", sealed, (), NO_INPUTS)).items():
        (folder / name).write_bytes(content)
    return sealed


@pytest.mark.parametrize(
    ("method", "seats", "rules", "number"),
    [
        ("stv-meek", 1, {"transfer": "meek"}, 5),
        ("star", 2, {"bloc": True}, 5),
        ("approval", 1, {"min_turnout": "20 members"}, 5),
        ("stv-scottish-wigm", 2, {}, 1),
        ("star", 1, {}, 1),
        ("approval", 1, {"quorum": 20}, 1),
    ],
)
def test_only_they_have_format_5(tmp_path, method, seats, rules, number):
    sealed = export(tmp_path, method, seats, **rules)
    election = json.loads((tmp_path / "election.json").read_bytes())
    assert election["format"] == f"ballot-election/{number}"
    assert load(tmp_path).definition == sealed


def test_a_recount_drops_the_rules_that_it_cannot_follow(tmp_path):
    export(tmp_path, "stv-minneapolis", 2, eliminate="batch", one_elected_per_stage=True)
    assert load(tmp_path, method="stv-meek").definition.contest.rules.eliminate == "single"

    export(tmp_path, "stv-meek", 2, transfer="meek")
    assert load(tmp_path, method="stv-portland").definition.contest.rules.transfer is UNSET

    export(tmp_path, "star", 2, bloc=True)
    assert load(tmp_path, seats=1).definition.contest.rules.bloc is UNSET
