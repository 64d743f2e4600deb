"""Pre-vote: when a follower replaces its writer, and when it does not."""

from __future__ import annotations

import msgspec
import pytest

from otp.replication.candidate import (
    EARLY_SECONDS,
    FIRST_START_SECONDS,
    HAND_OVER_SECONDS_MAX,
    take_over_order,
)
from otp.replication.events import (
    CopyDown,
    Dismissed,
    GetRecord,
    LostQuorum,
    RecordRead,
    Replaced,
    Send,
    TakeOverNow,
    Tick,
    Watch,
)
from otp.replication.follower import FollowerMachine
from otp.replication.messages import (
    RECOVERY_EPOCHS,
    Leave,
    NoCopy,
    Prepare,
    PreVote,
    PreVoteGranted,
    Record,
    WriterHeartbeat,
)
from otp.replication.takeover import next_epoch
from tests.otp.replication.copies import INC, KEY, NODE, RECORD, Copy

OTHERS = ("w", "f2", "f3", "f4")
QUESTION = PreVote(KEY, 2, NODE)


def lost() -> Copy:
    """The writer's process has exited, and it is this copy's turn."""
    copy = Copy()
    assert copy.take(CopyDown("w")) == [GetRecord()]
    assert copy.take(RecordRead(RECORD)) == [Send(OTHERS, QUESTION)]
    return copy


def granted(node: str, epoch: int = 2) -> PreVoteGranted:
    return PreVoteGranted(KEY, epoch, node, 1)


def test_the_follower_in_the_data_centre_of_the_writer_is_the_first() -> None:
    members = ("MI-A-1", "CA-A-1", "NY-A-1", "MI-B-1", "TX-A-1")
    assert take_over_order(members) == ["MI-B-1", "CA-A-1", "NY-A-1", "TX-A-1", "MI-A-1"]


def test_it_takes_over_when_three_copies_have_lost_the_writer() -> None:
    copy = lost()
    assert copy.take(granted("f2"), granted("f2"), granted("f3", epoch=1), granted("x")) == []
    assert copy.take(granted("f3")) == [TakeOverNow(RECORD)]


def test_an_answer_that_may_be_older_than_its_question_is_not_the_last_one() -> None:
    """Its writer may have named this copy and restarted as a follower. Nobody else would say so."""
    copy = Copy()
    assert copy.take(CopyDown("w")) == [GetRecord()]
    assert Watch("w") in copy.take(WriterHeartbeat(KEY, 2, "w", 1, 2))  # sent before its exit
    copy.take(RecordRead(RECORD))
    assert copy.take(Tick(), now=101.0) == [GetRecord()]
    copy.take(RecordRead(RECORD), now=101.0)
    assert copy.take(Tick(), now=102.0) == []


def test_the_others_wait_for_their_turn() -> None:
    copy = Copy()
    copy.take(CopyDown("w"))
    turned = msgspec.structs.replace(RECORD, members=("w", "f2", NODE, "f3", "f4"))
    assert copy.take(RecordRead(turned)) == []
    assert copy.take(Tick(), now=100.05) == []
    assert copy.take(Tick(), now=100.15) == [Send(("w", "f2", "f3", "f4"), QUESTION)]


def test_without_enough_votes_it_asks_again_and_stays_ready_to_vote() -> None:
    """Others may find out seconds later that a node is lost."""
    copy = lost()
    again = [GetRecord(), Send(("w",), QUESTION)]
    assert copy.take(Tick(), now=101.0) == again
    assert copy.take(RecordRead(RECORD), now=101.0) == [Send(OTHERS, QUESTION)]
    assert copy.take(PreVote(KEY, 2, "f2"), now=101.1) == [
        Send(("f2",), PreVoteGranted(KEY, 2, NODE, INC))
    ]
    assert copy.take(Tick(), now=101.9) == []  # it waits longer each time
    assert copy.take(granted("f2"), granted("f3"), now=101.9) == [TakeOverNow(RECORD)]


