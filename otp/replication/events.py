"""Inputs and effects of the two state machines, and their timeouts.

`WriterMachine` and `FollowerMachine` are pure: `step(inputs, now)` returns effects as data. The
process around them performs the effects one after the other, in this order. `now` is in seconds, on
any clock that does not run backwards.
"""

from __future__ import annotations

import msgspec

from otp.replication.messages import AnyCopyMessage, Batch, Entry, EntryId, Join, Record

# --- timeouts: they affect speed, never safety -------------------------------------------------

RESEND_SECONDS = 0.2
"""Time without a reply after which a message is sent again: several round trips."""

RECORD_SECONDS = 0.5
"""Time after which a request to the record store is repeated. It usually answers within 10 ms."""

GAP_SECONDS = 0.02
"""The same request within this time has the same cause, so it is answered only once."""

UNREACHABLE_SECONDS_MAX = 30.0
"""Time between two messages to an unreachable follower. It doubles each time until then."""

# --- inputs (besides the messages between copies) ----------------------------------------------


class Tick(msgspec.Struct, frozen=True):
    """A timer: the first one starts the machine, later ones come every 20 ms while it waits."""


class RecordRead(msgspec.Struct, frozen=True):
    """The current configuration record: the answer to `GetRecord` and `SwapRecord`."""

    record: Record | None


class Registered(msgspec.Struct, frozen=True):
    """The answer to `RegisterIncarnation`, with the record as it is afterwards.

    If `done`, the copy has the incarnation `expected` + 1.
    """

    expected: int
    done: bool
    record: Record | None


class CopyDown(msgspec.Struct, frozen=True):
    """The process that `Watch` monitors has exited, or its node cannot be reached."""

    node: str


class NodeChanged(msgspec.Struct, frozen=True):
    """The connection to a node is lost, or it is back: see `WatchNode`."""

    node: str
    unreachable: bool


class Propose(msgspec.Struct, frozen=True):
    """Appends a batch of events to the log."""

    batch: Batch


class ConfirmRead(msgspec.Struct, frozen=True):
    """Asks a quorum to confirm that no newer writer exists (R12). `read` numbers the reads."""

    read: int


class ChangeMembers(msgspec.Struct, frozen=True):
    """Replaces any number of followers (R9). The writer first sends its log to the new ones."""

    members: tuple[str, ...]
    """One, three or five different nodes, the writer first. A single copy cannot get five."""
    ring_version: int


class HandOverTo(msgspec.Struct, frozen=True):
    """Makes the follower on `node` the writer, as soon as everything is committed."""

    node: str


class CheckFollowers(msgspec.Struct, frozen=True):
    """Reminds each follower of what it has acknowledged, even in an idle log (R19)."""


class Trim(msgspec.Struct, frozen=True):
    """Drops the entries of this copy up to position `upto`, if it knows them to be committed (R17).

    The user of the log must not need them any more: later entries, which are committed too, have
    all that they said.
    """

    upto: int


FollowerInput = (
    Tick
    | Trim
    | RecordRead
    | Registered
    | CopyDown
    | ChangeMembers
    | HandOverTo
    | CheckFollowers
    | AnyCopyMessage
)
WriterInput = FollowerInput | Propose | ConfirmRead | NodeChanged

# --- effects -----------------------------------------------------------------------------------


class Save(msgspec.Struct, frozen=True, kw_only=True):
    """Changes the copy on this node, in one transaction.

    Removes all entries from position `cut` on, and all up to `first`. If none is left, the log ends
    with `first`. Then it appends `entries`, and sets the other fields. The store raises an error,
    and changes nothing, unless the copy's promised epoch is still `expect`: another process may
    have raised it (R3).
    """

    expect: int
    cut: int | None = None
    first: EntryId | None = None
    entries: tuple[Entry, ...] = ()
    promised: int
    voter: bool
    incarnation: int
    commit: int


class Send(msgspec.Struct, frozen=True):
    """Sends one message to these nodes. It may be lost."""

    to: tuple[str, ...]
    message: AnyCopyMessage


