"""Tracks how much of the log each follower has, and decides what the writer sends next.

The writer sends each entry to all followers that have everything before it. Many entries are in
flight at the same time; an acknowledgement covers all entries before it. A follower that lacks
entries gets them in parts: with `Append` if it reports a `Gap`, with `Adopt` if it has no log. It
gets `Trimmed` instead of entries that the writer has dropped.

A silent follower is asked again and again, since one that restarts does not tell the writer. While
its node is unreachable, the pause between these pings grows.
"""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from otp.replication.events import (
    RESEND_SECONDS,
    UNREACHABLE_SECONDS_MAX,
    Effect,
    WatchNode,
)
from otp.replication.local_copy import InvariantViolated, LocalCopy
from otp.replication.messages import (
    START,
    Ack,
    Adopt,
    AnyCopyMessage,
    Append,
    Entry,
    EntryId,
    Gap,
    HeartbeatOk,
    Join,
    Trimmed,
    WriterHeartbeat,
)
from otp.replication.transfer import Transfer

IN_FLIGHT_MAX = 512
"""Entries sent to one follower without an acknowledgement. A slower one gets no new entries until
it has caught up."""

COMMIT_SECONDS = 0.1
"""Time after which followers learn what is committed, if no entry has told them. Much less would
double the messages of a log with a few entries per second."""

STALLED_SECONDS = 5.0
"""A follower is stalled if it lacks entries, and has acknowledged none for this long."""

UNANSWERED_MAX = 3
"""Pings without a reply after which the writer wants to know whether the node is unreachable."""


class Progress(msgspec.Struct):
    """The replication progress of one follower. `match` and `next` are Raft's."""

    asked_at: float  # its last reply, or the last request because it was silent
    match: int = 0  # the follower holds the writer's log up to this position
    next: int = 1  # the position to send next: one more than the last one sent
    commit: int = 0  # the commit position that the follower has received
    confirmed_read: int = 0  # the highest read that it has confirmed
    joining: bool = False  # it has no log, and asks for it with `Join`
    transfer: Transfer | None = None  # of the entries that it lacks, until it has caught up
    unanswered: int = 0  # pings since its last message
    unreachable: bool = False  # there is no connection to its node
    pause: float = RESEND_SECONDS  # between two pings
    incarnation: int = 0  # of the copy that has acknowledged `match`
    behind_since: float | None = None  # without any progress
    is_stalled: bool = False


