"""R8: a copy without a log does not vote until the writer has sent it the whole log."""

from __future__ import annotations

import msgspec
import pytest

from otp.replication.events import (
    Committed,
    FollowerInput,
    GetRecord,
    RecordRead,
    Registered,
    RegisterIncarnation,
    Save,
    Send,
    Stopped,
    Tick,
    Watch,
)
from otp.replication.follower import FollowerMachine
from otp.replication.messages import (
    START,
    Ack,
    Adopt,
    AnyCopyMessage,
    Entry,
    EntryId,
    HeartbeatOk,
    Join,
    NoCopy,
    Prepare,
    Promise,
    WriterHeartbeat,
)
from tests.otp.replication.copies import (
    INC,
    KEY,
    LOG,
    NEXT,
    NODE,
    OLD_INC,
    RECORD,
    A,
    B,
    C,
    Copy,
    ack,
    append,
    log_of,
)
from tests.simulation.memory import MemoryStore


def adopt(prev: EntryId, *entries: Entry, end: bool = False, epoch: int = 2) -> Adopt:
    return Adopt(KEY, epoch, "w", INC, prev, entries, 2, end)


def joining() -> Copy:
    copy = Copy(voter=False)
    copy.take(Tick())
    copy.take(RecordRead(RECORD))
    return copy


def test_it_reads_the_record_then_asks_the_writer() -> None:
    copy = Copy(voter=False)
    assert copy.take(Tick()) == [GetRecord()]
    assert copy.take(Tick(), now=100.1) == []
    assert copy.take(Tick(), now=101.0) == [GetRecord()]  # no answer: again
    save, send, *follows = copy.take(RecordRead(RECORD), now=101.1)
    assert save == Save(expect=0, promised=2, voter=False, incarnation=INC, commit=0)
    assert send == Send(("w",), Join(KEY, 2, NODE, INC, START))
    assert follows == [Watch("w"), GetRecord()]
    assert copy.take(Tick(), now=101.2) == []
    assert GetRecord() in copy.take(Tick(), now=102.0)  # no writer: perhaps there is another


@pytest.mark.parametrize(
    "message",
    [
        Prepare(KEY, 2, "w"),
        append(C, NEXT),
        append(START, *LOG),
        WriterHeartbeat(KEY, 2, "w", 1, 1),
    ],
)
def test_it_does_not_vote_until_it_has_the_log(message: AnyCopyMessage) -> None:
    copy = joining()
    replies = copy.replies(message)
    assert replies[0] == NoCopy(KEY, 2, NODE, INC)
    assert not any(isinstance(reply, Promise | Ack | HeartbeatOk) for reply in replies)
    assert (copy.memory.entries, copy.follower.visible) == ([], 0)


def test_a_message_from_a_writer_makes_it_join_at_once() -> None:
    copy = joining()
    assert copy.replies(append(C), now=100.001) == [NoCopy(KEY, 2, NODE, INC)]
    again = copy.replies(append(C), now=100.1)
    assert again == [NoCopy(KEY, 2, NODE, INC), Join(KEY, 2, NODE, INC, START)]
    assert copy.take(append(C, epoch=3), now=100.101)[-1] == GetRecord()  # a newer one: who?


def test_it_gets_the_log_in_parts_and_votes_after_the_last() -> None:
    copy = joining()
    assert copy.replies(adopt(START, *LOG[:2])) == [Join(KEY, 2, NODE, INC, B)]
    assert (copy.memory.state().voter, copy.follower.visible) == (False, 0)
    effects = copy.take(adopt(B, LOG[2], end=True))
    assert effects[0] == Save(
        expect=2, entries=(LOG[2],), promised=2, voter=True, incarnation=INC, commit=2
    )
    assert effects[1:] == [Send(("w",), ack(3)), Committed(2)]
    assert copy.replies(append(C, NEXT)) == [ack(4)]


