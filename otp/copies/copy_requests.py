"""Requests to copies, to their managers and to the record store.

Nodes of different versions exchange them: the name of a class is its tag, and must not change.
"""

from __future__ import annotations

from typing import Literal

import msgspec

from otp.core.messages import Message, Request
from otp.replication.messages import Record

COPY_FILE = "data.mdb"
"""The file with the log of a copy, in a folder of its own below that of the node."""


class ReadRecord(Request[Record | None], frozen=True):
    """Returns the current record of the log `key` (linearizable), or None without a record."""

    key: str


class CasRecord(Request[tuple[bool, Record | None]], frozen=True):
    """Compare-and-swap: replaces the record if it is `expected`. None: there is none yet.

    The reply is (replaced, current record). If the reply is lost, `ReadRecord` shows the outcome:
    a successful caller finds its own epoch, owner and status.
    """

    key: str
    expected: Record | None
    record: Record


class RegisterCopy(Request[tuple[bool, Record | None]], frozen=True):
    """Increases the incarnation of the copy of `key` on `node`, if it is `expected` (R8).

    The reply is (increased, current record).
    """

    key: str
    node: str
    expected: int


class ClusterNodes(msgspec.Struct, frozen=True):
    """The nodes of the cluster with their addresses. `version` counts the changes.

    `ids` has the random id of each node, which its machine keeps on a disk. Nodes in `drained` get
    no writers, because people want to switch them off.
    """

    version: int
    addresses: dict[str, str]
    ids: dict[str, str] = {}
    drained: tuple[str, ...] = ()


class Changes(msgspec.Struct, frozen=True):
    """Records that changed, with their keys, up to `version`; and the current nodes."""

    version: int
    records: list[tuple[str, Record]]
    members: ClusterNodes | None


class Bookmark(msgspec.Struct, frozen=True):
    """A change that a record store must never lose. `store` and `change` are random ids."""

    store: str
    version: int
    change: str


class GetChanges(Request[Changes], frozen=True):
    """Returns all changes after version `since`.

    `noticed`: only those that the node has noticed. This asks the record store only if there are
    new ones, so it suits those who ask again and again.
    """

    since: int
    noticed: bool = False


class ChangeNodes(Request[tuple[bool, ClusterNodes | None]], frozen=True):
    """Replaces the record of the nodes if it is `expected`. The reply is (replaced, current)."""

    expected: ClusterNodes | None
    members: ClusterNodes


class RecordsChanged(Message, frozen=True):
    """Coordination to the manager of its node: read the changes."""


Role = Literal["writer", "follower"]


class CopyStatus(msgspec.Struct, frozen=True):
    """Status of one copy.

    - phase: of the writer's state machine; `voter` or `joining` for a follower
    - epoch: the last epoch that it has promised
    - position, head: position and hash (hex) of the last entry
    - commit: position of the last committed entry
    """

    role: Role
    node: str
    phase: str
    epoch: int
    position: int
    commit: int
    head: str


class GetCopy(Request[CopyStatus], frozen=True):
    """Returns the status of one copy; send it to the copy's own address."""

    key: str


class StartCopy(Message, frozen=True):
    """Manager to manager: read the record of `key` and start this node's copy.

    If the log sleeps, the copy only answers readers, and ends again after a while.
    """

    key: str


class CopyReady(Message, frozen=True):
    """Copy to its node's manager: this process is ready."""

    key: str


class ReplaceCopies(Message, frozen=True):
    """Manager to a writer: the log belongs on these nodes, yours first."""

    members: tuple[str, ...]
    ring_version: int


class MoveWriter(Message, frozen=True):
    """Manager to a writer: hand over to the copy on `node`."""

    node: str


class CheckRecord(Message, frozen=True):
    """Tells a copy to reread its record: it may have been removed, or be the only member."""


class Sleeps(Message, frozen=True):
    """Tells a copy that its log is dormant, according to this record. `stay`: it has a reader."""

    record: Record
    stay: bool = False


class EndReader(Message, frozen=True):
    """Tells the copy of a dormant log to exit as soon as no reader is waiting."""


class FilesDeleted(Message, frozen=True):
    """Tells a copy that its files are gone. It still has them open, and writes them again."""


class Wake(Message, frozen=True):
    """Timer message of a copy or manager."""