def test_a_slow_record_store_does_not_take_its_vote_away() -> None:
    copy = Copy()
    copy.take(CopyDown("w"))
    assert copy.take(Tick(), now=100.6) == [GetRecord(), Send(("w",), QUESTION)]
    assert copy.follower.candidate.lost
    assert copy.take(RecordRead(RECORD), now=100.9) == [Send(OTHERS, QUESTION)]


def test_votes_do_not_count_before_its_turn() -> None:
    """The writer's process has restarted. It is the last in line, also after a failed attempt."""
    own = msgspec.structs.replace(RECORD, writer=NODE, members=(NODE, "w", "f2", "f3", "f4"))
    copy = Copy()
    copy.take(RecordRead(own))
    assert copy.take(Tick(), now=100.4) == [Send(OTHERS, QUESTION)]
    copy.take(Tick(), now=101.0)
    assert copy.take(RecordRead(own), now=101.0) == [Send(OTHERS, QUESTION)]  # it tells the others
    assert copy.take(granted("f2"), granted("f3"), now=101.1) == []
    assert copy.take(Tick(), now=101.4) == [Send(OTHERS, QUESTION)]
    assert copy.take(granted("f2"), granted("f3"), now=101.4) == [TakeOverNow(own)]


def test_a_writer_that_replies_to_the_question_is_not_lost() -> None:
    copy = lost()
    *_, watch, _ = copy.take(WriterHeartbeat(KEY, 2, "w", 0, 0))
    assert watch == Watch("w")
    assert not copy.follower.candidate.lost
    assert copy.take(granted("f2"), granted("f3")) == []


def test_a_copy_that_may_not_ask_monitors_the_writer_again() -> None:
    """Perhaps only the connection was lost for a moment."""
    copy = Copy()
    others = ("w", "f2", "f3", "f4", "f5")
    others = msgspec.structs.replace(RECORD, status="pending", prev=others)
    copy.take(CopyDown("w"), RecordRead(others))
    assert copy.take(Tick(), now=101.0) == [Watch("w"), GetRecord()]
    assert not copy.follower.candidate.lost


def test_it_votes_only_when_it_has_lost_the_writer_too() -> None:
    copy = Copy()
    assert copy.take(PreVote(KEY, 2, "f2")) == []
    vote = Send(("f2",), PreVoteGranted(KEY, 2, NODE, INC))
    assert copy.take(CopyDown("w"), now=100.5) == [GetRecord(), vote]  # the question came early
    assert copy.take(PreVote(KEY, 2, "f2"), now=100.6) == [vote]
    assert copy.take(PreVote(KEY, 1, "f2"), now=100.6) == []


def test_a_writer_that_asks_for_votes_does_not_write_any_more() -> None:
    copy = Copy()
    vote = Send(("w",), PreVoteGranted(KEY, 2, NODE, INC))
    assert copy.take(PreVote(KEY, 2, "w")) == [GetRecord(), vote]
    assert copy.follower.candidate.lost


def test_a_newer_writer_ends_the_attempt() -> None:
    copy = lost()
    assert copy.take(WriterHeartbeat(KEY, 3, "f2", 0, 0))[-2:] == [Watch("f2"), GetRecord()]
    assert copy.take(granted("f3"), granted("f4")) == []


def test_a_lost_quorum_is_reported_once() -> None:
    copy = lost()
    assert copy.take(*(NoCopy(KEY, 2, node, 1) for node in ("f2", "f3"))) == []
    assert copy.take(NoCopy(KEY, 2, "f4", 1)) == [LostQuorum(("f2", "f3", "f4"))]
    assert copy.take(NoCopy(KEY, 2, "f4", 1)) == []


# --- copies that are not needed any more ---------------------------------------------------------


@pytest.mark.parametrize(("epoch", "incarnation"), [(2, INC), (3, INC), (1, INC), (2, INC + 1)])
def test_a_copy_leaves_when_the_current_writer_says_so(epoch: int, incarnation: int) -> None:
    valid = epoch >= 2 and incarnation == INC
    assert Copy().take(Leave(KEY, epoch, "w", incarnation)) == ([Dismissed()] if valid else [])


