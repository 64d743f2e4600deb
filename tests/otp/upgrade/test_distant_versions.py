"""Nodes, commands and programs of other releases meet."""

import subprocess
import sys
from contextlib import ExitStack

import pytest

import otp
from otp.cli import certificates
from otp.core.node_files import run_marker
from tests.otp.upgrade.shops import DB
from tests.support.earlier import code_of
from tests.support.ports import free_ports
from tests.support.versions import DISTANT_VERSION, NEXT_VERSION

pytestmark = pytest.mark.long

TOO_FAR = "more than one release apart"
TWO_RELEASES_AGO = "b2cae459"
NODE = """
id: bank
node:
  name: {name}
  listen: 127.0.0.1:{port}
  peers: {peers}
  tls: {{ca: certs/ca.pem, cert: certs/{name}.pem, key: certs/{name}.key}}
children: []
"""
CLIENTS = """
import asyncio, sys, otp

async def call_async(path):
    await otp.AsyncClient(path).call("db", 1)

path = f"{sys.argv[1]}/mailroom.sock"
calls = lambda: otp.Client(path).call("db", 1), lambda: asyncio.run(call_async(path))
for use in (otp.connect, *calls):
    try:
        use()
    except otp.OtpError as error:
        print(error)
"""


def test_both_nodes_and_the_caller_name_the_versions(shop):
    pythons = {"a": sys.executable, "b": shop.install("far", DISTANT_VERSION)}
    ports = dict(zip("ab", free_ports(2), strict=True))
    certificates.make(shop.folder / "certs", ["a", "b"], days=90, hosts=["127.0.0.1"])

    with ExitStack() as stack:
        for name, peers in (("a", {"b": f"127.0.0.1:{ports['b']}"}), ("b", {})):
            shop.write(f"{name}.yaml", NODE.format(name=name, port=ports[name], peers=peers))
            shop.must("run", "-d", f"{name}.yaml", python=pythons[name])
            stack.callback(shop.must, "stop", "--name", name)

        with otp.connect("a") as node:
            for _ in range(20):
                with pytest.raises(otp.NodeDown, match=f"node b runs otp {DISTANT_VERSION}"):
                    node.call(":node@b", otp.WhichChildren())
        assert TOO_FAR in shop.otp("call", "--name", "a", ":node@b", "otp.RootId").stderr

        for name, python in pythons.items():
            status = shop.otp("status", "--strict", "--name", name, python=python)
            assert status.returncode == 3
            assert DISTANT_VERSION in status.stdout
            assert shop.must("events", "--name", name, python=python).count(TOO_FAR) == 1


@pytest.mark.parametrize("newer", ["node", "command"])
def test_only_stop_works_with_a_distant_node(shop, newer):
    pythons = [sys.executable, shop.install("far", DISTANT_VERSION)]
    command, shop.python = pythons if newer == "node" else pythons[::-1]
    shop.run(DB)

    for words in (["status"], ["stop", "db"], ["upgrade", "--downgrade"]):
        done = shop.otp(*words, python=command)
        assert done.returncode == 1
        assert DISTANT_VERSION in done.stderr
        assert otp.__version__ in done.stderr

    program = [command, "-c", CLIENTS, shop.run_dir()]
    assert subprocess.check_output(program, cwd=shop.folder, text=True).count(TOO_FAR) == 3
    if newer == "node":
        done = shop.otp("install-service", "supervisors.yaml", "--print", python=command)
        assert "would downgrade" in done.stderr

    assert "stopped, pid" in shop.must("stop", python=command)
    assert "no node" in shop.otp("ps").stderr


def test_a_real_node_without_a_version_in_its_marker_is_refused_and_stopped(shop, monkeypatch):
    shop.declare(DB)
    with monkeypatch.context() as patch:
        patch.setenv("PYTHONPATH", str(code_of(TWO_RELEASES_AGO, shop.base)))
        shop.must("run", "-d")

    commands = (
        ["status"],
        ["call", ":node", "otp.RootId"],
        ["shell", "-c", "cast('db', 1)"],
    )
    done = [shop.otp(*words) for words in commands]
    assert "stopped, pid" in shop.must("stop")
    assert [(one.returncode, "runs otp 0.8.0 and" in one.stderr) for one in done] == [(1, True)] * 3


def test_an_older_command_works_and_says_so(shop):
    shop.run(DB)
    shop.must("upgrade", python=shop.install("new", NEXT_VERSION))

    done = shop.otp("ps")
    assert done.returncode == 0
    assert f"the node runs otp {NEXT_VERSION}, but this command is" in done.stderr
    assert "would downgrade" in shop.otp("install-service", "supervisors.yaml", "--print").stderr

    shop.must("upgrade", "--downgrade")
    assert run_marker.read(shop.run_dir()).otp_version == otp.__version__
