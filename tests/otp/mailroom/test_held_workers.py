"""The mailroom's part in replacing a worker."""

import pytest

from otp.core.messages import SHUTDOWN
from otp.core.protocol.frames import (
    CALL,
    CALLS_DONE,
    CAST,
    DRAIN,
    REPLY,
    STREAMS_DONE,
    SYSTEM,
    DrainWorker,
    Dropped,
    HoldMessages,
    JoinPool,
    OpenPool,
    ReleaseMessages,
    WorkerDrained,
)
from otp.mailroom import holding
from otp.mailroom.draining import OWN_ROUNDS_MAX
from tests.otp.mailroom.router_room import Room, failures, taken

OLD, NEW, OTHER = "<c.1@a>", "<c.2@a>", "<c.3@a>"
DRAINED = [WorkerDrained(OLD, STREAMS_DONE)]


class SwapRoom(Room):
    def __init__(self):
        super().__init__()
        self.reports = []
        self.later = []
        self.old = self.worker(OLD, "p/0")
        self.other = self.worker(OTHER, "p/1")
        self.caller = self.client()

    def report(self, event):
        self.reports.append(event)

    def at_end_of_round(self, callback):
        self.later.append(callback)

    def send(self, *args, **fields):
        super().send(*args, **fields)
        while self.later:
            self.later.pop()()

    def hold(self, worker):
        addresses = (worker.process, *worker.addresses)
        self.router.held.hold(HoldMessages(worker.process, addresses, addresses[1], "shown", "p"))
        self.router.held.drain(DrainWorker(worker.process, STREAMS_DONE))

    def answer(self, stage=STREAMS_DONE):
        """Lets the old worker answer its question. Returns the numbers of its other messages."""
        got = taken(self.old)
        question = [one for one in got if one.kind == DRAIN][-1]
        self.send(self.old, DRAIN, "", ref=question.ref, ttl=stage)
        return [one.ref for one in got if one.kind != DRAIN]

    def replace(self):
        self.router.detach(OLD, SHUTDOWN)
        new = self.worker(NEW, "p/0")
        self.router.held.release(ReleaseMessages(OLD, NEW, frozenset({OLD}), forwards=True))
        return new

    def after(self, seconds):
        self.time += seconds
        list(self.router.sweep())


@pytest.fixture
def room():
    return SwapRoom()


def refs(worker):
    return [one.ref for one in taken(worker) if one.kind != DRAIN]


def test_the_successor_gets_the_held_messages_in_order(room):
    room.hold(room.old)
    room.send(room.caller, CAST, "p/0", ref=1)
    room.send(room.accept_node(), CALL, "p/0@a", ref=2, frm="<c.1@b>")
    room.send(room.caller, CALL, OLD, ref=3)
    room.send(room.caller, CALL, "p/0", ref=4)
    room.send(room.caller, CAST, "p/0", ref=4, codec=SYSTEM)
    assert room.answer() == []
    assert room.reports[-1:] == DRAINED
    got = [(one.ref, bool(one.origin)) for one in taken(room.replace())]
    assert got == [(1, True), (2, True), (3, True)], "they still count as coming from the network"


def test_the_old_pid_leads_to_the_successor_only_briefly(room):
    room.hold(room.old)
    new = room.replace()
    room.send(room.caller, CAST, OLD, ref=1)
    room.send(None, REPLY, OLD, ref=2)
    room.after(6)
    room.send(room.caller, CAST, OLD, ref=3)
    assert refs(new) == [1]
    assert not room.router.held.is_active


def test_a_postponed_reply_delays_the_drain(room):
    room.send(room.caller, CALL, "p/0")
    room.hold(room.old)
    room.answer()
    assert not room.reports
    room.send(room.old, REPLY, room.caller.process)
    assert room.reports == DRAINED


def test_a_callback_gets_through_behind_earlier_messages_of_its_sender(room):
    room.hold(room.old)
    room.send(room.other, CAST, "p/0", ref=1)
    room.send(room.caller, CAST, "p/0", ref=2)
    room.send(room.old, CALL, "p/1")
    room.send(room.other, CAST, "p/0", ref=3)
    assert room.answer() == [1, 3]
    assert not room.reports, "the answer is older than these messages"
    room.answer()
    assert room.reports == DRAINED
    room.send(room.other, CAST, "p/0", ref=4)
    assert refs(room.replace()) == [2, 4]


def test_two_draining_workers_can_call_each_other(room):
    room.hold(room.old)
    room.hold(room.other)
    room.send(room.old, CALL, "p/1", ref=1)
    room.send(room.other, CALL, "p/0", ref=2)
    assert (refs(room.other), refs(room.old)) == ([1], [2])


def test_endless_messages_to_itself_do_not_prevent_the_drain(room):
    room.hold(room.old)
    for _ in range(OWN_ROUNDS_MAX + 1):
        assert not room.reports
        room.send(room.old, CAST, OLD)
        room.answer()
    assert room.reports == DRAINED


def test_an_open_stream_does_not_make_other_calls_time_out(room):
    room.hold(room.old)
    room.answer(CALLS_DONE)
    room.send(room.caller, CALL, "p/0", ttl=5000)
    room.after(2)
    assert refs(room.old) == []
    room.after(1.5)
    assert refs(room.old) == [1]


def test_a_pool_answers_from_its_other_workers(room):
    room.router.open_pool(OpenPool("p", 2, 10))
    room.router.join_pool(JoinPool(OLD, "p", 0))
    room.router.join_pool(JoinPool(OTHER, "p", 1))
    room.hold(room.old)
    room.send(room.caller, CALL, "p", ref=1)
    room.send(room.caller, CAST, "p", ref=2)
    assert (refs(room.old), refs(room.other)) == ([], [1, 2])


def test_a_full_hold_refuses_calls_and_reports_casts(room, monkeypatch):
    monkeypatch.setattr(holding, "QUEUE_BYTES_MAX", 1)
    room.hold(room.old)
    for kind in (CAST, CAST, CALL):
        room.send(room.caller, kind, "p/0")
    room.after(1)
    assert [failure.kind for _, failure in failures(room.caller)] == ["overloaded"]
    assert room.reports == [Dropped("shown", 1)]
