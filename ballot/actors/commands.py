"""Executes each command of an election exactly once, on its writer.

The writer decides a command, records its event, and replies after the commit.

- A retry gets the first reply: its command id is in the log (R10).
- A refusal is computed again for each retry.
- Each reply waits until the log that it depends on is committed. This includes refusals and reads,
  because a new writer may not have the uncommitted entries.
- Refusals and reads also wait until two followers confirm that no newer writer exists (R12). Else a
  writer that was frozen and replaced would refuse voters, because it missed the opening.

Replies that wait are lost with their writer, and the clients retry.
"""

from __future__ import annotations

import itertools
import os
import sys
import traceback
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, TypeAlias

import msgspec
from msgspec import UNSET

from ballot.actors.ledger import Ledger
from ballot.authorization import REFUSAL, Officers
from ballot.election import messages as m
from ballot.election import opening
from ballot.election.codes import code_hash
from ballot.election.officers import CLUSTER, NEEDS_NO_OFFICER, SCHEDULE, officer_name
from ballot.election.permits import permit_of
from ballot.election.rules import (
    WRONG_CODE,
    decide,
    has_codes,
    is_secret,
    next_change,
    recorded_actor,
    scheduled,
)
from ballot.requests import (
    Caller,
    ClientRequest,
    CommandBatch,
    GetOffice,
    GetOutcome,
    GetPresent,
    GetProjection,
    GetVoter,
    OfficeStatus,
    Outcome,
    VoterStatus,
    reply_to_all,
)
from otp.replication import events as r
from otp.replication import messages

if TYPE_CHECKING:
    from otp.copies.store import Store

REPLIES_WAITING_MAX = 65_536
"""Limit of answers that wait for a commit: seconds of the highest load."""
REQUESTS_WAITING_MAX = 5_000
"""Limit of requests that wait until the writer serves: two seconds of the highest load."""
UNCONFIRMED_MAX = 20_000
"""Limit of refusals and reads that wait for the followers' confirmation."""
ROUNDS_MAX = 8
"""Limit of confirmations in flight. Each is for all refusals and reads that wait at its start."""
BATCH_EVENTS_MAX = 2_000
"""Limit of events in one batch, so that it does not delay the next one for long."""
BATCH_BYTES_MAX = 1 << 20
"""Limit of bytes in one batch; a larger event gets a batch of its own."""
FOLD_ENTRIES_MAX, FOLD_EVENTS_MAX, FOLD_BYTES_MAX = 500, 4_000, 1 << 20
"""What a copy folds before it handles the next messages: about 20 ms."""

BALLOTS = (m.BallotCasted, m.BallotReplaced, m.EnvelopeCasted)
"""The events of `CastBallot` and `CastEnvelope`."""
ABSENT_MS = int(float(os.environ.get("BALLOT_ABSENT_SECONDS", opening.ABSENT_MS / 1000)) * 1000)
"""See `opening.ABSENT_MS`. Another value is for tests."""

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(m.LogEvent).decode
_decode_command = msgspec.msgpack.Decoder(m.Command).decode


class ReplyQueue[Item]:
    """Replies that wait until the log that they depend on is committed.

    Its length is the number of answers in them.
    """

    def __init__(self, *, waiting_max: int = REPLIES_WAITING_MAX) -> None:
        self._waiting: deque[tuple[int, Item, int]] = deque()
        self._answers = 0
        self._max = waiting_max

    def __len__(self) -> int:
        return self._answers

    @property
    def full(self) -> bool:
        """True if the writer must not accept more commands now."""
        return self._answers >= self._max

    def hold(self, position: int, item: Item, *, answers: int = 1) -> None:
        """Keeps `item` until `position` and all items before it are released.

        Raises OverflowError when the queue is full; check `full` first.
        """
        if self.full:
            raise OverflowError(f"reply queue is full: {self._answers} replies are waiting")

        # Positions never decrease in the queue: a reply may be late, but never early.
        last = self._waiting[-1][0] if self._waiting else 0
        self._waiting.append((max(position, last), item, answers))
        self._answers += answers

    def release(self, upto: int) -> list[Item]:
        """Removes and returns the items whose position is committed, in order."""
        waiting = self._waiting
        released = []
        while waiting and waiting[0][0] <= upto:
            _, item, answers = waiting.popleft()
            self._answers -= answers
            released.append(item)
        return released

    def drain(self) -> list[Item]:
        """Removes and returns all items, because the writer stops."""
        return self.release(sys.maxsize)


