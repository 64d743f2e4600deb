"""Decides when a worker has finished the messages that it has received (pure).

As for the idle stop of a key, the mailroom sends a query that queues behind all earlier
messages. Any message that follows the query makes its answer worthless, so the mailroom then
asks again.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from otp.core.protocol.frames import CALLS_DONE, DRAIN, MAILBOX_READ, Envelope
from otp.mailroom.endpoint import Endpoint

OWN_ROUNDS_MAX = 100
"""For how many queries a worker's messages to itself extend the drain. They may never end."""


class DrainWatch:
    """Tracks one worker until it has drained to the stage `goal`. See DRAIN for the stages."""

    def __init__(self, worker: Endpoint, goal: int, now: float) -> None:
        self.worker = worker
        self.goal = goal
        self.has_room = False
        """The worker has said that it could begin another call at once."""
        # A counter from zero would accept a late answer to the query of an earlier mailroom.
        self._first = int(now * 1_000_000)
        self._number = self._first
        self._stage: int | None = None
        self._is_stale = False

    def query(self) -> Envelope | None:
        """Returns the open query. Repeating it is harmless."""
        if self._stage is not None:
            return None
        return Envelope(DRAIN, self.worker.process, "", self._number)

    def answered(self, answer: Envelope) -> None:
        """Takes an answer. The worker sends another one whenever its stage changes."""
        if answer.ref == self._number:
            self._stage = answer.ttl
            self.has_room = bool(answer.body)

    def delivered(self, envelope: Envelope) -> None:
        """Notes that the worker has got another message."""
        if envelope.frm != self.worker.process or self._number - self._first < OWN_ROUNDS_MAX:
            self._is_stale = True

    def renew(self) -> bool:
        """Opens a new query if the last answer is outdated. Returns whether it did."""
        if not self._is_stale or self._stage is None:
            return False
        self._number += 1
        self._stage = None
        self._is_stale = False
        self.has_room = False
        return True

    @property
    def is_done(self) -> bool:
        """Whether the worker has reached the goal, with no message on its way."""
        if self._stage is None or self._is_stale:
            return False
        if self.worker.pool is not None and self.worker.pool.calls_of(self.worker):
            return False  # its whole pool is held, and is working off its queue
        # Unlike an actor, a GenServer keeps no list of the replies that it has postponed.
        owes_replies = self.worker.capacity is None and self.worker.pending_calls
        return (MAILBOX_READ if owes_replies else self._stage) >= self.goal

    @property
    def takes_callbacks(self) -> bool:
        """Whether the worker still has time for further messages."""
        return self.goal >= CALLS_DONE


def awaited_by(callers: Iterable[str], calls: Iterable[tuple[str, str]]) -> set[str]:
    """Returns these pids, and all that they wait for, also indirectly.

    `calls` has the caller and the server of each open call.
    """
    servers: dict[str, set[str]] = defaultdict(set)
    for caller, server in calls:
        servers[caller].add(server)
    found = set(callers)
    todo = list(found)
    while todo:
        more = servers[todo.pop()] - found
        found |= more
        todo += more
    return found
