"""`recycle: true`: children that exit by design after some work."""

import logging
import time
from contextlib import closing

import msgspec
import pytest
from msgspec.structs import replace

import otp
from otp.alerts.process import problems_of
from otp.cli.main import main
from otp.client.control.status import status
from otp.client.nodes.control_connection import ControlConnection
from otp.client.starting.report_logging import level
from otp.core import requests
from otp.core.messages import NORMAL, SHUTDOWN
from otp.core.status.states import is_down, recycle_advice
from otp.core.tree import Backoff, HealthConfig, WireChild, WireProbe, WireSupervisor
from otp.spec import diff, encode
from otp.spec.groups import Running, outdated
from otp.supervisor import events as e
from otp.testing import eventually
from tests.otp.supervisor.exiting import exits, findings, start
from tests.otp.supervisor.scripted import Scripted
from tests.otp.updates.simulated_node import CRASH

__all__ = ["start"]

WORKER = WireChild("web", "program", command=("work",), recycle=True)
PLAIN = replace(WORKER, recycle=msgspec.UNSET)
OTHER = WireChild("other")
PAUSES = Backoff(initial=10, jitter=0)


def load(fields=""):
    return otp.loads(f"id: shop\nchildren: [{{id: web, command: [work], {fields}}}]")


def row_of(node):
    return next(row for row in node.get(requests.NodeInfo()) if row.path == "shop/web")


# ---------------------------------------------------------------- the field


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ("restart: transient", "requires `restart: permanent`"),
        ("schedule: '@daily'", "a job with `schedule`"),
        ("ready: exit", "a job with `ready: exit`"),
    ],
)
def test_a_child_that_does_not_restart_cannot_recycle(fields, problem):
    with pytest.raises(otp.SpecError) as error:
        load(f"recycle: true, {fields}")
    (found,) = error.value.problems
    assert problem in found.message


def test_a_reload_applies_the_field_without_a_restart():
    (change,) = diff.plan(encode.tree(load()), encode.tree(load("recycle: true")))
    assert isinstance(change, diff.Adjust)


# ---------------------------------------------------------------- the supervisor


@pytest.mark.parametrize("strategy", ["one_for_one", "one_for_all", "rest_for_one"])
def test_planned_exits_bring_no_pause_no_finding_and_no_restart_of_a_sibling(start, strategy):
    node = start(WORKER, OTHER, strategy=strategy, backoff=PAUSES)
    sibling = node.parts.supervisors.child("other").process

    exits(node, NORMAL, every=1.1, times=120)

    assert node.parts.supervisors.child("other").process is sibling
    assert findings(node) == ([], [], [])
    row = row_of(node)
    assert (row.status, row.restarts, row.last_exit) == ("running", 0, "normal: recycled")


def test_a_sibling_is_not_reported_as_outdated():
    children = (Running(OTHER, "other", began=1), Running(WORKER, "web", began=3, previous=2))
    group = Running(WireSupervisor("shop", strategy="one_for_all"), "", children=children)
    assert not [*outdated(group)]


def test_replicas_recycle_too(start):
    node = start(replace(WORKER, replicas=2), backoff=PAUSES)
    exits(node, NORMAL, every=2, times=6, address="web/1")
    assert findings(node) == ([], [], [])


@pytest.mark.parametrize(("reason", "every"), [(NORMAL, 0.5), (CRASH, 2), (SHUTDOWN, 2)])
def test_other_exits_count_as_usual(start, reason, every):
    node = start(WORKER, backoff=PAUSES)
    exits(node, reason, every=every, times=3 if reason == NORMAL else 2)  # the first run is long
    assert row_of(node).status == "restarting"


def test_a_planned_exit_ends_a_crash_loop_and_its_pauses(start):
    node = start(WORKER, backoff=PAUSES)
    exits(node, CRASH, every=2, times=2)
    assert [one.kind for one in findings(node).warnings] == ["crash_loop"]

    exits(node, NORMAL, every=12, times=1)
    exits(node, CRASH, every=2, times=1)

    assert not findings(node).warnings
    assert row_of(node).status == "running"


def test_between_two_runs_a_child_is_down_only_if_the_start_hangs(start, monkeypatch):
    node = start(replace(WORKER, health=HealthConfig(WireProbe("log"))))
    monkeypatch.setattr(time, "monotonic", node.clock.now)
    monkeypatch.setattr(node.parts.spawner, "_initialize", lambda process: None)

    exits(node, NORMAL, every=2, times=1)
    assert row_of(node).status == "recycling"
    assert not is_down(row_of(node))

    node.wait(60)
    assert is_down(row_of(node))


def test_a_failed_start_after_a_planned_exit_counts_and_is_retried(start):
    node = start(WORKER, backoff=PAUSES)
    node.parts.spawner.is_broken = lambda process: True
    exits(node, NORMAL, every=2, times=1)
    assert row_of(node).status == "restarting"
    assert row_of(node).crashes == 2


@pytest.mark.parametrize("start_first", [False, True])
@pytest.mark.parametrize(("seconds", "answer"), [(1.0, e.Ok), (0.5, e.RequestError)])
def test_only_a_planned_exit_passes_a_trial(start_first, seconds, answer):
    shell = Scripted(PLAIN)
    shell.ask(e.ReplaceChild("web", WORKER, start_first=start_first, stable_for=5, may_finish=True))
    new = shell.last(e.Trial).input
    shell.now += seconds

    shell.run(e.ProcessExited(new.key, new.pid, NORMAL))

    assert isinstance(shell.reply, answer)


def test_a_program_does_not_log_a_planned_exit_as_a_warning():
    report = otp.ChildExited("shop/web", 0.0, reason=otp.Reason("normal", "recycled"), restart=True)
    assert level(report) == logging.INFO
    assert level(replace(report, reason=NORMAL)) == logging.WARNING


# ---------------------------------------------------------------- without the field


@pytest.mark.parametrize(("reason", "every"), [(NORMAL, 2), (CRASH, 61)])
def test_frequent_restarts_name_the_field_if_the_exits_were_normal(start, reason, every):
    node = start(PLAIN)
    exits(node, reason, every=every, times=5)
    (warning,) = findings(node).warnings
    assert ("`recycle: true`" in warning.text) == (reason == NORMAL)


@pytest.mark.parametrize("reason", [NORMAL, CRASH])
def test_a_pause_names_the_field_if_the_exit_was_normal(start, reason):
    node = start(PLAIN, backoff=PAUSES)
    exits(node, reason, every=2, times=2)
    assert ("`recycle: true`" in recycle_advice(row_of(node))) == (reason == NORMAL)


def test_a_supervisor_that_gave_up_names_the_field(start):
    node = start(WireSupervisor("app", (PLAIN,)), backoff=PAUSES)
    exits(node, NORMAL, every=2, times=4, address="app/web")
    (note,) = (one for one in findings(node).notes if one.kind == "gave_up")
    assert "`recycle: true`" in note.text


@pytest.mark.long
def test_the_alert_and_the_status_name_the_field(otp_start, capsys):
    web = otp.ChildSpec("web", command=["true"], backoff={"initial": "1h", "max": "1h"})
    node = otp_start(otp.Supervisor("shop", [web], max_restarts=9))
    eventually(lambda: any(row.next_start for row in node.processes()))

    with closing(ControlConnection.of(node.run_dir)) as control:
        (line,) = problems_of(status(control, [], strict=True)).values()
    assert "`recycle: true`" in line
    assert main(["status", "--run-dir", node.run_dir]) == 3
    assert "`recycle: true`" in capsys.readouterr().out
