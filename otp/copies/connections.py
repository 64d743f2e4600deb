"""Direct connections between the copies of a log.

Messages of the log use one lane to each copy, and refills another one: they are large, and must not
delay a commit. The mailrooms carry the messages while a lane is being opened, and all rare ones.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable
from functools import partial

from otp.copies.copy_requests import GetCopy
from otp.core.errors import CallTimeout, Overloaded
from otp.replication.backoff import Backoff
from otp.replication.messages import (
    Ack,
    Adopt,
    AnyCopyMessage,
    Append,
    FetchChunk,
    HeartbeatOk,
    WriterHeartbeat,
)
from otp.worker.gen_server import GenServer
from otp.worker.lanes import Lane

RETRY_SECONDS = 2.0
"""Time between two attempts to open a lane. Also the timeout of an attempt."""
RETRY_SECONDS_MAX = 16.0
"""Both double after a timeout, up to this: opening a lane takes about five round trips."""
CHECK_SECONDS = 15.0
"""Time between two checks of a lane that is in use. Also the timeout of a check."""
FIRST_MESSAGES = (20, 200)
"""A copy that has had a lane leaves so many messages for a new peer to the mailrooms, drawn at
random. When many logs change their writers together, the handshakes of all their lanes would
otherwise keep the mailrooms from carrying the messages that the new writers wait for."""

Place = tuple[str, bool]
"""A node, and whether the lane is for refills."""


class Connections:
    """Connects one copy to its peers. `address_on` returns the address of the copy on a node."""

    def __init__(self, server: GenServer, key: str, address_on: Callable[[str], str]) -> None:
        self._server = server
        self._key = key
        self._address_on = address_on
        self._check_at: dict[Place, float] = {}
        self._lanes: dict[Place, Lane] = {}
        self._attempts: dict[Place, Backoff] = {}
        self._messages_left: dict[Place, int] = {}  # until the first attempt

    def send(self, to: tuple[str, ...], message: AnyCopyMessage) -> None:
        """Sends a message to the copies on these nodes. It may be lost."""
        match message:
            case Append(entries=entries):
                refill = len(entries) > 1
            case Adopt() | FetchChunk():
                refill = True
            case Ack() | WriterHeartbeat() | HeartbeatOk():
                refill = False
            case _:
                self._server.abcast([self._address_on(node) for node in to], message)
                return
        self._server.abcast([self._way_to((node, refill)) for node in to], message)

    def close(self, node: str) -> None:
        """Closes the lanes to an unreachable node. TCP would notice its return seconds late."""
        for place in ((node, False), (node, True)):
            if (lane := self._lanes.pop(place, None)) is not None:
                lane.close()
            if place in self._attempts:
                self._attempts[place].reset()

    def _way_to(self, place: Place) -> Lane | str:
        lane = self._lanes.get(place)
        if lane is not None and lane.open:
            if time.monotonic() >= self._check_at[place]:
                self._check(place, lane)
            return lane
        address, now = self._address_on(place[0]), time.monotonic()
        if self._is_too_early(place):
            return address

        attempt = self._attempts.setdefault(place, Backoff(RETRY_SECONDS, RETRY_SECONDS_MAX))
        if attempt.is_due(now):
            attempt.start(now)
            then = partial(self._opened, place)
            self._server.open_lane(address, then, timeout=attempt.seconds)
        return address

    def _is_too_early(self, place: Place) -> bool:
        """Counts a message without a lane: see `FIRST_MESSAGES`. A refill is too large to wait."""
        _, is_refill = place
        if is_refill or place in self._attempts or not self._check_at:
            return False
        if place not in self._messages_left:  # a durable class may have seeded `random`
            self._messages_left[place] = random.SystemRandom().randint(*FIRST_MESSAGES)
        self._messages_left[place] -= 1
        return self._messages_left[place] >= 0

    def _check(self, place: Place, lane: Lane) -> None:
        """Closes a lane that brings no reply. Behind a proxy, TCP never notices that it is dead.

        The mailrooms' heartbeats use other connections. A mistake only costs a new lane.
        """

        def close_if_silent(reply: object, error: Exception | None) -> None:
            if isinstance(error, CallTimeout):
                lane.close()

        self._check_at[place] = time.monotonic() + CHECK_SECONDS
        try:
            lane.send_request(GetCopy(self._key), close_if_silent, timeout=CHECK_SECONDS)
        except Overloaded:  # it has taken nothing for a long time
            lane.close()

    def _opened(self, place: Place, lane: Lane, error: Exception | None) -> None:
        if error is None:
            self._lanes[place] = lane
            self._check_at[place] = time.monotonic() + CHECK_SECONDS
            self._attempts[place].reset()
        elif isinstance(error, CallTimeout):
            self._attempts[place].grow()
