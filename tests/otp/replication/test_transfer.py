"""A part of the log is neither requested nor sent again while it is arriving.

Version 0.5.0 repeats requests every 20 ms, and answers each one with 1 MiB. So each side must hold
back by itself. `tests/simulation/test_slow_links.py` has both sides together.
"""

from __future__ import annotations

import pytest

from otp.replication.events import (
    GAP_SECONDS,
    CopyDown,
    NodeChanged,
    Propose,
    RecordRead,
    Send,
    Stopped,
    Tick,
)
from otp.replication.local_copy import ENTRY_HEAD_BYTES, LocalCopy
from otp.replication.messages import (
    START,
    Adopt,
    Append,
    Fetch,
    FetchChunk,
    Gap,
    HeartbeatOk,
    Join,
    Prepare,
    WriterHeartbeat,
    batch,
    entry_after,
)
from otp.replication.progress import STALLED_SECONDS
from otp.replication.transfer import Transfer
from tests.otp.replication import copies
from tests.otp.replication.test_follower_joining import adopt, joining
from tests.otp.replication.writers import (
    KEY,
    NEW_INC,
    THEIRS,
    Node,
    ack,
    log_of,
    of,
    promise,
    votes,
)
from tests.simulation.memory import MemoryStore

EVERY_20_MS = [100 + step / 50 for step in range(1, 400)]


def writer_with(entry_size: int) -> Node:
    """Returns a writer whose log has large entries after position 1."""
    node = Node().serving()
    node.take(*[Propose(batch([bytes(entry_size)]))] * 3)
    return node


def join_after_first(node: Node) -> Join:
    return Join(KEY, 2, "f3", NEW_INC, node.memory.entries[0].id)


def test_a_writer_ignores_requests_for_a_part_that_is_on_its_way() -> None:
    node = writer_with(1_000_000)
    node.take(join_after_first(node))

    for now in EVERY_20_MS:
        assert node.take(join_after_first(node), now=now) == []
        assert node.take(Join(KEY, 2, "f3", NEW_INC, START), now=now) == []  # a late one


def test_a_part_is_sent_again_at_once_after_a_reconnect() -> None:
    node = writer_with(1_000_000)
    node.take(join_after_first(node))

    effects = node.take(NodeChanged("f3", unreachable=False), join_after_first(node))

    assert of(Adopt, effects)


def test_a_follower_is_not_stalled_while_a_part_is_on_its_way() -> None:
    node = writer_with(1_000_000)
    node.take(join_after_first(node), Tick(), now=101.0)

    node.take(Tick(), now=101 + STALLED_SECONDS)

    assert not node.writer.followers.progress["f3"].is_stalled
    assert node.writer.followers.progress["f4"].is_stalled


def test_an_empty_copy_repeats_its_request_with_a_doubling_pause() -> None:
    copy = joining()
    inputs = (Append(KEY, 2, "w", copies.C, (), 0), RecordRead(copies.RECORD))

    asked_at = [now for now in EVERY_20_MS if of(Join, copy.take(*inputs, now=now))]

    assert len(asked_at) == 6
    assert asked_at[1] < 100.3
    assert of(Join, copy.take(CopyDown("w"), *inputs, now=EVERY_20_MS[-1]))


def test_a_part_that_arrives_twice_is_answered_once() -> None:
    copy = joining()
    part = adopt(START, *copies.LOG)

    assert copy.replies(part)
    assert copy.replies(part) == []


def test_a_new_writer_waits_for_a_source_that_is_alive_but_not_for_ever() -> None:
    node = Node().sealed()
    node.take(promise("f1", *log_of(1, 1)), promise("f2"))
    now, fetches = 100.0, 0

    while node.writer.phase == "fetch":
        now += 0.25
        effects = node.take(HeartbeatOk(KEY, 2, "f1", THEIRS, 0, 0), Tick(), now=now)
        fetches += len(of(Fetch, effects))

    assert of(Prepare, effects)
    assert 30 < now - 100 < 60
    assert fetches < 10


# --- the size of a part, and the wait for it ---------------------------------------------------

KILOBYTE = batch([bytes(1000 - ENTRY_HEAD_BYTES - 4)])
"""Its entry has 1,000 bytes in a message, so a first part has 32 of them."""


@pytest.fixture
def log() -> LocalCopy:
    log = LocalCopy(MemoryStore(1))
    for _ in range(300):
        log.append(entry_after(log.last, 1, KILOBYTE))
    return log


def sending(log: LocalCopy, after: int = 0) -> Transfer:
    transfer = Transfer()
    transfer.next_part(log, after, 100.0)
    return transfer


def waits_until(transfer: Transfer, after: int, end: float) -> bool:
    return transfer.is_waiting(after, end - 0.001) and not transfer.is_waiting(after, end + 0.001)


