"""Commands and injected faults find a process by its key, and `otp stack` names the key."""

from __future__ import annotations

import json

import pytest

import otp
from otp.cli.main import main
from otp.testing import eventually
from tests.system.keys.test_per_key import SECONDS, room, running, tree

pytestmark = pytest.mark.long


@pytest.fixture
def node(on_shared_node, gate):
    yield on_shared_node(tree(gate))
    gate.open()


@pytest.fixture
def command(node, capsys):
    def run(*words, code=0):
        assert main([*words, "--run-dir", node.run_dir]) == code
        return "".join(capsys.readouterr())

    return run


def test_stacks_show_which_key_is_stuck_in_a_method_or_in_its_start(node, command, gate):
    assert "no Python worker" in command("stack", "rooms", code=1)
    _, pid = room(node, "\x1b\n").who()
    room(node, "stuck").block.cast()
    room(node, "slow start").who.cast()
    gate.arrived(2)
    answers = map(json.loads, command("stack", "rooms", "--json").splitlines())
    stacks = {one["key"]: one["stack"] for one in answers}
    assert [key for key, stack in stacks.items() if " in block\n" in stack] == ["stuck"]
    assert " in __init__\n" in stacks["slow start"]
    title = command("stack", "via:rooms:\x1b\n").splitlines()[0]
    assert title == rf"root/rooms/0, pid {pid} (key '\x1b\n')"
    assert room(node, "\x1b\n").who()[1] == pid


@pytest.mark.parametrize("name", ["restart", "stop", "kill"])
def test_a_command_takes_a_key_literally(node, command, name):
    other = room(node, "a").who()
    for key in ("*", "a/", "", "a:b@c"):
        _, pid = room(node, key).who()
        command(name, f"via:root/rooms:{key}")
        eventually(lambda pid=pid: all(row.pid != pid for row in node.processes()), within=SECONDS)
    assert room(node, "a").who() == other


def test_a_command_that_cannot_use_a_key_says_what_to_do(node, command):
    for key in ("", "a", "x" * 300):
        room(node, key).who()
    assert "key 'b' has no process" in command("stack", "via:rooms:b", code=1)
    assert "via:rooms:KEY" in command("stop", "via:rooms", code=1)
    assert "too long" in command("stop", f"via:rooms:{'x' * 200}...", code=1)
    assert "use 'rooms'" in command("events", "via:rooms:a", code=1)
    assert len(running(node)) == 3


def test_scaling_points_to_max(otp_start):
    with pytest.raises(otp.OtpError, match="change `max`"):
        otp_start(tree()).scale("rooms", 2)


def test_top_shows_keys(node, command, monkeypatch):
    monkeypatch.setenv("COLUMNS", "160")
    room(node, "lobby").who()
    assert "(key 'lobby')" in command("top")


def test_faults_can_be_injected_by_key(node):
    keys = ("x" * 300 + "a", "x" * 300 + "b")
    for key in keys:
        room(node, key).who()
    via = otp.Via("rooms", keys[1])
    _, pid = room(node, via.key).who()
    assert node.freeze(via) == pid
    node.thaw(f"via:rooms:{via.key}")
    assert node.hang(via) == node.kill(via) == pid


def test_a_failed_freeze_leaves_nothing_to_thaw(node):
    for action in (node.freeze, node.thaw):
        with pytest.raises(otp.NoProcess):
            action("via:rooms:absent")
