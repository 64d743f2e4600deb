"""Starts the copies of a node, routes messages to elections, and asks writers to move.

The mailroom gives messages for an election to the manager of its own node. The manager knows all
records, and forwards a message to the writer. The mailroom caches this route. A copy that is not
the writer forwards messages again, and keeps them for a while if there is no writer.

Only `create_election` creates a record: the manager refuses other messages for an unknown key. It
first asks all nodes for a log of this election: an election whose record was lost is not created
again.

A dormant election has no processes, so the manager starts its copy for each message.
`dormant_copies` does all else for dormant elections.
"""

from __future__ import annotations

import os
import secrets
import sys
import time
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, get_args

import msgspec

import otp
from ballot.authorization import REFUSAL, Officers, read_token
from ballot.cluster.dormant_copies import READERS_MAX, DormantCopies
from ballot.cluster.dormant_elections import CHECK_SECONDS, DormantElections
from ballot.cluster.node import SLEEP_AFTER, SLEEP_IDLE, seconds_of
from ballot.cluster.recovery import lost_record_text
from ballot.cluster.topology import COPIES, TooFewNodes, place, place_alone
from ballot.cluster.versions import LEVEL
from ballot.election.messages import EVENT_KINDS, CreateElection, Refused, Roll, payload_hash
from ballot.election.rules import decide
from ballot.election.state import Election
from ballot.requests import (
    COORDINATION,
    GROUP,
    JOURNAL,
    MANAGER,
    ClientRequest,
    CommandBatch,
    GetKnownRecords,
    GetLogKeys,
    GetNodeInfo,
    MaySleep,
    NodeInfo,
    copy_address,
    key_of,
    key_problem,
    reply_to_all,
    slug,
)
from ballot.timeouts import REQUEST_SECONDS_MAX, scaled
from ballot.waking import HasCopy
from otp.copies.copy_requests import (
    COPY_FILE,
    CasRecord,
    Changes,
    CheckRecord,
    CopyReady,
    FilesDeleted,
    GetChanges,
    MoveWriter,
    ReadRecord,
    RecordsChanged,
    StartCopy,
    Wake,
)
from otp.copies.directory import QUIET_SECONDS, REPLACE_SECONDS, Directory
from otp.core.messages import NODE
from otp.core.requests import Certificates, GetCertificates
from otp.core.system.disks import is_on_disk
from otp.replication.messages import Record, holders

WAITING_MAX = 20_000
"""Limit of messages that wait for one election; further calls raise `Overloaded`."""
KEYS_WAITING_MAX = 1_000
"""Limit of elections with waiting messages."""
CREATIONS_PER_SECOND_MAX = 50
"""Limit of new elections per node; further calls raise `Overloaded`."""
SCAN_SECONDS = 2.0
"""Interval in which a manager repairs what has failed."""
FILES_SECONDS = 0.5
"""Interval in which a manager looks whether somebody has deleted the files of a copy."""
START_SECONDS_MAX = 30.0
SEARCH_SECONDS_MAX = scaled(1.0)
"""Time for a node to tell whether it has a log: less than the timeout of a client's attempt."""
HEARTBEAT_SECONDS = 5.0
"""A copy that does not respond for so long is killed. Then another one can take over."""
DISK_HEARTBEAT_SECONDS = 30.0
"""The same for a copy on a disk, where a restart would only add more slow syncs. Several copies
replace a silent writer themselves, and a single copy has nothing that could take over."""
RESTARTS_MAX, RESTARTS_SECONDS = 20, 10.0
"""Restart intensity of one copy; when its supervisor gives up, the next scan starts it again."""
_decode_creation = msgspec.msgpack.Decoder(CreateElection).decode


class _CheckFiles(otp.Message, frozen=True):
    """Timer message that makes a manager check for deleted files of its copies."""


