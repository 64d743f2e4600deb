"""The part of a shard that checks its class whenever class or data may have changed.

A writer compares its class with the record before each turn. That one place covers a start, a
failover to a node with other code, a restore and an import. A follower with another class checks
once, so that the warning comes before the failover.

Calls wait until all shards have passed. Otherwise an empty shard would save states of the wrong
class, and then neither the old nor the new class would fit the whole child.
"""

from __future__ import annotations

import time
from functools import partial
from typing import Any

from msgspec.structs import replace

from otp.copies.copy_server import CopyServer
from otp.core.text import shell_word
from otp.core.tree import DurableConfig
from otp.durable.checks.background import BackgroundCheck
from otp.durable.checks.fingerprint import fingerprint_of
from otp.durable.cluster.health import CopyStats, GetStats
from otp.durable.cluster.health_poller import SHARD_SECONDS, ask_all
from otp.durable.fit_record import (
    CHECKING,
    REFUSING,
    FitRecord,
    FitStats,
    Scan,
)
from otp.durable.folder import known_nodes
from otp.durable.previous_release import CHECKING_WITH_PROTECT
from otp.durable.rows import ShardNotes
from otp.durable.shard_copy import ShardCopy
from otp.replication.events import HandOverTo
from otp.telemetry.durable_health import MISMATCH_ADVICE

POLL_SECONDS = 0.02
ASK_SECONDS_MAX = 0.5
"""The pause between two rounds of queries doubles from `POLL_SECONDS` up to this."""
ABSENT_SECONDS_MAX = 10.0
"""Calls wait so long for another shard to get a writer. Then they are refused, since an override
would have to queue behind them."""
HAND_OVER_SECONDS_MAX = 10.0
"""Calls wait so long for a copy whose class may fit, before they are refused."""
RETRY_SECONDS = 60.0
"""The pause after a check that did not finish, perhaps for lack of memory."""
_NEVER = float("inf")


