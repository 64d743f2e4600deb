"""The router of node a, in a cluster with b and c: races that real nodes meet only by chance."""

import pytest

from otp.core.codec import NO_PICKLE, encode
from otp.core.messages import replica_number
from otp.core.protocol.frames import (
    CALL,
    CAST,
    HEARTBEAT,
    MSGPACK,
    REPLY,
    SYSTEM,
    TRUSTED,
    Dropped,
    JoinPool,
    KeyRefused,
    OpenKeys,
    OpenPool,
    Owners,
    StartKey,
)
from otp.core.protocol.key_slots import slot_of
from otp.core.protocol.singleton_addresses import SingletonAddresses, encode_masks
from otp.mailroom import holding
from otp.mailroom.singletons import CAST_WAIT_SECONDS_MAX
from tests.otp.mailroom.router_room import Room, failures, taken

ADDRESSES = SingletonAddresses(frozenset({"bot", "rooms"}), {"robot": "bot"}, frozenset({"rooms"}))
KEY = "ann@example.org"
ROOM = f"via:rooms:{KEY}"
SLOT = 1 << slot_of(KEY)


def masks(held):
    return encode_masks(dict.fromkeys(ADDRESSES.paths, 0) | held)


class Cluster(Room):
    def __init__(self):
        super().__init__()
        self.reports = []
        self.callbacks = []
        self.others.change({"b": "127.0.0.1:1", "c": "127.0.0.1:2"})
        self.outgoing = {node: self.peers[node].up() for node in "bc"}
        self.incoming = {node: self.accept_node(node) for node in "bc"}
        self.hold()
        self.caller = self.worker("<c.1@a>")

    def report(self, event):
        self.reports.append(event)

    def at_end_of_round(self, callback):
        self.callbacks.append(callback)

    def end_round(self):
        self.router.singletons.retry_soon()
        while self.callbacks:
            self.callbacks.pop()()

    def hold(self, members="abc", **held):
        sessions = {node.upper(): node for node in members}
        self.router.set_owners(Owners(ADDRESSES, frozenset({"bot"}), "A", sessions, masks(held)))
        self.end_round()

    def announce(self, node, **held):
        body = encode({"session": node.upper(), "held": masks(held)})
        self.send(self.incoming[node], HEARTBEAT, "", body=body)
        self.end_round()

    def sent_to(self, node):
        return [sent.ref for sent in taken(self.outgoing[node]) if sent.kind != HEARTBEAT]


@pytest.fixture
def room():
    return Cluster()


def test_all_versions_agree_on_slots():
    assert [slot_of(key) for key in ("", "lobby", "Zoë")] == [692, 566, 410]


@pytest.mark.parametrize("address", ["bot@b", "bot/x@b", "bots", "rooms", "via:bot:x", "via:"])
def test_ordinary_addresses(address):
    assert ADDRESSES.place_of(address) is None


def test_messages_wait_in_order_unless_they_expire_or_are_cancelled(room):
    room.send(room.caller, CAST, "bot", ref=1)
    room.send(room.caller, CALL, "bot", ref=2, ttl=1000)
    room.send(room.caller, CALL, "robot", ref=3, ttl=5000)
    room.send(room.caller, CALL, "bot", ref=4, ttl=5000)
    room.send(room.caller, CAST, "bot", ref=4, codec=SYSTEM)
    room.send(room.caller, CAST, "bot", ref=5)
    room.time += 2
    room.announce("b", bot=1)
    assert room.sent_to("b") == [1, 3, 5]


def test_waiting_is_bounded_and_dropped_casts_are_reported(room, monkeypatch):
    monkeypatch.setattr(holding, "QUEUE_BYTES_MAX", 1)
    for kind in (CAST, CAST, CALL):
        room.send(room.caller, kind, "bot")
    assert [failure.kind for _, failure in failures(room.caller)] == ["overloaded"]
    room.time += CAST_WAIT_SECONDS_MAX
    list(room.router.sweep())
    assert [report.count for report in room.reports if isinstance(report, Dropped)] == [1, 1]


