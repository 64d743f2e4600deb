"""Ports for the nodes, servers and clusters that tests start."""

from __future__ import annotations

import functools
import itertools
import os
import socket
from collections.abc import Iterator

FIRST, LAST, STEP = 20_000, 30_000, 16
"""Below the ports that Linux gives to clients, so that nobody takes one between look and use."""
BLOCKS = range(10_100, FIRST, 100)
"""Each process of the tests has one of these blocks for its single ports.

Browsers refuse to connect to a list of "bad ports", of which 10080 is the highest.
"""

_claims: dict[int, socket.socket] = {}


def free_ports(count: int) -> list[int]:
    """Ports on 127.0.0.1 that nobody listens on, and that no other test process will take."""
    tried = itertools.islice(_own_block(), BLOCKS.step)
    ports = [*itertools.islice(filter(_is_free, tried), count)]
    assert len(ports) == count, f"no {count} free ports in the block of this process"
    return ports


@functools.cache
def _own_block() -> Iterator[int]:
    for first in BLOCKS:
        if _claim(first):
            return itertools.cycle(range(first, first + BLOCKS.step))
    raise AssertionError(f"more than {len(BLOCKS)} test processes need ports")


def ports_in_a_row(count: int) -> int:
    """The first of `count` ports on 127.0.0.1 that were free a moment ago.

    No other test process will take them, even while their server is starting or has been killed.
    """
    places = list(range(FIRST, LAST, STEP))
    begin = os.getpid() % len(places)
    for first in [*places[begin:], *places[:begin]]:
        ports = range(first, first + count)
        if all(map(_claim, ports[::STEP])) and all(map(_is_free, ports)):
            return first
    raise AssertionError(f"no {count} free ports in a row between {FIRST} and {LAST}")


def _claim(first: int) -> bool:
    """Reserves the block from this port until the process exits, unless another has it."""
    if first not in _claims:
        claim = socket.socket(socket.AF_UNIX)
        try:
            claim.bind(f"\0ballot-test-ports-{first}")
        except OSError:
            claim.close()
            return False
        _claims[first] = claim
    return True


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