def test_it_continues_after_its_process_was_killed() -> None:
    copy = joining()
    copy.take(adopt(START, *LOG[:2]))
    copy.follower = FollowerMachine(key=KEY, node=NODE, log=copy.memory)
    copy.take(Tick())
    assert copy.replies(RecordRead(RECORD)) == [Join(KEY, 2, NODE, INC, B)]


def test_parts_of_another_writers_log_replace_entries_that_differ() -> None:
    copy = joining()
    copy.take(adopt(START, *log_of(1, 1, 1, 1, mark="dead")))
    alive = log_of(2, 2)
    assert copy.replies(adopt(START, *alive, end=True)) == [ack(2)]
    assert copy.memory.entries == alive


def test_entries_of_an_earlier_attempt_do_not_matter() -> None:
    copy = joining()
    copy.take(adopt(START, *LOG))
    alive = [LOG[0], *log_of(2, 2, 2, after=A)]
    assert copy.replies(adopt(START, alive[0])) == [Join(KEY, 2, NODE, INC, A)]
    assert copy.replies(adopt(A, *alive[1:3])) == [Join(KEY, 2, NODE, INC, alive[2].id)]
    assert copy.replies(adopt(alive[2].id, alive[3], end=True)) == [ack(4)]
    assert copy.memory.entries == alive


@pytest.mark.parametrize(
    "part",
    [
        msgspec.structs.replace(adopt(START, *LOG, end=True), incarnation=OLD_INC),
        adopt(B, LOG[2], end=True),
    ],
    ids=["meant for the copy before", "does not fit"],
)
def test_parts_for_another_copy_change_nothing(part: Adopt) -> None:
    copy = joining()
    assert copy.take(part) == []


def test_a_voter_ignores_parts() -> None:
    copy = Copy()
    assert copy.take(adopt(START, *log_of(2), end=True)) == []


def test_a_copy_of_an_unknown_log_stops() -> None:
    copy = Copy(voter=False)
    copy.take(Tick())
    assert copy.take(RecordRead(None)) == [Stopped("there is no log here/1")]
    assert copy.take(Tick(), now=500.0) == []


def test_an_older_record_is_ignored() -> None:
    copy = joining()
    copy.take(adopt(START, *LOG[:1], epoch=4))
    assert copy.take(RecordRead(RECORD)) == []


def test_a_refill_begins_anew_with_a_new_writer() -> None:
    """Otherwise a part that ends before the old writer's last one would count as a repetition."""
    copy = joining()
    copy.take(adopt(START, *LOG))
    repeated = copy.replies(Tick(), RecordRead(RECORD), now=110.0)
    assert repeated == [Join(KEY, 2, NODE, INC, C)]

    replies = copy.replies(adopt(START, LOG[0], epoch=3), now=110.1)

    assert replies == [Join(KEY, 3, NODE, INC, A)]


def test_an_empty_copy_never_takes_its_incarnation_from_the_record() -> None:
    """That number may belong to the lost copy before it."""
    follower = FollowerMachine(key=KEY, node=NODE, log=MemoryStore())
    record = msgspec.structs.replace(RECORD, incarnations={NODE: 1})
    assert follower.step([Tick()], 100.0) == [RegisterIncarnation(0)]

    follower.step([RecordRead(record)], 100.1)
    assert follower.copy.incarnation == 0

    follower.step([Registered(0, done=False, record=record)], 100.2)
    assert follower.copy.incarnation == 0


def test_a_burst_from_a_newer_writer_causes_one_read_of_the_record() -> None:
    copy = joining()
    newer = append(C, epoch=3)

    assert copy.take(newer, newer).count(GetRecord()) == 1
    assert GetRecord() in copy.take(newer, now=100.1)


@pytest.mark.parametrize("cause", [RecordRead(RECORD), append(C)], ids=["timeout", "first entry"])
def test_the_short_answer_to_a_repeated_request_does_not_set_it_back(cause: FollowerInput) -> None:
    copy = joining()
    assert Join(KEY, 2, NODE, INC, START) in copy.replies(cause, now=101.0)
    copy.take(adopt(START, *LOG), now=101.0)

    assert copy.replies(adopt(START, LOG[0]), now=101.0) == []
