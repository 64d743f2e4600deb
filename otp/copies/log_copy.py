"""One copy of a log, without its process: it follows, takes over, and serves as the writer.

The state machines of `otp.replication` decide what happens. This class performs their effects in
order. It changes the store itself; for all else it uses `CopyHost`: in production the process, in
tests the simulator. A subclass and its `CommandQueue` say what the entries mean.

A copy starts as a follower. When the writer is lost, a follower becomes the writer in place. A
writer that hands over becomes a follower in place, and forwards the requests that it still gets. A
writer that was replaced without its consent ends its process, since its state may contain events
that were never committed. The next process is a follower.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, Protocol

from otp.copies.copy_requests import Role
from otp.copies.log_user import ErrorMessages
from otp.replication import events as r
from otp.replication.follower import FollowerMachine
from otp.replication.messages import Ack, AnyCopyMessage, Batch, Record
from otp.replication.writer import WriterMachine

if TYPE_CHECKING:
    from otp.copies.store import Store

WRITER_SECONDS_MAX = 1.5
"""Time without a writer after which callers learn it at once. Less than the timeout of a client's
attempt, which would only see that there is no reply."""
WRITER_REQUESTS = 8
"""With a far record store, that time is as long as this many requests to it take."""
FAR_WRITER_SECONDS_MAX = 5.0
"""Even then, it is no longer than this."""
SLOW_STORE_SECONDS = 1.0
"""Callers learn that the record store is slow if it has not answered for so long."""
TICK_SECONDS = 0.02
"""Interval of the timer when a copy begins to look for a writer, or to take over."""
TICK_SHARE = 0.1
"""Later, the interval is this share of the time so far, up to `RESEND_SECONDS`. Otherwise the
timers of a hundred waiting copies starve the mailroom whose connections they are waiting for."""


_RecordEffect = r.GetRecord | r.RegisterIncarnation | r.SwapRecord
HostEffect = r.Send | _RecordEffect | r.ReadJournal | r.Watch | r.WatchNode | r.StartCopies


class CopyHost(Protocol):
    """The I/O and the clock that a copy needs from its process, or from the simulator."""

    def perform(self, effect: HostEffect) -> None:
        """Starts what an effect asks for. Its answer, if it has one, is a later input."""

    def pass_on(self, sender: Any, node: str) -> None:
        """Forwards a call to the copy on another node."""

    def log(self, text: str) -> None:
        """Writes a line for people."""

    def clock_ms(self) -> int:
        """Returns the time in milliseconds since 1970, for events. Nothing depends on it."""


class CommandQueue(Protocol):
    """Turns the requests of callers into batches, and replies when these are committed."""

    @property
    def waiting(self) -> bool:
        """True if a batch waits for the log, or a caller for a reply."""

    @property
    def proposed(self) -> int:
        """The position of the last batch that has left for the log."""

    def run_turn(self, now_ms: int) -> None:
        """Does what is due at this time. Only the writer calls it, before `inputs`."""

    def inputs(self, capacity: int) -> Sequence[r.ConfirmRead | r.Propose | r.Trim]:
        """Returns reads to confirm, up to `capacity` batches, and entries to drop."""

    def committed(self, upto: int) -> None:
        """Sends the replies that depend on the log up to this position."""

    def read_confirmed(self, number: int) -> None:
        """No newer writer existed when this read was requested."""

    def pause(self) -> bool:
        """Lets new requests wait for a hand-over. Returns whether all earlier ones are answered."""

    def resume(self, now_ms: int) -> None:
        """Continues after `pause`, if there was one: no other copy has taken over."""

    def follow(self) -> None:
        """Another copy is the writer, and nothing is undecided."""

    def take_early(self) -> Iterable[tuple[Any, Any]]:
        """Removes and returns the requests that wait for a writer, each with its sender."""

    def stop(self, reason: str) -> None:
        """Asks all waiting callers to retry."""


class CopyStopped(Exception):
    """The copy has lost its role. Its process must exit, and restarts as a follower."""


class CopiesDiffer(CopyStopped):
    """An invariant does not hold, because of corrupt data or a bug."""


class CopyReplaced(Exception):
    """A newer copy has replaced this one. The process must exit and quarantine its files."""


class CopyDismissed(Exception):
    """The copy is no longer needed. The process must exit and delete its files."""


class CommitLatency:
    """How long the followers need to acknowledge new entries."""

    def __init__(self) -> None:
        self.commits, self.seconds = 0, 0.0
        self._proposed: deque[tuple[int, float]] = deque()  # (position, time)

    def proposed(self, position: int, now: float) -> None:
        """New entries up to this position are on their way to the followers."""
        self._proposed.append((position, now))

    def committed(self, upto: int, now: float) -> None:
        """All entries up to this position are committed."""
        while self._proposed and self._proposed[0][0] <= upto:
            self.seconds += now - self._proposed.popleft()[1]
            self.commits += 1


class LogCopy(ABC):
    """Drives the replication state machines for the copy of the log `key` on `node`.

    `owner` is a text that no other process ever had.
    """

    def __init__(
        self,
        *,
        key: str,
        node: str,
        store: Store,
        host: CopyHost,
        owner: str,
        commands: CommandQueue,
        error_messages: ErrorMessages,
    ) -> None:
        self.key, self.node, self.store = key, node, store
        self.commands, self.error_messages = commands, error_messages
        self._host, self._owner = host, owner
        self.machine: FollowerMachine | WriterMachine = FollowerMachine(
            key=key, node=node, log=store, noun=error_messages.one
        )
        self._inputs: list[Any] = [r.Tick()]
        self._hand_over: r.HandOverTo | None = None  # waits until all earlier commands are answered
        self._no_writer_since = float("inf")
        self._searching_since = float("inf")
        self._store_asked_at: float | None = None  # the oldest request without an answer
        self._store_seconds = 0.0  # how long the last answer took
        # For the subclass:
        self._search_tick_seconds = TICK_SECONDS
        self._message_at = 0.0  # the last input that was no `Tick`
        self._saved_bytes = 0  # of all events that this process has saved
        self._latency = CommitLatency()

    # ------------------------------------------------------------ what a subclass adds

    @property
    @abstractmethod
    def busy(self) -> bool:
        """True if the copy needs a `Tick` again and again."""

    @property
    @abstractmethod
    def tick_seconds(self) -> float:
        """Time after which a busy copy needs a `Tick`."""

    @abstractmethod
    def _barrier(self, record: Record) -> Batch:
        """Returns the first batch of the epoch of this record."""

    @abstractmethod
    def _serve(self) -> None:
        """Starts to carry out commands: this copy is the writer, and has the whole log.

        It is called again after each change of the members.
        """

    @abstractmethod
    def _fold(self, now: float) -> None:
        """Adds committed entries to the state, if it is time. It is called after each step."""

    # ------------------------------------------------------------ the role

    @property
    def role(self) -> Role:
        """The current role."""
        return "writer" if isinstance(self.machine, WriterMachine) else "follower"

    @property
    def followed_writer(self) -> str:
        """The node of the writer, if this copy is a follower that can reach it."""
        machine = self.machine
        return machine.candidate.reachable_writer if isinstance(machine, FollowerMachine) else ""

    @property
    def visible(self) -> int:
        """The last position that readers may see."""
        if isinstance(self.machine, WriterMachine):
            return self.machine.commit
        return self.machine.visible

    # ------------------------------------------------------------ inputs

    def take(self, item: r.WriterInput) -> None:
        """Adds an input for the next `step`."""
        if isinstance(item, r.HandOverTo):
            if isinstance(self.machine, WriterMachine):
                self._hand_over = item
        elif not isinstance(item, r.NodeChanged) or isinstance(self.machine, WriterMachine):
            self._inputs.append(item)

    def step(self, now: float) -> None:
        """Handles all inputs together, and performs the effects.

        Raises `CopyStopped`, `CopyReplaced`, `CopyDismissed`, and the errors of the store.
        """
        if self._only_late_acks():
            return

        self._add_proposals(now)
        if any(not isinstance(item, r.Tick) for item in self._inputs):
            self._message_at = now
        if self._store_asked_at is not None:
            self._time_store(self._store_asked_at, now)

        # Effects can cause new inputs, and a commit makes room for more batches.
        while self._inputs:
            inputs, self._inputs = self._inputs, []
            for effect in self.machine.step(inputs, now):
                self._perform(effect, now)
            self._add_proposals(now)

        self._serve_callers(now)
        self._fold(now)
        self._back_off(now)

    def _time_store(self, asked_at: float, now: float) -> None:
        if any(isinstance(item, r.RecordRead | r.Registered) for item in self._inputs):
            self._store_seconds = now - asked_at
            self._store_asked_at = None

    def _back_off(self, now: float) -> None:
        """Slows the timer down while the copy waits for a writer or a quorum."""
        if self.machine.phase != "serve" and self.machine.waiting:
            self._searching_since = min(self._searching_since, now)
            seconds = (now - self._searching_since) * TICK_SHARE
            self._search_tick_seconds = min(max(seconds, TICK_SECONDS), r.RESEND_SECONDS)
        else:
            self._searching_since = float("inf")
            self._search_tick_seconds = TICK_SECONDS

    def _only_late_acks(self) -> bool:
        """Returns whether the inputs are acknowledgements of entries that are committed already.

        They wait for the next command or tick, so that they do not delay the next command.
        """
        if not isinstance(self.machine, WriterMachine) or not self.machine.idle:
            return False
        is_unreachable = self.machine.followers.is_unreachable  # then the next tick may be far off
        late = self._hand_over is None and not self.commands.waiting
        return late and all(isinstance(i, Ack) and not is_unreachable(i.node) for i in self._inputs)

    def _add_proposals(self, now: float) -> None:
        """Gives a serving writer the batches and the reads that its commands have prepared."""
        if isinstance(self.machine, WriterMachine) and self.machine.phase == "serve":
            self.commands.run_turn(self._host.clock_ms())

            # The proposals go first: they fit the present capacity, which other inputs may reduce.
            proposals = self.commands.inputs(self.machine.capacity)
            self._inputs[:0] = proposals
            if any(isinstance(item, r.Propose) for item in proposals):
                self._latency.proposed(self.commands.proposed, now)

            # A hand-over begins only when all callers so far have their answers.
            if self.machine.owed_to:
                self._hand_over = r.HandOverTo(self.machine.owed_to)
            if self._hand_over is not None and self.commands.pause():
                self._inputs.append(self._hand_over)
                self._hand_over = None

    # ------------------------------------------------------------ effects

    def _perform(self, effect: r.Effect, now: float) -> None:
        match effect:
            case r.Send():  # the most frequent one
                self._host.perform(effect)
            case r.Save():
                self.store.apply(effect)
                self._saved_bytes += sum(len(entry.events) for entry in effect.entries)
            case r.Committed(upto):
                self.commands.committed(upto)
                self._latency.committed(upto, now)
            case r.ReadConfirmed(read):
                self.commands.read_confirmed(read)
            case r.TakeOverNow():
                self._take_over(effect)
            case r.Serving():
                self._serve()
            case r.LostQuorum(without):
                remedy = self.error_messages.lost_quorum.format(key=self.key)
                self._host.log(f"lost quorum, no usable copy on {', '.join(without)}; {remedy}")
            case r.Stopped(reason):
                self.commands.stop(reason)
                raise CopyStopped(reason)
            case r.Follow(messages):
                self._follow(messages)
            case r.WentBack(position):
                text = f"this copy has gone back in time: it has lost entry {position}"
                self._host.log(f"{text}, and is refilled; never restore an old folder")
            case r.Replaced():
                text = f"the record of {self.key} has a newer copy of {self.node}"
                self.commands.stop(text)
                raise CopyReplaced(text)
            case r.Dismissed():
                self.commands.stop("this copy is no longer needed")
                raise CopyDismissed
            case r.Alarm(text):
                self.commands.stop(text)
                raise CopiesDiffer(f"inconsistent logs: {text}")
            case r.SwapRecord() | r.GetRecord() | r.RegisterIncarnation():
                if self._store_asked_at is None:
                    self._store_asked_at = now
                if isinstance(effect, r.SwapRecord):
                    self._swap_record(effect)
                else:
                    self._host.perform(effect)
            case _:
                self._host.perform(effect)

    def _swap_record(self, effect: r.SwapRecord) -> None:
        """Changes the record. A subclass may delay or drop it: the state machines repeat it."""
        self._host.perform(effect)

    def _take_over(self, effect: r.TakeOverNow) -> None:
        """Becomes the writer in place."""
        self.machine = WriterMachine(
            key=self.key,
            node=self.node,
            owner=self._owner,
            log=self.store,
            record=effect.record,
            barrier=self._barrier,
            handed_over=effect.handed_over,
            no_quorum=self.error_messages.no_quorum,
        )
        self._inputs.append(r.Tick())

    def _follow(self, messages: tuple[AnyCopyMessage, ...]) -> None:
        """Becomes a follower in place: everything that this writer has decided is committed."""
        self.commands.follow()
        self._hand_over = None
        self.machine = FollowerMachine(
            key=self.key, node=self.node, log=self.store, noun=self.error_messages.one
        )
        self._inputs += [*messages, r.Tick()]

    # ------------------------------------------------------------ callers of a follower

    def _serve_callers(self, now: float) -> None:
        """Forwards the calls to the writer. Without a writer, they wait for a while."""
        if isinstance(self.machine, FollowerMachine):
            writer = self.machine.candidate.reachable_writer
        else:
            writer = self.machine.handed_to
            if self._hand_over is None and not self.machine.successor:
                self.commands.resume(self._host.clock_ms())
        if writer or self.machine.phase == "serve":
            self._no_writer_since = float("inf")
        else:
            self._no_writer_since = min(self._no_writer_since, now)
        if writer:
            for _, sender in self.commands.take_early():
                self._host.pass_on(sender, writer)
        elif now - self._no_writer_since >= WRITER_SECONDS_MAX and self.commands.waiting:
            far_seconds = min(WRITER_REQUESTS * self._store_seconds, FAR_WRITER_SECONDS_MAX)
            if now - self._no_writer_since >= far_seconds:
                self.commands.stop(self._why_no_writer(now))

    def _why_no_writer(self, now: float) -> str:
        messages = self.error_messages
        slow = "the record store is slow or down"
        asked_at = self._store_asked_at
        if self.machine.phase in ("claim", "activate"):
            return f"{slow}, so the {messages.one} has no writer yet"
        if asked_at is None or now - asked_at < SLOW_STORE_SECONDS:
            return messages.no_quorum
        if self.machine.phase == "joining":
            return f"{slow}, so the {messages.one} has no writer yet"
        return f"{messages.no_quorum}, or {slow}"  # a node that is cut off reaches neither
