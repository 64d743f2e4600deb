"""The rules of a writer, one by one; `tests/simulation` drives all of them together."""

from __future__ import annotations

import msgspec
import pytest

from otp.replication import local_copy, progress, writer
from otp.replication.events import (
    Alarm,
    ChangeMembers,
    Committed,
    ConfirmRead,
    Follow,
    GetRecord,
    HandOverTo,
    ReadConfirmed,
    RecordRead,
    Save,
    Send,
    Serving,
    StartCopies,
    Stopped,
    SwapRecord,
    Tick,
)
from otp.replication.messages import (
    START,
    Ack,
    Adopt,
    AnyCopyMessage,
    Append,
    Gap,
    HandOver,
    HeartbeatOk,
    Join,
    Leave,
    NoCopy,
    Prepare,
    PreVote,
    Promise,
    Refuse,
    WriterHeartbeat,
    entry_after,
    events_of,
)
from otp.replication.progress import COMMIT_SECONDS
from otp.replication.takeover import next_epoch
from tests.otp.replication.writers import (
    CREATED,
    INC,
    KEY,
    NEW_INC,
    NEXT,
    OLD_INC,
    OTHERS,
    THEIRS,
    Node,
    ack,
    barrier,
    log_of,
    of,
    promise,
    to,
    votes,
)

LONG = log_of(1, 1, 1)


# --- R5, R7: barrier and activation ------------------------------------------------------------


def test_old_entries_are_committed_only_with_the_barrier() -> None:
    node = Node(log=LONG).sealed()
    (frame,) = of(Append, node.take(promise("f1"), promise("f2")))
    assert frame.entries == (entry_after(LONG[-1].id, 2, barrier(NEXT)),)
    assert node.take(ack("f1", 3), ack("f2", 3), ack("f3", 3))[:1] != [Serving(2)]
    assert node.writer.phase == "adopt"
    assert node.take(ack("f1", 4))[-1:] != [Serving(2)]
    assert node.take(ack("f3", 4)) == [Serving(2), Committed(4)]


def created() -> Node:
    node = Node(record=CREATED)
    node.take(Tick())
    (frame,) = of(Append, node.take(RecordRead(PENDING)))
    assert (frame.prev, len(frame.entries)) == (START, 1)
    return node


PENDING = msgspec.structs.replace(CREATED, epoch=2, owner="me")
ACTIVATE = SwapRecord(PENDING, NEXT)


def test_a_first_start_waits_for_all_followers_then_activates_then_serves() -> None:
    node = created()
    assert node.take(ack("f1", 1), ack("f2", 1), ack("f3", 1)) == []
    assert ACTIVATE not in node.take(Tick(), now=100.9)
    assert node.take(Tick(), now=101.1)[-1] == ACTIVATE
    assert node.writer.capacity == 0
    assert node.take(RecordRead(NEXT)) == [Serving(2), Committed(1)]


def test_with_all_followers_it_activates_at_once() -> None:
    node = created()
    assert node.take(*(ack(follower, 1) for follower in OTHERS)) == [ACTIVATE]


def test_an_activation_whose_answer_was_lost_is_tried_again() -> None:
    node = created()
    node.take(*(ack(f, 1) for f in OTHERS))
    assert node.take(RecordRead(PENDING)) == []  # read before the swap
    assert GetRecord() in node.take(Tick(), now=101.0)
    assert node.take(RecordRead(PENDING), now=101.1) == [ACTIVATE]
    assert node.take(RecordRead(NEXT), now=101.2)[0] == Serving(2)


def test_a_lost_activation_stops_the_writer() -> None:
    node = created()
    node.take(*(ack(f, 1) for f in OTHERS))
    (stopped,) = node.take(RecordRead(msgspec.structs.replace(CREATED, epoch=3, owner="other")))
    assert isinstance(stopped, Stopped)


