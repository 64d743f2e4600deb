"""Walks a tree, and checks the kinds of fields that several of its parts have.

A problem has a place: the keys and indexes that lead to it from the root. A tree from Python shows
it as a path, a tree from YAML as line and column.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple, TypeAlias

import msgspec

from otp.core.text import did_you_mean, format_value
from otp.core.tree import Backoff
from otp.spec.etcd import EtcdOptions
from otp.spec.rules import ID, LEVELS_MAX, TEXT, is_list, is_mapping, rules_of
from otp.spec.tree import (
    ChildLogs,
    ClusterOptions,
    DurableOptions,
    Liveness,
    LogOptions,
    MetricsSpec,
    NodeOptions,
    PerKeyOptions,
    PoolOptions,
    Ready,
    Spec,
    Supervisor,
    TlsFiles,
    TopologySpec,
    UpdateOptions,
)

Where: TypeAlias = tuple[str | int, ...]
LocatedProblem: TypeAlias = tuple[Where, str]

_EXAMPLES: dict[type[msgspec.Struct], str] = {
    Ready: "{tcp: '127.0.0.1:6390'}",
    Liveness: "{http: 'http://127.0.0.1:8000/health'}",
    PoolOptions: "{size: 4}",
    PerKeyOptions: "{idle: 5m, max: 100}",
    DurableOptions: "{dir: data}",
    EtcdOptions: "{endpoints: ['http://127.0.0.1:2379']}",
    ClusterOptions: "{etcd: {endpoints: ['http://127.0.0.1:2379']}}",
    Backoff: "{initial: 1s, max: 1m}",
    NodeOptions: "{name: a, listen: '127.0.0.1:7000'}",
    TlsFiles: "{cert: node.pem, key: node.key, ca: ca.pem}",
    MetricsSpec: "{listen: '127.0.0.1:9464'}",
    ChildLogs: "{file: /var/log/web.log, max_bytes: 10M}",
    UpdateOptions: "{stable_for: 5s, pause: 1s}",
    LogOptions: "{dir: /var/log/shop, max_bytes: 10M}",
    TopologySpec: "{start: 'module:Class', args: {}}",
}
"""An example of each struct in YAML."""


class Place(NamedTuple):
    """A spec in its tree; `path` is the address of its process ("pool/w1", "" for the root)."""

    where: Where
    path: str
    spec: Any
    parent: Supervisor | None


def walk(spec: Any, where: Where, path: str, parent: Supervisor | None = None) -> Iterator[Place]:
    """Yields a spec and all below it, each parent before its children. The tree may be invalid."""
    yield Place(where, path, spec, parent)
    if isinstance(spec, Supervisor) and is_list(spec.children) and len(where) < 2 * LEVELS_MAX:
        for index, child in enumerate(spec.children):
            name = child.id if isinstance(child, Spec) and ID(child.id) is None else "?"
            below = f"{path}/{name}" if path else name
            yield from walk(child, (*where, "children", index), below, spec)


def field_problems(spec: Any, where: Where) -> Iterator[LocatedProblem]:
    """Checks each field of a struct against its rule."""
    kind: Any = type(spec)
    for field, rule in rules_of(kind).items():
        if message := rule(getattr(spec, field)):
            yield (*where, field), message


def struct_problems(
    value: Any, kind: type[Any], where: Where, name: str = ""
) -> Iterator[LocatedProblem]:
    """Checks the fields of a struct, or reports why the value is not such a struct."""
    name = name or f"`{where[-1]}`"
    if isinstance(value, kind):
        yield from field_problems(value, where)
    elif isinstance(value, Mapping):
        unknown = [key for key in value if key not in kind.__struct_fields__]
        for key in unknown:
            known = kind.__struct_fields__
            hint = did_you_mean(str(key), known) or f"; use {', '.join(known)}"
            yield (*where, key), f"{format_value(key)} is not a key of {name}{hint}"
        if not unknown:
            yield where, f"a mapping is not a valid {name}: use otp.{kind.__name__}(...)"
    else:
        yield (
            where,
            f"{format_value(value)} is not a valid {name}: use a mapping such as {_EXAMPLES[kind]}",
        )


def item_problems(
    items: Any, where: Where, rule: Callable[[Any], str | None] = TEXT
) -> Iterator[LocatedProblem]:
    """Checks each value of a list or a mapping against one rule."""
    keyed = items.items() if isinstance(items, Mapping) else enumerate(items)
    for key, value in keyed:
        if message := rule(value):
            yield (*where, key), message


def command_problems(command: Any, where: Where) -> Iterator[LocatedProblem]:
    """Checks `command` or `exec`: a list of text that begins with a program."""
    if is_list(command):
        yield from item_problems(command, where)
        if not command or not command[0]:
            yield where, "the program is missing: put it first, followed by its arguments"


def env_problems(spec: Spec, where: Where) -> Iterator[LocatedProblem]:
    """Checks the names and values of `env`."""
    if spec.env is not None and is_mapping(spec.env):
        yield from item_problems(spec.env, (*where, "env"))
        for key in spec.env:
            if not key or "=" in key:
                text = f"{format_value(key)} is not a valid name of an environment variable"
                yield (*where, "env", key), text


def backoff_problems(backoff: Any, where: Where) -> Iterator[LocatedProblem]:
    """Checks `backoff`, if it is set."""
    if backoff is None:
        return
    problems = list(struct_problems(backoff, Backoff, where))
    yield from problems
    if not problems and backoff.initial > backoff.max:
        yield (*where, "max"), "`max` is less than `initial`, which is the shortest delay"
