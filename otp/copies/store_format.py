"""The keys and encodings in the LMDB database of a copy. Later versions must read them."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256
from typing import Final

import msgspec

from otp.replication.local_copy import CopyState
from otp.replication.messages import Entry, EntryId

STATE_KEY: Final = b"state"
NAME_KEY: Final = b"key"
FIRST_KEY: Final = b"first"  # only a trimmed log has it
CHANGES_KEY: Final = b"changes"  # counts the transactions of a synced log


encode = msgspec.msgpack.Encoder().encode
decode_id = msgspec.msgpack.Decoder(EntryId).decode
decode_note = msgspec.msgpack.Decoder(tuple[bytes, bytes]).decode
decode_entry = msgspec.msgpack.Decoder(Entry).decode


class Meta(msgspec.Struct, frozen=True, array_like=True):
    """The stored part of `CopyState`. `last` is read from the log, and `first` has its own key."""

    promised: int
    voter: bool
    incarnation: int
    commit: int

    @classmethod
    def of(cls, state: CopyState) -> Meta:
        return cls(state.promised, state.voter, state.incarnation, state.commit)


decode_meta = msgspec.msgpack.Decoder(Meta).decode


def pack(value: Meta | EntryId | tuple[bytes, bytes]) -> bytes:
    """Encodes a value with a hash: a changed bit could raise `commit` or take back a promise."""
    packed = encode(value)
    return sha256(packed).digest() + packed


def unpack[T](raw: bytes, decode: Callable[[bytes], T]) -> T | None:
    """Returns the value, or None if it is damaged."""
    packed = raw[32:]
    return decode(packed) if sha256(packed).digest() == raw[:32] else None


def position_key(position: int) -> bytes:
    return position.to_bytes(8, "big")
