"""What a node claims and releases, and the reasons that it gives for moves."""

import pytest
from msgspec.structs import replace

from otp.cluster.board import Board, Member, home
from otp.cluster.moves import Move, Moves
from otp.cluster.placement import Local, Placement
from otp.core.protocol.key_slots import SLOTS

LEASE = 10.0
ALL = (1 << SLOTS) - 1


def holding(mask=1):
    placement = Placement("a", LEASE)
    placement.granted({"x": mask})
    return placement


def board(**members):
    return Board(
        members={name: Member(node=name, lease=LEASE, **more) for name, more in members.items()}
    )


def test_only_a_board_lets_a_candidate_start():
    placement = Placement("a", LEASE)
    claim = placement.claim({"x": Local("standby")}, Board(), 0)
    assert (claim.wants, claim.holds) == ({"x": 1}, {})
    assert not placement.may_start("x", 0)
    placement.granted({"x": 1})
    assert placement.may_start("x", 0)
    placement.lease_lost()
    assert not placement.may_start("x", 0)


@pytest.mark.parametrize("state", ["stopped", "node_stopped", "gave_up", "start_failed"])
def test_a_singleton_is_released_only_after_its_exit(state):
    placement = holding()
    claim = placement.claim({"x": Local(state, busy=1)}, Board(), 0)
    assert (claim.wants, claim.holds) == ({}, {"x": 1})
    claim = placement.claim({"x": Local(state)}, Board(), 0)
    assert (claim.holds, claim.resigned) == ({}, {"x": state})
    assert not placement.may_start("x", 0)


def test_a_node_stands_back_for_one_lease():
    placement = holding()
    placement.stand_back("x", "start_failed", 0)
    assert not placement.may_start("x", 0)
    assert not placement.claim({"x": Local("standby")}, Board(), LEASE - 1).wants
    assert placement.claim({"x": Local("standby")}, Board(), LEASE).wants


def test_a_restarting_parent_keeps_its_singleton_for_one_lease():
    placement = holding()
    waiting = {"x": Local("waiting")}
    held = [bool(placement.claim(waiting, Board(), now).holds) for now in (5, 14, 15)]
    assert held == [True, True, False]


def test_a_joining_node_gets_only_empty_slots():
    both = board(a={"wants": {"x": SLOTS}}, b={"wants": {"x": SLOTS}})
    theirs = home(both.members, "x", "b")
    slot = theirs.bit_length() - 1
    placement = holding(ALL)
    claim = placement.claim({"x": Local("active", busy=1 << slot, slots=SLOTS)}, both, 0)
    assert claim.holds == {"x": ALL & ~theirs | 1 << slot}
    placement.claim({"x": Local("active", slots=SLOTS)}, both, 0)
    assert not placement.may_start("x", 0, slot)


@pytest.mark.parametrize(
    ("between", "seconds", "reason"),
    [
        (board(), LEASE, "lease_lost"),
        (Board(members={"next": Member(node="b", lease=LEASE)}), 1, "lease_lost"),
        (board(), 1, "node_stopped"),
        (board(b={"resigned": {"x": "gave_up"}}), 1, "gave_up"),
        (board(b={"resigned": {"x": "of a later version"}}), 1, "released"),
    ],
)
def test_a_move_is_counted_once_with_its_first_reason(between, seconds, reason):
    moves = Moves("a")
    assert not moves.observe(board(b={"holds": {"x": 1}}), "a", 0)
    assert not moves.observe(between, "a", seconds)
    taken = board(a={"holds": {"x": 1}})
    assert moves.observe(taken, "a", 100) == [Move("x", source="b", reason=reason)]
    assert not moves.observe(taken, "a", 101)
    assert moves.counts == {"x": {reason: 1}}


def test_a_new_session_and_empty_slots_are_no_moves():
    moves = Moves("a")
    keys = {"wants": {"keys": SLOTS}}
    moves.observe(board(a={"holds": {"x": 1}}, b={**keys, "holds": {"keys": 3}}), "a", 0)
    after = board(a={"holds": {"x": 1, "keys": 1}}, b={**keys, "holds": {"keys": 2}})
    renamed = replace(after, members={"new": after.members["a"], "b": after.members["b"]})
    assert not moves.observe(renamed, "new", 1)
