"""Finds the durable children of a node, and asks them for their health."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from otp.client.client import Client
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.selection import Selection, find
from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import socket_in
from otp.core.errors import NoProcess, OtpError, SupervisorError
from otp.core.protocol.paths import is_within
from otp.core.requests import GetChildSpec, GetDeclared, NodeInfo, ProcessInfo
from otp.core.status.states import lacks_tree
from otp.core.tree import FRONT, RECORDS, WireSupervisor, walk
from otp.telemetry.durable_health import GetHealth, Health

FIRST_SHARD = "0"
THREADS_MAX = 16
"""So many children are asked for their health at the same time."""


def is_durable(control: ControlConnection, target: Selection) -> bool:
    """Returns whether a child is durable."""
    return getattr(_group_spec(control, target), "durable", None) is not None


def has_keys(control: ControlConnection, target: Selection) -> bool:
    """Returns whether a child is called by key: it has `durable` or `per_key`."""
    spec = _group_spec(control, target)
    return any(getattr(spec, field, None) for field in ("durable", "per_key"))


def _group_spec(control: ControlConnection, target: Selection) -> object:
    if target.row.type != "supervisor" or target.supervisor is None:
        return None
    try:
        return control.ask(
            GetChildSpec(target.id), to=target.supervisor, timeout=ANSWER_SECONDS_MAX
        )
    except NoProcess, SupervisorError:  # it has stopped meanwhile
        return None


def running(
    control: ControlConnection, rows: Sequence[ProcessInfo], among: Sequence[ProcessInfo]
) -> list[Selection]:
    """Returns the durable children whose front runs. `rows` are all processes of the node."""
    paths = {row.path for row in rows}
    fronts = {row.path for row in rows if row.state == "running"}
    likely = (r for r in among if f"{r.path}/{RECORDS}" in paths and f"{r.path}/{FRONT}" in fronts)
    return [one for one in (find(rows, row.path) for row in likely) if is_durable(control, one)]


def all_children(control: ControlConnection) -> tuple[dict[str, WireSupervisor], list[str]]:
    """Returns the running durable children by address, and the stopped children that have some."""
    rows: list[ProcessInfo] = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    if lacks_tree(rows):
        raise OtpError("the tree of this node is not running; see `otp status`")
    paths = {row.path for row in rows}
    children: dict[str, WireSupervisor] = {}
    stopped: list[str] = []
    for row in (row for row in rows if row.type == "supervisor"):
        target = find(rows, row.path)
        if not isinstance(spec := _group_spec(control, target), WireSupervisor):
            # Its supervisor has exited since the rows were read. A backup must not leave it out.
            # The lookup also fails for the root and for dynamic children, which cannot be durable.
            if target.supervisor and not row.dynamic and _had_data(control, target, paths):
                stopped.append(row.path)
            continue
        if row.state != "running":
            if spec.durable or any(above.durable for _, _, above in walk(spec)):
                stopped.append(row.path)
        elif spec.durable:
            children[target.address] = spec
    return children, stopped


def _had_data(control: ControlConnection, target: Selection, paths: set[str]) -> bool:
    """Returns whether a group that can no longer be looked up is, or contains, a durable child."""
    # A child that a request has added is not declared, and one that was down had no rows below it.
    if all(f"{target.row.path}/{id}" in paths for id in (RECORDS, FIRST_SHARD, FRONT)):
        return True
    return any(is_within(address, target.address) for address in declared_children(control))


def declared_children(control: ControlConnection) -> list[str]:
    """Returns the addresses of the durable children in the declared tree.

    `all_children` misses those in a temporary group that has exited, since that leaves no row.
    """
    tree = control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX).tree
    return [
        address
        for address, spec, _ in walk(tree)
        if isinstance(spec, WireSupervisor) and spec.durable
    ]


def ask_health(control: ControlConnection, targets: list[Selection]) -> list[Health | OtpError]:
    """Asks the fronts of these children at the same time."""
    if not targets:
        return []

    def health_of(target: Selection) -> Health | OtpError:
        try:
            return client.call(f"{target.address}/{FRONT}", GetHealth(), timeout=ANSWER_SECONDS_MAX)
        except OtpError as error:
            return error

    with (
        Client(socket_in(control.run_dir, "mailroom.sock")) as client,
        ThreadPoolExecutor(THREADS_MAX) as threads,
    ):
        return list(threads.map(health_of, targets))
