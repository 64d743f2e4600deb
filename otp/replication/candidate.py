"""Failover, first step (pre-vote): a follower decides to replace a writer that is lost.

A follower monitors the writer's process. When that process exits or cannot be reached, the follower
reads the record, and asks the other copies whether they lost the writer, too (`PreVote`). If most
of the copies did, it takes over. So a node that is cut off from the others does not disrupt a
writer that the others can reach. It asks again until it takes over, or a writer replies.

The followers take turns, so that they do not compete. The last one is the writer's own node, whose
process has restarted as a follower.

Across a distance, a take-over lasts longer than a turn. There, the first in line asks for votes
while it reads the record, and those who grant one leave it the time for its claim.

All this affects only speed. Take-overs are safe whoever begins them, since each takes an epoch of
its own (R2).
"""

from __future__ import annotations

from collections.abc import Sequence

from otp.replication import events as r
from otp.replication.local_copy import LocalCopy
from otp.replication.messages import NoCopy, PreVote, PreVoteGranted, Record, majority

TURN_SECONDS = 0.1
"""Time that each follower leaves to the one before it: a take-over usually needs 20 ms."""

FIRST_START_SECONDS = 2.0
"""Time that the others leave to the node which shall write a new log."""

ASK_SECONDS_MAX = 2.0
"""Time between two requests. It doubles each time until then."""

EARLY_SECONDS = 2.5
"""Time for which a request is remembered. It may come before this copy itself loses the writer."""

FAR_SECONDS = 0.04
"""The record store is far if it needs this long to answer."""

YIELD_READS = 5
"""After its first vote for another copy, a follower waits for the time of this many reads of a far
record store, but at most `ASK_SECONDS_MAX`."""

HAND_OVER_SECONDS_MAX = 5.0
"""Time for which a follower that finds itself named as the successor waits for `HandOver`. The wait
ends at once if the writer is lost."""


def take_over_order(members: Sequence[str]) -> list[str]:
    """Returns members, the writer first, in the order in which they may take over from it.

    The follower in the writer's own data centre is the first, so that each data centre keeps a
    follower. The name of a node starts with its data centre: `MI-A-1`. The writer's node is last.
    """
    writer, *followers = members
    centre = _data_centre(writer)
    return [*sorted(followers, key=lambda node: _data_centre(node) != centre), writer]


def _data_centre(node: str) -> str:
    return node.partition("-")[0]


