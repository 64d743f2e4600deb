"""Every kind of process dies with its node's lease, and knows its fence."""

import os
from contextlib import suppress

import psutil
import pytest

import otp
from otp.testing import eventually
from tests.system.singletons.nodes import ACTOR, KEYS, PROGRAM, WAIT_SECONDS_MAX, three_nodes

pytestmark = pytest.mark.long


def program(id, script, **fields):
    return {"id": id, "command": ["sh", "-c", script], "singleton": True, **fields}


def is_dead(process):
    with suppress(psutil.NoSuchProcess):
        return process.status() == psutil.STATUS_ZOMBIE
    return True


def family(nodes, name):
    return psutil.Process(nodes.processes[name].pid).children(recursive=True)


def sleepers(nodes, name, count):
    def find():
        found = [process for process in family(nodes, name) if process.name() == "sleep"]
        return len(found) == count and found

    return eventually(find, within=WAIT_SECONDS_MAX, ignoring=(psutil.NoSuchProcess,))


@pytest.fixture(params=["none", "pidns"])
def isolation(request):
    if request.param == "pidns":
        request.getfixturevalue("pidns")
    return request.param


def test_all_kinds_of_processes_die_on_a_frozen_node(tmp_path, isolation):
    programs = [
        PROGRAM,
        program("own-session", "setsid sleep 600 & wait"),
        program("socket", "sleep 600; true", socket="./web.sock"),
    ]
    if os.getuid() == 0:
        programs.append(program("user", "sleep 600; true", user="65534", cwd="/"))
        programs.append(program("drops", "exec setpriv --reuid 65534 sleep 600"))
    unforked = ACTOR | {"id": "unforked", "args": {"label": "unforked"}, "fork": False}
    plain = {"id": "plain", "command": ["tail", "-f", "/dev/null"]}
    with three_nodes(tmp_path, ACTOR, unforked, KEYS, plain, *programs, start="") as nodes:
        nodes.trees["a"]["node"]["isolation"] = isolation
        nodes.start("a")
        assert nodes.ref("a", "keys", key="tea").node() == "a"
        for path in ("actor", "unforked"):
            assert nodes.ref("a", path).node() == "a"
        guarded = sleepers(nodes, "a", len(programs))
        by_name = {process.name(): process for process in family(nodes, "a")}
        guarded += [by_name["actor"], by_name["unforked"]]
        (key,) = (name for name in by_name if name.startswith("keys/"))
        guarded.append(by_name[key])
        with nodes.frozen("a"):
            by_name["lease-holder"].kill()  # as its timer would, some seconds later
            eventually(lambda: all(map(is_dead, guarded)), within=WAIT_SECONDS_MAX)
            assert not is_dead(by_name["tail"])


def test_subprocesses_die_if_all_of_otp_is_killed_at_once(tmp_path):
    with three_nodes(tmp_path, PROGRAM, start="a") as nodes:
        (sleeper,) = sleepers(nodes, "a", 1)
        node = psutil.Process(nodes.processes["a"].pid)
        zygote = sleeper.parent().parent()
        with nodes.frozen("a"):
            for process in (zygote, *set(node.children()) - {zygote}, node):
                process.kill()
            eventually(lambda: is_dead(sleeper), within=WAIT_SECONDS_MAX)


def test_a_killed_node_releases_its_lease_early(tmp_path, isolation):
    with three_nodes(tmp_path, PROGRAM, lease=2 * WAIT_SECONDS_MAX, start="") as nodes:
        nodes.trees["a"]["node"]["isolation"] = isolation
        nodes.start("a")
        sleepers(nodes, "a", 1)
        nodes.start("b")
        nodes.kill("a")
        assert nodes.holder("program", other_than="a") == "b"


def test_without_a_cluster_the_fence_is_zero_and_other_children_inherit(tmp_path, otp_start):
    def child(id, **fields):
        script = f"echo ${{OTP_FENCE-none}} > {tmp_path}/{id}; exec sleep 600"
        return otp.ChildSpec(id, command=["sh", "-c", script], **fields)

    children = [
        child("alone", singleton=True, env={"OTP_FENCE": "8"}),
        otp.Supervisor("group", [otp.Supervisor("inner", [child("below")])], singleton=True),
        child("plain"),
    ]
    otp_start(otp.Supervisor("root", children), environ=os.environ | {"OTP_FENCE": "7"})
    fences = [
        eventually((tmp_path / id).read_text, ignoring=(FileNotFoundError,)).strip()
        for id in ("alone", "below", "plain")
    ]
    assert fences == ["0", "0", "7"]
