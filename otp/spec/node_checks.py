"""Checks `node`, the options for the whole node."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from otp.core.imports import importer
from otp.core.system import extras
from otp.core.text import format_value
from otp.spec import rules
from otp.spec.child_checks import start_problems
from otp.spec.durable_checks import etcd_problems
from otp.spec.facts import ModuleFacts
from otp.spec.field_checks import LocatedProblem, command_problems, item_problems, struct_problems
from otp.spec.rules import (
    ENCRYPT,
    HOST_PORT,
    TEXT,
    is_list,
    is_loopback,
    is_mapping,
    is_text,
    peer_problem,
)
from otp.spec.tree import (
    AlertOptions,
    ClusterOptions,
    LogOptions,
    MetricsSpec,
    NodeOptions,
    TlsFiles,
    TopologySpec,
)

DASHBOARD_PACKAGES = ("jinja2", "litestar", "uvicorn")


def node_problems(options: Any, imports: bool) -> Iterator[LocatedProblem]:
    """Checks the options of a node, and that the packages which they need are installed."""
    yield from struct_problems(options, NodeOptions, ("node",))
    if not isinstance(options, NodeOptions):
        return
    listen = options.listen
    encrypted = options.tls is not None or options.insecure is True
    if options.tls is not None:
        yield from struct_problems(options.tls, TlsFiles, ("node", "tls"))
        if options.insecure is True:
            yield (
                ("node", "insecure"),
                "a node cannot have both `tls` and `insecure: true`: remove one",
            )
    elif not encrypted and listen and not HOST_PORT(listen) and not is_loopback(listen):
        text = f"{format_value(listen)} accepts unencrypted connections from other machines"
        yield ("node", "listen"), f"{text}: {ENCRYPT}"
    for peer, address in options.peers.items() if is_mapping(options.peers) else ():
        if message := peer_problem(peer, address, encrypted=encrypted):
            yield ("node", "peers", peer), message
    if options.cluster is not None:
        yield from _cluster(options.cluster, options.peers)
        yield from _published_address(options)
    if options.alerts is not None:
        yield from _alerts(options.alerts)
    if is_list(options.preload):
        module = rules.Rule(lambda v: TEXT(v) or (ModuleFacts.of(v).problem if imports else None))
        yield from item_problems(options.preload, ("node", "preload"), module)
    if options.logs is not None:
        yield from struct_problems(options.logs, LogOptions, ("node", "logs"))
    if is_mapping(options.topologies):
        for group, topology in options.topologies.items():
            where = ("node", "topologies", group)
            yield from struct_problems(topology, TopologySpec, where, "topology")
            if not isinstance(topology, TopologySpec):
                continue
            if topology.start is None:
                yield where, "a topology needs `start:`, the 'module:Class' that places the keys"
            # The node adds arguments of its own, so none counts as missing.
            yield from start_problems(topology, where, partial=True, imports=imports)
    if (metrics := options.metrics) is not None:
        yield from struct_problems(metrics, MetricsSpec, ("node", "metrics"))
        if isinstance(metrics, MetricsSpec) and metrics.listen is None and metrics.textfile is None:
            yield ("node", "metrics"), "`metrics` needs `listen` (host:port) or `textfile` (a path)"
    if options.web is None or HOST_PORT(options.web):
        return
    if not is_loopback(options.web):
        text = f"{format_value(options.web)} can be reached from other machines, without encryption"
        yield ("node", "web"), f"{text}: use 127.0.0.1, and an SSH tunnel for remote access"
    if importer.imports_children:  # the node needs the packages, and a release does not
        return
    if missing := [name for name in DASHBOARD_PACKAGES if importer.missing_module(name)]:
        text = f"the dashboard needs packages that are missing ({', '.join(missing)})"
        yield ("node", "web"), f"{text}: {extras.install_command('web')}"


def _alerts(alerts: Any) -> Iterator[LocatedProblem]:
    where = ("node", "alerts")
    if not isinstance(alerts, AlertOptions | Mapping):  # not quoted, since it may be the URL
        yield where, "`alerts` must be a mapping, such as {ping: URL}"
        return
    yield from struct_problems(alerts, AlertOptions, where)
    if not isinstance(alerts, AlertOptions):
        return
    if alerts.command:
        yield from command_problems(alerts.command, (*where, "command"))
    if alerts.ping and alerts.ping_file:
        yield where, "`alerts` cannot have both `ping` and `ping_file`: remove one"
    elif not (alerts.ping or alerts.ping_file or alerts.command):
        yield where, "`alerts` needs `ping`, `ping_file` or `command`"


def _published_address(options: NodeOptions) -> Iterator[LocatedProblem]:
    """With `discover`, the other nodes dial the own entry in `peers`, or else `listen`."""
    cluster = options.cluster
    if not isinstance(cluster, ClusterOptions) or cluster.discover is not True:
        return
    if not options.listen or not is_mapping(options.peers):
        return
    own = options.peers.get(options.name) if is_text(options.name) else None
    where = ("node", "peers", options.name) if own else ("node", "listen")
    address = own or options.listen
    if HOST_PORT(address):
        return
    if rules.is_wildcard(address):
        text = (
            f"`discover` tells the other nodes to connect to {format_value(address)}, which they "
            "cannot: use this machine's IP address and a fixed port"
        )
        yield where, text if own else f"{text}, or add them to `peers` under this node's own name"
    elif cluster.records_file is not None and not own and not is_loopback(address):
        text = (
            "with `records_file`, `discover` finds no node on another machine, so each machine "
            "would run each singleton: use `etcd`, or listen at 127.0.0.1"
        )
        yield where, text


def _cluster(cluster: Any, peers: Any) -> Iterator[LocatedProblem]:
    where = ("node", "cluster")
    yield from struct_problems(cluster, ClusterOptions, where)
    if not isinstance(cluster, ClusterOptions):
        return
    yield from etcd_problems(cluster.etcd, (*where, "etcd"))
    # The node needs the package, and a release does not.
    needs_extra = cluster.etcd is not None and not importer.imports_children
    if needs_extra and importer.missing_module("etcd3gw"):
        text = "the extra `etcd` is not installed"
        yield (*where, "etcd"), f"{text}: {extras.install_command('etcd')}"
    stores = (cluster.etcd, cluster.kubernetes, cluster.records_file)
    if sum(store is not None for store in stores) != 1:
        text = "exactly one record store: `etcd`, `kubernetes`, or `records_file` on one machine"
        yield where, f"`cluster` needs {text}"
    elif cluster.records_file is not None and is_mapping(peers):
        remote = [at for at in peers.values() if not HOST_PORT(at) and not is_loopback(at)]
        if remote:
            text = (
                f"the peer at {format_value(remote[0])} may be on another machine, where it would "
                "have its own file and run each singleton too: use `etcd`, `kubernetes`, or peers "
                "at 127.0.0.1"
            )
            yield (*where, "records_file"), text
