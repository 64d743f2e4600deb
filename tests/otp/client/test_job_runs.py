"""Which children `--wait` takes for jobs, and how it judges their runs."""

import pytest

import otp
from otp.client.control.job_runs import Runs, jobs_among
from otp.client.control.start_check import NotUp
from otp.core.messages import NORMAL, SHUTDOWN, Reason
from otp.core.reports import ChildExited, ChildStarted
from otp.spec import encode

CRASH = Reason("crash", "exit code 7")


def exited(pid, reason, restart=False):
    return ChildExited("r/job", 12.0, pid=pid, reason=reason, restart=restart)


def test_only_a_job_that_was_named_counts():
    by_hand = {"command": ["true"], "restart": "never", "autostart": False}
    children = [
        otp.ChildSpec("web", command=["true"]),
        otp.ChildSpec("once", **by_hand),
        otp.ChildSpec("many", replicas=2, **by_hand),
        otp.Supervisor("app", [otp.ChildSpec("cron", command=["true"], schedule="@daily")]),
    ]
    tree = encode.tree(otp.Supervisor("r", children))

    assert jobs_among(tree, ["r/web", "r/app"]) == []
    assert jobs_among(tree, ["r/once", "r/app/cron"]) == ["r/once", "r/app/cron"]
    assert jobs_among(tree, ["r/many"]) == ["r/many/0", "r/many/1"]


def test_it_waits_through_the_previous_run_and_through_retries():
    runs = Runs(["r/job"], since=10.0)
    runs.add(ChildStarted("r/job", 5.0, 1))
    runs.add(exited(1, SHUTDOWN))
    runs.add(ChildStarted("r/job", 11.0, 2))
    runs.add(exited(2, CRASH, restart=True))
    runs.add(ChildStarted("r/job", 11.5, 3))
    assert runs.unfinished

    runs.add(exited(3, NORMAL))

    assert not runs.unfinished


@pytest.mark.parametrize(("reason", "text"), [(CRASH, "exit code 7"), (SHUTDOWN, "was stopped")])
def test_any_other_end_is_a_failure(reason, text):
    runs = Runs(["r/job"], since=10.0)
    runs.add(ChildStarted("r/job", 11.0, 2))

    with pytest.raises(NotUp, match=text):
        runs.add(exited(2, reason))
