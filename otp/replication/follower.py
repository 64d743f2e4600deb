"""The follower's state machine: acknowledges entries, promises, and gets a lost log again."""

from __future__ import annotations

from collections.abc import Sequence

from otp.replication import events as r
from otp.replication.backoff import Backoff
from otp.replication.candidate import WriterCandidate
from otp.replication.local_copy import InvariantViolated, LocalCopy, LogReader
from otp.replication.messages import (
    RECOVERY_EPOCHS,
    Ack,
    Adopt,
    AnyCopyMessage,
    Append,
    EntryId,
    Fetch,
    FetchChunk,
    Gap,
    HandOver,
    HeartbeatOk,
    Join,
    Leave,
    NoCopy,
    Prepare,
    PreVote,
    PreVoteGranted,
    Record,
    Refuse,
    Trimmed,
    WriterHeartbeat,
    damaged,
)
from otp.replication.takeover import woken
from otp.replication.transfer import PART_WAIT_SECONDS_MAX, Transfer, time_for_size

JOURNAL_SECONDS_MAX = 60.0
"""Time without a reply of the journal after which an empty copy wakes its log instead. It is long,
since after a power failure no copy could become the writer."""
OTHERS_SECONDS = 3.0
"""Time that an empty copy leaves to the others before it wakes its log. They may be empty, too, and
begin to read their journals only while the log sleeps."""
REREAD_SECONDS = 5.0
"""The pause between reads of the record, while others take this copy for their writer. It is long,
since `HandOver` is usually just late."""
WAKE_SECONDS_MIN, WAKE_SECONDS_MAX = 1.0, 3600.0
"""Limits of the time before a copy wakes its log once more. It doubles each time: a copy that is
cut off from the others stays incomplete, and each take-over adds an entry."""


class _Refill:
    """The requests of an empty copy to the writer of one epoch."""

    def __init__(self) -> None:
        self.source = ""  # the node that got the last `Join`
        self.reached: EntryId | None = None  # the end of the parts that have arrived
        self.wait = Backoff(r.RESEND_SECONDS, PART_WAIT_SECONDS_MAX)  # before `Join` is repeated
        self.asked_at = 0.0  # the first `Join` for the next part
        self.has_repeated = False
        self.may_be_early = False  # the writer may have dropped `Join`: it had no followers yet

    def is_repetition(self, end: EntryId) -> bool:
        """Returns whether a part with this end has arrived before, perhaps within a longer one."""
        if self.reached is None:
            return False
        return end == self.reached or (self.has_repeated and end.position < self.reached.position)