@pytest.mark.parametrize(
    ("seconds", "entries", "wait"),
    [(0.0, 268, 0.2), (0.125, 160, 1.25), (1.0, 64, 4.0), (8.0, 128, 32.0)],
    ids=["at once", "near", "far", "below the lowest rate"],
)
def test_the_time_of_a_part_sets_the_size_of_the_next_one_and_the_wait_for_it(
    log: LocalCopy, seconds: float, entries: int, wait: float
) -> None:
    transfer = sending(log)

    assert len(transfer.next_part(log, 32, 100 + seconds)) == entries
    assert waits_until(transfer, 32, 100 + seconds + wait)


def test_parts_shrink_on_a_link_that_slows_down(log: LocalCopy) -> None:
    transfer = sending(log)
    transfer.next_part(log, 32, 100.125)

    assert len(transfer.next_part(log, 192, 110.0)) == 32


@pytest.mark.parametrize("left", [1, 10])
def test_a_short_part_gets_two_round_trips(log: LocalCopy, left: int) -> None:
    transfer = sending(log)
    transfer.next_part(log, 300 - left, 101.0)

    assert waits_until(transfer, 300 - left, 103.0)


def test_a_repetition_is_short_and_says_nothing_about_the_link(log: LocalCopy) -> None:
    transfer = sending(log)
    part = transfer.next_part(log, 32, 100.125)

    assert transfer.next_part(log, 32, 102.0) == part[:32]
    assert len(transfer.next_part(log, 64, 103.0)) == len(part)


def test_a_repeated_part_is_no_measure_of_the_round_trip(log: LocalCopy) -> None:
    transfer = sending(log)
    transfer.next_part(log, 0, 101.0)
    transfer.next_part(log, 299, 102.0)

    assert waits_until(transfer, 299, 102 + GAP_SECONDS)


def test_the_wait_for_a_lost_part_doubles_up_to_a_limit(log: LocalCopy) -> None:
    transfer = Transfer()

    for now, factor in enumerate((1, 2, 4, 8, 16, 16)):
        transfer.next_part(log, 299, now)
        assert waits_until(transfer, 299, now + factor * GAP_SECONDS)


def test_only_a_large_part_counts_as_arriving_until_it_is_late(log: LocalCopy) -> None:
    assert sending(log).is_arriving(100.5)
    assert not sending(log).is_arriving(100.6)
    assert not sending(log, 299).is_arriving(100.0)


def test_a_refused_part_is_not_awaited(log: LocalCopy) -> None:
    transfer = sending(log, 10)

    transfer.go_back(10)
    assert transfer.is_waiting(9, 100.0)
    transfer.go_back(9)
    assert not transfer.is_waiting(9, 100.0)


def test_a_part_is_due_until_any_of_its_entries_has_arrived(log: LocalCopy) -> None:
    assert not sending(log, 10).received(10, 101.0)
    assert sending(log, 10).received(11, 101.0)
    assert sending(log, 10).received(42, 101.0)
    assert Transfer().received(0, 101.0)


LARGE = log_of(1, 1, mark="x" * 16_000)
"""Each entry explains a delay of two seconds."""


@pytest.mark.parametrize(("seconds", "wait"), [(1.0, 2.0), (10.0, 4.0)], ids=["slow", "lost"])
def test_an_empty_copy_waits_twice_as_long_as_the_last_part_took(
    seconds: float, wait: float
) -> None:
    copy = joining()
    read = RecordRead(copies.RECORD)
    copy.take(adopt(START, LARGE[0]), now=100 + seconds)

    assert not of(Join, copy.take(read, now=99.9 + seconds + wait))
    assert of(Join, copy.take(read, now=100.1 + seconds + wait))


def test_a_new_writer_waits_twice_as_long_as_the_last_part_took() -> None:
    node = Node().sealed()
    node.take(promise("f1", *LARGE), promise("f2"))
    node.take(FetchChunk(KEY, 2, "f1", THEIRS, START, True, (LARGE[0],), False), now=101.0)

    for step in range(1, 8):
        effects = node.take(Tick(), now=101 + step / 4)
        assert effects == [Send(("f1",), WriterHeartbeat(KEY, 2, "w", 0, 0))]
    assert of(Prepare, node.take(Tick(), now=103.1))


@pytest.mark.parametrize(
    ("filling", "ahead", "stops"),
    [("f3 f4", "", False), ("f3", "f1", False), ("f3", "", True), ("", "f1", True)],
)
def test_a_writer_waits_for_parts_only_if_they_will_make_a_quorum(
    filling: str, ahead: str, stops: bool
) -> None:
    node = Node().serving()
    node.take(votes("a"), votes("b" * 20_000), *(ack(name, 3) for name in ahead.split()), Tick())
    node.take(*(Gap(KEY, 2, name, THEIRS, 1) for name in filling.split()), now=101.9)

    assert bool(of(Stopped, node.take(Tick(), now=102.0))) == stops
