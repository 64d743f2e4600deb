"""What a durable child reports about its shards, and the metrics made from that. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Literal, TypeAlias

import msgspec
from msgspec.structs import replace

from otp.core.messages import Request
from otp.core.requests import Metric

UNFINISHED_IMPORT = (
    "an import is not finished: wait for `otp durable --import` or `--restore`, or repeat it"
)
CANNOT_SCRUB = "cannot rewrite its file"
MISMATCH_ADVICE = "Fix the class, or override the check with `otp durable {} --accept-class`"
ON_OVERLAY = "the child's folder is on an overlay, so removing the container would delete all data"
OVERLAY_REMEDY = (
    "mount a volume there, or accept that loss with `otp durable {} --init` or `protect: false`"
)
RECORDS_LOST = "it was deleted, replaced, or restored from a backup, so no copy may take over"
DATA_REMEDY = (
    "check its `dir`, mount its volume, restore a backup, or accept the folder as it is with "
    "`otp durable {} --init`"
)

DataState: TypeAlias = Literal["present", "other", "missing", "held"]
"""See `otp.durable.missing`."""
READY_METRIC = "durable_ready"
CATCHING_UP = "is catching up"
NO_COPY = "is not running a copy"
STAYS_BEHIND = "stays behind; check its disk and its network"
SLOW_DISK = "has a slow disk"
REPORTS = "reports: "
"""In `ShardHealth.missing`, this precedes a problem that a copy itself has named."""


class ShardHealth(msgspec.Struct, frozen=True):
    """The health of one shard. `writer` is a node, or None. If `busy`, the stats may be stale.

    `complete` has the nodes with a complete copy, and `missing` says why the others have none.
    """

    shard: int
    writer: str | None
    busy: bool
    complete: list[str]
    missing: dict[str, str]
    keys: int
    bytes: int
    overdue: int
    importing: bool
    failed: int = 0
    discarded: int = 0
    unreadable: int = 0
    version: int = 1
    outdated: list[str] = []
    """The newest version of the class, and the nodes that are not known to have it."""
    erased: int = 0
    """The position of the last erasure."""
    erasing: dict[str, str] = {}
    """The running copies that still have erased keys in their files, each with the reason."""
    damaged: dict[str, str] = {}
    """The logs that were moved aside, by node."""
    checking: bool = False
    misfit: str = ""
    refusal: str = ""
    """Whether the class is being checked, why it does not fit, and why calls are refused."""

    @property
    def why_missing(self) -> str:
        return ", ".join(f"{node} {why}" for node, why in sorted(self.missing.items()))


class Health(msgspec.Struct, frozen=True):
    """The health of a durable child and its shards.

    `note` is a problem of its record store, such as an etcd that does not reply.

    `note_since` and `overdue_since` say when the front first saw that problem, or are 0.
    """

    copies: int
    shards: list[ShardHealth]
    note: str
    note_since: float = 0.0
    overdue_since: float = 0.0
    away_members: tuple[str, ...] = ()
    """The members of etcd that do not answer this node."""
    node: str = ""
    """The node that has made the survey."""
    data: DataState = "present"
    round_trip: float = 0.0
    """The seconds in which the most distant copy replies to `node`."""
    hold: str = ""
    """Why the child runs no call on its folder: see `otp.durable.missing.messages.Hold`."""

    @property
    def waits_for_data(self) -> bool:
        return self.data in ("missing", "held") or bool(self.hold)

    def problems(self) -> list[str]:
        """Returns why a writer or a copy is missing, with one line for all equal shards."""
        if self.waits_for_data:
            return [ON_OVERLAY if self.hold == "overlay" else "it runs no calls without its data"]
        found: dict[str, list[str]] = {}
        for shard in self.shards:
            if problem := "; ".join(self._problems_of(shard)):
                found.setdefault(problem, []).append(str(shard.shard))
        return [
            f"shard{'s' * (len(numbers) > 1)} {', '.join(numbers)}: {problem}"
            for problem, numbers in found.items()
        ]

    def serves(self, shard: ShardHealth) -> bool:
        """Whether a shard runs calls. Updates protect such a one, and freely replace any other."""
        if shard.writer is None or shard.missing.get(shard.writer, "").startswith(REPORTS):
            return False
        if shard.outdated and {*shard.outdated}.isdisjoint([shard.writer, *shard.complete]):
            return False  # its new version waits for a missing copy, and no old one can write
        # Every problem counts, apart from missing copies.
        return not replace(self, copies=0, shards=[shard]).problems()

    def ready_shards(
        self, before: Mapping[int, bool], barred: Collection[int] = ()
    ) -> dict[int, bool]:
        """Returns the shards for which `node` is ready, and whether it has a copy of each.

        `before` is the last result. A shard becomes ready when it serves, and the node's copy, if
        any, is complete. From then on only a fault of that copy counts, because the loss of a peer
        or of the store hits all nodes alike. So does filling the copies that replace a lost peer's.

        In the `barred` shards, the node's class may not run. Others serve them, but only
        until a rollout has replaced these, too.

        No shard becomes ready while the records are lost: a rollout would go on to stop writers
        that nobody can replace, and the node's own copy may belong to an earlier group.
        """
        has_records = RECORDS_LOST not in self.note
        ready = {}
        for shard in () if self.waits_for_data else self.shards:
            own = shard.missing.get(self.node, "")
            had_copy = before.get(shard.shard, False)
            if shard.shard in before:
                is_faulty = own.startswith((CATCHING_UP, NO_COPY, STAYS_BEHIND, REPORTS))
                is_ready = not (had_copy and is_faulty)
            else:
                is_ready = own in ("", SLOW_DISK) and self.serves(shard)
                is_ready &= has_records and shard.shard not in barred
            if is_ready:
                ready[shard.shard] = self.node in shard.complete or (had_copy and bool(own))
        return ready

    def _problems_of(self, shard: ShardHealth) -> Iterator[str]:
        if shard.writer is None:
            yield "no writer"
        if len(shard.complete) < self.copies:
            why = shard.why_missing
            yield f"{len(shard.complete)} of {self.copies} copies{f' ({why})' if why else ''}"
        if shard.importing:
            yield UNFINISHED_IMPORT
        elif shard.refusal:
            yield shard.refusal

    @property
    def misfit(self) -> str:
        """Why the class does not fit the data, or may not."""
        return next((shard.misfit for shard in self.shards if shard.misfit), "")

    def metrics(self, path: str) -> Iterator[Metric]:
        """Yields the metrics of the child at a path."""
        yield Metric(
            "durable_copies",
            self.copies,
            {"group": path},
            "Number of copies that each shard needs.",
        )
        about = "1 if this node cannot use the record store, otherwise 0."
        yield Metric("durable_records_problem", int(bool(self.note)), {"group": path}, about)
        about = "1 if the data of the child is missing, otherwise 0."
        yield Metric("durable_missing_data", int(self.data != "present"), {"group": path}, about)
        about = "When the problem began, in seconds since 1970, or 0 if there is none."
        for name, since in (("records_problem", self.note_since), ("overdue", self.overdue_since)):
            yield Metric(f"durable_{name}_since_seconds", since, {"group": path}, about)
        about = "1 for each member of etcd that does not answer this node."
        for url in self.away_members:
            yield Metric("durable_etcd_member_away", 1, {"group": path, "member": url}, about)
        about = "The version of the class that this node still lacks."
        for node, version in {n: s.version for s in self.shards for n in s.outdated}.items():
            yield Metric("durable_missing_version", version, {"group": path, "member": node}, about)
        for shard in self.shards:
            labels = {"group": path, "shard": str(shard.shard)}
            writer = labels | {"writer": shard.writer or ""}
            about = "1 if the shard has a writer, otherwise 0."
            yield Metric("durable_shard_writer", int(shard.writer is not None), writer, about)
            for name, value, about in (
                (
                    "complete_copies",
                    len(shard.complete),
                    "Copies that are running and have the log.",
                ),
                ("keys", shard.keys, "Keys with a saved state."),
                ("bytes", shard.bytes, "Size of states, request ids and deferred calls."),
                ("overdue_calls", shard.overdue, "Deferred calls that are overdue."),
                ("failed_calls", shard.failed, "Deferred calls that have raised an exception."),
                ("discarded_calls", shard.discarded, "Failed calls beyond the limit."),
                ("unreadable_keys", shard.unreadable, "Keys that calls could not read."),
                ("class_misfit", int(bool(shard.misfit)), "1 if the class may not fit the data."),
                ("erasing_copies", len(shard.erasing), "Copies that still have erased keys."),
            ):
                yield Metric(f"durable_shard_{name}", value, labels, about)


class GetHealth(Request[Health], frozen=True, tag="otp.GetHealth"):
    """Asks a front for the health of all copies. It needs no record store, and waits briefly."""


class PingShard(Request[object], frozen=True, tag="otp.PingShard"):
    """Asks a front for a read that waits its turn at the writer, like any call."""

    shard: int


class StoreHealth(msgspec.Struct, frozen=True):
    """The health of a record store.

    `problem` is why the store cannot name a new writer. `is_lost`: waiting will not help.
    """

    problem: str = ""
    is_lost: bool = False


class CheckStore(Request[StoreHealth], frozen=True, tag="otp.CheckStore"):
    """Asks `records` to probe the record store now, since `Health.note` may be seconds old."""
