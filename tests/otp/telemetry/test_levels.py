"""Which findings are warnings, and which are only notes."""

import pytest
from msgspec.structs import replace

from otp.cluster.board import Board, Member
from otp.cluster.reach import Reach
from otp.cluster.status import judge_cluster
from otp.core.protocol.frames import LinesDropped
from otp.core.requests import Certificates, Condition, Conditions, Metric, ProcessInfo
from otp.core.tree import PerKeyConfig, WireChild, WireSupervisor
from otp.core.views.cluster import ClusterView, NodeReport
from otp.node.logger import DROPPED_SECONDS, DroppedLines
from otp.telemetry.cluster_health import own_conditions
from otp.telemetry.health import KINDS, LEVELS, Facts, assess

ROOT = ProcessInfo("root", "supervisor", "running", 0, "", 0, 1)
VIEW = ClusterView("a", 10, members={"a": NodeReport(is_known=True)}, has_lease=True, age=1)


def weights(facts):
    return [name for name, found in assess(facts)._asdict().items() for _ in found]


@pytest.mark.parametrize(
    ("kind", "without_alerts", "with_alerts"),
    [
        ("unreachable_member", "warnings", "warnings"),
        ("invalid_tree", "doubts", "warnings"),
        ("etcd_member", "doubts", "warnings"),
        ("dropped_logs", "warnings", "warnings"),
        ("bad_disk", "warnings", "warnings"),
        ("internal_error", "warnings", "warnings"),
        ("certificate", "doubts", "warnings"),
        ("changed_tree", "notes", "notes"),
        ("changed_option", "notes", "notes"),
        ("large_record", "notes", "notes"),
        ("clock", "notes", "notes"),
        ("time_zone", "notes", "notes"),
        ("loopback_listen", "notes", "notes"),
    ],
)
def test_alerts_turn_a_doubt_into_a_warning(kind, without_alerts, with_alerts):
    tls = Certificates(missing=("a.key",) if kind == "certificate" else ())
    for has_alerts, weight in ((False, without_alerts), (True, with_alerts)):
        conditions = Conditions((Condition(kind, "text"),), has_alerts)
        facts = Facts(0, [ROOT], certificates=tls, conditions=conditions)
        assert weights(facts) == [weight]
        assert getattr(assess(facts), weight)[0].kind == kind


def test_each_level_has_a_rule():
    assert LEVELS.keys() <= KINDS.keys()


def test_a_dead_etcd_member_is_named_once():
    conditions = Conditions((*own_conditions(replace(VIEW, dead_etcd=("http://x",)), 0),))
    away = Metric("durable_etcd_member_away", 1, labels={"group": "d", "member": "http://x"})
    facts = Facts(0, [ROOT, replace(ROOT, path="root/d")], conditions=conditions)
    assert weights(facts) == ["doubts"]
    assert weights(replace(facts, metrics=[away])) == ["warnings"]


@pytest.mark.parametrize(("field", "is_all_well"), [("doubts", False), ("notes", True)])
def test_the_cluster_status_has_the_notes_of_each_node(field, is_all_well):
    report = NodeReport(is_known=True, **{field: ("root: text",)})
    found = judge_cluster(replace(VIEW, members={"a": report}))
    assert (found.ok, found.warnings, found.notes) == (True, [], ["node a: root: text"])
    assert found.is_all_well == is_all_well


@pytest.mark.parametrize(
    ("spec", "counts"),
    [
        (WireChild("x"), True),
        (WireChild("x", kind="program"), False),
        (WireChild("x", kind="function"), False),
        (WireSupervisor("x", (WireChild("p", kind="program"), WireChild("a"))), True),
        (WireSupervisor("x", (), per_key=PerKeyConfig(idle=1, max=1)), True),
    ],
)
def test_only_a_member_with_something_to_call_needs_a_connection(spec, counts):
    board = Board(members={"1": Member(node="b", lease=10, holds={"x": 1})})
    reach = Reach("a", peers=["b"])
    for now in (1, 4):
        reach.observe(board, {"x": spec}, connected=(), now=now)
    assert reach.unconnected((), 7) == ({"b": 6} if counts else {})
    assert not reach.unconnected(["b"], 7)


@pytest.mark.parametrize(
    ("seconds", "silent", "warns"), [(4, 0, False), (5, 0, True), (6, 6, False)]
)
def test_a_living_member_is_unreachable_after_half_a_lease(seconds, silent, warns):
    view = replace(VIEW, unconnected={"b": seconds}, silent={"b": silent})
    assert bool([*own_conditions(view, 0)]) == warns


def test_dropped_lines_of_a_child_that_has_fallen_silent_are_forgotten():
    dropped = DroppedLines()
    dropped.add(LinesDropped("/logs", "No space left on device"), 0)
    assert dropped.conditions(DROPPED_SECONDS - 1)
    assert not dropped.conditions(DROPPED_SECONDS)
