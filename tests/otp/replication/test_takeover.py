"""Take-over: R2, a new epoch for each writer; R4, three promises and the best log."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from otp.replication.events import (
    Alarm,
    Follow,
    GetRecord,
    LostQuorum,
    RecordRead,
    Save,
    Send,
    SwapRecord,
    Tick,
)
from otp.replication.messages import (
    START,
    AnyCopyMessage,
    Append,
    Entry,
    EntryId,
    Fetch,
    FetchChunk,
    NoCopy,
    Prepare,
    Record,
    Trimmed,
)
from tests.otp.replication.writers import (
    ACTIVE,
    CREATED,
    INC,
    KEY,
    MEMBERS,
    NEW_INC,
    NEXT,
    OTHERS,
    THEIRS,
    Node,
    ack,
    log_of,
    of,
    promise,
)


@pytest.mark.parametrize(
    ("record", "wanted"),
    [
        (ACTIVE, NEXT),
        (CREATED, msgspec.structs.replace(CREATED, epoch=2, owner="me")),
        (
            msgspec.structs.replace(CREATED, epoch=8, prev=MEMBERS),
            msgspec.structs.replace(CREATED, epoch=9, prev=MEMBERS, owner="me"),
        ),
    ],
)
def test_the_next_epoch_is_claimed(record: Record, wanted: Record) -> None:
    node = Node(record=record)
    assert node.take(Prepare(KEY, 99, "x"), ack("f1", 1)) == []  # it has no epoch yet
    assert node.take(Tick()) == [SwapRecord(record, wanted)]


@pytest.mark.parametrize(
    "change",
    [
        {"epoch": 2, "owner": "somebody", "writer": "x"},
        {"status": "active"},
        {"incarnations": {"w": INC + 1}},
    ],
    ids=["another writer", "activated meanwhile", "a newer copy of this node"],
)
def test_after_a_change_of_the_record_it_follows_again(change: dict[str, Any]) -> None:
    node = Node(record=CREATED)
    node.take(Tick())
    assert node.take(RecordRead(msgspec.structs.replace(CREATED, **change))) == [Follow()]
    assert node.take(Tick(), now=500.0) == []


def test_a_copy_that_has_registered_does_not_prevent_the_claim() -> None:
    node = Node()
    node.take(Tick())
    numbers = {**ACTIVE.incarnations, "f1": NEW_INC}
    current = msgspec.structs.replace(ACTIVE, incarnations=numbers)
    wanted = msgspec.structs.replace(NEXT, incarnations=numbers)
    assert node.take(RecordRead(current)) == [SwapRecord(current, wanted)]
    assert of(Prepare, node.take(RecordRead(wanted)))


def test_a_claim_whose_answer_was_lost_is_recognized() -> None:
    node = Node()
    node.take(Tick())
    assert node.take(Tick(), now=100.1) == []
    assert node.take(Tick(), now=101.0) == [GetRecord()]
    assert node.take(RecordRead(ACTIVE), now=101.1) == [SwapRecord(ACTIVE, NEXT)]  # never arrived
    assert node.take(Tick(), now=102.0) == [GetRecord()]
    assert of(Prepare, node.take(RecordRead(NEXT), now=102.1))  # it had arrived


def test_its_own_copy_promises_before_it_asks_the_others() -> None:
    node = Node()
    node.take(Tick())
    save, send = node.take(RecordRead(NEXT))
    assert save == Save(expect=0, promised=2, voter=True, incarnation=INC, commit=0)
    assert send == Send(OTHERS, Prepare(KEY, 2, "w"))


def test_silent_copies_are_asked_again() -> None:
    node = Node().sealed()
    node.take(promise("f1"))
    assert node.take(Tick(), now=100.1) == []
    assert node.take(Tick(), now=100.3) == [Send(("f2", "f3", "f4"), Prepare(KEY, 2, "w"))]


def test_three_promises_are_needed() -> None:
    node = Node().sealed()
    assert node.take(promise("f1"), promise("f1"), promise("f2", epoch=1), promise("x")) == []
    assert of(Append, node.take(promise("f2")))


SHORT, LONG, NEW = log_of(1), log_of(1, 1, 1), log_of(1, 3)


@pytest.mark.parametrize(
    ("own", "theirs", "source"),
    [
        (LONG, [SHORT, []], None),
        (SHORT, [LONG, SHORT], "f1"),
        (LONG, [SHORT, NEW], "f2"),  # the newest epoch, not the longest
        (LONG, [LONG, LONG], None),  # what it has it need not fetch
        ([], [NEW, NEW], "f1"),
    ],
)
def test_the_best_log_is_taken(
    own: list[Entry], theirs: list[list[Entry]], source: str | None
) -> None:
    node = Node(log=own).sealed()
    effects = node.take(*(promise(f"f{n}", *log) for n, log in enumerate(theirs, 1)))
    asked = [e.to[0] for e in effects if isinstance(e, Send) and isinstance(e.message, Fetch)]
    assert asked == ([source] if source else [])
    assert bool(of(Append, effects)) is (source is None)


def part(prev: EntryId, *entries: Entry, end: bool = True, known: bool = True) -> FetchChunk:
    return FetchChunk(KEY, 2, "f1", THEIRS, prev, known, entries, end)


def test_only_missing_entries_are_fetched_and_in_parts() -> None:
    best = log_of(1, 1, 1, 1)
    node = Node(log=best[:1]).sealed()
    (fetch,) = of(Fetch, node.take(promise("f1", *best), promise("f2")))
    assert (fetch.after, fetch.incarnation) == (best[0].id, THEIRS)
    (fetch,) = of(Fetch, node.take(part(best[0].id, *best[1:3], end=False)))
    assert fetch.after == best[2].id
    assert node.take(part(best[0].id, *best[1:3], end=False)) == []  # a repetition
    effects = node.take(part(best[2].id, best[3]))
    assert of(Append, effects)[0].prev == best[3].id
    assert node.memory.entries[:4] == best


def test_entries_of_an_older_writer_are_removed_from_the_first_difference_on() -> None:
    own = [*log_of(1, 1), *log_of(1, 1, after=log_of(1, 1)[1].id, mark="dead")]
    best = [*own[:2], *log_of(2, 2, after=own[1].id)]
    node = Node(log=own, commit=1).sealed()
    (fetch,) = of(Fetch, node.take(promise("f1", *best), promise("f2")))
    assert fetch.after == own[3].id
    (fetch,) = of(Fetch, node.take(part(fetch.after, known=False, end=False)))
    assert fetch.after == own[0].id  # what is committed is surely there
    save = of(Save, node.take(part(own[0].id, *best[1:])))[0]
    assert save.cut == 3
    assert node.memory.entries[:4] == best


def test_a_committed_entry_that_the_best_log_lacks_is_an_alarm() -> None:
    node = Node(log=log_of(1, 1), commit=2).sealed()
    other = log_of(1, 2, 2)
    node.take(promise("f1", *other), promise("f2"))
    (alarm,) = node.take(part(log_of(1, 1)[1].id, known=False, end=False))
    assert isinstance(alarm, Alarm)


@pytest.mark.parametrize(
    "word",
    [
        NoCopy(KEY, 2, "f1", NEW_INC),
        msgspec.structs.replace(part(START), incarnation=NEW_INC),
    ],
    ids=["it says so", "another incarnation answers"],
)
def test_the_promise_of_a_lost_copy_does_not_count(word: AnyCopyMessage) -> None:
    node = Node().sealed()
    assert of(Fetch, node.take(promise("f1", *LONG), promise("f2")))
    effects = node.take(word)
    assert of(Prepare, effects)
    assert not of(Append, effects)
    assert of(Append, node.take(promise("f3")))  # three others, and the best of these


def test_a_silent_source_of_the_log_is_replaced() -> None:
    node = Node().sealed()
    node.take(promise("f1", *LONG), promise("f2", *SHORT))
    now, asked = 100.0, 1
    while not of(Prepare, effects := node.take(Tick(), now=(now := now + 0.3))):
        asked += len(of(Fetch, effects))
    assert asked == 5
    (fetch,) = of(Fetch, node.take(promise("f3", *SHORT), now=now))
    assert fetch.after == START


def test_a_lost_quorum_is_reported_and_the_writer_never_serves() -> None:
    node = Node().sealed()
    assert node.take(*(NoCopy(KEY, 2, f, NEW_INC) for f in ("f1", "f2"))) == []
    assert node.take(NoCopy(KEY, 2, "f3", NEW_INC)) == [LostQuorum(("f1", "f2", "f3"))]
    assert node.take(NoCopy(KEY, 2, "f3", NEW_INC)) == []  # reported once
    assert node.writer.capacity == 0
    assert of(Prepare, node.take(Tick(), now=101.0))  # one may still be reachable


def test_a_last_part_without_entries_ends_the_fetch() -> None:
    node = Node().sealed()
    node.take(promise("f1", *LONG), promise("f2"), Trimmed(KEY, 2, "f1", LONG[-1].id))

    (barrier,) = of(Append, node.take(part(LONG[-1].id)))

    assert barrier.prev == LONG[-1].id


def test_a_claim_ends_when_a_rival_asks_for_promises_in_the_same_epoch() -> None:
    node = Node()
    node.take(Tick())
    rival = Prepare(KEY, 2, "f1")

    assert node.take(Prepare("another/log", 2, "f1"), Prepare(KEY, 1, "f1")) == []
    assert node.take(rival) == [Follow((rival,))]


@pytest.mark.parametrize(("claim", "pause"), [(0.3, 0.3), (2.0, 0.5)])
def test_far_from_the_store_it_waits_longer_for_promises(claim: float, pause: float) -> None:
    node = Node()
    node.take(Tick())
    node.take(RecordRead(NEXT), now=100 + claim)

    assert node.take(Tick(), now=99.99 + claim + pause) == []
    assert of(Prepare, node.take(Tick(), now=100.01 + claim + pause))


@pytest.mark.parametrize(
    ("prev", "members"),
    [(("a", "w", "b"), ("w", "a", "b")), (("w",), MEMBERS)],
    ids=["other members", "a recovery"],
)
def test_a_take_over_undoes_a_pending_change_but_no_recovery(
    prev: tuple[str, ...], members: tuple[str, ...]
) -> None:
    node = Node(record=msgspec.structs.replace(CREATED, prev=prev))

    (swap,) = node.take(Tick())

    assert swap.record.members == members
