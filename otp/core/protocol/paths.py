"""Paths in a supervision tree.

One child has three spellings: "shop/web/0" in reports (its `path`), "web/0" below the root (its
`address`, which is empty for the root), and the tuple ("web", "0") of its ids.
"""

from __future__ import annotations

from collections.abc import Iterable


def join(above: str, id: str) -> str:
    """Returns the address of a supervisor's child."""
    return f"{above}/{id}" if above else id


def is_below(path: str, top: str) -> bool:
    """Whether a path belongs to a descendant of `top`. Both are spelled in the same way."""
    return path.startswith(f"{top}/")


def is_within(path: str, top: str) -> bool:
    """Whether a path is `top`, or is below it."""
    return path == top or path.startswith(f"{top}/")


def is_in_any(address: str, subtrees: Iterable[str]) -> bool:
    """Whether an address is within one of these. Only here, the empty one stands for the root."""
    return any(not top or is_within(address, top) for top in subtrees)
