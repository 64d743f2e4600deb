"""Log entries, the configuration record, and the messages between the copies of a log.

Messages may be lost, repeated, reordered and very late. They are arrays on the wire. msgspec cannot
decode arrays and maps in one union, so a server needs a handler of its own for them.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import sha256
from struct import Struct
from typing import Literal

import msgspec

from otp.core.messages import Message

HASH_BYTES = 32


def merkle_root(events: Sequence[bytes]) -> bytes:
    """Returns the root of the Merkle tree over events, 32 bytes, as in RFC 6962, section 2.1.

    With the root, a short proof shows that an event is in the log. Leaves are hashed after a 0 and
    inner nodes after a 1, so that no inner node can pass for an event.
    """
    level = [sha256(b"\x00" + event).digest() for event in events]
    if not level:
        return sha256(b"").digest()

    # Each round hashes pairs of neighbours. A last node without a neighbour moves up unchanged.
    while len(level) > 1:
        pairs = iter(level)
        above = [
            sha256(b"\x01" + left + right).digest()
            for left, right in zip(pairs, pairs, strict=False)
        ]
        if len(level) % 2:
            above.append(level[-1])
        level = above
    return level[0]


_head = Struct(">QQ").pack
_pack = msgspec.msgpack.Encoder().encode
_unpack = msgspec.msgpack.Decoder(list[bytes]).decode

# --- the log -----------------------------------------------------------------------------------


class Batch(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Encoded events that become one log entry, with their hash and their Merkle root."""

    events: bytes
    digest: bytes
    root: bytes


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A batch of events at its position in the log. Positions start at 1, as Raft's log index.

    `digest` is the hash of `events`. `hash` covers all fields before it, so it identifies the whole
    log up to this entry.
    """

    position: int
    epoch: int
    prev_hash: bytes
    digest: bytes
    root: bytes
    hash: bytes
    events: bytes

    @property
    def id(self) -> EntryId:
        """The id of this entry."""
        return EntryId(self.position, self.epoch, self.hash)


class EntryId(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Identifies an entry. Two logs that contain the same id are equal up to this entry.

    This is Raft's log matching property, and the hash makes it visible if it does not hold.
    """

    position: int
    epoch: int
    hash: bytes


START = EntryId(0, 0, bytes(HASH_BYTES))
"""The id before the first entry: the last one of an empty log."""


def batch(events: Sequence[bytes]) -> Batch:
    """Returns encoded events as one batch."""
    packed = _pack(events)
    return Batch(packed, sha256(packed).digest(), merkle_root(events))


def events_of(packed: Entry | Batch) -> list[bytes]:
    """Returns the encoded events in order. Raises msgspec.DecodeError if the bytes are corrupt."""
    return _unpack(packed.events)


def entry_hash(position: int, epoch: int, prev_hash: bytes, digest: bytes, root: bytes) -> bytes:
    """Returns the hash of an entry with these fields."""
    return sha256(_head(position, epoch) + prev_hash + digest + root).digest()


def entry_after(last: EntryId, epoch: int, batch: Batch) -> Entry:
    """Returns the entry that adds a batch after `last`."""
    position = last.position + 1
    own = entry_hash(position, epoch, last.hash, batch.digest, batch.root)
    return Entry(position, epoch, last.hash, batch.digest, batch.root, own, batch.events)


def intact(entry: Entry) -> bool:
    """Returns whether an entry is as its writer made it.

    Each copy checks what it receives or reads. This takes 0.05 us for each event, 1/20 of the time
    for the Merkle root.
    """
    own = entry_hash(entry.position, entry.epoch, entry.prev_hash, entry.digest, entry.root)
    return own == entry.hash and sha256(entry.events).digest() == entry.digest


def follows(entry: Entry, last: EntryId) -> bool:
    """Returns whether an intact entry is the next one after `last`."""
    return (
        entry.position == last.position + 1
        and entry.epoch >= last.epoch
        and entry.prev_hash == last.hash
    )


def root_matches(entry: Entry) -> bool:
    """Returns whether an intact entry has the Merkle root of its events, on which receipts rely."""
    return merkle_root(events_of(entry)) == entry.root


def verified(entry: Entry, last: EntryId) -> bool:
    """Returns whether an entry is the next one after `last`, with the right hashes and root."""
    return follows(entry, last) and intact(entry) and root_matches(entry)