def test_entries_of_a_start_that_was_never_activated_are_removed() -> None:
    node = Node(log=log_of(1, 1), record=CREATED)
    node.take(Tick())
    node.take(RecordRead(PENDING))
    assert node.memory.entries == [entry_after(START, 2, barrier(NEXT))]


# --- R1: serving -------------------------------------------------------------------------------


def test_a_batch_goes_to_all_followers_before_the_writer_waits_for_its_disk() -> None:
    node = Node().serving()
    send, save = node.take(votes("a", "b"))
    entry = node.memory.entries[-1]
    assert save == Save(
        expect=2, entries=(entry,), promised=2, voter=True, incarnation=INC, commit=1
    )
    assert events_of(entry) == [b"a", b"b"]
    frame = Append(KEY, 2, "w", node.memory.entries[0].id, (entry,), 1)
    assert send == Send(OTHERS, frame)


def test_an_idle_writer_stops_when_the_record_no_longer_has_its_node() -> None:
    node = Node().serving()
    moved = msgspec.structs.replace(NEXT, epoch=4, writer=OTHERS[0], members=(*OTHERS, "new"))
    (effect,) = node.take(RecordRead(moved))
    assert isinstance(effect, Stopped)


def test_an_idle_writer_stops_when_its_successor_has_put_the_log_to_sleep() -> None:
    node = Node().serving()
    replaced = msgspec.structs.replace(NEXT, epoch=4, writer=OTHERS[0], members=(*OTHERS, "w"))
    assert node.take(RecordRead(replaced)) == []  # the successor will tell it
    (effect,) = node.take(RecordRead(msgspec.structs.replace(replaced, asleep=START)))
    assert isinstance(effect, Stopped)


def test_two_followers_must_acknowledge_an_entry() -> None:
    node = Node().serving()
    for name in "abc":
        node.take(votes(name))
    assert node.take(ack("f1", 4)) == []
    assert node.take(ack("f1", 4), ack("f1", 4)) == []
    assert node.take(ack("f2", 3)) == [Committed(3)]
    assert node.take(ack("f3", 2), ack("f4", 4)) == [Committed(4)]
    assert node.take(ack("f2", 4)) == []


@pytest.mark.parametrize(
    "word",
    [ack("f2", 2, epoch=1), ack("f2", 2, inc=OLD_INC), ack("stranger", 2)],
    ids=["an older epoch", "a memory that is lost", "no member"],
)
def test_an_acknowledgement_that_does_not_count(word: Ack) -> None:
    node = Node().serving()
    node.take(votes("a"), ack("f1", 2))
    assert node.take(word) == []
    assert node.writer.commit == 1


def test_an_acknowledgement_after_the_end_of_the_log_is_an_alarm() -> None:
    (alarm,) = Node().serving().take(ack("f1", 9))
    assert isinstance(alarm, Alarm)
    assert "f1 acknowledged 9, the log ends at 1" in alarm.text


def test_the_number_of_uncommitted_batches_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(writer, "UNCOMMITTED_MAX", 2)
    node = Node().serving()
    assert node.writer.capacity == 2
    node.take(votes("a"), votes("b"))
    assert node.writer.capacity == 0
    with pytest.raises(OverflowError, match="takes no batch: 2 are not committed"):
        node.take(votes("c"))
    assert node.take(ack("f1", 2), ack("f2", 2)) == [Committed(2)]
    assert node.writer.capacity == 1


def test_batches_are_refused_before_it_serves() -> None:
    with pytest.raises(OverflowError, match="in phase seal takes no batch"):
        Node().sealed().take(votes("a"))


# --- R3: a newer epoch stops the writer --------------------------------------------------------


@pytest.mark.parametrize(
    "word",
    [
        Refuse(KEY, 2, "f1", THEIRS, 5),
        WriterHeartbeat(KEY, 5, "x", 0, 0),
        Join(KEY, 5, "f1", INC, START),
    ],
    ids=["refused", "a newer writer", "a copy that knows of one"],
)
def test_a_newer_epoch_stops_the_writer(word: AnyCopyMessage) -> None:
    node = Node().serving()
    (stopped,) = node.take(word)
    assert isinstance(stopped, Stopped)
    assert "5" in stopped.reason
    assert node.take(Tick(), ack("f1", 1), now=500.0) == []


