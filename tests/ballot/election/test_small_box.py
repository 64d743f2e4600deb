"""Setting aside a box with too few paper ballots for a secret count."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from ballot.cluster.versions import level_of
from ballot.election import messages as m
from ballot.election.audit import BrokenRule
from ballot.election.codes import code_hashes, new_code
from ballot.election.rules import count_inputs, scheduled
from tests.ballot.samples import AT, KEY, command, ranked
from tests.ballot.secret import Vote, audit, secret_definition

CODES = [new_code(bytes([number]) * 10) for number in range(1, 23)]
HASHES = tuple(code_hashes(CODES, "secret"))
OLD = HASHES[:11]
NEW = HASHES[11:]
CLOSES = AT + 3_600_000
FOUR_OF_FIVE = {"credentials": OLD[:5], "replacements": NEW[:5], "box": 4, "closes": CLOSES}


def hall(handed_out=5, small_box="set-aside"):
    vote = Vote(secret_definition(CODES[:11], closes=CLOSES, small_box=small_box), CODES[:11])
    vote.open().officer(m.GiveSlips, credentials=OLD[:handed_out])
    return vote


def set_aside(vote, **changes):
    return vote.officer(m.SetBoxAside, **FOUR_OF_FIVE | changes)


def test_members_vote_again_only_with_their_new_codes_even_after_the_closing_time():
    vote = hall()
    vote.at = CLOSES + 1
    assert set_aside(vote) == "bad_command"
    assert set_aside(vote, closes=vote.at + 299_999) == "bad_command"
    assert isinstance(set_aside(vote, closes=vote.at + 300_000), m.BoxSetAside)
    assert scheduled(vote.state, vote.at) is None
    assert vote.cast(CODES[0], [1, 0, 0]) == "not_authorized"
    assert isinstance(vote.cast(CODES[11], [1, 0, 0]), m.EnvelopeCasted)
    assert vote.officer(m.CountSlips, ballots=((5, ranked("a")),), box=5, given=5) == "bad_state"
    assert vote.officer(m.AddVoters, credentials=OLD[:1]).credentials == ()
    inputs = count_inputs(vote.state)
    assert (inputs.eligible, inputs.slips, inputs.set_aside) == (11, 0, 4)
    assert audit(KEY, vote.log) == vote.state


@pytest.mark.parametrize(
    "changes",
    [
        {"box": 5},
        {"box": 0},
        {"closes": 0},
        {"closes": CLOSES - 1},
        {"closes": 1 << 60},
        {"credentials": OLD[:4], "replacements": NEW[:4]},
        {"credentials": OLD[1:6]},
        {"credentials": (*OLD[:4], OLD[0])},
        {"replacements": NEW[:6]},
        {"replacements": (*NEW[:4], NEW[0])},
        {"replacements": (*NEW[:4], OLD[9])},
        {"replacements": (*NEW[:4], b"short")},
    ],
)
def test_the_writer_and_the_audit_refuse_the_same(changes):
    vote = hall()
    assert set_aside(vote, **changes) in ("bad_command", "wrong_version")
    forged = replace(set_aside(vote), **changes)
    with pytest.raises(BrokenRule):
        audit(KEY, [*vote.log[:-1], forged])


@pytest.mark.parametrize(
    ("handed_out", "is_accepted"), [(3, False), (4, True), (9, True), (10, False)]
)
def test_four_ballots_must_fit_the_number_handed_out(handed_out, is_accepted):
    done = set_aside(hall(handed_out), credentials=OLD[:handed_out], replacements=NEW[:handed_out])
    assert isinstance(done, m.BoxSetAside) == is_accepted


def test_ballots_that_an_officer_has_entered_are_not_set_aside():
    vote = hall()
    vote.officer(m.ChangeOfficers, officers=(m.Officer("Ann", OLD[0]), m.Officer("Ben", OLD[1])))
    asked = set_aside(vote, lasting=True)
    assert isinstance(asked, m.RequestAdded)
    vote.officer(m.CountSlips, ballots=((5, ranked("a")),), box=5, given=5, lasting=True)
    agree = command(
        m.ConfirmAction, command_id=asked.command_id, actor="Ben", seen=vote.state.changed
    )
    assert vote.do(agree) == "bad_state"


def test_a_vote_without_the_rule_stays_readable_for_older_versions():
    vote = hall(small_box=UNSET)
    assert set_aside(vote) == "bad_state"
    assert level_of(vote.state.definition) < level_of(hall().state.definition) == 11