class FollowerMachine:
    """The state machine of a follower process.

    A copy without a log, because it is new or lost its RAM, is no voter (R8). It reads the record,
    asks the writer for the log (`Join`), and votes after the last part of it has arrived.

    `noun` is what people call the log.
    """

    def __init__(self, *, key: str, node: str, log: LogReader, noun: str = "log") -> None:
        self.key = key
        self.node = node
        self._noun = noun
        self.copy = LocalCopy(log)
        self.stopped = False
        self._reported = self.visible  # the last `Committed`
        self._matched = 0  # the log equals that of the current writer up to this position (R6)

        # Getting the log from a writer, or giving it to one.
        self._asked_at = self._joined_at = float("-inf")  # the last `GetRecord` and `Join`
        self._writer: str | None = None  # the node that gets `Join`
        self._refill = _Refill()
        self._appending_epoch = 0  # the newest one whose writer is known to have followers
        self._fetched = Transfer()  # to the writer of the promised epoch

        # Getting a log that sleeps.
        self._sleeps_at: EntryId | None = None  # the end of the log that the journal was asked for
        self._journal_until = 0.0  # when the wait for it ends
        self._others_until: float | None = None  # when the wait for the other copies ends
        self._woken_epoch = 0
        self._wake_at = float("-inf")
        self._wake_pause = WAKE_SECONDS_MIN

        # One reply of each type to each writer and epoch: the last one includes the others.
        self._replies: dict[tuple[str, int, type], r.Send] = {}
        self._last_effects: list[r.Effect] = []  # performed after the replies
        self.candidate = WriterCandidate(
            key=key, node=node, copy=self.copy, effects=self._last_effects
        )

    @property
    def phase(self) -> str:
        """`voter`, or `joining` until it has the whole log."""
        return "voter" if self.copy.voter else "joining"

    @property
    def waiting(self) -> bool:
        """True if time alone can cause an effect: then it needs a `Tick` again and again."""
        return not self._settled or self.candidate.waiting

    @property
    def _settled(self) -> bool:
        return self.copy.voter and bool(self.candidate.writer or self.asleep)

    @property
    def asleep(self) -> Record | None:
        """The record, if the log sleeps and this copy has all of it."""
        record = self.candidate.asleep
        copy = self.copy
        if record is None or not copy.voter or copy.promised > record.epoch:
            return None
        return record if record.asleep == copy.last else None

    @property
    def visible(self) -> int:
        """The last position that readers may see: it is committed (R11)."""
        if not self.copy.voter:
            return 0
        return min(self.copy.commit, self.copy.last.position)

    def step(self, inputs: Sequence[r.FollowerInput], now: float) -> list[r.Effect]:
        """Handles inputs in order; returns the effects to perform, in order.

        All inputs together cause at most one `Save` and one `Ack`.
        """
        if self.stopped:
            return []

        self.copy.begin()
        try:
            for item in inputs:
                self._handle(item, now)
                if self.stopped:
                    break
        except InvariantViolated as problem:
            # No `Save` and no reply: the copy stays as it was, for people to examine.
            self.stopped = True
            return [r.Alarm(f"{self.key} on {self.node}: {problem}")]
        return self._effects()

    def _handle(self, item: r.FollowerInput, now: float) -> None:
        match item:
            case r.Tick():
                if not self._settled and now - self._asked_at >= r.RECORD_SECONDS:
                    self._get_record(now)
                self.candidate.tick(now)
            case r.CopyDown(node):
                if node == self._refill.source:
                    self._refill.wait.reset()  # a part that was on its way is lost
                self.candidate.copy_down(node, now)
            case r.Trim(upto):
                self.copy.trim(upto)
            case r.ChangeMembers() | r.HandOverTo() | r.CheckFollowers():
                return  # for a writer: this copy was one when the message was sent
            case r.RecordRead(record):
                self._record_read(record, now)
            case r.Registered():
                self.copy.registered(item)
                self._record_read(item.record, now)
            case _ if item.key == self.key and not damaged(item):
                self._receive(item, now)

    def _receive(self, message: AnyCopyMessage, now: float) -> None:
        match message:
            case Append():
                self._append(message, now)
            case WriterHeartbeat():
                self._heartbeat(message, now)
            case Prepare():
                self._prepare(message, now)
            case Fetch():
                self._fetch(message, now)
            case Adopt():
                self._adopt(message, now)
            case Trimmed():
                self._trimmed(message, now)
            case PreVote() if self.copy.voter:
                self.candidate.asked(message, now)
            case PreVote():
                self._reply_no_copy(message)
            case PreVoteGranted():
                self.candidate.granted(message)
            case NoCopy():
                self.candidate.no_copy(message)
            case HandOver():
                self._take_over(message)
            case Join() if self.copy.voter and message.epoch > self.copy.promised:
                # The record names this copy as the writer, but `HandOver` has not arrived. If its
                # sender had already been replaced, no exit will tell the followers either.
                if now - self._asked_at >= REREAD_SECONDS:
                    self._get_record(now)
            case Leave() if message.epoch >= self.copy.promised:
                if message.incarnation == self.copy.incarnation:
                    self._stop(r.Dismissed())

    def _effects(self) -> list[r.Effect]:
        """Ends a step, and returns its effects in the order in which they must happen."""
        # The save comes first: a reply must not promise or acknowledge what a crash could undo.
        save = self.copy.save()
        effects: list[r.Effect] = [] if save is None else [save]
        effects += self._replies.values()
        effects += self._last_effects
        self._replies = {}
        self._last_effects.clear()

        if self.visible > self._reported:
            self._reported = self.visible
            effects.append(r.Committed(self._reported))
        return effects

    def _reply(self, to: str, message: AnyCopyMessage) -> None:
        # A report of lost entries has its own key, so that no ordinary `Gap` replaces it (R19).
        kind: type = type(message)
        if isinstance(message, Gap) and message.went_back:
            kind = r.WentBack
        self._replies[to, message.epoch, kind] = r.Send((to,), message)

    def _header(self, to: AnyCopyMessage) -> tuple[str, int, str, int]:
        """Returns the fields of a `FollowerMessage` that answers this message."""
        return self.key, to.epoch, self.node, self.copy.incarnation

    def _stop(self, effect: r.Effect) -> None:
        self.stopped = True
        self._last_effects.append(effect)

    def _take_over(self, message: HandOver) -> None:
        """Becomes the writer, unless this copy has changed since the writer's last entry."""
        copy = self.copy
        record = message.record
        same_copy = copy.incarnation == record.incarnations.get(self.node, 0)
        same_log = copy.promised == message.epoch and copy.last == message.last
        if copy.voter and same_copy and same_log:
            self._last_effects.append(r.TakeOverNow(record, handed_over=True))

    # --- promises ------------------------------------------------------------------------------

    def _accepts(self, message: AnyCopyMessage, now: float) -> bool:
        """Returns whether the copy obeys the writer that sent a message; if not, replies why.

        R3: the copy refuses an older writer, and promises a newer one to refuse all older ones.
        R8: a copy without a log does neither.
        """
        if message.epoch < self.copy.promised:
            self._refuse(message)
            return False
        if not self.copy.voter:
            self._reply_no_copy(message)
            self._join_early(message, now)
            return False
        if message.epoch >= self.copy.promised + RECOVERY_EPOCHS:
            # Such a jump of the epoch means that an operator has recovered the log, perhaps without
            # entries that this copy has. So the copy reads the record before it obeys (R16).
            if now - self._asked_at >= r.GAP_SECONDS:
                self._get_record(now)
            return False

        self._promise(message.epoch)
        self.candidate.follow(message.node, message.epoch, now)
        return True

    def _promise(self, epoch: int) -> None:
        """R3: refuses all epochs below this one from now on, and forgets the writer before."""
        if epoch > self.copy.promised:
            self.copy.promised = epoch
            self._matched = 0
            self._refill = _Refill()
            self._fetched = Transfer()
            # An epoch that was handed over in this step is outdated now.
            self._last_effects[:] = (
                effect
                for effect in self._last_effects
                if not (isinstance(effect, r.TakeOverNow) and effect.handed_over)
            )

    def _refuse(self, message: AnyCopyMessage) -> None:
        self._reply(message.node, Refuse(*self._header(message), self.copy.promised))

    def _reply_no_copy(self, message: AnyCopyMessage) -> None:
        self._reply(message.node, NoCopy(*self._header(message)))

    def _prepare(self, message: Prepare, now: float) -> None:
        if self._accepts(message, now):
            self._reply(message.node, self.copy.promise(self.key, self.node))

    def _fetch(self, message: Fetch, now: float) -> None:
        """Sends a part of the log to a new writer, since this copy has the best one."""
        if not self._accepts(message, now):
            return
        if message.incarnation != self.copy.incarnation:
            self._reply_no_copy(message)
            return

        prev = message.after
        last = self.copy.last
        if prev.position < self.copy.first.position:
            self._reply(message.node, Trimmed(self.key, message.epoch, self.node, self.copy.first))
            return

        header = self._header(message)
        if self.copy.entry_id(prev.position) != prev:
            self._reply(message.node, FetchChunk(*header, prev, known=False, entries=(), end=False))
            return
        if self._fetched.is_waiting(prev.position, now):
            return

        entries = self._fetched.next_part(self.copy, prev.position, now)
        end = prev.position + len(entries) == last.position
        self._reply(message.node, FetchChunk(*header, prev, known=True, entries=entries, end=end))

    # --- replication ---------------------------------------------------------------------------

    def _append(self, message: Append, now: float) -> None:
        """Adds and acknowledges the writer's entries, or reports a gap before them."""
        if not self._accepts(message, now):
            return
        if not self.copy.contains(message.prev):
            self._report_gap(message)
            return

        self.copy.merge(message.entries)
        self._matched = max(self._matched, message.prev.position + len(message.entries))
        self._commit(message.commit)

        # A gap that was found earlier in this step is no longer worth a request.
        self._replies.pop((message.node, message.epoch, Gap), None)
        self._acknowledge(message)

    def _trimmed(self, message: Trimmed, now: float) -> None:
        """R17: continues where the writer's log begins. This does not make the copy a voter.

        It is a reply, so the copy knows the writer and its epoch. Any other one is late, or answers
        a `Fetch` of an earlier process on this node.
        """
        writer = self.candidate.writer if self.copy.voter else self._refill.source
        if (message.node, message.epoch) != (writer, self.copy.promised):
            return

        self.copy.continue_after(message.first)
        if self.copy.voter:
            self._matched = max(self._matched, message.first.position)
            self._acknowledge(message)
        else:
            self._continue_after(message.first, message.node, now)

    def _report_gap(self, message: Append) -> None:
        """Asks for the earliest entries that any message of this step has shown to be missing.

        On a slow link, a ping arrives right behind each part. If its reply replaced the refusal of
        that part, the writer would send the same part for ever.
        """
        after = self._agreed(message)
        earlier = self._replies.get((message.node, message.epoch, Gap))
        if earlier is not None and isinstance(earlier.message, Gap):
            after = min(after, earlier.message.after)
        self._reply(message.node, Gap(*self._header(message), after))

    def _agreed(self, message: Append) -> int:
        """Returns the position after which the writer must send its entries again."""
        if message.prev.position > self.copy.last.position:
            return self.copy.last.position
        # The end of this log differs from the writer's. Committed entries are surely the same.
        return max(self.copy.commit, self._matched)

    def _acknowledge(self, message: Append | Adopt | Trimmed) -> None:
        # Not the length of the log: entries of an older writer may follow after `_matched`.
        self._reply(message.node, Ack(*self._header(message), self._matched, self.copy.commit))

    def _commit(self, commit: int) -> None:
        self.copy.commit = max(self.copy.commit, min(commit, self._matched))

    def _heartbeat(self, message: WriterHeartbeat, now: float) -> None:
        """Confirms that this copy knows no newer writer (R12), and learns what is committed."""
        if not self._accepts(message, now):
            return

        if message.acknowledged is not None:
            # R19. Only a newer epoch removes entries, and then this message would be refused.
            incarnation, entry = message.acknowledged
            if incarnation == self.copy.incarnation and not self.copy.contains(entry):
                self._last_effects.append(r.WentBack(entry.position))
                gap = Gap(*self._header(message), self.copy.commit, went_back=True)
                self._reply(message.node, gap)
                return

        self._commit(message.commit)
        ok = HeartbeatOk(*self._header(message), message.read, self.copy.commit)
        self._reply(message.node, ok)

    # --- a copy without a log (R8) -------------------------------------------------------------

    def _get_record(self, now: float) -> None:
        self._asked_at = now
        self._writer = None
        self._last_effects.append(self.copy.ask_record())

    def _record_read(self, record: Record | None, now: float) -> None:
        """Acts on the record: the copy stops, follows the writer, or asks for the log."""
        if record is None:
            self._stop(r.Stopped(f"there is no {self._noun} {self.key}"))
        elif record.asleep and self.node not in record.members:
            if record.epoch >= self.copy.promised:
                self._stop(r.Dismissed())
        elif self.copy.voter:
            self._record_read_as_voter(record, now)
        else:
            self._record_read_while_joining(record, now)

    def _record_read_as_voter(self, record: Record, now: float) -> None:
        if self._is_former_member(record):
            self._stop(r.Dismissed())
            return
        if self.copy.incarnation < record.incarnations.get(self.node, 0):
            self._stop(r.Replaced())
            return

        if record.epoch >= self.copy.promised + RECOVERY_EPOCHS:
            self._promise(record.epoch)
        # R2: an older record is a late answer, or the record store has lost changes. With the
        # next epoch of such a record, a log could have two writers.
        if record.epoch < self.copy.promised:
            return

        self.candidate.record_read(record, now)
        if self.asleep is not None:
            self.copy.commit = self.copy.last.position
        elif self.candidate.asleep is record:  # the log sleeps, but this copy ends elsewhere
            self._wake(record, now)

    def _record_read_while_joining(self, record: Record, now: float) -> None:
        if not self.copy.is_current(record.incarnations.get(self.node, 0)):
            self._get_record(now)
            return
        if record.epoch < self.copy.promised:
            return

        # The lost copy cannot have promised a newer epoch: the record is always first (R2).
        self._promise(record.epoch)
        self.candidate.record_read(record, now)

        has_source = record.writer != self.node or record.recovered
        if record.asleep is not None:
            self._fill_dormant(record, now)
        elif has_source:
            self._writer = record.writer
            self._join_if_due(now)

    def _fill_dormant(self, record: Record, now: float) -> None:
        """Asks the journal for a log that sleeps. If it is not there, a writer must send it.

        The record has the incarnation of this copy. So the lost one can have acknowledged nothing
        after the entry that the record names, and whoever has the log up to there may send it.
        """
        if self._sleeps_at != record.asleep:
            self._sleeps_at = record.asleep
            self._journal_until = now + JOURNAL_SECONDS_MAX
            self._others_until = None

        if now >= self._journal_until:
            if self._others_until is None:
                self._others_until = now + OTHERS_SECONDS
                self._last_effects.append(r.StartCopies(record.members))
            elif now >= self._others_until:
                self._wake(record, now)
        elif now - self._joined_at >= r.RESEND_SECONDS:
            self._writer = self.node
            self._join(now, self.copy.last)

    def _wake(self, record: Record, now: float) -> None:
        """Wakes the log, since this copy lacks a part of it."""
        if record.epoch > self._woken_epoch:
            if now < self._wake_at:
                return
            self._woken_epoch = record.epoch
            self._wake_at = now + self._wake_pause
            self._wake_pause = min(2 * self._wake_pause, WAKE_SECONDS_MAX)
        elif now - self._joined_at < r.RESEND_SECONDS:
            return

        self._joined_at = now
        self._last_effects += (r.SwapRecord(record, woken(record)), r.StartCopies(record.members))

    def _lacks_the_end(self, message: Adopt, now: float) -> bool:
        """Returns whether the journal ends elsewhere than the sleeping log: then it is no help."""
        end = self._sleeps_at
        if end is None or (message.node, message.epoch) != (self.node, end.epoch):
            return False

        last = message.entries[-1].id if message.entries else message.prev
        if message.end and last != end:
            self._journal_until = now
            return True
        self._journal_until = now + JOURNAL_SECONDS_MAX
        return False

    def _is_former_member(self, record: Record) -> bool:
        """Returns whether the log has moved away from this copy.

        R7: a former copy is needed until the record with the new members is active. A copy that
        will be a member is not in the record either, but knows its epoch.
        """
        is_member = record.status == "pending" or self.node in record.members
        return not is_member and record.epoch > self.copy.promised

    def _join_early(self, message: AnyCopyMessage, now: float) -> None:
        """Joins without waiting for the next timer, since a writer has sent a message."""
        has_followers = isinstance(message, Append | WriterHeartbeat)
        if has_followers:
            self._appending_epoch = message.epoch

        refill = self._refill
        if message.epoch > self.copy.promised:
            if self._writer is not None or now - self._asked_at >= r.GAP_SECONDS:
                self._get_record(now)
        elif self._writer == message.node:
            if has_followers and refill.may_be_early and now - self._joined_at >= r.GAP_SECONDS:
                refill.wait.reset()
                refill.has_repeated = True
                self._join(now, self.copy.last)
            else:
                self._join_if_due(now)

    def _join_if_due(self, now: float) -> None:
        """Asks for the next part, unless that may still be on its way."""
        refill = self._refill
        if self._writer == self.node:
            if now - self._joined_at >= r.RESEND_SECONDS:
                self._join(now, self.copy.last)
        elif refill.wait.is_due(now):
            if refill.source:
                refill.wait.grow()
                refill.has_repeated = True
            else:
                refill.asked_at = now
            self._join(now, refill.reached or self.copy.last)

    def _continue_after(self, end: EntryId, source: str, now: float, needed: float = 0.0) -> None:
        """Asks for the next part. `needed` is the time that the last one took.

        It continues after that part, not after the own log: an earlier writer may have sent more.
        """
        refill = self._refill
        if source != self.node:
            if refill.is_repetition(end):
                return  # otherwise each later part would be requested twice
            refill.reached = end
            refill.asked_at = now
            refill.wait.reset(needed)

        self._writer = source
        self._join(now, end)

    def _join(self, now: float, after: EntryId) -> None:
        """Asks the writer, or the journal of this node, for the part after an entry."""
        assert self._writer is not None
        self._joined_at = now
        join = Join(self.key, self.copy.promised, self.node, self.copy.incarnation, after)
        if self._writer == self.node:
            self._last_effects.append(r.ReadJournal(join))  # R16: it has the only log
            return

        refill = self._refill
        refill.source = self._writer
        refill.may_be_early = refill.reached is None and self._appending_epoch < self.copy.promised
        refill.wait.start(now)
        self._reply(self._writer, join)

    def _adopt(self, message: Adopt, now: float) -> None:
        """Adds a part of the writer's log. With the last part the copy is a voter."""
        if message.epoch < self.copy.promised:
            self._refuse(message)
            return
        if self.copy.voter or message.incarnation != self.copy.incarnation:
            return

        self._promise(message.epoch)
        if self._lacks_the_end(message, now):
            self._get_record(now)
            return
        if not self.copy.contains(message.prev):
            return

        self.copy.merge(message.entries)
        if not message.end:
            end = message.entries[-1].id if message.entries else message.prev
            needed = time_for_size(message.entries, now - self._refill.asked_at)
            self._continue_after(end, message.node, now, needed)
            return

        # That was the last part.
        self.copy.voter = True
        self._matched = message.prev.position + len(message.entries)
        self._commit(message.commit)
        self._acknowledge(message)
