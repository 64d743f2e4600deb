"""`otp.PerKey` on real nodes: starts, idle stops, crashes and errors."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

import otp
from otp.core.reports import MessagesDropped
from otp.core.requests import GetCallStats
from otp.testing import eventually
from tests.system.help import restart_mailroom
from tests.system.keys.rooms import Room

SECONDS = 60


def tree(gate=None, topic="", **fields):
    child = otp.PerKey(
        "rooms", Room, args={"gate": gate, "topic": topic}, shutdown=SECONDS, **fields
    )
    return otp.Supervisor("root", children=[child], max_restarts=0)


def room(node, key, path="rooms"):
    return node.ref(Room, path, key=key, timeout=SECONDS)


def running(node):
    return {row.key: row for row in node.processes() if row.key is not None}


def test_each_key_has_its_own_process_and_a_crash_harms_no_other(on_shared_node):
    node = on_shared_node(tree())
    room(node, "a").say.cast("one")
    assert room(node, "b").say("two") == ["two"]
    with pytest.raises(otp.ServerDown):
        room(node, "b").crash()
    assert room(node, "a").say("three") == ["one", "three"]
    assert room(node, "b").say("four") == ["four"]
    assert [row.path for row in running(node).values()] == ["root/rooms/0", "root/rooms/1"]


def test_messages_during_an_idle_stop_reach_the_next_process(on_shared_node, gate):
    node = on_shared_node(tree(gate, idle="10ms"))
    slow = room(node, "slow stop")
    slow.say("old")
    (old,) = gate.arrived()
    slow.say.cast("one")
    with pytest.raises(otp.CallTimeout):
        node.ref(Room, "rooms", key="slow stop", timeout=0.01).say("given up")
    slow.say.cast("two")
    assert room(node, "other").say("hi") == ["hi"]
    assert [row.pid for row in node.processes() if row.key == "slow stop"] == [old]
    assert said_after(node, "slow stop", gate.open) == ["one", "two", "queued"]


def said_after(node, key, action):
    """Calls `say`, runs `action` once the mailroom has the call, and returns the reply."""
    with ThreadPoolExecutor(1) as threads:
        call = threads.submit(lambda: room(node, key).say("queued"))
        eventually(
            lambda: any(one.open for one in node.control.ask(GetCallStats())), within=SECONDS
        )
        action()
        return call.result()


@pytest.mark.long
def test_any_string_is_a_key(on_shared_node):
    node = on_shared_node(tree())
    keys = [
        "",
        "0",
        "../../x",
        "a:b",
        "a",
        "a@local",
        "<1.2@b>",
        "\0\n\x1b[2J",
        "Ünï",
        "k" * 16_195,
    ]
    assert [room(node, key).who()[0] for key in keys] == keys
    assert room(node, "a", "rooms@local").who() == room(node, "a").who()
    with pytest.raises(ValueError, match="use a hash"):
        room(node, "k" * 16_196)


@pytest.mark.long
def test_errors_name_their_cause(on_shared_node):
    node = on_shared_node(tree(max=1))
    with pytest.raises(otp.ServerDown, match="no such room"):
        room(node, "broken").who()
    with pytest.raises(otp.ServerDown):
        room(node, "ignored").who()
    room(node, "a").who()
    for handle, error, text in (
        (room(node, "b"), otp.Overloaded, "raise `max`"),
        (room(node, None), otp.Undecodable, "add `key=`"),
    ):
        with pytest.raises(error, match=text):
            handle.who()
        with node.expect(MessagesDropped, "root/rooms", timeout=SECONDS) as dropped:
            handle.who.cast()
        assert text in dropped.report.text
    with pytest.raises(otp.SupervisorError, match="only a message"):
        node.start_dynamic("rooms", "mine")


@pytest.mark.long
def test_work_keeps_a_key_alive_but_timers_and_probes_do_not(on_shared_node, gate):
    probe = {"call": "who", "interval": 0.02, "timeout": SECONDS}
    node = on_shared_node(tree(gate, "topic", idle="500ms", liveness=probe))
    stream = room(node, "streaming").replay()
    next(stream)
    room(node, "busy").block.cast()
    room(node, "slow start").who.cast()
    node.call(otp.Via("rooms", "suspended"), otp.sys.Suspend(), timeout=SECONDS)
    room(node, "ticking").who()
    eventually(lambda: "ticking" not in running(node), within=SECONDS)
    states = {key: row.status for key, row in running(node).items()}
    assert states.pop("slow start") == "starting"
    assert states == dict.fromkeys(["streaming", "busy", "suspended"], "running")
    node.call(otp.Via("rooms", "suspended"), otp.sys.Resume(), timeout=SECONDS)
    stream.close()
    gate.open()
    eventually(lambda: not running(node), within=SECONDS)


@pytest.mark.long
def test_a_queued_call_survives_stop_but_the_stopping_call_is_not_repeated(on_shared_node, gate):
    node = on_shared_node(tree(gate))
    room(node, "a").say("old")
    room(node, "a").close.cast()
    gate.arrived()
    assert said_after(node, "a", gate.open) == ["queued"]
    with pytest.raises(otp.ServerDown):
        room(node, "a").close()
    assert len(gate.arrived()) == 2


@pytest.mark.long
def test_a_new_mailroom_knows_starting_serving_and_stopping_keys(otp_start, gate):
    node = otp_start(tree(gate, "topic", idle="10ms", max=3))
    stream = room(node, "serving").replay()
    next(stream)
    room(node, "slow start").who.cast()
    room(node, "slow stop").say("old")
    gate.arrived(2)
    before = eventually(lambda: running(node))
    restart_mailroom(node)
    assert room(node, "serving").who()[1] == before["serving"].pid
    room(node, "slow start").who.cast()
    room(node, "slow stop").say.cast("new")
    with pytest.raises(otp.Overloaded):
        room(node, "fourth").who()
    assert node.count_children("rooms").workers == 3
    assert said_after(node, "slow stop", gate.open) == ["topic", "new", "queued"]
    stream.close()
    eventually(lambda: not running(node), within=SECONDS)
