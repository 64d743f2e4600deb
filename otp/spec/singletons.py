"""Checks where a tree may have `singleton`, and with which other fields.

Except for the rule about `peers`, these also apply without `cluster`, so that a tree that runs on
a laptop is valid on several nodes. The tree may have invalid values, which `checks` reports.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from otp.core.text import format_value
from otp.spec.rules import IDS, is_mapping
from otp.spec.tree import ChildSpec, NodeOptions, Spec, Supervisor

FieldProblem = tuple[str, str]
"""The name of a field, and what is wrong with it."""


def is_singleton(spec: Any) -> bool:
    return getattr(spec, "singleton", None) is True


def problems(
    spec: Spec, path: str, above: Sequence[Supervisor], node: NodeOptions
) -> Iterator[FieldProblem]:
    """Yields the problems of one spec. `above` are its supervisors, starting with the root."""
    if not above:
        if is_singleton(spec):
            yield "singleton", "the root runs on every node: set `singleton` on its children"
        return
    outer = next(filter(is_singleton, above[1:]), None)
    if outer is not None and is_singleton(spec):
        text = f"it already moves with the singleton {format_value(outer.id)}"
        yield "singleton", f"{text}: remove `singleton` here"
    elif is_singleton(spec):
        yield from _placement(spec, path, above, node)
        yield from _lifetime(spec)
    if outer is not None or is_singleton(spec):
        yield from _processes(spec, above)
    if isinstance(spec, ChildSpec) and spec.depends_on and not IDS(spec.depends_on):
        for sibling in filter(is_singleton, above[-1].children):
            if sibling.id in spec.depends_on:
                text = f"{format_value(sibling.id)} is a singleton, so it may run on another node"
                yield "depends_on", f"{text}: put both under one supervisor with `singleton`"


def _placement(
    spec: Spec, path: str, above: Sequence[Supervisor], node: NodeOptions
) -> Iterator[FieldProblem]:
    if any(supervisor.strategy == "simple_one_for_one" for supervisor in above):
        text = "a template cannot have `singleton`, since other nodes do not know its children"
        yield "singleton", f"{text}: use `per_key`, or set it on the template's supervisor"
    has_peers = is_mapping(node.peers) and any(peer != node.name for peer in node.peers)
    if has_peers and node.cluster is None:
        text = "the node has `peers` but no `cluster`, so each node would run this singleton"
        remedy = "add `cluster: {etcd: {endpoints: [URL]}}` to `node`"
        yield "singleton", f"{text}: {remedy}, or `cluster: {{kubernetes: NAME}}` in a pod"
    has_keys = isinstance(spec, ChildSpec) and spec.per_key is not None
    if has_keys and is_mapping(node.topologies) and path in node.topologies:
        text = f"both `singleton` and the topology {format_value(path)} would place these keys"
        yield "singleton", f"{text}: remove the topology"


def _lifetime(spec: Spec) -> Iterator[FieldProblem]:
    """Checks the fields that tie a singleton's start or exit to the rest of its node."""
    if spec.significant is True:
        text = "a singleton exits on only one node, so its supervisor would continue on the others"
        yield "significant", f"{text}: set `singleton` on the supervisor instead"
    if isinstance(spec, ChildSpec) and (spec.schedule is not None or spec.per_key is not None):
        return
    if isinstance(spec, ChildSpec) and getattr(spec.ready, "exit", None) is True:
        text = "later children never wait for a singleton, so `ready: exit` would have no effect"
        yield "ready", f"{text}: put them and this job under one supervisor with `singleton`"
    elif spec.restart in ("temporary", "never"):
        text = f"a singleton starts again after each move, despite `restart: {spec.restart}`"
        yield "restart", f"{text}: use permanent or transient, or a `schedule` for a job"


def _processes(spec: Spec, above: Sequence[Supervisor]) -> Iterator[FieldProblem]:
    """Checks a singleton, or any spec below one."""
    if spec.essential is True:
        text = "a singleton that fails would move on and stop one node after another"
        yield "essential", f"{text}: remove `essential`"
    overlap = "would run two processes of a singleton at once"
    if _order(spec) == "start_first":
        yield "update", f"`order: start_first` {overlap}: use stop_first"
    if isinstance(spec, Supervisor):
        return
    nearest_first: list[Spec] = [spec, *reversed(above)]
    source = next(filter(_order, nearest_first), spec)
    is_inherited = source is not spec and not is_singleton(source) and spec.command is not None
    if is_inherited and spec.schedule is None and _order(source) == "start_first":
        text = f"`order: start_first` of {format_value(source.id)} {overlap}"
        yield "command", f"{text}: give this child `update: {{order: stop_first}}`"
    if spec.durable is not None:
        text = "the data of a durable child would not move with a singleton"
        yield "durable", f"{text}: use `copies: 3` instead of `singleton`"
    if spec.daemon is True:
        text = "a daemon leaves its process group, so it could outlive the lease of a singleton"
        yield "daemon", f"{text}: run the program in the foreground"


def _order(spec: Spec) -> object:
    return getattr(spec.update, "order", None)
