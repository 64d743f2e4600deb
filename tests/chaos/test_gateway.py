"""The machines of the chaos runs really differ, and their gateway really forgets."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.chaos import machines

ROOT = Path(__file__).parents[2]
TWO_MACHINES = """
import json, os, socket, subprocess, sys
from tests.chaos import gateway, machines
from otp.core.system.linux import libc
from otp.testing import eventually

machines.enter_or_skip("two_machines")
gateway.start()
a, b = (machines.Machine(name, f"10.0.1.{n}", ["sleep", "600"]) for n, name in enumerate("ab", 1))
found = {}

def boot(machine):
    machine.switch_on()
    eventually(lambda: len(machine.processes()) > 1 and machine.processes()[-1].name() == "sleep",
               within=60, ignoring=(machines.psutil.NoSuchProcess,))
    return machine.run("uname -n; cut -d. -f1 /proc/uptime").stdout.split()

def socket_on(machine):
    with open(f"/run/netns/{machine}") as network, open("/proc/self/ns/net") as own:
        assert libc.setns(network.fileno(), 0) == 0
        sock = socket.socket()
        assert libc.setns(own.fileno(), 0) == 0
    sock.settimeout(60)
    return sock

def connect():
    client = socket_on(a)
    client.connect((b.address, 7000))
    return client, listener.accept()[0]

def arrives(sender, receiver, seconds):
    sender.send(b"!")
    receiver.settimeout(seconds)
    try:
        return bool(receiver.recv(9))
    except TimeoutError:
        return False

found["a"], found["b"] = boot(a), boot(b)
listener = socket_on(b)
listener.bind((b.address, 7000))
listener.listen()

client, server = connect()
gateway.restart()
found["listening"] = arrives(server, client, 0.3)
found["sending"] = arrives(client, server, 60)
found["listening after that"] = arrives(server, client, 60)

gateway.forget_for_good(a)
found["behind the firewall"] = arrives(client, server, 0.3)
found["new connection"] = arrives(*connect(), 60)

a.switch_off()
found["a again"] = boot(a)
print(json.dumps(found), flush=True)
os._exit(0)
"""


@pytest.mark.long
def test_machines_have_own_names_and_clocks_and_lose_their_flows(tmp_path: Path) -> None:
    if reason := machines.reason_to_skip():
        pytest.skip(reason)
    (tmp_path / "two_machines.py").write_text(TWO_MACHINES)

    output = subprocess.check_output(
        [sys.executable, "-m", "two_machines"],
        env=os.environ | {"PYTHONPATH": f"{tmp_path}:{ROOT}"},
    )

    found = json.loads(output)
    names, uptimes = zip(*(found.pop(boot) for boot in ("a", "b", "a again")), strict=True)
    first, other, again = map(int, uptimes)
    assert names == ("a", "b", "a")
    assert abs(first - other) > 86_400
    assert again < 600 < first
    assert found == {
        "listening": False,
        "sending": True,
        "listening after that": True,
        "behind the firewall": False,
        "new connection": True,
    }
