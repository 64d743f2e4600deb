"""Who may join a board, and what a session does when the board is not as it left it."""

import pytest
from msgspec.structs import replace

from otp.cluster.board import Board, Claim, Member, Run, home
from otp.cluster.rule import LeaseLost, Refused, Rule
from otp.core.protocol.key_slots import SLOTS
from otp.core.views.cluster import NodeReport

CLAIM = Claim(wants={"beat": 1})


def session(name, *, dead=(), last_board=None, **fields):
    """The first letter of `name` is the node."""
    member = Member(node=name[0], lease=10, peers=("a", "b"), authkey_hash="1")
    return Rule(name, replace(member, **fields), dead=dead, last_board=last_board or Board())


def write(rule, board, now):
    board = rule.propose(board, CLAIM, now)
    rule.confirm(board)
    return board


def test_an_entry_expires_after_its_own_lease_and_never_returns():
    first = session("a", lease=20)
    second = session("b")
    board = write(second, write(first, Board(), 0), 100)
    board = write(second, board, 119.5)
    assert not board.members["b"].holds
    assert second.next_round() == 120
    board = write(second, board, 120)
    assert board.members["b"].holds == {"beat": 1}
    with pytest.raises(LeaseLost, match="no renewal"):
        first.propose(board, CLAIM, 1)  # a paused virtual machine


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"node": "a"}, "another node with the name 'a'"),
        ({"node": "x", "peers": ("y",)}, r"another cluster \(a, b\)"),
        ({"authkey_hash": "2"}, "different authkey"),
    ],
)
def test_a_conflict_is_an_error_only_while_the_other_node_is_alive(fields, error):
    first = session("a")
    second = session("b", **fields)
    board = write(first, Board(), 0)
    assert second.propose(board, CLAIM, 0) is None
    board = write(first, board, 1)
    with pytest.raises(Refused, match=error):
        second.propose(board, CLAIM, 1)
    assert list(write(second, board, 11).members) == ["b"]


def test_of_two_boards_only_the_older_one_is_used():
    first = session("a")
    second = session("b")
    older = write(first, Board(), 0)
    newer = write(second, Board(), 0)
    assert first.propose(older, replace(CLAIM, peer_boards={"b": newer.id, "c": ""}), 1)
    claim = replace(CLAIM, peer_boards={"a": older.id})
    with pytest.raises(LeaseLost, match="different record store"):
        second.propose(newer, claim, 1)
    for board in (newer, Board()):
        third = session("b2", dead=["b"], last_board=board)
        for peer_boards in (claim.peer_boards, {}, {"a": ""}):  # connected, lost, restarting
            with pytest.raises(Refused, match="different record store"):
                third.propose(board, replace(CLAIM, peer_boards=peer_boards), 1)
        assert third.propose(newer, replace(CLAIM, peer_boards={"a": newer.id}), 1)


def test_a_new_node_joins_before_the_others_list_it():
    board = write(session("a"), Board(), 0)
    assert list(write(session("d"), board, 0).members) == ["a", "d"]


def test_a_node_replaces_its_own_dead_session_at_once():
    board = write(session("a1"), Board(), 0)
    board = write(session("a2", dead=["a1"], last_board=board), board, 0)
    assert board.members["a2"].holds == {"beat": 1}


@pytest.mark.parametrize("is_emptied", [True, False])
def test_after_a_loss_of_data_a_node_waits_and_keeps_the_fence_and_the_runs(is_emptied):
    first = session("a1")
    backup = write(first, Board(), 0)
    last = replace(write(first, backup, 1), runs={"job": Run(7)})
    stored = Board() if is_emptied else backup
    with pytest.raises(LeaseLost, match="emptied or restored"):
        first.propose(replace(stored, version=99), CLAIM, 2)  # a new node has written since
    second = session("a2", dead=["a1"], last_board=last)
    for now in (2, 11.9):
        with pytest.raises(Refused, match="emptied or restored"):
            second.propose(stored, CLAIM, now)
    board = second.propose(stored, replace(CLAIM, peer_boards={"b": last.id}), 12)
    assert board.version > last.version
    assert board.runs == last.runs


def test_homes_are_even_and_a_new_node_moves_slots_only_to_itself():
    def homes(names):
        members = {name: Member(node=name, lease=1, wants={"rooms": SLOTS}) for name in names}
        return [home(members, "rooms", name) for name in "abc"]

    assert sum(homes("abc")) == (1 << SLOTS) - 1
    for before, after in zip(homes("abc"), homes("abcd"), strict=True):
        assert 300 < before.bit_count() < 380
        assert not after & ~before


def test_a_write_without_a_reply_counts_from_its_first_attempt_once_a_read_shows_it():
    rule = session("a")
    board = write(rule, Board(), 0)
    saved = rule.propose(board, CLAIM, 1)
    rule.propose(board, CLAIM, 3)  # the store has not saved it yet
    assert rule.deadline == 8

    rule.propose(saved, CLAIM, 5)

    assert rule.deadline == 1 + 8


def test_a_write_that_lost_its_race_does_not_count():
    first = session("a")
    second = session("b")
    board = write(second, write(first, Board(), 0), 0)
    lost = first.propose(board, CLAIM, 1)
    board = write(second, board, 1)
    assert board.version == lost.version

    assert first.propose(board, CLAIM, 2) is not None
    assert first.deadline == 8


def test_only_a_due_renewal_of_the_only_member_skips_its_read():
    rule = session("a")
    assert not rule.can_skip_read(CLAIM, 0)
    board = write(rule, Board(), 0)
    assert not rule.can_skip_read(CLAIM, 0.5)
    assert rule.can_skip_read(CLAIM, 1)
    assert not rule.can_skip_read(replace(CLAIM, peer_boards={"b": "0"}), 1)

    write(rule, write(session("b"), board, 1), 1)
    assert not rule.can_skip_read(CLAIM, 2)


def behind_a_slow_member(attempts=(3.5,), noticed_at=4):
    """Returns session "c" after two slow writes and a lost race. It is the turn of "b"."""
    rule = session("c")
    second = session("b")
    first = session("a")
    board = Board()
    for sent_at in (0, 2):
        board = write(second, write(first, board, sent_at), sent_at)
        board = rule.propose(board, CLAIM, sent_at)
        rule.confirm(board, sent_at + 0.5)
    for sent_at in attempts:  # a long gap between them would count as an outage
        rule.propose(board, CLAIM, sent_at)
    board = write(first, board, noticed_at - 0.5)
    assert rule.propose(board, CLAIM, noticed_at) is None
    return rule, board


def test_a_node_that_yields_keeps_its_deadline_and_stops_yielding_in_time():
    rule, board = behind_a_slow_member()
    assert rule.deadline == 2 + 8
    assert 4 < rule.next_round() < 4.1

    late, board = behind_a_slow_member(attempts=(4, 5), noticed_at=7)
    assert late.propose(board, CLAIM, 7.9) is None
    assert late.propose(board, CLAIM, 2 + 6) is not None


def test_a_new_report_waits_for_its_turn_but_a_release_does_not():
    rule, board = behind_a_slow_member()

    assert rule.propose(board, replace(CLAIM, report=NodeReport(is_known=True)), 4.1) is None
    assert rule.propose(board, Claim(resigned={"beat": "stopped"}), 4.2) is not None
