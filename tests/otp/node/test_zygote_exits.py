"""What a node does after the exit of its zygote."""

import os
import socket
from unittest.mock import Mock

import pytest

import otp
from otp.node.node import ZYGOTE_EXITS_MAX, ZYGOTE_EXITS_SECONDS, NodeProcess
from otp.supervisor.spawner import Spawner
from otp.testing import eventually
from tests.otp.durable.commands import on
from tests.otp.programs import is_one_line


@pytest.mark.parametrize(("interval", "gives_up"), [(1, True), (ZYGOTE_EXITS_SECONDS / 2, False)])
def test_only_recent_exits_make_the_node_give_up(monkeypatch, interval, gives_up):
    monkeypatch.setattr("otp.node.node.kill_all_below", Mock())  # these are children of pytest
    node = Mock(_stopping=False, _zygote_exits=[], _has_template=False)

    for number in range(ZYGOTE_EXITS_MAX + 1):
        node._give_up.assert_not_called()
        node._reactor.now.return_value = number * interval
        NodeProcess.zygote_exited(node, [])

    assert node._give_up.called == gives_up


@pytest.mark.parametrize("is_replaced", [True, False])
def test_the_exit_of_a_zygote_is_not_held_against_its_successor(is_replaced):
    spawner = Mock(_zygote_exit=7)
    if is_replaced:  # the read reaches the end of the channel, and the node starts another zygote
        spawner._read_zygote.side_effect = lambda: setattr(spawner, "zygote", Mock())

    Spawner._zygote_exit_seen(spawner)

    assert spawner._zygote_lost.called != is_replaced


@pytest.mark.long
def test_no_zygote_passes_the_socket_of_systemd_on_to_its_workers(otp_start, tmp_path):
    """The first zygote is forked and later ones are executed, so each has its own environment."""
    seen = tmp_path / "seen"
    seen.touch()
    script = f'echo "${{NOTIFY_SOCKET-unset}}" >> {seen}; exec sleep 1000'
    worker = otp.ChildSpec("worker", "subprocess:getoutput", args={"cmd": script})
    tree = otp.Supervisor("root", [worker])

    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("")  # the kernel chooses an abstract address
        address = "@" + systemd.getsockname()[1:].decode()
        node = otp_start(tree, environ=os.environ | {"NOTIFY_SOCKET": address})
        eventually(seen.read_text, within=60)
        node.kill("zygote")
        eventually(lambda: seen.read_text().count("\n") >= 2, within=60)
        node.stop()

    assert seen.read_text().split() == ["unset", "unset"]


SLOW_IMPORT = """
import os
import otp
from tests.support.gate import Gate

if os.path.exists({flag!r}):
    {gate!r}.wait()

class Idle(otp.Actor):
    pass
"""


@pytest.mark.long
def test_commands_miss_the_tree_while_a_new_zygote_imports(otp_start, gate, tmp_path, monkeypatch):
    flag = tmp_path / "slow"
    (tmp_path / "slow_import.py").write_text(SLOW_IMPORT.format(flag=str(flag), gate=gate))
    monkeypatch.syspath_prepend(tmp_path)
    node = otp_start(otp.Supervisor("root", [otp.ChildSpec("idle", "slow_import:Idle")]))
    flag.touch()
    node.kill("zygote")
    gate.arrived()

    assert "its tree is not running" in on(node, "status").stdout
    for action in ("--backup", "--restore"):
        done = on(node, "durable", action, tmp_path / "all.zip")
        is_one_line(done, 1, "the tree of this node is not running")
    gate.open()
