"""Tells which addresses belong to a singleton, and so mean the same process on all nodes (pure)."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from otp.core.protocol.key_slots import slot_of

Place = tuple[str, int]
"""The path of a singleton, and one of its slots as a bit mask."""
Holders = Mapping[str, Mapping[str, int]]
"""By node and by the path of a singleton: a bit mask of the slots that the node holds."""


class SingletonAddresses(msgspec.Struct, frozen=True):
    """The singletons of a tree.

    A singleton may be on another node, which refuses pickles. So senders need this too, to choose
    the encoding of a message.

    `names` has the path of the singleton that each `name` belongs to. `with_keys` are the children
    with `per_key` that are singletons, or part of one.
    """

    paths: frozenset[str] = frozenset()
    names: dict[str, str] = {}
    with_keys: frozenset[str] = frozenset()

    def enclosing(self, path: str) -> str:
        """Returns the singleton at or above a path, or ""."""
        while path and path not in self.paths:
            path = path.rpartition("/")[0]
        return path

    def path_of(self, address: str) -> str:
        """Returns the singleton whose holder serves an address, or "" for an ordinary address."""
        if address.startswith("via:"):
            group = address.split(":", 2)[1]
            return self.enclosing(group) if group in self.with_keys else ""
        if "@" in address:
            return ""
        path = self.names.get(address) or self.enclosing(address)
        # Each node has its own supervisor for the keys that it holds.
        return "" if path in self.with_keys else path

    def place_of(self, address: str) -> Place | None:
        """Returns the singleton and the slot of an address, or None for an ordinary address."""
        path = self.path_of(address)
        if path in self.with_keys:
            return path, 1 << slot_of(address.split(":", 2)[-1])
        return (path, 1) if path else None


def decode_addresses(body: bytes) -> SingletonAddresses | None:
    """Reads the body of a mailroom's HELLO or SINGLETONS. It is empty without `cluster`."""
    return msgspec.msgpack.decode(body, type=SingletonAddresses) if body else None


def holder_of(place: Place | None, holders: Holders) -> str:
    """Returns the first node that holds a slot, or ""."""
    if place is not None:
        path, slot = place
        for node, held in holders.items():
            if held.get(path, 0) & slot:
                return node
    return ""


def encode_masks(masks: Mapping[str, int]) -> dict[str, bytes]:
    """Prepares bit masks for msgpack, whose integers have only 64 bits."""
    return {path: mask.to_bytes((mask.bit_length() + 7) // 8) for path, mask in masks.items()}


def decode_masks(masks: Mapping[str, bytes]) -> dict[str, int]:
    """The opposite of `encode_masks`."""
    return {path: int.from_bytes(mask) for path, mask in masks.items()}
