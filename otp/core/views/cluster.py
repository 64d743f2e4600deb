"""Messages that describe a cluster: its nodes, their health, and the singletons that they hold.

A singleton is named by its address, which is its path without the root.
"""

from __future__ import annotations

from typing import Literal, TypeAlias

import msgspec

Verdict: TypeAlias = Literal["ok", "warning", "down", "unknown", "missing"]
ACTIVE = "active"
"""The state of a singleton that runs, or waits for its schedule."""
IDLE = "idle"
"""The state of a singleton that has finished its work, or waits for someone to start it."""
STALE_SHARE = 0.5
"""After this share of a lease, a report no longer counts."""


class NodeReport(msgspec.Struct, frozen=True, omit_defaults=True):
    """A node's description of itself, which it writes to the record store with each renewal."""

    is_known: bool = False
    """False until the node has checked its health."""
    release: str = ""
    """The name of its release, which depends on the project's folder."""
    content: str = ""
    """A hash of that release that is the same in any folder. Empty if no sources were saved."""
    problems: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    """The first few lines of its own `otp status`."""
    singletons: dict[str, str] = {}
    """The state of each of its singletons: `ACTIVE`, `IDLE`, or as in `otp.core.status.states`."""
    overdue: tuple[str, ...] = ()
    """The singletons that it holds, and that have not been running for a while."""
    ordinary: tuple[str, ...] = ()
    """Its ordinary children that are singletons on another node."""
    doubts: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    """The first few notes of its own `otp status`: in place of "all is well", and beside it."""
    utc_offsets: tuple[int, ...] = ()
    """Its time zone, if a singleton's schedule uses that: see `otp.spec.schedule.utc_offsets`."""
    minute: int = 0
    """Its clock, in minutes since the epoch, if it has no `listen` and so sends no heartbeats."""


class ClusterView(msgspec.Struct, frozen=True):
    """One node's knowledge of its cluster, from its last contact with the record store."""

    node: str
    lease: float
    peers: tuple[str, ...] = ()
    """The nodes that should be members."""
    singletons: tuple[str, ...] = ()
    """The singletons that this node declares."""
    keyed: tuple[str, ...] = ()
    """Those of them that have `per_key`."""
    members: dict[str, NodeReport] = {}
    """The nodes that have a lease, including this one."""
    holders: dict[str, dict[str, int]] = {}
    """For each singleton, the nodes that hold it, with their number of slots."""
    has_lease: bool = False
    age: float | None = None
    """Seconds since the last renewal, or None before the first one."""
    store_error: str = ""
    """Why the last renewal failed or was refused. Empty after a successful one."""
    moves: dict[str, dict[str, int]] = {}
    """How often each singleton has moved to this node, by reason."""
    leases_lost: int = 0
    silent: dict[str, float] = {}
    """For each member, the seconds since this node last saw it renew its lease."""
    unconnected: dict[str, float] = {}
    """The members that hold something to call, with the seconds that they have no connection."""
    dead_etcd: tuple[str, ...] = ()
    """The endpoints of the record store that do not answer."""
    discover: bool = False
    """Whether nodes can come and go without being in `peers`."""

    @property
    def is_joining(self) -> bool:
        """Whether the node still waits for the first answer of the store."""
        return self.age is None and not self.store_error

    @property
    def is_current(self) -> bool:
        """Whether the node has renewed its lease recently. A single failure does not count."""
        return self.has_lease and self.age is not None and self.age < STALE_SHARE * self.lease

    def is_silent(self, node: str) -> bool:
        """Whether a member has missed several renewals, as a frozen node does."""
        return self.silent.get(node, 0.0) >= STALE_SHARE * self.lease

    def holders_of(self, address: str) -> list[str]:
        """Returns the nodes that hold a singleton. A node without a lease knows none."""
        if not self.has_lease:
            return []
        return sorted(node for node, slots in self.holders.get(address, {}).items() if slots)
