"""R18: a log that sleeps has no writer. A copy that lacks it reads its journal, or wakes it."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from otp.replication.events import (
    Committed,
    CopyDown,
    Dismissed,
    Follow,
    GetRecord,
    ReadJournal,
    RecordRead,
    StartCopies,
    SwapRecord,
    Tick,
    Watch,
)
from otp.replication.follower import JOURNAL_SECONDS_MAX, OTHERS_SECONDS
from otp.replication.messages import START, Adopt, Entry, EntryId, Join, Prepare, PreVote
from otp.replication.takeover import change_members, next_epoch
from tests.otp.replication.copies import INC, KEY, LOG, NEXT, NODE, RECORD, C, Copy, append
from tests.otp.replication.writers import ACTIVE, Node, of

ASLEEP = replace(RECORD, asleep=NEXT.id)
READ = RecordRead(ASLEEP)
START_OTHERS = StartCopies(RECORD.members)
WAKE = [SwapRecord(ASLEEP, RECORD), START_OTHERS]


def sleeping() -> Copy:
    copy = Copy()
    copy.take(append(C, NEXT))
    assert of(Committed, copy.take(READ)) == [Committed(4)]
    return copy


def test_a_complete_copy_sleeps_without_a_writer_or_a_timer() -> None:
    copy = sleeping()

    assert copy.take(CopyDown("w"), Tick(), now=200.0) == []
    assert copy.follower.asleep == ASLEEP
    assert copy.follower.candidate.reachable_writer == ""
    assert not copy.follower.waiting


def test_sleep_ends_the_search_for_a_new_writer() -> None:
    copy = Copy()
    copy.take(append(C, NEXT), CopyDown("w"), READ)

    assert copy.take(Tick(), now=200.0) == []


def test_a_request_for_votes_makes_a_copy_find_that_its_log_has_woken() -> None:
    copy = sleeping()

    assert copy.take(PreVote(KEY, 2, "f2")) == [GetRecord()]
    assert copy.take(RecordRead(RECORD)) == [Watch("w"), GetRecord()]
    assert copy.follower.asleep is None


def test_a_late_record_does_not_put_a_woken_log_to_sleep() -> None:
    for news in (Prepare(KEY, 3, "w"), RecordRead(replace(RECORD, epoch=3))):
        copy = sleeping()
        copy.take(news)

        assert copy.take(READ) == []
        assert copy.follower.asleep is None
        assert copy.follower.candidate.reachable_writer == "w"


@pytest.mark.parametrize(("epoch", "effects"), [(1, []), (2, [Dismissed()])])
def test_a_log_that_sleeps_elsewhere_needs_no_copy_here(epoch: int, effects: list) -> None:
    elsewhere = replace(ASLEEP, epoch=epoch, members=("w", "f2", "f3"))

    assert Copy().take(RecordRead(elsewhere)) == effects


def test_a_copy_that_lacks_the_end_wakes_the_log_and_commits_nothing() -> None:
    copy = Copy()

    assert copy.take(READ) == WAKE
    assert copy.take(READ, now=100.1) == []
    assert copy.take(READ, now=100.3) == WAKE
    assert copy.follower.asleep is None


def test_a_copy_that_stays_incomplete_wakes_the_log_ever_more_rarely() -> None:
    copy = Copy()
    woken_at: list[int] = []

    for now in range(100, 120):
        record = replace(ASLEEP, epoch=2 + len(woken_at))
        if of(SwapRecord, copy.take(RecordRead(record), now=now)):
            woken_at.append(now)

    assert woken_at == [100, 101, 103, 107, 115]


def test_each_new_epoch_is_awake() -> None:
    assert next_epoch(ASLEEP, writer="w", owner="me").asleep is None
    assert change_members(ASLEEP, ("w",), ring_version=2, owner="me").asleep is None


def test_a_claim_ends_if_the_log_has_fallen_asleep() -> None:
    node = Node()
    node.take(Tick())

    assert node.take(RecordRead(replace(ACTIVE, asleep=C))) == [Follow()]


# --- an empty copy -----------------------------------------------------------------------------


def read_journal(after: EntryId) -> ReadJournal:
    return ReadJournal(Join(KEY, 2, NODE, INC, after))


def from_journal(prev: EntryId, *entries: Entry, end: bool) -> Adopt:
    return Adopt(KEY, 2, NODE, INC, prev, entries, 0, end)


def empty() -> Copy:
    copy = Copy(voter=False)
    assert of(ReadJournal, copy.take(READ)) == [read_journal(START)]
    return copy


def test_an_empty_copy_reads_its_journal_without_waking_the_log() -> None:
    copy = empty()
    assert copy.take(READ, now=100.1) == []
    assert copy.take(READ, now=100.3) == [read_journal(START)]

    assert read_journal(LOG[0].id) in copy.take(from_journal(START, LOG[0], end=False), now=101.0)
    copy.take(from_journal(LOG[0].id, *LOG[1:], NEXT, end=True), now=101.0)

    assert copy.follower.asleep == ASLEEP


def test_a_journal_without_the_end_makes_no_voter() -> None:
    copy = empty()

    assert copy.take(from_journal(START, *LOG, end=True)) == [GetRecord()]
    assert copy.follower.phase == "joining"
    assert copy.take(READ) == [START_OTHERS]
    assert copy.take(READ, now=99.9 + OTHERS_SECONDS) == []
    assert copy.take(READ, now=100 + OTHERS_SECONDS) == WAKE


def test_the_wait_for_a_journal_begins_again_with_each_part() -> None:
    assert empty().take(READ, now=100 + JOURNAL_SECONDS_MAX) == [START_OTHERS]

    copy = empty()
    copy.take(from_journal(START, *LOG, end=False), now=110.0)

    assert copy.take(READ, now=109 + JOURNAL_SECONDS_MAX) == [read_journal(C)]
    assert copy.take(READ, now=110 + JOURNAL_SECONDS_MAX) == [START_OTHERS]
