"""What commands make of a child with `recycle`."""

import pytest
from msgspec.structs import replace

from otp.client.control import older_nodes
from otp.client.control.lifecycle import unstable
from otp.core.requests import Declared, ProcessInfo
from otp.core.tree import WireChild, WireSupervisor

ROW = ProcessInfo("shop/web", "program", "running", pid=1, process="", restarts=0, started=9.9)


@pytest.mark.parametrize("status", ["running", "recycling"])
def test_a_wait_ends_although_each_run_is_young(status):
    row = replace(ROW, status=status, last_exit="normal: recycled")
    assert not unstable([row], "", now=10.0)
    assert unstable([replace(row, last_exit="normal")], "", now=10.0)


@pytest.mark.parametrize("is_known", [False, True])
def test_a_node_must_know_the_field(monkeypatch, is_known):
    plain = WireSupervisor("shop")
    answer = Declared(plain, has_recycle=is_known), None
    monkeypatch.setattr(older_nodes, "declared_by", lambda control, as_started: answer)
    tree = WireSupervisor("shop", (WireChild("web", recycle=True),))
    assert older_nodes.would_ignore_recycle(None, tree) != is_known
    assert not older_nodes.would_ignore_recycle(None, plain)
