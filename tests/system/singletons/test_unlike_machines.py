"""Real nodes note what differs between their machines, and `--strict` still passes."""

import pytest

from otp.testing import eventually
from tests.system.singletons.nodes import WAIT_SECONDS_MAX, three_nodes

pytestmark = pytest.mark.long

JOB = {"id": "job", "command": ["true"], "schedule": "30 2 29 2 *", "singleton": True}
B_AND_C_DIFFER = """
import os, time
os.environ["TZ"] = "UTC0"
if os.environ["NAME"] != "a":
    os.environ["TZ"] = "JST-9"
    real = time.time_ns
    time.time_ns = lambda: real() + 600 * 10**9
    time.time = lambda: time.time_ns() / 1e9
"""


def wait_for_note(read_status, *words):
    def is_noted():
        return any(all(word in note for word in words) for note in read_status().notes)

    eventually(is_noted, within=WAIT_SECONDS_MAX, what=f"a note with {words}")


def test_other_clocks_and_time_zones_get_notes(tmp_path):
    (tmp_path / "site").mkdir()
    (tmp_path / "site/sitecustomize.py").write_text(B_AND_C_DIFFER)
    with three_nodes(tmp_path, JOB, start="") as nodes:
        del nodes.trees["c"]["node"]["listen"]  # so it exchanges no heartbeats
        nodes.start()

        wait_for_note(nodes["a"].status, "clock on node b", "ahead")
        wait_for_note(nodes["b"].status, "clock on node a", "behind")
        wait_for_note(nodes["b"].cluster_status, "node a: ", "clock on node c", "ahead")
        wait_for_note(nodes["b"].cluster_status, "node a: root/job", "time zone differs on b, c")
        nodes.wait_until_joined("a")

        def passes():  # the others' reports reach the board only with their next renewals
            done = nodes.command("a", "status", "--cluster", "--strict")
            assert done.returncode == 0, done.stdout
            return "time zone differs" in done.stdout

        eventually(passes, within=WAIT_SECONDS_MAX, ignoring=(AssertionError,))


def test_a_listen_on_loopback_gets_a_note_until_the_distant_peer_connects(tmp_path):
    """Every name leads to loopback here, but a node does not look up its peers for this."""
    (tmp_path / "site").mkdir()
    (tmp_path / "site/sitecustomize.py").write_text(
        "import socket\nreal = socket.getaddrinfo\n"
        "socket.getaddrinfo = lambda host, *rest, **more: real('127.0.0.1', *rest, **more)\n"
    )
    with three_nodes(tmp_path, JOB, start="") as nodes:
        options = nodes.trees["a"]["node"]
        options["peers"] = {"b": options["peers"]["b"].replace("127.0.0.1", "b.test")}
        options["insecure"] = True
        for name in "ab":
            del nodes.trees[name]["node"]["cluster"]
            nodes.trees[name]["children"] = []

        nodes.start("a")
        done = nodes.command("a", "status", "--strict")
        assert done.returncode == 0, done.stdout
        assert "loopback address 127.0.0.1, which b cannot reach" in done.stdout

        nodes.start("b")
        eventually(
            lambda: nodes.command("b", "call", ":node@a", "otp.RootId").returncode == 0,
            within=WAIT_SECONDS_MAX,
        )
        eventually(lambda: nodes["a"].status().notes == [], within=WAIT_SECONDS_MAX)
