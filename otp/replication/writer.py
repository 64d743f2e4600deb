"""The writer's state machine: takes over, commits entries, confirms reads, changes its followers.

An entry is committed when a majority of the members holds it: the writer's own copy, and two of
four followers, or one of two. A single copy commits what it has saved.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence

from otp.replication import events as r
from otp.replication.local_copy import InvariantViolated, LocalCopy, LogReader
from otp.replication.messages import (
    Ack,
    Adopt,
    AnyCopyMessage,
    Append,
    Batch,
    CopyMessage,
    Fetch,
    FetchChunk,
    FollowerMessage,
    Gap,
    HandOver,
    HeartbeatOk,
    Join,
    Leave,
    NoCopy,
    Prepare,
    PreVote,
    Promise,
    Record,
    Refuse,
    Trimmed,
    WriterHeartbeat,
    damaged,
    entry_after,
    holders,
    majority,
    owner_for,
)
from otp.replication.progress import Followers
from otp.replication.takeover import Deposed, TakeOver, change_members, next_epoch
from otp.replication.transfer import FIRST_RATE

UNCOMMITTED_MAX = 256
"""Batches in the log that are not committed yet. The process collects commands meanwhile."""

READS_MAX = 4096
"""Reads that wait for a confirmation."""

ALL_FOLLOWERS_SECONDS = 1.0
"""Time for which new members wait until all of them have the log. With a bare majority, the loss
of one more copy would stop the log."""

NO_QUORUM_SECONDS = 1.5
"""Time without a quorum after which the writer stops. Perhaps others can reach a quorum: then one
of them takes over."""

QUORUM_SAVES_MAX = 6
"""Followers also get the time that so many saves take on the writer's disk. If all disks are slow,
another writer would do no better."""

HAND_OVER_SECONDS = 1.0
"""Time for each step of a hand-over: the successor catches up, the record store names it, and it
takes over. If one of the first two takes longer, the writer continues meanwhile."""

ROUND_TRIPS = 8
"""Each of the times above is at least so many measured round trips."""

DISTANT_SECONDS_MAX = 5.0
"""A slow network extends none of them beyond this."""

OFFER_SECONDS_MAX = 10.0
"""Time after which a writer withdraws a hand-over that the record store has not answered. After a
long outage of the store, the successor may be gone."""

STORE_ROUND_TRIPS = 2
"""A request to a replicated record store goes to its leader, and from there to a majority."""

FILL_ENTRIES_MAX = 64
"""Entries that a new follower may lack when it becomes a member: it gets them within moments."""


def followers_needed(record: Record) -> int:
    """Returns how many followers make a majority of the members, together with the writer."""
    return majority(len(record.members)) - 1


class RoundTrip:
    """Measures how long a majority needs to acknowledge an entry, for one entry at a time."""

    def __init__(self) -> None:
        self.position = 0  # of the entry that is timed, or 0
        self.sent_at = 0.0
        self._seconds = 0.0
        self._last_sample = float("inf")

    def add(self, seconds: float) -> None:
        """Adds a sample. The shorter of the last two counts, since one stall is no distance."""
        self._seconds = min(seconds, self._last_sample)
        self._last_sample = seconds

    def extend(self, seconds: float) -> float:
        """Returns a timeout that fits this network. `seconds` is the one for a near network."""
        return max(seconds, min(ROUND_TRIPS * self._seconds, DISTANT_SECONDS_MAX))


class WriterMachine:
    """The state machine of the writer.

    It takes over from the writer of `record`, which a follower has read. `owner` is a text that no
    other process ever had. `barrier` returns the first batch of the epoch of a record. With
    `handed_over`, this process is the writer of `record` already. `no_quorum` is the reason
    with which it stops if too few copies reply.

    It also owns the copy on its node. When a newer writer asks this copy for a promise, the copy
    gives it, and this machine stops.
    """

    def __init__(
        self,
        *,
        key: str,
        node: str,
        owner: str,
        log: LogReader,
        record: Record,
        barrier: Callable[[Record], Batch],
        handed_over: bool = False,
        no_quorum: str = "no quorum",
    ) -> None:
        self.key = key
        self.node = node
        self._no_quorum = no_quorum
        self.copy = LocalCopy(log)
        self.stopped = False
        self.save_seconds = 0.0  # of the last save; the process sets it
        self._effects: list[r.Effect] = []  # of the current step; the other objects add theirs
        self.followers = Followers(key=key, node=node, copy=self.copy, effects=self._effects)
        self.incarnations = dict(record.incarnations)  # the highest number seen of each node's copy

        # The take-over, and changes of the members.
        self._owner = owner
        wanted = record if handed_over else next_epoch(record, writer=node, owner=owner)
        self.takeover = self._take_over(record, wanted, has_log=handed_over)
        self._needed = followers_needed(wanted)  # of the record: it has no followers yet
        self._next: TakeOver | None = None  # claims an epoch with other members, while this serves
        self._wanted: r.ChangeMembers | None = None

        # A hand-over.
        self.successor = ""  # the follower that shall take over
        self._successor_until = self._successor_asked_at = 0.0
        self._offered: Record | None = None  # the last record that was to name a successor
        self._offered_at = 0.0
        self._owed: Record | None = None  # that record, if it came after this writer had continued
        self._handed_over: Record | None = None  # the record with the successor as the writer

        self._start_copies_at = 0.0
        self._make_barrier = barrier
        self._barrier = 0  # the position of the barrier of this epoch, 0 until it is in the log
        self._all_until: float | None = None  # when the wait for all followers ends
        self._reads: deque[tuple[int, int]] = deque()  # (read, commit position at its request)
        self._former: tuple[str, ...] = ()  # members before the current change

        # The clock by which it notices a lost quorum.
        self._state: tuple[object, ...] = ()  # changes with each step towards a goal
        self._progress_at = 0.0  # the last change of `_state`
        self._stepped_at = 0.0
        self._began_at: float | None = None  # the first step
        self._round_trip = RoundTrip()

    def _take_over(self, current: Record, wanted: Record, *, has_log: bool = False) -> TakeOver:
        return TakeOver(
            key=self.key,
            node=self.node,
            copy=self.copy,
            effects=self._effects,
            current=current,
            wanted=wanted,
            has_log=has_log,
        )

    @property
    def epoch(self) -> int:
        """The epoch of this writer, 0 until it has one."""
        return self.takeover.epoch

    @property
    def phase(self) -> str:
        """A `takeover.Phase`, or `stopped`."""
        return "stopped" if self.stopped else self.takeover.phase

    @property
    def commit(self) -> int:
        """The last position that this writer has committed."""
        return self.followers.commit

    @property
    def capacity(self) -> int:
        """The number of batches that may be proposed now; 0 unless the writer serves."""
        if self.phase != "serve" or self.successor:
            return 0
        return max(0, UNCOMMITTED_MAX - (self.copy.last.position - self.commit))

    @property
    def handed_to(self) -> str:
        """The node that has the next epoch, or an empty text."""
        return self.successor if self._handed_over is not None else ""

    @property
    def owed_to(self) -> str:
        """The node that has the next epoch, but needs another `HandOverTo`, or an empty text."""
        return self._owed.writer if self._owed is not None and not self.successor else ""

    @property
    def waiting(self) -> bool:
        """True if time alone can cause an effect: then it needs a `Tick` again and again."""
        return not self._steady or not self.followers.in_sync

    @property
    def rest_seconds(self) -> float:
        """Time after the last step in which a machine that is `waiting` needs no `Tick`."""
        if not self.idle:
            return 0.0
        return max(0.0, self.followers.due_at - self._stepped_at)

    @property
    def idle(self) -> bool:
        """True if it serves, everything is committed, and neither followers nor writer change."""
        return self._steady and self.commit == self.copy.last.position

    @property
    def _steady(self) -> bool:
        changing = self._wanted or self._next or self.successor or self._owed or self._reads
        return self.phase == "serve" and not changing

    def step(self, inputs: Sequence[r.WriterInput], now: float) -> list[r.Effect]:
        """Handles inputs in order; returns the effects to perform, in order.

        Raises OverflowError for a batch beyond `capacity`, and for too many reads.
        """
        if self.stopped:
            return []

        self.copy.begin()
        self._stepped_at = now
        if self._began_at is None:
            self._began_at = now

        # It commits after all inputs, so that many acknowledgements cause one `Committed`.
        handled = 0
        try:
            for item in inputs:
                self._handle(item, now)
                handled += 1
            self._advance(now)
        except Deposed as reason:
            self.stopped = True
            rest = tuple(item for item in inputs[handled:] if isinstance(item, CopyMessage))
            is_offering = self.successor and self._next is not None  # so all is committed
            nothing_lost = self.handed_to or is_offering or not self.epoch
            if nothing_lost:
                self._effects.append(r.Follow(rest))
            else:
                self._effects.append(r.Stopped(str(reason)))
        except InvariantViolated as problem:
            self.stopped = True
            self._effects.append(r.Alarm(f"{self.key} on {self.node}: {problem}"))

        effects = self._effects[:]
        self._effects.clear()
        return effects

    def _handle(self, item: r.WriterInput, now: float) -> None:
        if isinstance(item, CopyMessage):
            self._receive(item, now)
        elif isinstance(item, r.Propose):
            self._propose(item.batch)
        elif isinstance(item, r.Tick):
            self._tick(now)
        elif isinstance(item, r.ConfirmRead):
            self._request_read(item)
        elif isinstance(item, r.RecordRead):
            self._record_read(item.record, now)
        elif isinstance(item, r.ChangeMembers):
            self._fill_new_members(item, now)
        elif isinstance(item, r.HandOverTo):
            self._start_hand_over(item, now)
        elif isinstance(item, r.CheckFollowers):
            self.followers.remind(self.followers.progress)
        elif isinstance(item, r.Trim):
            self._trim(item.upto)
        elif isinstance(item, r.NodeChanged):
            self.followers.node_changed(item.node, now, unreachable=item.unreachable)

        # The next input may already need the followers of the new epoch.
        if not self._barrier and self.takeover.phase == "adopt":
            self._start_epoch(now)

    def _record_read(self, record: Record | None, now: float) -> None:
        """Passes the record to the take-over, and to the claim of the next epoch, if any."""
        serves = self.phase == "serve"
        if serves and record and record.epoch > self.epoch:
            # It was replaced while it was idle and cut off. No copy will ever tell it so.
            if self.node not in holders(record):
                raise Deposed(f"epoch {record.epoch} of {self.key} has no copy on {self.node}")
            if record.asleep is not None:
                raise Deposed(f"{self.key} has fallen asleep in epoch {record.epoch}")
        if record is not None:
            for node, incarnation in record.incarnations.items():
                self._note_incarnation(node, incarnation, now)

        had_epoch = self.epoch
        self.takeover.record_read(record, now)
        if self.epoch and not had_epoch and self._began_at is not None:
            self._round_trip.add((now - self._began_at) / STORE_ROUND_TRIPS)  # a first guess

        if self._next is None:
            return
        if record is not None and self._is_offered(record):
            self._successor_named(record, now)
        else:
            self._next.record_read(record, now)
            if self._next.phase == "adopt":
                self._start_next_epoch(self._next)

    def _start_next_epoch(self, claimed: TakeOver) -> None:
        self._next = None
        self._offered = None
        self._former = self.takeover.record.members
        self.takeover = claimed
        self._wanted = None
        self._barrier = 0
        self._all_until = None

    # --- messages ------------------------------------------------------------------------------

    def _receive(self, message: AnyCopyMessage, now: float) -> None:
        """Handles a message by its epoch: a newer one deposes this writer (R3)."""
        if isinstance(message, Prepare):
            self.takeover.overheard(message)
        if message.key != self.key or not self.epoch or damaged(message):
            return

        self.followers.heard(message.node)
        if message.epoch > self.epoch:
            self._step_down(message)
        elif isinstance(message, PreVote) and self.phase == "serve":
            if message.node in self.followers.progress:
                self.followers.heartbeat(0, (message.node,))  # it can reach this writer
            else:
                self._dismiss(message.node)
        elif message.epoch == self.epoch:
            self._receive_current(message, now)
        elif isinstance(message, Prepare | Append | WriterHeartbeat | Fetch | Adopt):
            refuse = Refuse(self.key, message.epoch, self.node, self.copy.incarnation, self.epoch)
            self.followers.send((message.node,), refuse)
        # All others are late answers to an older writer. This includes `Join`: its copy may be lost
        # again, and a new one reads the record when it gets a message from this writer.

    def _receive_current(self, message: AnyCopyMessage, now: float) -> None:
        if not isinstance(message, FollowerMessage):
            if isinstance(message, Trimmed):  # also true if a lost copy has sent it
                self.takeover.trimmed(message, now)
            return
        if not self._is_current_copy(message, now):
            return

        match message:
            case Ack():
                self.followers.ack(message, now)
            case HeartbeatOk():
                self.followers.heartbeat_ok(message)
                self.takeover.heartbeat_ok(message)
            case Gap():
                self.followers.gap(message, now)
            case Join():
                self._join(message, now)
            case Promise():
                self.takeover.promised(message, now)
            case FetchChunk():
                self.takeover.fetched(message, now)
            case NoCopy():
                self.takeover.no_copy(message, now)
                if message.node in self.followers.progress:
                    self.followers.progress[message.node].joining = True
            case Refuse(promised=promised) if promised > self._newest_own_epoch:
                raise Deposed(
                    f"epoch {self.epoch} of {self.key}: {message.node} promised {promised}"
                )

    @property
    def _newest_own_epoch(self) -> int:
        """This epoch, or the next one during a hand-over.

        An empty copy promises that one as soon as it reads the record. If this writer then became a
        follower, its successor would never get `HandOver`, and each would follow the other.
        """
        is_offering = bool(self.successor) and self._next is not None
        if is_offering or self._handed_over is not None:
            return self.epoch + 1
        return self.epoch

    def _is_current_copy(self, message: FollowerMessage, now: float) -> bool:
        """R8: returns whether a message comes from the node's current copy, not from a lost one."""
        self._note_incarnation(message.node, message.incarnation, now)
        return message.incarnation == self.incarnations.get(message.node, 0)

    def _note_incarnation(self, node: str, incarnation: int, now: float) -> None:
        """A higher number is a new copy, without what the one before has acknowledged."""
        if incarnation > self.incarnations.get(node, 0):
            self.incarnations[node] = incarnation
            self.followers.forget(node, now)

    def _step_down(self, message: AnyCopyMessage) -> None:
        """R3: a newer epoch exists. The own copy promises to accept it, and this writer stops."""
        if isinstance(message, Prepare) and self.copy.voter:
            self.copy.promised = message.epoch
            self.followers.send((message.node,), self.copy.promise(self.key, self.node))
        raise Deposed(f"epoch {self.epoch} of {self.key} was replaced by epoch {message.epoch}")

    def _join(self, message: Join, now: float) -> None:
        """Sends the log to a follower without one. Any other copy is not needed."""
        if message.node in self.followers.progress:
            self.followers.join(message, now)
        elif self.phase == "serve":
            self._dismiss(message.node)

    def _dismiss(self, node: str) -> None:
        leave = Leave(self.key, self.epoch, self.node, self.incarnations.get(node, 0))
        self.followers.send((node,), leave)

    # --- the quorum ----------------------------------------------------------------------------

    def _start_epoch(self, now: float) -> None:
        """R5: the own copy has the whole log; the first entry of this epoch is the barrier.

        Older entries count as committed only together with it. Otherwise a later writer could
        prefer a log without them (Raft, section 5.4.2, figure 8).
        """
        members = [node for node in self.takeover.record.members if node != self.node]
        self.followers.start_epoch(self.epoch, members, now)
        self._needed = followers_needed(self.takeover.record)
        self.followers.commit = self.copy.commit
        self.copy.voter = True

        self._append(self._make_barrier(self.takeover.record), is_barrier=True)
        self._barrier = self.copy.last.position
        if self.takeover.record.status != "active":
            self._round_trip.position = 0  # it would time the start of new copies

    def _advance(self, now: float) -> None:
        """Commits the entries that a majority of copies holds, and confirms reads.

        A new writer's first entry is its barrier. Until a majority has that one, another writer
        could still replace the entries before it, so nothing is committed (R5).
        """
        held = self.followers.held_by(self._needed)
        if 0 < self._round_trip.position <= held:
            self._round_trip.position = 0
            self._round_trip.add(now - self._round_trip.sent_at)

        if self.takeover.phase == "adopt" and held >= self._barrier and self._may_activate(now):
            self.takeover.activate(now)

        if self.takeover.phase == "serve":
            if held >= self._barrier and held > self.commit:
                self.followers.commit = self.copy.commit = held  # saved with the next entry
                self._effects.append(r.Committed(held))
            self._dismiss_former_members()
            self._confirm_reads()
            self._change_members(now)
            self._hand_over(now)

    def _may_activate(self, now: float) -> bool:
        """New members wait a moment until all have the log, so that they may lose a copy."""
        if self.takeover.record.status == "active":
            return True
        if self._all_until is None:
            self._all_until = now + self._round_trip.extend(ALL_FOLLOWERS_SECONDS)
        complete = self.followers.held_by(len(self.followers.members)) >= self._barrier
        return complete or now >= self._all_until

    def _propose(self, batch: Batch) -> None:
        if not self.capacity:
            raise OverflowError(
                f"{self.key} in phase {self.phase} takes no batch: "
                f"{self.copy.last.position - self.commit} are not committed"
            )
        self._append(batch)

    def _append(self, batch: Batch, *, is_barrier: bool = False) -> None:
        """Makes a batch the next entry of the log, and sends it to the followers."""
        prev = self.copy.last
        entry = entry_after(prev, self.epoch, batch)
        self.copy.append(entry)
        self.followers.append(prev, entry, is_barrier=is_barrier)

        if not self._round_trip.position:
            self._round_trip.position = entry.position
            self._round_trip.sent_at = self._stepped_at

    def _trim(self, upto: int) -> None:
        self.copy.trim(upto)
        save = self.copy.save()
        if save is not None:
            self._effects.append(save)

    # --- fresh reads ---------------------------------------------------------------------------

    def _request_read(self, request: r.ConfirmRead) -> None:
        """R12: a majority must confirm that no newer writer exists."""
        if self.phase != "serve" or len(self._reads) >= READS_MAX:
            raise OverflowError(
                f"{self.key} in phase {self.phase} confirms no read: {len(self._reads)} wait"
            )
        self._reads.append((request.read, self.commit))
        self.followers.heartbeat(request.read, self.followers.progress)

    def _confirm_reads(self) -> None:
        if not self._reads:
            return

        if self._needed:
            confirmed = self.followers.confirmed_by(self._needed)
        else:  # nobody can replace a single copy, so it confirms its reads itself
            confirmed, _ = self._reads[-1]

        while self._reads and self._reads[0][0] <= confirmed:
            self._effects.append(r.ReadConfirmed(*self._reads.popleft()))

    # --- other followers (R9), another writer --------------------------------------------------

    def _fill_new_members(self, wanted: r.ChangeMembers, now: float) -> None:
        """Starts to send the log to new followers, while the old ones still make the quorum."""
        late = wanted.ring_version < self.takeover.record.ring_version
        if self.phase != "serve" or self._next is not None or late:
            return  # who asked for it asks again
        if not self.followers.members and len(wanted.members) > 3:
            return  # the record would be that of a recovery

        # Copies that were filled for an earlier request may not be wanted any more.
        old = self._wanted.members if self._wanted is not None else ()
        needed = {self.node, *self.followers.members, *wanted.members}
        for node in sorted(set(old) - needed):
            self.followers.progress.pop(node, None)
            self._dismiss(node)

        self._wanted = wanted
        self.followers.add(self._new_members(), now)
        self._start_copies_at = 0.0
        self._start_missing_copies(now)

    def _new_members(self) -> tuple[str, ...]:
        assert self._wanted is not None
        known = {self.node, *self.followers.members}
        return tuple(node for node in self._wanted.members if node not in known)

    def _unfilled_members(self) -> tuple[str, ...]:
        """Returns the new members that lack too much of the log, and so hold up the change."""
        enough = max(1, self.copy.last.position - FILL_ENTRIES_MAX)
        progress = self.followers.progress
        return tuple(node for node in self._new_members() if progress[node].match < enough)

    def _start_missing_copies(self, now: float) -> None:
        """Asks for the copies that hold up the change, since they may be gone.

        This includes a copy that was filled before. The record does not name it yet, so a node that
        has restarted does not start it again.
        """
        missing = self._unfilled_members()
        if missing and now >= self._start_copies_at:
            self._start_copies_at = now + r.RECORD_SECONDS
            self._effects.append(r.StartCopies(missing))

    def _change_members(self, now: float) -> None:
        """Takes an epoch with the new members as soon as they have the log."""
        if self._wanted is None or self._next is not None or self.successor or self._owed:
            return
        if self._unfilled_members():
            return

        record = change_members(
            self.takeover.record,
            self._wanted.members,
            ring_version=self._wanted.ring_version,
            owner=self._owner,
        )
        self._next = self._take_over(self.takeover.record, record, has_log=True)
        self._next.tick(now)

    def _dismiss_former_members(self) -> None:
        """R7: a former copy is deleted only when the record with the new members is active."""
        former, self._former = self._former, ()
        for node in sorted({*former} - {*self.takeover.record.members}):
            self._dismiss(node)

    def _start_hand_over(self, to: r.HandOverTo, now: float) -> None:
        """Stops accepting batches, so that the successor can catch up."""
        idle = self.phase == "serve" and self._next is None and not self.successor
        successor = self.owed_to or to.node
        if idle and successor in self.followers.members:
            self.successor = successor
            self._successor_asked_at = float("-inf")
            self._begin_hand_over_step(now)

    def _begin_hand_over_step(self, now: float) -> None:
        self._successor_until = now + self._round_trip.extend(HAND_OVER_SECONDS)

    def _hand_over(self, now: float) -> None:
        """Gives the next epoch to the successor, when it has the whole log and all is committed.

        So the successor needs no promises. This writer stops when it gets a message of that epoch.
        """
        if not self.successor:
            return

        match = self.followers.progress[self.successor].match
        is_first_step = self._next is None and self._handed_over is None
        if is_first_step and self.commit == match == self.copy.last.position:
            self._begin_hand_over_step(now)
            if self._owed is not None:
                self._handed_over = self._owed
            else:
                owner = owner_for(self._owner, self.successor)
                self._offered = self._claim_next(self.successor, owner, now)
                self._offered_at = now

        if now >= self._successor_until:
            self._end_hand_over()
        elif self._handed_over is not None and now - self._successor_asked_at >= r.RESEND_SECONDS:
            self._successor_asked_at = now
            hand_over = HandOver(self.key, self.epoch, self.node, self._handed_over, self.copy.last)
            self.followers.send((self.successor,), hand_over)

    def _claim_next(self, writer: str, owner: str, now: float) -> Record:
        """Asks the record store to give the next epoch to a node. Returns the wanted record."""
        current = self.takeover.record
        wanted = next_epoch(current, writer=writer, owner=owner)
        self._next = self._take_over(current, wanted, has_log=True)
        self._next.tick(now)
        return wanted

    def _is_offered(self, record: Record) -> bool:
        offered = self._offered
        if offered is None:
            return False
        return record.epoch == offered.epoch and record.owner == offered.owner

    def _successor_named(self, record: Record, now: float) -> None:
        """Handles the record that gives the next epoch to the successor.

        If it is late, this writer has added entries meanwhile, and must pause once more. That is
        safe: the successor begins only with `HandOver`, which names the last entry of this epoch.
        """
        self._next = None
        self._round_trip.add((now - self._offered_at) / STORE_ROUND_TRIPS)
        if self.successor:
            self._handed_over = record
            self._begin_hand_over_step(now)
        else:
            self._owed = record

    def _end_hand_over(self) -> None:
        """Handles a successor, or a record store, that is late. A pending swap stays pending."""
        successor, self.successor = self.successor, ""
        if self._handed_over is not None or self._owed is not None:
            # The successor may serve, but cannot be reached.
            self._handed_over = None
            raise Deposed(f"{successor} has epoch {self.epoch + 1} of {self.key}, but is silent")

    def _withdraw_old_offer(self, now: float) -> None:
        """Takes the next epoch itself. If it cannot, the record has named the successor."""
        is_offering = self._next is not None and self._next.record.writer != self.node
        if is_offering and now - self._offered_at >= OFFER_SECONDS_MAX:
            self._claim_next(self.node, self._owner, now)

    # --- timers --------------------------------------------------------------------------------

    def _tick(self, now: float) -> None:
        self.takeover.tick(now)
        self._withdraw_old_offer(now)
        if self._next is not None:
            self._next.tick(now)
        elif self._wanted is not None:
            self._start_missing_copies(now)

        last_read = self._reads[-1][0] if self._reads else 0
        self.followers.tick(last_read, now)
        self._stop_without_quorum(now)

    def _stop_without_quorum(self, now: float) -> None:
        """Raises Deposed if nothing goes on for too long.

        Other copies may have a quorum among themselves. They do not replace a writer that some of
        them can reach.
        """
        takeover = self.takeover
        end = self.copy.last.position
        if takeover.phase in ("claim", "activate") or not self._needed:
            self._progress_at = now  # it waits for the record store or its disk, not for copies
            return
        if takeover.phase == "adopt" and self._all_until is not None and now < self._all_until:
            self._progress_at = now  # it has a quorum, and waits for the last followers

        # Any change of these values counts as progress.
        state: tuple[object, ...] = (takeover.phase, self.commit, self._reads and self._reads[0])
        if self.phase != "serve":
            sent = sum(follower.next for follower in self.followers.progress.values())
            state = (*state, len(takeover.promises), end, sent, takeover.fetch_timer.signs_of_life)
        if takeover.fetch_timer.is_expected(now) or self.followers.is_filling(self._needed, now):
            self._progress_at = now  # a slow link is no lost quorum

        idle = self.phase == "serve" and self.commit == end and not self._reads
        if idle or state != self._state:  # an idle writer gets no ticks, so its next wait is new
            self._state = () if idle else state
            self._progress_at = now
        elif self._is_quorum_late(now - self._progress_at):
            raise Deposed(self._no_quorum)

    def _is_quorum_late(self, waited: float) -> bool:
        """Allows for the distance, the disks, and the time of a large entry on a slow link."""
        seconds = self._round_trip.extend(NO_QUORUM_SECONDS) + QUORUM_SAVES_MAX * self.save_seconds
        if waited < seconds:
            return False

        if self.phase == "serve" and self.commit < self.copy.last.position:
            seconds += len(self.copy.entry(self.commit + 1).events) / FIRST_RATE
        return waited >= seconds
