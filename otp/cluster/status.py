"""Judges a whole cluster for `otp status --cluster`, Python and the dashboard. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec

from otp.core.phrases import LAST_RUN
from otp.core.protocol.key_slots import SLOTS
from otp.core.status.states import Style
from otp.core.text import one_line
from otp.core.views.cluster import ClusterView, NodeReport, Verdict
from otp.telemetry.cluster_health import disagreements, lease_problem, not_running

VERDICT_STYLES: Final[dict[Verdict, Style]] = {
    "ok": "good",
    "warning": "busy",
    "down": "bad",
    "unknown": "bad",
    "missing": "bad",
}
ABOUT_NODE = "node "
"""Begins a problem or warning of one node, before its name. The dashboard filters by it."""


class ClusterNode(msgspec.Struct, frozen=True):
    """One node in a `ClusterStatus`.

    `verdict` is the result of its own `otp status`: "ok", "warning" or "down". It is "missing" if
    the node has no lease, and "unknown" if there is no recent report from it.

    `release` is a hash of its sources and packages, which is the same in any folder.
    `release_name` is what `otp ps` shows on that node. Both are empty if it has no release.

    `holds` has the paths of its singletons. For those with `per_key`, `key_shares` has its share of
    all possible keys, from 0 to 1.
    """

    verdict: Verdict
    release: str = ""
    release_name: str = ""
    holds: list[str] = []
    key_shares: dict[str, float] = {}


class ClusterStatus(msgspec.Struct, frozen=True):
    """The health of all nodes, as `otp status --cluster` shows it.

    `ok` means that there are no `problems`: a missing node, a child that is down or runs nowhere,
    a failed job, or an unreachable record store. There can still be `warnings`, such as differing
    releases.

    `nodes` is by name. `singletons` maps the path of each singleton, without the root, to the nodes
    that hold it.

    `notes` and `has_doubts` are as in `Status`.
    """

    ok: bool
    nodes: dict[str, ClusterNode]
    singletons: dict[str, list[str]]
    problems: list[str]
    warnings: list[str]
    notes: list[str] = []
    has_doubts: bool = False

    @property
    def is_all_well(self) -> bool:
        """Whether `otp status --cluster` says "all is well"."""
        return not (self.problems or self.warnings or self.has_doubts)


def judge_cluster(view: ClusterView) -> ClusterStatus:
    """Returns the status of a cluster. Its problems and warnings are safe for a terminal."""
    names = sorted({view.node, *view.peers, *view.members})
    declared = (address for report in view.members.values() for address in report.singletons)
    singletons = {path: view.holders_of(path) for path in sorted({*view.singletons, *declared})}
    if problem := lease_problem(view):  # anything may have happened since the last renewal
        return ClusterStatus(
            ok=False,
            nodes={name: ClusterNode("unknown") for name in names},
            singletons={path: [] for path in singletons},
            problems=[one_line(problem, None)],
            warnings=[],
        )
    nodes = {name: _node(view, name) for name in names}
    problems = []
    doubts = []
    notes = []
    warnings = [f"{path}: {text}" for path, text in disagreements(view)]
    for name, node in nodes.items():
        if node.verdict == "missing":
            advice = "check that it is running, has the same `cluster`, and can reach the store"
            if singletons:
                advice += " (without `cluster`, it runs its own copy of each child)"
            problems.append(f"{ABOUT_NODE}{name} is missing; {advice}")
        elif node.verdict == "unknown":
            problems.append(f"{ABOUT_NODE}{name} has not reported recently; see `otp status` there")
        else:
            member = view.members[name]
            problems += _about(name, member.problems)
            problems += _about(name, filter(_is_failed_job, member.warnings))
            warnings += _about(name, member.warnings)
            doubts += _about(name, member.doubts)
            notes += _about(name, member.notes)
    for path, text in not_running(view, singletons, allow_starts=False):
        problems.append(f"{path}: {text}")
    if difference := _release_difference(nodes):
        warnings.append(difference)
    return ClusterStatus(
        ok=not problems,
        nodes=nodes,
        singletons=singletons,
        problems=[one_line(line, None) for line in problems],
        warnings=[one_line(line, None) for line in warnings],
        notes=[one_line(line, None) for line in (*doubts, *notes)],
        has_doubts=bool(doubts),
    )


def _node(view: ClusterView, name: str) -> ClusterNode:
    report = view.members.get(name)
    if report is None:
        return ClusterNode("missing")
    holds = [path for path in sorted(view.holders) if name in view.holders_of(path)]
    return ClusterNode(
        verdict=_verdict(view, name, report),
        release=report.content,
        release_name=report.release,
        holds=holds,
        key_shares={path: view.holders[path][name] / SLOTS for path in holds if path in view.keyed},
    )


def _verdict(view: ClusterView, name: str, report: NodeReport) -> Verdict:
    if not report.is_known or view.is_silent(name):
        return "unknown"
    if report.problems:
        return "down"
    shared = [*disagreements(view), *not_running(view, report.singletons, allow_starts=True)]
    return "warning" if report.warnings or shared else "ok"


def _is_failed_job(warning: str) -> bool:
    return warning.partition(": ")[2].startswith(LAST_RUN)


def _about(node: str, lines: Iterable[str]) -> list[str]:
    return [f"{ABOUT_NODE}{node}: {line}" for line in lines]


def _release_difference(nodes: dict[str, ClusterNode]) -> str:
    by_release: dict[str, list[str]] = {}
    for name, node in nodes.items():
        if node.release:
            by_release.setdefault(node.release, []).append(name)
    if len(by_release) < 2:
        return ""
    groups = "; ".join(f"{release} on {', '.join(names)}" for release, names in by_release.items())
    return f"the nodes run different releases ({groups}); deploy the same code and packages on all"


def cells(name: str, node: ClusterNode) -> tuple[str, ...]:
    """Returns a node's row in a table: its name, verdict, release and singletons."""
    release = node.release
    if folder := node.release_name.rpartition("@")[0]:
        release += f" ({folder})"
    holds = [
        f"{path} ({node.key_shares[path]:.0%} of keys)" if path in node.key_shares else path
        for path in node.holds
    ]
    return tuple(one_line(cell, None) for cell in (name, node.verdict, release, ", ".join(holds)))