def test_a_former_member_leaves_when_the_new_members_are_active() -> None:
    members = ("w", "f2", "f3", "f4", "f5")
    pending = msgspec.structs.replace(
        RECORD, epoch=3, members=members, status="pending", prev=RECORD.members
    )
    assert Dismissed() not in Copy().take(RecordRead(pending))
    active = msgspec.structs.replace(pending, status="active", prev=None)
    assert Copy().take(RecordRead(active)) == [Dismissed()]
    future = msgspec.structs.replace(active, epoch=2)  # this copy will be a member of epoch 3
    assert Dismissed() not in Copy().take(RecordRead(future))


def test_a_copy_whose_node_has_a_newer_one_never_counts_again() -> None:
    newer = msgspec.structs.replace(RECORD, incarnations={NODE: INC + 1})
    assert Copy().take(RecordRead(newer)) == [Replaced()]


def test_a_record_older_than_the_promise_starts_no_take_over() -> None:
    """The answer is late, or the record store has lost changes: a person restores the record."""
    copy = lost()
    copy.take(Prepare(KEY, 5, "f2"), CopyDown("f2"))
    for seconds in range(1, 10):
        effects = copy.take(RecordRead(RECORD), Tick(), now=100.0 + 3 * seconds)
        assert effects == [GetRecord(), Send(("f2",), PreVote(KEY, 5, NODE))]
    restored = msgspec.structs.replace(RECORD, epoch=5 + RECOVERY_EPOCHS, owner="ballot recover")
    assert copy.take(RecordRead(restored), now=130.0)[1:] == [Watch("w"), GetRecord()]


def far_copy(record: Record = RECORD) -> Copy:
    """A follower whose last read of the record took 0.2 s."""
    copy = Copy()
    copy.take(RecordRead(record), now=0.2)
    return copy


def test_far_from_the_store_it_asks_for_votes_while_it_reads() -> None:
    copy = far_copy()
    assert copy.take(CopyDown("w")) == [GetRecord(), Send(OTHERS, QUESTION)]
    assert copy.take(granted("f2"), granted("f3"), now=100.1) == []  # the store may be down
    assert copy.take(RecordRead(RECORD), now=100.2) == [TakeOverNow(RECORD)]


def test_early_votes_expire() -> None:
    copy = far_copy()
    copy.take(CopyDown("w"), granted("f2"), granted("f3"))
    assert copy.take(RecordRead(RECORD), now=110.0) == [Send(OTHERS, QUESTION)]


def test_far_from_the_store_it_yields_once_to_a_copy_that_has_its_vote() -> None:
    second = msgspec.structs.replace(RECORD, members=("w", "f2", NODE, "f3", "f4"))
    copy = far_copy(second)
    copy.take(CopyDown("w"), PreVote(KEY, 2, "f2"))
    copy.take(RecordRead(second), now=100.2)
    copy.take(PreVote(KEY, 2, "f2"), now=100.8)

    assert copy.take(Tick(), now=100.9) == []
    assert copy.take(Tick(), now=101.1) == [Send(OTHERS, QUESTION)]


def test_it_does_not_ask_early_by_the_record_of_an_older_epoch() -> None:
    copy = far_copy()
    copy.take(Prepare(KEY, 3, "f2"))

    assert copy.take(CopyDown("f2")) == [GetRecord()]


def test_a_copy_that_must_replay_its_log_asks_after_all_others() -> None:
    second = msgspec.structs.replace(RECORD, members=("w", "f2", NODE, "f3", "f4"))
    copy = far_copy()
    copy.follower.candidate.behind = True

    assert copy.take(CopyDown("w"), RecordRead(second)) == [GetRecord()]
    assert copy.take(Tick(), now=100.405) == []
    assert copy.take(Tick(), now=100.415) == [Send(OTHERS, QUESTION)]


