"""Finds the problems of a cluster in one node's view of it. Pure.

Both a node's own warnings and `otp status --cluster` are made from these.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from otp.core.requests import Condition
from otp.core.status.clocks import clock_notes
from otp.core.status.states import STATES
from otp.core.text import shell_word
from otp.core.views.cluster import ACTIVE, IDLE, STALE_SHARE, ClusterView, NodeReport

_STATE_TEXTS: dict[str, str] = {name: state.text for name, state in STATES.items()}


def lease_problem(view: ClusterView) -> str:
    """Returns why a node cannot rely on its view, or an empty text."""
    if view.is_current:
        return ""
    if view.has_lease:
        effect = "this node cannot renew its lease, so its singletons will stop"
    else:
        effect = "this node has no lease, so it runs no singletons"
    cause = view.store_error or "no answer from the record store of `cluster`; check the store"
    if view.is_joining:
        cause = "it is still joining its cluster; try again in a few seconds"
    return f"{effect}: {cause}"


def dead_etcd_text(urls: str) -> str:
    """Says that some etcd members are dead, while the others still work."""
    text = f"etcd does not answer at {urls}, so another failure may stop failover"
    return f"{text}; start that member, or replace it if its disk is lost"


def unreachable_text(node: str) -> str:
    """Says that there is no connection to a member that holds singletons or keys."""
    text = f"cannot reach node {node}, so calls to its singletons and keys fail"
    return f"{text}; check `peers`, its `listen` and the firewall, and see `otp events`"


def own_conditions(view: ClusterView, now: float) -> Iterator[Condition]:
    """Yields the problems that only this node can judge. `now` is the time of day."""
    if not view.is_current:
        return
    for node, seconds in sorted(view.unconnected.items()):
        # The singletons of a silent member are about to move.
        if seconds >= STALE_SHARE * view.lease and not view.is_silent(node):
            yield Condition("unreachable_member", unreachable_text(node), since=now - seconds)
    if view.dead_etcd:
        yield Condition("etcd_member", dead_etcd_text(", ".join(sorted(view.dead_etcd))))
    for node, report in view.members.items():
        # An earlier minute may be from an old report, so only the slower node can tell.
        minutes = report.minute - now // 60
        if minutes > 1:
            yield from clock_notes({node: 60 * minutes})


def not_running(
    view: ClusterView, addresses: Iterable[str], *, allow_starts: bool
) -> Iterator[tuple[str, str]]:
    """Yields those of these singletons that run nowhere, each with an explanation.

    With `allow_starts`, a holder has one lease to start or replace its singleton. Otherwise a
    deploy on one node would fail `otp status --strict` on the next.
    """
    for address in addresses:
        holders = {name: view.members.get(name, NodeReport()) for name in view.holders_of(address)}
        if not holders:
            if cause := _why_unheld(view, address):
                yield address, f"runs nowhere: {cause}"
        elif _states(holders.values(), address).isdisjoint((ACTIVE, IDLE)):
            name = min(holders)
            state = holders[name].singletons.get(address, "standby")
            if state == "standby":  # the report is older than the move
                state = "starting"
            if not allow_starts or state == "failed" or address in holders[name].overdue:
                cause = (
                    f'its state on {name}, which holds it, is "{_STATE_TEXTS.get(state, state)}"'
                )
                yield address, f"runs nowhere: {cause}; see `otp logs {shell_word(address)}` there"


def is_settling(view: ClusterView) -> bool:
    """Whether a node is still joining, or a singleton may be about to start."""
    if not view.is_current:
        return view.is_joining
    if not all(report.is_known for report in view.members.values()):
        return True
    return any(
        _states(view.members.values(), address) != {"stopped"}
        for address, _ in not_running(view, view.singletons, allow_starts=False)
    )


def _states(reports: Iterable[NodeReport], address: str) -> set[str]:
    return {report.singletons[address] for report in reports if address in report.singletons}


def _why_unheld(view: ClusterView, address: str) -> str:
    states = _states(view.members.values(), address)
    if states - {"stopped"} == {IDLE}:  # it has `autostart: false`, so nobody expects it to run
        return ""
    if states == {"stopped"}:
        return f"it is stopped on every node; use `otp start {shell_word(address)}`"
    return f"no node holds it; see `otp logs {shell_word(address)}` on each node"


def disagreements(view: ClusterView) -> Iterator[tuple[str, str]]:
    """Yields each child that is a singleton on some nodes and an ordinary child on others.

    A node without that child is no problem: it is just not a candidate.
    """
    members = sorted(view.members.items())
    for address in sorted({address for _, report in members for address in report.ordinary}):
        single = ", ".join(name for name, report in members if address in report.singletons)
        ordinary = ", ".join(name for name, report in members if address in report.ordinary)
        if single:
            text = f"is a singleton on {single} but not on {ordinary}, so it can run more than once"
            yield address, f"{text}; give it the same `singleton` on all nodes"
