"""Asks a node about its cluster."""

from __future__ import annotations

import time
from contextlib import closing

from otp.client.client import Channel
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import socket_in
from otp.core.errors import OtpError
from otp.core.protocol.paths import is_below, is_within
from otp.core.requests import GetCluster
from otp.core.text import one_line, shell_word
from otp.core.views.cluster import IDLE, ClusterView
from otp.telemetry.cluster_health import is_settling, lease_problem, not_running, unreachable_text

SETTLE_SECONDS_MAX = 3.0
"""How long a check waits for a node to join, or for a singleton to start."""
PROGRESS_SECONDS_MAX = 10.0
"""The limit of the whole wait. `SETTLE_SECONDS_MAX` begins again with each step of a join."""
POLL_SECONDS = 0.05
CAUSE_SECONDS_MAX = 1.0
"""How long each request for the cause of a timeout may take, since the node may be frozen."""


def cluster_of(control: ControlConnection, *, wait: bool = False) -> ClusterView | None:
    """Returns a node's view of its cluster, or None if it has none. Raises OtpError.

    With `wait`, the cluster gets a moment to settle, since scripts check right after a restart.
    """
    end = time.monotonic() + PROGRESS_SECONDS_MAX
    deadline = end
    progress = None
    while True:
        view: ClusterView | None = control.ask(GetCluster(), timeout=ANSWER_SECONDS_MAX)
        if view is None or not (wait and is_settling(view)):
            return view

        if _progress(view) != progress:
            progress = _progress(view)
            deadline = min(time.monotonic() + SETTLE_SECONDS_MAX, end)
        if time.monotonic() > deadline:
            return view
        time.sleep(POLL_SECONDS)


def _progress(view: ClusterView) -> object:
    """Returns the parts of a view that change with each step of a join or a move."""
    known = {node for node, report in view.members.items() if report.is_known}
    return view.is_joining, known, view.holders


def require_cluster(control: ControlConnection) -> ClusterView:
    """Like `cluster_of`, but raises OtpError for a node without a cluster."""
    view = cluster_of(control, wait=True)
    if view is None:
        raise OtpError(
            "this node is not part of a cluster; set `cluster` under `node:` and restart it, "
            "or use plain `otp status`"
        )
    return view


def timeout_cause(run_dir: str, address: str) -> str:
    """Returns why the singleton at an address cannot reply, or "" if no cause is known."""
    deadline = time.monotonic() + CAUSE_SECONDS_MAX
    try:
        with closing(Channel.to_mailroom(socket_in(run_dir, "mailroom.sock"), deadline)) as channel:
            path = channel.singletons.path_of(address) if channel.singletons else ""
        if not path:
            return ""
        with closing(ControlConnection.of(run_dir)) as control:
            view: ClusterView | None = control.ask(GetCluster(), timeout=CAUSE_SECONDS_MAX)
    except OtpError:
        return ""
    if view is None:
        return ""
    if problem := lease_problem(view):
        return one_line(f"{path} is a singleton, and {problem}", None)
    problems = [text for _, text in not_running(view, [path], allow_starts=False)]
    problems += [
        unreachable_text(node) for node in view.holders_of(path) if node in view.unconnected
    ]
    return one_line(f"{path}: {problems[0]}", None) if problems else ""


def stop_note(view: ClusterView, address: str) -> str:
    """Says what stopping a child means for the singletons at, above or below it, if any."""
    for above in view.singletons:
        if is_below(address, above) and above not in view.keyed:
            return f"it starts again if the singleton {above} moves to another node"
    affected = [path for path in view.singletons if is_within(path, address)]
    if not affected:
        return ""
    effects = []
    for path in affected:
        holders = view.holders_of(path)
        others = (report for name, report in view.members.items() if name != view.node)
        if not view.is_current:
            effect = "may run on another node"
        elif holders and view.node not in holders:
            effect = f"keeps running on {', '.join(holders)}, and will not move here"
        elif any(
            report.singletons.get(path, "stopped") not in ("stopped", IDLE) for report in others
        ):
            effect = "moves to another node"
        else:
            effect = "runs nowhere now, and moves to the next node that can take it"
        effects.append(f"the singleton {path} {effect}")
    advice = (
        f"to stop it everywhere, run `otp stop --keep {shell_word(address)}` on every node, "
        "standbys first"
    )
    return "; ".join((*effects, advice))