@pytest.mark.parametrize(("place", "is_near"), [(1, True), (2, True), (3, False)])
def test_the_first_two_followers_are_near_in_line(place: int, is_near: bool) -> None:
    record = msgspec.structs.replace(RECORD, members=(*OTHERS[:place], NODE, *OTHERS[place:]))

    assert far_copy(record).follower.candidate.near_in_line == is_near


@pytest.mark.parametrize(("epoch", "now"), [(2, 100 + EARLY_SECONDS), (3, 100.0)])
def test_an_early_request_gets_no_vote_if_it_is_old_or_of_another_epoch(
    epoch: int, now: float
) -> None:
    copy = Copy()
    copy.take(PreVote(KEY, epoch, "f2"))

    assert copy.replies(CopyDown("w"), now=now) == []


def test_a_copy_without_a_log_says_so_instead_of_voting() -> None:
    assert Copy(voter=False).replies(PreVote(KEY, 2, "f2")) == [NoCopy(KEY, 2, NODE, INC)]


# --- a new log, a hand-over, a recovery --------------------------------------------------------


def test_a_new_log_is_left_to_its_chosen_writer_for_a_while() -> None:
    new = msgspec.structs.replace(RECORD, status="pending")
    own = next_epoch(new, writer=NODE, owner="creator")
    assert TakeOverNow(own) in Copy(voter=False).take(RecordRead(own))

    copy = Copy(voter=False)
    copy.take(RecordRead(new), CopyDown("w"), RecordRead(new))
    assert TakeOverNow(new) not in copy.take(Tick(), now=99.9 + FIRST_START_SECONDS)
    assert TakeOverNow(new) in copy.take(Tick(), now=100 + FIRST_START_SECONDS)


HANDED_OVER = next_epoch(RECORD, writer=NODE, owner="w for f1")


def test_a_successor_waits_for_the_hand_over_but_not_for_ever() -> None:
    copy = Copy()
    read = RecordRead(HANDED_OVER)

    assert copy.take(read) == []
    assert copy.follower.waiting
    assert copy.take(read, now=99.9 + HAND_OVER_SECONDS_MAX) == []
    assert copy.replies(read, now=100 + HAND_OVER_SECONDS_MAX) == [PreVote(KEY, 3, NODE)]


def test_a_successor_does_not_wait_for_a_hand_over_that_cannot_come() -> None:
    assert lost().replies(RecordRead(HANDED_OVER))
    assert Copy().replies(RecordRead(msgspec.structs.replace(HANDED_OVER, epoch=4)))
    assert Copy().replies(RecordRead(msgspec.structs.replace(HANDED_OVER, owner="f1#1")))


def test_the_empty_copy_from_which_a_log_is_recovered_reports_no_lost_quorum() -> None:
    record = msgspec.structs.replace(HANDED_OVER, status="pending", prev=(NODE,), owner="recover")

    assert LostQuorum((NODE,)) not in Copy(voter=False).take(RecordRead(record))


def test_the_writer_of_a_recovered_log_is_obeyed_only_after_a_look_at_the_record() -> None:
    copy = Copy()
    record = msgspec.structs.replace(RECORD, epoch=2 + RECOVERY_EPOCHS)
    prepare = Prepare(KEY, record.epoch, "w")

    assert copy.take(prepare, prepare) == [GetRecord()]
    assert copy.take(prepare, now=100.1) == [GetRecord()]
    assert copy.replies(RecordRead(record), prepare, now=100.2)


def test_a_record_without_incarnations_replaces_no_copy() -> None:
    assert Copy().take(RecordRead(msgspec.structs.replace(RECORD, incarnations={}))) == []


def test_a_new_process_monitors_the_writer_of_the_first_epoch() -> None:
    first = msgspec.structs.replace(RECORD, epoch=1, status="pending")

    assert Watch("w") in Copy(voter=False).take(RecordRead(first))


def test_a_writer_can_be_lost_before_any_record_was_read() -> None:
    restarted = FollowerMachine(key=KEY, node=NODE, log=Copy().memory)
    restarted.step([Prepare(KEY, 2, "w")], 100.0)

    assert restarted.step([CopyDown("w")], 100.0) == [GetRecord()]
