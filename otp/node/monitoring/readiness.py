"""Decides whether a node is ready: the answer of `/ready` on the metrics port. Pure.

A node is ready when it can serve and its own copies have caught up. Load balancers and rollouts act
on the answer, so a fault that all nodes see at once must not count: it would remove them all. That
rules out missing peers, an outage of the record store, singletons and jobs.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from otp.core.requests import Metric, ProcessInfo
from otp.core.status.states import is_down, state_name, state_of
from otp.core.text import one_line, shell_word
from otp.core.tree import WireChild, WireSupervisor
from otp.core.views.cluster import ClusterView
from otp.spec.replicas import is_replica_group
from otp.telemetry.durable_health import DATA_REMEDY, READY_METRIC


def why_not_ready(
    tree: WireSupervisor,
    rows: Sequence[ProcessInfo],
    metrics: Sequence[Metric],
    cluster: ClusterView | None,
    *,
    has_started: bool,
) -> list[str]:
    """Returns one line for each reason. `has_started`: the root has started all its children."""
    # The tree comes last, so it wins if its id is also that of the node's own supervisor.
    by_path = {row.path: row for row in rows if row.type not in ("node", "zygote")}
    root = by_path.get(tree.id)
    if root is None:
        return ["the tree is not running"]
    if state_name(root) == "stopping":
        return ["the node is stopping"]
    reasons = [] if has_started else ["the tree is still starting"]
    reasons += [_down(row) for row in rows if row.type == "mailroom" and is_down(row)]
    for child in tree.children:
        reasons += _problems(child, f"{tree.id}/{child.id}", by_path, metrics)
    # Without this, a rollout with wrong rights or a wrong address would replace every good node.
    if cluster is not None and cluster.age is None:
        cause = cluster.store_error or "no answer from the record store"
        reasons.append(f"the node has not joined its cluster yet: {cause}")
    return [one_line(reason, None) for reason in reasons]


def _problems(
    spec: WireChild | WireSupervisor,
    path: str,
    rows: Mapping[str, ProcessInfo],
    metrics: Sequence[Metric],
) -> Iterator[str]:
    """Follows the declared tree, so keys and children that requests have added do not count."""
    row = rows.get(path)
    if row is None or spec.singleton or not spec.autostart:
        return
    if is_down(row):
        yield _down(row)
    elif state_name(row) != "running":  # it has finished, or a request has stopped it
        return
    elif spec.replicas if isinstance(spec, WireChild) else is_replica_group(spec):
        members = [one for one in rows.values() if one.path.rpartition("/")[0] == path]
        if not any(state_name(one) == "running" for one in members):
            yield from map(_down, filter(is_down, members))
    elif isinstance(spec, WireSupervisor) and spec.strategy != "simple_one_for_one":
        found = [
            problem
            for child in spec.children
            for problem in _problems(child, f"{path}/{child.id}", rows, metrics)
        ]
        if spec.durable is not None and not found:
            yield from _durable_problems(path, metrics)
        yield from found


def _durable_problems(path: str, metrics: Sequence[Metric]) -> Iterator[str]:
    """The child's front judges its copies, and tells the node through a metric."""
    address = path.partition("/")[2]

    def values(name: str) -> list[float]:
        return [m.value for m in metrics if m.name == name and m.labels.get("group") == address]

    if any(values(READY_METRIC)):
        return
    if any(values("durable_missing_data")):
        yield f"{path}: its data is missing; {DATA_REMEDY.format(shell_word(address))}"
    elif not all(values("durable_shard_writer")):
        yield f"{path}: a shard has no writer yet; see `otp durable {shell_word(address)}`"
    elif any(values("durable_shard_class_misfit")):
        yield f"{path}: its class may not fit its data; see `otp durable {shell_word(address)}`"
    elif any(values("durable_records_problem")):
        yield f"{path}: its record store cannot be used; see `otp durable {shell_word(address)}`"
    else:
        yield (
            f"{path}: its copies on this node have not caught up; see "
            f"`otp durable {shell_word(address)}`"
        )


def _down(row: ProcessInfo) -> str:
    """The exit reason stays out: it may have user data, and the port has no authentication."""
    return f"{row.path}: {state_of(row).text}"
