"""Divides the keys of a singleton with `per_key` into slots, which the nodes hold (pure)."""

from __future__ import annotations

from _blake2 import blake2b  # `hashlib` would load OpenSSL into the zygote

SLOTS = 1_024
"""The slots of a child with `per_key`. Any other singleton has only slot 0."""


def slot_of(key: str) -> int:
    """Returns the number of a key's slot. All nodes and all versions must agree on it."""
    # With CRC32, whole runs of numbered keys collide.
    return int.from_bytes(blake2b(key.encode(), digest_size=8).digest()) % SLOTS
