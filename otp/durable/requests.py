"""The requests for a shard as a whole, such as listing its keys or taking a snapshot.

The front queues an `Operation` like a call with an empty key. So it finds the writer, is repeated
after a crash, and is answered only after a commit or a confirmed read. The front accepts every
`Operation` from the node's user alone, unless its table of rights opens one.
"""

from __future__ import annotations

import msgspec

from otp.client.calls.keys import ListKeys, ListStates
from otp.core.messages import Request
from otp.durable.fit_record import Baseline
from otp.durable.rows import UserRow


class OverdueCall(msgspec.Struct, frozen=True):
    """A deferred call that is overdue or has failed.

    `to` is empty for a timer. `due` is when it was due, or when it failed. `arguments` is the
    beginning of a JSON object.
    """

    id: str
    key: str
    to: str
    method: str
    due: float
    error: str
    arguments: str = ""


class ListOverdue(Request[tuple[int, list[OverdueCall]]], frozen=True, tag="otp.ListOverdue"):
    """Returns the number of overdue calls of a shard, and the first of them."""

    shard: int


class PendingTimer(msgspec.Struct, frozen=True):
    """A timer that has yet to run. `name` may be empty; the rest is as in `OverdueCall`."""

    id: str
    name: str
    method: str
    due: float
    arguments: str


class ListTimers(Request[list[PendingTimer]], frozen=True, tag="otp.ListTimers"):
    """Returns the pending timers of a key, the earliest first."""

    shard: int
    key: str


class DropCall(Request[OverdueCall | None], frozen=True, tag="otp.DropCall"):
    """Removes a deferred call and returns it. None: the shard has no such call."""

    shard: int
    id: str


class ListFailed(Request[tuple[int, list[OverdueCall]]], frozen=True, tag="otp.ListFailed"):
    """Returns the number of discarded calls, and the next failed ones after this time and id."""

    shard: int
    after: tuple[float, str] | None = None


class SettleFailed(Request[int], frozen=True, tag="otp.SettleFailed"):
    """Retries or drops failed calls, given by key and id. Returns how many it has settled.

    Large calls may not all fit into one entry, so repeat the request until it returns 0.
    """

    shard: int
    calls: list[tuple[str, str]]
    retry: bool


class EraseKeys(Request[tuple[int, int]], frozen=True, tag="otp.EraseKeys"):
    """Returns how many of the keys had a state, and the position of the erasure."""

    shard: int
    keys: list[str]
    dry_run: bool = False


class TakeSnapshot(Request[tuple[str, str]], frozen=True, tag="otp.TakeSnapshot"):
    """Returns the id of a new snapshot, and the writer's node, which is "" for a single copy."""

    shard: int
    pause: bool
    extra_seconds: float = 0.0


class ResumeShard(Request[float | None], frozen=True, tag="otp.ResumeShard"):
    """Ends the pause that a snapshot began.

    See `Snapshots.resume`. It goes to the writer itself, since the front's queue is paused.
    """

    id: str


class ReadSnapshot(Request[tuple[list[UserRow], int]], frozen=True, tag="otp.ReadSnapshot"):
    """Returns one page of a snapshot: see `Snapshots.page`."""

    shard: int
    id: str
    start: int
    only_calls: bool = False


class GetVersion(Request[int], frozen=True, tag="otp.GetVersion"):
    """Asks the process of a shard for the version of its class."""


class GetFormat(Request[int], frozen=True, tag="otp.GetLogFormat"):
    """Asks the process of a shard for the latest format of a log that it can read."""


class Reporting(Request[None], frozen=True, tag="otp.DurableReporting"):
    """The front or a shard is about to call `sys.excepthook`."""

    process: str
    id: str
    has_returned: bool = False
    """Tells the fronts afterwards that the hook has not ended the shard."""


class GetReported(Request[list[str]], frozen=True, tag="otp.DurableGetReported"):
    """Asks `records` for the ids of the deferred calls that the front or a shard has reported."""

    process: str


class CompareFields(Request[tuple[set[str], set[str]]], frozen=True, tag="otp.CompareFields"):
    """Returns the unknown and the missing fields of a state or call, for the running class."""

    shard: int
    data: bytes
    is_call: bool = False


class AcceptClass(Request[None], frozen=True, tag="otp.AcceptClass"):
    """Marks a class as compatible with the shard's data.

    A deploy has checked the class with this fingerprint, or a person `overrides` its check.
    """

    shard: int
    cls: str
    overrides: bool


class ImportState(msgspec.Struct, frozen=True):
    """The reply to each step of an import: the last import of a shard, and its contents."""

    file: str
    is_finished: bool
    is_empty: bool
    is_restoring: bool = False
    baseline: Baseline | None = None

    def is_loading(self, file: str) -> bool:
        """Returns whether the shard takes the rows of this file."""
        return self.file == file and not self.is_finished


class GetImport(Request[ImportState], frozen=True, tag="otp.GetImport"):
    """Returns the `ImportState` of a shard."""

    shard: int


class BeginImport(Request[ImportState], frozen=True, tag="otp.BeginImport"):
    """Takes an empty shard out of service, unless another import has done so."""

    shard: int
    file: str
    baseline: Baseline | None = None
    """The fields of the class that saved the rows, if the file records them."""


class ImportRows(Request[ImportState], frozen=True, tag="otp.ImportRows"):
    """Saves rows, if the shard is loading this file."""

    shard: int
    file: str
    rows: list[UserRow]


class EndImport(Request[ImportState], frozen=True, tag="otp.EndImport"):
    """Puts a shard into service again. With `undo`, only an empty one, which forgets the file.

    With `is_restoring`, the shard keeps all ids until it gets this request again without it.
    """

    shard: int
    file: str
    undo: bool = False
    is_restoring: bool = False


ImportStep = GetImport | BeginImport | ImportRows | EndImport
Listing = ListKeys | ListStates | ListOverdue | ListFailed | ListTimers
Reading = Listing | TakeSnapshot | ReadSnapshot | GetImport
"""The operations that change no row, so their replies need not be saved."""
TableOperation = Reading | DropCall | SettleFailed | EraseKeys | ImportStep | AcceptClass
Operation = TableOperation | CompareFields
