"""Saves the board in the record store, as JSON.

During an upgrade, nodes of two versions write the same board. So a write keeps the fields that
this version does not know, except in the parts that it changes.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec.structs import replace

from otp.cluster.board import FORMAT, Board, is_renewal
from otp.cluster.rule import STOP
from otp.copies.documents import Document, FileDocument, Json, Write
from otp.copies.log_user import ErrorMessages
from otp.copies.records import CoordinationError
from otp.copies.store_timeout import StoreTimeout, reply_seconds_max
from otp.core.imports.late_imports import InstallationChanged
from otp.core.system import extras
from otp.core.system.descriptors import SOCKET_SECONDS_MAX
from otp.core.tree import ClusterConfig
from otp.spec.etcd import EtcdOptions

if TYPE_CHECKING:
    from otp.copies.etcd_members import MemberWatch

REQUEST_SHARE: Final = 0.125
"""The first wait for one server, as a share of the lease. It leaves time to try others."""
RENEWAL_SHARE_MAX: Final = 1 / 3
"""The longest wait of a renewal, as a share of the lease. Without a lease, it is the whole."""
PAUSE_SHARE_MAX: Final = 0.25
"""The longest pause between two attempts to renew, as a share of the lease."""
_ERROR_MESSAGES: Final = ErrorMessages(
    many="singletons",
    full_etcd="compact and defragment it, disarm its alarm, and set --auto-compaction-retention",
    lost_etcd="stop all nodes before you empty or restore etcd",
)


class BoardStore:
    """The board of the tree with the id `root`. All methods can raise `CoordinationError`.

    `while_locked` is entered for as long as this process has locked a `records_file`.
    """

    def __init__(
        self,
        config: ClusterConfig,
        root: str,
        *,
        while_locked: Callable[[], AbstractContextManager[None]],
    ) -> None:
        self._name = config.records_file or "etcd"
        self._etcd = None if config.etcd is None else EtcdOptions(**config.etcd)
        self._members: MemberWatch | None = None
        self._lease = config.lease
        self._timeout = _first_timeout(self._etcd, config.lease)
        self.document: Document
        if config.kubernetes:
            from otp.copies.lease_document import LeaseDocument  # loads `ssl` and `http`

            # Durable children use NAME/ROOT/PATH, and no path has an "@".
            path = f"{config.kubernetes}/{root}/@cluster"
            self.document = LeaseDocument(path, self._timeout)
            self._name = f"leases/{self.document.name}"
        elif self._etcd is None:
            self.document = FileDocument(config.records_file, root, _ERROR_MESSAGES, while_locked)
        else:
            self.document = _open_etcd(self._etcd, root, self._timeout, config.lease)

    def change(
        self, update: Callable[[Board], Board | None], *, skip_read: bool = False
    ) -> tuple[bool, Board]:
        """Replaces the board by the result of `update`, unless that is None.

        `update` is called again if another node writes first. Returns (replaced, current board).
        For `skip_read`, see `Document.update`.
        """
        current = Board()
        proposed_at = -math.inf

        def update_json(stored: Json | None) -> Write | None:
            nonlocal current, proposed_at
            proposed_at = time.monotonic()
            old = Board() if stored is None else self._decode(stored)
            new = update(old)
            if new is None:
                current = old
                return None
            current = new
            return Write(_encode(stored or {}, old, new), notifies=not is_renewal(old, new))

        try:
            is_written = self.document.update(update_json, skip_read=skip_read)
        except CoordinationError as error:
            if self._etcd is None or error.is_damaged or not self._timeout.has_expired:
                raise
            is_chosen = self._timeout.limit == reply_seconds_max(self._etcd)
            field = "request_timeout" if is_chosen else "lease"
            remedy = f"{error.remedy}; if etcd is only slow, raise `{field}`"
            raise CoordinationError(error.path, error.problem, remedy) from error

        if is_written:
            self._hurry(proposed_at)
        return is_written, current

    def dead_members(self) -> tuple[str, ...]:
        """Returns the etcd endpoints that do not answer. The first call starts to watch them."""
        if self._etcd is None or len(self._etcd.endpoints) < 2:
            return ()
        if self._members is None:
            from otp.copies.etcd_members import MemberWatch  # needs the extra

            self._members = MemberWatch(self._etcd, error_messages=None)
        return self._members.unreachable

    def close(self) -> None:
        """Closes the file or the connections."""
        self.document.close()

    def _hurry(self, renewed_at: float) -> None:
        """From its first write on, a session has a lease to lose. Only `Rule` says when it ends."""
        self._timeout.limit = min(self._timeout.limit, RENEWAL_SHARE_MAX * self._lease)
        self._timeout.pause_limit = PAUSE_SHARE_MAX * self._lease
        self._timeout.deadline = renewed_at + STOP * self._lease

    def _decode(self, stored: Json) -> Board:
        if stored.get("format") != FORMAT:
            problem = f"the cluster's record has format {stored.get('format')}, not {FORMAT}"
            raise CoordinationError(self._name, problem, "upgrade otp on this node")
        try:
            return msgspec.convert(stored, Board)
        except msgspec.ValidationError as error:
            problem = f"the cluster's record is corrupt ({error})"
            remedy = "stop all nodes, and restore a backup"
            raise CoordinationError(self._name, problem, remedy) from error


def _encode(stored: Json, old: Board, new: Board) -> Json:
    encoded: dict[str, Any] = stored | msgspec.to_builtins(new)
    for field in ("members", "runs", "jobs"):
        for key, value in getattr(new, field).items():
            if value == getattr(old, field).get(key):
                encoded[field][key] = stored[field][key]
    if not new.jobs:
        del encoded["jobs"]
    return encoded


def _first_timeout(etcd: EtcdOptions | None, lease: float) -> StoreTimeout:
    first = REQUEST_SHARE * lease
    if etcd is None:
        return StoreTimeout(first, lease)
    first = min(first, etcd.request_timeout)
    limit = min(lease, reply_seconds_max(etcd))
    return StoreTimeout(first, limit, dead_servers=len(etcd.endpoints) // 2)


def _open_etcd(options: EtcdOptions, root: str, timeout: StoreTimeout, lease: float) -> Document:
    try:
        from otp.copies.etcd_document import EtcdDocument  # needs the extra
    except InstallationChanged:
        raise
    except ImportError as error:
        remedy = f"install the extra `etcd`: {extras.install_command('etcd')}"
        raise CoordinationError("etcd", str(error), remedy) from error
    options = replace(
        options,
        # Durable children use ROOT/PATH, and no path has an "@". So renewals do not wake them.
        prefix=f"{options.prefix.strip('/')}/{root}/@cluster",
        connect_timeout=min(options.connect_timeout, REQUEST_SHARE * lease, SOCKET_SECONDS_MAX),
    )
    return EtcdDocument(options, _ERROR_MESSAGES, timeout)
