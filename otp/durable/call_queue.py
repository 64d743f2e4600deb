"""Batches and retries the calls from one front to one shard. A pure state machine.

One batch is on its way at a time. That keeps the order of the calls, and many calls share one sync
of the disk. A call is repeated with the same number until it is answered, or its time is over.
"""

from __future__ import annotations

from collections import deque
from math import inf
from typing import Any

import msgspec

from otp.core.messages import Reason
from otp.core.protocol.frames import Failure
from otp.core.protocol.receipts import CAST_WEIGHT, PACED_BYTES_MAX
from otp.durable.rows import Answer, Call, Calls
from otp.durable.state.outbox import pause_after

BATCH_CALLS_MAX, BATCH_BYTES = 256, 1 << 20
"""A batch gets no further call at this length, or at this size."""
WAITING_MAX, WAITING_BYTES_MAX = 10_000, 64 << 20
"""Calls that wait for one shard. More of them fail as `Overloaded`, except for paced casts."""
CRASHES_MAX = 2
"""A call fails when its shard has crashed so often with it, the last time with no other call."""
CRASH_FAILURES = 2
"""For the pause of a deferred call, a crash counts as so many failures: it delays other keys."""
SUSPECTS_MAX = 10_000
"""Calls for later whose crashes are remembered. The oldest is forgotten first."""
CRASH_PAUSE_FACTOR = 10
"""When such a call has hung until a crash, all known ones pause for so many times as long."""
_GIVEN_UP = float("-inf")


class Waiting(msgspec.Struct, eq=False):
    """A call without an answer. It is sent only before `until`. A deferred call has an id."""

    call: Call
    sender: Any
    until: float
    later: str = ""
    crashes: int = 0
    patience: float = 0.0
    """For a paced cast: how long its shard may fail. A shard that is only slow keeps it."""

    def give_up(self) -> None:
        """Nobody waits for the answer any more."""
        self.until = _GIVEN_UP


def _down(reason: Reason) -> Answer:
    return Answer(failure=Failure("serverdown", str(reason), reason))


class CallQueue:
    """The unanswered calls for one shard. `front` is a unique id of the sending process.

    `finished` has the calls that have left the queue, each with its answer. That is None if nobody
    waits for it.
    """

    def __init__(self, front: str) -> None:
        self.finished: list[tuple[Waiting, Answer | None]] = []
        self.sent: list[Waiting] = []
        self.unsent: deque[Waiting] = deque()
        self.may_exit = False
        """The shard is in `sys.excepthook`, so no call is to blame for an exit."""
        self._front = front
        self._last_number = self._bytes = 0
        self._sent_at = self._causes_wait_until = 0.0
        self._failing_since = inf
        # A shard that crashes forgets its pauses, and makes its deferred calls again. So their
        # crashes are counted here, by id, each with the time before which it is refused.
        self._suspects: dict[str, tuple[int, float]] = {}

    def add(
        self,
        key: str,
        body: bytes,
        sender: Any,
        until: float,
        now: float,
        later: str = "",
        *,
        is_paced: bool = False,
    ) -> Waiting:
        """Adds a call, or finishes it at once if the queue is full."""
        while self.unsent and self._has_expired(self.unsent[0], now):
            self._finish(self.unsent.popleft(), None)
        self._last_number += 1
        self._bytes += len(body)
        waiting = Waiting(Call(self._last_number, key, body), sender, until, later)
        has_room = len(self.unsent) < WAITING_MAX and self._bytes <= WAITING_BYTES_MAX
        if is_paced:
            waiting.patience = until - now
            has_room = self._bytes + CAST_WEIGHT * len(self.unsent) <= PACED_BYTES_MAX
        if has_room:
            self.unsent.append(waiting)
        else:
            limit = f"{WAITING_MAX} calls or {WAITING_BYTES_MAX} bytes for one shard"
            self._finish(waiting, Answer(failure=Failure("overloaded", limit)))
        return waiting

    def _has_expired(self, waiting: Waiting, now: float) -> bool:
        if waiting.patience and not waiting.call.repeated:
            return max(waiting.until, self._failing_since + waiting.patience) <= now
        return waiting.until <= now

    def next_batch(self, now: float) -> Calls | None:
        """Returns the batch to send, unless one is on its way, or no call waits."""
        if self.sent:
            return None
        size = 0
        while self.unsent and len(self.sent) < BATCH_CALLS_MAX and size < BATCH_BYTES:
            waiting = self.unsent[0]
            waiting.crashes, paused_until = self._suspects.get(waiting.later, (waiting.crashes, 0))
            # After a crash one by one, so that the call that causes it fails alone.
            if self.sent and (self.sent[0].crashes or waiting.crashes):
                break
            self.unsent.popleft()
            if self._has_expired(waiting, now):
                self._finish(waiting, None)
            elif paused_until and now < max(paused_until, self._causes_wait_until):
                self._finish(waiting, _down(Reason("crash", "this call has crashed its shard")))
            else:
                if waiting.patience and not waiting.call.repeated:
                    began_at = min(now, self._failing_since)
                    waiting.until = max(waiting.until, began_at + waiting.patience)
                self.sent.append(waiting)
                size += len(waiting.call.body)
        calls, self._sent_at = [waiting.call for waiting in self.sent], now
        return Calls(self._front, calls[0].number, calls) if calls else None

    def refuse_unsent(self, answer: Answer) -> None:
        """Gives this answer to all calls that wait for a batch."""
        while self.unsent:
            self._finish(self.unsent.popleft(), answer)

    def answered(self, answers: list[Answer]) -> None:
        """The shard has answered the first calls of the batch, and has not begun the others."""
        self.may_exit = False
        self._failing_since = inf
        sent, self.sent = self.sent, []
        for waiting, answer in zip(sent, answers, strict=False):
            self._suspects.pop(waiting.later, None)
            self._finish(waiting, answer)
        self.unsent.extendleft(reversed(sent[len(answers) :]))

    def failed(self, crash: Reason | None, now: float) -> None:
        """The batch has no answer, but may have been saved. `crash`: why its shard has exited."""
        self._failing_since = min(self._failing_since, now)
        if crash is not None and self.may_exit:
            self.may_exit = False
            crash = None
        sent, self.sent = self.sent, []
        for waiting in sent:
            waiting.call.repeated = True
            waiting.crashes += crash is not None
            if crash is not None and waiting.later:
                self._suspect(waiting, now, is_alone=len(sent) == 1)
        if crash is not None and len(sent) == 1 and sent[0].crashes >= CRASHES_MAX:
            self._finish(sent[0], _down(crash))
        else:
            self.unsent.extendleft(reversed(sent))

    def _suspect(self, waiting: Waiting, now: float, *, is_alone: bool) -> None:
        is_cause = is_alone and waiting.crashes >= CRASHES_MAX
        until = now + pause_after(CRASH_FAILURES * waiting.crashes) if is_cause else 0.0
        self._suspects[waiting.later] = (waiting.crashes, until)
        if is_cause:  # one bug in a timer can hit many keys, which would take turns for ever
            self._causes_wait_until = now + CRASH_PAUSE_FACTOR * (now - self._sent_at)
        if len(self._suspects) > SUSPECTS_MAX:
            del self._suspects[next(iter(self._suspects))]

    def _finish(self, waiting: Waiting, answer: Answer | None) -> None:
        self._bytes -= len(waiting.call.body)
        self.finished.append((waiting, None if waiting.until == _GIVEN_UP else answer))
