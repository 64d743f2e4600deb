"""The board: the record that says which node of a cluster holds which singleton.

A singleton has one slot, and a child with `per_key` has `SLOTS`. A set of slots is a bit mask.
The masks are too large for MessagePack, so these structs are encoded as JSON.
"""

from __future__ import annotations

import functools
import hashlib
from typing import Final

import msgspec

from otp.core.protocol.key_slots import SLOTS
from otp.core.views.cluster import NodeReport
from otp.core.views.jobs import JobRecord

FORMAT: Final = 1
"""Increase it for a change that earlier versions must not ignore. They keep unknown fields."""


class Member(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The entry of one session. A session lasts as long as a node's `LeaseHolder` process.

    - `lease`: the other nodes remove the entry if it stays the same for this many seconds.
    - `peers`, `authkey_hash`: show which cluster the node belongs to.
    - `wants`, `holds`, `resigned`, `report`: see `Claim`.
    - `beat`: the version of the board that this session wrote last.
    - `records_jobs`: it reports the results of its `runs`.
    - `address`: with `discover`, where other nodes reach it, or "" without `listen`. Else None.
    """

    node: str
    lease: float
    peers: tuple[str, ...] = ()
    authkey_hash: str = ""
    wants: dict[str, int] = {}
    holds: dict[str, int] = {}
    resigned: dict[str, str] = {}
    report: NodeReport | None = None
    beat: int = 0
    records_jobs: bool = False
    address: str | None = None

    @property
    def discovers(self) -> bool:
        """Whether the node has `discover`."""
        return self.address is not None

    def has_other_authkey(self, other: Member) -> bool:
        """Returns whether both nodes have an authkey, but not the same one."""
        return bool(self.authkey_hash) and other.authkey_hash not in ("", self.authkey_hash)

    def mask(self, path: str) -> int:
        """Returns the slots of a singleton that this session holds."""
        return self.holds.get(path, 0)


class Run(msgspec.Struct, frozen=True):
    """A job's last due minute, and the only session that may run it, if any."""

    minute: int
    session: str = ""
    schedule: str = ""
    earlier: tuple[int, ...] = ()
    """The minutes of the entries before this one."""


class Board(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a cluster, with `members` by session, and `runs` and `jobs` by address.

    `version` grows with every write, and serves as the fence. `id` is the session that created the
    board, so an older board has a smaller one.
    """

    format: int = FORMAT
    id: str = ""
    version: int = 0
    members: dict[str, Member] = {}
    runs: dict[str, Run] = {}
    jobs: dict[str, JobRecord] = {}
    """Not in `Run`, since a node drops the unknown fields of an entry that it changes."""

    def is_holder(self, session: str) -> bool:
        """Returns whether this session holds any slot."""
        return session in self.members and any(self.members[session].holds.values())


class Claim(msgspec.Struct, frozen=True, kw_only=True):
    """A node's request in one round.

    - `wants`: the number of slots of each singleton that the node can run.
    - `holds`: the slots that the node keeps. Nothing may run in any other slot until a later board
      grants it.
    - `resigned`: why the node cannot run each of its other singletons.
    - `runs`: new entries for the jobs that it holds: see `otp.cluster.jobs`.
    - `peer_boards`: the id of the board of each connected node that has one of its singletons.
    - `jobs`: what it knows about jobs, and the board does not.
    """

    wants: dict[str, int] = {}
    holds: dict[str, int] = {}
    resigned: dict[str, str] = {}
    runs: dict[str, Run] = {}
    peer_boards: dict[str, str] = {}
    report: NodeReport | None = None
    jobs: dict[str, JobRecord] | None = None


def home(members: dict[str, Member], path: str, node: str) -> int:
    """Returns the slots of a child with `per_key` that belong on `node`, if it is a candidate."""
    candidates = {member.node for member in members.values() if member.wants.get(path) == SLOTS}
    slots = (1 << SLOTS) - 1
    for other in candidates - {node}:
        slots &= _slots_won(node, other)
    return slots


@functools.lru_cache(256)
def _slots_won(node: str, other: str) -> int:
    """Rendezvous hashing: returns the slots for which `node` has the higher score."""
    scores = enumerate(zip(_scores(node), _scores(other), strict=True))
    return sum(1 << slot for slot, (ours, theirs) in scores if ours > theirs)


def _scores(node: str) -> list[bytes]:
    size = 8
    data = hashlib.shake_128(node.encode()).digest(size * SLOTS)
    return [data[start : start + size] for start in range(0, len(data), size)]


def is_renewal(old: Board, new: Board) -> bool:
    """Returns whether two boards differ only in their version and their beats."""
    has_same_jobs = old.runs == new.runs and old.jobs == new.jobs
    return has_same_jobs and _without_beats(old) == _without_beats(new)


def _without_beats(board: Board) -> dict[str, Member]:
    return {
        session: msgspec.structs.replace(member, beat=0)
        for session, member in board.members.items()
    }
