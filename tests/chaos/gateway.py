"""A gateway between the machines, which forgets their TCP flows as NAT and firewalls do.

It drops packets without telling anyone. The tables are sets of nftables, since many kernels cannot
track connections on a bridge. A flow is known by its client, whose port is an ephemeral one.
"""

from __future__ import annotations

import random
import threading
from typing import Final

from tests.chaos.machines import OWN_ADDRESS, Machine, nft

IDLE_SECONDS: Final = 10
"""The gateway forgets a flow that has had no packet for this long."""
RESTART_SECONDS: Final = 10.0, 20.0
"""The time between two losses of its whole table."""
FIREWALL_EVERY_SECONDS: Final = 75.0
"""The time between two faults of `forget_for_good`. It is longer than the runs of CI."""

_EPHEMERAL_PORT_MIN: Final = 32768
_ETCD_PEER_PORT: Final = 2380
_FROM_CLIENT: Final = "ip saddr . tcp sport . ip daddr . tcp dport"
_FROM_SERVER: Final = "ip daddr . tcp dport . ip saddr . tcp sport"


def start() -> None:
    """Puts NAT between all machines. Any packet of a client restores a forgotten flow.

    So a connection that sends survives, and one that only listens goes deaf.
    """
    _add_table("gateway", idle_seconds=IDLE_SECONDS)


def keep_restarting(seed: int, is_over: threading.Event) -> None:
    """Empties the table of `start` again and again."""
    draw = random.Random(seed)
    while not is_over.wait(draw.uniform(*RESTART_SECONDS)):
        restart()


def restart() -> None:
    """Empties the table of `start`."""
    nft("flush set bridge gateway flows")


def forget_for_good(machine: Machine) -> str:
    """Drops all present connections of a machine, as a strict firewall does after a restart.

    New connections work. Returns a name for `heal`.
    """
    name = f"firewall-{machine.name}"
    others = f"ip saddr != {machine.address} ip daddr != {machine.address} accept"
    _add_table(name, idle_seconds=3600, exempt=others, opens="tcp flags syn")
    return name


def _add_table(name: str, *, idle_seconds: int, exempt: str = "", opens: str = "") -> None:
    # The program that measures and the members of etcd are not under test, so they are exempt.
    nft(f"""table bridge {name} {{
        set flows {{
            type ipv4_addr . inet_service . ipv4_addr . inet_service
            flags dynamic, timeout
            timeout {idle_seconds}s
            size 65535
        }}
        chain forward {{
            type filter hook forward priority 0
            ether type != ip accept
            ip protocol != tcp accept
            ip saddr {OWN_ADDRESS} accept
            ip daddr {OWN_ADDRESS} accept
            tcp sport {_ETCD_PEER_PORT} accept
            tcp dport {_ETCD_PEER_PORT} accept
            {exempt}
            tcp sport >= {_EPHEMERAL_PORT_MIN} {opens} update @flows {{ {_FROM_CLIENT} }} accept
            {_FROM_CLIENT} @flows accept
            {_FROM_SERVER} @flows update @flows {{ {_FROM_SERVER} }} accept
            drop
        }}
    }}""")
