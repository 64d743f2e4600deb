"""Checks durable children and their record stores."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from typing import Any

from otp.core.text import format_value
from otp.spec import rules
from otp.spec.etcd import EtcdOptions
from otp.spec.facts import StartFacts
from otp.spec.field_checks import LocatedProblem, Place, Where, struct_problems
from otp.spec.rules import is_text
from otp.spec.tree import ChildSpec, ClusterOptions, DurableOptions, NodeOptions, lacks_store

_NOT_DURABLE = {
    "args": "its fields start with their default values",
    "replicas": "`shards` divides its keys among processes",
    "pool": "`shards` divides its keys among processes",
    "name": "its keys are found by its path",
    "schedule": "it runs all the time",
    "significant": "it runs all the time",
    "ready": "it is ready as soon as it has read its logs",
    "liveness": "`call_timeout` and `heartbeat` already handle a shard that hangs",
}
"""The fields that a durable child cannot have, and why."""
_ONE_STORE = "exactly one record store: `etcd`, or `records_file` on one machine"
LEASE_BYTES_MAX = 256 * 1024
RECORD_BYTES_MIN = 170
"""The size of a shard's record without the names of its nodes."""


def durable_problems(
    spec: ChildSpec, where: Where, is_template: bool, start: StartFacts | None
) -> Iterator[LocatedProblem]:
    """Checks that `durable` fits the class and the other fields of a child."""
    place = (*where, "durable")
    if spec.durable is None:
        if start and start.is_durable:
            text = f"{start.name} is an otp.Durable, which needs a folder"
            yield (*where, "start"), f"{text}: add `durable: {{dir: data}}`"
        return
    yield from struct_problems(spec.durable, DurableOptions, place)
    if isinstance(spec.durable, DurableOptions):
        yield from _durable_options(spec.durable, place)
    if start and start.is_durable:
        yield from (((*where, "start"), problem) for problem in start.durable_problems)
    elif start is not None or spec.command is not None:
        yield (
            place,
            "`durable` requires a subclass of otp.Durable: inherit from it, or remove this field",
        )
    if is_template:
        yield (
            place,
            "a template cannot be durable: a single durable child can hold any number of keys",
        )
    if spec.restart != "permanent":
        yield (*where, "restart"), "a durable child is always restarted: remove `restart`"
    for field, why in _NOT_DURABLE.items():
        if getattr(spec, field):
            yield (*where, field), f"a durable child cannot have `{field}`: {why}"


def _durable_options(options: DurableOptions, where: Where) -> Iterator[LocatedProblem]:
    if options.dir is None:
        yield where, "`durable` needs `dir`, a folder used only for this child's data"
    stores = [name for name in ("etcd", "records_file") if getattr(options, name) is not None]
    if options.copies == 1 and stores:
        yield (
            (*where, stores[0]),
            "a single copy does not need a record store: remove it, or add `copies: 3`",
        )
    elif options.copies in (3, 5) and len(stores) > 1:
        yield (*where, "copies"), f"multiple copies need {_ONE_STORE}"
    yield from etcd_problems(options.etcd, (*where, "etcd"))


def etcd_problems(options: Any, where: Where) -> Iterator[LocatedProblem]:
    """Checks the `etcd` of a durable child or a cluster, if it is set."""
    if options is not None:
        yield from (wrong := list(struct_problems(options, EtcdOptions, where)))
        if not wrong:
            yield from ((where, problem) for problem in options.problems())


def storage_problems(places: list[Place], node: NodeOptions) -> Iterator[LocatedProblem]:
    """Checks that each durable child has a record store, and its files and keys for itself."""
    topologies = node.topologies
    owner: dict[str, str] = {}
    if isinstance(node.cluster, ClusterOptions) and is_text(node.cluster.records_file):
        owner[os.path.abspath(str(node.cluster.records_file))] = "node.cluster"
    for where, path, spec, _ in places:
        if not isinstance(options := getattr(spec, "durable", None), DurableOptions):
            continue
        if lacks_store(options) and getattr(node.cluster, "kubernetes", None) is not None:
            if problem := _lease_problem(options, node.name):
                yield (*where, "durable", "shards"), problem
        elif lacks_store(options) and getattr(node.cluster, "etcd", None) is None:
            shared = "; only the `etcd` of `cluster` can be shared, or its `kubernetes`"
            hint = "" if node.cluster is None else shared
            yield (*where, "durable", "copies"), f"multiple copies need {_ONE_STORE}{hint}"
        for field, noun in (("dir", "folder"), ("records_file", "file")):
            if not is_text(file := getattr(options, field)):
                continue
            if (other := owner.setdefault(os.path.abspath(file), path)) != path:
                yield (
                    (*where, "durable", field),
                    f"{format_value(other)} already uses this {noun}: choose another",
                )
        if isinstance(topologies, Mapping) and path in topologies:
            topology = format_value(path)
            text = f"the topology {topology} would receive the calls meant for this child's keys"
            yield (*where, "id"), f"{text}: rename one of them"


def _lease_problem(options: DurableOptions, name: Any) -> str | None:
    """Says why the records cannot fit into a Lease, if all nodes have names as long as this one."""
    if (
        not is_text(name)
        or not isinstance(options.shards, int)
        or options.shards > rules.SHARDS_MAX
    ):
        return None
    names = 2 * options.copies + 2  # the writer, its process, the members and their incarnations
    size = options.shards * (RECORD_BYTES_MIN + names * len(name.encode(errors="replace")))
    if size <= LEASE_BYTES_MAX:
        return None
    return (
        f"the records of {options.shards} shards need at least {size} bytes, but a Lease holds "
        f"{LEASE_BYTES_MAX}: use fewer shards, or shorter names for the nodes"
    )
