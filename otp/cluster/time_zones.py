"""Finds the singleton jobs whose times depend on which node holds them. Pure but for the zone."""

from __future__ import annotations

from collections.abc import Iterator

from otp.cluster.local import ordinary_jobs
from otp.core.requests import Condition
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.core.views.cluster import ClusterView, NodeReport
from otp.spec.schedule import is_shifted


def local_time_jobs(tree: WireSupervisor) -> dict[str, str]:
    """Returns the schedules of the singleton jobs without `timezone`, by address."""
    ordinary = {*ordinary_jobs(tree)}
    return {
        address: spec.schedule
        for address, spec, _ in walk(tree)
        if isinstance(spec, WireChild) and spec.schedule and not spec.timezone
        if address not in ordinary
    }


def zone_notes(tree: WireSupervisor, view: ClusterView) -> Iterator[Condition]:
    """Yields a note for each job that other members would run at other moments than this node."""
    own = view.members.get(view.node, NodeReport()).utc_offsets
    for address, schedule in local_time_jobs(tree).items():
        others = [
            node
            for node, report in sorted(view.members.items())
            if any(
                ours != theirs and is_shifted(schedule, ours - theirs)
                for ours, theirs in zip(own, report.utc_offsets, strict=False)  # empty if unknown
            )
        ]
        if others:
            text = (
                f"the time zone differs on {', '.join(others)}, so a move may repeat or skip a run"
            )
            yield Condition("time_zone", f"{text}; set its `timezone`", f"{tree.id}/{address}")