class Followers:
    """The followers of one writer. Its messages go into the writer's list `effects`.

    `members` count for the quorum. `progress` also has nodes that will become members: they get the
    log, but do not count yet.
    """

    def __init__(self, *, key: str, node: str, copy: LocalCopy, effects: list[Effect]) -> None:
        self.members: frozenset[str] = frozenset()
        self.progress: dict[str, Progress] = {}
        self.epoch = 0
        self.commit = 0
        """The last position that the writer has committed."""
        self._key = key
        self._node = node
        self._copy = copy
        self._effects = effects
        self._heartbeat_at = 0.0

    def start_epoch(self, epoch: int, members: Collection[str], now: float) -> None:
        """Starts an epoch with these followers. It keeps what is known about them."""
        self.epoch = epoch
        self.members = frozenset(members)
        self.progress = {node: self.progress.get(node) or Progress(now) for node in members}
        for follower in self.progress.values():
            follower.transfer = None  # it may refuse a part of the epoch before

    def add(self, nodes: Collection[str], now: float) -> None:
        """Adds nodes that will become members. They have no log yet."""
        for node in nodes:
            if node not in self.progress:
                self.progress[node] = Progress(now, joining=True)

    def forget(self, node: str, now: float) -> None:
        """Handles the loss of a copy: its node has a new one."""
        if node in self.progress:
            self.progress[node] = Progress(now)

    def heard(self, node: str) -> None:
        """Handles any sign of life of a follower, or of its node."""
        if (follower := self.progress.get(node)) is not None:
            follower.unanswered = 0
            follower.unreachable = False
            follower.pause = RESEND_SECONDS

    def node_changed(self, node: str, now: float, *, unreachable: bool) -> None:
        """Lets the pause grow while a node is unreachable. One that is back is asked at once."""
        follower = self.progress.get(node)
        if follower is None:
            return

        follower.transfer = None  # a part that was on its way is lost with the connection
        if unreachable:
            follower.unreachable = True
        else:
            self.heard(node)
            follower.asked_at = float("-inf")
            self._ask_silent_followers(now)

    def is_unreachable(self, node: str) -> bool:
        """Returns whether a follower is on a node that is unreachable."""
        return node in self.progress and self.progress[node].unreachable

    def send(self, to: tuple[str, ...], message: AnyCopyMessage) -> None:
        """Sends a message after all changes of the own copy are saved."""
        self._effects += self._copy.send(to, message)

    @property
    def _header(self) -> tuple[str, int, str]:
        """The fields of each `CopyMessage` of this writer."""
        return self._key, self.epoch, self._node

    # --- the quorum ----------------------------------------------------------------------------

    def held_by(self, count: int) -> int:
        """Returns the last position that at least so many members have acknowledged.

        For a count of 0 it is the end of the own copy, as far as a `Save` has been issued.
        """
        if not count:
            return self._copy.saved.last.position
        match = sorted((self.progress[node].match for node in self.members), reverse=True)
        return match[count - 1] if len(match) >= count else 0

    def confirmed_by(self, count: int) -> int:
        """Returns the last read that at least so many members have confirmed."""
        reads = sorted((self.progress[node].confirmed_read for node in self.members), reverse=True)
        return reads[count - 1] if len(reads) >= count else 0

    def most_complete(self) -> str:
        """Returns the member that has most of the log."""
        return max(sorted(self.members), key=lambda node: self.progress[node].match)

    def nearly_complete(self) -> int:
        """Returns how many members have the log, except for entries that may be on their way."""
        enough = self._copy.last.position - IN_FLIGHT_MAX
        return sum(self.progress[node].match >= max(1, enough) for node in self.members)

    def is_filling(self, count: int, now: float) -> bool:
        """Returns whether so many members will be ahead of the commit once their parts arrive."""
        arriving = ahead = 0
        for node in self.members:
            follower = self.progress[node]
            if follower.match > self.commit:
                ahead += 1
            elif follower.transfer is not None and follower.transfer.is_arriving(now):
                arriving += 1
        return arriving > 0 and arriving + ahead >= count

    @property
    def in_sync(self) -> bool:
        """Whether all followers have the whole log and know that it is committed."""
        if not self.progress:  # no message will save the commit position of a single copy
            return self._copy.saved.commit >= self.commit
        return not any(map(self._is_behind, self.progress.values()))

    def _is_behind(self, follower: Progress) -> bool:
        return follower.match < self._copy.last.position or follower.commit < self.commit

    @property
    def due_at(self) -> float:
        """The time from which `tick` has something to do, unless all followers are in sync."""
        if self._copy.saved.commit < self._copy.commit:
            return 0.0

        times = []
        for follower in filter(self._is_behind, self.progress.values()):
            if not follower.unreachable:
                return 0.0
            times.append(follower.asked_at + follower.pause)
        return min(times, default=0.0)

    # --- entries -------------------------------------------------------------------------------

    def append(self, prev: EntryId, entry: Entry, *, is_barrier: bool) -> None:
        """Saves a new entry, and sends it to the followers that have all entries before it.

        An ordinary entry is sent before it is saved, so that all disks work at the same time (R1 in
        `otp.replication`). That is safe: no acknowledgement is read before the step ends, and a
        writer that crashes in between never continues its epoch (R2).

        The barrier, a writer's first entry, goes to all followers, and is saved first. Until it is,
        the next process on this node would accept a repeated `HandOver` of the same epoch.
        """
        to = []
        for node, follower in self.progress.items():
            in_flight = prev.position - follower.match
            ready = follower.next == entry.position and in_flight < IN_FLIGHT_MAX
            if is_barrier or (ready and not follower.joining):
                follower.next = entry.position + 1
                to.append(node)

        save_then_send = self._copy.send(tuple(to), self._append_message(prev, (entry,)))
        if is_barrier:
            self._effects += save_then_send
        else:
            self._effects += reversed(save_then_send)

    def _append_message(self, prev: EntryId, entries: tuple[Entry, ...]) -> Append:
        return Append(*self._header, prev, entries, self.commit)

    def ack(self, message: Ack, now: float) -> None:
        """Notes how much of the log a follower has saved. The writer commits by these numbers."""
        follower = self.progress.get(message.node)
        if follower is None:
            return
        if message.upto > self._copy.last.position:
            raise InvariantViolated(
                f"{message.node} acknowledged {message.upto}, the log ends at "
                f"{self._copy.last.position}"
            )

        follower.joining = False
        follower.asked_at = now
        follower.commit = max(follower.commit, message.commit)
        if message.upto > follower.match:
            follower.match = message.upto
            follower.incarnation = message.incarnation
            follower.behind_since = None
            follower.is_stalled = False

        # If nothing is on its way to a follower that still lacks entries, it gets the next part.
        follower.next = max(follower.next, follower.match + 1)
        if follower.next == follower.match + 1 and follower.match < self._copy.last.position:
            self._send_missing(message.node, follower, follower.match, now)
        elif follower.transfer is not None and follower.transfer.received(follower.match, now):
            follower.transfer = None  # by its next gap, the link may be another one

    def gap(self, message: Gap, now: float) -> None:
        """Handles the report of a follower that it lacks entries."""
        follower = self.progress.get(message.node)
        if follower is None:
            return

        follower.joining = False
        follower.asked_at = now
        if message.went_back:  # safe even if it is late: what is committed stays so
            follower.match = follower.commit = 0
            follower.transfer = None

        after = max(message.after, follower.match)  # the gap may be filled already
        if after >= self._copy.last.position:
            return

        transfer = self._transfer(follower)
        transfer.go_back(after)
        if message.after < follower.match and not transfer.is_waiting(after, now):
            self.remind([message.node])
        self._send_missing(message.node, follower, after, now)

    def remind(self, nodes: Collection[str]) -> None:
        """R19: names the last entry that each follower has acknowledged.

        Only the follower can judge that. Here, a lower position may just be a late message.
        """
        for node in nodes:
            follower = self.progress[node]
            if not follower.match or follower.unreachable:
                continue
            entry = self._copy.entry_id(follower.match)
            if entry is not None:
                known = (follower.incarnation, entry)
                self.send((node,), WriterHeartbeat(*self._header, 0, self.commit, known))

    def _transfer(self, follower: Progress) -> Transfer:
        if follower.transfer is None:
            follower.transfer = Transfer()
        return follower.transfer

    def _send_missing(self, node: str, follower: Progress, after: int, now: float) -> None:
        """Sends the part of the log after a position to a follower that lacks entries."""
        transfer = self._transfer(follower)
        if transfer.is_waiting(after, now):
            return  # each message that overtakes a part, or follows a lost one, reports this gap
        if after < self._copy.first.position:
            self._send_trimmed(node, follower)
            return

        prev = self._copy.entry_id(after)
        assert prev is not None
        entries = transfer.next_part(self._copy, after, now)
        follower.next = after + len(entries) + 1
        self.send((node,), self._append_message(prev, entries))

    def _send_trimmed(self, node: str, follower: Progress) -> None:
        follower.next = self._copy.first.position + 1
        self.send((node,), Trimmed(*self._header, self._copy.first))

    def join(self, message: Join, now: float) -> None:
        """R8: sends the log to a copy that has none, one part after the other."""
        follower = self.progress[message.node]
        follower.joining = True
        follower.asked_at = now

        known = self._copy.entry_id(message.after.position) == message.after
        if message.after.position < self._copy.first.position and follower.transfer is not None:
            follower.transfer.received(message.after.position, now)  # it was trimmed meanwhile
        prev = message.after if known else START

        transfer = self._transfer(follower)
        if transfer.is_waiting(prev.position, now):
            return
        if not known and self._copy.first != START:
            self._send_trimmed(message.node, follower)
            return

        entries = transfer.next_part(self._copy, prev.position, now)
        follower.next = prev.position + len(entries) + 1
        end = follower.next > self._copy.last.position
        adopt = Adopt(*self._header, message.incarnation, prev, entries, self.commit, end)
        self.send((message.node,), adopt)

    # --- heartbeats ----------------------------------------------------------------------------

    def heartbeat(self, read: int, to: Collection[str]) -> None:
        """Sends the commit position. `read` is the last read that needs a confirmation, or 0."""
        self.send(tuple(to), WriterHeartbeat(*self._header, read, self.commit))

    def heartbeat_ok(self, message: HeartbeatOk) -> None:
        """Handles the reply to a heartbeat."""
        follower = self.progress.get(message.node)
        if follower is not None:
            follower.confirmed_read = max(follower.confirmed_read, message.read)
            follower.commit = max(follower.commit, message.commit)

    def tick(self, read: int, now: float) -> None:
        """Repeats what may have been lost. `read` is that of `heartbeat`."""
        self._ask_silent_followers(now)
        if now - self._heartbeat_at < COMMIT_SECONDS:
            return
        self._heartbeat_at = now

        for follower in self.progress.values():
            if follower.transfer is not None and follower.transfer.is_arriving(now):
                follower.behind_since = None  # it is the link that is slow
                follower.is_stalled = False
            elif follower.match < self._copy.last.position:
                follower.behind_since = follower.behind_since or now
                follower.is_stalled = now - follower.behind_since >= STALLED_SECONDS

        if read:
            self.heartbeat(read, self.progress)
        self._send_commit()

    def _send_commit(self) -> None:
        """Tells followers and the own copy what is committed, if no new entry did.

        A follower that has restarted does not know up to where its log is that of this writer. So
        the message contains the id of the last entry that it has acknowledged.
        """
        behind: dict[int, list[str]] = {}
        for node, follower in self.progress.items():
            trimmed = follower.match < self._copy.first.position  # then it gets `Trimmed` first
            if trimmed or follower.unreachable:
                continue
            if follower.commit < min(self.commit, follower.match):
                behind.setdefault(follower.match, []).append(node)
                self._count_ping(node, follower)

        # Even a message to nobody saves the own copy.
        if self._copy.saved.commit < self._copy.commit:
            behind.setdefault(self._copy.last.position, [])

        for match, nodes in behind.items():
            prev = self._copy.entry_id(match)
            assert prev is not None
            self.send(tuple(nodes), self._append_message(prev, ()))

    def _ask_silent_followers(self, now: float) -> None:
        """Asks followers that are behind and silent for the last entry. They reply with a `Gap`."""
        last = self._copy.last
        silent = []
        for node, follower in self.progress.items():
            if follower.unreachable:  # `_send_commit` skips it
                lacks = self._is_behind(follower)
            else:
                lacks = follower.match < last.position
            if lacks and now - follower.asked_at >= follower.pause:
                silent.append(node)
                follower.asked_at = now
                self._count_ping(node, follower)

        if silent:
            self.send(tuple(silent), self._append_message(last, ()))

    def _count_ping(self, node: str, follower: Progress) -> None:
        """Counts a ping. A follower that stays silent has its node monitored."""
        follower.unanswered += 1
        if follower.unreachable:
            follower.pause = min(2 * follower.pause, UNREACHABLE_SECONDS_MAX)
        elif follower.unanswered == UNANSWERED_MAX:
            self._effects.append(WatchNode(node))
