"""Supervisors that have given up, and that nothing restarts."""

import pytest
from msgspec.structs import replace

import otp
from otp.core import requests
from otp.core.messages import NORMAL
from otp.core.status.states import is_down
from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor import crashes
from otp.telemetry.health import Facts, judge
from otp.testing import eventually
from tests.otp.programs import run_otp
from tests.otp.supervisor.test_job_history import Single, shop
from tests.otp.updates.simulated_node import CRASH, ignore

KIND = "gave_up_for_good"
JOBS = WireSupervisor("jobs", (WireChild("worker"),), max_restarts=0, restart="never")


def after_exit(child, address="jobs/worker", reason=CRASH):
    node = Single(shop(child))
    node.wait(1)
    node.parts.spawner.exit(node.parts.supervisors.child(address).process, reason)
    node.wait(5)
    return node


def warned(node, rows=None):
    rows = rows or node.get(requests.NodeInfo())
    facts = Facts(node.now(), rows, conditions=node.get(requests.GetConditions()))
    return {one.path: one.text for one in judge(facts) if one.kind == KIND}


def ask(node, request):
    node.parts.handler.ask(request, ignore, "/")
    node.wait(5)


@pytest.mark.parametrize("restart", ["never", "transient", "temporary"])
def test_the_warning_names_the_cause_and_nothing_counts_as_down(restart):
    node = after_exit(replace(JOBS, restart=restart))

    text = warned(node)["shop/jobs"]
    assert str(CRASH) in text
    assert ("`otp start shop/jobs`" in text) == (restart != "temporary")
    assert not any(map(is_down, node.get(requests.NodeInfo())))


@pytest.mark.parametrize(
    "kind",
    [requests.RestartChild, requests.StopChild, requests.TerminateChild, requests.DeleteChild],
)
def test_a_request_ends_the_warning(kind):
    node = after_exit(JOBS)
    assert warned(node)
    ask(node, kind("jobs"))
    assert KIND not in [one.kind for one in node.get(requests.GetConditions()).found]


def test_a_supervisor_that_restarts_has_no_warning():
    assert not warned(after_exit(replace(JOBS, restart="permanent")))


def test_auto_shutdown_has_no_warning():
    worker = WireChild("worker", restart="transient", significant=True)
    jobs = replace(JOBS, children=(worker,), auto_shutdown="any_significant")
    node = after_exit(jobs, reason=NORMAL)
    assert node.parts.supervisors.at("jobs") is None
    assert not warned(node)


def test_after_an_escalation_only_the_last_supervisor_has_the_warning():
    outer = replace(JOBS, id="outer", children=(replace(JOBS, restart="permanent"),))
    assert [*warned(after_exit(outer, "outer/jobs/worker"))] == ["shop/outer"]


@pytest.mark.parametrize("kind", [requests.RestartChild, requests.StopChild])
def test_the_auto_shutdown_of_its_parent_does_not_hide_a_give_up(kind):
    jobs = replace(JOBS, restart="transient", significant=True)
    outer = replace(JOBS, id="outer", children=(jobs,), auto_shutdown="any_significant")
    node = after_exit(outer, "outer/jobs/worker")

    assert "`otp start shop/outer`" in warned(node)["shop/outer/jobs"]
    ask(node, kind("outer"))
    assert not warned(node)


def test_only_a_real_stop_of_its_parent_ends_the_warning():
    node = after_exit(WireSupervisor("outer", (JOBS,)), "outer/jobs/worker")
    node.parts.supervisors.child("outer").forget_crashes()
    ask(node, requests.DeleteChild("outer"))  # refused, since it is running
    assert warned(node)
    ask(node, requests.StopChild("outer"))
    assert not warned(node)


def test_a_singleton_that_has_moved_has_no_warning():
    node = after_exit(JOBS)
    *others, jobs = node.get(requests.NodeInfo())
    assert not warned(node, [*others, replace(jobs, status="standby")])


def test_neither_time_nor_a_flood_ends_a_warning(monkeypatch):
    monkeypatch.setattr(crashes, "FINAL_GIVE_UPS_MAX", 2)
    history = crashes.CrashHistory()
    for path in "abc":
        history.gave_up_for_good(path, "why", 0)
    assert [one.path for one in history.conditions(1e9)] == ["a", "b"]


@pytest.mark.long
@pytest.mark.parametrize("kind", ["never", "temporary", "dynamic"])
def test_a_real_node_warns_until_otp_stop(otp_start, tmp_path, kind):
    worker = otp.ChildSpec("worker", command=["sleep", "1000"])
    is_dynamic = kind == "dynamic"
    restart = "transient" if is_dynamic else kind
    jobs = otp.Supervisor("jobs", [worker], max_restarts=0, restart=restart)
    strategy = "simple_one_for_one" if is_dynamic else "one_for_one"
    mails = tmp_path / "mails"
    metrics = tmp_path / "otp.prom"
    node = otp_start(
        otp.Supervisor("shop", [jobs], strategy=strategy),
        alerts={"command": ["sh", "-c", 'cat >> "$0"', str(mails)], "every": 0.2, "grace": 0.2},
        metrics={"textfile": str(metrics), "interval": 0.2},
    )
    if is_dynamic:
        node.start_dynamic("/", "jobs")

    def exit_code(*words):
        return run_otp(*words, "--run-dir", node.run_dir).returncode

    node.kill("jobs/worker")
    eventually(lambda: "shop/jobs: it gave up" in mails.read_text(), within=60, ignoring=(OSError,))
    eventually(lambda: KIND in metrics.read_text(), within=60, ignoring=(OSError,))
    assert exit_code("status") == 0
    assert exit_code("status", "--strict") == 3
    if kind == "temporary":
        assert "is temporary" in run_otp("stop", "--keep", "jobs", "--run-dir", node.run_dir).stderr
    assert exit_code("stop", "shop/jobs") == 0
    assert exit_code("status", "--strict") == 0