class GetRecord(msgspec.Struct, frozen=True):
    """Reads the configuration record (linearizable). The answer is the input `RecordRead`."""


class RegisterIncarnation(msgspec.Struct, frozen=True):
    """Increases the incarnation of this node's copy in the record, if it is still `expected`.

    An empty copy does this before it gets any entry (R8). The answer is `Registered`.
    """

    expected: int


class ReadJournal(msgspec.Struct, frozen=True):
    """Asks the journal of this node for its log (R16). The answer is an `Adopt`, as from a writer.

    It may never come.
    """

    join: Join


class SwapRecord(msgspec.Struct, frozen=True):
    """Replaces the configuration record if it is still `expected` (compare-and-swap).

    The answer is the input `RecordRead` with the record as it is afterwards, replaced or not.
    """

    expected: Record
    record: Record


class Watch(msgspec.Struct, frozen=True):
    """Monitors the copy's process on `node`, and no longer the one before.

    The input `CopyDown` comes when it exits, or at once if there is none.
    """

    node: str


class WatchNode(msgspec.Struct, frozen=True):
    """Monitors the node of a silent follower. `NodeChanged` reports its loss and its return.

    Without that input, the writer goes on asking at short intervals.
    """

    node: str


class TakeOverNow(msgspec.Struct, frozen=True):
    """This follower becomes the writer: a `WriterMachine` replaces the `FollowerMachine`."""

    record: Record
    handed_over: bool = False
    """The epoch of the record is its own already: the writer has handed it over."""


class StartCopies(msgspec.Struct, frozen=True):
    """Asks these nodes to start a copy of the log. It then gets the entries from this writer."""

    nodes: tuple[str, ...]


class Committed(msgspec.Struct, frozen=True):
    """All entries up to position `upto` are committed."""

    upto: int


class Serving(msgspec.Struct, frozen=True):
    """The take-over is complete: the writer has the whole log and accepts `Propose`."""

    epoch: int


class ReadConfirmed(msgspec.Struct, frozen=True):
    """No newer writer existed when `read` was requested; `upto` was the last committed position."""

    read: int
    upto: int


class LostQuorum(msgspec.Struct, frozen=True):
    """Most copies have no log, so no writer can serve. `without` are their nodes."""

    without: tuple[str, ...]


class Stopped(msgspec.Struct, frozen=True):
    """The machine has stopped: another process or node has its role. `reason` is for the log.

    Requests that still wait may or may not have been processed.
    """

    reason: str


class Follow(msgspec.Struct, frozen=True):
    """The writer's machine has stopped: another copy is the writer, and this one can follow it.

    This writer has handed over, or another copy was faster in its take-over. All that it decided is
    committed. So a `FollowerMachine` replaces the `WriterMachine`. It has to handle `messages`, the
    first ones of the new writer: without a reply it gets no entries.
    """

    messages: tuple[AnyCopyMessage, ...] = ()


class Replaced(msgspec.Struct, frozen=True):
    """The machine has stopped: the record has a newer copy of this node, so this one never counts.

    Move it aside, and start with an empty one.
    """


class WentBack(msgspec.Struct, frozen=True):
    """This copy lacks an entry that it has acknowledged (R19). The writer sends it again."""

    position: int


class Dismissed(msgspec.Struct, frozen=True):
    """The machine has stopped, and this copy is not needed any more: delete it."""


class Alarm(msgspec.Struct, frozen=True):
    """The machine has stopped: an invariant does not hold, because of corrupt data or a bug."""

    text: str


Effect = (
    Save
    | Send
    | GetRecord
    | RegisterIncarnation
    | ReadJournal
    | SwapRecord
    | Watch
    | WatchNode
    | TakeOverNow
    | StartCopies
    | Committed
    | Serving
    | ReadConfirmed
    | LostQuorum
    | Stopped
    | Follow
    | Replaced
    | WentBack
    | Dismissed
    | Alarm
)
