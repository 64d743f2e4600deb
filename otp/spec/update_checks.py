"""Checks `socket` and `update`, which let a new process start beside the old one."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from otp.core.text import format_value
from otp.spec import rules, singletons, socket_address
from otp.spec.child_checks import start_facts
from otp.spec.field_checks import LocatedProblem, Place, Where, struct_problems
from otp.spec.replicas import MARK
from otp.spec.rules import is_text
from otp.spec.tree import ChildSpec, Ready, Supervisor, UpdateOptions, probes

_OWN_READY = "use `notify` or `log`, which come from the process itself"


def socket_problems(places: list[Place]) -> Iterator[LocatedProblem]:
    """Checks each `socket`, and that no two children need the same address."""
    taken: dict[str | int, dict[str, str]] = {}  # by path or port: the child for each host
    for where, path, spec, _ in places:
        if not isinstance(spec, ChildSpec) or spec.socket is None or not is_text(spec.socket):
            continue
        if spec.start is not None:
            text = "only a program can have a `socket`: start the server with `command`"
            yield (*where, "socket"), text
            continue
        if probe := _network_probe(spec):
            text = f"with `socket`, `{probe}` succeeds even if the new process is broken"
            yield (*where, "ready", probe), f"{text}: {_OWN_READY}"
        if MARK in spec.socket and spec.replicas is None:
            yield (
                (*where, "socket"),
                f"{MARK} only works in a child with `replicas`: add `replicas`, or "
                "remove the placeholder",
            )
            continue
        count = 1 if MARK not in spec.socket or rules.REPLICAS(spec.replicas) else spec.replicas
        for index in range(count or 1):
            address = spec.socket.replace(MARK, str(index))
            try:
                parsed = socket_address.parse(address)
            except ValueError as error:
                yield (*where, "socket"), f"{format_value(address)} {error}"
                break
            host, key = ("", parsed) if isinstance(parsed, str) else parsed
            hosts = taken.setdefault(key, {})
            if others := [child for other, child in hosts.items() if hosts_overlap(host, other)]:
                text = f"{format_value(others[0])} already listens on {format_value(address)}"
                yield (*where, "socket"), f"{text}: choose another, or use `replicas` to share it"
                break
            hosts[host] = path


def hosts_overlap(address: str, other: str) -> bool:
    """Whether two hosts cannot have the same port: "::" is all addresses, "0.0.0.0" all of IPv4."""
    both = (address, other)
    return address == other or "::" in both or ("0.0.0.0" in both and ":" not in address + other)


def update_problems(places: list[Place], imports: bool) -> Iterator[LocatedProblem]:
    """Checks each `update`, and the `order` that a child has from a supervisor above it."""
    orders: dict[Where, tuple[Any, str]] = {}  # the order at each place, and who has set it
    in_singleton: set[Where] = set()
    for where, _, spec, parent in places:
        if not isinstance(spec, ChildSpec | Supervisor):
            continue
        if spec.update is not None:
            yield from struct_problems(spec.update, UpdateOptions, (*where, "update"))
        own = spec.update.order if isinstance(spec.update, UpdateOptions) else None
        order, source = orders[where] = (own, spec.id) if own else orders.get(where[:-2], ("", ""))
        if singletons.is_singleton(spec) or where[:-2] in in_singleton:
            in_singleton.add(where)  # they never start first, and have a check of their own
        elif isinstance(spec, ChildSpec) and (text := _stops_successor(spec, order, source)):
            yield (*where, "stop_command"), text

        if order != "start_first" or isinstance(spec, Supervisor):
            continue
        if spec.start is not None and own and (text := _why_stop_first(spec, parent, imports)):
            yield (*where, "update", "order"), f"{text}: use stop_first"
        elif spec.start is None and spec.socket is None and (probe := _network_probe(spec)):
            whose = "" if own else f" of {format_value(source)}"
            text = f"with `order: start_first`{whose}, the old process would answer `{probe}`"
            advice = f"{_OWN_READY}, or give this child `update: {{order: stop_first}}`"
            yield (*where, "ready", probe), f"{text}: {advice}"


def _stops_successor(spec: ChildSpec, order: Any, source: str) -> str:
    """Returns the problem if a `stop_command` would run beside the child's next process, or ""."""
    if not spec.stop_command or spec.command is None:
        return ""

    if order == "start_first":
        cause = f"`order: start_first` of {format_value(source)}"
    elif not order and spec.socket is not None:
        cause = "`order: start_first`, the default with `socket`"
    else:
        return ""
    advice = "give this child `update: {order: stop_first}`, or use `stop_signal`"
    return f"with {cause}, `stop_command` could stop the new process: {advice}"


def _why_stop_first(spec: ChildSpec, parent: Supervisor | None, imports: bool) -> str:
    """Returns why two processes of a Python worker cannot run together, or ""."""
    start = start_facts(spec, imports)
    if spec.per_key or spec.durable or (start and start.is_durable):
        return "a key must never be served by two processes"
    if parent is not None and parent.strategy == "simple_one_for_one":
        return "a dynamic child cannot have two processes"
    if start and start.hands_over:
        return f"{start.name} has `on_hand_over`, so its state is ready only once it has stopped"
    if probe := _network_probe(spec):
        return f"the old process would answer `{probe}`"
    return ""


def _network_probe(spec: ChildSpec) -> str:
    """Returns "tcp" or "http" if `ready` is such a probe, which any process could answer."""
    given = probes(spec.ready) if isinstance(spec.ready, Ready) else []
    return next((name for name in given if name in ("tcp", "http")), "")
