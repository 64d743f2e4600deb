"""Detects unreachable nodes for `network_timeout`, without mistaking a slow process for one.

The kernel of another machine acknowledges what it receives, also while its node is stopped or gets
no CPU time. So a machine from which no packet arrives is cut off, or has no power, and the limit
for that can be much shorter than the one for heartbeats.

TCP repeats a lost packet only a few times in a second. So a quiet node gets a new heartbeat at each
check, on both connections, and any one packet of its machine is enough.

Behind a proxy or a forwarded port, the acknowledgements are those of the proxy. Then only the
heartbeats show that a node is lost.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Sequence
from typing import Literal, NamedTuple

from otp.mailroom.network.handshake import is_loopback

CHECKS = 10
"""How often the mailroom checks its connections within `network_timeout`."""
QUIET_CHECKS = 3
"""After so many checks without a packet, a node gets heartbeats."""
PROBES_MIN = 6
"""Checks with a heartbeat before a node is lost: the mailroom may have been delayed itself."""
ROUND_TRIPS = 2
"""So many round trips are added to the timeout, for nodes that are far away."""
KERNEL_TICK_SECONDS = 0.02
"""The times that the kernel tells are at least so exact."""

_TCP_INFO = struct.Struct("=24x I 24x I I 8x I")
"""Of `struct tcp_info`: `unacked`, `last_data_recv` and `last_ack_recv` in ms, `rtt` in us."""


class Traffic(NamedTuple):
    """The kernel's stats for one connection."""

    silent_seconds: float  # since the last packet
    round_trip_seconds: float
    unacknowledged: int  # packets that were sent


def traffic_of(sock: socket.socket) -> Traffic:
    """Asks the kernel about a TCP connection. If it does not tell, the connection is not silent."""
    try:
        info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        unacknowledged, data_ms, ack_ms, round_trip_us = _TCP_INFO.unpack(info)
    except OSError, struct.error:
        return Traffic(0.0, 0.0, 0)
    return Traffic(min(data_ms, ack_ms) / 1e3, round_trip_us / 1e6, unacknowledged)


def can_be_cut(sock: socket.socket) -> bool:
    """Returns whether a connection may lead to another machine."""
    try:
        return not is_loopback(sock.getpeername()[0])
    except OSError:  # it is closed already
        return False


class SilenceDetector:
    """Decides whether the machine of one node is unreachable. Call `check` periodically."""

    def __init__(self, timeout: float) -> None:
        self._timeout = timeout
        self._probes = 0
        self._probed_at = 0.0  # the first one

    def check(
        self, connections: Sequence[Traffic], now: float
    ) -> Literal["heard", "probe", "lost"]:
        """Takes the connections with the node. After "probe", each has to carry a heartbeat."""
        silent = min(each.silent_seconds for each in connections)
        if now - silent > self._probed_at - KERNEL_TICK_SECONDS:
            self._probes = 0
        if silent < self._timeout * QUIET_CHECKS / CHECKS:
            return "heard"
        limit = self._timeout + ROUND_TRIPS * min(each.round_trip_seconds for each in connections)
        # A node that does not read has a full buffer. Then nothing is sent, and nothing is missing.
        is_missing = any(each.unacknowledged for each in connections)
        asked_for = now - self._probed_at + self._timeout * (QUIET_CHECKS + 1) / CHECKS
        if is_missing and self._probes >= PROBES_MIN and min(silent, asked_for) >= limit:
            return "lost"
        if not self._probes:
            self._probed_at = now
        self._probes += 1
        return "probe"
