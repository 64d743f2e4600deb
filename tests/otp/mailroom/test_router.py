"""Where the router delivers a message, and which errors callers get."""

from __future__ import annotations

import pytest

from otp.core.codec import encode
from otp.core.messages import KILLED, NOCONNECTION
from otp.core.protocol.frames import (
    CALL,
    CAST,
    DOWN,
    ERROR,
    HELLO,
    HOPS_MAX,
    MONITOR,
    MOVED,
    MSGPACK,
    PICKLE,
    REPLY,
    TRUSTED,
    Envelope,
    Failure,
)
from otp.mailroom import addresses, endpoint, router
from otp.mailroom.network import other_nodes
from otp.mailroom.router import FORWARDS_MAX
from tests.otp.mailroom.router_room import CLIENT, KEY, Room, failures, taken

LOST = Failure("nodedown", "b", NOCONNECTION)


@pytest.fixture
def room() -> Room:
    return Room()


# ---------------------------------------------------------------- here


@pytest.mark.parametrize("to", ["counter", "counter@a", "<c.1@a>"])
def test_a_call_goes_to_its_server_and_the_reply_to_its_caller(room: Room, to: str) -> None:
    server, client = room.worker("<c.1@a>", "counter"), room.client()
    call = room.send(client, CALL, to, ref=7)
    assert taken(server) == [call] and list(server.pending_calls) == [(CLIENT, 7)]
    reply = room.send(server, REPLY, CLIENT, ref=7)
    assert taken(client) == [reply] and server.pending_calls == {}


@pytest.mark.parametrize("kind", [REPLY, ERROR])
def test_a_reply_that_nobody_asked_for_is_dropped(room: Room, kind: int) -> None:
    """Else a client that guesses pid and reference could answer in place of the node."""
    server, client, other = room.worker("<c.1@a>"), room.client(), room.client("<c.c2@a>")
    room.send(client, CALL, "<c.1@a>", ref=7)
    room.router.change_node_addresses(["pool"], remove=False)
    room.send(client, CALL, "pool", ref=8)
    for source in (other, room.accept_node(), room.worker("<c.3@a>")):
        for ref in (7, 8, 9):
            room.send(source, kind, CLIENT, ref=ref)
    room.send(server, kind, CLIENT, ref=9)
    assert taken(client) == []
    reply = room.send(server, kind, CLIENT, ref=7)
    room.send(server, kind, CLIENT, ref=7)
    assert taken(client) == [reply]


def test_a_call_to_an_unknown_process_fails_and_a_cast_is_dropped(room: Room) -> None:
    client = room.client()
    room.send(client, CAST, "counter")
    room.send(client, CALL, "counter", ref=3)
    assert failures(client) == [(3, Failure("noproc", "counter"))]


def test_a_call_to_a_supervisor_goes_to_the_node(room: Room) -> None:
    client, worker = room.client(), room.worker("<c.1@a>")
    room.router.change_node_addresses(["pool"], remove=False)
    room.send(client, CALL, "pool")
    room.send(worker, CALL, "pool@a")
    assert [remote for _, remote in room.node] == [True, False]
    room.node_overloaded = True
    room.send(client, CALL, "pool", ref=4)
    assert failures(client) == [(4, Failure("overloaded", "the node process is overloaded"))]
    room.router.change_node_addresses(["pool"], remove=True)
    room.send(client, CALL, "pool@a", ref=5)
    assert failures(client) == [(5, Failure("noproc", "pool@a"))]


def test_a_message_of_the_node_process_is_delivered(room: Room) -> None:
    client = room.client()
    reply = Envelope(REPLY, CLIENT, "", 1, 0, 0, MSGPACK, "", b"\xc0")
    room.router.route(reply, encode(reply), None)
    assert taken(client) == [reply]


def test_pending_calls_fail_when_the_server_exits(room: Room) -> None:
    server = room.worker("<c.1@a>", "counter")
    client, other = room.client(), room.client("<c.c2@a>")
    room.send(client, CALL, "counter", ref=1)
    room.send(client, CALL, "counter", ref=2)
    room.send(server, REPLY, CLIENT, ref=1)
    room.send(other, CALL, "counter", ref=1)
    taken(client)
    room.router.detach("<c.1@a>", KILLED)
    down = Failure("serverdown", "killed", KILLED)
    assert failures(client) == [(2, down)] and failures(other) == [(1, down)]
    assert room.closed == [("<c.1@a>", "")] and room.router.endpoint("<c.1@a>") is None
    room.router.detach("<c.1@a>", KILLED)
    room.send(client, CALL, "counter", ref=9)
    assert failures(client) == [(9, Failure("noproc", "counter"))]


