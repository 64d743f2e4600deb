"""Finds the mistakes in a tree's `otp on-demand` commands, for `otp check`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from otp.cli.command import UsageError
from otp.cli.on_demand.arguments import TYPES, find_server, refuse_loop
from otp.core.errors import Problem
from otp.core.protocol.paths import is_within
from otp.core.tree import SOCKET_MARK, names_descriptor
from otp.spec import socket_address
from otp.spec.paths import Entry
from otp.spec.relays import parse_relay
from otp.spec.replicas import MARK
from otp.spec.tree import ChildSpec, Supervisor, paths


def relay_problems(tree: Supervisor) -> Iterator[Problem]:
    """Yields a problem for each relay of a valid tree that could not work."""
    autostart = {
        Entry(f"{tree.id}/{address}", address, (spec.name or "",)): spec.autostart
        for address, spec in paths(tree)
        if address
    }
    for address, spec in paths(tree):
        if not isinstance(spec, ChildSpec):
            continue
        try:
            _check_child(address, spec, autostart)
        except (UsageError, ValueError) as error:
            file, line, column = getattr(spec.command, "place", (None, None, None))
            field = f"{tree.id}/{address}.command"
            yield Problem(f"otp on-demand: {error}", file, line, column, field)


def _check_child(address: str, spec: ChildSpec, autostart: Mapping[Entry, bool]) -> None:
    arguments = parse_relay([str(word).replace(MARK, "0") for word in spec.command or ()], TYPES)
    if arguments is None:
        return

    server = find_server(arguments.path, autostart)
    if is_within(address, server.short):
        raise UsageError(f"the relay would stop itself: move it out of {server.short}")

    if not spec.socket:
        raise UsageError("the child has no `socket`: add one with the address that clients use")
    if names_descriptor(spec.command or ()):
        raise UsageError(f"remove {SOCKET_MARK}: the relay finds its socket by itself")
    refuse_loop(socket_address.parse(spec.socket.replace(MARK, "0")), arguments.to)
