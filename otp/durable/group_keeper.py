"""The process `records` of a durable child with several copies.

It joins the group, and serves the record store to the shards of its node. It creates the records
when enough nodes have joined, starts the copies of its node, and asks its writers to move. No call
for a key passes through it, so calls continue while it waits for the record store.

A node with a new folder joins only when a member replies to it. Access to the record store is not
enough: a second deployment with the same settings has that, too, and would replace all copies.
"""

from __future__ import annotations

import os
import secrets
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar

from msgspec.structs import replace

from otp.copies.coordination import Coordinator, QueueDue, RecordRequest
from otp.copies.copy_requests import (
    Bookmark,
    Changes,
    CheckRecord,
    CopyReady,
    GetChanges,
    RecordsChanged,
    StartCopy,
    Wake,
)
from otp.copies.directory import QUIET_SECONDS, Directory
from otp.copies.document_records import DocumentRecords
from otp.copies.records import CoordinationError
from otp.copies.store_timeout import StoreTimeout
from otp.core.errors import Overloaded
from otp.core.messages import NODE, Down, Message, Reason, Request
from otp.core.requests import LeaseSeconds, RootId
from otp.core.tree import FRONT, ClusterConfig, DurableConfig
from otp.durable.cluster import membership
from otp.durable.folder import (
    FORMAT,
    GROUP_MESSAGES,
    LAYOUT_FILE,
    RECOVER_LEASE,
    Layout,
    has_logs,
    log_key,
    refuse,
    shard_folder,
)
from otp.durable.missing.guard import DataGuard
from otp.durable.missing.messages import AcceptData, CreateData, DataRequest, GetDataStatus
from otp.durable.missing.peers import DataPeers
from otp.durable.reporter import ReportedCalls
from otp.durable.requests import GetReported, Reporting
from otp.durable.rows import KnownRecords
from otp.replication.messages import Record, holders
from otp.spec.etcd import EtcdOptions
from otp.telemetry.durable_health import CheckStore, StoreHealth
from otp.worker.gen_server import From, NoReply
from otp.worker.rights import Rights, Senders, grant

if TYPE_CHECKING:
    from otp.copies.etcd_members import MemberWatch

SCAN_SECONDS = 2.0
"""How often the keeper retries failed joins, starts of copies, and moves."""
GREETING_SECONDS = 5.0
"""The time for the reply of another node."""
CLAIM_SECONDS = 3.5
"""The time in which a running node objects to another one with its name."""
CLAIM_WRITES = 4
"""The claim's own write is added this many times: the objection needs three reads and a write."""
JOIN_ATTEMPTS_MAX = 20
"""Attempts in one scan, while other nodes join at the same time."""
API_SECONDS = 2.0
"""The first wait for the API server of Kubernetes. It can grow to 15 s, or to a longer `lease`."""
_LEASE_IS_FULL = (
    "each node that has ever joined takes up space, so back up the data, and restore it with new "
    "folders and a new Lease: see docs/otp/kubernetes.md"
)


class _Scan(Message, frozen=True):
    """The timer of the next scan."""


class Greet(Request[str], frozen=True, tag="otp.DurableGreet"):
    """Returns the id of the group that a folder has. The fields are those of the sender."""

    node: str
    group: str