class Manager(otp.GenServer):
    """The process `manager@NODE`, which starts a node's copies and routes messages to them."""

    def __init__(
        self,
        copies_dir: str,
        token_file: str,
        *,
        id: str = "",
        copies: int = COPIES,
        certificate_expires_at: float = 0,
        quiet: float = QUIET_SECONDS,
        replace_after: float = REPLACE_SECONDS,
        check_every: float = CHECK_SECONDS,
        sleep_after: float | str = "",
        sleep_idle: float | str = "",
    ) -> None:
        """`copies`, `sleep_after` and `sleep_idle` are those of `NodeFile`.

        Empty durations get its defaults.
        """
        self.copies = int(copies)
        self.copy_args = {
            "copies_dir": copies_dir,
            "token_file": token_file,
            "on_disk": is_on_disk(copies_dir),
            "alone": self.copies == 1,
            "sleep_after": seconds_of(SLEEP_AFTER if sleep_after == "" else sleep_after),
            "sleep_idle": seconds_of(SLEEP_IDLE if sleep_idle == "" else sleep_idle),
        }
        self.copies_dir = copies_dir
        self.id = id
        self.certificate_expires_at = float(certificate_expires_at)
        self.officers = Officers(read_token(Path(token_file)))

        self.directory = Directory(
            self.node,
            place=partial(place_alone, self.node) if self.copies == 1 else place,
            copies=self.copies,
            quiet=float(quiet),
            replace_after=float(replace_after),
        )
        self.dormant = DormantElections(
            self.node, self.directory, time.monotonic(), float(check_every)
        )
        self.dormant_copies = DormantCopies(
            self, self.dormant, folder=self._folder, start=self._start
        )

        self.wanted: set[str] = set()  # somebody waits for these copies to start
        self.has_store = False
        self.peers: dict[str, str] = {}
        self.reading = self.read_again = False  # a request for changes is on its way
        self.monitors: dict[str, int] = {}  # key -> monitor of this node's copy, if it is ready
        self.inodes: dict[str, int] = {}  # key -> file of this node's copy
        self.starting: set[str] = set()  # also copies whose supervisor is being deleted
        self.undeleted: set[str] = set()  # the next scan deletes the supervisors of these copies
        self.last_retry: dict[str, float] = {}  # key -> when its supervisor was started again
        self.waiting: dict[str, deque[otp.Forwarded]] = {}
        self.creations = deque[float](maxlen=CREATIONS_PER_SECOND_MAX)
        self.searches: dict[str, dict[str, bool]] = {}
        """New elections -> the nodes that have replied, and whether they have a log of it."""

        self.monitor_nodes()
        self.send_request(GROUP, otp.WhichChildren(), self._children_listed)
        self.send_after(0, Wake())
        self.send_interval(FILES_SECONDS, _CheckFiles())

    # ------------------------------------------------------------ messages for keys

    def handle_call(
        self,
        request: ClientRequest | GetNodeInfo | GetKnownRecords | MaySleep | HasCopy,
        sender: otp.From[Any],
    ) -> Any:
        if isinstance(request, MaySleep):
            return self.dormant.may_sleep(request.key, time.monotonic())
        if isinstance(request, HasCopy):
            has_copy = self.dormant_copies.has_copy(request.key)
            if not has_copy:
                self._start_wanted(request.key)
            return has_copy
        if isinstance(request, GetNodeInfo):
            now = time.time_ns() // 1_000_000
            version = (otp.__version__, LEVEL)
            return NodeInfo(get_args(Roll), now, EVENT_KINDS, *version, self.certificate_expires_at)
        if isinstance(request, GetKnownRecords):
            return self.directory.known()

        text = "send commands to the key of an election, not to a manager"
        reply_to_all(request, sender, Refused("bad_command", text))
        return otp.NoReply

    def handle_forward(self, message: otp.Forwarded) -> None:
        """Forwards a message for a key, or queues it until it is known where to."""
        key = message.via.key
        record = self.directory.records.get(key)
        if record is None:
            is_first = self._queue(key, message)
            if is_first:
                self._read_changes()
            return

        address = self._way_to(key, record)
        if address:
            message.pass_on(address)
            return

        self._queue(key, message)
        if record.asleep and self.node in record.members:
            self._start_wanted(key)

    def _way_to(self, key: str, record: Record) -> str:
        """Returns the address of a process that can handle a message, or an empty text.

        Without a writer, any copy keeps the message until there is one.
        """
        if record.asleep is not None:
            node = self.dormant.way_to(record)
            if node == self.node:
                return copy_address(key, node) if key in self.monitors else ""
            return f"{MANAGER}@{node}" if node else ""

        for node in (record.writer, self.node, *record.members):
            if node == self.node:
                is_available = key in self.monitors
            else:
                is_available = not self.directory.is_unreachable(node)
            if is_available:
                return copy_address(key, node)
        return ""

    def _queue(self, key: str, message: otp.Forwarded) -> bool:
        """Keeps a message. Returns whether it is the first one for this election."""
        first = key not in self.waiting
        if first and len(self.waiting) >= KEYS_WAITING_MAX:
            message.overloaded(f"{KEYS_WAITING_MAX} elections are already starting")
            return False

        queue = self.waiting.setdefault(key, deque())
        if len(queue) >= WAITING_MAX:
            message.overloaded(f"{WAITING_MAX} messages are already waiting for {key}")
            return False
        queue.append(message)
        return first

    def _learn(self, key: str) -> None:
        """Starts the own copy of an election, and forwards the messages that wait for it."""
        record = self.directory.records[key]
        self.dormant.learn(key, record)
        if self.node not in holders(record):
            self.dormant_copies.elsewhere(key)
        elif record.asleep is None or key in self.waiting:
            self._start(key)
        elif key not in self.monitors and key not in self.starting:
            self.dormant_copies.hold(key)

        if key in self.monitors:
            self._notify_copy(key)
        if key in self.waiting and (address := self._way_to(key, record)):
            self._forward_waiting(key, address)

    def _forward_waiting(self, key: str, address: str) -> None:
        for message in self.waiting.pop(key, ()):
            message.pass_on(address)

    def _drop(self, key: str, text: str) -> None:
        """Refuses the waiting messages as overloaded; their senders retry."""
        for message in self.waiting.pop(key, ()):
            message.overloaded(text)

    # ------------------------------------------------------------ new elections

    def _create_or_refuse(self, key: str) -> None:
        """Asks all nodes for a log of this election, before `_create`."""
        if key in self.searches:
            return
        if (refused := self._reason_not_to_create(key)) is not None:
            self._refuse(key, refused)
            return

        now = time.monotonic()
        if len(self.creations) == CREATIONS_PER_SECOND_MAX and now - self.creations[0] < 1.0:
            self._drop(key, f"more than {CREATIONS_PER_SECOND_MAX} new elections per second")
            return
        self.creations.append(now)

        self.searches[key] = {}
        known = {self.node, *self.directory.members.nodes}
        nodes = [node for node in known if not self.directory.is_unreachable(node)]
        left = {*nodes}
        for node in nodes:
            answered = partial(self._search_answered, key, node, left)
            request = GetLogKeys(key)
            to = f"{JOURNAL}@{node}"
            self.send_request(to, request, answered, timeout=SEARCH_SECONDS_MAX)

    def _search_answered(
        self, key: str, node: str, left: set[str], found: list[str], error: Exception | None
    ) -> None:
        """Goes on when all nodes have replied, or cannot."""
        if error is None:
            self.searches[key][node] = key in found
        left.discard(node)
        if left:
            return

        replies = self.searches.pop(key)
        holders = sorted(node for node, has_log in replies.items() if has_log)
        silent = sorted({*self.directory.members.nodes} - {*replies})
        if holders:  # another manager may have created it meanwhile
            checked = partial(self._record_of_log_read, key, holders)
            self.send_request(COORDINATION, ReadRecord(key), checked, timeout=REQUEST_SECONDS_MAX)
        elif len(silent) >= self.copies and not self.directory.is_quiet(time.monotonic()):
            self._drop(
                key, f"it is not yet known whether the election exists on {', '.join(silent)}"
            )
        elif key in self.waiting:
            self._create(key)

    def _record_of_log_read(
        self, key: str, holders: list[str], record: Record | None, error: Exception | None
    ) -> None:
        """Handles a new election of which nodes have a log. Without a record, it is refused."""
        if error is not None:
            self._drop(key, str(error))
        elif record is not None:
            self.directory.records.setdefault(key, record)
            self._learn(key)
        else:
            self._refuse(key, Refused("election_exists", lost_record_text(key, holders)))

    def _create(self, key: str) -> None:
        """Creates the record, then starts the copies (R13). The first of several managers wins."""
        try:
            members = self.directory.place_new(key)
        except TooFewNodes as error:
            self._drop(key, str(error))
            return

        record = Record(
            epoch=1,
            writer=members[0],
            members=members,
            status="pending",
            prev=None,
            ring_version=self.directory.members.version,
            owner=f"{self.pid}:{secrets.token_hex(8)}",
        )
        created = partial(self._record_created, key)
        self.send_request(
            COORDINATION, CasRecord(key, None, record), created, timeout=REQUEST_SECONDS_MAX
        )

    def _reason_not_to_create(self, key: str) -> Refused | None:
        """Returns a refusal unless a waiting command is a valid `create_election`."""
        text = f"there is no election {key[:80]!r}; create it first"
        refused = Refused("no_such_election", text)

        for command, token in self._waiting_creations(key):
            if not self.officers.include(token):
                refused = Refused("not_authorized", REFUSAL)
            elif problem := key_problem(key):
                refused = Refused("bad_command", problem)
            elif command.key != key:
                problem = f"create_election was sent to {key}, but specifies a different key"
                refused = Refused("bad_command", problem)
            elif isinstance(digest := payload_hash(command), Refused):
                refused = digest
            elif isinstance(answer := decide(Election(), command, 0, digest), Refused):
                refused = answer
            else:
                return None
        return refused

    def _waiting_creations(self, key: str) -> Iterator[tuple[CreateElection, str]]:
        """Yields the commands with the token of their sender."""
        for message in self.waiting.get(key, ()):
            with suppress(otp.Undecodable):
                request = message.request()
                if not isinstance(request, CommandBatch):
                    continue
                for encoded in request.commands:
                    with suppress(msgspec.DecodeError):  # another command
                        yield _decode_creation(encoded), request.token

    def _refuse(self, key: str, refused: Refused) -> None:
        for message in self.waiting.pop(key, ()):
            try:
                request = message.request()
            except otp.Undecodable:
                message.reply(refused)
            else:
                reply_to_all(request, message, refused)

    def _record_created(
        self, key: str, reply: tuple[bool, Record | None], error: Exception | None
    ) -> None:
        current = None if error is not None else reply[1]
        if current is None:
            self._drop(key, f"the record could not be created: {error}")
            return

        for node in current.members:
            if node != self.node:
                self.cast(f"{MANAGER}@{node}", StartCopy(key))
        self.directory.records.setdefault(key, current)
        self._learn(key)

    # ------------------------------------------------------------ records and nodes

    def handle_cast(self, message: StartCopy | CopyReady | RecordsChanged) -> None:
        match message:
            case StartCopy(key):
                self._start_wanted(key)
            case CopyReady(key):
                self._copy_ready(key)
            case RecordsChanged():
                self._read_changes()

    def handle_info(
        self, message: otp.Down | otp.NodeUp | otp.NodeLost | Wake | _CheckFiles
    ) -> None:
        match message:
            case otp.Down(ref, _, reason):
                self._copy_exited(ref, reason)
            case otp.NodeUp(node):
                self.directory.node_up(node, time.monotonic())
            case otp.NodeLost(node):
                self.directory.node_lost(node, time.monotonic())
            case Wake():
                self._read_changes()
                self._repair()
                self.send_after(SCAN_SECONDS, Wake())
            case _CheckFiles():
                self._check_files()

    def _read_changes(self) -> None:
        """Reads what has changed. Messages for unknown elections wait for it (linearizable)."""
        self.read_again = self.reading
        if not self.reading:
            self.reading = True
            unknown = [key for key in self.waiting if key not in self.directory.records]
            then = partial(self._changes_read, unknown)
            request = GetChanges(self.directory.version, noticed=not unknown)
            self.send_request(COORDINATION, request, then, timeout=REQUEST_SECONDS_MAX)

    def _changes_read(self, unknown: list[str], changes: Changes, error: Exception | None) -> None:
        """Learns the changed records, and decides on the messages for unknown elections."""
        self.reading = False
        self.has_store = error is None
        if error is None:
            ids = changes.members.ids if changes.members is not None else {}
            # Two machines with one name may have joined at the same time.
            if self.id and ids.get(self.node, self.id) != self.id:
                raise otp.Stop(
                    f"another machine has already joined as {self.node}; choose another `name`"
                )
            self.directory.update(changes, time.monotonic())
            self._connect()
            for key, _ in changes.records:
                if key in self.directory.records:
                    self._learn(key)
            if self.directory.moves:
                self._move_elections()

        # Only keys that waited before this read began are now known to have no record.
        for key in unknown:
            if error is not None:
                self._drop(key, str(error))
            elif key not in self.directory.records:
                self._create_or_refuse(key)

        if self.read_again:
            self._read_changes()

    def _connect(self) -> None:
        """Connects to new nodes, and disconnects removed ones."""
        if (peers := self.directory.peers()) == self.peers:
            return
        self.peers = peers
        try:
            self.set_peers(peers)
        except ValueError as error:  # one newcomer with a wrong address must not stop this node
            print(f"{self.node} cannot connect to new nodes: {error}", file=sys.stderr)

    def _repair(self) -> None:
        """Starts own copies that are missing, dismisses others, and moves elections."""
        with suppress(otp.OtpError):  # the mailroom restarts
            self.directory.compare(self.nodes(), time.monotonic())
        self._connect()

        records = self.directory.records
        awake = records.keys() - self.dormant.records.keys()
        own = {key for key in awake if self.node in holders(records[key])}
        for key in own:
            self._start(key)
        while self.undeleted:
            if (key := self.undeleted.pop()) not in self.monitors:
                self._terminate(key)
        for key in self.waiting.keys() & self.dormant.records.keys():
            self._learn(key)

        # A copy notices by itself that another writer exists, but not that a person chose one.
        recovered = {key for key in own if self.directory.records[key].recovered}
        for key in self.monitors.keys() - (own - recovered) - self.dormant_copies.readers.keys():
            if key in own or not self._is_stranded(key):
                self.send(copy_address(key, self.node), CheckRecord())
            elif key not in self.starting:
                self._terminate(key)

        self._move_elections()
        self._maintain_dormant()
        self._publish_metrics()

    def _is_stranded(self, key: str) -> bool:
        """Returns whether a copy has no log, on a node that was removed from the cluster.

        Only a writer can dismiss an empty copy, and no writer is connected to such a node.
        """
        members = self.directory.members.nodes  # none until they have been read
        is_removed = bool(members) and self.node not in members
        return is_removed and not self.dormant_copies.has_copy(key)

    def _publish_metrics(self) -> None:
        metrics = [
            otp.Metric(
                "ballot_elections", len(self.directory.records), help="Total number of elections."
            ),
            otp.Metric(
                "ballot_sleeping_elections",
                len(self.dormant.records),
                help="Finished elections that are asleep and have no running processes.",
            ),
            otp.Metric(
                "ballot_unreachable_copies",
                self.directory.unreachable_copies(),
                help="Copies on unreachable nodes, for the elections whose writer is this node.",
            ),
        ]

        if at := self.certificate_expires_at:
            text = "When this node's certificate expires, in seconds since 1970."
            metrics.append(otp.Metric("ballot_certificate_expires_at", at, help=text))
            with suppress(otp.Overloaded):  # the next scan asks again
                self.send_request(NODE, GetCertificates(), self._certificates_read)
        self.set_metrics(metrics)

    def _certificates_read(self, reply: Certificates | None, error: Exception | None) -> None:
        """Notes when the certificate expires, since the node loads renewed files while it runs."""
        if reply is not None and reply.chain:
            self.certificate_expires_at = min(one.ends for one in reply.chain)

    def _move_elections(self) -> None:
        """Asks the writers on this node for their next step towards their place on the ring."""
        for key, step in self.directory.steps(time.monotonic()):
            if isinstance(step, MoveWriter):
                described = partial(self._next_writer_described, key, step)
                self.send_request(
                    f"{MANAGER}@{step.node}", GetNodeInfo(), described, timeout=REQUEST_SECONDS_MAX
                )
            else:
                self.send(copy_address(key, self.node), step)

    def _next_writer_described(
        self, key: str, step: MoveWriter, info: NodeInfo, error: Exception | None
    ) -> None:
        """Hands an election over, unless the log may have events that the node does not know.

        Its copy would stop as soon as it writes, and another one would take over.
        """
        if error is not None:
            return
        if not set(EVENT_KINDS) <= set(info.events):
            self.directory.node_is_older(step.node)
        else:
            self.send(copy_address(key, self.node), step)

    # ------------------------------------------------------------ elections that sleep

    def _start_wanted(self, key: str) -> None:
        """Starts a copy that somebody has asked for. A dormant copy then stays for a while."""
        record = self.dormant.records.get(key)
        is_busy = len(self.starting) >= READERS_MAX and key not in self.monitors  # callers repeat
        if record is not None and (is_busy or self.node not in record.members):
            return

        self.wanted.add(key)
        if key in self.monitors:
            self._notify_copy(key)
        else:
            self._start(key)

    def _notify_copy(self, key: str) -> None:
        self.dormant_copies.notify(key, stay=key in self.wanted)
        self.wanted.discard(key)

    def _maintain_dormant(self) -> None:
        if self.has_store:  # without it, no copy could be repaired
            self.dormant_copies.start_due()

    def terminate(self, reason: otp.Reason) -> None:
        self.dormant_copies.close()

    # ------------------------------------------------------------ copies of this node

    def _folder(self, key: str) -> str:
        return os.path.join(self.copies_dir, slug(key))

    def _children_listed(self, children: list[otp.ChildInfo], error: Exception | None) -> None:
        """Finds the previous manager's copies: dormant ones would not be started again."""
        if error is not None:
            return
        for child in children:
            self._start(key_of(child.id))

    def _check_files(self) -> None:
        """Tells copies whose files are gone. One process per node does this, to save CPU."""
        self.dormant_copies.check_files()
        for key in self.monitors:
            try:
                inode = os.stat(os.path.join(self._folder(key), COPY_FILE)).st_ino
            except FileNotFoundError:
                inode = 0
            except OSError:  # the copy has its file open, and the journal reports the problem
                continue
            if not inode or inode != self.inodes.get(key, inode):
                self.send(copy_address(key, self.node), FilesDeleted())
            self.inodes[key] = inode

    def _start(self, key: str) -> None:
        """Starts this node's copy of an election, under a supervisor of its own."""
        recently = time.monotonic() - self.last_retry.get(key, float("-inf")) < SCAN_SECONDS
        if key in self.monitors or key in self.starting or recently:
            return

        self.starting.add(key)
        self.undeleted.discard(key)
        self.dormant_copies.release(key)

        copy = otp.ChildSpec(
            "copy",
            "ballot.actors.process:Copy",
            args=self.copy_args,
            restart="transient",  # that of a dormant election ends normally
            heartbeat=DISK_HEARTBEAT_SECONDS if self.copy_args["on_disk"] else HEARTBEAT_SECONDS,
        )
        tree = otp.Supervisor(
            slug(key),
            restart="transient",
            max_restarts=RESTARTS_MAX,
            max_seconds=RESTARTS_SECONDS,
            children=[copy],
        )

        started = partial(self._start_replied, key)
        self.send_request(GROUP, otp.start_child(tree), started, timeout=START_SECONDS_MAX)

    def _start_replied(self, key: str, _: Any, error: Exception | None) -> None:
        """Handles the supervisor's reply. A copy that has started also sends `CopyReady`."""
        self.starting.discard(key)
        if error is None:
            return

        reason = error.reason if isinstance(error, otp.SupervisorError) else ""
        if reason == "already_started":  # copies continue when the manager crashes
            # A copy that has ended meanwhile has left its supervisor behind.
            self.starting.add(key)
            found = partial(self._copy_found, key)
            to = f"{GROUP}/{slug(key)}"
            self.send_request(to, otp.RestartChild("copy"), found, timeout=START_SECONDS_MAX)
        elif reason == "already_present":  # its supervisor gave up: once per scan interval
            self.last_retry[key] = time.monotonic()
            self.starting.add(key)
            restarted = partial(self._restart_replied, key)
            self.send_request(
                GROUP, otp.RestartChild(slug(key)), restarted, timeout=START_SECONDS_MAX
            )
        else:
            print(f"{key}: the copy on {self.node} failed to start: {error}", file=sys.stderr)
            self._drop(key, f"the copy failed to start: {error}")

    def _copy_found(self, key: str, _: Any, error: Exception | None) -> None:
        self.starting.discard(key)
        if error is not None:  # it runs
            self._copy_ready(key)

    def _restart_replied(self, key: str, _: Any, error: Exception | None) -> None:
        self.starting.discard(key)
        if error is not None:
            self._drop(key, f"the copy failed to start: {error}")

    def _copy_ready(self, key: str) -> None:
        """Monitors a copy that is ready, and gives it the messages that wait for it."""
        if (old := self.monitors.pop(key, None)) is not None:
            self.demonitor(old)
        self.monitors[key] = self.monitor(copy_address(key, self.node))
        self.dormant_copies.copy_ready(key)
        self._notify_copy(key)
        self._forward_waiting(key, copy_address(key, self.node))

    def _copy_exited(self, ref: int, reason: otp.Reason) -> None:
        """Forgets a copy's process. Its supervisor stays only if it has to restart the copy."""
        key = next((key for key, monitor in self.monitors.items() if monitor == ref), None)
        if key is None:
            return

        del self.monitors[key]
        self.dormant_copies.readers.pop(key, None)
        self.inodes.pop(key, None)

        # A copy that deletes itself may end before it is monitored.
        ended_early = reason.kind == "noproc" and not os.path.isdir(self._folder(key))
        if reason.kind != "normal" and not ended_early:
            if key in self.dormant.records:
                self.dormant.doubt(key)
            return

        # Its election sleeps, or has other members now.
        self._terminate(key)
        self.dormant.ended(key)
        if self.dormant_copies.hold(key) or self.dormant_copies.is_deleted(key):
            self._maintain_dormant()

    def _terminate(self, key: str) -> None:
        """Shuts down the supervisor of a copy, and then deletes it."""
        self.starting.add(key)
        then = partial(self._delete, key)
        self.send_request(GROUP, otp.TerminateChild(slug(key)), then, timeout=START_SECONDS_MAX)

    def _delete(self, key: str, _: Any, error: Exception | None) -> None:
        """Deletes the supervisor of a copy that is not needed any more."""
        if error is None:
            then = partial(self._deleted, key)
            self.send_request(GROUP, otp.DeleteChild(slug(key)), then, timeout=START_SECONDS_MAX)
        else:
            self._deleted(key, None, error)

    def _deleted(self, key: str, _: Any, error: Exception | None) -> None:
        """Catches up on what has happened while the supervisor of a copy was deleted."""
        self.starting.discard(key)
        if error is not None and not isinstance(error, otp.SupervisorError):
            self.undeleted.add(key)
        if key in self.wanted:
            self._start(key)
        elif key in self.dormant.records:
            self._learn(key)
