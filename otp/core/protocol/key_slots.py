"""Divides the keys of a singleton with `per_key` into slots (pure).

Each key must run on one node at a time, but there are too many to place them one by one. So a key
is hashed to a slot, and runs on the node that holds this slot.
"""

from __future__ import annotations

from _blake2 import blake2b  # `hashlib` would load OpenSSL into the zygote

SLOTS = 1_024
"""The slots of a child with `per_key`. Any other singleton has only slot 0."""


def slot_of(key: str) -> int:
    """Returns the number of a key's slot. All nodes and all versions must agree on it."""
    # With CRC32, whole runs of numbered keys collide.
    return int.from_bytes(blake2b(key.encode(), digest_size=8).digest()) % SLOTS
