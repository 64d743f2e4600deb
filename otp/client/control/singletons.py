"""Fits a new tree to the `cluster` of a running node, which only a restart can change."""

from __future__ import annotations

from otp.client.fixed_options import cluster_of
from otp.core.errors import Problem, SpecError
from otp.core.requests import Declared
from otp.core.tree import WireSupervisor, walk
from otp.spec import encode
from otp.spec.replicas import expanded
from otp.spec.tree import Supervisor


def encode_for(declared: Declared, tree: Supervisor) -> WireSupervisor:
    """Encodes and expands a tree. Raises SpecError if a new singleton would run on every node."""
    cluster = cluster_of(declared)
    new = expanded(encode.tree(tree, cluster))
    needs_cluster = declared.peers or (tree.node is not None and tree.node.cluster is not None)
    if needs_cluster and cluster is None:
        text = (
            "the node was started without `cluster`, so it would run its own copy of this "
            "singleton; restart the node with `cluster`"
        )
        if added := sorted(_singletons(new) - _singletons(declared.tree)):
            raise SpecError([Problem(text, path=path) for path in added])
    return new


def _singletons(tree: WireSupervisor) -> set[str]:
    return {path for path, spec, _ in walk(tree, f"{tree.id}/") if spec.singleton}
