"""One copy of a shard, without its process: keeps the table equal to the log, in any role.

Followers read the committed entries, too. So they trim their logs, and can take over at once. They
never run a method. The process and the simulator both use this class.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from otp.copies.log_copy import CopyHost, LogCopy
from otp.copies.log_user import ErrorMessages
from otp.copies.store import Store, StoreCorrupt, StoreError
from otp.durable.rows import Later
from otp.durable.state.attempt import Attempt
from otp.durable.state.commands import Methods, ShardCommands
from otp.durable.state.outbox import Outbox
from otp.durable.state.table import ENTRY_BYTES, Table
from otp.replication.follower import FollowerMachine
from otp.replication.messages import Batch, Record, events_of

WRITER_TICK_SECONDS = 0.2
"""The time between two ticks of a writer that serves."""
FOLD_BYTES = 256 << 10
"""The maximum number of log bytes that one step applies."""
STEP_SECONDS_MAX = 0.05
"""For the timeouts of the log, no step lasts longer. Otherwise a slow method or a slow disk would
look like followers that do not reply."""
BEHIND_ENTRIES = 1000
"""A follower that has so many entries to read lets the others take over first."""


class ShardCopy(LogCopy):
    """The copy of a shard's log. `clock` returns seconds, and never runs backwards.

    `is_shared`: there are several copies, so `node` is the name of a real node.
    """

    commands: ShardCommands

    def __init__(
        self,
        *,
        key: str,
        node: str,
        store: Store,
        host: CopyHost,
        owner: str,
        error_messages: ErrorMessages,
        methods: Methods,
        remember: float,
        clock: Callable[[], float],
        is_shared: bool = True,
    ) -> None:
        first = store.state().first.position
        # Followers take over without reading the log, and a shorter one would mean more refills.
        self.table = Table(first, remember, host.clock_ms() / 1000, trims_early=not is_shared)
        self.outbox = Outbox(self.table, clock, methods.decode)
        self._clock, self._stood_still = clock, 0.0
        super().__init__(
            key=key,
            node=node,
            store=store,
            host=host,
            owner=owner,
            commands=ShardCommands(self.table, methods, clock, owner, node if is_shared else ""),
            error_messages=error_messages,
        )

    @property
    def busy(self) -> bool:
        return self.machine.waiting or self.commands.waiting

    @property
    def tick_seconds(self) -> float:
        if self._has_work:
            return 0.0
        if isinstance(self.machine, FollowerMachine) or self.machine.phase != "serve":
            return self._search_tick_seconds
        # The tick of a writer saves its commit position, which costs a sync.
        return max(WRITER_TICK_SECONDS, 0.0 if self.commands.waiting else self.machine.rest_seconds)

    @property
    def _has_work(self) -> bool:
        """A writer whose log takes no entry waits for other copies, or for the record store."""
        if isinstance(self.machine, FollowerMachine) or self.machine.capacity:
            return self.commands.has_work
        return self.table.position < self.visible

    @property
    def other_members(self) -> list[str]:
        """The nodes of a writer's followers."""
        machine = self.machine
        return [] if isinstance(machine, FollowerMachine) else [*machine.followers.progress]

    @property
    def stalled_followers(self) -> list[str]:
        """The nodes that lack entries of this writer, and have saved none for a while."""
        if isinstance(self.machine, FollowerMachine):
            return []
        return [node for node, one in self.machine.followers.progress.items() if one.is_stalled]

    def step(self, now: float) -> None:
        began = self._clock()
        super().step(now - self._stood_still)
        self._stood_still += max(0.0, self._clock() - began - STEP_SECONDS_MAX)

    # ------------------------------------------------------------ deferred calls

    def due_calls(self, now: float) -> list[Later]:
        """Returns the deferred calls to make at this time of day. Each needs a `call_ended`."""
        return self.outbox.take(now, self.commands.commit) if self.commands.writes else []

    def call_ended(self, later: Later, now: float, attempt: Attempt) -> int:
        """Returns how often a call has failed. Only a writer can save that it was answered."""
        if not self.commands.writes:
            return self.outbox.repeat(later, attempt.problem)
        return self.outbox.ended(later, now, attempt)

    # ------------------------------------------------------------ the log

    def _barrier(self, record: Record) -> Batch:
        return self.commands.barrier()

    def _serve(self) -> None:
        self.commands.serve(self.store.state().last.position)

    def _fold(self, now: float) -> None:
        table, commands = self.table, self.commands
        commands.first = self.store.state().first.position
        if table.position < commands.first:  # another copy has sent `Trimmed`
            table.begin_after(commands.first)
        self.fold_some(self.visible)
        commands.step_ended()
        if isinstance(self.machine, FollowerMachine):
            self.machine.candidate.behind = self.visible - table.position > BEHIND_ENTRIES
            commands.committed(self.visible)
            self._inputs += commands.trims()
        elif commands.writes:
            self.check_complete()

    def fold_some(self, upto: int) -> None:
        """Adds the next entries to the table, but none after a position. Raises `StoreError`."""
        table, size = self.table, 0
        if table.position >= upto:
            return
        for entry in self.store.scan(table.position + 1, upto):
            try:
                table.fold(events_of(entry))
            except msgspec.DecodeError as error:  # no damage: other copies would send the same
                problem = f"entry {entry.position} has an unknown row ({error})"
                remedy = "use the version of otp that wrote it"
                raise StoreError(self.store.path, problem, remedy) from error
            if (size := size + len(entry.events) + ENTRY_BYTES) >= FOLD_BYTES:
                return

    def check_complete(self) -> None:
        """Raises `StoreCorrupt` if the table lacks rows of the entries that were dropped."""
        if not self.table.is_complete_after(self.store.state().first.position):
            problem = "the start of the log is missing"
            raise StoreCorrupt(self.store.path, problem, self.error_messages.damaged)
