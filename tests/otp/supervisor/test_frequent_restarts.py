"""Children that keep restarting without a crash loop."""

from contextlib import closing

import pytest
from msgspec.structs import replace

import otp
from otp.client.nodes.control_connection import ControlConnection
from otp.client.starting.fixed_options import changed_options, fixed_options
from otp.core import requests
from otp.core.messages import NORMAL
from otp.core.tree import WireChild, WireSupervisor
from otp.spec.tree import NodeOptions
from otp.testing import eventually
from tests.otp.supervisor.exiting import exits, findings, start
from tests.otp.updates.simulated_node import CRASH, ignore

__all__ = ["start"]

WEB = WireChild("web")


def warned(node):
    return [(one.path, one.kind) for one in findings(node).warnings]


FREQUENT = [("shop/web", "frequent_restarts")]


@pytest.mark.parametrize(
    ("reason", "every", "times", "expected"),
    [
        (NORMAL, 2, 5, FREQUENT),
        (NORMAL, 50, 5, FREQUENT),
        (NORMAL, 2, 4, []),
        (NORMAL, 61, 9, []),
        (CRASH, 61, 5, FREQUENT),
        (CRASH, 890, 5, FREQUENT),
        (CRASH, 910, 9, []),
    ],
)
def test_what_counts_as_frequent(start, reason, every, times, expected):
    node = start(WEB)
    exits(node, reason, every=every, times=times)
    assert warned(node) == expected
    assert not findings(node).notes


def test_a_crash_loop_is_not_reported_twice(start):
    node = start(WEB)
    exits(node, CRASH, every=2, times=5)
    assert [one.kind for one in findings(node).warnings] == ["crash_loop"]


@pytest.mark.parametrize(("every", "quiet"), [(2, 60), (100, 400)])
def test_the_warning_ends_when_the_child_outlives_the_pattern(start, every, quiet):
    node = start(WEB)
    exits(node, NORMAL if every < 60 else CRASH, every=every, times=5)
    node.wait(quiet - 5)
    assert warned(node) == FREQUENT
    node.wait(10)
    assert not warned(node)


def test_the_warning_ends_with_a_stop(start):
    node = start(WEB)
    exits(node, NORMAL, every=2, times=5)
    node.parts.handler.ask(requests.StopChild("web"), ignore, "/")
    node.wait(5)
    assert not warned(node)


def test_restarts_by_request_do_not_count(start):
    node = start(WEB)
    for request in [requests.TerminateChild("web"), requests.RestartChild("web")] * 6:
        node.parts.handler.ask(request, ignore, "/")
        node.wait(2)
    assert not warned(node)


def test_restarts_for_a_sibling_do_not_count(start):
    node = start(WEB, replace(WEB, id="other"), strategy="one_for_all")
    exits(node, NORMAL, every=5, times=5)
    assert warned(node) == FREQUENT


def test_the_default_looks_unchanged_to_a_node_without_the_field():
    def checksum(**fields):
        alerts = otp.AlertOptions(command=["mail"], **fields)
        return fixed_options(NodeOptions(alerts=alerts))["alerts"]

    assert checksum() == "1900887681"
    assert checksum(frequent_restarts=True) != checksum()


def test_silencing_the_alert_is_a_change_unless_the_node_is_older_than_that_meaning():
    default = fixed_options(NodeOptions(alerts=otp.AlertOptions(command=["mail"])))
    silent = NodeOptions(alerts=otp.AlertOptions(command=["mail"], frequent_restarts=False))

    def changes(fixed):
        return changed_options(requests.Declared(WireSupervisor("shop"), fixed=fixed), silent)

    assert changes(default) == ["alerts.frequent_restarts"]
    assert changes({"alerts": default["alerts"]}) == []


@pytest.mark.parametrize("field", [pytest.param(False, marks=pytest.mark.long), None])
def test_frequent_restarts_are_a_warning_unless_silenced(otp_start, field, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    script = "echo >> starts; test $(wc -l < starts) -le 5 || exec sleep 1000"
    web = otp.ChildSpec("web", command=["sh", "-c", script], cwd=str(tmp_path))
    alerts = {"command": ["true"], "frequent_restarts": field}
    node = otp_start(otp.Supervisor("shop", [web], max_restarts=9), alerts=alerts)

    eventually(lambda: "frequent restarts" in repr(node.status()))

    found = node.status()
    assert [one.kind for one in found.warnings] == ["frequent_restarts"] * (field is None)
    assert len(found.notes) == (field is False)


@pytest.mark.long
def test_a_server_that_never_passes_its_probe_needs_only_two_restarts(otp_start):
    probe = {"exec": ["false"], "interval": 0.05, "failures": 1}
    web = otp.ChildSpec("web", command=["sleep", "1000"], liveness=probe)
    node = otp_start(otp.Supervisor("shop", [web], max_restarts=1, give_up="wait 1h"))

    with closing(ControlConnection.of(node.run_dir)) as control:
        (found,) = eventually(lambda: control.ask(requests.GetConditions()).found)

    assert found.kind == "frequent_restarts"
    assert "liveness probe failed" in found.text


@pytest.mark.long
def test_workers_that_recycle_do_not_count(otp_start):
    pool = otp.task_pool("pool", size=1, max_tasks_per_child=1)
    node = otp_start(otp.Supervisor("shop", [pool]))
    with otp.Executor(node=node, pool="pool") as executor:
        for number in range(8):
            assert executor.submit(abs, -number).result() == number
    found = node.status()  # the last worker may be restarting now
    assert not (found.warnings or found.notes)