class FitWatch:
    """Checks the class against the shard's data, and holds or refuses calls as their `Guard`."""

    def __init__(
        self, server: CopyServer, copy: ShardCopy, cls: Any, config: DurableConfig
    ) -> None:
        self.refusal = ""
        self.delay = ""
        self.wake_seconds: float | None = None
        """When `review` has more to do, even without a message."""
        self._server = server
        self._copy = copy
        self._cls = cls
        self._config = config
        self._child, _, number = server.path.rpartition("/")
        self._number = int(number)
        self._own = fingerprint_of(cls)
        self._settled: ShardNotes | None = None  # with these notes, there is nothing to do
        self._check: BackgroundCheck | None = None
        self._is_writers_check = False
        self._checked: ShardNotes | None = None  # the notes when the last check began
        self._verdict = FitRecord()  # about the own class, even if the log is about another
        self._error = ""
        self._log_end = _NEVER  # where the log ended when this follower first had all of it
        self._recheck_at = 0.0  # a fix may lie in code that the fingerprint does not cover
        self._elsewhere = ""  # why another shard keeps this one from running calls
        self._passed: set[int] = set()
        self._ask_at = 0.0
        self._ask_seconds = POLL_SECONDS
        self._absent_since = _NEVER
        self._refuse_at = 0.0
        self._has_other_rows = False

    def stats(self) -> FitStats:
        self.review()
        record = self._copy.table.notes.fit
        # Until the log has a record, the copy's own check must do.
        is_checking = self._check is not None or (not record.cls and self._checked is None)
        needs_check = record.cls != self._own and not record.trusts(self._own)
        verdict = self._verdict
        return FitStats(
            self._own,
            is_checking,
            self._problem,
            verdict.is_incompatible,
            verdict.rename,
            self.refusal,
            awaits_check=needs_check and self._checked is None,
        )

    @property
    def _problem(self) -> str:
        verdict = self._verdict
        if not verdict.warns:
            return ""
        why = self._error if verdict.has_errors else str(verdict.rename)
        text = (
            f"{self._cls.__name__} {'does' if verdict.is_incompatible else 'may'} not fit its data"
        )
        return f"{text}: {why}" if why else text

    def rows_changed(self) -> None:
        """An operation may have removed the rows that did not fit."""
        self._has_other_rows = True
        self._settled = None
        self.review()

    def review(self) -> None:
        """Starts or ends a check if that is due, and decides whether calls may run."""
        table = self._copy.table
        if table.notes is self._settled:
            return
        if not table.notes.is_finished:
            self._forget()
        elif self._copy.commands.writes:
            self._review_as_writer()
        else:
            self._review_as_follower()
        record = table.notes.fit
        if record.overridden == self._own:
            self._verdict = FitRecord()
            self._elsewhere = ""
        self.wake_seconds = None if self._check is None else POLL_SECONDS
        self.refusal = ""
        self.delay = ""
        if table.notes.is_finished:
            self._hold_calls(record)
        if table.has_changes:
            self.wake_seconds = POLL_SECONDS  # a step must follow, to save the record
        is_done = record.cls == self._own and not (record.is_pending or record.warns)
        if is_done and not (self.refusal or self.delay or self.wake_seconds):
            self._settled = table.notes

    # ------------------------------------------------------------ the own rows

    def _review_as_writer(self) -> None:
        record = self._copy.table.notes.fit
        if record.cls != self._own:
            is_due = True
        elif record.is_pending:
            is_due = self._check is None or not self._is_writers_check
        else:
            self._verdict = record
            is_due = record.is_incompatible and time.monotonic() >= self._recheck_at
            is_due |= record.warns and self._has_other_rows
            is_due |= record.overridden == self._own
        if is_due:
            record = record.begun(self._own)
            self._save(record)
            self._begin()
        if (scan := self._result()) is not None and record.is_pending:
            self._conclude(record, scan)
            self._save(self._verdict)

    def _review_as_follower(self) -> None:
        copy = self._copy
        notes = copy.table.notes
        record = notes.fit
        if record.cls == self._own and not record.is_pending:
            self._cancel()
            self._verdict = record
            return
        is_due = self._checked is None or (self._verdict.warns and notes != self._checked)
        needs_check = record.cls != self._own and not record.trusts(self._own)
        if is_due and needs_check and self._has_caught_up():
            self._begin()
        if (scan := self._result()) is not None:
            self._conclude(record.begun(self._own), scan)

    def _has_caught_up(self) -> bool:
        """After a start, the table lacks the end of the log until the writer has confirmed it."""
        copy = self._copy
        state = copy.store.state()
        if not state.voter or not copy.followed_writer:
            return False
        self._log_end = min(self._log_end, state.last.position)
        return copy.table.position >= max(copy.visible, self._log_end)

    def _begin(self) -> None:
        self._cancel()
        table = self._copy.table
        self._check = BackgroundCheck(self._cls, self._child, self._config.dir, table)
        self._is_writers_check = self._copy.commands.writes
        self._checked = table.notes
        self._recheck_at = _NEVER
        self._elsewhere = ""
        self._passed.clear()
        self._ask_seconds = POLL_SECONDS
        self._absent_since = _NEVER
        self._refuse_at = _NEVER if self._copy.other_members else 0.0
        self._has_other_rows = False

    def _result(self) -> Scan | None:
        scan = None if self._check is None else self._check.poll()
        if scan is not None:
            self._cancel()
        return scan

    def _conclude(self, begun: FitRecord, scan: Scan) -> None:
        self._verdict = begun.concluded(scan)
        self._error = scan.error
        if scan.found is None:
            self._recheck_at = time.monotonic() + RETRY_SECONDS
        if self._problem:
            self._server.log(
                f"warning: {self._problem}. {MISMATCH_ADVICE.format(shell_word(self._child))}"
            )

    def _cancel(self) -> None:
        if self._check is not None:
            self._check.close()
            self._check = None

    def _forget(self) -> None:
        self._cancel()
        self._checked = None
        self._verdict = FitRecord()

    def _save(self, record: FitRecord) -> None:
        table = self._copy.table
        table.write(replace(table.notes, fit=record))

    # ------------------------------------------------------------ all shards

    def _hold_calls(self, record: FitRecord) -> None:
        is_confirmed = (
            record.cls == self._own and record.is_confirmed and not record.is_incompatible
        )
        if is_confirmed or record.trusts(self._own):
            self._elsewhere = ""
            return
        problem = self._problem if self._verdict.is_incompatible else self._elsewhere
        if problem and self._check is None:
            advice = MISMATCH_ADVICE.format(shell_word(self._child))
            self.refusal = f"{REFUSING} {problem}. {advice}"
            now = time.monotonic()
            self._refuse_at = min(self._refuse_at, now + HAND_OVER_SECONDS_MAX)
            if now < self._refuse_at:
                self.delay = self.refusal
        elif self._copy.table.notes.is_restoring:  # the restore's last step must not queue
            self.refusal = CHECKING_WITH_PROTECT if self._config.protect else CHECKING
        else:
            self.delay = CHECKING
        if self._copy.commands.writes and not record.is_pending:
            self.wake_seconds = self._ask_seconds
            if time.monotonic() >= self._ask_at:
                self._ask(record)

    def _ask(self, record: FitRecord) -> None:
        """Asks the copies directly: in the queues of a front, the calls that wait come first."""
        config = self._config
        here = self._server.node
        nodes = known_nodes(config) if config.copies > 1 else (here,)
        others = set() if record.is_incompatible else {*range(config.shards)} - self._passed
        others.discard(self._number)
        copies = [(number, node) for number in others for node in nodes]
        copies += [(self._number, node) for node in self._copy.other_members]
        addresses = {(number, node): f"{self._child}/{number}@{node}" for number, node in copies}
        self._ask_at = _NEVER
        then = partial(self._answered, record, others)
        ask_all(self._server, addresses, GetStats(), SHARD_SECONDS, then)

    def _answered(self, record: FitRecord, others: set[int], replies: dict[Any, Any]) -> None:
        now = time.monotonic()
        self._ask_at = now + self._ask_seconds
        self._ask_seconds = min(2 * self._ask_seconds, ASK_SECONDS_MAX)
        if record is not self._copy.table.notes.fit or not self._copy.commands.writes:
            return
        copies = {at: one for at, one in replies.items() if isinstance(one, CopyStats)}
        self._elsewhere = ""
        absent = []
        for number in sorted(others):
            own = [one for (shard, _), one in copies.items() if shard == number]
            alike = [one.fit for one in own if one.fit.cls == self._own]
            if incompatible := [
                fit for fit in alike if fit.is_incompatible and not fit.is_checking
            ]:
                self._elsewhere = incompatible[0].problem
            elif not any(one.writes and not one.is_importing for one in own):
                absent.append(number)
            elif not any(fit.is_checking for fit in alike):
                self._passed.add(number)
        self._absent_since = min(self._absent_since, now) if absent else _NEVER
        if now - self._absent_since >= ABSENT_SECONDS_MAX and not self._elsewhere:
            self._elsewhere = f"shard {absent[0]} is out of service, and its data is not checked"
        if record.is_incompatible or self._elsewhere:
            self._hand_over({node: one for (n, node), one in copies.items() if n == self._number})
        elif others <= self._passed:
            self._save(replace(record, is_confirmed=True))

    def _hand_over(self, followers: dict[str, CopyStats]) -> None:
        """One node with the wrong code need not stop a shard that another node can run."""
        for node, stats in followers.items():
            may_fit = stats.fit.cls != self._own and not stats.fit.refusal
            if may_fit and stats.has_log and stats.version == stats.agreed and not stats.problem:
                if not stats.fit.is_checking:
                    self._copy.take(HandOverTo(node))
                return
        self._refuse_at = 0.0
