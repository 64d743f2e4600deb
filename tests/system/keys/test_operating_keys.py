"""Commands, logs, other nodes and other users, for a child with `per_key`."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor

import pytest

import otp
from otp.cli.main import main
from otp.testing import eventually
from tests.support.ports import free_ports
from tests.system.help import key_file
from tests.system.keys.rooms import AsyncRoom, Leaver, OnB, Room, Visitor
from tests.system.keys.test_per_key import SECONDS, room, running, said_after, tree
from tests.system.rights.senders import Counter

pytestmark = pytest.mark.long


@pytest.mark.parametrize("name", ["restart", "stop"])
def test_a_waiting_call_survives_a_restart_but_not_a_stop(on_shared_node, gate, name):
    node = on_shared_node(tree(gate))
    room(node, "slow stop").say("old")
    with ThreadPoolExecutor(1) as threads:
        if name == "restart":
            done = threads.submit(node.restart, "rooms")
            gate.arrived()
            assert said_after(node, "slow stop", gate.open) == ["queued"]
        else:
            done = threads.submit(node.terminate_child, "/", "rooms")
            gate.arrived()
            with pytest.raises(otp.NoProcess):
                said_after(node, "slow stop", gate.open)
        done.result()


def test_a_reload_changes_new_processes_and_a_rolling_restart_the_others(otp_start):
    node = otp_start(tree(max=1))
    node.restart("rooms", rolling=True)
    room(node, "a").who()
    node.reload(tree(topic="new", max=2))
    assert [room(node, key).say("hi") for key in "ab"] == [["hi"], ["new", "hi"]]
    for path in ("rooms", "/"):
        node.restart(path, rolling=True)
        assert running(node).keys() == {"a", "b"}
        assert [room(node, key).say(path) for key in "ab"] == [["new", path]] * 2
    node.reload(tree(topic="broken"))
    with pytest.raises(otp.OtpError, match=r"key 'a'.*no such room.*others were not restarted"):
        node.restart("rooms", rolling=True)
    assert room(node, "b").say("still") == ["new", "/", "still"]
    node.reload(tree(idle="10ms"))
    eventually(lambda: not running(node), within=SECONDS)
    node.reload(otp.Supervisor("root", children=[otp.ChildSpec("rooms", Room)]))
    assert room(node, None).say("alone") == ["alone"]


@pytest.mark.parametrize("cls", [Room, AsyncRoom])
def test_casts_wait_while_one_key_is_replaced(on_shared_node, gate, cls):
    child = otp.PerKey("rooms", cls, args={"gate": gate}, shutdown=SECONDS)
    node = on_shared_node(otp.Supervisor("root", children=[child]))
    room(node, "a").say("old")
    room(node, "a").block.cast()
    gate.arrived()
    with ThreadPoolExecutor(1) as threads:
        done = threads.submit(node.restart, "rooms/0")
        eventually(lambda: running(node)["a"].status == "stopping", within=SECONDS)
        room(node, "a").say.cast("held")
        assert said_after(node, "a", gate.open) == ["held", "queued"]
        done.result()


def test_commands_show_keys_and_all_keys_share_a_log(otp_start, tmp_path, capsys, gate):
    node = otp_start(tree(gate), logs=otp.LogOptions(dir=str(tmp_path), output="none"))

    def command(*words, code=0):
        assert main([*words, "--run-dir", node.run_dir]) == code
        return "".join(capsys.readouterr())

    assert "hello" in command("call", "via:root/rooms:a:b", "say", "line=hello")
    assert "via:rooms:KEY" in command("call", "rooms", "who", code=2)
    room(node, "\x1b\n").say("goodbye")
    assert r"(key '\x1b\n')" in command("ps")
    command("stop", "rooms/0")
    assert running(node).keys() == {"\x1b\n"}
    wanted = ("hello", "goodbye", "process 0, key 'a:b': exited")
    eventually(lambda: all(text in command("logs", "rooms") for text in wanted), within=10)
    assert [file.name for file in tmp_path.rglob("*rooms*")] == ["root@rooms.log"]
    assert "hello" in command("call", "via:root/rooms:all@*", "say", "line=hello")
    room(node, "slow start").who.cast()
    gate.arrived()
    command("status")
    gate.open()


def test_a_sibling_can_start_a_key_while_the_node_stops(otp_start, gate):
    children = [*tree(gate).children, otp.ChildSpec("leaver", Leaver, shutdown=SECONDS)]
    gate.open()
    otp_start(otp.Supervisor("root", children=children)).stop()
    assert len(gate.arrived()) == 1


def test_keys_on_another_node(otp_start, tmp_path, gate):
    peers = {name: f"127.0.0.1:{port}" for name, port in zip("ab", free_ports(2), strict=True)}
    common = {"peers": peers, "authkey_file": key_file(tmp_path)}
    common["topologies"] = {"rooms": otp.TopologySpec(OnB)}
    a, b = (otp_start(tree(gate), name=name, listen=peers[name], **common) for name in "ab")
    key = "x" * 16_000 + "@a"
    room(a, key, "rooms@b").say.cast("one")
    room(a, key).say("two")
    room(b, key).say("three")
    assert list(room(a, key, "rooms@b").replay()) == ["one", "two", "three"]
    assert (len(running(a)), len(running(b))) == (0, 1)
    with pytest.raises(otp.NoProcess):
        room(a, key, "absent@b").who()
    room(b, key).close.cast()
    gate.arrived()
    assert said_after(b, key, gate.open) == ["queued"]


def test_a_monitor_follows_the_process_of_a_key(on_shared_node, gate):
    node = on_shared_node(tree())
    node.start_child("/", otp.ChildSpec("visitor", Visitor))
    visitor = node.ref(Visitor, "visitor", timeout=SECONDS)
    room(node, "a").who()
    visitor.watch("a", gate)
    visitor.watch("absent", gate)
    gate.another("noproc").arrived()
    room(node, "a").crash.cast()
    gate.another("crash").arrived()


@pytest.mark.skipif(os.getuid() != 0, reason="only root can start another user")
def test_another_user_can_run_keys_but_cannot_register_them(otp_start, otp_disk_path):
    children = [otp.ChildSpec("guest", Visitor, user="nobody"), otp.ChildSpec("own", Visitor)]
    node = otp_start(otp.Supervisor("root", children=children))
    guest, own = (node.ref(Visitor, path, timeout=SECONDS) for path in ("guest", "own"))
    guest.register("rooms")
    guest.register("counters")
    node.start_child("/", otp.PerKey("rooms", Room, user="nobody", idle="10ms"))
    durable = {"dir": otp_disk_path / "data", "shards": 1}
    node.start_child("/", otp.ChildSpec("counters", Counter, durable=durable))
    assert room(node, "a").say("hi") == ["hi"]
    assert node.ref(Counter, "counters", key="a", timeout=SECONDS).add() == 1
    eventually(lambda: not running(node), within=SECONDS)
    node.terminate_child("/", "counters")
    for worker, name in ((guest, "counters"), (guest, "rooms@local"), (own, "rooms")):
        with pytest.raises(ValueError, match="reserved"):
            worker.register(name)
    own.register("counters")


@pytest.mark.parametrize(
    ("child", "text"),
    [
        (otp.PerKey("a", Room, max=0), r"per_key\.max"),
        (otp.PerKey("a", Room, idle="soon"), r"per_key\.idle"),
        (otp.PerKey("a", Room, replicas=2), "each key has one process"),
        (otp.PerKey("a", Counter), "use `durable` instead"),
        (otp.ChildSpec("a", command=["true"], per_key={}), "requires a subclass"),
    ],
)
def test_an_invalid_child_gets_one_error(child, text):
    with pytest.raises(otp.SpecError, match=text) as caught:
        otp.start_child(child)
    assert len(caught.value.problems) == 1
