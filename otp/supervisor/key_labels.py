"""Names the processes of a child with `per_key` for paths, logs and metrics (pure).

A key is data, so a process is named by a number instead: `rooms/0`. Numbers are reused. Whatever
is kept by path, such as metrics and crash counts, therefore cannot grow with the past keys.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator

from otp.core.text import KEY_DISPLAY_CHARS


class KeyLabels:
    """Assigns a label to each key, from the request for its process until that process exits."""

    def __init__(self) -> None:
        self._labels: dict[str, str] = {}
        self._latest_keys: dict[str, str] = {}

    def __contains__(self, key: str) -> bool:
        return key in self._labels

    def __iter__(self) -> Iterator[str]:
        return iter(self._labels)

    def take(self, key: str, preferred: str = "0") -> str:
        """Gives a key the preferred label if it is free, and otherwise the lowest free one."""
        taken = set(self._labels.values())
        candidates = itertools.chain([preferred], map(str, itertools.count()))
        label = next(candidate for candidate in candidates if candidate not in taken)
        self._labels[key] = label
        self._latest_keys[label] = key
        return label

    def release(self, key: str) -> None:
        """Frees the label of a key."""
        del self._labels[key]

    def key_of(self, label: str) -> str | None:
        """Returns the key that has this label, or had it last."""
        return self._latest_keys.get(label)

    def display_key(self, label: str) -> str | None:
        """Returns the key of this label for reports, shortened if necessary."""
        key = self.key_of(label)
        if key is not None and len(key) > KEY_DISPLAY_CHARS:
            return f"{key[:KEY_DISPLAY_CHARS]}..."
        return key