class GroupKeeper(Coordinator):
    """Manages this node's membership and shard placement.

    It starts while the record store is down, but rejects another cluster's store.
    """

    _otp_rights: ClassVar[Rights] = grant(
        Senders.NODES, Greet | StartCopy | RecordsChanged | GetDataStatus | Reporting
    )

    def __init__(self, config: DurableConfig) -> None:
        self._config, self._group = config, self.path.rpartition("/")[0]
        self._numbers = {log_key(n, config.shards): n for n in range(config.shards)}
        new = Layout(FORMAT, config.shards, config.copies, node=self.node, id=secrets.token_hex(8))
        self._data = DataGuard(self, config, new)
        self._reported = ReportedCalls()
        self._peers = DataPeers(self, self._data)
        self._claimed_at = float("inf")  # when this folder has claimed a name that another one owns
        self._claim_seconds = CLAIM_SECONDS
        self._stored_group = ""  # the id in the record store
        self._greeted: set[str] = set()  # nodes whose reply is on its way
        self._monitors: dict[int, str] = {}  # the nodes whose process `records` runs
        self._directory = Directory(
            self.node,
            place=partial(membership.place, config.copies, self._group),
            copies=config.copies,
            quiet=min(QUIET_SECONDS, config.replace_after),
            replace_after=config.replace_after,
        )
        self._is_ready = False  # the store fits the folder, and has all records
        self._is_stale, self._problem = True, ""
        self._waited_with = self._logged = ""  # the problem at the last scan, and in the log
        self._etcd: MemberWatch | None = None
        self._bookmark: Bookmark | None = None  # the last one given to the folder
        self._has_store = False
        self._is_reading = False  # the answer of the store is on its way
        self.store_error = None
        self.reported_error = ""
        self.handle_drained()
        self.send_interval(SCAN_SECONDS, _Scan())

    @property
    def _layout(self) -> Layout:
        return self._data.layout

    def _open_folder(self) -> None:
        self._data.open()
        layout = self._layout
        if layout.node != self.node:  # its votes must not count twice
            remedy = f"set `name: {layout.node}`, or give {self.node} a new `dir`"
            refuse(self._config, f"it belongs to the node {layout.node}", remedy)
        if layout.has_records:
            self._data.compare(layout.group)
        else:  # its group is not certain until it has joined
            self._data.set_missing(False)

    def _open_store(self) -> None:
        try:
            super().__init__(
                store := self._store(), manager=self.path, error_messages=GROUP_MESSAGES
            )
        except CoordinationError as error:
            refuse(self._config, f"record store {error.path}: {error.problem}", error.remedy)
        self._has_store = True
        if isinstance(store, EtcdOptions):
            from otp.copies import etcd_members

            self._etcd = etcd_members.MemberWatch(store, GROUP_MESSAGES)

    def _open_what_is_allowed(self) -> None:
        """While data is missing, neither the folder nor a `records_file` is created unasked."""
        if not self._data.is_open and self._data.may_open():
            self._open_folder()
        file = self._config.records_file
        if not self._has_store and (self._data.is_open or not file or os.path.exists(file)):
            self._open_store()

    def terminate(self, reason: Reason) -> None:
        if self._has_store:
            super().terminate(reason)

    def _store(self) -> str | EtcdOptions | DocumentRecords:
        config = self._config
        if config.kubernetes:
            from otp.copies.lease_document import LeaseDocument  # loads `ssl` and `http`

            path = f"{config.kubernetes}/{self.call(NODE, RootId())}/{self._group}"
            timeout = StoreTimeout(API_SECONDS, self._api_seconds_max())
            lease = LeaseDocument(path, timeout, full_remedy=_LEASE_IS_FULL, remembers=True)
            return DocumentRecords(
                lease,
                f"leases/{lease.name}",
                lost_remedy=RECOVER_LEASE,
                saved=lambda: self._layout.bookmark,
            )
        if config.etcd is None:
            return config.records_file
        options, root = EtcdOptions(**config.etcd), self.call(NODE, RootId())
        for path in filter(None, (options.ca, options.cert, options.key)):
            if not os.access(path, os.R_OK):
                refuse(config, f"the etcd file {path} cannot be read", "check its path")
        return replace(options, prefix=f"{options.prefix.strip('/')}/{root}/{self._group}")

    def _api_seconds_max(self) -> float:
        default = ClusterConfig().lease
        lease: float = self.call(NODE, LeaseSeconds())
        return max(default, lease)

    # ------------------------------------------------------------ messages

    def handle_call(
        self,
        request: RecordRequest | Greet | DataRequest | CheckStore | Reporting | GetReported,
        sender: From[Any],
    ) -> Any:
        if isinstance(request, Reporting | GetReported):
            return self._reported.answer(request)
        if isinstance(request, DataRequest):
            return self._handle_data(request, sender)
        if isinstance(request, CheckStore):
            return self.check_store() if self._has_store else StoreHealth("it is not open yet")
        if isinstance(request, Greet):
            if request.group == self._layout.group and request.node in self._layout.nodes:
                self._greet([request.node])
            return self._layout.group
        if not self._is_ready and self.store_error is None:
            raise CoordinationError(self._group, self._problem, "wait")
        return super().handle_call(request, sender)

    def _handle_data(self, request: DataRequest, sender: From[Any]) -> Any:
        data = self._data
        match request:
            case GetDataStatus(node):
                self._peers.learn_from(node, lambda: sender.reply(data.status))
            case CreateData():
                if data.status.state == "missing":
                    self._open_folder()
                    self._is_stale = True
                    self.handle_drained()
                return None
            case AcceptData() if not data.status.id:
                return self._problem or "this node has not joined its group; see `otp status`"
            case AcceptData():
                data.accept()
                self._peers.announce(lambda: sender.reply(""))
        return NoReply

    def handle_cast(self, message: StartCopy | CopyReady | RecordsChanged) -> None:
        match message:
            case StartCopy(key) if self._is_ready and key in self._numbers:  # it is a new member
                self.send(self._shard(key), message)
            case RecordsChanged():
                self._is_stale = True

    def handle_info(self, message: Wake | QueueDue | _Scan | Down) -> None:
        match message:
            case Wake() | QueueDue():
                had_error = self.store_error is not None
                super().handle_info(message)
                self._is_stale |= had_error != (self.store_error is not None)
            case Down(ref):
                self._directory.node_lost(self._monitors.pop(ref), time.monotonic())
            case _Scan():
                self._is_stale |= bool(self._problem) or not self._data.is_open
                self._peers.catch_up()
                self._log_problem()
                self._find_nodes()
                self._notify_processes()
                self._move_shards()

    def handle_drained(self) -> None:
        if self._is_stale and not self._is_reading:
            self._is_stale = False
            if self._is_ready and self.store_error is None:
                # The copies must not wait for this read: they may be in a take-over.
                self._is_reading = True
                self.ask_store(GetChanges(0), self._read_store)
            else:
                self._read_store(None)
        self._save_bookmark()

    def _read_store(self, answer: Changes | CoordinationError | None) -> None:
        """Acts on all that the store has. Without an `answer`, it asks the store and waits."""
        self._is_reading = False
        knew = self._directory.members
        self._open_what_is_allowed()
        try:
            if isinstance(answer, CoordinationError):
                raise answer
            self._problem = (
                str(self.store_error) if self.store_error is not None else self._refresh(answer)
            )
            self._report(self.store_error)
        except CoordinationError as error:
            self._problem = str(error)
            self._report(error)
        if self._directory.members != knew:
            self._find_nodes()
            self._peers.catch_up()
        self._notify_processes()
        if self._directory.moves:
            self._move_shards()

    # ------------------------------------------------------------ the record store

    def _refresh(self, stored: Changes | None) -> str:
        """Joins, creates the records, and reads them all. Returns why shards cannot start yet."""
        if not self._data.is_open:
            return self._find_group()
        stored, directory, copies = self._join(stored), self._directory, self._config.copies
        if self._layout.group != self._stored_group:
            assert stored.members is not None, "otherwise this node would have founded the group"
            self._greet(stored.members.addresses)
            return membership.unconfirmed(stored.members)
        owner, claimant = membership.holders_of(stored.members, self.node)
        if owner != self._layout.id:
            if claimant == self._layout.id:
                return (
                    f"this new folder will replace the previous folder of {self.node}, unless "
                    "another node objects"
                )
            return f"another running node has the name {self.node}; give each its own `name`"
        directory.update(stored, time.monotonic())
        nodes = directory.members.nodes
        self._data.save(nodes=nodes)
        if self._data.status.id != self._layout.group:
            self._data.compare(self._layout.group)
        if len(nodes) < copies:
            return (
                f"`copies: {copies}` needs {copies} nodes, but only {', '.join(nodes)} "
                f"{'has' if len(nodes) == 1 else 'have'} joined; start the others, each with its "
                "own `name` and the same record store"
            )
        if missing := sorted(self._numbers.keys() - directory.records.keys()):
            firsts = {}
            for key in missing:
                members, version = directory.place_new(key), directory.members.version
                firsts[key] = Record(1, members[0], members, "pending", None, version, self.pid)
            self.create_records(firsts)
            directory.update(self.records.changes(0), time.monotonic())
            self.abcast([f"{self.path}@{node}" for node in nodes], RecordsChanged())
        self._data.save(has_records=True)
        self._is_ready = True
        return ""

    def _save_bookmark(self) -> None:
        """Notes in the folder how far this node has seen a Lease, so a restart hides no loss.

        If this fails or comes too late, the copies still refuse an epoch older than their own.
        """
        if not self._is_ready or not isinstance(self.records, DocumentRecords):
            return
        if self.records.bookmark != self._bookmark:  # a full disk is tried once for each change
            self._bookmark = self.records.bookmark
            self._data.try_to_save(bookmark=self._bookmark)

    def _find_group(self) -> str:
        """A node whose data is missing founds no group, but one that exists may refill it."""
        if self._data.needs_overlay_consent:
            self._data.set_missing(True)
            return ""
        stored = self.records.changes(0) if self._has_store else None
        if stored is None or (group := self._fitting_group(stored)) is None:
            self._data.set_missing(True)
            return ""
        assert stored.members is not None, "they are the group"
        self._data.set_missing(False)
        self._stored_group = group.id
        self._greet(stored.members.addresses)
        return membership.unconfirmed(stored.members)

    def _fitting_group(self, stored: Changes) -> membership.Group | None:
        """Returns the group in the record store. Raises `Stop` if this node must not join it."""
        config = self._config
        own = membership.Group(self._layout.group, config.shards, config.copies)
        has_data = self._layout.has_records or has_logs(config)
        if mismatch := membership.mismatch(own, has_data, stored):
            refuse(config, *mismatch)
        return membership.group_of(stored.members)

    def _join(self, stored: Changes | None) -> Changes:
        """Returns all that the record store has. Adds this node, if it may. Raises `Stop`."""
        config = self._config
        for _ in range(JOIN_ATTEMPTS_MAX):
            if stored is None:
                stored = self.records.changes(0)
            if (group := self._fitting_group(stored)) is None:
                id = secrets.token_hex(8)  # no folder can have a new id
                group = membership.Group(id, config.shards, config.copies)
                self._data.save(group=group.id)
            self._stored_group = group.id
            if group.id != self._layout.group:
                return stored
            folders = self._holders_of_name(*membership.holders_of(stored.members, self.node))
            nodes = membership.joined(stored.members, self.node, group, *folders)
            if nodes == stored.members:
                return stored
            sent_at = time.monotonic()
            if self.records.change_members(stored.members, nodes)[0] and len(folders) == 2:
                self._claimed_at = time.monotonic()
                self._claim_seconds = CLAIM_SECONDS + CLAIM_WRITES * (self._claimed_at - sent_at)
            stored = None
        raise CoordinationError(self._group, "too many nodes are joining at the same time", "wait")

    def _holders_of_name(self, owner: str, claimant: str) -> tuple[str, ...]:
        """Returns the owner and the claimant that the name of this node should have."""
        own, now = self._layout.id, time.monotonic()
        if owner in ("", own):
            if claimant:
                print(f"{self._group}: refused a second node {self.node}", file=sys.stderr)
            return (own,)
        if self._layout.has_records:
            problem = f"the node {self.node} has since joined with another folder"
            refuse(
                self._config, problem, "use that folder, or delete this one so that it is rebuilt"
            )
        if claimant == own:
            self._claimed_at = min(self._claimed_at, now)
            return (own,) if now - self._claimed_at >= self._claim_seconds else (owner, own)
        if self._claimed_at <= now:  # its claim was refused
            return tuple(filter(None, (owner, claimant)))
        return owner, own

    def _log_problem(self) -> None:
        """Logs why the node waits, if that lasts. `Coordinator` logs the faults of the store."""
        if self._is_reading:
            return  # the answer of a slow store may end the problem
        problem = "" if self.reported_error else self._problem
        if problem and self._waited_with == problem != self._logged:
            print(f"{self._group}: {problem}", file=sys.stderr)
            self._logged = problem
        self._waited_with = problem

    # ------------------------------------------------------------ nodes and copies

    def _shard(self, key: str) -> str:
        return f"{self._group}/{self._numbers[key]}"

    def _find_nodes(self) -> None:
        """A node is unreachable until this child replies there, and again when that exits."""
        self._directory.compare([*self._monitors.values()], time.monotonic())
        self._greet(self._directory.members.nodes)

    def _greet(self, nodes: Iterable[str]) -> None:
        greeting = Greet(self.node, self._layout.group)
        for node in sorted({*nodes} - {self.node, *self._greeted, *self._monitors.values()}):
            with suppress(Overloaded):  # the next scan repeats it
                then = partial(self._greeting_ended, node)
                self.send_request(f"{self.path}@{node}", greeting, then, timeout=GREETING_SECONDS)
                self._greeted.add(node)

    def _greeting_ended(self, node: str, group: str, error: Exception | None) -> None:
        self._greeted.discard(node)
        if error is not None or not group or group != self._stored_group:
            return
        self._monitors[self.monitor(f"{self.path}@{node}")] = node
        self._directory.node_up(node, time.monotonic())
        if not self._data.is_open:
            self._open_folder()
            self._is_stale = True
        # A volume that was mounted just now may have the data of another group.
        if group != self._layout.group and not self._layout.has_records:
            self._data.save(group=group)
            self._is_stale = True

    def _notify_processes(self) -> None:
        """Starts the own copies, has needless ones check their record, and informs the front."""
        if self._layout.group and not os.path.exists(os.path.join(self._config.dir, LAYOUT_FILE)):
            refuse(self._config, "it was deleted", "the other nodes will rebuild it")
        records = self._directory.records if self._is_ready else {}
        for key, record in records.items():
            if self.node in holders(record):
                self.send(self._shard(key), StartCopy(key))
            elif shard_folder(self._config, self._numbers[key]).exists():
                self.send(self._shard(key), CheckRecord())
        members = [records[key].members for key in self._numbers if key in records]
        problem = self._problem or (self._etcd.problem if self._etcd else "")
        away = self._etcd.unreachable if self._etcd else ()
        known = KnownRecords(self._layout.nodes, members, problem, away, self.reported_error)
        self.cast(f"{self._group}/{FRONT}", known)

    def _move_shards(self) -> None:
        if self._is_ready and not self._problem:
            for key, step in self._directory.steps(time.monotonic()):
                self.send(self._shard(key), step)
