"""The rows in the log of a shard, and the messages between front and shard.

Both are formats that later versions must read. Tags and the order of fields never change. A new
field comes last and has a default; a new kind of row needs the next `LOG_FORMAT`.

Each row of the user's data names its key, so it can move to another number of shards by itself.
Times are seconds since 1970.
"""

from __future__ import annotations

import msgspec

from otp.core.messages import Message, Request, replica_number
from otp.core.protocol.frames import Failure
from otp.durable.fit_record import FitRecord

LOG_FORMAT = 2
"""Format 2 adds `JobRow`. A log gets it when all its copies can read it: see `ShardNotes`."""
VALUE_BYTES_MAX = 1 << 20
"""The limit for a state, for the arguments of a call, and for its answer."""
LATER_ID, IS_TIMER = "otp.later", "otp.timer"
"""Fields in the body of a `Later` for a durable key: the id for its receiver (see `receipts`), and
True if that is its own key."""
RETRY = "otp.retry"
"""Is in that body only with `retry=True`."""
IS_OUTCOME = "otp.outcome"
"""Is in the body of the timer that runs a `then`."""
NEVER = 253402128000.0
"""The time of a failed call, in the year 9999, so that it is never due."""
_LONG_AGO = float(1 << 33)
"""More than any clock is ever wrong, yet small enough to keep microseconds."""


def shard_of(key: str, shards: int) -> int:
    """Returns the shard of a key: the first 8 bytes of its SHA-256, modulo the number of shards."""
    return replica_number(key, shards)


class Answer(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The encoded result of a call, by default None, or its error."""

    body: bytes = b"\xc0"
    failure: Failure | None = None

    @property
    def size(self) -> int:
        """Its length when it is encoded."""
        return len(self.body if self.failure is None else encode(self.failure))


# ---------------------------------------------------------------- rows


class State(msgspec.Struct, frozen=True, array_like=True, tag=0):
    """The fields of a key: see `join_state`. They are empty if the key was deleted."""

    key: str
    fields: bytes


class Session(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The answers that one process of a front may ask for again, by the numbers of their calls.

    The front waits for no call with a number below `floor`.
    """

    front: str
    at: float
    floor: int
    answers: dict[int, Answer]


class Remembered(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The answer to the first call with a request id. `digest` identifies that call."""

    key: str
    id: str
    at: float
    digest: bytes
    answer: Answer


class Mark(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A checkpoint that allows the log to be trimmed.

    The entries after position `upto`, up to this one, have all rows: the others can go.
    """

    upto: int


class Later(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """A deferred call that `key` makes at a set time. `timeout` is per attempt, in seconds.

    `to` is an address. It is empty for a timer, a call to the key itself. `turn` is its place
    among the ordered calls from `key` to `to`, or 0.

    Only a job changes under the same id: it counts its `failures` towards `attempts`, or else
    towards the limit for crashes, and loses `then` when its key is deleted. Its `timeout` only says
    when an attempt is overdue, since the receiver enforces the limit.
    """

    key: str
    id: str
    at: float
    to: str
    body: bytes
    timeout: float
    is_undelayed: bool = False
    retry: bool = False
    turn: int = 0
    name: str = ""
    error: str = ""
    failed_at: float = 0.0
    failures: int = 0
    attempts: int = 0
    then: str = ""

    @property
    def is_job(self) -> bool:
        """Whether it goes to an actor, a pool or a server, and not to a durable key."""
        if not self.to.startswith("via:"):
            return bool(self.to)
        try:
            return LATER_ID not in split_map(self.body)
        except ValueError, RecursionError:  # the request for a server may be an array
            return True

    @property
    def has_failed(self) -> bool:
        """Whether it has raised an exception, and waits for a person."""
        return self.at == NEVER

    @property
    def due(self) -> float:
        """Undelayed calls are due whatever the clock says, in the order in which they were made."""
        return self.at - _LONG_AGO if self.is_undelayed else self.at


class JobRow(Later, frozen=True, array_like=True, tag=7):
    """A job with `name`, `attempts` or `then`, or the timer that runs its `then`.

    A reader of format 1 would ignore those fields, but refuses this tag.
    """


class Answered(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Removes a `Later`: it was answered, or it is a timer of a deleted key."""

    key: str
    id: str


class ShardNotes(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """The facts about the shard as a whole."""

    file: str
    """The hash of the last imported file."""
    is_finished: bool
    """Until the import is finished, the shard refuses calls."""
    erased: int = 0
    """The position of the last erasure."""
    discarded: int = 0
    """Counts the failed calls beyond the limit."""
    is_restoring: bool = False
    """Other shards of a restore may have yet to repeat their open calls, so no id may expire."""
    opened: float = 0.0
    """When the last import or restore ended."""
    version: int = 1
    """The version of the class that all copies are known to have."""
    fit: FitRecord = FitRecord()
    """The last check of the class against the rows."""
    format: int = 1
    """The `LOG_FORMAT` that all copies are known to read."""


Row = State | Session | Remembered | Mark | Later | JobRow | Answered | ShardNotes
UserRow = State | Remembered | Later | JobRow
"""The rows that belong to a key."""
Fields = dict[str, msgspec.Raw]

encode = msgspec.msgpack.Encoder().encode
decode_row = msgspec.msgpack.Decoder(Row).decode
split_map = msgspec.msgpack.Decoder(Fields).decode
_decode_state = msgspec.msgpack.Decoder(Fields | tuple[int, Fields]).decode


def join_state(version: int, fields: Fields) -> bytes:
    """Encodes a state. It is a pair if the version of its class is above 1."""
    return encode(fields if version == 1 else (version, fields))


def split_state(state: bytes) -> tuple[int, Fields]:
    """Returns the version and the fields of a state. Raises ValueError."""
    found = _decode_state(state)
    return found if isinstance(found, tuple) else (1, found)


# ---------------------------------------------------------------- messages


class Call(msgspec.Struct, array_like=True, gc=False):
    """One call. `body` is a map in msgpack, as for any actor. Without a key, it is an `Operation`.

    `repeated`: the front has sent it before, and that attempt may still arrive.
    `is_trusted`: the caller is on the front's node, and runs as that node's user.
    """

    number: int
    key: str
    body: bytes
    repeated: bool = False
    is_cast: bool = False
    is_trusted: bool = False


class Retry(msgspec.Struct, frozen=True):
    """The shard cannot answer now. `writer` is the node to ask instead, if it knows one.

    A process without a copy gives no reason.
    """

    reason: str
    writer: str = ""


class Calls(Request[list[Answer] | Retry], frozen=True, tag="otp.DurableCalls"):
    """A batch of calls, in the order of their numbers. See `Session` for the other fields.

    The reply has the answers to the first calls, at least one. The front sends the others again.
    """

    front: str
    floor: int
    calls: list[Call]


class Relay(Request[list[Answer] | Retry], frozen=True, tag="otp.DurableRelay"):
    """Asks another front to pass a batch to the shard on `node`, around a broken link."""

    shard: int
    node: str
    batch: Calls


class KnownRecords(Message, frozen=True, tag="otp.DurableRecords"):
    """Tells a front where the copies of its shards are. The process `records` sends it.

    `nodes` have joined the group. `members` has the nodes of each shard, the writer first; it is
    empty until the records are read. `problem` says why shards cannot start, or cannot take over.
    """

    nodes: tuple[str, ...]
    members: list[tuple[str, ...]]
    problem: str
    away_members: tuple[str, ...] = ()
    """The members of etcd that do not answer."""
    last_error: str = ""
    """Why the store has failed a request. A full one can still be read, so it has no `problem`."""
