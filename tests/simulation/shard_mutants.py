"""Variants of a shard that break one rule each. The simulator must detect every one."""

from __future__ import annotations

from functools import partial
from typing import Any

from otp.durable import shard_copy
from otp.durable.call_queue import CallQueue
from otp.durable.rows import Answered, Later, Mark, Session
from otp.durable.shard_copy import ShardCopy
from otp.durable.state import failed_calls
from otp.durable.state.attempt import Attempt
from otp.durable.state.commands import ShardCommands
from otp.durable.state.indexes import CallIndex
from otp.durable.state.outbox import Outbox
from otp.durable.state.receipts import CallNumbers
from otp.durable.state.table import Table
from otp.replication.events import ConfirmRead
from otp.replication.messages import batch
from otp.replication.progress import Followers
from tests.simulation import mutants
from tests.simulation.runs import Change

MUTANTS: dict[str, tuple[Change, ...]] = {}
mutant = partial(mutants.mutant, into=MUTANTS)

# --- calls -------------------------------------------------------------------------------------


@mutant("no sessions", Table, "session")
def no_sessions(original: Any) -> Any:
    return lambda self, front: Session(front, 0.0, 0, {})


@mutant("a session has no floor", Table, "session")
def no_floor(original: Any) -> Any:
    return lambda self, front: Session(front, 0.0, 0, original(self, front).answers)


@mutant("no request ids", Table, "remembered")
def no_request_ids(original: Any) -> Any:
    def remembered(self: Table, key: str, id: str, now: float) -> Any:
        row = original(self, key, id, now)
        return None if row is None or row.digest else row

    return remembered


@mutant("a repeated call does not say so", CallQueue, "failed")
def not_repeated(original: Any) -> Any:
    def failed(self: CallQueue, crash: Any, now: float) -> None:
        original(self, crash, now)
        for waiting in self.unsent:
            waiting.call.repeated = False

    return failed


@mutant("replies before the commit", ShardCommands, "inputs")
def replies_early(original: Any) -> Any:
    def inputs(self: Any, capacity: int) -> Any:
        while self._replies:
            _, sender, answers = self._replies.popleft()
            sender.reply(answers)
        return original(self, capacity)

    return inputs


@mutant("reads without a confirmation", ShardCommands, "inputs")
def reads_alone(original: Any) -> Any:
    def inputs(self: ShardCommands, capacity: int) -> Any:
        found = original(self, capacity)
        for item in found:
            if isinstance(item, ConfirmRead):
                self.read_confirmed(item.read)
        return found

    return inputs


@mutant("a new writer answers before it has read its log", ShardCommands, "writes")
def writes_early(original: Any) -> Any:
    return property(lambda self: self._serving and not self._paused)


@mutant("the barrier leaves the changed rows behind", ShardCommands, "barrier")
def empty_barrier(original: Any) -> Any:
    def barrier(self: ShardCommands) -> Any:
        original(self)
        return batch([])

    return barrier


# --- calls for later ---------------------------------------------------------------------------


@mutant("calls for later before the commit", Outbox, "take")
def calls_early(original: Any) -> Any:
    return lambda self, now, commit: original(self, now, 1 << 62)


@mutant("a timer does not wait", Outbox, "take")
def rings_early(original: Any) -> Any:
    return lambda self, now, commit: original(self, now, commit) + original(self, now + 2, commit)


@mutant("a call for later is not repeated", ShardCopy, "call_ended")
def calls_once(original: Any) -> Any:
    return lambda self, later, now, attempt: original(self, later, now, Attempt())


@mutant("the receiver forgets calls for later", ShardCommands, "_first_answer")
def no_later_ids(original: Any) -> Any:
    def first_answer(self: ShardCommands, key: str, call: Any, now: float) -> Any:
        return original(self, key, call, now) if call.digest or call.is_timer else None

    return first_answer


@mutant("the ids of calls for later expire", CallNumbers, "next_id")
def unnumbered_ids(original: Any) -> Any:
    return lambda self, child, key: original(self, child, key).removeprefix("#")


@mutant("a new sender reuses the ids of the last", CallNumbers, "__init__")
def one_stream(original: Any) -> Any:
    return lambda self, new_name: original(self, lambda: "x" * 16)


@mutant("a deleted key keeps its timers", CallIndex, "timers")
def keeps_timers(original: Any) -> Any:
    return lambda self, key: []


@mutant("a named timer replaces nothing", CallIndex, "named")
def no_names(original: Any) -> Any:
    return lambda self, key, name: None


@mutant("ordered calls do not wait for each other", CallIndex, "park")
def no_order(original: Any) -> Any:
    return lambda self, call: False


@mutant("a call that raises is thrown away", failed_calls, "keep")
def drops_failures(original: Any) -> Any:
    return lambda table, call, error, now: table.write(Answered(call.key, call.id))


@mutant("a former writer saves an answer", ShardCopy, "call_ended")
def follower_writes(original: Any) -> Any:
    def call_ended(self: ShardCopy, later: Later, now: float, attempt: Attempt) -> Any:
        if attempt.error is None:
            return self.outbox.answered(later, now)
        return original(self, later, now, attempt)

    return call_ended


# --- trimming, and memory ----------------------------------------------------------------------


@mutant("keeps its rows after Trimmed", Table, "begin_after")
def keeps_rows(original: Any) -> Any:
    def begin_after(self: Table, first: int) -> None:
        if hasattr(self, "position"):
            self.position = first
        else:
            original(self, first)

    return begin_after


@mutant("trims before the mark is committed", Table, "needless_upto")
def trims_early(original: Any) -> Any:
    return lambda self, commit: min(commit, max(self._sweep_upto, self._mark.upto))


@mutant("a follower does not trim", ShardCommands, "trims")
def only_writer_trims(original: Any) -> Any:
    def trims(self: Any) -> Any:
        if not self._serving:
            self.table._mark = Mark(self.first)
        return original(self)

    return trims


@mutant("a follower keeps all calls for later in its heap", Table, "fold")
def heap_grows(original: Any) -> Any:
    def fold(self: Any, rows: Any) -> None:
        due = self._due
        original(self, rows)
        self._due = due

    return fold


@mutant("request ids never leave the memory", Table, "expire")
def never_expires(original: Any) -> Any:
    return lambda self, now: True


# --- time --------------------------------------------------------------------------------------

MUTANTS["the clock of the log runs during a method"] = (
    Change(shard_copy, "STEP_SECONDS_MAX", float("inf")),
)


@mutant("a follower forgets by its own clock", ShardCopy, "_fold")
def follower_expires(original: Any) -> Any:
    def fold(self: Any, now: float) -> None:
        original(self, now)
        self.table.expire(self._host.clock_ms() / 1000)

    return fold


@mutant("nobody notices an old folder", Followers, "remind")
def no_reminders(original: Any) -> Any:
    return lambda self, nodes: None


@mutant("a writer spins while its log takes no entry", ShardCopy, "_has_work")
def spins(original: Any) -> Any:
    return property(lambda self: self.commands.has_work)


@mutant("a writer spins while it has no room for a turn", ShardCommands, "has_work")
def spins_without_room(original: Any) -> Any:
    return property(lambda self: original.fget(self) or (self.writes and bool(self._requests)))


@mutant("an idle copy asks for ticks", ShardCopy, "busy")
def never_rests(original: Any) -> Any:
    return property(lambda self: original.fget(self) or self.role == "writer")