# --- the configuration record ------------------------------------------------------------------


RECOVERY_EPOCHS = 1000
"""A recovery (R16) raises the epoch of a record by more than this. So it is above all epochs that
copies have promised, also those that cannot be asked."""


COPY_COUNTS = (1, 3, 5)
"""How many copies a log can have. An even number would survive no more losses than one less."""


def majority(copies: int) -> int:
    """Returns how many of so many copies make a quorum: 1 of 1, 2 of 3, and 3 of 5."""
    return copies // 2 + 1


class Record(msgspec.Struct, frozen=True):
    """The configuration record of a log: its epoch, its writer and the nodes with copies.

    The record store replaces it only by compare-and-swap of the whole record.
    """

    epoch: int
    writer: str
    members: tuple[str, ...]
    """One, three or five different nodes, the writer first."""
    status: Literal["pending", "active"]
    """Pending until `members` hold the whole log (R7)."""
    prev: tuple[str, ...] | None
    """The nodes that hold the log while the record is pending. None: nothing was ever committed. A
    single node: it gets two followers, or a person continues with its log (see `recovered`). Empty:
    the only copy was lost, and a person continues with the journal of its node."""
    ring_version: int
    """The version of the node list from which the members were chosen. It never decreases."""
    owner: str
    """The process that took this epoch. So it can see after a lost reply that it succeeded."""
    incarnations: dict[str, int] = {}
    """The number of the copy on each node. A copy that starts empty gets a new one, and each number
    is higher than all before it. So the messages of a lost copy, or of a replaced machine with the
    same name, never count. Only the record store changes this field."""
    asleep: EntryId | None = None
    """The last entry of the log while it sleeps: it has no writer, and does not change (R18). Each
    new epoch clears this field."""
    summary: str = ""
    """What the user of the log knew when it last fell asleep, for lists that start no copy."""

    @property
    def authoritative(self) -> tuple[str, ...] | None:
        """The nodes that hold the log; None before the first activation."""
        return self.members if self.status == "active" else self.prev

    @property
    def recovered(self) -> bool:
        """Whether a person continues with the log of one node (R16).

        Only then do five members follow a single one: a single copy grows to three first (R9). And
        only then does a single member follow none.
        """
        if self.prev is None:
            return False
        return (len(self.prev), len(self.members)) in ((1, 5), (0, 1))

    @property
    def is_handed_over(self) -> bool:
        """Whether the previous writer took this epoch for `writer`."""
        return self.owner.endswith(owner_for("", self.writer))


def owner_for(owner: str, successor: str) -> str:
    """Returns the `owner` of an epoch that a writer takes for its successor."""
    return f"{owner} for {successor}"


def holders(record: Record) -> frozenset[str]:
    """Returns the nodes with a copy: the members, and the former members until a take-over ends.

    While a record is pending, the copies of the former members are authoritative (R7).
    """
    return frozenset(record.members) | frozenset(record.authoritative or ())


# --- messages ----------------------------------------------------------------------------------


class CopyMessage(Message, frozen=True, array_like=True):
    """The fields of all messages between copies."""

    key: str
    """The key of the log."""
    epoch: int
    """The epoch of the writer that sends or receives the message."""
    node: str
    """The node that sends the message."""


class PreVote(CopyMessage, frozen=True, array_like=True, tag="pv"):
    """A follower that lost the writer of `epoch` asks the other copies whether they lost it, too.

    A copy that did replies with `PreVoteGranted`, and the writer with `WriterHeartbeat`. All others
    do not reply, or with `NoCopy`.
    """


class HandOver(CopyMessage, frozen=True, array_like=True, tag="ho"):
    """The writer of `epoch` has given the next epoch to a follower, which has the whole log."""

    record: Record
    """The record, with the receiver as the writer."""
    last: EntryId
    """The last entry of the log. All entries are committed."""


class Leave(CopyMessage, frozen=True, array_like=True, tag="lv"):
    """The copy on this node is no longer needed: the members of `epoch` do not include it."""

    incarnation: int


class Prepare(CopyMessage, frozen=True, array_like=True, tag="pp"):
    """A new writer asks a copy to refuse all older epochs. The reply is `Promise` or `Refuse`."""