def test_its_copy_promises_a_newer_writer_then_the_writer_stops() -> None:
    node = Node().serving()
    save, send, stopped = node.take(Prepare(KEY, 5, "x"))
    assert save == Save(expect=2, promised=5, voter=True, incarnation=INC, commit=1)
    assert send == Send(("x",), Promise(KEY, 5, "w", INC, node.memory.state().last, 1))
    assert isinstance(stopped, Stopped)


@pytest.mark.parametrize("word", [Prepare(KEY, 1, "x"), Append(KEY, 1, "x", START, (), 0)])
def test_an_older_writer_is_refused(word: AnyCopyMessage) -> None:
    assert Node().serving().take(word)[-1] == Send(("x",), Refuse(KEY, 1, "w", INC, 2))


# --- followers that are behind -----------------------------------------------------------------


def test_a_gap_is_filled_from_the_log_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(local_copy, "CHUNK_ENTRIES_MAX", 2)
    node = Node().serving()
    node.take(ack("f3", 1), *(votes(name) for name in "abcd"))
    entries = node.memory.entries
    (frame,) = to("f3", node.take(Gap(KEY, 2, "f3", THEIRS, 1)))
    assert frame == Append(KEY, 2, "w", entries[0].id, tuple(entries[1:3]), 1)
    assert node.take(Gap(KEY, 2, "f3", THEIRS, 1)) == []  # the same loss
    assert to("f3", node.take(votes("e"))) == []  # no new entries until it has caught up
    entries = node.memory.entries
    (frame,) = to("f3", node.take(ack("f3", 3)))
    assert frame == Append(KEY, 2, "w", entries[2].id, tuple(entries[3:5]), 1)
    (frame,) = to("f3", node.take(ack("f3", 5)))
    assert frame == Append(KEY, 2, "w", entries[4].id, tuple(entries[5:6]), 1)
    assert len(to("f3", node.take(votes("f")))) == 1  # it has caught up


def test_an_old_gap_does_not_repeat_acknowledged_entries() -> None:
    node = Node().serving()
    node.take(votes("a"), votes("b"), ack("f3", 2))
    (frame,) = of(Append, node.take(Gap(KEY, 2, "f3", THEIRS, 0)))
    assert frame.prev.position == 2
    assert node.take(ack("f3", 3), Gap(KEY, 2, "f3", THEIRS, 1)) == []


def test_a_silent_follower_is_asked_for_the_last_entry() -> None:
    node = Node().serving()
    node.take(votes("a"), ack("f1", 2), ack("f2", 2), ack("f3", 2))
    question = Append(KEY, 2, "w", node.memory.state().last, (), 2)
    assert to("f4", node.take(Tick(), now=100.1)) == []
    assert to("f4", node.take(Tick(), now=100.3)) == [question]
    assert to("f4", node.take(Tick(), now=100.4)) == []