class WriterCandidate:
    """The part of a follower that monitors the writer, and asks for votes when it is lost."""

    def __init__(
        self,
        *,
        key: str,
        node: str,
        copy: LocalCopy,
        effects: list[r.Effect],
    ) -> None:
        self.writer = ""  # the node whose copy is monitored, "" if it is unknown
        self._epoch = 0  # of this writer
        self.lost = False  # that copy has exited or cannot be reached
        self.asleep: Record | None = None
        """The record while the log sleeps: then there is no writer to monitor or to replace."""
        self.near_in_line = False
        """Whether this is one of the two followers that take over first. Only one of them is in the
        writer's data centre, so the other one survives its loss."""
        self.behind = False
        """Whether this copy must first replay a long log: then the others go first."""

        self._key = key
        self._node = node
        self._copy = copy
        self._effects = effects

        # Its turn.
        self._record: Record | None = None  # as read after the loss
        self._in_line = False  # it waits for its turn, which comes at `_ask_at`
        self._ask_at = 0.0
        self._asking = False  # its turn has come: votes count
        self._again_at = 0.0  # the next attempt, if this one leads to nothing
        self._pause = r.RECORD_SECONDS  # before the next attempt

        # The votes.
        self._pre_vote_epoch = 0  # that of the last `PreVote`
        self._voters: tuple[str, ...] = ()  # the nodes that should have the log in that epoch
        self._granted: set[str] = set()
        self._without: set[str] = set()  # nodes without a log
        self._reported: set[str] = set()  # the last `LostQuorum`
        self._asked: dict[str, tuple[int, float]] = {}  # node -> (epoch, time) of its request

        # The record store.
        self._checked = True  # the record was read since the last `follow` or loss
        self._is_read_outdated = False  # the answer on its way may be older than that `follow`
        self._known: Record | None = None  # the last one read; it only says whom to ask early
        self._reading_since: float | None = None
        self._read_seconds = 0.0  # how long the last read took

        # What matters only across a distance.
        self._early_votes: set[str] = set()  # those that came before its turn
        self._early_until = 0.0  # when they expire
        self._yield_until: float | None = None  # set by its first vote after a loss
        self._handed_epoch = 0  # an epoch that the record hands to this node
        self._handed_at = 0.0  # when it first read that record

    @property
    def reachable_writer(self) -> str:
        """The node that serves the log, as far as this follower knows, or an empty text."""
        if self.lost or self.writer == self._node:
            return ""
        return self.writer

    @property
    def waiting(self) -> bool:
        """True if time alone can cause an effect."""
        return self.lost or not self._checked

    # --- the writer ----------------------------------------------------------------------------

    def follow(self, writer: str, epoch: int, now: float) -> None:
        """Monitors the writer of another epoch, or the same one again after a loss."""
        if (writer, epoch) == (self.writer, self._epoch) and not self.lost:
            return

        self.writer = writer
        self._epoch = epoch
        self.lost = False
        self.asleep = None
        self._start_again()
        self._effects.append(r.Watch(writer))
        self._checked = False  # perhaps the record names a newer writer
        self._is_read_outdated = self._reading_since is not None  # a host merges the two reads
        self._read_record(now)

    def copy_down(self, node: str, now: float) -> None:
        """Handles the exit of a monitored process."""
        if node == self.writer and not self.lost:
            self._lose(now)

    def _lose(self, now: float) -> None:
        """Notes that the writer is lost, and begins to look for the next one."""
        self.lost = True
        self._checked = False
        self._start_again()
        self._read_record(now)
        self._ask_early(now)

        # Copies that noticed the loss sooner have asked already.
        asked, self._asked = self._asked, {}
        for node, (epoch, at) in asked.items():
            if epoch == self._epoch and now - at < EARLY_SECONDS:
                self._grant(node, now)

    def _ask_early(self, now: float) -> None:
        """Asks for votes while the record is being read, which saves a round trip.

        The votes count only when the store has confirmed the epoch.
        """
        record = self._known
        if record is None or record.epoch != self._epoch:
            return

        is_first = take_over_order(record.members)[0] == self._node and record.writer != self._node
        if is_first and self._copy.voter and not self.behind and self._read_seconds >= FAR_SECONDS:
            self._early_until = now + EARLY_SECONDS
            others = tuple(node for node in record.members if node != self._node)
            self._effects.append(r.Send(others, PreVote(self._key, self._epoch, self._node)))

    def _start_again(self) -> None:
        """Forgets the turn and the votes of the current attempt."""
        self._record = None
        self._in_line = False
        self._asking = False
        self._pause = r.RECORD_SECONDS
        self._yield_until = None
        self._early_until = 0.0
        self._early_votes.clear()
        self._granted.clear()
        self._without.clear()

    def _read_record(self, now: float) -> None:
        self._again_at = now + r.RECORD_SECONDS
        if self._reading_since is None:
            self._reading_since = now
        self._effects.append(r.GetRecord())

    # --- the choice of a new writer ------------------------------------------------------------

    def record_read(self, record: Record, now: float) -> None:
        """Handles the current record, which may name a new writer."""
        self._checked = not self._is_read_outdated
        self._is_read_outdated = False
        self._known = record
        if self._reading_since is not None:
            self._read_seconds = now - self._reading_since
            self._reading_since = None

        # The log sleeps, or has just woken. Either way, the writer that was known is outdated.
        if record.asleep is not None or self.asleep is not None:
            if record.epoch < self._epoch:
                return  # a late answer
            self._start_again()
            self.writer = ""
            self.lost = False
            if record.asleep is not None:
                self.asleep = record
                self._epoch = record.epoch
                return
            self.asleep = None
            self._epoch = 0

        self.near_in_line = self._node in take_over_order(record.members)[:2]
        if self._awaits_hand_over(record, now):
            self._checked = False
        elif record.writer == self._node:
            if not self.lost:  # the process has restarted
                self.writer = record.writer
                self._lose(now)
            self._epoch = record.epoch
            self._wait_for_turn(record, now)
        elif record.epoch > self._epoch:
            self.follow(record.writer, record.epoch, now)
        elif self.lost:
            self._wait_for_turn(record, now)

    def _awaits_hand_over(self, record: Record, now: float) -> bool:
        """Returns whether the record has overtaken `HandOver`. A take-over would cost an epoch."""
        is_successor = record.writer == self._node and record.is_handed_over
        if not (is_successor and self.reachable_writer and record.epoch == self._epoch + 1):
            return False

        if self._handed_epoch != record.epoch:
            self._handed_epoch = record.epoch
            self._handed_at = now
        return now - self._handed_at < HAND_OVER_SECONDS_MAX

    def _wait_for_turn(self, record: Record, now: float) -> None:
        """Gets in line for the take-over, if this copy may become the writer."""
        first_start = record.authoritative is None
        members = record.authoritative or record.members
        if record.writer == self._node and not first_start:
            self._send_pre_vote(record)  # tells those who monitor this process that it follows
            if len(self._voters) == 1:  # there is no other copy that could reply
                self._report_lost_quorum()

        if self._node not in members or not (self._copy.voter or first_start):
            return
        if not self._in_line:
            self._in_line = True
            followers = [node for node in members if node != record.writer]
            order = take_over_order((record.writer, *followers))
            turn = float(order.index(self._node))
            if self.behind:  # last, but before the next attempt
                turn = len(order) - 1 + turn / 10

            if not first_start:
                self._ask_at = now + turn * TURN_SECONDS
            elif record.writer == self._node:
                self._ask_at = now
            else:
                self._ask_at = now + FIRST_START_SECONDS
            self._again_at = self._ask_at + r.RECORD_SECONDS

        self._record = record
        self.tick(now)

    def tick(self, now: float) -> None:
        """Asks for votes when it is this node's turn, and tries again after a while."""
        if not self.waiting:
            return
        if self._in_line and self._yield_until is not None and now < self._yield_until:
            return

        if self._record is not None and self._in_line and now >= self._ask_at:
            self._ask_at = float("inf")
            self._again_at = now + self._pause
            self._asking = True
            if now < self._early_until and self._record.epoch == self._epoch:
                self._granted |= self._early_votes & {*(self._record.authoritative or ())}
            self._early_until = 0.0
            self._ask(self._record)
        elif now >= self._again_at:
            self._try_again(now)

    def _ask(self, record: Record) -> None:
        """Takes over if enough copies agree. Otherwise it asks for their votes."""
        if len(record.authoritative or ()) <= 1:  # no other copy has a log: none needs to agree
            self._effects.append(r.TakeOverNow(record))
        elif self._has_majority(record):
            self._effects.append(r.TakeOverNow(record))
            self._start_again()
        else:
            self._send_pre_vote(record)

    def _has_majority(self, record: Record) -> bool:
        return len(self._granted) + 1 >= majority(len(record.authoritative or ()))

    def _send_pre_vote(self, record: Record) -> None:
        self._pre_vote_epoch = record.epoch
        with_log = record.authoritative or ()
        self._voters = record.members if record.recovered else with_log

        others = tuple(node for node in with_log if node != self._node)
        self._effects.append(r.Send(others, PreVote(self._key, record.epoch, self._node)))

    def _try_again(self, now: float) -> None:
        """Asks again, or monitors the writer again: it may be reachable.

        A copy that can take over stays ready to vote. It would miss the requests of the others if
        it waited for the network first: a node that drops all packets is found lost after seconds.
        """
        if self._asking or (self.lost and self._copy.voter and not self._checked):
            self._in_line = False
            self._granted.clear()
            self._without.clear()

            self._read_record(now)
            self._again_at = now + self._pause
            self._pause = min(2 * self._pause, ASK_SECONDS_MAX)
            if self.writer != self._node:  # it replies if it serves, also without a record store
                request = PreVote(self._key, self._epoch, self._node)
                self._effects.append(r.Send((self.writer,), request))
        elif self.lost and self.writer != self._node:
            self.follow(self.writer, self._epoch, now)
        else:
            self._start_again()
            self._read_record(now)

    def granted(self, message: PreVoteGranted) -> None:
        """Handles a vote."""
        if self._early_until and message.epoch == self._epoch:
            self._early_votes.add(message.node)

        record = self._record
        asked = self._asking and self._ask_at == float("inf")
        if record is None or not asked or message.epoch != record.epoch:
            return

        if message.node in (record.authoritative or ()):
            self._granted.add(message.node)
        if self._has_majority(record):
            self._effects.append(r.TakeOverNow(record))
            self._start_again()

    def no_copy(self, message: NoCopy) -> None:
        """Handles the report of a node that it has no log."""
        if message.epoch == self._pre_vote_epoch and message.node in self._voters:
            self._without.add(message.node)
            self._report_lost_quorum()

    def _report_lost_quorum(self) -> None:
        """Reports it once if most copies have no log: no writer can get its promises."""
        if not self._copy.voter and self._node in self._voters:
            self._without.add(self._node)
        lost = len(self._without) >= majority(len(self._voters))
        if lost and not self._without <= self._reported:
            self._reported = set(self._without)
            self._effects.append(r.LostQuorum(tuple(sorted(self._without))))

    # --- votes for others ----------------------------------------------------------------------

    def asked(self, message: PreVote, now: float) -> None:
        """Votes for another copy as soon as this one has lost the writer, too."""
        if (message.node, message.epoch) == (self.writer, self._epoch) and not self.lost:
            self._lose(now)  # the writer's process has restarted as a follower

        if message.epoch == self._epoch and self.lost:
            self._grant(message.node, now)
        elif message.epoch >= self._epoch:
            self._asked[message.node] = (message.epoch, now)
            # There is a writer that this copy does not know yet, or the log has woken.
            if message.epoch > self._epoch or self.asleep is not None:
                self._read_record(now)

    def _grant(self, node: str, now: float) -> None:
        """Votes for another copy. Across a distance, it also leaves that copy time for its claim.

        It yields only once, since the other copy may be unable to reach the record store.
        """
        is_rival = node != self.writer and not self._asking and not self._early_until
        if is_rival and self._yield_until is None and self._read_seconds >= FAR_SECONDS:
            self._yield_until = now + min(YIELD_READS * self._read_seconds, ASK_SECONDS_MAX)

        vote = PreVoteGranted(self._key, self._epoch, self._node, self._copy.incarnation)
        self._effects.append(r.Send((node,), vote))