class FollowerMessage(CopyMessage, frozen=True, array_like=True):
    """The fields of all messages to a writer."""

    incarnation: int
    """The number of the copy that sends the message: see `Record.incarnations`."""


class PreVoteGranted(FollowerMessage, frozen=True, array_like=True, tag="pg"):
    """This copy has lost the writer of `epoch`, too."""


class Promise(FollowerMessage, frozen=True, array_like=True, tag="pr"):
    """The copy refuses all older epochs from now on. Its log ends with `last`."""

    last: EntryId
    commit: int


class Refuse(FollowerMessage, frozen=True, array_like=True, tag="no"):
    """The copy has promised a newer epoch. The writer of `epoch` must stop."""

    promised: int


class NoCopy(FollowerMessage, frozen=True, array_like=True, tag="nc"):
    """The node has no log: its copy is new, or lost its RAM, and is not filled yet."""


class Fetch(CopyMessage, frozen=True, array_like=True, tag="fe"):
    """A new writer asks the copy with the best log for the entries after `after`."""

    incarnation: int
    after: EntryId


class FetchChunk(FollowerMessage, frozen=True, array_like=True, tag="fc"):
    """The reply to `Fetch`: a part of the best log, after `prev`. `end` marks the last part.

    `known` is False, and `entries` is empty, if the log does not contain `prev`.
    """

    prev: EntryId
    known: bool
    entries: tuple[Entry, ...]
    end: bool


class Append(CopyMessage, frozen=True, array_like=True, tag="ap"):
    """Entries to add after `prev` (Raft's AppendEntries). The reply is `Ack`, `Gap` or `Refuse`.

    Without entries it asks whether the copy has `prev`. `commit` is the last committed position.
    """

    prev: EntryId
    entries: tuple[Entry, ...]
    commit: int


class Ack(FollowerMessage, frozen=True, array_like=True, tag="ok"):
    """The copy has saved the writer's log up to position `upto`."""

    upto: int
    commit: int


class Gap(FollowerMessage, frozen=True, array_like=True, tag="gp"):
    """The copy cannot add the entries: it needs all entries after position `after` first."""

    after: int
    went_back: bool = False
    """It has lost entries that it had acknowledged (R19)."""


class Join(FollowerMessage, frozen=True, array_like=True, tag="jo"):
    """A copy without the whole log asks the writer for the entries after `after`."""

    after: EntryId


class Adopt(CopyMessage, frozen=True, array_like=True, tag="ad"):
    """The reply to `Join`: a part of the writer's log, after `prev`. `end` marks the last part."""

    incarnation: int
    prev: EntryId
    entries: tuple[Entry, ...]
    commit: int
    end: bool


class WriterHeartbeat(CopyMessage, frozen=True, array_like=True, tag="hb"):
    """The writer sends its commit position. `read` > 0 asks if no newer writer exists (R12)."""

    read: int
    commit: int
    acknowledged: tuple[int, EntryId] | None = None
    """An incarnation of the receiver, and an entry that it has acknowledged (R19)."""


class HeartbeatOk(FollowerMessage, frozen=True, array_like=True, tag="hk"):
    """The copy has not promised a newer epoch, which confirms `read` (R12)."""

    read: int
    commit: int


class Trimmed(CopyMessage, frozen=True, array_like=True, tag="tr"):
    """The sender has dropped the entries up to `first`, which is committed (R17).

    It comes instead of these entries: from the writer, or as the reply to `Fetch`. The receiver
    continues after `first`.
    """

    first: EntryId


FromWriter = Prepare | Fetch | Append | Adopt | WriterHeartbeat | HandOver | Leave
"""Messages from a writer to its followers."""

ToWriter = Promise | Refuse | NoCopy | FetchChunk | Ack | Gap | Join | HeartbeatOk
"""Messages from followers to their writer."""

WholeLogMessage = FromWriter | ToWriter | PreVote | PreVoteGranted
"""All messages of a log that is never trimmed. None of them can remove a committed entry."""

AnyCopyMessage = WholeLogMessage | Trimmed


def damaged(message: AnyCopyMessage) -> bool:
    """Returns whether an entry in a message has changed on its way, or in its sender's memory.

    Such a message counts as lost: to acknowledge it would spread the damage.
    """
    if not isinstance(message, Append | Adopt | FetchChunk):
        return False
    return not all(map(intact, message.entries))
