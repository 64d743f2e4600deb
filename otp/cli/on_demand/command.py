"""Finds the socket and the child of `otp on-demand`, and runs its relay."""

from __future__ import annotations

import argparse
import os
import resource
import signal
import socket

from otp.cli.command import OK, Command, UsageError, ask, complain, run_dir
from otp.cli.on_demand.arguments import TYPES, find_server, refuse_loop
from otp.cli.on_demand.relay import Relay
from otp.cli.on_demand.server import Server, is_updating
from otp.core.loop.reactor import Descriptor, Reactor
from otp.core.requests import GetDeclared, ListUpdates, NodeInfo
from otp.core.tree import walk
from otp.spec.paths import Entry
from otp.spec.relays import add_arguments

SOCKET_FD = 3
SPARE_FILES = 32
"""Descriptors for the relay itself. Each connection needs two more."""


def _children(arguments: argparse.Namespace) -> dict[Entry, bool]:
    """Returns the `autostart` of each child of the node."""
    may_change = is_updating(ask(arguments, ListUpdates()))
    tree = ask(arguments, GetDeclared()).tree
    autostart = {
        Entry(f"{tree.id}/{address}", address, (spec.name,)): spec.autostart
        for address, spec, _ in walk(tree)
    }

    # Only the rows have children that a request has added.
    for row in ask(arguments, NodeInfo()):
        root, _, address = row.path.partition("/")
        if root == tree.id and address:
            is_known = row.type != "supervisor"  # the row of a running one always has `autostart`
            autostart.setdefault(Entry(row.path, address, (row.name,)), is_known and row.autostart)

    if may_change:  # a deploy that sets `autostart: false` declares its tree only at its end
        return dict.fromkeys(autostart, False)
    return autostart


def _make_room(connections: int) -> int:
    """Raises the limit of open files, and returns for how many connections it suffices."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    files = min(2 * connections + SPARE_FILES, hard)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, files), hard))

    possible = max(1, (files - SPARE_FILES) // 2)
    if possible < connections:
        complain(OK, f"{hard} open files allow only {possible} connections; raise `rlimits.nofile`")
    return possible


def _on_demand(arguments: argparse.Namespace) -> None:
    if os.environ.get("LISTEN_PID") != str(os.getpid()):
        raise UsageError("run this as the `command` of a child with `socket`; in a shell, use exec")
    listener = socket.socket(fileno=SOCKET_FD)
    own = listener.getsockname()
    refuse_loop(own if isinstance(own, str) else own[:2], arguments.to)

    arguments.name = arguments.run_dir = None  # the node that has started this program
    child = find_server(arguments.path, _children(arguments))
    reactor = Reactor()
    relay = Relay(
        reactor,
        listener,
        Server(run_dir(arguments), child.path),
        arguments.to,
        idle=arguments.idle,
        timeout=arguments.timeout,
        connections_max=_make_room(arguments.max_connections),
    )

    # A signal handler could run in the middle of a callback, so it leaves the work to the reactor.
    signals, wakeup = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.set_wakeup_fd(wakeup)
    signal.signal(signal.SIGTERM, lambda number, frame: None)

    def on_signal() -> None:
        os.read(signals, 1)
        relay.drain()

    reactor.read(Descriptor(signals), on_signal)
    reactor.run()


ON_DEMAND = Command(
    arguments=(lambda parser: add_arguments(parser, TYPES),),
    run=_on_demand,
    json="has no effect",
    examples="""\
examples:
  otp on-demand llm --to 127.0.0.1:8081 --idle 10m   as the command of a child with a socket
  otp on-demand wiki --to run/wiki.sock              for a server on a Unix socket""",
)
