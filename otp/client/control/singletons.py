"""Checks changes of a tree against the `cluster` of a running node, and explains their effect."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from otp.client.control.previous_release import as_known
from otp.client.control.production import marked_like
from otp.client.starting.fixed_options import cluster_of
from otp.core.errors import Problem, SpecError
from otp.core.requests import Declared, ProcessInfo
from otp.core.status.states import state_name
from otp.core.tree import WireSupervisor
from otp.spec import encode
from otp.spec.diff import notes_on_removed_singletons, singleton_paths
from otp.spec.paths import with_parents
from otp.spec.replicas import expanded
from otp.spec.tree import Supervisor


def encode_for(declared: Declared, tree: Supervisor) -> WireSupervisor:
    """Encodes and expands a tree. Raises SpecError if a new singleton would run on every node."""
    cluster = cluster_of(declared)
    new = marked_like(declared, expanded(encode.tree(tree, cluster)))
    new = as_known(declared, new, True)
    needs_cluster = declared.peers or (tree.node is not None and tree.node.cluster is not None)
    if needs_cluster and cluster is None:
        text = (
            "the node was started without `cluster`, so it would run its own copy of this "
            "singleton; restart the node with `cluster`"
        )
        if added := sorted(singleton_paths(new) - singleton_paths(declared.tree)):
            raise SpecError([Problem(text, path=path) for path in added])
    return new


def standby_paths(rows: Sequence[ProcessInfo]) -> set[str]:
    return {row.path for row in rows if state_name(row) == "standby"}


def untested_notes(rows: Sequence[ProcessInfo], changed: Iterable[str]) -> list[str]:
    """Returns a note if some of these changed children are on standby, or below a standby."""
    untested = standby_paths(rows) & {above for path in changed for above in with_parents(path)}
    if not untested:
        return []
    return [
        f"not tested, since this node is a standby: {', '.join(sorted(untested))}; each gets its "
        "changes if it moves here, and `otp status --cluster` shows where it runs"
    ]


def removal_notes(declared: Declared, new: WireSupervisor) -> list[str]:
    """Returns a note if the new tree lacks singletons, since the other nodes still run them."""
    if cluster_of(declared) is None:
        return []
    return notes_on_removed_singletons(expanded(declared.tree), new)


def scale_notes(declared: Declared, rows: Sequence[ProcessInfo], path: str) -> list[str]:
    """Returns a note if the scaled child is a singleton, whose size does not move with it."""
    singleton = singleton_paths(declared.tree).intersection(with_parents(path))
    if not singleton or cluster_of(declared) is None:
        return []
    state = "is on standby here" if singleton & standby_paths(rows) else "is a singleton"
    return [f"{path} {state}, and has this size only while it runs here; scale it on every node"]
