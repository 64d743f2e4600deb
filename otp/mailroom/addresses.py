"""Resolves the keys of process groups to addresses ("via:GROUP:KEY")."""

from __future__ import annotations

import sys
from typing import Any

from otp.core import pickling
from otp.core.imports.importer import find
from otp.core.messages import Topology, node_of, parse_via

LEARNED_MAX = 10_000
"""Keys whose addresses are remembered. The oldest is forgotten first."""


class KeyAddresses:
    """Finds the address of a key, "via:GROUP:KEY": from an earlier call, or from a topology."""

    def __init__(self, topologies: dict[str, bytes]) -> None:
        self._learned: dict[str, str] = {}
        self._topologies: dict[str, Topology] = {
            group: _load_topology(payload) for group, payload in topologies.items()
        }

    def find(self, via: str) -> str | None:
        """Returns the address of a key, if it has one."""
        return self._learned.get(via) or self._ask_topology(via)

    def learn(self, via: str, address: str) -> None:
        """Remembers the address of a key."""
        self._learned.pop(via, None)
        self._learned[via] = address
        if len(self._learned) > LEARNED_MAX:
            del self._learned[next(iter(self._learned))]

    def forget(self, via: str) -> None:
        """Forgets the address of a key, since no process was there."""
        self._learned.pop(via, None)

    def forget_node(self, node: str) -> None:
        """Forgets the addresses on a node."""
        for via in [v for v, address in self._learned.items() if node_of(address) == node]:
            del self._learned[via]

    def _ask_topology(self, key: str) -> str | None:
        via = parse_via(key)
        topology = self._topologies.get(via.group) if via else None
        if via is None or topology is None:
            return None
        try:
            address = topology.locate(via)
        except Exception as error:  # an error in a user's class must not crash the mailroom
            print(f"topology of {via.group!r} failed: {error!r}", file=sys.stderr)
            return None
        return address if isinstance(address, str) else None


def _load_topology(payload: bytes) -> Any:
    start, args = pickling.loads(payload)
    return (find(start) if isinstance(start, str) else start)(**args)