class BatchQueue:
    """New events that wait for the log, in batches. The place of each event is final.

    `proposed` is the position of the last batch that left the queue.
    """

    def __init__(self) -> None:
        self.proposed = 0
        self._batches: deque[list[bytes]] = deque()
        self._last_batch_bytes = 0

    def __bool__(self) -> bool:
        return bool(self._batches)

    @property
    def end(self) -> int:
        """Last position of the log once it contains all batches of the queue."""
        return self.proposed + len(self._batches)

    def add(self, event: bytes) -> tuple[int, int]:
        """Adds an event and returns its place: the position of its batch, and its leaf there."""
        batches = self._batches
        size = self._last_batch_bytes + len(event)
        if not batches or size > BATCH_BYTES_MAX or len(batches[-1]) >= BATCH_EVENTS_MAX:
            batches.append([])
            size = len(event)

        batch = batches[-1]
        self._last_batch_bytes = size
        batch.append(event)
        return self.proposed + len(batches), len(batch) - 1

    def complete(self) -> int:
        """Ends the last batch: later events get another one. Returns its position."""
        self._last_batch_bytes = BATCH_BYTES_MAX
        return self.end

    def event_at(self, position: int, leaf: int) -> bytes:
        """Returns an event that is still in the queue."""
        return self._batches[position - self.proposed - 1][leaf]

    def take_barrier(self, event: bytes) -> messages.Batch:
        """Removes and returns the oldest batch, or a new one, with one more event at its end.

        So the places of the events that wait do not change.
        """
        events = self._batches.popleft() if self._batches else []
        self.proposed += 1
        return messages.batch([*events, event])

    def take(self, count_max: int) -> list[messages.Batch]:
        """Removes and returns the oldest batches."""
        count = min(count_max, len(self._batches))
        self.proposed += count
        return [messages.batch(self._batches.popleft()) for _ in range(count)]


Reply = Callable[[Any], None]
"""Sends the answer to a command or a read."""


class Answers:
    """Collects the replies to a batch of commands, and sends them once the last is certain.

    `recorded` are the answers to commands whose events wait for their commit, by number.
    """

    __slots__ = ("_answers", "_left", "_sender", "recorded")

    def __init__(self, sender: Caller, count: int) -> None:
        self._sender = sender
        self._left = count
        self._answers: list[m.Answer | None] = [None] * count
        self.recorded: dict[int, m.Recorded] = {}

    def put(self, number: int, answer: m.Answer) -> None:
        """Sets the answer to one command."""
        self._answers[number] = answer
        self._left -= 1
        if not self._left:
            self._sender.reply(self._answers)

    def put_recorded(self, retry: m.Retry | None) -> None:
        """Sets all answers in `recorded`, or `retry` instead of them."""
        for number, answer in self.recorded.items():
            self.put(number, retry or answer)


Read: TypeAlias = GetOutcome | GetVoter | GetOffice


class Unconfirmed(msgspec.Struct, frozen=True, gc=False):
    """A caller whose reply waits for confirmation that this process is still the writer.

    An answer was decided when the log ended at `position`. A read is answered after the round.
    """

    reply: Reply
    answer: m.Refused | m.Recorded | Read
    position: int


class _WriterNeeded(Exception):
    """A command would change a dormant election, which must wake first."""


