"""The verdicts on a cluster, from views that are written by hand."""

import json
import pickle

import msgspec
import pytest
from msgspec.structs import replace

from otp.client.control.cluster import stop_note
from otp.client.control.lifecycle import unstable
from otp.client.control.snapshot import NodeSnapshot
from otp.client.control.view import state_text
from otp.cluster.report import first_lines, singleton_state
from otp.cluster.status import judge_cluster
from otp.core.protocol.release import Project
from otp.core.requests import ProcessInfo
from otp.core.status.states import has_failed_run, is_down, with_standbys
from otp.core.views.cluster import ACTIVE, IDLE, ClusterView, NodeReport
from otp.releases.save import save
from otp.telemetry.exporter import ReportCounts, render_page
from otp.telemetry.health import Facts, judge
from otp.web.pages import render

STANDBY = NodeReport(is_known=True, release="x", content="1", singletons={"beat": "standby"})
HOLDER = replace(STANDBY, release="y", singletons={"beat": ACTIVE})
VIEW = ClusterView(
    node="a",
    lease=10,
    peers=("b",),
    singletons=("beat",),
    members={"a": STANDBY, "b": HOLDER},
    holders={"beat": {"b": 1}},
    has_lease=True,
    age=1,
)
BEAT = ProcessInfo("root/beat", "program", "undefined", 0, "", 0, 0, "killed", status="failed")
TOP = [
    ProcessInfo("a", "node", "running", 1, "", 0, 1),
    ProcessInfo("root", "supervisor", "running", 0, "", 0, 1),
]


def marked(rows, view):
    return with_standbys(rows, "root", view, lambda address: False)


def with_holder(**changes):
    return replace(VIEW, members={"a": STANDBY, "b": replace(HOLDER, **changes)})


CASES = {
    "healthy": (VIEW, True, "ok ok", []),
    "one failed renewal": (replace(VIEW, store_error="refused"), True, "ok ok", []),
    "stale": (replace(VIEW, age=6), False, "unknown unknown", ["lease"]),
    "no lease": (replace(VIEW, has_lease=False), False, "unknown unknown", ["lease"]),
    "frozen peer": (replace(VIEW, silent={"b": 6}), False, "ok unknown", []),
    "no report": (with_holder(is_known=False), False, "ok unknown", []),
    "missing": (replace(VIEW, peers=("b", "c")), False, "ok ok missing", []),
    "child down": (with_holder(problems=("root/web: failed",)), False, "ok down", []),
    "warning": (with_holder(warnings=("root/web: crash loop",)), True, "ok warning", []),
    "failed job": (with_holder(warnings=("root/x: its last run failed",)), False, "ok warning", []),
    "not held": (replace(VIEW, holders={}), False, "warning warning", ["singleton_down"]),
    "starting": (with_holder(singletons={"beat": "starting"}), False, "ok ok", []),
    "never ready": (
        with_holder(singletons={"beat": "unready"}, overdue=("beat",)),
        False,
        "warning warning",
        ["singleton_down"],
    ),
    "runs twice": (
        replace(VIEW, members=VIEW.members | {"c": NodeReport(is_known=True, ordinary=("beat",))}),
        True,
        "warning warning warning",
        ["singleton_mismatch"],
    ),
}


@pytest.mark.parametrize(("view", "is_ok", "verdicts", "kinds"), CASES.values(), ids=CASES)
def test_the_verdict_on_the_cluster_and_the_warnings_of_a_node(view, is_ok, verdicts, kinds):
    status = judge_cluster(view)
    assert status.ok == is_ok
    assert [node.verdict for node in status.nodes.values()] == verdicts.split()
    assert [warning.kind for warning in judge(Facts(100, TOP, cluster=view))] == kinds


def test_only_the_cluster_warns_of_differing_releases():
    view = with_holder(content="2")
    assert not judge_cluster(VIEW).warnings
    assert "1 on a; 2 on b" in judge_cluster(view).warnings[0]
    assert not judge(Facts(100, TOP, cluster=view))


@pytest.mark.long
def test_releases_are_compared_by_content(tmp_path):
    def content(name, package, source):
        folder = tmp_path / name
        (folder / package).mkdir(parents=True)
        (folder / "app.py").touch()
        (folder / package / "prices.py").write_text(source)
        return save(Project((str(folder),), ("app",)), str(tmp_path)).content

    first = content("a", "shop", "TEA = 1")
    assert content("b", "shop", "TEA = 1") == first
    assert content("c", "shop", "TEA = 2") != first
    assert content("d", "cafe", "TEA = 1") != first


def test_a_former_holder_is_a_healthy_standby():
    job = replace(BEAT, restart="never", autostart=False, next_start=5, start_method="fork")
    for row in marked([BEAT, job], VIEW):
        assert state_text(row, 0) == "standby (runs on b)"
        assert not (is_down(row) or has_failed_run(row) or row.next_start)
        assert pickle.loads(pickle.dumps(row)) == row
    assert pickle.loads(pickle.dumps(job)) == job
    assert json.loads(json.dumps(msgspec.structs.asdict(BEAT)))["holder"] == ""
    assert marked([BEAT], replace(VIEW, node="b")) == [BEAT]
    (cut_off,) = marked([BEAT], replace(VIEW, has_lease=False))
    assert state_text(cut_off, 0) == "standby"


@pytest.mark.parametrize(
    ("states", "expected"),
    [("running failed", ACTIVE), ("finished failed", "failed"), ("finished", IDLE), ("", ACTIVE)],
)
def test_a_subtree_is_judged_by_its_processes(states, expected):
    rows = [replace(BEAT, path=f"root/{state}", status=state) for state in states.split()]
    assert singleton_state("root", [*TOP, *rows]) == expected


def test_nobody_misses_a_singleton_that_is_started_by_hand():
    rows = marked([replace(BEAT, autostart=False, status="inactive")], VIEW)
    report = replace(STANDBY, singletons={"beat": singleton_state("root/beat", rows)})
    assert judge_cluster(replace(VIEW, members={"a": report, "b": report}, holders={})).ok


def test_no_command_waits_for_a_subtree_on_standby():
    assert not unstable(marked([replace(BEAT, type="supervisor")], VIEW), "", 100)


def test_a_report_stays_small():
    assert len("".join(first_lines(["x" * 1000] * 1000))) < 1100


def test_a_stop_says_what_happens_to_the_singleton():
    assert "keeps running on b" in stop_note(VIEW, "beat")
    assert "moves to another node" in stop_note(replace(VIEW, node="b"), "beat")
    assert "runs nowhere" in stop_note(replace(VIEW, node="b", members={"b": HOLDER}), "beat")
    assert not stop_note(VIEW, "beater")


def test_the_metrics_and_the_dashboard_of_a_standby():
    view = replace(VIEW, peers=("<c>",), moves={"beat": {"stopped": 2}})
    rows = marked([*TOP, BEAT], view)
    metrics = render_page("a", {}, rows, {}, ReportCounts(), cluster=view)
    assert 'otp_child_down{node="a",child="root/beat",type="program"} 0.0' in metrics
    assert 'otp_singleton_held{node="a",child="root/beat"} 0.0' in metrics
    assert 'otp_singleton_moves_total{node="a",child="root/beat",reason="stopped"} 2.0' in metrics
    page = render(NodeSnapshot(100, tuple(rows), cluster=view), None, 100)
    assert '<td class="holds">beat</td>' in page
    assert "node &lt;c&gt; is missing" in page
    assert "standby (runs on b)" in page
