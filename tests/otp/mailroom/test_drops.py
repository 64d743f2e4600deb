"""The mailroom reports the casts and sends that it drops, in a bounded number of reports."""

import math

import pytest

from otp.copies.copy_requests import StartCopy
from otp.core import codec
from otp.core.protocol.frames import CALL, CAST, INFO, PICKLE, REPEATED, SYSTEM, Dropped, OpenPool
from otp.mailroom.drops import CAUSES_MAX, DropCounts
from otp.replication.messages import PreVote
from tests.otp.mailroom.router_room import Room, taken

NOBODY = "no process has this address"
PICKLED = {"codec": PICKLE, "body": codec.dump({"text": "hello"})[1]}
either_kind = pytest.mark.parametrize("kind", [CAST, INFO])


class ReportingRoom(Room):
    def __init__(self):
        super().__init__()
        self.reports = []
        self.sender = self.worker("<c.1@a>")

    def report(self, event):
        self.reports.append(event)

    def drops(self):
        list(self.router.sweep())
        return [report for report in self.reports if isinstance(report, Dropped)]


@pytest.fixture
def room():
    return ReportingRoom()


@either_kind
@pytest.mark.parametrize(
    ("to", "text"),
    [
        ("stroe", f"to stroe: {NOBODY}"),
        ("pool", f"to pool: {NOBODY}"),
        ("via:rooms:attic", f"to a key of rooms: {NOBODY}"),
        ("store@b", "to store@b: node b is not connected"),
        ("store@typo", "to store@typo: node typo is not connected"),
        ("boss", "to boss: a supervisor accepts only calls"),
    ],
)
def test_an_address_without_a_receiver(room, kind, to, text):
    room.router.change_node_addresses(["boss"], remove=False)
    room.router.open_pool(OpenPool("pool", 0, queue_max=1))
    for _ in range(3):
        room.send(room.sender, kind, to)

    assert room.drops() == [Dropped("", 3, text, True)]


@pytest.mark.parametrize(
    ("kind", "to", "fields"),
    [
        (CAST, "<c.9@a>", {}),
        (INFO, "<c.9@b>", {}),
        (CALL, "stroe", {}),
        (CAST, "stroe", {"codec": SYSTEM}),
        (CAST, "stroe", {"member": "accounts/0"}),
        (CAST, "copy@b", {"ref": REPEATED}),
    ],
)
def test_expected_losses_are_silent(room, kind, to, fields):
    room.send(room.sender, kind, to, **fields)

    assert room.drops() == []


def test_only_the_replicated_log_expects_losses():
    assert codec.cast_ref(StartCopy("key")) == REPEATED
    assert PreVote.__module__ in codec._REPEATED_MODULES
    assert codec.cast_ref("text") == 0


@either_kind
def test_pickles_for_a_group_on_another_node_give_one_report(room, kind):
    peer = room.peers["b"].up()
    for number in range(50):
        room.send(room.sender, kind, f"<c.{number}@b>", **PICKLED)

    assert room.drops() == [Dropped("", 50, f"to node b: {codec.PICKLE_DROPPED.text}", True)]
    assert len(taken(peer)) == 50


@either_kind
def test_the_receiving_node_reports_a_pickle_too(room, kind):
    room.send(room.client(), kind, room.sender.process, **PICKLED)

    assert room.drops() == [Dropped(room.sender.process, 1, codec.PICKLE_DROPPED.text, True)]
    assert taken(room.sender) == []


def test_drops_that_the_metric_counts_keep_their_receiver(room):
    keys = [f"via:rooms{number}@b:attic" for number in range(2 * CAUSES_MAX)]
    for key in keys:
        room.send(room.sender, CAST, key, **PICKLED)

    assert room.reports == [Dropped(key.split(":")[1], 1, codec.NO_PICKLE) for key in keys]


def test_messages_that_have_waited_for_a_connection_in_vain(room):
    room.peers["b"].problem = ""
    room.send(room.sender, CAST, "store@b")
    assert room.drops() == []

    room.peers["b"].disconnect("refused")

    assert room.drops() == [Dropped("", 1, "to store@b: node b is not connected", True)]


def test_lasting_drops_are_all_counted_in_few_reports():
    counts = DropCounts()
    reports = []
    for second in range(3600):
        counts.add("", "lost")
        reports += counts.take_due(second)
    reports += counts.take_due(math.inf)

    assert len(reports) < 70
    assert sum(report.count for report in reports) == 3600


def test_made_up_addresses_are_bounded_and_forgotten():
    counts = DropCounts()
    for number in range(1000):
        counts.add("", f"to {number}")

    reports = counts.take_due(0)
    assert len(reports) == CAUSES_MAX + 1
    assert sum(report.count for report in reports) == 1000

    assert counts.take_due(10) == []
    counts.add("", "to another")
    assert counts.take_due(11) == [Dropped("", 1, "to another", True)]