class Commands:
    """Executes commands against the writer's state, and tracks the callers that await a reply."""

    def __init__(
        self,
        key: str,
        log: Store,
        ledger: Ledger,
        *,
        officers: Officers,
        count: Callable[[Caller], None],
    ) -> None:
        """`count` forwards the request for a result to a process that counts."""
        self._key = key
        self._log = log
        self._ledger = ledger
        self._officers = officers
        self._count = count

        self._committed = 0
        self._replies: ReplyQueue[tuple[Reply, Any]] = ReplyQueue()
        self._serving = self._paused = False
        self.replaying = False
        """This copy is the writer, but has not folded its whole log: call `serve` again."""
        # Requests that arrived before this copy was the writer, or while it hands over.
        self._early: deque[tuple[ClientRequest, Caller]] = deque()

        self._batches = BatchQueue()
        self._unconfirmed: list[Unconfirmed] = []  # these wait for the next round
        self._rounds: dict[int, list[Unconfirmed]] = {}  # in flight
        self._round_numbers = itertools.count(1)

    @property
    def waiting(self) -> bool:
        """True if a batch waits for the log, or a caller for a reply."""
        return bool(
            self._batches or self._unconfirmed or self._rounds or self._early or len(self._replies)
        )

    @property
    def proposed(self) -> int:
        """The position of the last batch that has left for the log."""
        return self._batches.proposed

    def barrier(self, event: m.EpochStarted) -> messages.Batch:
        """Returns the first batch of a new epoch."""
        return self._batches.take_barrier(_encode(event))

    def fold_some(self, upto: int) -> None:
        """Folds the next slice of the log, but no entry after a position. Raises `UnknownEvent`."""
        ledger = self._ledger
        size = 0
        count = max(0, min(upto - ledger.position, FOLD_ENTRIES_MAX))
        last_event = ledger.election.version + FOLD_EVENTS_MAX

        for entry in itertools.islice(self._log.scan(ledger.position + 1), count):
            ledger.fold(entry)
            size += len(entry.events)
            if ledger.election.version >= last_event or size >= FOLD_BYTES_MAX:
                return

    def serve(self, now_ms: int) -> None:
        """Folds a slice of the log. After the last one, handles the commands that arrived early.

        After a change of the members the writer only continues.
        """
        if self._serving:
            return

        end = self._log.state().last.position
        self.fold_some(end)
        self.replaying = self._ledger.position < end
        if not self.replaying:
            self._batches.proposed = end
            self._serving = True
            self._handle_early(now_ms)

    def _handle_early(self, now_ms: int) -> None:
        if self._serving and not self._paused:
            for request, sender in self.take_early():
                self.handle(request, sender, now_ms)

    def pause(self) -> bool:
        """Lets new requests wait. Returns whether all earlier ones are answered."""
        self._paused = True
        deciding = self._batches or self._unconfirmed or self._rounds or len(self._replies)
        return not deciding

    def resume(self, now_ms: int) -> None:
        """Continues after `pause`: no other copy has taken over."""
        if self._paused:
            self._paused = False
            self._handle_early(now_ms)

    def follow(self) -> None:
        """Another copy is the writer, and nothing is undecided. From now on the caller folds."""
        if self._serving:
            self._ledger.position = self._log.state().last.position
        self._serving = self._paused = self.replaying = False

    # ------------------------------------------------------------ commands

    def handle(self, request: ClientRequest, sender: Caller, now_ms: int) -> None:
        """Carries out commands, or starts a linearizable read. Replies when it is certain."""
        if self._paused or not self._serving:
            self._queue(request, sender)
        else:
            self._handle(request, sender, now_ms)

    def answer_asleep(self, request: ClientRequest, sender: Caller, now_ms: int) -> bool:
        """Answers as a writer would, unless the log would change. Returns whether it has.

        The ledger must have the whole log, and no writer may exist.
        """
        self._batches.proposed = self._committed = self._ledger.position
        try:
            self._handle(request, sender, now_ms)
        except _WriterNeeded:
            return False
        return True

    def _handle(self, request: ClientRequest, sender: Caller, now_ms: int) -> None:
        if isinstance(request, GetOutcome):
            self._confirm(partial(self._answer_read, sender, request), request)
        elif isinstance(request, (GetVoter, GetOffice)):
            self._confirm(sender.reply, request)
        elif isinstance(request, (GetProjection, GetPresent)):
            self._project(request, sender)
        elif self._replies.full:
            reply_to_all(request, sender, m.Retry("reply queue is full; retry with the same id"))
        else:
            # The schedule comes first, so that no ballot is accepted after the closing time.
            self.run_turn(now_ms)
            self._carry_out(request, sender, now_ms)

    def run_turn(self, now_ms: int) -> None:
        """Opens or closes the election if its time has come."""
        while self._serving and not self._paused:
            command = scheduled(self._ledger.election, now_ms)
            if command is None:
                return
            digest = m.payload_hash(command)
            if not isinstance(digest, bytes):
                return

            decision = self._apply_rules(command, now_ms, digest)
            if isinstance(decision, m.Refused):
                print(f"{self._key}: the schedule failed: {decision.text}", file=sys.stderr)
                return
            self._record(decision)

    def next_change(self, now_ms: int) -> int | None:
        """Returns when the schedule needs `run_turn`, in ms since 1970."""
        return next_change(self._ledger.election, now_ms) if self._serving else None

    def _carry_out(self, request: CommandBatch, sender: Caller, now_ms: int) -> None:
        """Decides each command of a batch. The sender gets all answers in one reply."""
        answers = Answers(sender, len(request.commands))
        recorded = answers.recorded
        for number, encoded in enumerate(request.commands):
            answer = self._decide(encoded, answers, number, now_ms, request.token)
            if isinstance(answer, m.Recorded):
                recorded[number] = answer
            elif answer is not None:
                answers.put(number, answer)

        if recorded:  # one reply for all, when the last of them is committed
            last = max(answer.position for answer in recorded.values())
            self._reply(answers.put_recorded, None, last, answers=len(recorded))

    def _project(self, request: GetProjection | GetPresent, sender: Caller) -> None:
        """Answers a reader with the writer's state, once all of that state is committed."""
        position = self._batches.complete()
        if position < request.seen:
            sender.reply(m.Retry("another copy has become the writer; retry"))
        else:
            self._reply(sender.reply, self._ledger.project(request, position), position)

    def _queue(self, request: ClientRequest, sender: Caller) -> None:
        if len(self._early) >= REQUESTS_WAITING_MAX:
            retry = m.Retry("the writer is changing and its queue is full; retry")
            reply_to_all(request, sender, retry)
        else:
            self._early.append((request, sender))

    def take_early(self) -> deque[tuple[ClientRequest, Caller]]:
        """Removes and returns the requests that wait for a writer."""
        early, self._early = self._early, deque()
        return early

    def _reply(self, reply: Reply, answer: Any, position: int, *, answers: int = 1) -> None:
        """Replies as soon as the log is committed up to this position."""
        if position <= self._committed:
            reply(answer)
        elif self._replies.full:
            reply(m.Retry("reply queue is full; retry with the same id"))
        else:
            self._replies.hold(position, (reply, answer), answers=answers)

    def _decide(
        self, encoded: msgspec.Raw, answers: Answers, number: int, now_ms: int, token: str
    ) -> m.Recorded | m.Refused | None:
        """Returns the answer to a recorded command, or a refusal that does not depend on the log.

        All other commands get their answers later, by `answers.put`.
        """
        try:
            command = _decode_command(encoded)
        except (msgspec.DecodeError, RecursionError) as error:
            return m.Refused("bad_command", f"the command cannot be decoded: {error}")

        # The token settles who sends it, before the command is hashed or looked up.
        permit = None
        if not isinstance(command, NEEDS_NO_OFFICER):
            permit = permit_of(self._ledger.election, command, token)
            actor = permit.actor if permit else self._actor(command, token)
            if not actor:
                return m.Refused("not_authorized", REFUSAL)
            if actor != command.actor:
                command = msgspec.structs.replace(command, actor=actor)
        if command.key != self._key:
            return m.Refused(
                "no_such_election", f"this election is {self._key}, not {command.key[:80]!r}"
            )
        if command.actor == SCHEDULE and self._has_codes:
            return m.Refused("not_authorized", f"the actor name {SCHEDULE!r} is reserved")

        # A client that got no answer sends its command again, and the rules might refuse it by now.
        # So a retry is recognized first, and gets the original answer (R10 in `otp.replication`).
        digest = m.payload_hash(command)
        if isinstance(digest, m.Refused):
            return digest
        known = self._find(command)
        if known is not None:
            event, (position, leaf) = known
            if event.payload_hash != digest:
                text = "this command id was already used for a different command"
                self._reply(partial(answers.put, number), m.Refused("id_reused", text), position)
                return None

            recorded = m.Recorded(position, leaf, event.version)
            if not isinstance(event, BALLOTS) or not self._has_codes:
                return recorded

            # The answer also names the voter's current ballot, which makes it a read (R12).
            present = self._ledger.election.present.get(event.actor, b"")
            recorded = msgspec.structs.replace(recorded, present=present)
            self._confirm(partial(answers.put, number), recorded)
            return None

        if permit and permit.follows:  # the first question has taken the step, so this one must
            command = msgspec.structs.replace(command, seen=self._ledger.election.changed)

        # Another writer may have taken over unnoticed, so the rules may have seen an old state. A
        # commit would reveal that, but a refusal adds nothing to the log. So it waits until the
        # followers confirm this writer (R12 in `otp.replication`).
        decision = self._apply_rules(command, now_ms, digest)
        if isinstance(decision, m.Refused):
            self._confirm(partial(answers.put, number), decision)
            return None
        return self._record(decision)

    def _actor(self, command: m.Command, token: str) -> str:
        """Returns who has sent a command that is no ballot, or nothing for an unknown token.

        In an election with officers, the token says who it is, and not the command.
        """
        election = self._ledger.election
        is_cluster = bool(token) and self._officers.include(token)
        if not election.officers or isinstance(command, m.CreateElection):
            return command.actor if is_cluster else ""
        return officer_name(election, token) or (CLUSTER if is_cluster else "")

    def _apply_rules(
        self, command: m.Command, now_ms: int, digest: bytes
    ) -> list[m.Event] | m.Refused:
        try:
            return decide(self._ledger.election, command, now_ms, digest, absent_ms=ABSENT_MS)
        except Exception:  # a bug in the rules must not stop the election
            print(f"{self._key}: error in the rules for {type(command).__name__}:", file=sys.stderr)
            traceback.print_exc()
            return m.Refused("failed", "internal error in the rules; see the writer's log")

    def _record(self, events: list[m.Event]) -> m.Recorded:
        """Queues a command's event for the log, and returns the answer that awaits its commit."""
        assert len(events) == 1, "a command must produce one event, so that it is logged atomically"
        if not self._serving:
            raise _WriterNeeded

        # The state changes before the commit, so that the next command is decided against it.
        event = events[0]
        position, leaf = self._batches.add(_encode(event))
        self._ledger.apply(event, position, leaf)

        present = event.command_id if self._has_codes and isinstance(event, BALLOTS) else UNSET
        return m.Recorded(position, leaf, event.version, present)

    @property
    def _has_codes(self) -> bool:
        return has_codes(self._ledger.election)

    def _find(self, command: m.Command) -> tuple[m.Event, tuple[int, int]] | None:
        """Returns the event of a command that was recorded before, and its place in the log."""
        if command.command_id not in self._ledger.index:
            return None

        actor = recorded_actor(self._ledger.election, command)
        for position, leaf in self._ledger.index.find(actor, command.command_id):
            if position > self._batches.proposed:
                raw = self._batches.event_at(position, leaf)
            else:
                raw = messages.events_of(self._log.read(position))[leaf]
            event = _decode(raw)
            if not isinstance(event, m.EpochStarted) and event.actor == actor:
                return event, (position, leaf)
        return None

    # ------------------------------------------------------------ the writer's state machine

    def inputs(self, capacity: int) -> list[r.ConfirmRead | r.Propose]:
        """Returns a new round of confirmations, and up to `capacity` batches, for the machine."""
        batches = map(r.Propose, self._batches.take(capacity))
        if not self._unconfirmed or len(self._rounds) >= ROUNDS_MAX:
            return [*batches]

        number = next(self._round_numbers)
        self._rounds[number] = self._unconfirmed
        self._unconfirmed = []
        return [r.ConfirmRead(number), *batches]

    def committed(self, upto: int) -> None:
        """Sends the replies that depend on the log up to this position."""
        self._committed = max(self._committed, upto)
        for reply, answer in self._replies.release(upto):
            reply(answer)

    def stop(self, reason: str) -> None:
        """Asks all waiting callers to retry: their commands may be committed by the next writer."""
        retry = m.Retry(f"{reason}; retry with the same id")
        waiting = [reply for reply, _ in self._replies.drain()]
        for unconfirmed in (self._unconfirmed, *self._rounds.values()):
            waiting += [each.reply for each in unconfirmed]
        self._unconfirmed = []
        self._rounds = {}

        for reply in waiting:
            reply(retry)
        for request, sender in self.take_early():
            reply_to_all(request, sender, retry)

    # ------------------------------------------------------------ refusals and reads

    def _confirm(self, reply: Reply, answer: m.Refused | m.Recorded | Read) -> None:
        """Keeps an answer until two followers have confirmed that there is no newer writer."""
        if not self._serving:  # the election sleeps
            self._confirmed(Unconfirmed(reply, answer, self._batches.end))
        elif len(self._unconfirmed) >= UNCONFIRMED_MAX:
            reply(m.Retry(f"{UNCONFIRMED_MAX} callers are already waiting for confirmation; retry"))
        else:
            self._unconfirmed.append(Unconfirmed(reply, answer, self._batches.end))

    def read_confirmed(self, number: int) -> None:
        """Replies to the callers of a round, once the log that they depend on is committed."""
        for each in self._rounds.pop(number, ()):  # () after `stop`
            self._confirmed(each)

    def _confirmed(self, each: Unconfirmed) -> None:
        if isinstance(each.answer, GetOutcome):
            self._reply(each.reply, self._outcome(each.answer), self._batches.end)
        elif isinstance(each.answer, GetVoter):
            self._reply(each.reply, self._voter(each.answer), self._batches.end)
        elif isinstance(each.answer, GetOffice):
            self._reply(each.reply, self._office(each.answer), self._batches.end)
        else:
            self._reply(each.reply, each.answer, each.position)

    def _outcome(self, request: GetOutcome) -> Outcome | m.Refused:
        stats = self._ledger.projections.stats()
        if not request.count or stats.status in ("closed", "certified"):
            return Outcome(stats)

        if stats.status == "opening":
            return m.Refused("bad_state", opening.OPENS_ENVELOPES)
        text = f"the election is {stats.status}; ballots can only be counted after it has closed"
        return m.Refused("bad_state", text)

    def _voter(self, request: GetVoter) -> VoterStatus | m.Refused:
        election = self._ledger.election
        code = request.code
        hashed = m.credential_hash(code) if is_secret(election) else code_hash(code)
        if not self._has_codes or hashed not in election.roll:
            return m.Refused("not_authorized", WRONG_CODE)

        present = election.present.get(hashed.hex(), b"")
        return VoterStatus(
            election.status, present, election.closes, election.shares.get(hashed, 0)
        )

    def _office(self, request: GetOffice) -> OfficeStatus | m.Refused:
        election = self._ledger.election
        token = request.token
        if election.definition is None:  # it has no officers yet, who could be asked for a token
            return m.Refused("no_such_election", f"{self._key}: no such election; create it first")
        if officer_name(election, token) is None and not (token and self._officers.include(token)):
            return m.Refused("not_authorized", REFUSAL)

        ballots: list[bytes | None] = []
        for code in request.codes:
            if code in election.roll:
                ballots.append(election.present.get(code.hex(), b""))
            else:
                ballots.append(None)
        invalid = [code for code in request.codes if election.judged.get(code.hex()) is False]

        return OfficeStatus(
            status=election.status,
            changed=election.changed,
            complete=election.complete,
            closes=election.closes,
            officers=tuple(m.Officer(*each) for each in election.officers.items()),
            requests=tuple(election.requests.values()),
            ballots=tuple(ballots),
            mailings=election.mailings,
            candidates=election.candidates,
            paper_ballots=election.paper_ballots,
            invalid=tuple(invalid),
        )

    def _answer_read(self, sender: Caller, request: GetOutcome, answer: Any) -> None:
        if request.count and isinstance(answer, Outcome):
            self._count(sender)
        else:
            sender.reply(answer)
