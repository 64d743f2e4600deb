"""The short path of the mailroom has the same effects as the long one."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from otp.core.codec import decode_envelope, encode
from otp.core.protocol import short_path
from otp.core.protocol.frames import (
    CALL,
    CAST,
    ERROR,
    MSGPACK,
    REPLY,
    SYSTEM,
    TRUSTED,
    Envelope,
    JoinPool,
    OpenPool,
)
from tests.otp.mailroom.router_room import Queue, Room, endpoint

NAMES = "client", "remote", "actor", "pooled", "confined", "member"
PIDS = {name: f"<c.{name}@a>" for name in NAMES}
ADDRESSES = [*PIDS.values(), "actor", "confined", "remote", "pool", "nobody", "actor@b"]
ODD_FIELDS = [
    *[{}] * 8,
    {"codec": SYSTEM},
    {"codec": MSGPACK},
    {"hops": -1},
    {"hops": 99},
    {"origin": 1},
    {"member": "shard"},
    {"ttl": 0},
    {"frm": PIDS["client"]},
]


class Socket(Queue):
    def send_now(self, frame):
        self.frames.append(frame)


class Mailroom(Room):
    def __init__(self, *, tries_short):
        super().__init__()
        self.tries_short = tries_short
        self.taken_short = 0
        self.endpoints = {name: endpoint(pid) for name, pid in PIDS.items()}
        self.endpoints["client"].kind = self.endpoints["remote"].kind = "client"
        self.endpoints["remote"].remote = self.endpoints["confined"].confined = True
        self.endpoints["member"].member = "durable/front"
        for name, one in self.endpoints.items():
            one.channel = Socket()
            self.router.attach(one, [name])
            self.router.meters.attach(one, f"root/{name}")
        self.router.open_pool(OpenPool("pool", size=1, queue_max=9, hash_by="", series="root/pool"))
        self.router.join_pool(JoinPool(PIDS["pooled"], "pool", 0))
        self.endpoints["b"] = self.peers["b"].up()
        self.endpoints["b"].channel = Socket()

    def flush_later(self, endpoint):
        pass

    def take(self, name, kind, to, ref, fields):
        self.time += 0.0004
        source = self.endpoints[name]
        values = {"frm": source.process, "ref": ref, "ttl": 1000, "codec": TRUSTED} | fields
        frame = encode(Envelope(kind, to, body=b"\xc0", **values))
        if self.tries_short and self.router.route_short(frame, source, lambda _: []):
            self.taken_short += 1
            return
        self.router.write_now = True
        self.router.route(decode_envelope(frame), frame, source)
        self.router.write_now = False

    def state(self):
        ends = [
            (one.channel.frames, one.pending_calls, one.last_call, one.casts, one.open)
            for one in self.endpoints.values()
        ]
        return ends, self.router.meters.stats(), self.closed, self.router.write_now


@pytest.fixture(autouse=True, scope="module")
def short_path_is_on():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(short_path, "IS_ON", True)
        yield


def exchange(caller, to, server, call_fields, reply_fields):
    reply = server, REPLY, PIDS[caller], 1, reply_fields
    return [(caller, CALL, to, 1, call_fields), reply, reply]


def assert_same_effects(messages):
    short, long = Mailroom(tries_short=True), Mailroom(tries_short=False)
    for message in messages:
        short.take(*message)
        long.take(*message)
        assert short.state() == long.state(), message
    return short.taken_short


@pytest.mark.parametrize(("to", "server"), [("actor", "actor"), ("pool", "pooled")])
def test_the_usual_call_and_its_first_reply_take_the_short_path(to, server):
    assert assert_same_effects(exchange("client", to, server, {}, {})) == 2


def test_a_call_waits_for_unread_messages_of_the_node():
    room = Mailroom(tries_short=True)
    frame = encode(Envelope(CALL, "actor", PIDS["client"], 1, 1000))
    assert not room.router.route_short(frame, room.endpoints["client"], lambda _: ["an event"])


@pytest.mark.long
def test_each_odd_call_and_reply_has_the_same_effects_on_both_paths():
    for name in PIDS:
        for fields in ODD_FIELDS[7:]:
            assert_same_effects(exchange(name, "actor", "actor", fields, {}))
            assert_same_effects(exchange("client", name, name, {}, fields))


MESSAGES = st.tuples(
    st.sampled_from([*PIDS]),
    st.sampled_from([CALL, CALL, REPLY, REPLY, CAST, ERROR]),
    st.sampled_from(ADDRESSES),
    st.integers(1, 2),
    st.sampled_from(ODD_FIELDS),
)


@given(st.lists(MESSAGES, max_size=30))
@example([("client", CALL, "pool", 1, {}), *exchange("actor", "pool", "pooled", {}, {})])
@example([("actor", CALL, "pool", 2, {}), *exchange("actor", "pool", "pooled", {}, {"ref": 2})])
def test_any_messages_have_the_same_effects_on_both_paths(messages):
    assert_same_effects(messages)