def test_the_holder_keeps_messages_until_a_declared_child_starts(room):
    room.hold(bot=1)
    room.send(room.caller, CAST, "bot", ref=1)
    room.send(room.caller, CALL, "bot/typo")
    assert [failure.kind for _, failure in failures(room.caller)] == ["noproc"]
    bot = room.worker("<c.2@a>", "bot")
    room.send(room.caller, CAST, "bot", ref=2)
    room.end_round()
    assert [message.ref for message in taken(bot)] == [1, 2]


def test_a_cast_waits_for_its_worker_in_a_starting_pool(room):
    room.hold(bot=1)
    room.router.open_pool(OpenPool("bot", 2, 10, "user"))
    room.send(room.caller, CAST, "bot", body=encode({"user": "ann"}))
    chosen = replica_number("ann", 2)
    for number in (1 - chosen, chosen):
        worker = room.worker(f"<c.2{number}@a>")
        worker.capacity = 1
        room.router.join_pool(JoinPool(worker.process, "bot", number))
        room.end_round()
    assert len(taken(worker)) == 1


def test_a_late_message_returns_behind_the_announcement(room):
    room.hold(bot=1)
    room.announce("b")
    room.send(room.incoming["b"], CAST, "bot", frm="<c.1@b>")
    assert room.sent_to("b") == []
    room.hold()
    assert [message.kind for message in taken(room.outgoing["b"])] == [HEARTBEAT, CAST]


def test_a_returned_call_keeps_its_place_and_survives_the_old_holder(room):
    room.announce("b", bot=1)
    room.send(room.caller, CALL, "bot", ref=1)
    room.announce("b")
    room.send(room.caller, CAST, "bot", ref=2)
    room.send(room.incoming["b"], CALL, "bot", ref=1, frm=room.caller.process)
    room.others.disconnect("b", "it has stopped")
    room.announce("c", bot=1)
    assert room.sent_to("c") == [1, 2]
    assert not failures(room.caller)


def test_an_eviction_fails_only_calls_to_singletons_and_repeats_none(room):
    room.announce("b", bot=1)
    room.send(room.caller, CALL, "bot", ref=1)
    room.send(room.caller, CALL, "ordinary@b", ref=2)
    room.hold(members="ac")
    assert [(ref, failure.kind) for ref, failure in failures(room.caller)] == [(1, "nodedown")]
    room.announce("b", bot=1)
    room.send(room.caller, CALL, "bot", ref=3)
    room.announce("c", bot=1)
    assert room.sent_to("c") == [3]


@pytest.mark.parametrize("first", ["stop", "refusal", "board"])
def test_a_key_follows_a_slot_that_leaves_during_its_start(room, first):
    room.router.per_key.open(OpenKeys("rooms", 60, 10))
    room.hold(rooms=SLOT)
    room.send(room.caller, CAST, ROOM, ref=1)
    if first == "stop":
        room.router.change_node_addresses(["rooms"], remove=True)
    elif first == "refusal":
        room.router.key_refused(KeyRefused("rooms", KEY))
    room.end_round()
    room.send(room.caller, CALL, f"via:rooms@a:{KEY}", ref=2)
    room.hold()
    room.announce("b", rooms=SLOT)
    assert room.sent_to("b") == [1, 2]
    assert room.reports.count(StartKey("rooms", KEY)) == 1


def test_nothing_that_needs_trust_passes_even_on_the_holder(room):
    room.hold(bot=1)
    bot = room.worker("<c.2@a>", "bot")
    room.send(room.caller, CALL, "bot", ref=1, codec=TRUSTED)
    room.send(room.caller, CAST, "bot", ref=2, codec=TRUSTED)
    room.send(room.caller, CALL, "bot", ref=3)
    room.send(bot, REPLY, room.caller.process, ref=3, codec=TRUSTED)
    assert [(message.ref, message.codec) for message in taken(bot)] == [(2, MSGPACK), (3, MSGPACK)]
    assert [failure.text for _, failure in failures(room.caller)] == [NO_PICKLE] * 2
