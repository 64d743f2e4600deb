"""Moves the role of the writer away from a node that saves too slowly, or not at all."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from otp.copies.copy_server import CopyServer
from otp.copies.failure_detector import SAVES_MAX
from otp.durable.cluster.health import SLOW_SAVE_SECONDS, CopyStats, GetStats, is_much_slower
from otp.durable.cluster.health_poller import SHARD_SECONDS, ask_all
from otp.durable.shard_copy import ShardCopy
from otp.replication.events import CheckFollowers, HandOverTo
from otp.replication.follower import FollowerMachine

METHODS_MAX = 2
"""A ping can arrive during one method, and its answer can leave after the next."""
MARGIN_SECONDS = 1.0


def writer_timeout(call_timeout: float) -> float:
    """Returns how long a healthy writer may be silent while it runs methods."""
    return METHODS_MAX * call_timeout + MARGIN_SECONDS


class WriterWatch:
    """Hands the writer's role to a healthy follower. `cls` is the durable class."""

    def __init__(self, server: CopyServer, copy: ShardCopy, cls: Any) -> None:
        self._server = server
        self._copy = copy
        self._version = cls._otp_version

    def poll(self) -> None:
        """Call it every `POLL_SECONDS`. Raises `StoreError`."""
        store = self._copy.store
        is_slow = store.save_seconds > SLOW_SAVE_SECONDS
        if not isinstance(self._copy.machine, FollowerMachine):
            self._copy.take(CheckFollowers())
            if is_slow:
                self._ask(self._copy.other_members, self._leave_slow_disk)
        elif is_slow:
            store.time_a_save()  # or an idle copy would count as slow for ever

    def _leave_slow_disk(self, others: dict[str, CopyStats]) -> None:
        own = self._copy.store.save_seconds
        for node, stats in others.items():
            if self._can_write(stats) and is_much_slower(own, stats.save_seconds):
                self._server.log(f"a save took {own:.1f} s, so {node} takes over; check the disk")
                self._copy.take(HandOverTo(node))
                return

    def move_writer(self, node: str) -> None:
        """Hands over to a node, unless it is sick or would only hand the shard back."""
        self._ask([node], partial(self._move_if_fit, node))

    def _move_if_fit(self, node: str, others: dict[str, CopyStats]) -> None:
        stats = others.get(node)
        if stats is None or not self._can_write(stats):
            return
        if not is_much_slower(stats.save_seconds, self._copy.store.save_seconds):
            self._copy.take(HandOverTo(node))

    def _can_write(self, stats: CopyStats) -> bool:
        if stats.fit.refusal or stats.fit.is_checking:
            return False
        return stats.has_log and stats.version == self._version and not stats.problem

    def _ask(self, nodes: Iterable[str], then: Callable[[dict[str, CopyStats]], None]) -> None:
        def ended(replies: dict[str, Any]) -> None:
            then({node: one for node, one in replies.items() if isinstance(one, CopyStats)})

        stalled = self._copy.stalled_followers
        addresses = {node: self._server.address_on(node) for node in nodes if node not in stalled}
        # This process may spend most of the wait in its own saves.
        seconds = SHARD_SECONDS + SAVES_MAX * self._copy.store.save_seconds
        ask_all(self._server, addresses, GetStats(), seconds, ended)
