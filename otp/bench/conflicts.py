"""Detects whether a benchmark's tree needs resources that a running node or server uses."""

from __future__ import annotations

import errno
import fcntl
import os
import socket
from collections.abc import Iterator
from contextlib import suppress

from otp.bench.plan import Plan, short
from otp.client.nodes.run_dir import is_running
from otp.core import text
from otp.core.tree import WireChild, WireSupervisor
from otp.durable.folder import LOCK_FILE
from otp.spec import socket_address
from otp.spec.replicas import with_number
from otp.supervisor import listeners


def conflicts(plan: Plan, run_dir: str | None) -> Iterator[str]:
    """Yields a sentence for each port, socket and folder of the tree that is in use."""
    if run_dir and is_running(run_dir):
        yield f"a node is running in the run_dir {run_dir}"
    for path, place in plan.places.items():
        spec = place.spec
        if place.idle:
            continue
        if isinstance(spec, WireChild):
            yield from (f"{short(path)}: {one}" for one in _taken_addresses(with_number(spec)))
        elif _is_locked(spec) and spec.durable is not None:
            yield f"{short(path)}: another node uses its folder {spec.durable.dir}"


def _taken_addresses(child: WireChild) -> Iterator[str]:
    ports: list[tuple[tuple[str, ...], int]] = []
    probe = child.health.ready if child.health else None
    with suppress(ValueError):  # the node reports an invalid address
        if probe is not None and probe.how in ("tcp", "http"):
            target = (text.parse_tcp if probe.how == "tcp" else text.parse_http)(probe.target)
            ports.append((target.addresses, target.port))
        where = socket_address.parse(child.socket) if child.socket else None
        if isinstance(where, tuple):
            ports.append((where[:1], where[1]))
        elif where is not None and _listens(where):
            yield f"another process is listening on {where}"
    for hosts, port in ports:
        if sockets := listeners.on_port(hosts, port):
            yield f"{listeners.owner(sockets)} is listening on port {port}"


def _listens(path: str) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as client:
        return client.connect_ex(path) in (0, errno.EAGAIN)


def _is_locked(spec: WireSupervisor) -> bool:
    if spec.durable is None:
        return False
    try:
        with open(os.path.join(spec.durable.dir, LOCK_FILE), "rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False
