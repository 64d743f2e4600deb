"""Moves the role of the writer away from a node that is alive, but saves too slowly or not at all.

A process that waits for a hung disk survives even SIGKILL, so no monitor fires. Followers therefore
ask it for a sign of life. A wrong suspicion is safe: each take-over has an epoch of its own.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any

from otp.copies.copy_requests import GetCopy
from otp.core.errors import Overloaded
from otp.core.messages import Message
from otp.durable.health import SLOW_SAVE_SECONDS, CopyFigures, GetFigures, is_much_slower
from otp.durable.shard_copy import ShardCopy
from otp.durable.survey import SHARD_SECONDS, ask_all
from otp.replication.events import CheckFollowers, CopyDown, HandOverTo
from otp.replication.follower import FollowerMachine
from otp.worker.gen_server import GenServer

LOOK_SECONDS = 2.0
METHODS_MAX = 2
"""A question can arrive during one method, and its answer can leave after the next."""
MARGIN_SECONDS = 1.0
SAVES_MAX = 6
"""The writer also gets the time that so many saves take on the follower's own disk."""


class LookDue(Message, frozen=True):
    """The timer of `WriterWatch.look`."""


class WriterWatch:
    """Sends its requests as `server`. `cls` is the durable class."""

    def __init__(
        self, server: GenServer, copy: ShardCopy, cls: Any, log: Callable[[str], None]
    ) -> None:
        self._server = server
        self._copy = copy
        self._log = log
        self._version = cls._otp_version
        self._patience = METHODS_MAX * cls.call_timeout + MARGIN_SECONDS
        self._asked = ""  # the writer, until it answers
        self._silent_seconds = 0.0
        self._looked_at = time.monotonic()

    def look(self) -> None:
        """Call it every `LOOK_SECONDS`. Raises `StoreError`."""
        now = time.monotonic()
        # Time in which this process itself stood still does not count against the writer.
        self._silent_seconds += min(now - self._looked_at, LOOK_SECONDS)
        self._looked_at = now
        store = self._copy.store
        machine = self._copy.machine
        is_slow = store.save_seconds > SLOW_SAVE_SECONDS
        if isinstance(machine, FollowerMachine):
            if is_slow:
                store.time_a_save()  # or an idle copy would count as slow for ever
            self._watch(machine.candidate.reachable_writer)
        else:
            self._asked = ""
            self._copy.take(CheckFollowers())
            if is_slow:
                self._ask(self._copy.other_members, self._leave_slow_disk)

    # ------------------------------------------------------------ as a follower

    def _watch(self, writer: str) -> None:
        if writer != self._asked:
            self._asked = writer
            self._silent_seconds = 0.0
        if not writer:
            return
        with suppress(Overloaded):
            address = f"{self._server.path}@{writer}"
            self._server.send_request(address, GetCopy(""), self._heard, timeout=self._patience)
        if self._silent_seconds < self._patience:
            return
        store = self._copy.store
        store.time_a_save()  # all disks may have become slow together
        if self._silent_seconds >= self._patience + SAVES_MAX * store.save_seconds:
            self._log(f"the writer on {writer} has been silent for {self._silent_seconds:.0f} s")
            self._copy.take(CopyDown(writer))

    def _heard(self, reply: object, error: Exception | None) -> None:
        if error is None:
            self._silent_seconds = 0.0

    # ------------------------------------------------------------ as the writer

    def _leave_slow_disk(self, others: dict[str, CopyFigures]) -> None:
        own = self._copy.store.save_seconds
        for node, figures in others.items():
            if self._can_write(figures) and is_much_slower(own, figures.save_seconds):
                self._log(f"a save took {own:.1f} s, so {node} takes over; check the disk")
                self._copy.take(HandOverTo(node))
                return

    def move_writer(self, node: str) -> None:
        """Hands over to a node, unless it is sick or would only hand the shard back."""
        self._ask([node], partial(self._move_if_fit, node))

    def _move_if_fit(self, node: str, others: dict[str, CopyFigures]) -> None:
        figures = others.get(node)
        if figures is None or not self._can_write(figures):
            return
        if not is_much_slower(figures.save_seconds, self._copy.store.save_seconds):
            self._copy.take(HandOverTo(node))

    def _can_write(self, figures: CopyFigures) -> bool:
        return figures.has_log and figures.version == self._version and not figures.problem

    def _ask(self, nodes: Iterable[str], then: Callable[[dict[str, CopyFigures]], None]) -> None:
        def ended(replies: dict[str, Any]) -> None:
            then({node: one for node, one in replies.items() if isinstance(one, CopyFigures)})

        stalled = self._copy.stalled_followers
        addresses = {node: f"{self._server.path}@{node}" for node in nodes if node not in stalled}
        # This process may spend most of the wait in its own saves.
        seconds = SHARD_SECONDS + SAVES_MAX * self._copy.store.save_seconds
        ask_all(self._server, addresses, GetFigures(), seconds, ended)