def test_a_slow_follower_gets_no_new_entries_until_it_catches_up(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(progress, "IN_FLIGHT_MAX", 2)
    node = Node().serving()
    node.take(ack("f3", 1), ack("f4", 1))
    sent = [to("f4", node.take(votes(name), ack("f3", n))) for n, name in enumerate("abcd", 2)]
    assert [len(frames) for frames in sent] == [1, 1, 0, 0]
    (frame,) = of(Append, node.take(ack("f4", 3)))
    assert len(frame.entries) == 2


def test_a_joining_copy_gets_the_log_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(local_copy, "CHUNK_ENTRIES_MAX", 2)
    node = Node().serving()
    node.take(votes("a"), votes("b"), NoCopy(KEY, 2, "f3", NEW_INC))
    assert to("f3", node.take(votes("c"))) == []
    assert node.take(Join(KEY, 1, "f3", NEW_INC, START)) == []  # for an older writer
    entries = node.memory.entries
    (one,) = to("f3", node.take(Join(KEY, 2, "f3", NEW_INC, START)))
    assert one == Adopt(KEY, 2, "w", NEW_INC, START, tuple(entries[:2]), 1, False)
    (two,) = to("f3", node.take(Join(KEY, 2, "f3", NEW_INC, entries[1].id)))
    assert two == Adopt(KEY, 2, "w", NEW_INC, entries[1].id, tuple(entries[2:]), 1, True)
    assert node.take(ack("f3", 4, inc=NEW_INC)) == []
    assert len(to("f3", node.take(votes("d")))) == 1  # it has caught up


def test_a_joining_copy_gets_only_missing_entries() -> None:
    node = Node().serving()
    node.take(votes("a"), votes("b"))
    entries = node.memory.entries
    (part_,) = to("f3", node.take(Join(KEY, 2, "f3", NEW_INC, entries[0].id)))
    assert part_ == Adopt(KEY, 2, "w", NEW_INC, entries[0].id, tuple(entries[1:]), 1, True)
    (whole,) = to("f3", node.take(Join(KEY, 2, "f3", NEW_INC, log_of(1)[0].id)))
    assert whole == Adopt(KEY, 2, "w", NEW_INC, START, tuple(entries), 1, True)


def test_an_acknowledgement_of_a_lost_copy_does_not_count() -> None:
    node = Node().serving()
    node.take(votes("a"), ack("f3", 1))
    node.take(Join(KEY, 2, "f3", NEW_INC, START))
    assert node.take(ack("f3", 2), ack("f1", 2)) == []  # late, from the lost copy
    assert node.take(ack("f3", 2, inc=NEW_INC)) == [Committed(2)]


@pytest.mark.parametrize(
    "message",
    [
        ack("f3", 2),
        Join(KEY, 2, "f3", THEIRS, START),
        Gap(KEY, 2, "f3", THEIRS, 0),
        HeartbeatOk(KEY, 2, "f3", THEIRS, 1, 1),
    ],
    ids=lambda message: type(message).__name__,
)
def test_a_replaced_copy_never_counts_however_long_it_was_silent(message: AnyCopyMessage) -> None:
    node = Node().serving()
    node.take(votes("a"), ConfirmRead(1), ack("f1", 2), HeartbeatOk(KEY, 2, "f1", THEIRS, 1, 1))
    node.take(Join(KEY, 2, "f3", NEW_INC, START))
    assert node.take(message, now=10_000.0) == []
    assert node.take(ack("f3", 2, inc=NEW_INC), now=10_000.0) == [Committed(2)]


# --- R12: fresh reads, and the commit position -------------------------------------------------


def test_a_read_is_confirmed_by_two_followers() -> None:
    node = Node().serving()
    node.take(votes("z"))
    assert node.take(ConfirmRead(1)) == [Send(OTHERS, WriterHeartbeat(KEY, 2, "w", 1, 1))]
    node.take(votes("a"), ConfirmRead(2))
    assert (
        node.take(HeartbeatOk(KEY, 2, "f1", THEIRS, 2, 1), HeartbeatOk(KEY, 2, "f1", THEIRS, 2, 1))
        == []
    )
    assert node.take(HeartbeatOk(KEY, 2, "f2", THEIRS, 1, 1)) == [ReadConfirmed(1, 1)]
    assert node.take(HeartbeatOk(KEY, 1, "f3", THEIRS, 2, 1)) == []
    assert node.take(HeartbeatOk(KEY, 2, "f3", THEIRS, 2, 1)) == [ReadConfirmed(2, 1)]


def test_a_lost_confirmation_is_requested_again() -> None:
    node = Node().serving()
    node.take(Tick())
    node.take(ConfirmRead(1))
    later = 100.01 + COMMIT_SECONDS
    assert WriterHeartbeat(KEY, 2, "w", 1, 1) in to("f1", node.take(Tick(), now=later))


def test_a_follower_that_has_lost_it_learns_that_it_still_serves() -> None:
    node = Node().serving()
    for epoch in (1, 2):  # or it has missed that this node became the writer
        replies = to("f1", node.take(PreVote(KEY, epoch, "f1")))
        assert replies == [WriterHeartbeat(KEY, 2, "w", 0, 1)]
    assert to("x", node.take(PreVote(KEY, 1, "x"))) == [Leave(KEY, 2, "w", 0)]  # a former member


def test_reads_before_it_serves_are_refused() -> None:
    with pytest.raises(OverflowError, match="confirms no read"):
        Node().sealed().take(ConfirmRead(1))


def test_an_idle_writer_sends_its_commit_position_until_all_followers_know_it() -> None:
    """A follower that has restarted needs the id of an entry to know that its log is the same."""
    node = Node().serving()
    node.take(votes("a"), *(ack(f, 2, commit=1) for f in OTHERS))
    save, send = node.take(Tick(), now=100.01 + COMMIT_SECONDS)
    assert save == Save(expect=2, promised=2, voter=True, incarnation=INC, commit=2)
    question = Append(KEY, 2, "w", node.memory.state().last, (), 2)
    assert send == Send(OTHERS, question)
    node.take(*(ack(f, 2, commit=2) for f in OTHERS[:3]))
    assert node.take(Tick(), now=100.02 + 2 * COMMIT_SECONDS) == [Send(("f4",), question)]
    node.take(ack("f4", 2, commit=2))
    assert node.take(Tick(), now=100.03 + 3 * COMMIT_SECONDS) == []
    assert not node.writer.waiting


# --- R9: other followers -----------------------------------------------------------------------

CHANGE = ChangeMembers(("w", "f1", "f2", "f3", "n1"), 3)


def changing() -> Node:
    """The writer serves, and waits until `n1` has the log."""
    node = Node().serving()
    assert node.take(CHANGE) == [StartCopies(("n1",))]
    return node


def test_new_followers_get_the_log_before_the_members_change() -> None:
    node = changing()
    node.take(votes("a"), ack("n1", 2), ack("f1", 2))
    assert node.writer.commit == 1  # `n1` does not count yet
    node = changing()
    record = msgspec.structs.replace(
        NEXT, epoch=3, members=CHANGE.members, status="pending", prev=NEXT.members, ring_version=3
    )
    assert node.take(ack("n1", 1, inc=0)) == [SwapRecord(NEXT, record)]
    assert node.writer.capacity > 0  # it serves meanwhile
    (frame,) = of(Append, node.take(RecordRead(record)))
    assert frame.epoch == 3
    active = msgspec.structs.replace(record, status="active", prev=None)
    acks = [msgspec.structs.replace(ack(f, 2), epoch=3) for f in ("f1", "f2", "f3")]
    acks.append(ack("n1", 2, epoch=3, inc=0))
    assert node.take(*acks) == [SwapRecord(record, active)]
    effects = node.take(RecordRead(active))
    assert Serving(3) in effects
    assert Send(("f4",), Leave(KEY, 3, "w", THEIRS)) in effects


def test_missing_copies_are_requested_again() -> None:
    assert changing().take(Tick(), now=101.0)[0] == StartCopies(("n1",))


def test_a_copy_that_is_no_member_is_dismissed() -> None:
    effects = Node().serving().take(Join(KEY, 2, "n1", 1, START))
    assert to("n1", effects) == [Leave(KEY, 2, "w", 1)]


def test_a_new_copy_gets_no_entries_before_it_asks_for_the_log() -> None:
    node = Node().serving()

    assert to("n1", node.take(ChangeMembers(("w", "f1", "n1"), 2), votes("a"))) == []


def test_only_copies_that_lack_the_log_are_requested_again_after_a_pause() -> None:
    node = Node().serving()
    node.take(ChangeMembers(("w", "n1", "n2"), 2), ack("n1", 1))

    assert of(StartCopies, node.take(Tick(), now=100.4)) == []
    assert of(StartCopies, node.take(Tick(), now=100.5)) == [StartCopies(("n2",))]


def test_a_new_copy_that_is_lost_after_it_was_filled_is_requested_again() -> None:
    node = Node().serving()
    node.take(ChangeMembers(("w", "n1", "n2"), 2), ack("n1", 1))
    end = writer.FILL_ENTRIES_MAX + 2
    node.take(*(votes("a") for _ in range(end - 1)))
    assert of(SwapRecord, node.take(ack("f1", end), ack("f2", end), ack("n2", end))) == []

    assert of(StartCopies, node.take(Tick(), now=100.5)) == [StartCopies(("n1",))]
    assert of(SwapRecord, node.take(ack("n1", end), now=100.6))


def test_a_copy_that_only_an_earlier_request_wanted_is_dismissed() -> None:
    node = Node().serving()
    node.take(ChangeMembers(("w", "f1", "f2", "n1", "n2"), 2), ack("n1", 1))

    effects = node.take(ChangeMembers(("w", "f1", "n2"), 3))

    assert of(Leave, effects) == to("n1", effects) == [Leave(KEY, 2, "w", THEIRS)]
    assert of(StartCopies, effects) == [StartCopies(("n2",))]
    assert to("n1", node.take(votes("a"))) == []


def test_members_from_an_older_list_of_nodes_are_ignored() -> None:
    node = Node().serving()

    assert node.take(ChangeMembers(("w", "f1", "f2"), 0)) == []
    assert of(SwapRecord, node.take(ChangeMembers(("w", "f1", "f2"), 1)))


def test_a_new_member_may_lack_only_a_few_entries() -> None:
    node = Node().serving()
    node.take(*[votes("a")] * (writer.FILL_ENTRIES_MAX + 2), ChangeMembers(("w", "f1", "n1"), 2))

    assert not of(SwapRecord, node.take(ack("n1", 2)))
    assert of(SwapRecord, node.take(ack("n1", 3)))


def test_a_nearly_complete_member_lacks_only_entries_in_flight(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(progress, "IN_FLIGHT_MAX", 2)
    node = Node().serving()
    assert node.writer.followers.nearly_complete() == 2

    node.take(*[votes("a")] * 3, ack("f2", 2))

    assert node.writer.followers.nearly_complete() == 1
    assert node.writer.followers.most_complete() == "f2"


# --- hand-over, and the end --------------------------------------------------------------------


HANDED_OVER = next_epoch(NEXT, writer="f3", owner="me for f3")


def handing_over() -> Node:
    """The writer waits until the record names its successor."""
    node = Node().serving()
    node.take(votes("a"), HandOverTo("f3"))
    assert node.writer.capacity == 0
    assert node.take(ack("f1", 2), ack("f2", 2)) == [Committed(2)]
    assert node.take(ack("f3", 2)) == [SwapRecord(NEXT, HANDED_OVER)]
    return node


def test_a_writer_hands_over_when_everything_is_committed() -> None:
    node = handing_over()
    assert node.take(HandOverTo("f1")) == []  # only one at a time
    hand_over = HandOver(KEY, 2, "w", HANDED_OVER, node.writer.copy.last)
    assert to("f3", node.take(RecordRead(HANDED_OVER))) == [hand_over]
    assert hand_over in to("f3", node.take(Tick(), now=100.3))  # it may have been lost
    first = Append(KEY, 3, "f3", node.writer.copy.last, (), 2)
    assert node.take(ack("f2", 2), first) == [Follow((first,))]  # a follower replies to it


def test_a_copy_that_reads_the_record_first_does_not_end_a_hand_over() -> None:
    node = handing_over()
    assert node.take(Refuse(KEY, 2, "f4", THEIRS, 3)) == []
    assert of(HandOver, node.take(RecordRead(HANDED_OVER)))


def test_a_writer_stops_if_its_successor_is_silent() -> None:
    """The successor may serve, so this process must not continue."""
    node = handing_over()
    node.take(RecordRead(HANDED_OVER))
    (stopped,) = of(Stopped, node.take(Tick(), now=101.5))
    assert "f3 has epoch 3" in stopped.reason


def test_a_writer_continues_if_the_record_store_is_silent() -> None:
    """The record may have changed. So after a while, the writer takes the next epoch itself."""
    node = handing_over()
    own = next_epoch(NEXT, writer="w", owner="me")
    assert SwapRecord(NEXT, own) not in node.take(Tick(), now=101.5)
    assert node.writer.capacity > 0
    assert SwapRecord(NEXT, own) in node.take(Tick(), now=110.5)
    assert Serving(3) not in node.take(RecordRead(own), now=110.6)
    acks = [msgspec.structs.replace(ack(f, 3), epoch=3) for f in ("f1", "f2")]
    assert Serving(3) in node.take(*acks, now=110.7)


def late_hand_over() -> Node:
    """The writer has continued with another entry when the record names its successor."""
    node = handing_over()
    node.take(Tick(), now=101.5)
    node.take(votes("b"), now=101.5)
    assert node.take(RecordRead(HANDED_OVER), now=101.6) == []
    assert node.writer.owed_to == "f3"
    assert node.take(HandOverTo("f1"), now=101.6) == []
    assert node.writer.capacity == 0
    return node


def test_a_late_record_completes_the_hand_over_with_all_entries() -> None:
    node = late_hand_over()
    assert node.take(ack("f1", 3), ack("f2", 3), now=101.7) == [Committed(3)]

    hand_over = HandOver(KEY, 2, "w", HANDED_OVER, node.writer.copy.last)
    assert to("f3", node.take(ack("f3", 3), now=101.7)) == [hand_over]


def test_a_writer_stops_if_the_successor_of_a_late_record_is_silent() -> None:
    node = late_hand_over()
    node.take(ack("f1", 3), ack("f2", 3), now=101.7)

    (stopped,) = of(Stopped, node.take(Tick(), now=110.0))
    assert "f3 has epoch 3" in stopped.reason


def test_the_members_do_not_change_while_a_hand_over_is_owed() -> None:
    """The next epoch is taken. A claim for it would block the hand-over for ever."""
    node = handing_over()
    node.take(Tick(), now=101.5)
    node.take(RecordRead(HANDED_OVER), now=101.6)
    assert node.writer.owed_to == "f3"

    effects = node.take(ChangeMembers(("w", "f1", "f3"), 2), now=101.7)

    assert of(SwapRecord, effects) == []
    assert of(HandOver, node.take(HandOverTo("f3"), now=101.7))


@pytest.mark.parametrize(
    "task",
    [Tick(), HandOverTo("f3"), ChangeMembers(("w", "f1", "f3"), 2)],
    ids=["serving", "handing over", "changing the members"],
)
def test_a_deposed_writer_with_an_uncommitted_entry_stops_instead_of_following(
    task: Tick | HandOverTo | ChangeMembers,
) -> None:
    """Its process has applied that entry, which the next writer may replace."""
    node = Node().serving()
    node.take(votes("a"), task)

    effects = node.take(PreVote(KEY, 3, "f3"))

    assert of(Stopped, effects)
    assert of(Follow, effects) == []


def test_a_writer_follows_a_successor_that_has_seen_the_record_first() -> None:
    first = PreVote(KEY, 3, "f3")
    assert handing_over().take(first) == [Follow((first,))]


@pytest.mark.parametrize(
    ("round_trips", "limit"),
    [((0.001, 0.001), 1.5), ((0.001, 0.9), 1.5), ((0.4, 0.4), 3.2), ((1.2, 1.2), 5.0)],
    ids=["near", "one stall", "far", "at most"],
)
def test_the_wait_for_a_quorum_follows_the_round_trip(
    round_trips: tuple[float, ...], limit: float
) -> None:
    node = Node().serving()
    for position, seconds in enumerate(round_trips, start=2):
        node.take(votes("a"), now=100.0 + 2 * position)
        node.take(ack("f1", position), ack("f2", position), now=100.0 + 2 * position + seconds)

    node.take(votes("b"), Tick(), now=200.0)
    assert not of(Stopped, node.take(Tick(), now=199.9 + limit))
    assert of(Stopped, node.take(Tick(), now=200.1 + limit))


def test_a_large_entry_gets_the_time_that_a_slow_link_needs() -> None:
    node = Node().serving()
    node.take(votes("a" * 500_000), Tick())

    assert not of(Stopped, node.take(Tick(), now=105.0))
    assert of(Stopped, node.take(Tick(), now=106.0))


def test_a_writer_without_a_quorum_stops() -> None:
    """Perhaps the others can reach a quorum among themselves."""
    node = Node().serving()
    node.take(votes("a"))
    node.take(Tick())
    assert Stopped("no quorum") not in node.take(Tick(), now=101.0)
    assert node.take(Tick(), now=102.0)[-1] == Stopped("no quorum")


def test_the_time_in_which_a_writer_was_idle_does_not_count_as_waiting() -> None:
    """It gets no `Tick` meanwhile."""
    node = Node().serving()
    node.take(Tick(), now=101.0)
    node.take(votes("a"), now=110.0)
    assert not of(Stopped, node.take(Tick(), now=110.1))
    assert of(Stopped, node.take(Tick(), now=112.2))


def test_an_idle_writer_goes_on() -> None:
    node = Node().serving()
    for second in range(10):
        assert not of(Stopped, node.take(Tick(), now=100.0 + second))


def test_a_successor_needs_neither_a_claim_nor_promises() -> None:
    log = Node(log=LONG).memory
    successor = writer.WriterMachine(
        key=KEY, node="w", owner="me", log=log, record=NEXT, barrier=barrier, handed_over=True
    )

    save, send = successor.step([Tick()], 100.0)

    assert save.promised == 2  # before anyone sees the barrier
    assert send == Send(OTHERS, Append(KEY, 2, "w", LONG[-1].id, save.entries, 0))
    assert not of(Stopped, successor.step([Tick()], 101.0))
    assert not of(Stopped, successor.step([Tick()], 101.1))


@pytest.mark.parametrize(("claim", "save", "limit"), [(1.0, 0.0, 4.0), (0.0, 0.5, 4.5)])
def test_a_far_record_store_or_a_slow_disk_extends_the_wait_for_promises(
    claim: float, save: float, limit: float
) -> None:
    node = Node()
    node.writer.save_seconds = save
    node.take(Tick(), now=100 - claim)
    node.take(RecordRead(NEXT), Tick())

    assert not of(Stopped, node.take(Tick(), now=99.9 + limit))
    assert of(Stopped, node.take(Tick(), now=100.1 + limit))


def test_any_progress_ends_the_stall_of_a_follower() -> None:
    node = Node().serving()
    follower = node.writer.followers.progress["f3"]
    node.take(votes("a"), ack("f1", 2), ack("f2", 2), Tick(), now=101.0)
    node.take(Tick(), ack("f3", 0), now=110.0)
    assert follower.is_stalled

    node.take(ack("f3", 1), now=110.0)
    assert not follower.is_stalled
    node.take(Tick(), now=111.0)
    assert not follower.is_stalled


def test_the_wait_for_the_last_new_followers_is_no_lost_quorum() -> None:
    node = created()
    node.take(Tick())
    node.take(ack("f1", 1), ack("f2", 1), now=101.4)

    assert not of(Stopped, node.take(Tick(), now=102.3))
    assert ACTIVATE in node.take(Tick(), now=102.5)