def test_a_restarted_server_keeps_its_address_when_the_old_one_is_detached(room: Room) -> None:
    room.worker("<c.1@a>", "counter")
    new = room.worker("<c.2@a>", "counter")
    room.router.detach("<c.1@a>", KILLED)
    room.send(room.client(), CALL, "counter")
    assert len(taken(new)) == 1


def test_calls_to_a_closed_but_still_attached_server_fail(room: Room) -> None:
    server, client = room.worker("<c.1@a>", "counter"), room.client()
    room.send(client, CALL, "counter", ref=1)
    room.close(server, "it hung up")
    room.send(client, CALL, "counter", ref=2)
    assert failures(client) == [(2, Failure("noproc", "counter"))]
    room.router.detach("<c.1@a>", KILLED)
    assert [ref for ref, _ in failures(client)] == [1], "calls that had reached it get the reason"


def test_with_a_full_queue_calls_fail_and_casts_are_dropped(
    room: Room, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(endpoint, "QUEUE_BYTES_MAX", 10)
    server, client = room.worker("<c.1@a>", "counter"), room.client()
    for ref in range(3):
        room.send(client, CALL, "counter", ref=ref)
    room.send(client, CAST, "counter")
    refused = [(ref, failure.kind) for ref, failure in failures(client)]
    assert refused == [(1, "overloaded"), (2, "overloaded")]
    assert list(server.pending_calls) == [(CLIENT, 0)] and server.dropped == 3
    assert list(room.router.sweep()) == [("<c.1@a>", 3)]
    assert list(room.router.sweep()) == []


def test_a_client_that_does_not_read_its_replies_is_closed(
    room: Room, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(endpoint, "QUEUE_BYTES_MAX", 10)
    monkeypatch.setattr(endpoint, "RESERVED_BYTES", 10)
    server, client = room.worker("<c.1@a>"), room.client()
    for ref in (1, 2):
        room.send(client, CALL, "<c.1@a>", ref=ref)
    for ref in (1, 2):
        room.send(server, REPLY, CLIENT, ref=ref)
    assert [process for process, _ in room.closed] == [client.process]


def test_a_call_is_pending_until_its_deadline(room: Room) -> None:
    server, client = room.worker("<c.1@a>", "counter"), room.client()
    for ref in (1, 2):
        room.send(client, CALL, "counter", ref=ref, ttl=500 * ref)
    room.time += 0.5
    assert list(room.router.sweep()) == []
    assert len(server.pending_calls) == 2, "the caller still waits at its deadline"
    room.time += 0.1
    assert list(room.router.sweep()) == [] and list(server.pending_calls) == [(CLIENT, 2)]


def test_pending_calls_of_one_server_are_limited(
    room: Room, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(router, "CALLS_MAX", 1)
    server, client = room.worker("<c.1@a>", "counter"), room.client()
    room.send(client, CALL, "counter", ref=1, ttl=500)
    room.send(client, CALL, "counter", ref=2)
    assert failures(client) == [(2, Failure("overloaded", "1 calls"))]
    room.time += 1.0
    assert list(room.router.sweep()) == [] and server.pending_calls == {}
    room.send(client, CALL, "counter", ref=3)
    assert failures(client) == []


@pytest.mark.parametrize("codec", [PICKLE, TRUSTED])
def test_pickle_is_refused_from_the_network_only(room: Room, codec: int) -> None:
    server, client, own = room.worker("<c.1@a>", "counter"), room.client(), room.worker("<c.2@a>")
    room.send(client, CALL, "counter", codec=codec)
    assert taken(server) == []
    ((_, failure),) = failures(client)
    assert failure.kind == "undecodable" and "refused from the network" in failure.text
    room.send(own, CALL, "counter", codec=codec)
    assert len(taken(server)) == 1


def test_a_worker_of_another_user_only_acts_for_itself(room: Room) -> None:
    victim, server = room.worker("<c.1@a>", "victim"), room.worker("<c.2@a>", "server")
    attacker = room.worker("<c.3@a>", "attacker")
    attacker.confined = True
    room.send(victim, CALL, "server", ref=1)
    assert len(taken(server)) == 1
    for codec in (MSGPACK, PICKLE):
        room.send(attacker, REPLY, "<c.1@a>", ref=1, codec=codec)
        room.send(attacker, ERROR, "<c.1@a>", ref=1, codec=codec)
        room.send(attacker, CALL, "server", frm="<c.1@a>", ref=1, codec=codec)
    room.send(attacker, CALL, "/", frm="<c.1@a>", ref=1)
    assert taken(victim) == taken(server) == [] and not room.node
    room.send(victim, CALL, "attacker", ref=2)
    room.send(attacker, CALL, "server", frm="<c.1@a>", ref=2)
    assert taken(server) == [] and [ref for ref, _ in failures(victim)] == [2]
    room.send(attacker, REPLY, "<c.1@a>", ref=2)
    assert [envelope.ref for envelope in taken(victim)] == [2]


def test_a_call_for_a_key_cannot_start_children(room: Room) -> None:
    """Another node chooses where a key leads, and so could pass a request on as a local one."""
    room.router.change_node_addresses(["/"], remove=False)
    room.router._keys.learn(KEY, "/")
    room.send(room.client(), CALL, KEY)
    assert [remote for _, remote in room.node] == [True]


def test_a_client_that_sends_messages_of_a_mailroom_is_closed(room: Room) -> None:
    for kind in (DOWN, MONITOR, MOVED, HELLO, 0, 99, -1):
        client = room.client()
        room.send(client, kind, "counter")
        assert not client.open
        assert room.closed.pop() == (CLIENT, f"invalid frame: kind {kind}")


def test_a_closed_client_gets_no_messages(room: Room) -> None:
    server, client = room.worker("<c.1@a>", "counter"), room.client()
    room.send(client, CALL, "counter")
    room.close(client, "")
    room.send(server, REPLY, CLIENT)
    room.send(server, CALL, CLIENT, ref=8)
    assert taken(client) == []
    assert [(envelope.kind, envelope.ref) for envelope in taken(server)] == [(CALL, 1), (ERROR, 8)]


# ---------------------------------------------------------------- other nodes


def test_a_call_to_another_node_uses_the_connection_to_it(room: Room) -> None:
    client, out, back = room.client(), room.peers["b"].up(), room.accept_node()
    call = room.send(client, CALL, "counter@b", ref=5)
    assert taken(out) == [call]
    room.send(back, REPLY, CLIENT, ref=5, frm="<c.1@b>")
    assert [envelope.ref for envelope in taken(client)] == [5]
    room.others.disconnect("b", "cut")
    assert failures(client) == [], "it has its answer"


def test_calls_to_a_disconnected_or_unknown_node_fail(room: Room) -> None:
    client = room.client()
    room.send(client, CALL, "counter@b", ref=1)
    room.send(client, CALL, "counter@nowhere", ref=2)
    room.send(client, CAST, "counter@b", ref=3)
    assert failures(client) == [(1, Failure("nodedown", "b")), (2, Failure("nodedown", "nowhere"))]


def test_calls_to_another_node_fail_when_the_connection_is_lost(room: Room) -> None:
    client, out = room.client(), room.peers["b"].up()
    back = room.accept_node()
    room.send(client, CALL, "counter@b", ref=1)
    room.send(client, CAST, "counter@b", ref=2)
    room.others.disconnect("b", "cut")
    assert failures(client) == [(1, LOST)]
    assert room.lost_nodes == ["b"] and not back.open and len(taken(out)) == 2


def test_the_loss_of_one_node_fails_no_call_to_another(room: Room) -> None:
    room.others.change({"b": "127.0.0.1:1", "c": "127.0.0.1:2"})
    room.peers["b"].up()
    room.peers["c"].up()
    client = room.client()
    room.send(client, CALL, "counter@b", ref=1)
    room.send(client, CALL, "counter@c", ref=2)

    room.others.disconnect("b", "cut")
    assert failures(client) == [(1, LOST)]

    room.send(room.accept_node("c"), REPLY, CLIENT, frm="<c.1@c>", ref=2)
    assert [(envelope.kind, envelope.ref) for envelope in taken(client)] == [(REPLY, 2)]


def test_queued_calls_fail_when_the_node_cannot_be_reached(room: Room) -> None:
    client, peer = room.client(), room.peers["b"]
    peer.problem = ""
    room.send(client, CALL, "counter@b", ref=1)
    room.send(client, CAST, "counter@b", ref=2)
    assert len(peer.backlog) == 2
    peer.disconnect("refused")
    assert failures(client) == [(1, Failure("nodedown", "b"))], "it did not happen"
    peer.problem = "full"
    room.send(client, CALL, "counter@b", ref=3)
    assert failures(client) == [(3, Failure("overloaded", "b is still connecting"))]


def test_a_lost_incoming_connection_closes_the_outgoing_one(room: Room) -> None:
    client, peer = room.client(), room.peers["b"]
    peer.up()
    back = room.accept_node()
    room.send(client, CALL, "counter@b", ref=1)
    room.close(back, "it hung up")
    assert failures(client) == [(1, LOST)]
    assert room.lost_nodes == ["b"] and peer.endpoint is None


def test_only_the_node_of_the_caller_fails_its_calls_to_a_lost_node(room: Room) -> None:
    out, back = room.peers["b"].up(), room.accept_node()
    room.hello(room.client("<c.c8@a>"), "c", "127.0.0.1:9")
    room.peers["c"].up()
    room.send(back, CALL, "counter@c", frm="<c.c4@b>", ref=1)
    room.others.disconnect("c", "cut")
    assert taken(out) == [], "node b notices the loss of c itself"


def test_pending_calls_to_other_nodes_are_limited(
    room: Room, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(router, "CALLS_MAX", 1)
    client, out = room.client(), room.peers["b"].up()
    room.send(client, CALL, "counter@b", ref=1, ttl=500)
    room.send(client, CALL, "counter@b", ref=2)
    assert failures(client) == [(2, Failure("overloaded", "1 calls to other nodes"))]
    room.time += 1.0
    assert list(room.router.sweep()) == []
    room.send(client, CALL, "counter@b", ref=3)
    assert failures(client) == [] and len(taken(out)) == 2


def test_a_refused_call_does_not_wait_for_the_connection(
    room: Room, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(router, "CALLS_MAX", 1)
    client, peer = room.client(), room.peers["b"]
    peer.problem = "down"
    room.send(client, CALL, "counter@b", ref=1)
    assert failures(client) == [(1, Failure("nodedown", "b"))]

    peer.problem = ""
    room.send(client, CALL, "counter@b", ref=2)
    room.send(client, CALL, "counter@b", ref=3)

    assert failures(client) == [(3, Failure("overloaded", "1 calls to other nodes"))]
    assert len(peer.backlog) == 1


def test_a_pickled_reply_from_another_node_is_an_error_for_the_caller(room: Room) -> None:
    client, back = room.client(), room.accept_node()
    room.peers["b"].up()
    room.send(client, CALL, "counter@b", ref=1)
    room.send(back, REPLY, CLIENT, ref=1, codec=PICKLE)
    ((ref, failure),) = failures(client)
    assert (ref, failure.kind) == (1, "undecodable")


def test_links_and_monitors_of_other_nodes_go_to_the_node_process(room: Room) -> None:
    back = room.accept_node()
    room.send(back, MONITOR, "counter", frm="<c.1@b>")
    assert [(envelope.kind, remote) for envelope, remote in room.node] == [(MONITOR, True)]
    room.node_overloaded = True
    room.send(back, DOWN, "node@a", frm="<c.1@b>")
    assert room.lost_nodes == ["b"], (
        "a lost signal disconnects, so that both nodes drop their links"
    )


# ---------------------------------------------------------------- hello


def test_a_hello_makes_a_node_known(room: Room) -> None:
    room.accept_node()
    assert room.peers["b"].backoff_resets == 1
    new = room.client("<c.c5@a>")
    room.hello(new, "c", "127.0.0.1:9")
    assert (new.kind, new.node) == ("node", "c") and room.peers["c"].address == "127.0.0.1:9"
    again = room.client("<c.c6@a>")
    room.hello(again, "c", "127.0.0.1:10")
    assert not new.open and again.open and room.lost_nodes == ["c"]
    assert room.peers["c"].address == "127.0.0.1:10"
    assert room.peers["b"].address == "127.0.0.1:1"


def test_a_hello_says_where_else_to_look_for_a_host_name(room: Room) -> None:
    room.others.change({"b": "b.test:7000"})
    client = room.client()
    client.host = "::ffff:10.0.0.7"
    room.hello(client, "b", "0.0.0.0:7001")
    assert room.peers["b"].fallbacks == ["10.0.0.7:7001", "10.0.0.7:7000"]
    assert room.peers["b"].address == "b.test:7000"


def test_a_hello_with_an_empty_name_or_our_own_is_refused(room: Room) -> None:
    for name in ("", "a"):
        stranger = room.client()
        room.hello(stranger, name, "")
        assert not stranger.open


@pytest.mark.parametrize(
    ("name", "listen"), [("c\0", ""), ("c\n", ""), ("\x1b[2J", ""), ("c@d", ""), ("c", "h\n:1")]
)
def test_a_hello_with_an_invalid_name_is_refused(room: Room, name: str, listen: str) -> None:
    stranger = room.client()
    room.hello(stranger, name, listen)
    assert not stranger.open and name not in room.peers


def test_the_number_of_known_nodes_is_limited(room: Room, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(other_nodes, "PEERS_MAX", 1)
    room.hello(room.client(), "c", "127.0.0.1:9")
    assert "c" not in room.peers


def test_peers_are_added_moved_and_removed(room: Room) -> None:
    client, b = room.client(), room.peers["b"]
    room.others.connect_to_all()
    room.others.change({"a": "here", "b": "127.0.0.1:1", "c": "127.0.0.1:3"})
    c = room.peers["c"]
    assert (room.peers["b"], b.reconnects, c.reconnects) == (b, True, True)
    back = room.accept_node("c")
    c.up()
    room.others.change({"b": "127.0.0.1:1", "c": "127.0.0.1:4"})
    assert (c.address, c.endpoint, back.open, room.lost_nodes) == (
        "127.0.0.1:4",
        None,
        False,
        ["c"],
    )
    out, back = b.up(), room.accept_node("b")
    room.send(client, CALL, "counter@b")
    room.others.change({"b": "", "c": ""})
    assert (b.endpoint, b.reconnects, back.open, c.reconnects) == (None, False, False, False)
    assert failures(client) == [(1, LOST)] and len(taken(out)) == 1
    room.send(client, CALL, "counter@b", ref=2)
    assert failures(client) == [(2, Failure("nodedown", "b"))]
    assert not room.accept_node("b").open, "it is refused"
    room.others.change({"b": "127.0.0.1:1", "c": ""})
    assert room.accept_node("b").open


def test_a_node_that_connected_by_itself_can_become_a_peer(room: Room) -> None:
    room.hello(room.client(), "c", "127.0.0.1:9")
    c = room.peers["c"]
    c.up()
    assert not c.configured
    room.others.change({"c": "127.0.0.1:9"})
    assert room.peers["c"] is c and c.configured and c.endpoint is not None


# ---------------------------------------------------------------- keys


def test_a_message_to_a_key_goes_where_the_topology_says(room: Room) -> None:
    manager, client, out = room.worker("<c.1@a>", "manager"), room.client(), room.peers["b"].up()
    room.send(client, CALL, KEY)
    (call,) = taken(manager)
    assert (call.to, call.via, call.hops) == ("manager", KEY, 1)
    room.send(client, CALL, "via:elections:8")
    assert [envelope.to for envelope in taken(out)] == ["manager@b"]


@pytest.mark.parametrize("key", ["via:elections:9", "via:nothing:7", "via:elections:odd", "via:"])
def test_a_call_to_an_unknown_key_fails(room: Room, key: str) -> None:
    client = room.client()
    room.send(client, CALL, key)
    assert failures(client) == [(1, Failure("noproc", key))]


def test_a_topology_that_raises_fails_the_call_and_not_the_mailroom(
    room: Room, capsys: pytest.CaptureFixture[str]
) -> None:
    client = room.client()
    room.send(client, CALL, "via:elections:bad")
    assert [failure.kind for _, failure in failures(client)] == ["noproc"]
    assert "topology of 'elections' failed: RuntimeError" in capsys.readouterr().err


def test_after_a_forwarded_call_the_next_one_goes_directly(room: Room) -> None:
    manager, client = room.worker("<c.1@a>", "manager"), room.client()
    writer = room.worker("<c.2@a>", "writer-7")
    room.send(client, CALL, KEY, ref=1)
    (call,) = taken(manager)
    room.send(manager, CALL, "writer-7", frm=CLIENT, ref=1, via=call.via, hops=call.hops + 1)
    assert manager.pending_calls == {} and len(taken(writer)) == 1
    room.send(client, CALL, KEY, ref=2)
    assert taken(manager) == [] and [envelope.ref for envelope in taken(writer)] == [2]
    room.router.detach("<c.2@a>", KILLED)
    room.send(client, CALL, KEY, ref=3)
    assert [envelope.ref for envelope in taken(manager)] == [3], "the topology is asked again"


def test_the_node_of_the_caller_learns_where_a_call_was_forwarded(room: Room) -> None:
    manager = room.worker("<c.1@a>", "manager")
    room.worker("<c.2@a>", "writer-7")
    back, out = room.accept_node(), room.peers["b"].up()
    room.send(back, CALL, "manager", frm="<c.c4@b>", ref=6, via=KEY, hops=1)
    room.send(manager, CALL, "writer-7", frm="<c.c4@b>", ref=6, via=KEY, hops=2)
    (moved,) = taken(out)
    assert (moved.kind, moved.to, moved.frm) == (MOVED, "mailroom@b", "writer-7@a")
    assert (moved.via, moved.ref, moved.body) == (KEY, 6, b"<c.c4@b>")


def test_a_learned_address_is_forgotten_when_its_node_is_lost(room: Room) -> None:
    client, out, back = room.client(), room.peers["b"].up(), room.accept_node()
    manager = room.worker("<c.1@a>", "manager")
    room.send(back, MOVED, "mailroom@a", frm="writer-7@b", via=KEY, body=b"<c.c4@a>")
    room.send(client, CALL, KEY, ref=1)
    assert [envelope.to for envelope in taken(out)] == ["writer-7@b"]
    room.others.disconnect("b", "cut")
    assert failures(client) == [(1, LOST)]
    room.send(client, CALL, KEY, ref=2)
    assert [envelope.ref for envelope in taken(manager)] == [2]


def test_learned_addresses_are_limited(room: Room, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(addresses, "LEARNED_MAX", 2)
    back = room.accept_node()
    for key in ("1", "2", "1", "3"):
        room.send(back, MOVED, "mailroom@a", frm="w@b", via=f"via:elections:{key}")
    assert list(room.router._keys._learned) == ["via:elections:1", "via:elections:3"]


def test_a_routing_loop_ends_with_an_error(room: Room) -> None:
    """The manager forwards the call to an unknown address, again and again."""
    manager, client = room.worker("<c.1@a>", "manager"), room.client()
    room.send(client, CALL, KEY)
    forwarded = 0
    while calls := taken(manager):
        (call,) = calls
        forwarded += 1
        room.send(manager, CALL, "nobody", frm=CLIENT, ref=1, via=KEY, hops=call.hops + 1)
    assert failures(client) == [(1, Failure("noproc", KEY))]
    assert 1 <= forwarded <= FORWARDS_MAX


@pytest.mark.parametrize(("hops", "arrives"), [(HOPS_MAX - 1, 1), (HOPS_MAX, 0)])
def test_lookups_of_a_key_are_limited(room: Room, hops: int, arrives: int) -> None:
    manager, client = room.worker("<c.1@a>", "manager"), room.client()
    room.send(client, CALL, KEY, hops=hops)
    assert len(taken(manager)) == arrives and len(failures(client)) == 1 - arrives


def test_a_negative_number_of_hops_is_invalid(room: Room) -> None:
    client = room.client()
    room.worker("<c.1@a>", "counter")
    room.send(client, CALL, "counter", hops=-(10**6))
    assert not client.open
