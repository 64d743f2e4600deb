"""R19: a copy that has lost acknowledged entries, as after a restore, gets them again."""

from __future__ import annotations

import pytest

from otp.replication.events import CheckFollowers, Committed, NodeChanged, Send, Tick, WentBack
from otp.replication.messages import Append, EntryId, Gap, HeartbeatOk, WriterHeartbeat
from tests.otp.replication.copies import INC, KEY, NEXT, NODE, OLD_INC, C, Copy, append
from tests.otp.replication.writers import THEIRS, Node, ack, of, votes


def reminder(incarnation: int, entry: EntryId) -> WriterHeartbeat:
    return WriterHeartbeat(KEY, 2, "w", 0, 1, (incarnation, entry))


def test_a_follower_reports_the_loss_even_if_an_ordinary_gap_follows() -> None:
    assert Copy().take(reminder(INC, NEXT.id), append(NEXT.id)) == [
        Send(("w",), Gap(KEY, 2, NODE, INC, 2, went_back=True)),
        Send(("w",), Gap(KEY, 2, NODE, INC, 3)),
        WentBack(4),
    ]


@pytest.mark.parametrize("message", [reminder(INC, C), reminder(OLD_INC, NEXT.id)])
def test_a_follower_reports_only_what_it_has_lost_itself(message: WriterHeartbeat) -> None:
    assert Copy().replies(message) == [HeartbeatOk(KEY, 2, NODE, INC, 0, 2)]


def test_a_writer_reminds_each_reachable_follower_that_has_acknowledged_an_entry() -> None:
    node = Node().serving()
    node.take(ack("f4", 1), NodeChanged("f1", unreachable=True), Tick(), now=100.15)
    message = reminder(THEIRS, node.writer.copy.last)

    assert node.take(CheckFollowers(), now=100.15) == [
        Send(("f2",), message),
        Send(("f4",), message),
    ]


@pytest.mark.parametrize(("after", "reminders"), [(0, 1), (1, 0)])
def test_a_gap_before_an_acknowledged_entry_causes_a_reminder(after: int, reminders: int) -> None:
    node = Node().serving()
    node.take(votes("a"))
    gap = Gap(KEY, 2, "f1", THEIRS, after)

    assert len(of(WriterHeartbeat, node.take(gap, gap))) == reminders


def test_lost_entries_are_sent_again_and_do_not_count_for_the_quorum() -> None:
    node = Node().serving()
    node.take(votes("a"), ack("f1", 2))

    (again,) = of(Append, node.take(Gap(KEY, 2, "f1", THEIRS, 0, went_back=True)))

    assert list(again.entries) == node.memory.entries
    assert node.take(ack("f2", 2)) == []
    assert node.take(ack("f1", 2)) == [Committed(2)]
