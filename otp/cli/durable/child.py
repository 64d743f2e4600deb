"""What all actions of `otp durable` share: the chosen child, warnings and tables."""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Any

from otp.cli.command import (
    ask,
    complain,
    connection_to,
    is_terminal,
    run_dir,
)
from otp.client.calls.keys import CountShards
from otp.client.client import Client
from otp.client.control import durable, view
from otp.client.control.selection import Selection, find
from otp.client.nodes.run_dir import socket_in
from otp.core.errors import OtpError
from otp.core.requests import NodeInfo, ProcessInfo
from otp.core.text import shell_word
from otp.core.tree import FRONT
from otp.durable.missing.messages import no_data
from otp.telemetry.durable_health import GetHealth, Health

SHARD_SECONDS = 30.0
"""Default of --timeout: the time for one reply of a shard."""
POLL_SECONDS = 0.1
_OPTIONAL = ("ERROR", "LAST ERROR", "KEY", "METHOD", "DUE", "FAILED", "NAME", "ARGUMENTS")
_OPTIONAL_OF_SHARDS = ("OVERDUE", "KEYS", "NODES")
"""The columns that a narrow terminal may shorten or drop, the most important one first."""


def is_durable(arguments: argparse.Namespace, target: Selection) -> bool:
    """Returns whether a child of the chosen node is durable."""
    with connection_to(run_dir(arguments)) as control:
        return durable.is_durable(control, target)


def warn(text: str) -> None:
    complain(0, f"otp durable: warning: {text}")


def client_of(arguments: argparse.Namespace) -> Client:
    return Client(socket_in(arguments.run_dir, "mailroom.sock"))


class Child:
    """A running durable child. `path` names it in messages, and defaults to its address."""

    def __init__(self, client: Client, address: str, seconds: float, *, path: str = "") -> None:
        self.client = client
        self.address = address
        self.seconds = seconds
        self.path = path or address

    def ask(self, request: Any) -> Any:
        """Returns the reply of the front. Raises OtpError."""
        return self.client.call(f"{self.address}/{FRONT}", request, timeout=self.seconds)

    def shards(self) -> range:
        return range(self.ask(CountShards()))

    def await_health(
        self,
        is_final: Callable[[Health], bool],
        *,
        timeout: float | Callable[[Health], float],
        poll_seconds: float = POLL_SECONDS,
    ) -> Health:
        """Polls the health until it is final or the time is up, and returns the last reply.

        The timeout counts from the first request, and may depend on the latest reply.
        """
        began = time.monotonic()
        while True:
            health: Health = self.ask(GetHealth())
            seconds = timeout(health) if callable(timeout) else timeout
            if is_final(health) or time.monotonic() - began >= seconds:
                return health
            time.sleep(poll_seconds)


@contextmanager
def chosen_child(arguments: argparse.Namespace, *, needs_data: bool = True) -> Iterator[Child]:
    """Yields the child. No action may pass off an empty folder as the data that is missing."""
    target = target_of(arguments, ask(arguments, NodeInfo()))
    with closing(client_of(arguments)) as client:
        seconds = arguments.timeout or SHARD_SECONDS
        child = Child(client, target.address, seconds, path=target.row.path)
        if needs_data:
            _check_data(child)
        yield child


def _check_data(child: Child) -> None:
    try:
        health = child.ask(GetHealth())
    except OtpError:  # the action itself will report this
        return
    if health.data != "present":
        raise OtpError(no_data(child.address, health.hold or health.data))


def target_of(arguments: argparse.Namespace, rows: Sequence[ProcessInfo]) -> Selection:
    target = find(rows, arguments.path)
    if not is_durable(arguments, target):
        raise OtpError(f"{arguments.path} is not a durable child; `otp durable` lists them")
    if not any(row.path == f"{target.row.path}/{FRONT}" and row.state == "running" for row in rows):
        raise OtpError(
            f"{arguments.path} is not running; see `otp ps {shell_word(arguments.path)}`"
        )
    return target


def table(headings: Sequence[str], rows: Sequence[Sequence[str]], left: int) -> list[str]:
    """The first `left` columns are aligned to the left, the others to the right."""
    cells = [[view.one_line(cell, None) for cell in row] for row in (headings, *rows)]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    lines = [
        "  ".join(
            f"{cell:{'<' if n < left else '>'}{widths[n]}}" for n, cell in enumerate(row)
        ).rstrip()
        for row in cells
    ]
    if is_terminal(sys.stdout):
        from otp.cli import tables

        if rows and tables.is_too_wide(lines):
            optional = (*_OPTIONAL, *_OPTIONAL_OF_SHARDS)
            layout = tables.Layout(optional, minor=("RECEIVER", "BYTES"), right=headings[left:])
            return tables.narrow(cells, layout, "durable")
    return lines
